//go:build integration

package broker

import (
	"encoding/base64"
	"fmt"
	"html"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"chronik/internal/node/auth"
	"chronik/internal/node/console"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// tab is a browser at the console of a node.
type tab struct {
	t      *testing.T
	node   *testNode
	cookie *http.Cookie
	header http.Header
}

func visitTab(t *testing.T, n *testNode) tab { return tab{t: t, node: n} }

// request gets a page, or posts a form, given as names and values.
func (b tab) request(page string, form ...string) (*http.Response, string) {
	b.t.Helper()
	method, values := http.MethodGet, url.Values{}
	for i := 0; i < len(form); i += 2 {
		method, values[form[i]] = http.MethodPost, form[i+1:i+2]
	}
	_, addr := b.node.Serves()
	req, err := http.NewRequestWithContext(testkit.Context(b.t, time.Minute), method, "http://"+addr+console.Path+page, strings.NewReader(values.Encode()))
	if err != nil {
		b.t.Fatal(err)
	}
	for name := range b.header {
		req.Header.Set(name, b.header.Get(name))
	}
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	if b.cookie != nil {
		req.AddCookie(b.cookie)
	}
	resp, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		b.t.Fatal(err)
	}
	defer func() { _ = resp.Body.Close() }()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		b.t.Fatal(err)
	}
	return resp, html.UnescapeString(string(text))
}

func (b tab) want(page string, status int, part string, form ...string) {
	b.t.Helper()
	if resp, text := b.request(page, form...); resp.StatusCode != status || !strings.Contains(resp.Header.Get("Location")+text, part) {
		_, main, _ := strings.Cut(text, "<main")
		b.t.Errorf("%s: status %d, want %d with %q: %s", page, resp.StatusCode, status, part, main)
	}
}

func (b tab) login(user, secret string) tab {
	b.t.Helper()
	resp, text := b.request("login", "user", user, "secret", secret)
	if len(resp.Cookies()) != 1 {
		b.t.Fatalf("login of %q: status %d: %s", user, resp.StatusCode, text)
	}
	b.cookie = resp.Cookies()[0]
	return b
}

func (b tab) at(n *testNode) tab {
	b.node = n
	return b
}

func (b tab) wantLoggedOut() {
	b.t.Helper()
	b.want("users", http.StatusSeeOther, "login")
}

// changeEverywhere makes a change, and waits until all nodes have it.
func (c *testCluster) changeEverywhere(t *testing.T, request, body string) {
	t.Helper()
	offset := c.nodes[0].change(t, request, body).Offset
	for _, n := range c.nodes {
		testkit.Eventually(t, "the node has the change", func() bool { return int64(n.Image().Offset()) >= offset })
	}
}

func basicHeader(user, password string) []string {
	return []string{"Authorization", "Basic " + base64.StdEncoding.EncodeToString([]byte(user+":"+password))}
}

func TestUsersOverHTTP(t *testing.T) {
	t.Parallel()
	tokens, audits := tokenFile(t), t.TempDir()
	c := newCluster(t, 2, "kafka=sasl://127.0.0.1:0", "cluster.tls=off", "acl=true", "super.users=User:alice", "http.admin.tokens="+tokens,
		"http.reads.authorize=true", "connection.failed.authentication.delay.ms=0", "audit.log="+filepath.Join(audits, "NODE"))
	c.changeEverywhere(t, "POST /v1/users", `{"name": "bob", "password": "of bob"}`)
	c.changeEverywhere(t, "POST /v1/topics", `{"name": "own", "replicas": 2, "config": {"retention.ms": "777777777"}}`)
	c.changeEverywhere(t, "POST /v1/topics", `{"name": "other"}`)
	c.changeEverywhere(t, "POST /v1/acls", `{"user": "bob", "operations": ["read", "write"], "topics": ["own"], "host": "127.0.0.1"}`)
	c.awaitFullISR("own")
	leader := int(c.nodes[0].Image().Topic("own").Partitions.At(0).Leader)
	n, bob := c.nodes[2-leader], basicHeader("bob", "of bob") // n does not lead the partition

	t.Run("one topic", func(t *testing.T) {
		n.wantJSON(t, "GET /v1/topics/own", `200 "config":{}`, bob...)
		n.wantJSON(t, "GET /v1/topics/own", `200 "config":{"retention.ms":"777777777"}`)
		n.wantJSON(t, "GET /v1/explain/own/0", `200 "topic":"own"`, bob...)
		for _, request := range []string{"GET /v1/topics/other", "GET /v1/topics/none", "GET /v1/explain/other/0", "GET /v1/cluster",
			"GET /v1/users", "GET /v1/acls", "GET /v1/quotas", "DELETE /v1/topics/own", `POST /v1/topics/other/records {"value":"x"}`,
			`PATCH /v1/users/bob {"password":"x"}`, `POST /v1/acls {"user":"bob","operations":["all"],"cluster":true}`, `DELETE /v1/acls {"user":"bob"}`,
			`PATCH /v1/quotas {"user":"bob","quotas":{"producer_byte_rate":null}}`} {
			n.wantJSON(t, request, "403 User:bob lacks the right", bob...)
		}
	})

	t.Run("the leader applies the client's rules and quotas", func(t *testing.T) {
		const write = `POST /v1/topics/own/records {"value":"x"}`
		n.wantJSON(t, write, `200 "outcome":"written"`, bob...) // the rule names the client's address
		c.changeEverywhere(t, "PATCH /v1/quotas", `{"user": "bob", "quotas": {"producer_byte_rate": 1, "controller_mutation_rate": 0.001}}`)
		n.wantJSON(t, strings.Replace(write, `"x"`, `"`+strings.Repeat("x", 1000)+`"`, 1), "200", bob...)
		n.wantJSON(t, write, "429 producer_byte_rate", bob...)
		n.wantJSON(t, write, "200")
		c.changeEverywhere(t, "POST /v1/acls", `{"user": "bob", "operations": ["create"], "topics": ["new-*"]}`)
		n.wantJSON(t, `POST /v1/topics {"name":"new-1"}`, "201", bob...)
		n.wantJSON(t, `POST /v1/topics {"name":"new-2"}`, "429 controller_mutation_rate", bob...)
	})

	t.Run("sessions", func(t *testing.T) {
		guest := visitTab(t, c.nodes[0])
		guest.wantLoggedOut()
		guest.want("login", 403, "rong user name or password", "user", "bob", "secret", "guess")
		guest.want("login", 403, "nknown token", "secret", "guess")
		session := guest.login("bob", "of bob").at(c.nodes[1])
		session.want("users", 403, "User:bob lacks the right")
		if k := session.cookie; !k.HttpOnly || k.SameSite != http.SameSiteStrictMode {
			t.Errorf("cookie %v", k)
		}
		n.wantJSON(t, "GET /v1/topics/own", "401", "Authorization", "", "Cookie", session.cookie.Name+"="+session.cookie.Value)

		ticket, _ := auth.OpenTicket(n.Image(), session.cookie.Value)
		stored, _ := n.Image().ScramCredential("bob", "SCRAM-SHA-256")
		for _, invalid := range []auth.Ticket{
			{Expires: time.Now().Add(-time.Second), User: "bob", Evidence: ticket.Evidence},
			{Expires: ticket.Expires, User: "alice", Evidence: ticket.Evidence},
			{Expires: ticket.Expires, User: "bob", Evidence: stored.StoredKey}, // all that a backup has
		} {
			value, err := invalid.Seal(n.Image())
			if err != nil {
				t.Fatal(err)
			}
			tab{t: t, node: n, cookie: &http.Cookie{Name: console.SessionCookie, Value: value}}.wantLoggedOut()
		}

		admin := guest.login("", aliceToken)
		admin.want("user-password?user=bob", 200, "chronik user password bob", "step", "apply", "password", "of bob 2", "again", "of bob 2")
		session.at(c.nodes[0]).wantLoggedOut()
		session = guest.login("bob", "of bob 2")
		admin.want("user-delete?user=bob", 200, "Dry run")
		session.want("users", 403, "User:bob")
		admin.want("user-delete?user=bob", 200, "was deleted", "step", "apply")
		admin.want("user-add", 200, "was added", "step", "apply", "name", "bob", "password", "of bob 2", "again", "of bob 2")
		session.wantLoggedOut()

		foreign := admin
		foreign.header = http.Header{"Origin": {"https://page.example"}}
		foreign.want("user-delete?user=bob", 403, "another site", "step", "apply")
		if err := os.WriteFile(tokens, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		admin.wantLoggedOut()

		c.nodes[0].handlers.Audit.Close()
		audit, err := os.ReadFile(filepath.Join(audits, "1"))
		for _, want := range []string{
			`"event":"failed_login","principal":"User:bob","remote":"127.0.0.1"`,
			`"event":"change","principal":"User:alice","remote":"127.0.0.1"`, "user bob: SCRAM-SHA-512 deleted",
		} {
			if !strings.Contains(string(audit), want) {
				t.Errorf("the audit log lacks %s: %v\n%s", want, err, audit)
			}
		}
		if all := string(audit) + c.nodes[0].log.String(); strings.Contains(all, "of bob") || strings.Contains(all, "guess") {
			t.Errorf("a log has a password:\n%s", all)
		}
	})
}

// Without security, curl and the console make changes on this host, and a proxy's visitors only if
// the key says so.
func TestChangesOnOpenNode(t *testing.T) {
	t.Parallel()
	const public = "http.public.url=https://Example.com:443/chronik"
	for set, want := range map[string]int{"http.changes=auto": 200, public: 403, public + " http.changes=on": 200} {
		n := startNode(t, load(t, "/data", strings.Fields(set)...), vfstest.NewMem(0))
		n.wantJSON(t, `POST /v1/topics?dry_run=true {"name":"orders"}`, fmt.Sprint(want), "Authorization", "")
		b := visitTab(t, n)
		if strings.Contains(set, "public") {
			b.header = http.Header{"Origin": {"https://example.com"}}
			if url := n.ConsoleURL(); url != "https://Example.com:443/chronik/console/" {
				t.Errorf("the console is at %s", url)
			}
		}
		b.want("quota-set", want, "chronik quota set", "step", "apply", "user", "*", "quota", "producer_byte_rate", "value", "1000")
		if got := n.Image().Quotas().Len() > 0; got != (want == 200) {
			t.Errorf("%s: a quota was set: %v", set, got)
		}
		b.want("acls", 200, "Access control is off")
		n.stop(t)
	}
}

// An upgrade must not let anybody change the cluster who could not before.
func TestChangesAfterUpgrade(t *testing.T) {
	t.Parallel()
	const create = `POST /v1/topics?dry_run=true {"name":"orders"}`
	fs := vfstest.NewMem(0)
	run := func(want string, set ...string) {
		t.Helper()
		n := startNode(t, load(t, "/data", set...), fs)
		defer n.stop(t)
		n.wantJSON(t, create, want, "Authorization", "")
	}
	run("200")
	run("200")
	_ = fs.Remove("/data/http.changes") // as earlier releases leave the directory
	run("403 http.changes=auto")
	run("200", "http.changes=auto")
	run("403 changes over HTTP are disabled")
	run("401", "http.admin.tokens="+tokenFile(t))
}

// A cluster that has moved from passwords to OAuth may still have its users.
func TestPasswordsThatKafkaRefusesOnlyRead(t *testing.T) {
	t.Parallel()
	cfg := load(t, "/data", "kafka=sasl://127.0.0.1:0", "sasl.enabled.mechanisms=OAUTHBEARER", "http.admin.tokens="+tokenFile(t),
		"sasl.oauthbearer.jwks.endpoint.url=http://"+freePorts(t, 1)[0], "sasl.oauthbearer.expected.audience=kafka",
		"sasl.oauthbearer.expected.issuer=issuer")
	n := startNode(t, cfg, vfstest.NewMem(0))
	defer n.stop(t)
	n.change(t, "POST /v1/users", `{"name": "bob", "password": "of bob"}`)
	n.wantJSON(t, "GET /v1/search", "200", basicHeader("bob", "of bob")...)
	n.wantJSON(t, `POST /v1/topics {"name":"orders"}`, "401 sasl.enabled.mechanisms", basicHeader("bob", "of bob")...)
}

func TestResetOfOffsetsIsAudited(t *testing.T) {
	t.Parallel()
	n := startSecured(t)
	n.change(t, "PATCH /v1/offsets/tried?dry_run=true", `{"to": "start", "topics": ["payroll"]}`)
	n.change(t, "PATCH /v1/offsets/g", `{"to": "start", "topics": ["payroll"]}`)
	n.handlers.Audit.Close()
	audit, err := os.ReadFile(n.auditFile)
	const want = `"principal":"User:alice","remote":"127.0.0.1","api":"HTTP","changes":["reset 1 offsets of group g"]`
	if text := string(audit); err != nil || !strings.Contains(text, want) || strings.Contains(text, "tried") {
		t.Errorf("%v: %s", err, text)
	}
}
