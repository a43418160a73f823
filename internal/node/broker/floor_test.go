package broker_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/compat"
	"chronik/internal/cluster/metadata"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// These tests imitate older releases with Deps.Highest. test/cluster has the real ones.

const (
	// oldLevel lacks compat.SharedMinInsync and compat.CleanStopProof.
	oldLevel   = compat.Level(12)
	oldRecords = 30
)

// aged is a cluster of three nodes that was formed at oldLevel, with the topic orders.
type aged struct {
	*nodetest.Cluster
	highest [3]compat.Level // of each node's next process
	without [3]string       // its cluster.upgrade.without
}

// stoppedAged is like newAged, but leaves the start to the caller, and has no topic.
func stoppedAged(t *testing.T, set ...string) *aged {
	c := &aged{Cluster: nodetest.StoppedCluster(t, 3, set...), highest: [3]compat.Level{oldLevel, oldLevel, oldLevel}}
	c.Prepare = func(n *nodetest.Node) {
		n.Deps.Highest = c.highest[n.ID-1]
		config := *n.Config
		config.UpgradeWithout = c.without[n.ID-1]
		n.Config = &config
	}
	return c
}

func newAged(t *testing.T, set ...string) *aged {
	c := stoppedAged(t, set...)
	c.StartAll()
	client := c.Client()
	defer client.Close()
	nodetest.CreateReplicated(t, kadm.NewClient(client), "orders")
	nodetest.ProduceAll(t, client, "orders", 0, oldRecords)
	c.AwaitFullISR("orders")
	return c
}

// restartAll stops all nodes, and starts them with releases of the given level.
func (c *aged) restartAll(highest compat.Level) {
	c.stopAll(highest)
	c.StartAll()
}

func (c *aged) stopAll(next compat.Level) {
	for i := range c.Nodes {
		c.Stop(i)
		c.highest[i] = next
	}
}

// launch starts a node in the background. The returned function interrupts a start that still
// waits, and returns the start's error.
func (c *aged) launch(i int) (n *nodetest.Node, end func() error) {
	n = nodetest.NewNode(c.T, c.Configs[i], c.Disks[i])
	c.Prepare(n)
	ctx, cancel := context.WithCancel(c.T.Context())
	result := make(chan error, 1)
	go func() { result <- n.Start(ctx) }()
	return n, func() error {
		cancel()
		err := <-result
		if err == nil {
			c.Nodes[i] = n
		}
		return err
	}
}

func (c *aged) wantRecords(via *nodetest.Node, count int) {
	c.T.Helper()
	client := via.Client(c.T, kgo.ConsumeTopics("orders"))
	defer client.Close()
	nodetest.ConsumeSet(c.T, client, count)
}

func wantLogged(t *testing.T, n *nodetest.Node, parts ...string) {
	t.Helper()
	for _, part := range parts {
		testkit.Eventually(t, "the node logs "+part, func() bool { return strings.Contains(n.Log.String(), part) })
	}
}

func wantLevel(t *testing.T, n *nodetest.Node, want compat.Level) {
	t.Helper()
	if got := n.Image().Level(); got != want {
		t.Fatalf("node %d is at level %d, want %d", n.ID, got, want)
	}
}

// A node is killed at each write of its first start in turn, and loses its power.
func TestKillDuringTheRaise(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		old := vfstest.NewMem(0)
		first := nodetest.NewNode(t, smallNode(t), old)
		first.Deps.Highest = oldLevel
		if err := first.Start(t.Context()); err != nil {
			t.Fatal(err)
		}
		client := first.Client(t)
		nodetest.CreateTopic(t, kadm.NewClient(client), "orders", 1)
		nodetest.ProduceAll(t, client, "orders", 0, oldRecords)
		client.Close()
		first.Stop(t)
		for write, started := int64(1), false; !started; write++ {
			disk, rng := old.Clone(), rand.New(rand.NewPCG(uint64(write), 0))
			disk.KillAfter(write, rng)
			victim := nodetest.NewNode(t, smallNode(t), disk)
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			started = victim.Start(ctx) == nil
			cancel()
			disk = disk.PowerLoss(rand.New(rand.NewPCG(uint64(write), 1)))
			if started {
				t.Logf("the start has %d writes; the stop without a disk: %v", write, victim.Close(t.Context()))
			}
			n := nodetest.StartNode(t, smallNode(t), disk)
			wantLevel(t, n, compat.Floor)
			reader := n.Client(t, kgo.ConsumeTopics("orders"))
			nodetest.ConsumeSet(t, reader, oldRecords)
			reader.Close()
			n.Stop(t)
		}
	})
}

func TestDirectRollWaitsAndGoesBack(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newAged(t)
		c.Stop(0)
		c.highest[0] = compat.Newest
		n, end := c.launch(0)
		wantLogged(t, n, "node 2 runs release test (levels 0 to 12)", "stop all nodes", "0.17.0")

		// Whoever is the controller, the older nodes can change the metadata.
		for range 3 {
			for _, old := range c.Nodes[1:] {
				if err := old.Controller.TransferLeadership(t.Context(), "test"); err != nil {
					t.Fatal(err)
				}
			}
			time.Sleep(time.Second)
			if leader := c.Nodes[1].Controller.Controller(); leader == n.ID {
				t.Error("the waiting node remains the controller")
			}
		}
		client := c.Nodes[1].Client(t)
		nodetest.CreateTopic(t, kadm.NewClient(client), "later", 1)
		nodetest.ProduceAll(t, client, "orders", oldRecords, 2*oldRecords)
		if err := end(); !errors.Is(err, context.Canceled) {
			t.Fatalf("the start ends with %v", err)
		}

		c.highest[0] = oldLevel
		c.Start(0)
		c.AwaitFullISR("orders")
		wantLevel(t, c.Nodes[0], oldLevel)
		c.wantRecords(c.Nodes[0], 2*oldRecords)
	})
}

func TestRaiseWithoutNodeThatIsGone(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newAged(t)
		c.Stop(2)
		c.Stop(0)
		c.Stop(1)
		c.highest = [3]compat.Level{}
		first, endFirst := c.launch(0)
		second, endSecond := c.launch(1)
		for _, n := range []*nodetest.Node{first, second} {
			wantLogged(t, n, "node 3 is down, and last ran release test", "--set cluster.upgrade.without=3")
		}
		time.Sleep(time.Minute)
		if endFirst() == nil {
			t.Fatal("the node serves without an override")
		}
		c.without[0] = "3"
		c.Start(0)
		time.Sleep(10 * time.Second)
		if err := endSecond(); err != nil {
			t.Fatal(err)
		}
		wantLevel(t, c.Nodes[1], compat.Floor)
		c.wantRecords(c.Nodes[1], oldRecords)

		c.Start(2) // it was not gone after all
		c.AwaitFullISR("orders")
	})
}

func TestOverrideSparesNoRunningNode(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newAged(t)
		c.Stop(0)
		c.Stop(1)
		c.highest[0] = compat.Newest
		c.highest[1] = compat.Newest
		c.without = [3]string{"3", "3"}
		n, endFirst := c.launch(0)
		_, endSecond := c.launch(1)
		wantLogged(t, n, "node 3 runs")
		time.Sleep(time.Minute)
		wantLevel(t, c.Nodes[2], oldLevel)
		if endFirst() == nil || endSecond() == nil {
			t.Error("a node serves beside an older release")
		}
	})
}

// A cluster stops cleanly at a level without stamps, and two nodes raise it while the third is
// down. That node has not crashed, so it remains eligible as a leader.
func TestCleanStopBeforeTheRaise(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newAged(t)
		admin := kadm.NewClient(c.Client())
		if _, err := admin.CreateTopic(t.Context(), 3, 2, nil, "pairs"); err != nil {
			t.Fatal(err)
		}
		admin.Close()
		c.AwaitFullISR("pairs")
		c.stopAll(compat.Newest)
		c.without = [3]string{"3", "3"}
		_, end := c.launch(0)
		c.Start(1)
		time.Sleep(time.Second)
		img := c.Nodes[1].Image()
		eligible := func(p *metadata.Partition) bool { return slices.Contains(p.Candidates(), 3) }
		if !slices.ContainsFunc(slices.Collect(img.Topic("pairs").Partitions.All()), eligible) {
			t.Fatal("node 3 has nothing to lose")
		}
		cursor := c.Nodes[1].Controller.Subscribe(img.Offset())
		defer cursor.Close()
		c.Start(2)
		if err := end(); err != nil {
			t.Fatal(err)
		}
		for batch := range cursor.Batches(testkit.Context(t, time.Second)) {
			if events := fmt.Sprint(batch.Events); strings.Contains(events, "after a crash") {
				t.Errorf("the clean stop counts as a crash: %s", events)
			}
		}
		c.AwaitFullISR("pairs")
		c.wantRecords(c.Nodes[2], oldRecords)
	})
}

func TestRaiseKeepsMinInsync(t *testing.T) {
	for setting, want := range map[string]int{
		"min.insync.replicas=1": 2, "min.insync.replicas=3": 3, "min.insync.replicas=NODE": 3, "rack=a": 2,
	} {
		nodetest.Sub(t, setting, func(t *testing.T) {
			c := newAged(t, setting)
			c.restartAll(compat.Newest)
			time.Sleep(10 * time.Second) // the nodes store their settings
			img := c.Nodes[0].Image()
			if got := img.ClusterMinInsyncReplicas(); got < want {
				t.Errorf("min.insync.replicas is %d, want %d", got, want)
			}
			_, stored := img.Config(metadata.Resource{Type: metadata.BrokerResource})[metadata.MinInsyncReplicasKey]
			if stored != strings.HasSuffix(setting, "=1") {
				t.Errorf("a value is stored for all nodes: %v", stored)
			}
			for _, n := range c.Nodes {
				_, stored := img.Config(metadata.BrokerConfig(n.ID))[metadata.MinInsyncReplicasKey]
				if stored && !strings.HasSuffix(setting, "NODE") {
					t.Errorf("node %d has a value of its own, so the nodes differ", n.ID)
				}
			}
		})
	}
}

// The nodes have 1, 2 and 3 in their files, and node 1 raises the level. As a leader, node 3 has
// always required three replicas.
func TestRaiseKeepsHigherMinInsyncOfAnotherNode(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newAged(t, "min.insync.replicas=NODE")
		c.stopAll(compat.Newest)
		c.without[0] = "3"
		_, end := c.launch(1)
		c.Start(0)
		c.Start(2)
		time.Sleep(10 * time.Second) // the nodes store their settings
		if err := end(); err != nil {
			t.Fatal(err)
		}
		if got := c.Nodes[2].Image().ClusterMinInsyncReplicas(); got != 3 {
			t.Errorf("min.insync.replicas is %d, want 3", got)
		}
	})
}
