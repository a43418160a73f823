package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/lists"
	"chronik/internal/cluster/controller"
	"chronik/internal/cluster/peer"
	"chronik/internal/testing/vfstest"
)

// twinRun is a run of TestTwins.
type twinRun struct {
	*workload
	rng   *rand.Rand
	disks []*vfstest.Mem // copies of the original's, by node
	copy  *cluster
	place int // the site of the original's addresses
	free  int // the site of the copy's
}

// twinWays are the ways in which copies of data directories run beside the original.
var twinWays = []struct {
	nodes, joiners int
	run            func(*twinRun)
}{
	{3, 0, (*twinRun).oneNode},
	{3, 0, (*twinRun).allNodes},
	{3, 0, (*twinRun).wrongAddress},
	{3, 0, (*twinRun).sameAddress},
	{3, 0, (*twinRun).afterRunningApart},
	{3, 0, (*twinRun).duringItsRestart},
	{3, 0, (*twinRun).whileCutOff},
	{3, 0, (*twinRun).noTwin},
	{5, 0, (*twinRun).wrongAddress},
	{5, 2, (*twinRun).allNodes},
	{5, 2, (*twinRun).onlyVoters},
	{3, 2, (*twinRun).allNodes},
	{3, 2, (*twinRun).oneNode},
	{2, 1, (*twinRun).onlyVoters},
	{3, 0, (*twinRun).staleDuringItsRestart},
	{3, 0, (*twinRun).ownAddressOnly},
	{2, 1, (*twinRun).whileVoterIsDown},
	{3, 0, (*twinRun).leftover},
	{5, 2, (*twinRun).leftoverOfOtherDisk},
	{3, 0, (*twinRun).leftoverAndLaggard},
	{3, 0, (*twinRun).leftoverOfOtherDisk},
	{5, 2, (*twinRun).leftover},
}

// RunTwins runs a seed in which processes start on copies of a cluster's data directories. It must
// be called in a bubble of testing/synctest.
func RunTwins(seed uint64) Report {
	rng, way := rand.New(rand.NewPCG(seed, 0x7477696e)), twinWays[seed%uint64(len(twinWays))]
	c := newCluster(&plan{
		seed: seed, nodes: way.nodes, joiners: way.joiners, partitions: 3, direct: true, unhurried: true,
		syncTime: slices.Repeat([]time.Duration{between(rng, 0, 2*time.Millisecond)}, way.nodes),
		delayMin: 50 * time.Microsecond, delayMax: between(rng, 200*time.Microsecond, 5*time.Millisecond),
	})
	r := &twinRun{workload: newWorkload(c), rng: rng, free: 3}
	r.light = true
	r.noteCause("voters_outdated")
	r.copy = c.another(c.plan, r.free, clientsMax/2)
	c.each(func(n *node) {
		n.absent.Store(false)
		n.start()
	})
	if c.converge("at the start") && c.createMainTopic() && r.changeAddresses() {
		r.spawn(1, r.produce)
		r.spawn(2, r.produce)
		r.takeCopies()
		way.run(r)
		r.copy.end()
		c.converge("without the copy")
		r.stop(time.Minute)
		r.check()
	}
	r.cancel()
	r.copy.end()
	c.end()
	return Report{Acked: int(r.acked.Load())}.of(c, r.copy)
}

func (r *twinRun) check() {
	for _, n := range r.nodes {
		if exits := n.takeExits(); len(exits) > 0 {
			r.fail("invariant 50: node %d of the original has exited: %v", n.id, exits[0])
		}
	}
	if len(r.failures()) == 0 {
		r.checkLog()
	}
}

// takeExits returns why the node's processes have failed since the last call.
func (n *node) takeExits() []error {
	defer n.lock()()
	exits := n.exits
	n.exits = nil
	return exits
}

// at returns machines at a site, with further settings. None of them runs.
func (r *twinRun) at(site int, set ...string) *cluster {
	p := *r.plan
	p.set = set
	return r.another(&p, site, clientsMax/2)
}

// changeAddresses moves the whole cluster up to three times, also back. The copy may later get
// addresses that the original has had.
func (r *twinRun) changeAddresses() bool {
	for range r.rng.IntN(4) {
		r.free, r.place = r.place, (r.place+1+r.rng.IntN(2))%3
		if !r.moveAll(r.place) {
			return false
		}
	}
	r.each(func(n *node) { n.takeExits() }) // a node does not start before the one in its cluster.join
	return true
}

func (r *twinRun) moveAll(site int) bool {
	r.takeDown(r.nodes...)
	r.trace.note("operator: all nodes move to site %d", site)
	for i, there := range r.at(site).nodes {
		r.nodes[i].ip, r.nodes[i].cfg = there.ip, there.cfg
	}
	r.startNodes()
	return r.converge("at new addresses")
}

// takeDown ends the processes of nodes, all in the same way.
func (r *twinRun) takeDown(nodes ...*node) {
	way := r.rng.IntN(3)
	for _, n := range nodes {
		if way == 0 {
			n.stop(closeLimit)
		} else {
			n.crash(r.rng, way == 1)
		}
	}
}

// takeCopies copies all disks, while the nodes run or are stopped, and may let the copies age.
func (r *twinRun) takeCopies() {
	time.Sleep(between(r.rng, time.Second, 2*time.Second))
	if r.rng.IntN(2) == 0 {
		r.each(func(n *node) { n.stop(closeLimit) })
	}
	r.trace.note("operator: all disks are copied")
	r.disks = lists.Map(r.nodes, func(n *node) *vfstest.Mem {
		defer n.lock()()
		return n.disk.Clone()
	})
	r.startNodes()
	r.converge("after the copy")
	if r.rng.IntN(2) == 0 {
		r.disturbOriginal(r.nodes, false)
	}
}

// voters returns the original's cluster.voters, with the copy's addresses for some nodes.
func (r *twinRun) voters(copied ...*node) string {
	return "cluster.voters=" + strings.Join(lists.Map(r.nodes[:r.plan.nodes-r.plan.joiners], func(n *node) string {
		ip := n.ip
		if slices.Contains(copied, n) {
			ip = r.at(r.free).nodeIP(n.id)
		}
		return fmt.Sprintf("%d@%s:%d", n.id, ip, clusterPort)
	}), ",")
}

// startTwins starts twins of some nodes at a site.
func (r *twinRun) startTwins(site int, of []*node, set ...string) {
	c := r.at(site, set...)
	c.noteHarm("these nodes are twins")
	r.copy = c
	for i, n := range c.nodes {
		n.disk = r.disks[i]
		n.absent.Store(!slices.Contains(of, r.nodes[i]))
	}
	r.trace.note("operator: the copy starts with %q", set)
	c.startNodes()
}

// startCopy starts twins of some nodes at the free site, and a producer that reaches only them.
func (r *twinRun) startCopy(of []*node, set ...string) {
	r.startTwins(r.free, of, set...)
	c := r.copy
	process, name := c.clientMachine()
	client := c.clientOn(process, name, kgo.Dialer(func(ctx context.Context, network, address string) (net.Conn, error) {
		if !slices.ContainsFunc(c.nodes, func(n *node) bool { return strings.HasPrefix(address, n.ip+":") }) {
			return nil, errors.New("not an address of the copy")
		}
		return process.Dial(ctx, network, address)
	}))
	c.background.Go(func() {
		defer client.Close()
		for ; !c.over.Load(); time.Sleep(100 * time.Millisecond) {
			client.TryProduce(context.Background(), &kgo.Record{Topic: topic, Value: []byte("of the copy")}, nil)
		}
	})
}

// disturbOriginal restarts or pauses some of the nodes, and if all is set, also all at once.
func (r *twinRun) disturbOriginal(nodes []*node, all bool) {
	for range 3 {
		time.Sleep(between(r.rng, 0, 3*time.Second))
		n, lasts := nodes[r.rng.IntN(len(nodes))], between(r.rng, 0, 5*time.Second)
		switch way := r.rng.IntN(4); {
		case way == 0:
			r.pauseFor(n, lasts)
		case way == 1 && all:
			r.takeDown(r.nodes...)
			for _, i := range r.rng.Perm(len(r.nodes)) {
				r.nodes[i].start()
				time.Sleep(lasts)
			}
		default:
			r.takeDown(n)
			time.Sleep(lasts)
			n.start()
		}
		r.converge("after a restart or pause")
	}
}

func (r *twinRun) pauseFor(n *node, lasts time.Duration) {
	r.trace.note("n%d is paused for %v", n.id, lasts)
	n.gate.set(true)
	time.Sleep(lasts)
	n.gate.set(false)
}

// wantStopped demands that a node's twin stops for one of the reasons.
func (r *twinRun) wantStopped(of *node, reasons ...error) {
	twin := r.copy.nodes[of.id-1]
	var exits []error
	within(time.Minute, 100*time.Millisecond, func() bool {
		exits = twin.takeExits()
		return len(exits) > 0
	})
	if !slices.ContainsFunc(reasons, func(reason error) bool { return errors.Is(errors.Join(exits...), reason) }) {
		r.fail("invariant 50: the twin of node %d has stopped with %v, want one of %q", of.id, exits, reasons)
	}
}

// pick returns a node that nobody joins through, and the other nodes.
func (r *twinRun) pick() (n *node, others []*node) {
	n = r.nodes[r.plan.joiners+r.rng.IntN(r.plan.nodes-r.plan.joiners)]
	return n, lists.Without(r.nodes, []*node{n})
}

func (r *twinRun) oneNode() {
	n, others := r.pick()
	set := r.voters(n)
	if r.plan.joiners > 0 {
		set = fmt.Sprintf("cluster.join=%s:%d", r.nodes[0].ip, clusterPort)
	}
	r.startCopy([]*node{n}, set)
	r.wantStopped(n, peer.ErrTwin)
	r.pauseFor(n, 10*time.Second)
	r.disturbOriginal(others, false)
}

// sameAddress starts a twin that advertises the original's address, and listens on another.
func (r *twinRun) sameAddress() {
	n, others := r.pick()
	r.startCopy([]*node{n}, r.voters(), fmt.Sprintf("cluster.listen=%s:%d", r.at(r.free).nodeIP(n.id), clusterPort))
	r.wantStopped(n, peer.ErrTwin)
	r.pauseFor(n, 10*time.Second)
	r.disturbOriginal(others, false)
}

// allNodes gives the copy the right addresses, so it must run.
func (r *twinRun) allNodes() {
	r.startCopy(r.nodes)
	r.copy.converge("as a copy")
	r.disturbOriginal(r.nodes, true)
}

// onlyVoters leaves out the nodes that have joined, so the copy keeps calling the original's.
func (r *twinRun) onlyVoters() {
	voters := r.nodes[:r.plan.nodes-r.plan.joiners]
	r.startCopy(voters)
	time.Sleep(10 * time.Second)
	r.disturbOriginal(r.nodes, false)
	r.takeDown(voters...)
	time.Sleep(10 * time.Second)
	r.startNodes()
	r.converge("after a restart of all voters")
}

// wrongAddress starts a majority whose cluster.voters names the original's other nodes. In half of
// the runs those are down at first, so that the copy elects its own controller.
func (r *twinRun) wrongAddress() {
	majority := len(r.nodes)/2 + 1
	order := lists.Map(r.rng.Perm(len(r.nodes)), func(i int) *node { return r.nodes[i] })
	copied, named := order[:majority], order[majority:]
	if r.rng.IntN(2) == 0 {
		r.takeDown(named...)
		r.startCopy(copied, r.voters(copied...))
		time.Sleep(15 * time.Second)
		r.startNodes()
	} else {
		r.startCopy(copied, r.voters(copied...))
		r.wantStopped(copied[0], peer.ErrTwin)
	}
	r.disturbOriginal(r.nodes, true)
}

// afterRunningApart lets the copy run by itself, and then moves one of its directories into the
// original, while that node is down.
func (r *twinRun) afterRunningApart() {
	r.startCopy(r.nodes)
	for range 1 + r.rng.IntN(3) {
		r.copy.converge("as a copy")
		time.Sleep(time.Second)
		r.copy.killNodes()
		r.copy.startNodes()
	}
	r.copy.end()
	r.disks = lists.Map(r.copy.nodes, func(n *node) *vfstest.Mem { return n.disk })
	n, _ := r.pick()
	r.takeDown(n)
	r.startCopy([]*node{n}, r.voters(n))
	r.wantStopped(n, controller.ErrDiverged, controller.ErrOldCopy)
	time.Sleep(10 * time.Second) // its supervisor restarts it
	r.copy.end()
	r.returnAfterTwin(n)
}

// duringItsRestart restarts a node while its twin is restarted again and again. The twin may take
// the place, like a node that has moved, but no record may be lost.
func (r *twinRun) duringItsRestart() {
	n, _ := r.pick()
	r.startCopy([]*node{n}, r.voters(n))
	for range 3 {
		r.takeDown(n)
		time.Sleep(between(r.rng, 0, 5*time.Second))
		n.start()
		time.Sleep(between(r.rng, 0, 5*time.Second))
	}
	r.copy.end()
	r.returnAfterTwin(n)
}

// staleDuringItsRestart starts a node just after its stale twin, which the others admit until it
// stops. The node must outlast that.
func (r *twinRun) staleDuringItsRestart() {
	n, _ := r.pick()
	r.takeDown(n)
	n.start()
	r.converge("after a restart")
	r.takeDown(n)
	r.startCopy([]*node{n}, r.voters(n))
	time.Sleep(between(r.rng, 0, 100*time.Millisecond))
	n.start()
	r.wantStopped(n, peer.ErrTwin, controller.ErrOldCopy)
}

// whileVoterIsDown starts a stale copy of the only voter while that is down. It calls the node
// that has joined, which must neither follow it nor stop.
func (r *twinRun) whileVoterIsDown() {
	r.takeDown(r.nodes...)
	r.startNodes()
	r.converge("after a restart")
	r.takeDown(r.nodes[0])
	r.startCopy(r.nodes[:1])
	time.Sleep(20 * time.Second)
	r.startNodes()
	r.converge("beside the copy")
}

// whileCutOff starts the twin of a node that no other node reaches. If it takes the place, the
// original must stop as soon as it learns that.
func (r *twinRun) whileCutOff() {
	n, others := r.pick()
	r.net.Isolate(n.ip, lists.Map(others, func(other *node) string { return other.ip })...)
	r.startCopy([]*node{n}, r.voters(n))
	time.Sleep(10 * time.Second)
	replaced := r.copy.nodes[n.id-1].image() != nil
	r.net.HealAll()
	if replaced && !within(time.Minute, time.Second, func() bool { return len(n.takeExits()) > 0 }) {
		r.fail("invariant 50: node %d goes on beside the twin that has replaced it", n.id)
	}
	r.copy.end()
	r.returnAfterTwin(n)
}

// returnAfterTwin starts a node whose twin may have served, which makes it an old copy.
func (r *twinRun) returnAfterTwin(n *node) {
	n.takeExits()
	n.start()
	time.Sleep(10 * time.Second)
	if len(n.takeExits()) > 0 {
		r.noteHarm("a disk was replaced")
		n.replaceDisk()
		n.takeExits()
		n.start()
	}
}

// noTwin moves the nodes one after the other, and back, some with an empty disk. Only the settings
// of the moved node change.
func (r *twinRun) noTwin() {
	for _, site := range []int{r.free, r.place} {
		for _, i := range r.rng.Perm(len(r.nodes)) {
			n := r.nodes[i]
			r.takeDown(n)
			if r.rng.IntN(4) == 0 {
				r.noteHarm("a disk was replaced")
				n.replaceDisk()
			}
			n.ip = r.at(site).nodeIP(n.id)
			n.cfg = r.at(site, r.voters()).nodes[i].cfg
			n.start()
			r.converge("after a move")
			r.disturbOriginal(r.nodes, false)
		}
	}
}

// ownAddressOnly moves the nodes one after the other. Each keeps the cluster.voters with which the
// cluster was formed, except for its own entry.
func (r *twinRun) ownAddressOnly() {
	r.moveAll(0)
	r.free = 3
	voters := lists.Map(r.nodes, func(n *node) string { return r.voters(n) })
	for _, i := range r.rng.Perm(len(r.nodes)) {
		n, there := r.nodes[i], r.at(r.free, voters[i]).nodes[i]
		r.takeDown(n)
		n.ip, n.cfg = there.ip, there.cfg
		n.start()
		r.converge("after a move")
	}
	r.disturbOriginal(r.nodes, true)
	r.moveAll(r.place) // the producers may know none of the new addresses
}
