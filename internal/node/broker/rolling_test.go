package broker_test

import (
	"bytes"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// laggingCluster returns three nodes, of which the third has restarted and does not catch up with
// the topic t before release is called.
func laggingCluster(t *testing.T, set ...string) (c *nodetest.Cluster, release func()) {
	c = nodetest.NewCluster(t, 3, set...)
	client := c.Client(kgo.ProducerBatchCompression(kgo.NoCompression()))
	adm, ctx := kadm.NewClient(client), testkit.Context(t, 3*time.Minute)
	if _, err := adm.CreateTopic(ctx, 1, 3, map[string]*string{"leader.replication.throttled.replicas": new("*")}, "t"); err != nil {
		t.Fatal(err)
	}
	throttle := func(rate string) {
		t.Helper()
		res, err := adm.AlterBrokerConfigs(ctx, []kadm.AlterConfig{{Name: "leader.replication.throttled.rate", Value: &rate}}, 1, 2)
		for _, r := range res {
			if r.Err != nil {
				err = r.Err
			}
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	c.AwaitFullISR("t")
	c.Stop(2)
	throttle("1")
	for range 12 {
		if err := client.ProduceSync(ctx, &kgo.Record{Topic: "t", Value: bytes.Repeat([]byte("x"), 500<<10)}).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
	if c.Start(2); t.Failed() {
		t.FailNow()
	}
	c.AwaitReady()
	testkit.Eventually(t, "node 2 knows that node 3 runs", func() bool { return slices.Contains(c.Nodes[1].Running(), 3) })
	return c, func() { throttle("1000000000") }
}

// A restarted node serves at once, and is in sync later. A node that is stopped in between waits.
func TestRestartBeforeInSync(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c, release := laggingCluster(t, "shutdown.max.ms=600000")
		if err := c.Nodes[2].Ready(); err != nil {
			t.Fatal(err)
		}
		if err := c.Nodes[2].InSync(); err == nil || !strings.Contains(err.Error(), "1 of this node's replicas") {
			t.Fatalf("a node that is behind: %v", err)
		}
		if err := c.Nodes[0].InSync(); err != nil {
			t.Fatalf("a node beside one that is behind: %v", err)
		}
		second, stopped := c.Nodes[1], make(chan error, 1)
		c.Nodes[1] = nil
		go func() { stopped <- second.Close(testkit.Context(t, 3*time.Minute)) }()
		testkit.Eventually(t, "the stop begins", func() bool { return second.Ready() != nil })
		release()
		if err := <-stopped; err != nil {
			t.Fatal(err)
		}
		for p := range second.Image().Topic("t").Partitions.All() {
			for _, change := range p.History {
				if len(change.ISR) < 2 {
					t.Errorf("the in-sync set was %v", change.ISR)
				}
			}
		}
		testkit.Eventually(t, "node 3 is in sync", func() bool { return c.Nodes[2].InSync() == nil })
	})
}

// The wait of a stop is limited.
func TestStopWithoutCatchingUp(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c, _ := laggingCluster(t, "shutdown.max.ms=1000")
		if err := c.Nodes[2].InSync(); err == nil {
			t.Fatal("node 3 is in sync")
		}
		second := c.Nodes[1]
		c.Stop(1)
		if log := second.Log.String(); !strings.Contains(log, "stopping before other replicas have caught up") {
			t.Errorf("no warning in:\n%s", log)
		}
	})
}

// Topics that cannot keep their minimum through a restart delay neither a stop nor readiness, and a
// node that is down leaves the others ready.
func TestRollWithTooFewReplicas(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 3, "broker.lease.ms=600000")
		adm, ctx := kadm.NewClient(c.Client()), testkit.Context(t, 3*time.Minute)
		topics := map[string]int16{"one": 1, "two": 2}
		for name, replicas := range topics {
			if _, err := adm.CreateTopic(ctx, 3, replicas, map[string]*string{"min.insync.replicas": new("2")}, name); err != nil {
				t.Fatal(err)
			}
		}
		settle := func() {
			for name, replicas := range topics {
				testkit.Eventually(t, "all nodes are in sync, and know it of "+name, func() bool {
					return !slices.ContainsFunc(c.Nodes, func(n *nodetest.Node) bool { return n.InSync() != nil || !hasInSync(n, name, int(replicas)) })
				})
			}
		}
		for i := range c.Nodes {
			settle()
			stopped := c.Nodes[i]
			if c.Stop(i); strings.Contains(stopped.Log.String(), "the stop waits") {
				t.Errorf("the stop of node %d has waited", i+1)
			}
			for _, n := range c.Nodes {
				if n != nil && n.InSync() != nil {
					t.Errorf("node %d without node %d: %v", n.ID, i+1, n.InSync())
				}
			}
			if c.Start(i); t.Failed() {
				return
			}
		}
		settle()
	})
}

// hasInSync reports whether all partitions of a topic have a leader and that many in-sync replicas.
func hasInSync(n *nodetest.Node, name string, replicas int) bool {
	topic := n.Image().Topic(name)
	if topic == nil {
		return false
	}
	for p := range topic.Partitions.All() {
		if len(p.ISR) != replicas || p.Leader == kafka.NoLeader {
			return false
		}
	}
	return true
}

// A liveness probe passes however long the replay after a crash takes.
func TestLiveWhileReplaying(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		disk, addr := vfstest.NewMem(0), nodetest.FreeAddresses(t, 1)[0]
		crashed := nodetest.StartNode(t, nodetest.Load(t, "/data"), disk)
		nodetest.Produce(t, crashed, "events", 0, 10)
		faults := vfstest.NewFault(disk.Kill(), clock.System{})
		_ = crashed.Close(testkit.Context(t, time.Minute)) // fails for lack of a disk

		var probed sync.Once
		statuses := map[string]int{}
		faults.Add(vfstest.Rule{Path: "/data/wal/", Op: vfstest.OpRead, Hook: func(vfstest.Operation, string) {
			probed.Do(func() {
				for _, path := range []string{"/healthz", "/readyz", "/readyz?replicas=in-sync"} {
					req, _ := http.NewRequestWithContext(testkit.Context(t, time.Minute), "GET", "http://"+addr+path, nil)
					req.Close = true
					if resp, err := nodetest.HTTP(t).Do(req); err == nil {
						statuses[path] = resp.StatusCode
						_ = resp.Body.Close()
					}
				}
			})
		}})
		n := nodetest.StartNode(t, nodetest.Load(t, "/data", "http="+addr), faults)
		if want := map[string]int{"/healthz": 200, "/readyz": 503, "/readyz?replicas=in-sync": 503}; !maps.Equal(statuses, want) {
			t.Errorf("during the replay: %v", statuses)
		}
		nodetest.Consume(t, n, 10, kgo.ConsumeTopics("events"))
	})
}
