package sim

import (
	"time"

	"chronik/internal/base/lists"
)

// The ways of TestTwins in which the twin is what a moved node has left on its old machine.

// moveAway moves a node to the free site. Only its own cluster.voters changes. It returns the
// function that boots the old machine, whose supervisor then starts the leftover again and again.
func (r *twinRun) moveAway(n *node, withData bool) (bootOld func()) {
	r.takeDown(n)
	r.trace.note("operator: n%d moves, and its old machine keeps the directory", n.id)
	unlock := n.lock()
	r.disks[n.id-1] = n.disk.Clone()
	unlock()
	if !withData {
		r.noteHarm("a disk was replaced")
		n.replaceDisk()
	}
	there := r.at(r.free, r.voters(n)).nodes[n.id-1]
	n.ip, n.cfg = there.ip, there.cfg
	n.start()
	return func() { r.startTwins(r.place, []*node{n}) }
}

func (r *twinRun) leftover() { r.restartBesideLeftover(true) }

// leftoverOfOtherDisk moves a node without its data, so no handshake refuses the leftover.
func (r *twinRun) leftoverOfOtherDisk() { r.restartBesideLeftover(false) }

// restartBesideLeftover restarts the other nodes, whose cluster.voters names the old machine. Later
// all nodes stop, and the moved one is the first to return.
func (r *twinRun) restartBesideLeftover(withData bool) {
	n, others := r.pick()
	bootOld := r.moveAway(n, withData)
	r.converge("after a move")
	bootOld()
	for _, restarted := range [][]*node{others, others[:1], append(others, n)} {
		time.Sleep(between(r.rng, 0, 5*time.Second))
		r.takeDown(restarted...)
		n.start()
		time.Sleep(time.Second)
		for _, i := range r.rng.Perm(len(others)) {
			time.Sleep(between(r.rng, 0, time.Second))
			others[i].start()
		}
		r.wantInPlace(n)
	}
}

// leftoverAndLaggard moves a node while another one is down. That one gets the new cluster.voters,
// but its metadata still have the leftover's address as the registered one.
func (r *twinRun) leftoverAndLaggard() {
	n, others := r.pick()
	laggard := others[r.rng.IntN(len(others))]
	r.takeDown(laggard)
	laggard.cfg = r.at(r.place, r.voters(n)).nodes[laggard.id-1].cfg
	bootOld := r.moveAway(n, true)
	if !within(time.Minute, time.Second, func() bool { return n.image() != nil }) {
		r.fail("invariant 50: node %d does not serve after its move", n.id)
	}
	bootOld()
	if r.rng.IntN(2) == 0 { // no third node can tell it
		r.takeDown(lists.Without(others, []*node{laggard})...)
	}
	time.Sleep(between(r.rng, time.Second, 3*time.Second))
	laggard.start()
	time.Sleep(20 * time.Second)
	r.startNodes()
	r.wantInPlace(n)
}

// wantInPlace demands that a moved node has kept its place, also after a twin would have stopped.
func (r *twinRun) wantInPlace(n *node) {
	if !r.converge("beside the leftover") {
		return
	}
	time.Sleep(between(r.rng, 0, 20*time.Second))
	if r.copy.nodes[n.id-1].image() != nil {
		r.fail("invariant 50: the leftover of node %d serves", n.id)
	}
}
