package nodes

import (
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"

	"chronik/internal/base/config"
	"chronik/internal/node/broker"
	"chronik/internal/node/http/web"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// requestOf returns a valid request of a route that changes nothing and ends at once.
func requestOf(route string) (method, path, body string) {
	method, path, _ = strings.Cut(route, " ")
	path = strings.NewReplacer("{topic}", "payroll", "{table}", "payroll", "{namespace}", "topics", "{partition}", "0", "{node}", "1", "{offset}", "0", "{part}", "value", "{group}", "g", "{id}", "g").Replace(path)
	path = strings.Replace(path, "{subject}", "payroll-value", 1)
	path = strings.Replace(path, "{erasure}", "1", 1)
	if method != http.MethodGet {
		path += "?dry_run=true"
	}
	path += map[string]string{
		"/v1/topics/payroll/stream": "?offset=0",
		"/v1/topics/payroll/count":  "?group_by=value",
		"/v1/acls/why":              "?user=reader&operation=read&topic=payroll",
		"/v1/trace":                 "?query=record", "/debug/pprof/profile": "?seconds=0", "/debug/pprof/trace": "?seconds=0",
	}[path]
	return method, path, map[string]string{
		"POST /v1/topics": `{"name": "new"}`, "PATCH /v1/topics/{topic}": `{"partitions": 2}`, "PUT /v1/moves/{topic}/{partition}": `{"to": [1]}`,
		"POST /v1/subjects":            `{"subject": "new", "schema": "\"int\""}`,
		"POST /v1/topics/{topic}/copy": `{"partition": 0, "offset": 0, "to": "payroll"}`,
		"POST /v1/erasures":            `{"keys": ["absent"], "topics": ["payroll"]}`,
		"PATCH /v1/rebalance":          `{"enabled": false}`, "PATCH /v1/cluster": `{"level": 1}`, "POST /v1/audit": "{}",
	}[route]
}

// TestRoutesForEachCaller requests each route as each kind of caller, and compares the responses
// with routeRows.
func TestRoutesForEachCaller(t *testing.T) {
	t.Parallel()
	const all = "letters describe access configs group-keys read group id keys"
	callers := map[string]nodetest.Caller{
		"anonymous": {}, "anonymous on this host": {Local: true}, "wrong password": {User: "admin", Password: "guess"}, "wrong token": {Token: "guess"},
		"user without permissions": nodetest.User("nobody", ""), "token without permissions": {Token: nodetest.NobodyToken},
		"monitor": nodetest.User("monitor", "describe access"), "reader": nodetest.User("reader", "read group id"), "analyst": nodetest.User("analyst", "describe access read"),
		"super user": nodetest.User("admin", all), "super user's token": {Token: nodetest.AliceToken, Rights: all + " change"},
		"page with a rebound name": {Local: true, Host: "page.example:80"}, "page of another site": {Local: true, Site: "cross-site"},
		"page that guesses":  {Local: true, Host: "page.example", Token: "guess"},
		"proxy with a token": {Local: true, Host: "chronik.example", Token: nodetest.AliceToken, Rights: all + " change"},
	}
	for _, authorize := range []string{"", "true", "false"} {
		nodetest.Sub(t, "authorize="+authorize, func(t *testing.T) {
			set := []string{config.LoginFailuresKey + "=0"}
			if authorize != "" {
				set = append(set, "http.reads.authorize="+authorize)
			}
			n := nodetest.StartSecured(t, set...)
			testkit.Eventually(t, "the table has a column", func() bool {
				_, text := n.Send(t, callers["analyst"], "GET", "/v1/tables/payroll", "")
				return strings.Contains(text, nodetest.RecordField)
			})
			for name, c := range callers {
				if !strings.HasPrefix(name, "page") {
					c.Rights += " nothing"
					if authorize == "false" {
						c.Rights += " describe topic group id keys known"
					} else if authorize == "" && c.Local {
						c.Rights += " metrics"
					}
				}
				if strings.Contains(c.Rights, "describe") {
					c.Rights += " metrics status"
				}
				if strings.Contains(c.Rights, "describe") || strings.Contains(c.Rights, "read") {
					c.Rights += " view"
				}
				if c.User+c.Token != "" && c.Password != "guess" && c.Token != "guess" {
					c.Rights += " login known"
				}
				if strings.Contains(c.Rights, "read") {
					c.Rights += " subject topic"
				}
				walk(t, n, name, c)
			}
			if log := n.Log.String(); strings.Contains(log, "of admin") || strings.Contains(log, nodetest.RecordValue) || strings.Contains(log, nodetest.AliceToken) {
				t.Errorf("the log has a secret or a record:\n%s", log)
			}
		})
	}
}

func walk(t *testing.T, n *nodetest.Secured, name string, c nodetest.Caller) {
	t.Helper()
	has, predicted := strings.Fields(c.Rights), predictedRefusals(t, n, c)
	for route, needs := range documentedNeeds() {
		method, path, body := requestOf(route)
		status, text := n.Send(t, c, method, path, body)
		admitted := !slices.ContainsFunc(needs, func(need string) bool { return !slices.Contains(has, need) })
		refused := status == http.StatusUnauthorized || status == http.StatusForbidden
		// Engines send tokens that only the routes of tables check, and only where they need one.
		tables := strings.Contains(route, "/tables/{")
		if predicted != nil && predicted[route] != refused && (predicted[route] || !tables) {
			t.Errorf("%s, %s: status %d, unlike GET /v1/permissions says: declare the route's needs", name, route, status)
		}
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
		if want := shows && admitted && slices.Contains(has, "read"); strings.Contains(text, nodetest.RecordField) != want {
			t.Errorf("%s, %s: text of a record in the response: %v, want %v: %.300s", name, route, !want, want, text)
		}
		if strings.Contains(text, nodetest.RegistryPassword) || strings.Contains(text, "-test.") { // the latter is in the arguments of this process
			t.Errorf("%s, %s: a secret or an argument in the response: %.300s", name, route, text)
		}
	}
}

// Failed logins and refusals over HTTP are in the audit log, the metrics and the node's log.
func TestRefusalsOverHTTPAreRecorded(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.StartSecured(t)
		for _, request := range []struct {
			nodetest.Caller
			route string
		}{
			{nodetest.Caller{User: "admin", Password: "guess"}, "GET /v1/search"}, {nodetest.Caller{User: "admin", Password: "guess"}, "GET /metrics"},
			{nodetest.Caller{Token: "guess"}, "POST /v1/topics"}, {nodetest.Caller{}, "GET /v1/topics"}, {nodetest.Caller{Local: true, Host: "page.example"}, "GET /healthz"},
			{nodetest.User("nobody", ""), "GET /v1/search?topic=payroll"}, {nodetest.User("nobody", ""), "GET /v1/cluster"},
			{nodetest.User("monitor", ""), "GET /iceberg/v1/namespaces/topics/tables/payroll"},
			{nodetest.Caller{Token: nodetest.NobodyToken}, "POST /v1/topics"}, {nodetest.Caller{Token: nodetest.NobodyToken}, "DELETE /v1/topics/{topic}"},
		} {
			method, path, body := requestOf(request.route)
			if status, text := n.Send(t, request.Caller, method, path, body); status != 401 && status != 403 {
				t.Errorf("%+v: status %d: %s", request, status, text)
			}
		}
		if status, text := n.Send(t, nodetest.Caller{Token: nodetest.AliceToken}, "POST", "/v1/topics", `{"name": "scratch", "fork_of": "payroll"}`); status != 201 {
			t.Errorf("fork: status %d: %s", status, text)
		}
		_, metrics := n.Get(t, "/metrics")
		n.Handlers.Audit.Close()
		audit, err := os.ReadFile(n.AuditFile)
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
			n.Log.String(): {`level=WARN msg="authentication failed" component=http remote=192.0.2.7 listener=http mechanism=password principal=User:admin`},
		} {
			for _, want := range wanted {
				if got := strings.Count(text, want); got != 1 {
					t.Errorf("%d times %s, want once in\n%.2000s", got, want, text)
				}
			}
		}
		if strings.Contains(string(audit)+n.Log.String(), "guess") {
			t.Errorf("a log has a password:\n%s\n%s", audit, n.Log)
		}
	})
}

// The users of each listener can log in over HTTP, whatever the order of the listeners.
func TestHTTPHasUsersOfAllListeners(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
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
		n := &nodetest.Secured{Node: nodetest.StartNode(t, cfg, vfstest.NewMem(0))}
		for login, want := range map[string]int{"inner:of inner": 200, "outer:of outer": 200, "both:first": 200, "both:second": 200, "inner:of outer": 401} {
			name, password, _ := strings.Cut(login, ":")
			if status, text := n.Send(t, nodetest.Caller{User: name, Password: password}, "GET", "/v1/search", ""); status != want {
				t.Errorf("%s: status %d, want %d: %s", login, status, want, text)
			}
		}
	})
}

// http.reads.authorize=true also holds for records that Kafka's clients read without a login.
func TestAuthorizedReadsOfOpenNode(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := &nodetest.Secured{Node: nodetest.Start(t, "http.reads.authorize=true", "http.admin.tokens="+nodetest.TokenFile(t))}
		for token, want := range map[string]int{"": 401, nodetest.AliceToken: 200} {
			if status, text := n.Send(t, nodetest.Caller{Token: token}, "GET", "/v1/search", ""); status != want {
				t.Errorf("token %q: status %d, want %d: %s", token, status, want, text)
			}
		}
	})
}

// allRoutes returns all routes of the HTTP port.
func allRoutes() []string { return web.Patterns(broker.Features(new(web.Node))) }
