//go:build integration

package broker

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"chronik/internal/base/config"
	"chronik/internal/node/httpapi"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// Texts that only some clients may see, or none.
const (
	recordField      = "field-of-a-record"
	recordValue      = "value-of-a-record"
	registryPassword = "password-of-the-registry"
)

// securedNode has access control, the topic payroll with a table, and users whose password is
// "of NAME". alice and admin are super users; alice and nobody also have tokens.
type securedNode struct {
	*testNode
	admin     *kgo.Client
	auditFile string
	elsewhere atomic.Bool // new connections seem to come from another host
}

const nobodyToken = "a-token-of-32-characters-for-nobody"

func startSecured(t *testing.T, set ...string) *securedNode {
	t.Helper()
	n := &securedNode{auditFile: filepath.Join(t.TempDir(), "audit")}
	tokens := tokenFile(t)
	if err := os.WriteFile(tokens, []byte("alice "+aliceToken+"\nnobody "+nobodyToken+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	cfg := load(t, "/data", append([]string{"kafka=sasl://127.0.0.1:0", "acl=true", "super.users=User:admin;User:alice", "bucket=file:///bucket",
		"http.admin.tokens=" + tokens, "audit.log=" + n.auditFile, "connection.failed.authentication.delay.ms=0",
		"log.retention.check.interval.ms=1000", "schema.registry.basic.auth.user.info=user:" + registryPassword}, set...)...)
	cfg.Users = config.Passwords{}
	for _, user := range []string{"admin", "nobody", "monitor", "reader", "analyst"} {
		cfg.Users[user] = "of " + user
	}
	fs := vfstest.NewMem(0)
	if err := fs.MkdirAll("/bucket"); err != nil {
		t.Fatal(err)
	}
	n.testNode = newNode(cfg, fs)
	n.start(t)
	n.fill(t)
	return n
}

// start starts the node with listeners that can disguise their clients.
func (n *securedNode) start(t *testing.T) {
	t.Helper()
	n.deps.Listen = func(network, address string) (net.Listener, error) {
		l, err := net.Listen(network, address)
		return disguising{l, &n.elsewhere}, err
	}
	if err := n.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { n.stop(t) })
}

func (n *securedNode) fill(t *testing.T) {
	t.Helper()
	n.admin = n.client(t, kgo.SeedBrokers(n.server.Addrs()[0].String()), kgo.SASL(scram.Auth{User: "admin", Pass: "of admin"}.AsSha256Mechanism()))
	t.Cleanup(n.admin.Close)
	ctx, adm := testkit.Context(t, time.Minute), kadm.NewClient(n.admin)
	keys := map[string]*string{"chronik.table": new("iceberg"), "chronik.table.interval.ms": new("1000"), "remote.storage.enable": new("true")}
	if _, err := adm.CreateTopic(ctx, 1, 1, keys, "payroll"); err != nil {
		t.Fatal(err)
	}
	if err := n.admin.ProduceSync(ctx, &kgo.Record{Topic: "payroll", Value: fmt.Appendf(nil, `{%q: %q}`, recordField, recordValue)}).FirstErr(); err != nil {
		t.Fatal(err)
	}
	for _, rule := range []*kadm.ACLBuilder{
		kadm.NewACLs().Clusters().Allow("User:monitor", "User:analyst").Operations(kadm.OpDescribe),
		kadm.NewACLs().Topics("payroll").Allow("User:reader", "User:analyst").Operations(kadm.OpRead),
		kadm.NewACLs().Groups("g").TransactionalIDs("g").Allow("User:reader").Operations(kadm.OpDescribe),
	} {
		if _, err := adm.CreateACLs(ctx, rule.AllowHosts().ResourcePatternType(kadm.ACLPatternLiteral)); err != nil {
			t.Fatal(err)
		}
	}
}

// disguising changes the address of its clients while elsewhere is set.
type disguising struct {
	net.Listener
	elsewhere *atomic.Bool
}

func (l disguising) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err == nil && l.elsewhere.Load() {
		conn = disguised{conn}
	}
	return conn, err
}

type disguised struct{ net.Conn }

func (disguised) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(192, 0, 2, 7), Port: 1} }

// caller is a kind of client of the HTTP server.
type caller struct {
	user, password, token string
	host, site            string // the headers Host and Sec-Fetch-Site, if they are not the usual ones
	local                 bool
	rights                string // what it has of the needs in the docs
}

func user(name, rights string) caller {
	return caller{user: name, password: "of " + name, rights: rights}
}

// send returns the status and the body of a response; of a stream, only the status and the first
// records.
func (n *securedNode) send(t *testing.T, c caller, method, path, body string) (int, string) {
	t.Helper()
	n.elsewhere.Store(!c.local)
	defer n.elsewhere.Store(false)
	_, addr := n.Serves()
	req, err := http.NewRequestWithContext(t.Context(), method, "http://"+addr+path, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	req.Host = c.host
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("Sec-Fetch-Site", c.site)
	if c.user != "" {
		req.SetBasicAuth(c.user, c.password)
	} else if c.token != "" {
		req.Header.Set("Authorization", "Bearer "+c.token)
	}
	resp, err := (&http.Client{Transport: &http.Transport{DisableKeepAlives: true, DisableCompression: true}}).Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.Header.Get("Content-Type") == "text/event-stream" {
		if strings.Contains(path, "/stream") {
			return resp.StatusCode, (&recordStream{Scanner: bufio.NewScanner(resp.Body)}).next(t, 1)
		}
		return resp.StatusCode, ""
	}
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(text)
}

// documentedNeeds returns what each route needs according to the table in docs/operate/security.md.
func documentedNeeds(t *testing.T) map[string][]string {
	t.Helper()
	text, err := os.ReadFile("../../../docs/operate/security.md")
	if err != nil {
		t.Fatal(err)
	}
	needs, route := map[string][]string{}, regexp.MustCompile("`([A-Z]+ /[^`]*)`")
	for line := range strings.Lines(string(text)) {
		if cells := strings.Split(line, "|"); len(cells) == 5 {
			for _, match := range route.FindAllStringSubmatch(cells[1], -1) {
				needs[match[1]] = strings.Split(strings.TrimSpace(cells[3]), ", ")
			}
		}
	}
	return needs
}

func TestEveryRouteIsDocumented(t *testing.T) {
	needs := documentedNeeds(t)
	for _, route := range httpapi.Routes() {
		if needs[route] == nil {
			t.Errorf("the table in docs/operate/security.md does not say what %s reveals", route)
		}
		delete(needs, route)
	}
	if len(needs) > 0 {
		t.Errorf("docs/operate/security.md has routes that do not exist: %v", needs)
	}
}

// requestOf returns a valid request of a route that changes nothing and ends at once.
func requestOf(route string) (method, path, body string) {
	method, path, _ = strings.Cut(route, " ")
	path = strings.NewReplacer("{topic}", "payroll", "{table}", "payroll", "{namespace}", "topics", "{partition}", "0", "{node}", "1", "{offset}", "0", "{part}", "value", "{group}", "g", "{id}", "g").Replace(path)
	path = strings.Replace(path, "{subject}", "payroll-value", 1)
	if method != http.MethodGet {
		path += "?dry_run=true"
	}
	path += map[string]string{
		"/v1/topics/payroll/stream": "?offset=0",
		"/v1/acls/why":              "?user=reader&operation=read&topic=payroll",
		"/v1/trace":                 "?query=record", "/debug/pprof/profile": "?seconds=0", "/debug/pprof/trace": "?seconds=0",
	}[path]
	return method, path, map[string]string{
		"POST /v1/topics": `{"name": "new"}`, "PATCH /v1/topics/{topic}": `{"partitions": 2}`, "PUT /v1/moves/{topic}/{partition}": `{"to": [1]}`,
		"POST /v1/topics/{topic}/copy": `{"partition": 0, "offset": 0, "to": "payroll"}`,
		"PATCH /v1/rebalance":          `{"enabled": false}`, "PATCH /v1/cluster": `{"level": 1}`, "POST /v1/audit": "{}",
	}[route]
}

// TestRoutesForEachCaller requests each route as each kind of caller, and compares the responses
// with the table in docs/operate/security.md.
func TestRoutesForEachCaller(t *testing.T) {
	t.Parallel()
	callers := map[string]caller{
		"anonymous": {}, "anonymous on this host": {local: true}, "wrong password": {user: "admin", password: "guess"}, "wrong token": {token: "guess"},
		"user without rights": user("nobody", ""), "token without rights": {token: nobodyToken},
		"monitor": user("monitor", "describe access"), "reader": user("reader", "read"), "analyst": user("analyst", "describe access read"),
		"super user": user("admin", "describe access configs read"), "super user's token": {token: aliceToken, rights: "describe access configs read change"},
		"page with a rebound name": {local: true, host: "page.example:80"}, "page of another site": {local: true, site: "cross-site"},
		"page that guesses":  {local: true, host: "page.example", token: "guess"},
		"proxy with a token": {local: true, host: "chronik.example", token: aliceToken, rights: "describe access configs read change"},
	}
	for _, authorize := range []string{"", "true", "false"} {
		t.Run("authorize="+authorize, func(t *testing.T) {
			t.Parallel()
			var set []string
			if authorize != "" {
				set = append(set, "http.reads.authorize="+authorize)
			}
			n := startSecured(t, set...)
			testkit.Eventually(t, "the table has a column", func() bool {
				_, text := n.send(t, callers["analyst"], "GET", "/v1/tables/payroll", "")
				return strings.Contains(text, recordField)
			})
			for name, c := range callers {
				if !strings.HasPrefix(name, "page") {
					c.rights += " nothing"
					if authorize == "false" || authorize == "" && c.local {
						c.rights += " describe"
					}
				}
				if strings.Contains(c.rights, "describe") || strings.Contains(c.rights, "read") {
					c.rights += " view"
				}
				if c.user+c.token != "" && c.password != "guess" && c.token != "guess" {
					c.rights += " login"
				}
				if strings.Contains(c.rights, "read") {
					c.rights += " subject"
				}
				n.walk(t, name, c)
			}
			if log := n.log.String(); strings.Contains(log, "of admin") || strings.Contains(log, recordValue) || strings.Contains(log, aliceToken) {
				t.Errorf("the log has a secret or a record:\n%s", log)
			}
		})
	}
}

func (n *securedNode) walk(t *testing.T, name string, c caller) {
	t.Helper()
	has := strings.Fields(c.rights)
	for route, needs := range documentedNeeds(t) {
		method, path, body := requestOf(route)
		status, text := n.send(t, c, method, path, body)
		admitted := !slices.ContainsFunc(needs, func(need string) bool { return !slices.Contains(has, need) })
		refused := status == http.StatusUnauthorized || status == http.StatusForbidden
		switch {
		case status >= 500:
			t.Errorf("%s, %s: status %d: %s", name, route, status, text)
		case route == "GET /v1/tables/{topic}" && strings.HasPrefix(name, "wrong"): // credentials are checked for the columns
			admitted = false
		case !admitted && slices.Contains(needs, "read") && strings.Contains(text, `"records": []`): // of the topics that it may read
			refused = true
		case !admitted && slices.Contains(needs, "view") && strings.Contains(text, `"total": 0`): // of those that it may describe
			refused = true
		}
		if admitted == refused {
			t.Errorf("%s, %s, which needs %v: status %d: %.300s", name, route, needs, status, text)
		}
		shows := slices.Contains(needs, "read") && method == http.MethodGet || route == "GET /v1/tables/{topic}"
		if want := shows && admitted && slices.Contains(has, "read"); strings.Contains(text, recordField) != want {
			t.Errorf("%s, %s: text of a record in the response: %v, want %v: %.300s", name, route, !want, want, text)
		}
		if strings.Contains(text, registryPassword) || strings.Contains(text, "-test.") { // the latter is in the arguments of this process
			t.Errorf("%s, %s: a secret or an argument in the response: %.300s", name, route, text)
		}
	}
}

// Failed logins and refusals over HTTP are in the audit log, the metrics and the node's log.
func TestRefusalsOverHTTPAreRecorded(t *testing.T) {
	t.Parallel()
	n := startSecured(t)
	for _, request := range []struct {
		caller
		route string
	}{
		{caller{user: "admin", password: "guess"}, "GET /v1/search"}, {caller{user: "admin", password: "guess"}, "GET /metrics"},
		{caller{token: "guess"}, "POST /v1/topics"}, {caller{}, "GET /v1/topics"}, {caller{local: true, host: "page.example"}, "GET /healthz"},
		{user("nobody", ""), "GET /v1/search?topic=payroll"}, {user("nobody", ""), "GET /v1/cluster"},
		{user("monitor", ""), "GET /iceberg/v1/namespaces/topics/tables/payroll"},
		{caller{token: nobodyToken}, "POST /v1/topics"}, {caller{token: nobodyToken}, "DELETE /v1/topics/{topic}"},
	} {
		method, path, body := requestOf(request.route)
		if status, text := n.send(t, request.caller, method, path, body); status != 401 && status != 403 {
			t.Errorf("%+v: status %d: %s", request, status, text)
		}
	}
	if status, text := n.send(t, caller{token: aliceToken}, "POST", "/v1/topics", `{"name": "scratch", "fork_of": "payroll"}`); status != 201 {
		t.Errorf("fork: status %d: %s", status, text)
	}
	_, metrics := n.get(t, "/metrics")
	n.handlers.Audit.Close()
	audit, err := os.ReadFile(n.auditFile)
	if err != nil {
		t.Fatal(err)
	}
	const from = `"remote":"192.0.2.7","api":"HTTP",`
	for text, wanted := range map[string][]string{
		string(audit): {
			`"event":"failed_login","principal":"User:admin",` + from + `"errors":["wrong user name or password"]`,
			`"event":"failed_login",` + from + `"errors":["unknown token"]`,
			`"event":"refusal",` + from + `"request":"GET /v1/topics"`, `"request":"GET /healthz"`,
			`"principal":"User:nobody",` + from + `"request":"GET /v1/search","right":"READ","resource":"topic payroll"`,
			`"principal":"User:nobody",` + from + `"request":"GET /v1/cluster","right":"DESCRIBE","resource":"cluster"`,
			`"principal":"User:monitor"`, `"right":"CREATE","resource":"topic new"`, `"right":"DELETE","resource":"topic payroll"`,
			`"changes":["topic scratch: fork of payroll"]`,
		},
		metrics: {
			`chronik_authentications_failed_total{listener="http",mechanism="password"} 2`, `chronik_authentications_failed_total{listener="http",mechanism="token"} 1`,
			`chronik_authentications_total{listener="http",mechanism="token"} 3`, `chronik_http_requests_refused_total{reason="unauthenticated"} 4`,
			`chronik_http_requests_refused_total{reason="forbidden"} 5`, `chronik_http_requests_refused_total{reason="foreign"} 1`,
		},
		n.log.String(): {`level=WARN msg="authentication failed" component=http remote=192.0.2.7 listener=http mechanism=password principal=User:admin`},
	} {
		for _, want := range wanted {
			if got := strings.Count(text, want); got != 1 {
				t.Errorf("%d times %s, want once in\n%.2000s", got, want, text)
			}
		}
	}
	if strings.Contains(string(audit)+n.log.String(), "guess") {
		t.Errorf("a log has a password:\n%s\n%s", audit, n.log)
	}
}

// The users of each listener can log in over HTTP, whatever the order of the listeners.
func TestHTTPHasUsersOfAllListeners(t *testing.T) {
	t.Parallel()
	cfg, err := config.Load(config.Sources{FileName: "node.toml", File: []byte(`
data = "/data"
http = "127.0.0.1:0"
kafka = "INNER=sasl://127.0.0.1:0,OUTER=sasl://127.0.0.1:0"
"connection.failed.authentication.delay.ms" = 0
"listener.name.inner.sasl.jaas.config" = 'x.PlainLoginModule required user_inner="of inner" user_both="first";'
"listener.name.outer.sasl.jaas.config" = 'x.PlainLoginModule required user_outer="of outer" user_both="second";'
`)})
	if err != nil {
		t.Fatal(err)
	}
	n := &securedNode{testNode: startNode(t, cfg, vfstest.NewMem(0))}
	defer n.stop(t)
	for login, want := range map[string]int{"inner:of inner": 200, "outer:of outer": 200, "both:first": 200, "both:second": 200, "inner:of outer": 401} {
		name, password, _ := strings.Cut(login, ":")
		if status, text := n.send(t, caller{user: name, password: password}, "GET", "/v1/search", ""); status != want {
			t.Errorf("%s: status %d, want %d: %s", login, status, want, text)
		}
	}
}

// http.reads.authorize=true also holds for records that Kafka's clients read without a login.
func TestAuthorizedReadsOfOpenNode(t *testing.T) {
	t.Parallel()
	n := &securedNode{testNode: startNode(t, load(t, "/data", "http.reads.authorize=true", "http.admin.tokens="+tokenFile(t)), vfstest.NewMem(0))}
	defer n.stop(t)
	for token, want := range map[string]int{"": 401, aliceToken: 200} {
		if status, text := n.send(t, caller{token: token}, "GET", "/v1/search", ""); status != want {
			t.Errorf("token %q: status %d, want %d: %s", token, status, want, text)
		}
	}
}
