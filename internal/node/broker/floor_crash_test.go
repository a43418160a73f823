package broker_test

import (
	"context"
	"fmt"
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

// wantKeptAfterRestart starts all nodes. They must end with the value stored for all, or it would
// be lost with the removal of a node.
func (c *aged) wantKeptAfterRestart(write int64) {
	c.StartAll()
	time.Sleep(time.Second) // the nodes store their settings
	img := c.Nodes[0].Image()
	if got := img.ClusterMinInsyncReplicas(); got != 2 {
		c.T.Fatalf("write %d: min.insync.replicas is %d after the restart", write, got)
	}
	if step := stepOf(img); step != moved {
		c.T.Fatalf("write %d: node 1 stays at step %d after the restart", write, step)
	}
	c.stopAll(compat.Newest)
}

// A value that an operator has given to one node of a new cluster is not taken for a kept one.
func TestOwnMinInsyncStaysWithItsNode(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		nodetest.Sub(t, fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			c := nodetest.StoppedCluster(t, nodes, "min.insync.replicas=1")
			if nodes == 1 {
				c.Configs[0] = smallNode(t, "min.insync.replicas=1") // without cluster.voters
			}
			c.StartAll()
			own := metadata.SetConfig{
				Resource: metadata.BrokerConfig(1), Values: map[string]*string{metadata.MinInsyncReplicasKey: new("2")},
			}
			if err := c.Nodes[0].Controller.SetConfig(t.Context(), own, false); err != nil {
				t.Fatal(err)
			}
			c.Stop(0)
			c.Start(0)
			time.Sleep(time.Second) // the node stores its settings
			if got := c.Nodes[0].Image().Config(own.Resource); got[metadata.MinInsyncReplicasKey] != "2" {
				t.Errorf("node 1 has the settings %v", got)
			}
		})
	}
}
