package nodes

import (
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"chronik/internal/base/config"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/txntest"
	"chronik/internal/testing/vfstest"
)

// No route shows a client what the Kafka port refuses it.
func TestHTTPShowsNoMoreThanKafka(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		const value, member, transaction = "77777777", "hidden-member", "hidden-transaction"
		n, ctx := nodetest.StartSecured(t, "group.initial.rebalance.delay.ms=0"), testkit.Context(t, time.Hour)
		n.Change(t, "PATCH /v1/topics/payroll", `{"config": {"retention.ms": "`+value+`"}}`)
		n.Change(t, "PATCH /v1/offsets/g", `{"to": "start", "topics": ["payroll"]}`)
		join := kmsg.NewPtrJoinGroupRequest()
		join.Group, join.InstanceID, join.ProtocolType = "g", new(member), "consumer"
		join.SessionTimeoutMillis, join.RebalanceTimeoutMillis = 900_000, 900_000
		join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range"}}
		if _, err := join.RequestWith(ctx, n.Admin); err != nil {
			t.Fatal(err)
		}
		producer := n.Client(t, txntest.NewEpochs.Producer(transaction, kgo.SeedBrokers(n.Server.Addrs()[0].String()),
			kgo.TransactionTimeout(15*time.Minute), kgo.SASL(scram.Auth{User: "admin", Pass: "of admin"}.AsSha256Mechanism()))...)
		if err := producer.BeginTransaction(); err != nil {
			t.Fatal(err)
		}
		nodetest.MustProduce(t, producer, &kgo.Record{Topic: "payroll"})
		time.Sleep(6 * time.Minute) // health reports the transaction

		shown := func(c nodetest.Caller, secret string) (routes []string) {
			for _, route := range allRoutes() {
				method, path, body := requestOf(route)
				if route == "GET /metrics" && c.Local || strings.HasPrefix(path, "/debug/") || strings.Contains(path, "/stream") {
					continue
				}
				if _, text := n.Send(t, c, method, path, body); strings.Contains(text, secret) {
					routes = append(routes, route)
				}
			}
			return routes
		}
		for _, secret := range []string{value, member, transaction} {
			if routes := shown(nodetest.User("monitor", ""), secret); routes != nil {
				t.Errorf("DESCRIBE on the cluster shows %s: %v", secret, routes)
			}
			if routes := shown(nodetest.User("admin", ""), secret); len(routes) < 2 {
				t.Errorf("a super user sees %s only in %v", secret, routes)
			}
		}
		nodetest.CreateTopic(t, kadm.NewClient(n.Admin), "hidden-topic", 1)
		for _, c := range []nodetest.Caller{{Local: true}, {Local: true, User: "nobody", Password: "of nobody"}} {
			if routes := shown(c, "hidden-"); routes != nil {
				t.Errorf("%+v on the node's host sees names in %v", c, routes)
			}
		}
	})
}

// The requests behind the preview find the leaders, although no listener has the default name.
func TestLossOnASecuredNode(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.StartSecured(t)
		nodetest.CreateTopic(t, kadm.NewClient(n.Admin), "old", 1)
		nodetest.MustProduce(t, n.Admin, &kgo.Record{Topic: "old"})
		time.Sleep(time.Second)
		admin := nodetest.Caller{User: "admin", Password: "of admin", Local: true}
		_, text := n.Send(t, admin, "PATCH", "/v1/topics/old?dry_run=true", `{"config": {"retention.ms": "7"}}`)
		if !strings.Contains(text, `"records": 1,`) || strings.Contains(text, "unknown") {
			t.Error(text)
		}
	})
}

// The statuses are for /v1/topics, /v1/cluster and /metrics, without a login.
func TestReadsFollowKafkaListeners(t *testing.T) {
	const sasl, mixed = "kafka=sasl://127.0.0.1:0", "kafka=sasl://127.0.0.1:0,tcp://127.0.0.1:0"
	for _, row := range []struct {
		set           string
		local, remote [3]int
	}{
		{"kafka=127.0.0.1:0", [3]int{200, 200, 200}, [3]int{200, 200, 200}},
		{sasl, [3]int{401, 401, 200}, [3]int{401, 200, 200}},
		{sasl + " http.reads.authorize=false", [3]int{200, 200, 200}, [3]int{200, 200, 200}},
		{mixed, [3]int{200, 200, 200}, [3]int{401, 200, 200}},
		{mixed + " acl=true super.users=User:admin", [3]int{403, 403, 200}, [3]int{401, 401, 401}},
		{mixed + " acl=true super.users=User:ANONYMOUS", [3]int{200, 200, 200}, [3]int{401, 401, 401}},
		{"kafka=127.0.0.1:0 acl=true super.users=User:admin", [3]int{403, 200, 200}, [3]int{403, 403, 403}},
	} {
		nodetest.Sub(t, row.set, func(t *testing.T) {
			n := &nodetest.Secured{Node: nodetest.NewNode(t, nodetest.Load(t, "/data", strings.Fields(row.set)...), vfstest.NewMem(0))}
			n.Serve(t)
			for i, path := range []string{"/v1/topics", "/v1/cluster", "/metrics"} {
				for local, want := range map[bool]int{true: row.local[i], false: row.remote[i]} {
					if status, text := n.Send(t, nodetest.Caller{Local: local}, "GET", path, ""); status != want {
						t.Errorf("%s, local %v: status %d, want %d: %.200s", path, local, status, want, text)
					}
				}
			}
		})
	}
}

func TestLoginsAreLimited(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.StartSecured(t, config.LoginFailuresKey+"=3")
		from := func(local bool, user, password string, want int) {
			t.Helper()
			n.WantShown(t, nodetest.Caller{User: user, Password: password, Local: local}, "GET /v1/cluster", want, "", "")
		}
		from(false, "monitor", "of monitor", 200)
		from(false, "admin", "guess", 401)
		from(false, "other", "guess", 401)
		n.WantShown(t, nodetest.Caller{Token: "guess"}, "GET /v1/cluster", 401, "", "")
		from(true, "admin", "of admin", 200) // another address
		for _, password := range []string{"guess", "of admin"} {
			from(false, "admin", password, 429)
		}
		n.WantShown(t, nodetest.Caller{Token: "guess"}, "POST /v1/topics {}", 429, "try again in 20s", "")
		from(false, "monitor", "of monitor", 200)
		time.Sleep(20 * time.Second)
		from(false, "admin", "of admin", 200)

		guest := nodetest.VisitTab(t, n.Node)
		session := guest.Login("analyst", "of analyst")
		for _, status := range []int{403, 403, 403, 429} {
			guest.Want("login", status, "", "user", "analyst", "secret", "guess")
		}
		guest.Want("login", 429, "oo many failed logins", "user", "analyst", "secret", "of analyst")
		session.Want("topics", 200, "payroll")
	})
}

// The power of all nodes fails right after the response.
func TestLogoutSurvivesPowerCut(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 3, "kafka=sasl://127.0.0.1:0", "cluster.tls=off", "http.admin.tokens="+nodetest.TokenFile(t))
		c.ChangeEverywhere(t, "POST /v1/users", `{"name": "bob", "password": "of bob"}`)
		guest := nodetest.VisitTab(t, c.Nodes[0])
		stays, ended := guest.Login("bob", "of bob"), guest.Login("bob", "of bob")
		ended.Want("logout", http.StatusSeeOther, "login", "", "")
		var disks []*vfstest.Mem
		for i, disk := range c.Disks {
			disks = append(disks, disk.Clone().PowerLoss(rand.New(rand.NewPCG(1, uint64(i)))))
		}
		for _, from := range []string{"the log", "a clean stop"} {
			for i := range c.Nodes {
				c.Stop(i)
			}
			if from == "the log" {
				copy(c.Disks, disks)
			}
			var starting sync.WaitGroup
			for i := range c.Nodes {
				starting.Go(func() { c.Start(i) })
			}
			starting.Wait()
			c.AwaitReady()
			for _, n := range c.Nodes {
				ended.At(n).WantLoggedOut()
				stays.At(n).Want("topics", 200, "bob")
			}
		}
	})
}

func TestLogoutEndsCopiesOfTheCookie(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 3, "kafka=sasl://127.0.0.1:0", "cluster.tls=off", "http.admin.tokens="+nodetest.TokenFile(t))
		c.ChangeEverywhere(t, "POST /v1/users", `{"name": "bob", "password": "of bob"}`)
		guest := nodetest.VisitTab(t, c.Nodes[0])
		stays, last := guest.Login("bob", "of bob"), guest.Login("bob", "of bob")
		ended := []nodetest.Tab{guest.Login("bob", "of bob"), guest.Login("", nodetest.AliceToken)}
		c.Stop(2)
		for _, session := range ended {
			session.Want("logout", http.StatusSeeOther, "login", "", "")
			session.WantLoggedOut()
		}
		c.Start(2)
		c.Stop(0)
		c.Start(0)
		for _, n := range c.Nodes {
			for _, session := range ended {
				session.At(n).WantLoggedOut()
			}
			stays.At(n).Want("topics", 200, "bob")
		}
		if _, text := c.Nodes[1].Request(t, "GET /v1/timeline", ""); strings.Contains(text, "logout") {
			t.Errorf("the timeline has logouts: %s", text)
		}

		c.Stop(1)
		c.Stop(2)
		last = last.At(c.Nodes[0])
		last.Want("logout", http.StatusServiceUnavailable, "a copy of its cookie may still work", "", "")
		last.WantLoggedOut()
	})
}
