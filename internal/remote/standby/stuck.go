package standby

import (
	"cmp"
	"slices"
	"time"

	"chronik/internal/base/kafka"
)

// stuckAfter is how long a log may wait at one offset before that is reported. Objects reach a
// replicated bucket late, and a new leader epoch takes a poll to arrive.
const stuckAfter = time.Minute

// Stuck is a partition that this node leads, and cannot copy from the followed cluster.
type Stuck struct {
	Topic     string
	Partition int32
	Since     time.Time
	Why       string
}

// halt is the end of a log that waits, and the time since which it has waited there.
type halt struct {
	end   kafka.Offset
	since time.Time
}

// findStuck returns the partitions that differ from the followed cluster's, or have waited for
// stuckAfter. A promotion reports its own waits.
func (r *reader) findStuck(all map[kafka.TopicPartition]*led) (stuck []Stuck) {
	now, before := r.s.o.Clock.Now(), r.halts
	r.halts = map[kafka.TopicPartition]halt{}
	for id, p := range all {
		why, differs := r.waitOf(p)
		if why == "" || r.final {
			continue
		}
		h, known := before[id]
		if !known || h.end != p.LogEnd() {
			h = halt{p.LogEnd(), now}
		}
		r.halts[id] = h
		if differs || now.Sub(h.since) >= stuckAfter {
			stuck = append(stuck, Stuck{Topic: p.Topic(), Partition: id.Partition, Since: h.since, Why: why})
		}
	}
	slices.SortFunc(stuck, func(a, b Stuck) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	return stuck
}

// waitOf returns Partition.Waits and Partition.Differs.
func (r *reader) waitOf(p *led) (why string, differs bool) {
	switch {
	case p.withdrawn && !r.final:
		return "", false
	case !r.usable(p):
		return r.broken[p.ID()].err.Error(), true
	}
	return p.waits, false
}

// Stuck returns the partitions that this node leads and cannot copy, as of its last poll.
func (s *Service) Stuck() []Stuck { return s.Local().stuck }
