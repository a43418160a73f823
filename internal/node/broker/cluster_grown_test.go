//go:build integration

package broker

import (
	"errors"
	"fmt"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"chronik/internal/base/kafka"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// After two nodes have joined a single node, __consumer_offsets has three replicas, and any node
// may stop. A group commits offsets all the time.
func TestClusterGrownFromOneNode(t *testing.T) {
	t.Parallel()
	cluster, addrs := freePorts(t, 3), freePorts(t, 3)
	c := &testCluster{t: t, nodes: make([]*testNode, 3)}
	for i := range 3 {
		keys := []string{fmt.Sprintf("node.id=%d", i+1), "kafka=" + addrs[i], "cluster.listen=" + cluster[i], "wal.file.bytes=1048576", "wal.max.bytes=16777216"}
		if i > 0 {
			keys = append(keys, "cluster.join="+cluster[0])
		}
		c.cfgs = append(c.cfgs, load(t, "/data", keys...))
		c.disks = append(c.disks, vfstest.NewMem(0))
	}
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
	c.start(0)
	adm := kadm.NewClient(c.client())
	if _, err := adm.CreateTopic(testkit.Context(t, time.Minute), 1, 1, nil, "jobs"); err != nil {
		t.Fatal(err)
	}
	commit := func(adm *kadm.Client, at int64) error {
		offsets := kadm.Offsets{}
		offsets.AddOffset("jobs", 0, at, -1)
		return adm.CommitAllOffsets(testkit.Context(t, time.Minute), "workers", offsets)
	}
	if err := commit(adm, 1); err != nil {
		t.Fatal(err)
	}
	topic := func() (replicas, partitions int) {
		o := c.nodes[0].controller.Image().Topic(kafka.OffsetsTopic)
		return len(o.Partitions.At(0).Replicas), o.Partitions.Len()
	}
	if replicas, partitions := topic(); replicas != 1 || partitions != 4 {
		t.Fatalf("one node: %d partitions with %d replicas", partitions, replicas)
	}
	c.start(1)
	c.start(2)
	if t.Failed() {
		return
	}
	var last, slowest atomic.Int64
	last.Store(1)
	stop, stopped := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(stopped)
		for {
			select {
			case <-stop:
				return
			default:
			}
			began := time.Now()
			if err := commit(adm, last.Load()+1); err == nil {
				last.Add(1)
			}
			slowest.Store(max(slowest.Load(), int64(time.Since(began))))
		}
	}()
	testkit.Eventually(t, "__consumer_offsets has three replicas", func() bool { replicas, _ := topic(); return replicas == 3 })
	c.awaitFullISR(kafka.OffsetsTopic)
	testkit.Eventually(t, "there are three voters", func() bool { return len(c.nodes[0].controller.Image().Voters()) == 3 })
	close(stop)
	<-stopped
	t.Logf("%d commits while the nodes joined, the slowest took %v", last.Load(), time.Duration(slowest.Load()))
	if _, partitions := topic(); partitions != 4 {
		t.Errorf("%d partitions of __consumer_offsets, want 4", partitions)
	}
	for i := range c.nodes {
		c.stop(i)
		adm := kadm.NewClient(c.client())
		var fetched kadm.OffsetResponses
		var err error
		// On a stalled machine, the stop ends before its handover, and the client is sent to the
		// stopped node until the failover.
		testkit.Eventually(t, "a node that runs is the coordinator", func() bool {
			fetched, err = adm.FetchOffsets(testkit.Context(t, time.Minute), "workers")
			return !errors.Is(err, syscall.ECONNREFUSED)
		})
		if err != nil {
			t.Fatalf("without node %d: %v", i+1, err)
		}
		if o, ok := fetched.Lookup("jobs", 0); !ok || o.At != last.Load() {
			t.Errorf("without node %d: offset %+v, want %d", i+1, o, last.Load())
		}
		if err := commit(adm, last.Add(1)); err != nil {
			t.Fatalf("without node %d: %v", i+1, err)
		}
		c.start(i)
		c.awaitFullISR(kafka.OffsetsTopic)
	}
}
