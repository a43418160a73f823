package broker_test

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"chronik/internal/base/kafka"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// After two nodes have joined a single node, __consumer_offsets has three replicas, and any node
// may stop. A group commits offsets all the time.
func TestClusterGrownFromOneNode(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		cluster, c := nodetest.FreeAddresses(t, 3), &nodetest.Cluster{T: t}
		c.Add("cluster.listen=" + cluster[0])
		for _, addr := range cluster[1:] {
			c.Add("cluster.listen="+addr, "cluster.join="+cluster[0])
		}
		c.Start(0)
		adm := kadm.NewClient(c.Client())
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
			o := c.Nodes[0].Controller.Image().Topic(kafka.OffsetsTopic)
			return len(o.Partitions.At(0).Replicas), o.Partitions.Len()
		}
		if replicas, partitions := topic(); replicas != 1 || partitions != 4 {
			t.Fatalf("one node: %d partitions with %d replicas", partitions, replicas)
		}
		c.Start(1)
		c.Start(2)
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
				case <-time.After(20 * time.Millisecond):
				}
				began := time.Now()
				if err := commit(adm, last.Load()+1); err == nil {
					last.Add(1)
				}
				slowest.Store(max(slowest.Load(), int64(time.Since(began))))
			}
		}()
		testkit.Eventually(t, "__consumer_offsets has three replicas", func() bool { replicas, _ := topic(); return replicas == 3 })
		c.AwaitFullISR(kafka.OffsetsTopic)
		testkit.Eventually(t, "there are three voters", func() bool { return len(c.Nodes[0].Controller.Image().Voters()) == 3 })
		close(stop)
		<-stopped
		t.Logf("%d commits while the nodes joined, the slowest took %v", last.Load(), time.Duration(slowest.Load()))
		if _, partitions := topic(); partitions != 4 {
			t.Errorf("%d partitions of __consumer_offsets, want 4", partitions)
		}
		for i := range c.Nodes {
			began := time.Now()
			c.Stop(i)
			adm := kadm.NewClient(c.Client())
			fetched, err := adm.FetchOffsets(testkit.Context(t, time.Minute), "workers")
			if err != nil {
				t.Fatalf("without node %d: %v", i+1, err)
			}
			if took := time.Since(began); took > time.Second {
				t.Errorf("the stop of node %d and the failover took %v", i+1, took)
			}
			if o, ok := fetched.Lookup("jobs", 0); !ok || o.At != last.Load() {
				t.Errorf("without node %d: offset %+v, want %d", i+1, o, last.Load())
			}
			if err := commit(adm, last.Add(1)); err != nil {
				t.Fatalf("without node %d: %v", i+1, err)
			}
			c.Start(i)
			c.AwaitFullISR(kafka.OffsetsTopic)
		}
	})
}
