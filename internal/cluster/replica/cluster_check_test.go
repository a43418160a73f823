package replica

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
)

// check checks the invariants.
func (c *testCluster) check() {
	c.t.Helper()
	fail := func(format string, args ...any) {
		c.t.Helper()
		c.t.Fatalf("%s\n%s", fmt.Sprintf(format, args...), strings.Join(c.writings, "\n"))
	}
	for _, r := range c.nodes {
		high := r.p.HighWatermark()
		if high > r.disk.LogEnd() {
			fail("broker %d has high watermark %d, but its log ends at %d", r.id, high, r.disk.LogEnd())
		}
		for o := r.disk.LogStart(); o < high; o++ {
			b := r.disk.at(o)
			if b == nil && c.gone[o] {
				continue
			}
			if known := c.known[o]; known == nil {
				c.known[o] = b
			} else if !bytes.Equal(known, b) && !c.unclean {
				fail("offset %d below the high watermark of broker %d is of epoch %d, expected epoch %d", o, r.id, b.LeaderEpoch(), known.LeaderEpoch())
			}
		}
	}
	c.sent = slices.DeleteFunc(c.sent, func(a Appended) bool {
		for _, r := range c.nodes {
			if acknowledged(r.p, AcksAll, a) {
				if b := r.disk.at(a.BaseOffset); b == nil && c.gone[a.BaseOffset] {
					return true // the request was abandoned
				} else if b.LeaderEpoch() == a.LeaderEpoch {
					c.acked = append(c.acked, a)
					c.note("acknowledged %d of epoch %d", a.BaseOffset, a.LeaderEpoch)
					if n := c.durableOn(a, r.applied.Reassignment.Adding()); n < c.minInsync {
						fail("offset %d of epoch %d was acknowledged while durable on %d replicas, min.insync.replicas is %d (invariant 8)",
							a.BaseOffset, a.LeaderEpoch, n, c.minInsync)
					}
					return true
				}
			}
		}
		return false
	})
	if c.unclean {
		return
	}
	for _, a := range c.acked {
		for _, id := range c.meta.ISR { // each of them may be elected
			r := c.node(id)
			if a.BaseOffset < r.disk.LogStart() {
				continue
			}
			b := r.disk.at(a.BaseOffset)
			if b == nil && c.gone[a.BaseOffset] && r.disk.DurableEnd() > a.BaseOffset {
				continue
			}
			if b == nil || b.LeaderEpoch() != a.LeaderEpoch || r.disk.DurableEnd() <= a.BaseOffset {
				fail("offset %d of epoch %d was acknowledged, but broker %d in the in-sync set does not have it on disk (durable end %d)",
					a.BaseOffset, a.LeaderEpoch, id, r.disk.DurableEnd())
			}
		}
	}
}

// durableOn counts the replicas on which an append is durable, without those that a move adds.
func (c *testCluster) durableOn(a Appended, adding []kafka.BrokerID) int {
	n := 0
	for _, r := range c.nodes {
		if r.hasDurable(a) && (!slices.Contains(adding, r.id) || c.hadBefore[ownedAppend{r.id, a.LeaderEpoch, a.BaseOffset}]) {
			n++
		}
	}
	return n
}

func (r *testReplica) hasDurable(a Appended) bool {
	b := r.disk.at(a.BaseOffset)
	return b != nil && b.LeaderEpoch() == a.LeaderEpoch && r.disk.DurableEnd() > a.BaseOffset
}

// ownedAppend is an append that was durable on a replica before a move added that replica again. A
// leader that did not know of the move may have counted it.
type ownedAppend struct {
	broker kafka.BrokerID
	epoch  kafka.LeaderEpoch
	offset kafka.Offset
}

// settle runs everything until nothing changes.
func (c *testCluster) settle() {
	for range 200 {
		before := len(c.writings)
		moved := false
		for _, r := range c.nodes {
			high, start := r.p.HighWatermark(), r.disk.LogStart()
			r.deliver()
			for range 100 {
				if !r.stream(1 << 20) {
					break
				}
				moved = true
			}
			r.disk.sync()
			r.ack()
			r.jobs()
			moved = moved || r.p.HighWatermark() != high || r.disk.LogStart() != start
		}
		c.check()
		if !moved && len(c.writings) == before {
			return
		}
	}
	c.t.Fatalf("the cluster does not settle\n%s", strings.Join(c.writings, "\n"))
}

// converged restarts and unfences everything and checks that the replicas converge.
func (c *testCluster) converged() {
	c.t.Helper()
	c.answers = nil
	c.settle()
	for range 30 { // proposals to retry, replicas that lag
		c.now = c.now.Add(time.Second)
		for _, r := range c.nodes {
			r.p.checkLag(c.now)
		}
		c.settle()
	}
	leader := c.node(c.meta.Leader)
	fail := func(format string, args ...any) {
		c.t.Helper()
		c.t.Fatalf("%s\n%s", fmt.Sprintf(format, args...), strings.Join(c.writings, "\n"))
	}
	if len(c.meta.ISR) != 3 {
		fail("the final in-sync set is %v", c.meta.ISR)
	}
	for _, r := range c.nodes {
		if r.disk.LogEnd() != leader.disk.LogEnd() || r.p.HighWatermark() != leader.disk.LogEnd() {
			fail("broker %d ends at offset %d with high watermark %d, the leader ends at %d", r.id, r.disk.LogEnd(), r.p.HighWatermark(), leader.disk.LogEnd())
		}
		for o := max(r.disk.LogStart(), leader.disk.LogStart()); o < leader.disk.LogEnd(); o++ {
			if !c.gone[o] && !bytes.Equal(r.disk.at(o), leader.disk.at(o)) {
				fail("offset %d differs between broker %d and its leader", o, r.id)
			}
		}
	}
	if !c.unclean {
		c.same(fail)
	}
}

// same checks that all replicas have the committed latest values and know the leader epoch of every
// offset.
func (c *testCluster) same(fail func(string, ...any)) {
	start := kafka.Offset(0)
	for _, r := range c.nodes {
		start = max(start, r.disk.LogStart())
	}
	fold := func(at func(kafka.Offset) record.Batch) map[string]string {
		table := map[string]string{}
		for o := start; o < c.nodes[0].disk.LogEnd(); o++ {
			if b := at(o); b != nil {
				key, deletion := keyOf(b)
				if table[key] = string(b); deletion {
					delete(table, key)
				}
			}
		}
		return table
	}
	want := fold(func(o kafka.Offset) record.Batch { return c.known[o] })
	for _, r := range c.nodes {
		if got := fold(r.disk.at); !maps.Equal(got, want) {
			fail("broker %d has keys %v, committed were %v", r.id, slices.Sorted(maps.Keys(got)), slices.Sorted(maps.Keys(want)))
		}
		for o := start; o < r.disk.LogEnd(); o++ {
			if known := c.known[o]; known != nil && known.LeaderEpoch() != r.disk.EpochForOffset(o) {
				fail("broker %d assigns offset %d to leader epoch %d, expected %d", r.id, o, r.disk.EpochForOffset(o), known.LeaderEpoch())
			}
		}
	}
}
