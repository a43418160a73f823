package broker_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/controller"
	"chronik/internal/cluster/metadata"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

const (
	proofFile = "/data/metadata.old-copy"
	markFile  = "/data/metadata.mark"
)

// wantNoStart starts a node that must stop with an error before it serves.
func wantNoStart(t *testing.T, n *nodetest.Node, want error) error {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	started := make(chan error, 1)
	go func() { started <- n.Start(ctx) }()
	var err error
	select {
	case err = <-started:
	case err = <-n.Fatal:
		cancel()
		<-started
	}
	if !errors.Is(err, want) {
		t.Fatalf("the start ends with %v, want %v\n%s", err, want, n.Log)
	}
	return err
}

// copies is a cluster whose topic "one" has its only replica on node 3. It had 100 records when the
// disks were copied.
type copies struct {
	*nodetest.Cluster
	old []*vfstest.Mem
}

func newCopies(t *testing.T) *copies {
	c := &copies{Cluster: nodetest.NewCluster(t, 3)}
	one := metadata.CreateTopic{Name: "one", ID: kafka.TopicID{1}, Partitions: -1, ReplicationFactor: -1, Assignment: [][]kafka.BrokerID{{3}}}
	if err := c.Nodes[0].Controller.CreateTopics(t.Context(), []metadata.CreateTopic{one}, false)[0].Err; err != nil {
		t.Fatal(err)
	}
	nodetest.Produce(t, c.Nodes[0], "one", 0, 100)
	c.stopAll()
	for _, disk := range c.Disks {
		c.old = append(c.old, disk.Clone())
	}
	return c
}

func (c *copies) stopAll() {
	for i, n := range c.Nodes {
		if n != nil {
			c.Stop(i)
		}
	}
}

// changeController leaves no leader that remembers what the stopped node 3 has acknowledged.
func (c *copies) changeController() {
	c.stopAll()
	var starting sync.WaitGroup
	for i := range 2 {
		starting.Go(func() { c.Start(i) })
	}
	starting.Wait()
}

func (c *copies) wantRecords(count int) {
	c.T.Helper()
	nodetest.Consume(c.T, c.Nodes[0], count, kgo.ConsumeTopics("one"))
	if end := c.Nodes[2].Store.Partition(c.Nodes[2].Image().Topic("one").TopicPartition(0)).LogEnd(); int(end) != count {
		c.T.Errorf("%d records, want %d", end, count)
	}
}

func (c *copies) remove(names ...string) {
	for _, name := range names {
		if err := c.Disks[2].Remove(name); err != nil {
			c.T.Fatal(err)
		}
	}
}

func (c *copies) wantRefused() {
	c.T.Helper()
	_ = wantNoStart(c.T, nodetest.NewNode(c.T, c.Configs[2], c.Disks[2]), controller.ErrOldCopy)
}

// An old copy never starts by itself, and each step that its message names has a cluster as result.
func TestOldCopyStaysRefused(t *testing.T) {
	for name, step := range map[string]func(*copies){
		"empty it while a voter is late": func(c *copies) {
			c.Stop(0)
			c.Disks[2] = vfstest.NewMem(0)
			var starting sync.WaitGroup
			starting.Go(func() { c.Start(2) })
			time.Sleep(20 * time.Second)
			c.Start(0)
			starting.Wait()
			c.AwaitReady()
			testkit.Eventually(c.T, "the new disk votes", func() bool {
				isNew := func(v metadata.Voter) bool { return v.Directory == c.Nodes[2].Store.Identity().Directory }
				return slices.ContainsFunc(c.Nodes[0].Image().Voters(), isNew)
			})
		},
		"roll back the others": func(c *copies) {
			c.stopAll()
			copy(c.Disks, c.old)
			c.wantRefused()
			c.remove(proofFile)
			c.StartAll()
			c.wantRecords(100)
		},
		"accept it": func(c *copies) {
			c.remove(proofFile)
			c.wantRefused()
			c.remove(proofFile, markFile)
			c.Start(2)
			c.stopAll()
			c.StartAll()
			c.wantRecords(100)
			c.Nodes[0].AwaitProblems(c.T)
		},
	} {
		for _, changed := range []bool{false, true} {
			nodetest.Sub(t, fmt.Sprintf("%s,changed=%v", name, changed), func(t *testing.T) {
				c := newCopies(t)
				c.StartAll()
				nodetest.Produce(t, c.Nodes[0], "one", 100, 900)
				c.Stop(2)
				c.Disks[2] = c.old[2]
				if changed {
					c.changeController()
				}
				c.wantRefused()
				c.wantRefused()
				step(c)
			})
		}
	}
}

// The leftover of a move starts while the moved node restarts. If many entries lie in between, the
// leader sends it a snapshot, which its own registration must not precede.
func TestLeftoverDuringARestart(t *testing.T) {
	for _, entries := range []int{0, 2500} {
		nodetest.Sub(t, fmt.Sprint(entries), func(t *testing.T) {
			c := newCopies(t)
			left, there := *c.Configs[2], nodetest.FreeAddresses(t, 1)[0]
			left.ClusterVoters = slices.Clone(left.ClusterVoters)
			for _, cfg := range c.Configs {
				cfg.ClusterVoters[2].Addr = there
			}
			c.StartAll()
			nodetest.Produce(t, c.Nodes[0], "one", 100, 900)
			for range entries {
				if _, _, err := c.Nodes[0].Controller.AllocateProducerIDs(t.Context()); err != nil {
					t.Fatal(err)
				}
			}
			c.changeController()
			for range 2 {
				_ = wantNoStart(t, nodetest.NewNode(t, &left, c.old[2]), controller.ErrOldCopy)
			}
			if at := c.Nodes[0].Image().Broker(3).ClusterAddress; at != there {
				t.Errorf("the leftover has registered at %s", at)
			}
			c.Start(2)
			c.wantRecords(900)
		})
	}
}
