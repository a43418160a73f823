package sim

import (
	"fmt"
	"math/rand/v2"
	"time"

	"chronik/internal/base/compat"
)

// plan contains everything that a seed determines before the run.
type plan struct {
	seed     uint64
	nodes    int
	joiners  int             // the last nodes are added with cluster.join during the faults
	upgrades bool            // the nodes begin with an older release
	highest  compat.Level    // the highest level of nodes that do not run the older release; 0 for the newest
	set      []string        // configuration of every node
	syncTime []time.Duration // duration of an fsync by node

	delayMin, delayMax time.Duration // of a message
	slowOneIn          uint64
	slowMax            time.Duration

	partitions int
	producers  int
	groups     []groupKind
	duration   time.Duration // of the safety phase
	faults     []fault
	corrupts   bool // one of the faults flips a bit
	trims      bool // a client deletes records up to the middle of batches, and moves their partition
	tiered     bool // old segments of the main topic go to a bucket, which fails now and then
	publishes  bool // new records go to the bucket, too
	tables     bool // the topics of producers and of transactions are also tables in the bucket
	schemas    bool // all nodes serve the schema registry
	changes    bool // all nodes accept changes over HTTP
	followed   bool // another cluster follows: transactions write to a tiered topic, too
}

// fault is an injected fault.
type fault struct {
	at, lasts time.Duration
	kind      faultKind
	node      int // the affected node, from 1
	other     int // the second node, if any
	amount    time.Duration
}

func (f fault) String() string {
	return fmt.Sprintf("%v +%v %s n%d n%d %v", f.at, f.lasts, f.kind, f.node, f.other, f.amount)
}

// drawPlan returns the plan of a seed.
func drawPlan(seed uint64) *plan {
	rng := rand.New(rand.NewPCG(seed, 0x706c616e))
	p := &plan{seed: seed, nodes: 3, duration: 20 * time.Second, partitions: 1 + rng.IntN(4), producers: 2 + rng.IntN(2)}
	if rng.IntN(3) == 0 {
		p.nodes = 5
	}
	if seed%6 == 5 {
		p.nodes, p.joiners, p.upgrades = 5, 2, true
	}
	for range p.nodes {
		p.syncTime = append(p.syncTime, []time.Duration{100 * time.Microsecond, 2 * time.Millisecond, 10 * time.Millisecond}[rng.IntN(3)])
	}
	p.delayMin, p.delayMax = 20*time.Microsecond, 300*time.Microsecond
	if rng.IntN(3) == 0 {
		p.delayMin, p.delayMax = time.Millisecond, 5*time.Millisecond
	}
	if rng.IntN(4) == 0 {
		p.slowOneIn, p.slowMax = 200, 300*time.Millisecond
	}
	if rng.IntN(4) == 0 { // followers leave the in-sync set sooner
		p.set = append(p.set, "replica.lag.time.max.ms=2000")
	}
	if seed%2 == 0 || p.joiners > 0 { // replicas also move automatically
		p.set = append(p.set, "rebalance.delay.ms=1000", "rebalance.lost.ms=3000")
	}
	lost := false // a disk, or a part of one, was lost; tolerated once per run
	for at := between(rng, 0, 2*time.Second); at < p.duration; at += between(rng, 300*time.Millisecond, 5*time.Second) {
		f := fault{at: at, kind: drawKind(rng), node: 1 + rng.IntN(p.nodes), lasts: between(rng, 0, 6*time.Second)}
		f.other = 1 + (f.node+rng.IntN(p.nodes-1))%p.nodes
		f.amount = between(rng, 20*time.Millisecond, 2*time.Second)
		if f.kind == faultJump || f.kind == faultStall {
			f.amount = between(rng, time.Second, 30*time.Second)
		}
		if f.kind == faultWipe || f.kind == faultCorrupt {
			if lost {
				f.kind = faultKill
			}
			lost = true
		}
		if f.kind == faultCorrupt {
			p.corrupts = true
			p.set = append(p.set, "log.scrub.interval.ms=2000")
		}
		p.faults = append(p.faults, f)
	}
	if seed%3 == 1 {
		p.tiered = true
		p.set = append(p.set, "bucket=file:///bucket", "log.retention.check.interval.ms=500", "remote.log.manager.task.interval.ms=2000")
	}
	p.tables, p.trims = seed%6 == 4, seed%2 == 1
	if seed%6 == 1 {
		p.publishes = true
		p.set = append(p.set, "region.publish.interval.ms=1000")
	}
	p.groups = []groupKind{classicGroup, consumerGroup, migratingGroup}
	return p
}

func between(rng *rand.Rand, low, high time.Duration) time.Duration {
	return low + time.Duration(rng.Int64N(int64(high-low)))
}

// drawKind draws a fault by weight.
func drawKind(rng *rand.Rand) faultKind {
	total := 0
	for _, k := range faultKinds {
		total += k.weight
	}
	pick := rng.IntN(total)
	for i, k := range faultKinds {
		if pick -= k.weight; pick < 0 {
			return faultKind(i)
		}
	}
	panic("sim: weights do not add up")
}
