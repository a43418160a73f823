//go:build integration

package broker

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cli/devcluster"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// testCluster is a cluster in this process. The nodes connect over the loopback interface and have
// in-memory file systems.
type testCluster struct {
	t      *testing.T
	nodes  []*testNode // nil while stopped
	cfgs   []*config.Config
	disks  []*vfstest.Mem
	bucket bucket.Bucket // of all nodes, if they have the key
	voters string
}

// freePorts returns unused loopback addresses.
func freePorts(t *testing.T, n int) []string {
	t.Helper()
	addrs, err := devcluster.FreeAddresses(n)
	if err != nil {
		t.Fatal(err)
	}
	return addrs
}

// newCluster starts nodes that form a cluster. NODE in a setting is replaced by the node's ID.
func newCluster(t *testing.T, nodes int, set ...string) *testCluster {
	t.Helper()
	c := &testCluster{t: t, nodes: make([]*testNode, nodes), bucket: buckettest.NewMem(clock.System{}, 0)}
	free := freePorts(t, 2*nodes)
	cluster, kafka := free[:nodes], free[nodes:]
	var voters []string
	for i, addr := range cluster {
		voters = append(voters, fmt.Sprintf("%d@%s", i+1, addr))
	}
	c.voters = "cluster.voters=" + strings.Join(voters, ",")
	lease := fmt.Sprintf("broker.lease.ms=%d", testkit.Stretch(2*time.Second).Milliseconds())
	for i := range nodes {
		keys := []string{fmt.Sprintf("node.id=%d", i+1), "kafka=" + kafka[i], c.voters, lease, "wal.file.bytes=1048576", "wal.max.bytes=16777216"}
		for _, s := range set {
			keys = append(keys, strings.ReplaceAll(s, "NODE", fmt.Sprint(i+1)))
		}
		c.cfgs = append(c.cfgs, load(t, "/data", keys...))
		c.disks = append(c.disks, vfstest.NewMem(0))
	}
	var starting sync.WaitGroup
	for i := range nodes {
		starting.Go(func() { c.start(i) })
	}
	starting.Wait()
	t.Cleanup(func() {
		for i, n := range c.nodes {
			if n != nil {
				if t.Failed() {
					t.Logf("log of node %d:\n%s", i+1, n.log)
				}
				c.stop(i)
			}
		}
	})
	if t.Failed() {
		t.FailNow()
	}
	c.awaitReady()
	return c
}

func (c *testCluster) start(i int) {
	n := newNode(c.cfgs[i], c.disks[i])
	n.deps.Bucket = c.bucket
	if err := n.Start(testkit.Context(c.t, time.Minute)); err != nil {
		c.t.Errorf("start of node %d: %v\n%s", i+1, err, n.log)
		return
	}
	c.nodes[i] = n
}

func (c *testCluster) stop(i int) {
	if err := c.nodes[i].Close(testkit.Context(c.t, time.Minute)); err != nil {
		c.t.Errorf("stop of node %d: %v", i+1, err)
	}
	c.nodes[i] = nil
}

func (c *testCluster) client(opts ...kgo.Opt) *kgo.Client {
	c.t.Helper()
	var seeds []string
	for _, n := range c.nodes {
		if n != nil {
			addrs, _ := n.Serves()
			seeds = append(seeds, addrs...)
		}
	}
	client, err := kgo.NewClient(append([]kgo.Opt{kgo.SeedBrokers(seeds...), kgo.MetadataMinAge(20 * time.Millisecond),
		kgo.RetryBackoffFn(func(int) time.Duration { return 20 * time.Millisecond })}, opts...)...)
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(client.Close)
	return client
}

// awaitReady waits until all nodes know that all others are ready, so that clients can ask any of
// them for any other.
func (c *testCluster) awaitReady() {
	c.t.Helper()
	testkit.Eventually(c.t, "all nodes know that all others are ready", func() bool {
		for _, n := range c.nodes {
			for i := range c.nodes {
				if b := n.controller.Image().Broker(kafka.BrokerID(i + 1)); b == nil || b.Fenced {
					return false
				}
			}
		}
		return true
	})
}

func (c *testCluster) awaitFullISR(topic string) {
	c.t.Helper()
	testkit.Eventually(c.t, "every replica of "+topic+" is in sync", func() bool {
		for _, n := range c.nodes {
			if n == nil {
				continue
			}
			tp := n.controller.Image().Topic(topic)
			if tp == nil {
				return false
			}
			for p := range tp.Partitions.All() {
				if len(p.ISR) != len(p.Replicas) {
					return false
				}
			}
		}
		return true
	})
}

func produceAll(t *testing.T, client *kgo.Client, topic string, from, to int) {
	t.Helper()
	for i := from; i < to; i++ {
		if err := client.ProduceSync(testkit.Context(t, time.Minute), &kgo.Record{Topic: topic, Value: fmt.Append(nil, i)}).FirstErr(); err != nil {
			t.Fatalf("record %d: %v", i, err)
		}
	}
}

// consumeSet reads until it has count different values, and returns how often each one was read.
func consumeSet(t *testing.T, client *kgo.Client, count int) map[string]int {
	t.Helper()
	seen := map[string]int{}
	ctx := testkit.Context(t, time.Minute)
	for len(seen) < count {
		fetches := client.PollFetches(ctx)
		if ctx.Err() != nil {
			t.Fatalf("consumed %d of %d records", len(seen), count)
		}
		fetches.EachRecord(func(r *kgo.Record) { seen[string(r.Value)]++ })
	}
	return seen
}

func TestClusterForms(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	id := c.nodes[0].Image().ClusterID()
	for i, n := range c.nodes {
		if n.Image().ClusterID() != id || id == "" {
			t.Errorf("cluster ID %q on node %d, %q on node 1", n.Image().ClusterID(), i+1, id)
		}
		testkit.Eventually(t, "three live brokers", func() bool {
			live := 0
			for b := range n.controller.Image().Brokers() {
				if !b.Fenced {
					live++
				}
			}
			return live == 3
		})
	}
	adm := kadm.NewClient(c.client())
	if _, err := adm.CreateTopic(t.Context(), 6, 3, nil, "events"); err != nil {
		t.Fatal(err)
	}
	c.awaitFullISR("events")
	client := c.client(kgo.ConsumeTopics("events"), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	produceAll(t, client, "events", 0, 100)
	consumeSet(t, client, 100)
	imagesEqual(t, c)
}

// imagesEqual waits until all nodes have the same metadata offset, and compares their images.
func imagesEqual(t *testing.T, c *testCluster) {
	t.Helper()
	testkit.Eventually(t, "equal images", func() bool {
		var images []*metadata.Image
		for _, n := range c.nodes {
			if n != nil {
				images = append(images, n.controller.Image())
			}
		}
		for _, img := range images[1:] {
			if img.Offset() != images[0].Offset() {
				return false
			}
			if string(img.EncodeSnapshot()) != string(images[0].EncodeSnapshot()) {
				t.Fatalf("images differ at offset %d", img.Offset())
			}
		}
		return true
	})
}

func TestClusterRollingRestart(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	client := c.client(kgo.ConsumeTopics("events"), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.AllowAutoTopicCreation())
	produceAll(t, client, "events", 0, 50)
	for i := range c.nodes {
		c.awaitFullISR("events")
		c.stop(i)
		produceAll(t, client, "events", 50+100*i, 100+100*i)
		c.start(i)
		produceAll(t, client, "events", 100+100*i, 150+100*i)
	}
	for value, times := range consumeSet(t, client, 350) {
		if times != 1 {
			t.Errorf("record %s was consumed %d times", value, times)
		}
	}
	c.awaitFullISR("events")
	imagesEqual(t, c)
}
