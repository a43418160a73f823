package nodetest

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// Cluster is a cluster in this process. Each node has a file system in memory.
type Cluster struct {
	T       *testing.T
	Nodes   []*Node // nil while stopped
	Configs []*config.Config
	Disks   []*vfstest.Mem
	Bucket  bucket.Bucket // of all nodes, if they have the key
	Prepare func(*Node)   // called before each start of a node; may be nil
}

// NewCluster starts nodes that form a cluster. NODE in a setting is replaced by the node's ID.
func NewCluster(t *testing.T, nodes int, set ...string) *Cluster {
	t.Helper()
	c := StoppedCluster(t, nodes, set...)
	c.StartAll()
	return c
}

// StoppedCluster is like NewCluster, but leaves the start to StartAll.
func StoppedCluster(t *testing.T, nodes int, set ...string) *Cluster {
	t.Helper()
	c := &Cluster{T: t, Bucket: buckettest.NewMem(clock.System{}, 0)}
	var voters []string
	for i, addr := range FreeAddresses(t, nodes) {
		voters = append(voters, fmt.Sprintf("%d@%s", i+1, addr))
	}
	lease := fmt.Sprintf("broker.lease.ms=%d", testkit.Stretch(2*time.Second).Milliseconds())
	for range nodes {
		c.Add(append([]string{"cluster.voters=" + strings.Join(voters, ","), lease}, set...)...)
	}
	return c
}

// StartAll starts all nodes, and waits until they are ready.
func (c *Cluster) StartAll() {
	c.T.Helper()
	var starting sync.WaitGroup
	for i := range c.Nodes {
		starting.Go(func() { c.Start(i) })
	}
	if starting.Wait(); c.T.Failed() {
		c.T.FailNow()
	}
	c.AwaitReady()
}

// Add adds a stopped node with the next ID. NODE in a setting is replaced by that ID.
func (c *Cluster) Add(set ...string) {
	c.T.Helper()
	id := fmt.Sprint(len(c.Nodes) + 1)
	keys := []string{"node.id=" + id, "kafka=" + FreeAddresses(c.T, 1)[0], "wal.file.bytes=1048576", "wal.max.bytes=16777216"}
	for _, s := range set {
		keys = append(keys, strings.ReplaceAll(s, "NODE", id))
	}
	c.Nodes, c.Configs, c.Disks = append(c.Nodes, nil), append(c.Configs, Load(c.T, "/data", keys...)), append(c.Disks, vfstest.NewMem(0))
}

// Start starts the node at an index, which is its ID less one.
func (c *Cluster) Start(i int) {
	n := NewNode(c.T, c.Configs[i], c.Disks[i])
	if n.Deps.Bucket = c.Bucket; c.Prepare != nil {
		c.Prepare(n)
	}
	if err := n.Start(testkit.Context(c.T, time.Minute)); err != nil {
		c.T.Errorf("start of node %d: %v\n%s", i+1, err, n.Log)
		return
	}
	c.Nodes[i] = n
}

// Stop stops the node at an index.
func (c *Cluster) Stop(i int) {
	c.T.Helper()
	c.Nodes[i].Stop(c.T)
	c.Nodes[i] = nil
}

// AwaitReady waits until all nodes know that all others are ready, so that clients can ask any of
// them for any other.
func (c *Cluster) AwaitReady() {
	c.T.Helper()
	testkit.Eventually(c.T, "all nodes know that all others are ready", func() bool {
		for _, n := range c.Nodes {
			for i := range c.Nodes {
				if b := n.Controller.Image().Broker(kafka.BrokerID(i + 1)); b == nil || b.Fenced {
					return false
				}
			}
		}
		return true
	})
}

// AwaitFullISR waits until all nodes that run know that all replicas of a topic are in sync.
func (c *Cluster) AwaitFullISR(topic string) {
	c.T.Helper()
	testkit.Eventually(c.T, "every replica of "+topic+" is in sync", func() bool {
		for _, n := range c.Nodes {
			if n == nil {
				continue
			}
			tp := n.Controller.Image().Topic(topic)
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

// ImagesEqual waits until all nodes have the same metadata offset, and compares their images.
func ImagesEqual(t *testing.T, c *Cluster) {
	t.Helper()
	testkit.Eventually(t, "equal images", func() bool {
		var images []*metadata.Image
		for _, n := range c.Nodes {
			if n != nil {
				images = append(images, n.Controller.Image())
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

// ChangeEverywhere makes a change, and waits until all nodes have it.
func (c *Cluster) ChangeEverywhere(t *testing.T, request, body string) {
	t.Helper()
	offset := c.Nodes[0].Change(t, request, body).Offset
	for _, n := range c.Nodes {
		testkit.Eventually(t, "the node has the change", func() bool { return int64(n.Image().Offset()) >= offset })
	}
}
