package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// stallTime is longer than all limits of a stop.
const stallTime = 20 * time.Second

// RunStop stops the coordinator of a group, three times. In two of three seeds, all nodes stall
// during the stop, as on one machine that is overloaded or suspended, which ends the handover. No
// node may send a client to the stopped one. It must be called in a bubble of testing/synctest.
func RunStop(seed uint64) Report {
	rng := rand.New(rand.NewPCG(seed, 0x73746f70))
	p := &plan{seed: seed, nodes: 3, partitions: 3, syncTime: slices.Repeat([]time.Duration{between(rng, 0, 5*time.Millisecond)}, 3),
		delayMin: 50 * time.Microsecond, delayMax: 200 * time.Microsecond}
	c := newCluster(p)
	began := time.Now()
	c.startNodes()
	var stops []time.Duration
	if c.converge("at the start") && c.createMainTopic() {
		for len(stops) < 3 && len(c.failures()) == 0 {
			stops = append(stops, c.stopCoordinator(rng, seed%3 != 0).Round(time.Millisecond))
		}
	}
	c.end()
	return Report{Seed: seed, Failures: c.failures(), Took: time.Since(began), Measured: fmt.Sprint("stops of ", stops), Trace: c.trace.bytes()}
}

// stopCoordinator stops and starts the coordinator of a new group, and returns the duration of the
// stop.
func (c *cluster) stopCoordinator(rng *rand.Rand, stalls bool) time.Duration {
	group := fmt.Sprint("group-", rng.Uint32())
	process, name := c.clientMachine()
	ask := func(node int) (int, error) {
		a := newCaller(c, process, name)
		defer a.close()
		return a.coordinator(node, group)
	}
	var id int
	var err error
	if !within(convergeLimit, 100*time.Millisecond, func() bool { id, err = ask(1); return err == nil }) {
		c.fail("%s has no coordinator: %v", group, err)
		return 0
	}
	c.converge("before the stop")
	time.Sleep(between(rng, 0, time.Second))
	n, limit := c.nodes[id-1], time.Second
	var waits sync.WaitGroup
	if stalls {
		limit += stallTime + time.Second
		after := between(rng, time.Microsecond, 5*time.Microsecond<<rng.IntN(13))
		waits.Go(func() {
			time.Sleep(after)
			c.stall(rng)
		})
	}
	began := time.Now()
	n.stop(closeLimit - time.Second)
	took := time.Since(began)
	if took > limit {
		c.fail("the stop of n%d took %v", id, took)
	}
	for _, other := range c.nodes {
		waits.Go(func() {
			if named, err := ask(other.id); err == nil && named == id {
				c.fail("n%d sends %s to n%d, which has stopped", other.id, group, id)
			}
		})
	}
	waits.Wait()
	n.start()
	c.converge("after the stop")
	return took
}

// stall pauses all nodes for stallTime. They resume one after another, within half a second.
func (c *cluster) stall(rng *rand.Rand) {
	c.trace.note("all nodes stall for %v", stallTime)
	order := rng.Perm(len(c.nodes))
	step := between(rng, 0, 250*time.Millisecond)
	c.each(func(n *node) {
		n.gate.set(true)
		time.Sleep(stallTime + time.Duration(order[n.id-1])*step)
		n.gate.set(false)
	})
}
