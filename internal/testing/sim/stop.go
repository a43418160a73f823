package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"chronik/internal/base/pace"
	"chronik/internal/node/broker"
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
	c.startNodes()
	var stops []time.Duration
	if c.converge("at the start") && c.createMainTopic() {
		for len(stops) < 3 && len(c.failures()) == 0 {
			stops = append(stops, c.stopCoordinator(rng, seed%3 != 0).Round(time.Millisecond))
		}
	}
	c.end()
	return Report{Measured: fmt.Sprint("stops of ", stops)}.of(c)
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
	n, limit := c.nodes[id-1], time.Second+c.plan.bucketTime()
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

// roller restarts one node after the other, as a StatefulSet does.
type roller struct {
	*workload
	rng *rand.Rand
}

// RunRolling restarts three nodes in turn under load: no in-sync set may fall below its minimum,
// and no record may be lost, even if nodes fail during a stop. It must be called in a bubble of
// testing/synctest.
func RunRolling(seed uint64) Report {
	p := &plan{seed: seed, nodes: 3, partitions: 3, syncTime: slices.Repeat([]time.Duration{200 * time.Microsecond}, 3),
		delayMin: 50 * time.Microsecond, delayMax: 200 * time.Microsecond, set: []string{"shutdown.max.ms=60000"}}
	c := newCluster(p)
	r := &roller{workload: newWorkload(c), rng: rand.New(rand.NewPCG(seed, 37))}
	// Limit the rate, so that the records of 40 s (a restart plus the next stop's wait) can be
	// copied through the throttle in 30 s.
	r.producerRate = pace.Rate{PerSecond: 180_000, Credit: 5 * time.Second}
	c.startNodes()
	if c.converge("at the start") && r.createThrottled() {
		r.spawn(1, r.produce)
		r.roll()
		r.failDuringStop()
		c.healAll()
		c.converge("after the restarts")
		r.stop(time.Minute)
		r.checkLog()
	}
	c.end()
	return Report{Acked: int(r.acked.Load())}.of(c)
}

// createThrottled creates the main topic, whose replicas need seconds to catch up.
func (r *roller) createThrottled() bool {
	client := r.client()
	defer client.Close()
	rate := []kadm.AlterConfig{{Name: "leader.replication.throttled.rate", Value: new("300000")}}
	results, err := kadm.NewClient(client).AlterBrokerConfigs(context.Background(), rate, 1, 2, 3)
	for _, result := range results {
		err = errors.Join(err, result.Err)
	}
	if err != nil {
		r.fail("set the throttle: %v", err)
		return false
	}
	_, ok := r.cluster.createTopic(topic, r.plan.partitions, map[string]*string{"leader.replication.throttled.replicas": new("*")})
	return ok && r.converge("with its topic")
}

// roll restarts each node twice. In the first round, the next node is stopped as soon as the
// previous one serves, so the stop has to wait for replicas, even while the restarted node is
// paused. The second round waits for InSync, while another node temporarily cannot resolve the
// restarted node's name.
func (r *roller) roll() {
	var longest time.Duration
	order := r.rng.Perm(len(r.nodes))
	for _, i := range order {
		longest = max(longest, r.restart(r.nodes[i], (*broker.Broker).Ready))
		r.later(200*time.Millisecond, func() { r.nodes[i].gate.set(true) })
		r.later(1200*time.Millisecond, func() { r.nodes[i].gate.set(false) })
	}
	if longest < time.Second {
		r.fail("no stop has waited for replicas: the longest took %v", longest)
	}
	for _, i := range order {
		n, other := r.nodes[i], r.nodes[(i+1+r.rng.IntN(2))%len(r.nodes)]
		stale := between(r.rng, 15*time.Second, 25*time.Second)
		n.stop(closeLimit - time.Second) // the old address works until then
		other.unresolved.Store(&n.ip)
		r.later(stale, func() { other.unresolved.Store(nil) })
		if r.restart(n, (*broker.Broker).InSync); other.unresolved.Load() != nil {
			r.fail("n%d is in sync, although n%d cannot connect to it", n.id, other.id)
		}
	}
}

// restart stops a node, starts it some seconds later and waits for ready. It returns the duration
// of the stop.
func (r *roller) restart(n *node, ready func(*broker.Broker) error) time.Duration {
	began := time.Now()
	n.stop(closeLimit - time.Second)
	took := time.Since(began)
	time.Sleep(between(r.rng, 6*time.Second, 9*time.Second))
	n.start()
	if !within(convergeLimit, 100*time.Millisecond, func() bool { return n.image() != nil && ready(n.running().broker) == nil }) {
		r.fail("n%d is not ready %v after its start", n.id, convergeLimit)
	}
	for p := range r.newest().Topic(topic).Partitions.All() {
		for _, change := range p.History {
			if len(change.ISR) < 2 {
				r.fail("partition %d had the in-sync set %v: %s", p.Index, change.ISR, change.Reason)
			}
		}
	}
	return took
}

// failDuringStop cuts the power of one of the other nodes, or both, while a stop waits for
// replicas. They cannot catch up any more, so the stop must go on.
func (r *roller) failDuringStop() {
	r.converge("after the rolling restarts")
	order := r.rng.Perm(len(r.nodes))
	behind, stopping, third := r.nodes[order[0]], r.nodes[order[1]], r.nodes[order[2]]
	r.restart(behind, (*broker.Broker).Ready)
	failing := [][]*node{{behind}, {third}, {behind, third}}[r.plan.seed%3]
	r.later(between(r.rng, 0, 500*time.Millisecond), func() {
		for _, n := range failing {
			n.crash(r.rng, true)
		}
	})
	began := time.Now()
	if stopping.stop(closeLimit - time.Second); failing[0] == behind && time.Since(began) > 20*time.Second {
		r.fail("n%d has waited %v for a node without power", stopping.id, time.Since(began))
	}
	time.Sleep(time.Second)
}
