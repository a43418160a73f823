package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
)

// rack returns the rack of a node; "" if the nodes have none.
func (p *plan) rack(id int) string {
	switch {
	case p.racks != nil:
		return p.racks[id-1]
	case p.zones(): // of five nodes, some share a rack
		return fmt.Sprint("rack", (id-1)%3+1)
	}
	return ""
}

// addRackFault makes a rack fail, if the nodes are in racks.
func (p *plan) addRackFault() {
	if p.zones() {
		rng := rand.New(rand.NewPCG(p.seed, 0x7261636b))
		id := 1 + rng.IntN(p.nodes)
		p.faults = append(p.faults, fault{
			at: between(rng, 0, p.duration), lasts: between(rng, 0, 6*time.Second), kind: faultRack, node: id, other: 1 + id%p.nodes,
		})
	}
}

// loseRack cuts the power of a node's rack, or its links to the other racks.
func (m *nemesis) loseRack(f fault, rng *rand.Rand) func() {
	inside := func(n *node) bool { return m.plan.rack(n.id) == m.plan.rack(f.node) }
	rack := lists.Filter(m.nodes, inside)
	if rng.IntN(2) == 0 {
		return m.split(rack, slices.DeleteFunc(slices.Clone(m.nodes), inside))
	}
	return m.powerOff(rack, rng)
}

// split cuts the links between two sets of nodes.
func (m *nemesis) split(these, those []*node) (end func()) {
	for _, n := range these {
		m.net.Isolate(n.ip, lists.Map(those, func(n *node) string { return n.ip })...)
	}
	return func() { m.connect(these, those) }
}

func (m *nemesis) connect(these, those []*node) {
	for _, a := range these {
		for _, b := range those {
			m.net.Heal(a.ip, b.ip)
			m.net.Heal(b.ip, a.ip)
		}
	}
}

func (m *nemesis) powerOff(nodes []*node, rng *rand.Rand) (end func()) {
	for _, n := range nodes {
		n.crash(rng, true)
	}
	return func() {
		for _, n := range nodes {
			n.start()
		}
	}
}

// rackLimit is how long the loss of a rack may stop writes.
const rackLimit = 10 * time.Second

// RunRacks adds nodes to a cluster whose first voters share racks, while nodes lose power. The
// voters must spread, so that the cluster outlasts the loss of each rack (invariant 46). It must be
// called in a bubble of testing/synctest.
func RunRacks(seed uint64) Report {
	p := &plan{
		seed: seed, nodes: 6, joiners: []int{3, 5}[seed%2], partitions: 6, direct: true,
		syncTime: slices.Repeat([]time.Duration{2 * time.Millisecond}, 6), delayMin: time.Millisecond, delayMax: 5 * time.Millisecond,
		racks: [][]string{{"a", "a", "b", "b", "c", "c"}, {"a", "a", "a", "b", "b", "c"}}[seed/2%2],
	}
	c := newCluster(p)
	m := &nemesis{cluster: c}
	rng := rand.New(rand.NewPCG(seed, 46))
	m.growUnderPowerLosses(rng)
	if c.converge("with all nodes") && c.awaitSpreadVoters() && c.createMainTopic() && c.converge("with its topic") {
		w := newWorkload(c)
		w.light = true
		w.spawn(1, w.produce)
		for _, id := range []int{1, 4, 6} {
			m.outlastRack(w, id, rng)
		}
		w.stop(time.Minute)
		w.checkLog()
	}
	c.end()
	return Report{}.of(c)
}

// growUnderPowerLosses starts one node after the other. Each that joins three others may take a
// vote, and a node loses power at about that time.
func (m *nemesis) growUnderPowerLosses(rng *rand.Rand) {
	m.startNodes()
	for _, n := range m.nodes[m.plan.nodes-m.plan.joiners:] {
		m.converge("before a node joins")
		n.absent.Store(false)
		n.start()
		if n.id > 3 {
			within(convergeLimit, time.Millisecond, func() bool { return n.image() != nil })
			time.Sleep(between(rng, 0, 150*time.Millisecond))
			m.inject(fault{kind: faultPower, node: 1 + rng.IntN(n.id), lasts: between(rng, 0, 3*time.Second)}, rng)
		}
	}
}

func (c *cluster) awaitSpreadVoters() bool {
	var racks []string
	spread := within(rackLimit, 100*time.Millisecond, func() bool {
		racks = lists.Map(c.newest().Voters(), func(v metadata.Voter) string { return c.plan.rack(int(v.ID)) })
		return len(racks) == 3 && len(lists.Set(racks)) == 3
	})
	if !spread {
		c.fail("invariant 46: the voters are in the racks %v", racks)
	}
	return spread
}

// outlastRack checks that the other racks elect leaders and change metadata without a node's rack.
func (m *nemesis) outlastRack(w *workload, id int, rng *rand.Rand) {
	rack := m.plan.rack(id)
	m.trace.note("nemesis: rack %s fails", rack)
	end := m.loseRack(fault{node: id}, rng)
	time.Sleep(rackLimit)
	other := 1 + slices.IndexFunc(m.plan.racks, func(r string) bool { return r != rack })
	process, name := m.clientMachine()
	a := newCaller(m.cluster, process, name)
	for number := range int32(m.plan.partitions) {
		if _, _, err := w.writeVia(a, other, number); err != nil {
			m.fail("invariant 46: partition %d without rack %s: %v", number, rack, err)
		}
	}
	create := &kmsg.CreateTopicsRequest{Version: 4, TimeoutMillis: 1000, Topics: []kmsg.CreateTopicsRequestTopic{
		{Topic: "without-" + rack, NumPartitions: 1, ReplicationFactor: 1},
	}}
	if resp, err := a.call(other, create, callLimit); err != nil || resp.(*kmsg.CreateTopicsResponse).Topics[0].ErrorCode != 0 {
		m.fail("invariant 46: create a topic without rack %s: %+v, %v", rack, resp, err)
	}
	a.close()
	end()
	m.converge("with all racks")
}
