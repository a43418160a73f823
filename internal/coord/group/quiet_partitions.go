package group

import (
	"context"
	"maps"
	"slices"
	"time"

	"chronik/internal/base/kafka"
	logs "chronik/internal/cluster/bounds"
	"chronik/internal/coord/coordinator"
)

// Most clients commit only where they have read a record. Suppose that a group reads partitions 0
// and 1, only 0 has had a record, and a record reaches 1 while the application restarts. With
// "latest", the group would skip it. So when a member asks for the offset of a partition that has
// none, the coordinator asks the leader whether the partition is empty. If so, the partition gets
// its start offset with the members' next commit in the topic. Waiting for that commit leaves a
// consumer alone that never commits, and wants to start at the end each time.
//
// The leaders' answers are not in the log. A new coordinator asks again at the first commit.

// quietTopic is what the coordinator knows of the partitions in which a group has no offset.
type quietTopic struct {
	empty     map[kafka.TopicPartition]kafka.Offset // the start offsets of those that were empty
	asking    bool
	again     bool // a member may have got a partition since the question
	answered  bool // all leaders have answered once
	committed bool // members have committed in the topic while the leaders were being asked
}

// quietOf returns the state of a topic that members subscribe to; nil if there are none, or if no
// partition needs an offset. Machine.settleAccount removes it when the last member leaves.
func (m *Machine) quietOf(group, topic string) *quietTopic {
	g := m.groupOf(group)
	if m.askBounds == nil || g == nil || isIdle(g) {
		return nil
	}
	if len(m.offsets[group].topic(topic)) >= int(m.topics().Partitions(topic)) {
		delete(m.quiet[group], topic)
		return nil
	}
	if q := m.quiet[group][topic]; q != nil {
		return q
	}
	if !g.subscribesTo(topic) || m.checkHasOffsets(group) != nil {
		return nil
	}
	if m.quiet[group] == nil {
		put(&m.quiet, group, map[string]*quietTopic{})
	}
	q := &quietTopic{}
	m.quiet[group][topic] = q
	return q
}

// findQuiet asks which of the members' partitions without an offset are empty.
func (m *Machine) findQuiet(group, topic string, q *quietTopic) {
	if q == nil {
		return
	}
	if q.again = q.asking; q.asking {
		return
	}
	wanted := slices.DeleteFunc(m.withoutOffset(group, topic), func(tp kafka.TopicPartition) bool {
		_, known := q.empty[tp]
		return known
	})
	if wanted = m.assignedOf(group, topic, wanted); len(wanted) == 0 {
		q.answered = true
		return
	}
	q.asking = true
	m.askBounds(wanted, func(tx *coordinator.Tx, found map[kafka.TopicPartition]logs.Bounds) {
		q.addEmpty(found)
		q.asking, q.answered = false, len(found) == len(wanted)
		if q.committed {
			m.startQuiet(tx, group, topic, q)
		}
		if q.again && m.quiet[group][topic] == q {
			m.findQuiet(group, topic, q)
		}
		q.committed = q.committed && q.asking
	})
}

// withoutOffset returns the partitions of a topic in which a group has no offset, apart from those
// that are copied from another cluster.
func (m *Machine) withoutOffset(group, topic string) (all []kafka.TopicPartition) {
	topics := m.topics()
	id, _ := topics.ID(topic)
	for p := range topics.Partitions(topic) {
		tp := kafka.TopicPartition{Topic: id, Partition: p}
		if _, own := topics.Epochs(tp); own && m.offset(group, topic, p) == nil {
			all = append(all, tp)
		}
	}
	return all
}

func (q *quietTopic) addEmpty(found map[kafka.TopicPartition]logs.Bounds) {
	for tp, b := range found { // map order does not matter here
		if b.Start == b.End {
			put(&q.empty, tp, b.Start)
		}
	}
}

// assignedOf removes the partitions of a topic that no member has. A custom assignor may leave some
// to another group.
func (m *Machine) assignedOf(group, topic string, all []kafka.TopicPartition) []kafka.TopicPartition {
	if g := m.consumer(group); g != nil || len(all) == 0 {
		return slices.DeleteFunc(all, func(tp kafka.TopicPartition) bool { return g.free(tp, "") })
	}
	assigned := map[int32]bool{}
	for _, mb := range m.groupOf(group).view(m, time.Time{}).Members {
		for _, p := range mb.Partitions[topic] {
			assigned[p] = true
		}
	}
	return slices.DeleteFunc(all, func(tp kafka.TopicPartition) bool { return !assigned[tp.Partition] })
}

// committedIn is called for a valid commit with its error codes. The commit of a transaction leaves
// the start offsets to an operation of their own, because they must outlast its abort.
func (m *Machine) committedIn(tx *coordinator.Tx, r *Commit, codes [][]int16, transactional bool) {
	if r.Copied {
		return
	}
	group := r.Group
	for i := range r.Topics {
		topic := r.Topics[i].Name
		q := m.quietOf(group, topic)
		if q == nil || !slices.Contains(codes[i], 0) || !m.mayGrow(r.By) {
			continue
		}
		if !q.answered && !q.asking {
			m.findQuiet(group, topic, q)
		}
		q.committed = q.asking
		if !transactional {
			m.startQuiet(tx, group, topic, q)
		} else if len(q.empty) > 0 {
			key := coordinator.TimerKey{Kind: "quiet", A: group, B: topic}
			tx.After(key, 0, func(tx *coordinator.Tx) { m.startQuiet(tx, group, topic, q) })
		}
	}
}

// startQuiet gives the partitions that were empty their start offsets, unless they have an offset.
func (m *Machine) startQuiet(tx *coordinator.Tx, group, topic string, q *quietTopic) {
	if len(q.empty) == 0 || m.groupOf(group) == nil {
		return
	}
	id, _ := m.topics().ID(topic)
	for _, tp := range slices.SortedFunc(maps.Keys(q.empty), kafka.TopicPartition.Compare) {
		if m.unstable(group, topic, tp.Partition) { // the transaction may abort
			continue
		}
		if tp.Topic == id && m.offset(group, topic, tp.Partition) == nil {
			m.writeOffset(tx, group, topic, Position{tp, q.empty[tp]})
		}
		delete(q.empty, tp)
	}
}

// boundsFound is an operation that gets the bounds of logs.
type boundsFound = func(*coordinator.Tx, map[kafka.TopicPartition]logs.Bounds)

// askBounds asks the leaders for the bounds of their logs, and runs then. It does not block.
func (s *Service) askBounds(asker *Machine, wanted []kafka.TopicPartition, then boundsFound) {
	s.inform(asker, func(ctx context.Context) func(*coordinator.Tx) {
		found := s.opts.Logs.OfLogs(ctx, wanted)
		return func(tx *coordinator.Tx) { then(tx, found) }
	})
}
