package replica

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// TestClusterModel draws histories of elections, fencing, power losses, missing responses, log
// starts and slow streams. After every step it checks that acknowledged records are on the disk of
// every electable replica, that no offset below a high watermark is reused, and that no committed
// record is truncated. In the end all replicas are equal.
func TestClusterModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) { runClusterModel(t, variant{}) })
}

// TestClusterModelCompacted also lets replicas compact and reset. In the end all have the same
// latest values, whatever gaps and missing deletions they were replicated from.
func TestClusterModelCompacted(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) { runClusterModel(t, variant{compacted: true}) })
}

// TestClusterModelUnclean adds elections outside the in-sync set: records are lost, but all
// replicas agree in the end.
func TestClusterModelUnclean(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) { runClusterModel(t, variant{unclean: true}) })
}

// TestClusterModelMoving begins while a move has added a replica, which must not count for
// min.insync.replicas.
func TestClusterModelMoving(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) { runClusterModel(t, variant{moving: true}) })
}

type variant struct{ unclean, compacted, moving bool }

func runClusterModel(t *rapid.T, v variant) {
	minInsync := rapid.Int32Range(1, 2).Draw(t, "min.insync.replicas")
	c := newTestCluster(t, minInsync)
	if v.moving {
		c.change("a move has added broker 3", func(p *metadata.Partition) {
			p.Reassignment = &metadata.Reassignment{Original: []kafka.BrokerID{1, 2}, Target: p.Replicas}
		})
	}
	draw := func(t *rapid.T) *testReplica { return c.nodes[rapid.IntRange(0, 2).Draw(t, "broker")] }
	actions := map[string]func(*rapid.T){
		"append": func(t *rapid.T) {
			r := draw(t)
			for range rapid.IntRange(1, 4).Draw(t, "records") {
				r.append()
			}
		},
		"sync":    func(t *rapid.T) { draw(t).disk.sync() },
		"stream":  func(t *rapid.T) { draw(t).stream(rapid.SampledFrom([]int{1, 1 << 20}).Draw(t, "bytes")) },
		"ack":     func(t *rapid.T) { draw(t).ack() },
		"deliver": func(t *rapid.T) { draw(t).deliver() },
		"jobs":    func(t *rapid.T) { draw(t).jobs() },
		"works": func(t *rapid.T) { // everything for one follower
			r := draw(t)
			r.deliver()
			for range 5 {
				r.stream(1 << 20)
			}
			r.disk.sync()
			r.ack()
		},
		"time": func(t *rapid.T) {
			c.now = c.now.Add(time.Duration(rapid.IntRange(1, 11).Draw(t, "seconds")) * time.Second)
			for _, r := range c.nodes {
				r.p.checkLag(c.now)
			}
		},
		"disconnect": func(t *rapid.T) {
			if r := draw(t); r.session != nil {
				r.session.Close()
				r.session = nil
			}
		},
		"late": func(t *rapid.T) { // what a stream of an earlier epoch still had in flight
			r := draw(t)
			if len(r.late) == 0 {
				return
			}
			l := rapid.SampledFrom(r.late).Draw(t, "append")
			if _, epoch, _ := r.p.Leader(); l.epoch == epoch {
				return // a stream does not repeat itself
			}
			if l.deliver(r.p) == nil {
				t.Fatalf("broker %d accepted offset %d from a stream of epoch %d\n%s", r.id, l.from, l.epoch, c.writings)
			}
		},
		"fence": func(t *rapid.T) { c.fence(draw(t).id) },
		"prefer": func(t *rapid.T) {
			r := draw(t)
			if slices.Contains(c.meta.ISR, r.id) && c.meta.Leader != r.id {
				c.change("preferred", func(p *metadata.Partition) { p.Leader, p.LeaderEpoch = r.id, p.LeaderEpoch+1 })
			}
		},
		"move":     func(t *rapid.T) { c.move(draw(t)) },
		"return":   func(t *rapid.T) { c.leaveAndReturn(draw(t)) },
		"restart":  func(t *rapid.T) { c.restart(draw(t).id, minInsync) },
		"answers":  func(t *rapid.T) { c.drawAnswers(t) },
		"logStart": func(t *rapid.T) { c.raiseLogStart(t) },
		"":         func(*rapid.T) { c.check() },
	}
	if v.unclean {
		actions["unclean"] = func(t *rapid.T) {
			c.unclean = true
			r := draw(t)
			c.change("unclean", func(p *metadata.Partition) {
				p.Leader, p.LeaderEpoch, p.ISR = r.id, p.LeaderEpoch+1, []kafka.BrokerID{r.id}
			})
		}
	}
	if v.compacted {
		actions["compact"] = func(t *rapid.T) { draw(t).compact(rapid.Bool().Draw(t, "deletions")) }
		actions["wipe"] = func(t *rapid.T) { c.wipe(draw(t), minInsync) }
	}
	t.Repeat(actions)
	if c.meta.Reassignment != nil {
		c.move(nil)
	}
	c.converged()
}

// drawAnswers decides the results of later proposals.
func (c *testCluster) drawAnswers(t *rapid.T) {
	c.answers = nil
	switch rapid.IntRange(0, 2).Draw(t, "answers") {
	case 0:
		c.answers = func() error { return errBefore }
	case 1:
		c.answers = func() error { return errAfter }
	}
}

// raiseLogStart deletes records on the leader.
func (c *testCluster) raiseLogStart(t *rapid.T) {
	for _, r := range c.nodes {
		if _, _, led := r.p.Leader(); led && r.p.HighWatermark() > 0 {
			to := kafka.Offset(rapid.Int64Range(0, int64(r.p.HighWatermark())).Draw(t, "log start"))
			if err := r.disk.SetLogStart(t.Context(), to); err != nil {
				t.Fatalf("log start %d: %v", to, err)
			}
			c.note("broker %d starts at %d", r.id, r.disk.LogStart())
		}
	}
}

// move starts a reassignment that adds the replica, or completes the one in progress.
func (c *testCluster) move(r *testReplica) {
	if c.meta.Reassignment != nil {
		c.change("moved", func(p *metadata.Partition) { p.Reassignment = nil })
		return
	}
	if c.meta.Leader == r.id {
		return
	}
	without := func(ids []kafka.BrokerID) []kafka.BrokerID {
		return slices.DeleteFunc(slices.Clone(ids), func(id kafka.BrokerID) bool { return id == r.id })
	}
	for _, a := range c.sent {
		if r.hasDurable(a) {
			c.hadBefore[ownedAppend{r.id, a.LeaderEpoch, a.BaseOffset}] = true
		}
	}
	c.change(fmt.Sprintf("a move adds broker %d", r.id), func(p *metadata.Partition) {
		p.Reassignment, p.ISR = &metadata.Reassignment{Original: without(p.Replicas), Target: p.Replicas}, without(p.ISR)
	})
	for _, r := range c.nodes { // no node may count the replica as a settled one
		r.deliver()
	}
}

// leaveAndReturn removes a replica and adds it again. The leader sees both changes, the replica
// only the result.
func (c *testCluster) leaveAndReturn(r *testReplica) {
	if c.meta.Leader == r.id || c.meta.Reassignment != nil {
		return
	}
	without := func(id kafka.BrokerID) bool { return id == r.id }
	all := c.meta.Replicas
	c.change(fmt.Sprintf("broker %d is removed", r.id), func(p *metadata.Partition) {
		p.Replicas, p.ISR = slices.DeleteFunc(slices.Clone(p.Replicas), without), slices.DeleteFunc(slices.Clone(p.ISR), without)
	})
	c.node(c.meta.Leader).deliver()
	c.change(fmt.Sprintf("broker %d is added", r.id), func(p *metadata.Partition) { p.Replicas = all })
}

// wipe restarts a replica with an empty disk, unless it is in sync.
func (c *testCluster) wipe(r *testReplica, minInsync int32) {
	if slices.Contains(c.meta.ISR, r.id) || c.meta.Leader == r.id {
		return
	}
	leader := c.node(c.meta.Leader).p
	leader.mu.Lock()
	proposed := leader.mu.progress.inMaximalISR(r.id) // a proposal to add it may be outstanding
	leader.mu.Unlock()
	if proposed {
		return
	}
	c.restart(r.id, minInsync)
	r.p.leave(kafka.ErrNotLeaderOrFollower)
	heard := r.disk.heard
	r.disk = newMemDisk()
	r.disk.heard = heard
	r.start(minInsync)
	c.note("broker %d is wiped", r.id)
}
