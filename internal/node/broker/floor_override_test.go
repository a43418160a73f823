package broker_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"chronik/internal/base/compat"
	"chronik/internal/base/config"
	"chronik/internal/testing/nodetest"
)

const (
	override = `PATCH /v1/cluster {"level": 17, "without": [3]}`
	// waitsForNode3 is what nodes log while they wait.
	waitsForNode3 = "node 3 is down"
)

// anonymous removes the token from a request.
var anonymous = []string{"Authorization", ""}

// waitForNode3 stops the cluster, and starts nodes 1 and 2 with this release. wantServing expects
// that both then serve at the floor.
func (c *aged) waitForNode3() (first *nodetest.Node, wantServing func()) {
	c.Stop(2)
	c.Stop(0)
	c.Stop(1)
	c.highest = [3]compat.Level{}
	first, endFirst := c.launch(0)
	second, endSecond := c.launch(1)
	c.T.Cleanup(func() { time.Sleep(time.Minute) }) // starts that still wait end with the test's context
	wantLogged(c.T, first, waitsForNode3)
	wantLogged(c.T, second, waitsForNode3)
	time.Sleep(10 * time.Second) // the controller fences node 3
	return first, func() {
		c.T.Helper()
		time.Sleep(10 * time.Second)
		for _, end := range []func() error{endFirst, endSecond} {
			if err := end(); err != nil {
				c.T.Fatal(err)
			}
		}
		wantLevel(c.T, first, compat.Floor)
		wantLevel(c.T, second, compat.Floor)
	}
}

func TestOverrideWhileNodesWait(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newAged(t, "min.insync.replicas=1")
		n, wantServing := c.waitForNode3()
		_, addr := n.Serves()
		wantLogged(t, n, "`chronik cluster upgrade --without 3 --http "+addr+"`")

		before := n.Image().Offset()
		for request, want := range map[string]string{
			`PATCH /v1/cluster?dry_run=true {"level": 17, "without": [3]}`: `200 "dry_run": true`,
			`PATCH /v1/cluster {"level": 17, "without": [2]}`:              "409 broker 3 is fenced",
			`PATCH /v1/cluster {"level": 17, "without": [3, 4]}`:           "404 there is no node 4",
			`PATCH /v1/cluster {"level": 18, "without": [3]}`:              "400 only level 17",
			`PATCH /v1/cluster {"level": 17}`:                              "503 the node is starting",
			`GET /v1/health`:                                               "503 node 3 is down",
			`DELETE /v1/nodes/3?lost=true`:                                 "503 the node is starting",
		} {
			n.WantJSON(t, request, want, anonymous...)
		}
		if after := n.Image().Offset(); after != before {
			t.Fatalf("the metadata have changed from offset %d to %d", before, after)
		}

		n.WantJSON(t, override, "200", anonymous...)
		wantServing()
		n.WantJSON(t, override, "200", anonymous...) // a repetition does no harm
		c.wantRecords(n, oldRecords)
		c.Start(2) // it was not gone after all
		c.AwaitFullISR("orders")
		if got := n.Image().ClusterMinInsyncReplicas(); got != 2 {
			t.Errorf("min.insync.replicas is %d, want 2", got)
		}
	})
}

func TestOverrideSettingNamesAnotherNode(t *testing.T) {
	for _, wrong := range []string{"2", "4"} {
		nodetest.Sub(t, wrong, func(t *testing.T) {
			c := newAged(t)
			c.without[0] = wrong
			n, _ := c.waitForNode3()
			wantLogged(t, n, config.UpgradeWithoutKey+"="+wrong+" does not name node 3")
			wantLevel(t, n, oldLevel)
		})
	}
}

// Node 3 was never fenced, because it was the last to stop.
func TestOverrideBeforeTheFence(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newAged(t, "broker.lease.ms=8000")
		c.stopAll(0)
		first, endFirst := c.launch(0)
		_, endSecond := c.launch(1)
		wantLogged(t, first, waitsForNode3)
		if first.Image().Broker(3).Fenced {
			t.Fatal("node 3 is fenced already")
		}
		first.WantJSON(t, override, "200", anonymous...)
		time.Sleep(10 * time.Second)
		if err := errors.Join(endFirst(), endSecond()); err != nil {
			t.Fatal(err)
		}
		wantLevel(t, first, compat.Floor)
	})
}

func TestOverrideNeedsThePermission(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		audit := filepath.Join(t.TempDir(), "audit")
		c := stoppedAged(t, "kafka=sasl://127.0.0.1:1900NODE", "acl=true", "super.users=User:admin",
			"audit.log="+audit+"NODE")
		for _, cfg := range c.Configs {
			cfg.Users = config.Passwords{"admin": "of admin", "monitor": "of monitor", "operator": "of operator"}
		}
		c.StartAll()
		login := scram.Auth{User: "admin", Pass: "of admin"}.AsSha256Mechanism()
		admin := kadm.NewClient(c.Nodes[0].Client(t, kgo.SeedBrokers("127.0.0.1:19001"), kgo.SASL(login)))
		allowed := map[string]kadm.ACLOperation{"monitor": kadm.OpDescribe, "operator": kadm.OpAlter}
		for user, operation := range allowed {
			rule := kadm.NewACLs().Clusters().Allow("User:" + user).AllowHosts().Operations(operation)
			if _, err := admin.CreateACLs(t.Context(), rule.ResourcePatternType(kadm.ACLPatternLiteral)); err != nil {
				t.Fatal(err)
			}
		}
		admin.Close()
		n, wantServing := c.waitForNode3()

		send := func(caller nodetest.Caller) int {
			caller.Local = true
			body := strings.TrimPrefix(override, "PATCH /v1/cluster ")
			status, _ := (&nodetest.Secured{Node: n}).Send(t, caller, "PATCH", "/v1/cluster", body)
			return status
		}
		for caller, want := range map[nodetest.Caller]int{
			{}:                                    401,
			{User: "operator", Password: "wrong"}: 401,
			{Token: nodetest.AliceToken}:          403,
			nodetest.User("monitor", ""):          403,
			{User: "operator", Password: "of operator", Site: "cross-site"}: 403,
		} {
			if got := send(caller); got != want {
				t.Errorf("%+v gets %d, want %d", caller, got, want)
			}
		}
		wantLevel(t, n, oldLevel)

		if got := send(nodetest.User("operator", "")); got != 200 {
			t.Errorf("the operator gets %d", got)
		}
		wantServing()
		text, err := os.ReadFile(audit + "1")
		for _, part := range []string{"User:monitor", "without nodes [3]"} {
			if !strings.Contains(string(text), part) {
				t.Errorf("the audit log lacks %q: %v\n%s", part, err, text)
			}
		}
	})
}

func TestOverrideFollowsHTTPChanges(t *testing.T) {
	for setting, want := range map[string]string{
		"http.changes=off": "403 read-only", "http.changes=tokens": "403 disabled",
		"http.public.url=https://chronik.example": "403 not through a proxy",
	} {
		nodetest.Sub(t, setting, func(t *testing.T) {
			n, _ := newAged(t, setting).waitForNode3()
			n.WantJSON(t, override, want, anonymous...)
			wantLevel(t, n, oldLevel)
			wantLogged(t, n, fmt.Sprintf("--set %s=3", config.UpgradeWithoutKey))
		})
	}
}
