package broker_test

import (
	"net"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"chronik/internal/base/vfs"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// startExposed starts a node whose listeners are on loopback, whatever the configuration says.
func startExposed(t *testing.T, fs vfs.FS, set string) *nodetest.Secured {
	t.Helper()
	cfg := nodetest.Load(t, "/data", testkit.Words(set)...)
	cfg.Users = map[string]string{"monitor": "of monitor"}
	n := &nodetest.Secured{Node: nodetest.NewNode(t, cfg, fs)}
	n.Deps.Listen = func(network, _ string) (net.Listener, error) { return nodetest.Listen(t)(network, "127.0.0.1:0") }
	if err := n.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	return n
}

func wantProblem(t *testing.T, n *nodetest.Secured, kind string, want bool) {
	t.Helper()
	status, health := n.Send(t, nodetest.User("monitor", ""), "GET", "/v1/health", "")
	if status != 200 || strings.Contains(health, `"`+kind+`"`) != want {
		t.Errorf("%v: want %s: %v; got %d %s", n.Config.Given(), kind, want, status, health)
	}
}

func TestOpenClusterPortIsAProblem(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		const port, logins = "cluster.listen=0.0.0.0:0 cluster.advertise=127.0.0.1", " kafka=sasl://127.0.0.1:0"
		files := nodeFiles(t)
		withTLS := " cluster.tls.ca=" + files.CA + " cluster.tls.cert=" + files.Cert + " cluster.tls.key=" + files.Key
		fs := vfstest.NewMem(0)
		for _, tc := range []struct {
			set  string
			want bool
		}{
			{port, false},
			{port + logins, true},
			{port + logins + " cluster.tls=off", false},
			{"cluster.listen=127.0.0.1:0" + logins, false},
			{port + " acl=true super.users=User:ANONYMOUS;User:monitor" + logins, true},
			{port + logins + " acl=false cluster.tls=prefer" + withTLS, true},
			{port + logins + " acl=false cluster.tls=required" + withTLS, false},
		} {
			n := startExposed(t, fs, tc.set)
			wantProblem(t, n, "cluster_port_open", tc.want)
			n.Stop(t)
		}
	})
}

// A scraper without a login keeps working until the operator decides.
func TestOpenMetricsAreAProblem(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		const logins, http = "kafka=sasl://0.0.0.0:0 advertise=127.0.0.1", " http=0.0.0.0:0"
		for set, want := range map[string]struct {
			problem bool
			scrape  int
		}{
			logins + http: {true, 200},
			logins + " http.public.url=https://chronik.example": {true, 200},
			logins: {false, 200},
			logins + http + " http.reads.authorize=false":        {false, 200},
			logins + http + " http.reads.authorize=true":         {false, 401},
			logins + http + " acl=true super.users=User:monitor": {false, 401},
			"kafka=0.0.0.0:0,sasl://0.0.0.0:0" + http:            {false, 200},
			"kafka=127.0.0.1:0" + http:                           {false, 200},
		} {
			n := startExposed(t, vfstest.NewMem(0), set)
			wantProblem(t, n, "metrics_open", want.problem)
			relayed := []string{"Authorization", "", "X-Forwarded-For", "192.0.2.7"}
			if status, _ := n.Request(t, "GET /metrics", "", relayed...); status != want.scrape {
				t.Errorf("%s: a scraper without a login gets status %d, want %d", set, status, want.scrape)
			}
			n.WantShown(t, nodetest.User("monitor", ""), "GET /metrics", 200, "chronik_info", "")
			n.Stop(t)
		}
	})
}

func TestTokensOfOthersWithoutACLs(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newTokenCluster(t, 1)
		n := c.Nodes[0]
		scheduler := []kadm.Principal{{Type: "User", Name: "bob"}}
		own, err := c.admin(0, "alice").CreateDelegationToken(c.ctx, kadm.CreateDelegationToken{Renewers: scheduler})
		c.is(err, nil)
		for user, getsHMAC := range map[string]bool{"alice": true, "bob": true, "eve": false} {
			list, err := c.admin(0, user).DescribeDelegationTokens(c.ctx)
			if err != nil || len(list) != 1 || len(list[0].HMAC) > 0 != getsHMAC {
				t.Errorf("%s gets %v, %v", user, list, err)
			}
		}
		_, err = c.admin(0, "bob").RenewDelegationToken(c.ctx, own.HMAC, time.Hour)
		c.is(err, nil)
		n.AwaitProblems(t)

		forAlice := kadm.CreateDelegationToken{Owner: &kadm.Principal{Type: "User", Name: "alice"}}
		other, err := c.admin(0, "eve").CreateDelegationToken(c.ctx, forAlice)
		c.is(err, nil)
		c.is(c.connect(0, other)(), nil)
		if why := n.AwaitProblems(t, "tokens_without_acls").Problems[0].Why; !strings.Contains(why, `"eve" for "alice"`) {
			t.Errorf("the cause is %q", why)
		}
		_, err = c.admin(0, "alice").ExpireDelegationToken(c.ctx, other.HMAC, -time.Millisecond)
		c.is(err, nil)
		n.AwaitProblems(t)

		confirmed := newTokenCluster(t, 1, "acl=false")
		_, err = confirmed.admin(0, "eve").CreateDelegationToken(c.ctx, forAlice)
		c.is(err, nil)
		confirmed.Nodes[0].AwaitProblems(t)
	})
}

func TestNewPasswordOverHTTPNamesTokensThatStay(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newTokenCluster(t, 1, "http.admin.tokens="+nodetest.TokenFile(t))
		token, err := c.admin(0, "bob").CreateDelegationToken(c.ctx, kadm.CreateDelegationToken{})
		c.is(err, nil)
		wantNotes := func(request, body string, want int) {
			t.Helper()
			if notes := c.Nodes[0].Change(t, request, body).Notes; len(notes) != want {
				t.Errorf("%s %s: notes %q", request, body, notes)
			}
		}
		wantNotes("PATCH /v1/users/eve", `{"password":"new"}`, 0)
		wantNotes("PATCH /v1/users/bob", `{"password":"new"}`, 1)
		c.is(c.connect(0, token)(), nil)
		wantNotes("PATCH /v1/users/bob", `{"password":"new","end_connections":true}`, 0)
		c.is(c.connect(0, token)(), kerr.SaslAuthenticationFailed)
	})
}
