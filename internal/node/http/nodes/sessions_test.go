package nodes

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"chronik/internal/node/auth"
	"chronik/internal/node/http/console"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/vfstest"
)

func basicHeader(user, password string) []string {
	return []string{"Authorization", "Basic " + base64.StdEncoding.EncodeToString([]byte(user+":"+password))}
}

func TestUsersOverHTTP(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		tokens, audits := nodetest.TokenFile(t), t.TempDir()
		c := nodetest.NewCluster(t, 2, "kafka=sasl://127.0.0.1:0", "cluster.tls=off", "acl=true", "super.users=User:alice", "http.admin.tokens="+tokens,
			"http.reads.authorize=true", "connection.failed.authentication.delay.ms=0", "audit.log="+filepath.Join(audits, "NODE"))
		c.ChangeEverywhere(t, "POST /v1/users", `{"name": "bob", "password": "of bob"}`)
		c.ChangeEverywhere(t, "POST /v1/topics", `{"name": "own", "replicas": 2, "config": {"retention.ms": "777777777"}}`)
		c.ChangeEverywhere(t, "POST /v1/topics", `{"name": "other"}`)
		c.ChangeEverywhere(t, "POST /v1/acls", `{"user": "bob", "operations": ["read", "write"], "topics": ["own"], "host": "127.0.0.1"}`)
		c.AwaitFullISR("own")
		leader := int(c.Nodes[0].Image().Topic("own").Partitions.At(0).Leader)
		n, bob := c.Nodes[2-leader], basicHeader("bob", "of bob") // n does not lead the partition

		nodetest.Step(t, "one topic", func(t *testing.T) {
			n.WantJSON(t, "GET /v1/topics/own", `200 "config":{}`, bob...)
			n.WantJSON(t, "GET /v1/topics/own", `200 "config":{"retention.ms":"777777777"}`)
			n.WantJSON(t, "GET /v1/explain/own/0", `200 "topic":"own"`, bob...)
			for _, request := range []string{"GET /v1/topics/other", "GET /v1/topics/none", "GET /v1/explain/other/0", "GET /v1/cluster",
				"GET /v1/users", "GET /v1/acls", "GET /v1/quotas", "DELETE /v1/topics/own", `POST /v1/topics/other/records {"value":"x"}`,
				`PATCH /v1/users/bob {"password":"x"}`, `POST /v1/acls {"user":"bob","operations":["all"],"cluster":true}`, `DELETE /v1/acls {"user":"bob"}`,
				`PATCH /v1/quotas {"user":"bob","quotas":{"producer_byte_rate":null}}`} {
				n.WantJSON(t, request, "403 User:bob lacks the permission", bob...)
			}
		})

		nodetest.Step(t, "the leader applies the client's rules and quotas", func(t *testing.T) {
			const write = `POST /v1/topics/own/records {"value":"x"}`
			n.WantJSON(t, write, `200 "outcome":"written"`, bob...) // the rule names the client's address
			c.ChangeEverywhere(t, "PATCH /v1/quotas", `{"user": "bob", "quotas": {"producer_byte_rate": 1, "controller_mutation_rate": 0.001}}`)
			n.WantJSON(t, strings.Replace(write, `"x"`, `"`+strings.Repeat("x", 1000)+`"`, 1), "200", bob...)
			n.WantJSON(t, write, "429 producer_byte_rate", bob...)
			n.WantJSON(t, write, "200")
			c.ChangeEverywhere(t, "POST /v1/acls", `{"user": "bob", "operations": ["create"], "topics": ["new-*"]}`)
			n.WantJSON(t, `POST /v1/topics {"name":"new-1"}`, "201", bob...)
			n.WantJSON(t, `POST /v1/topics {"name":"new-2"}`, "429 controller_mutation_rate", bob...)
		})

		nodetest.Step(t, "sessions", func(t *testing.T) {
			guest := nodetest.VisitTab(t, c.Nodes[0])
			guest.WantLoggedOut()
			guest.Want("login", 403, "rong user name or password", "user", "bob", "secret", "guess")
			guest.Want("login", 403, "nknown token", "secret", "guess")
			session := guest.Login("bob", "of bob").At(c.Nodes[1])
			session.Want("users", 403, "User:bob lacks the permission")
			if k := session.Cookie; !k.HttpOnly || k.SameSite != http.SameSiteStrictMode {
				t.Errorf("cookie %v", k)
			}
			n.WantJSON(t, "GET /v1/topics/own", "401", "Authorization", "", "Cookie", session.Cookie.Name+"="+session.Cookie.Value)

			ticket, _ := auth.OpenTicket(n.Image(), session.Cookie.Value)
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
				forged := nodetest.VisitTab(t, n)
				forged.Cookie = &http.Cookie{Name: console.SessionCookie, Value: value}
				forged.WantLoggedOut()
			}

			admin := guest.Login("", nodetest.AliceToken)
			admin.Want("user-password?user=bob", 200, "chronik user password bob", "step", "apply", "password", "of bob 2", "again", "of bob 2")
			session.At(c.Nodes[0]).WantLoggedOut()
			session = guest.Login("bob", "of bob 2")
			admin.Want("user-delete?user=bob", 200, "Dry run")
			session.Want("users", 403, "User:bob")
			admin.Want("user-delete?user=bob", 200, "was deleted", "step", "apply")
			admin.Want("user-add", 200, "was added", "step", "apply", "name", "bob", "password", "of bob 2", "again", "of bob 2")
			session.WantLoggedOut()
			session.Want("topics", http.StatusSeeOther, "login?ended=user")
			guest.Want("login?ended=user", 200, "your user was removed")

			foreign := admin
			foreign.Header = http.Header{"Origin": {"https://page.example"}}
			foreign.Want("user-delete?user=bob", 403, "another site", "step", "apply")
			if err := os.WriteFile(tokens, nil, 0o600); err != nil {
				t.Fatal(err)
			}
			admin.WantLoggedOut()
			admin.Want("topics", http.StatusSeeOther, "login?ended=token")

			c.Nodes[0].Handlers.Audit.Close()
			audit, err := os.ReadFile(filepath.Join(audits, "1"))
			for _, want := range []string{
				`"event":"failed_login","principal":"User:bob","remote":"127.0.0.1"`,
				`"event":"change","principal":"User:alice","remote":"127.0.0.1"`, "user bob: SCRAM-SHA-512 deleted",
			} {
				if !strings.Contains(string(audit), want) {
					t.Errorf("the audit log lacks %s: %v\n%s", want, err, audit)
				}
			}
			if all := string(audit) + c.Nodes[0].Log.String(); strings.Contains(all, "of bob") || strings.Contains(all, "guess") {
				t.Errorf("a log has a password:\n%s", all)
			}
		})
	})
}

// Without security, curl and the console make changes on this host, and a proxy's visitors only if
// the key says so.
func TestChangesOnOpenNode(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		const public = "http.public.url=https://Example.com:443/chronik"
		for set, want := range map[string]int{"http.changes=auto": 200, public: 403, public + " http.changes=on": 200} {
			n := nodetest.Start(t, strings.Fields(set)...)
			n.WantJSON(t, `POST /v1/topics?dry_run=true {"name":"orders"}`, fmt.Sprint(want), "Authorization", "")
			b := nodetest.VisitTab(t, n)
			if strings.Contains(set, "public") {
				b.Header = http.Header{"Origin": {"https://example.com"}}
				if url := n.ConsoleURL(); url != "https://Example.com:443/chronik/console/" {
					t.Errorf("the console is at %s", url)
				}
			}
			b.Want("quota-set", want, "chronik quota set", "step", "apply", "user", "*", "quota", "producer_byte_rate", "value", "1000")
			if got := n.Image().Quotas().Len() > 0; got != (want == 200) {
				t.Errorf("%s: a quota was set: %v", set, got)
			}
			b.Want("acls", 200, "Access control is off")
			n.Stop(t)
		}
	})
}

// An upgrade must not let anybody change the cluster who could not before.
func TestChangesAfterUpgrade(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		const create = `POST /v1/topics?dry_run=true {"name":"orders"}`
		fs := vfstest.NewMem(0)
		run := func(want string, set ...string) {
			t.Helper()
			n := nodetest.StartNode(t, nodetest.Load(t, "/data", set...), fs)
			defer n.Stop(t)
			n.WantJSON(t, create, want, "Authorization", "")
		}
		run("200")
		run("200")
		_ = fs.Remove("/data/http.changes") // as earlier releases leave the directory
		run("403 http.changes=auto")
		run("200", "http.changes=auto")
		run("403 changes over HTTP are disabled")
		run("401", "http.admin.tokens="+nodetest.TokenFile(t))
	})
}

// A cluster that has moved from passwords to OAuth may still have its users.
func TestPasswordsThatKafkaRefusesOnlyRead(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		cfg := nodetest.Load(t, "/data", "kafka=sasl://127.0.0.1:0", "sasl.enabled.mechanisms=OAUTHBEARER", "http.admin.tokens="+nodetest.TokenFile(t),
			"sasl.oauthbearer.jwks.endpoint.url=file:"+keysFile(t), "sasl.oauthbearer.expected.audience=kafka",
			"sasl.oauthbearer.expected.issuer=issuer")
		n := nodetest.StartNode(t, cfg, vfstest.NewMem(0))
		n.Change(t, "POST /v1/users", `{"name": "bob", "password": "of bob"}`)
		n.WantJSON(t, "GET /v1/search", "200", basicHeader("bob", "of bob")...)
		n.WantJSON(t, `POST /v1/topics {"name":"orders"}`, "401 sasl.enabled.mechanisms", basicHeader("bob", "of bob")...)
	})
}

func TestResetOfOffsetsIsAudited(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.StartSecured(t)
		n.Change(t, "PATCH /v1/offsets/tried?dry_run=true", `{"to": "start", "topics": ["payroll"]}`)
		n.Change(t, "PATCH /v1/offsets/g", `{"to": "start", "topics": ["payroll"]}`)
		n.Handlers.Audit.Close()
		audit, err := os.ReadFile(n.AuditFile)
		const want = `"principal":"User:alice","remote":"127.0.0.1","api":"HTTP","changes":["reset 1 offsets of group g"]`
		if text := string(audit); err != nil || !strings.Contains(text, want) || strings.Contains(text, "tried") {
			t.Errorf("%v: %s", err, text)
		}
	})
}
