package broker_test

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/cluster/controller"
	"chronik/internal/cluster/metadata"
	"chronik/internal/testing/nodetest"
)

// The nodes have min.insync.replicas=1 in their files, which their level ignores. Node 1 stores the
// 2 that is in force, raises the level without node 3, and then stores the 2 for all nodes. The
// cluster loses its power at each write of node 1 in turn.
func TestCrashKeepsMinInsync(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newAged(t, "min.insync.replicas=1")
		c.stopAll(compat.Newest)
		old := slices.Clone(c.Disks)
		reached := map[keptStep]bool{}
		// The order of the writes varies, so one round can miss a step.
		for round := 0; len(reached) <= int(moved); round++ {
			if round == 10 {
				t.Fatalf("crashes have followed only the steps %v", reached)
			}
			for write, step := int64(1), untouched; step != moved; write++ {
				for i := range old {
					c.Disks[i] = old[i].Clone()
				}
				c.raiseUntilCrash(write)
				step = c.wantKeptOnDisks(write)
				reached[step] = true
				if step != untouched {
					c.wantKeptAfterRestart(write)
				}
			}
		}
	})
}

// keptStep is how far node 1 has come in keeping the value.
type keptStep int

const (
	untouched keptStep = iota
	storedForItself
	raised
	storedForAll
	moved
)

func stepOf(img *metadata.Image) keptStep {
	_, own := img.Config(metadata.BrokerConfig(1))[metadata.MinInsyncReplicasKey]
	_, all := img.Config(metadata.Resource{Type: metadata.BrokerResource})[metadata.MinInsyncReplicasKey]
	switch {
	case all && own:
		return storedForAll
	case all:
		return moved
	case img.Level() >= compat.Floor:
		return raised
	case own:
		return storedForItself
	}
	return untouched
}

// raiseUntilCrash kills node 1 at a write of its start. The other nodes lose their power with it.
func (c *aged) raiseUntilCrash(write int64) {
	victim := c.Disks[0]
	victim.KillAfter(write, rand.New(rand.NewPCG(uint64(write), 0)))
	ctx, cancel := context.WithCancel(c.T.Context())
	c.without[0] = "3"
	var nodes []*nodetest.Node
	for i := range 2 {
		nodes = append(nodes, nodetest.NewNode(c.T, c.Configs[i], c.Disks[i]))
		c.Prepare(nodes[i])
	}
	c.without[0] = ""
	var starting sync.WaitGroup
	for _, n := range nodes {
		starting.Go(func() { _ = n.Start(ctx) }) // it may or may not end before the crash
	}
	select {
	case <-victim.Died():
	case <-time.After(time.Minute):
		c.T.Fatalf("node 1 has fewer than %d writes, and has not moved the value:\n%s", write, nodes[0].Log)
	}
	for i, disk := range c.Disks {
		c.Disks[i] = disk.PowerLoss(rand.New(rand.NewPCG(uint64(write), 1)))
	}
	cancel()
	starting.Wait()
	for _, n := range nodes {
		_ = n.Close(ctx) // it has no disk
	}
}

// wantKeptOnDisks checks the metadata of the stopped nodes, and returns the last step that any has.
func (c *aged) wantKeptOnDisks(write int64) (last keptStep) {
	for i, disk := range c.Disks {
		known, err := controller.Inspect(disk, "/data/metadata")
		if err != nil {
			c.T.Fatalf("write %d: %v", write, err)
		}
		if got := known.Image.ClusterMinInsyncReplicas(); got != 2 {
			c.T.Fatalf("write %d: node %d has min.insync.replicas=%d on its disk", write, i+1, got)
		}
		last = max(last, stepOf(known.Image))
	}
	return last
}

// wantKeptAfterRestart starts all nodes, which then report the 1 in their files.
func (c *aged) wantKeptAfterRestart(write int64) {
	c.StartAll()
	time.Sleep(time.Second) // the nodes store their settings
	img := c.Nodes[0].Image()
	if got := img.ClusterMinInsyncReplicas(); got != 2 {
		c.T.Fatalf("write %d: min.insync.replicas is %d after the restart", write, got)
	}
	c.stopAll(compat.Newest)
}

// The cluster was formed at an old level, and is at the floor when its operator sets the value.
func TestOwnMinInsyncStaysWithItsNode(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newAged(t, "min.insync.replicas=1")
		c.restartAll(compat.Newest)
		time.Sleep(10 * time.Second) // the kept value moves to all nodes
		c.setMinInsync(metadata.Resource{Type: metadata.BrokerResource}, nil)
		c.setMinInsync(metadata.BrokerConfig(1), new("2"))
		c.restartAll(compat.Newest)
		time.Sleep(10 * time.Second)
		if step := stepOf(c.Nodes[0].Image()); step != raised {
			t.Errorf("the operator's value has been taken to step %d", step)
		}
	})
}

func (c *aged) setMinInsync(of metadata.Resource, value *string) {
	change := metadata.SetConfig{Resource: of, Values: map[string]*string{metadata.MinInsyncReplicasKey: value}}
	if err := c.Nodes[0].Controller.SetConfig(c.T.Context(), change, false); err != nil {
		c.T.Fatal(err)
	}
}

// A standby would replace a value for all nodes with its primary's, which may be none.
func TestStandbyKeepsMinInsyncWithANode(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := stoppedAged(t, "min.insync.replicas=1")
		c.StartAll()
		all := metadata.Resource{Type: metadata.BrokerResource}
		follow := metadata.SetConfig{Resource: all, Values: map[string]*string{metadata.FollowsKey: new("primary")}}
		if err := c.Nodes[0].Controller.SetConfig(t.Context(), follow, false); err != nil {
			t.Fatal(err)
		}
		c.restartAll(compat.Newest)
		time.Sleep(10 * time.Second) // the nodes store their settings
		img := c.Nodes[0].Image()
		if value, stored := img.Config(all)[metadata.MinInsyncReplicasKey]; stored {
			t.Errorf("%s is stored for all nodes", value)
		}
		if got := img.ClusterMinInsyncReplicas(); got != 2 {
			t.Errorf("min.insync.replicas is %d, want 2", got)
		}
	})
}
