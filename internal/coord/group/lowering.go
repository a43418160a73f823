package group

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	logs "chronik/internal/cluster/bounds"
	"chronik/internal/coord/coordinator"
)

// A leader whose log has lost records uses their offsets again. Suppose that a group commits 50 in
// leader epoch 3, and that an unclean election begins epoch 5 at offset 30. The group would skip
// the new records 30 to 49. So each offset stores the partition's leader epoch as of its commit.
// After an election that may have lost records, the coordinator asks the leader where that epoch
// ends, lowers the offset to 30, and makes the owner hand the partition back. A commit of 50 in
// epoch 5 stays. The epoch that clients send cannot serve for this, because many send none.
//
// A member whose position has a leader epoch finds offset 30 by itself (KIP-320), so its commits of
// new records stay even before it has handed the partition back. One whose position has none, as
// after a reset, reads on at 50, and then sends the new epoch too. The epoch of the group's last
// offset from before the loss tells the two apart.
//
// A check writes nothing unless it lowers an offset, so the next coordinator simply repeats it.
//
// Kafka accepts an offset beyond the log, which then looks like one whose records are lost. It
// stays if the coordinator could see that at the commit, and after any election from the ISR.

// neverInLog is committed.asOf of an offset that was beyond the log when it was committed.
const neverInLog kafka.LeaderEpoch = -2

// Epochs are the leader epochs of a partition that decide whether to check an offset.
type Epochs struct {
	Current kafka.LeaderEpoch
	// Doubtful is the last epoch that may have begun with a log that lacks records; negative or 0
	// if there is none.
	Doubtful kafka.LeaderEpoch
	Led      bool // the partition has a leader
}

// checks is the state of the checks of a machine's offsets.
type checks struct {
	// replaced has the offsets that a commit has replaced before their check. A member that has
	// not noticed the loss would otherwise hide it with its next commit.
	replaced map[groupPartition]committed
	asking   bool          // leaders are being asked
	again    bool          // and more may have become due since
	wait     time.Duration // before the last check that was repeated
}

var checksKey = coordinator.TimerKey{Kind: "checks"}

// The wait after a leader has not answered doubles, because each check visits all offsets.
const (
	checkWaitMin = 50 * time.Millisecond
	checkWaitMax = 5 * time.Second
)

// epochsOf returns the partition of an offset with its epochs; false if it is never checked.
func (m *Machine) epochsOf(topics Topics, topic string, c *committed) (kafka.TopicPartition, Epochs, bool) {
	id, _ := topics.ID(topic)
	tp := kafka.TopicPartition{Topic: id, Partition: c.partition}
	epochs, ok := topics.Epochs(tp)
	return tp, epochs, ok && c.isOf(id)
}

// isDue reports whether the offset may refer to records that the partition has lost.
func (c *committed) isDue(e Epochs) bool { return c.offset > 0 && c.asOf >= 0 && c.asOf < e.Doubtful }

// date sets the leader epoch as of which a new offset is valid.
func (m *Machine) date(limits *Limits, topic string, c *committed) (e Epochs, ok bool) {
	c.asOf = kafka.NoLeaderEpoch
	if !limits.Lowers {
		return e, false
	}
	tp, e, ok := m.epochsOf(m.topics(), topic, c)
	switch {
	case !ok:
	case limits.Beyond != nil && limits.Beyond(tp, c.offset):
		c.asOf = neverInLog
	default:
		c.asOf = e.Current
	}
	return e, ok
}

// dateCommit is date for an offset in a commit. It also keeps what the check of the offset before
// it needs.
func (m *Machine) dateCommit(tx *coordinator.Tx, limits *Limits, r *Commit, topic string, c *committed) {
	e, ok := m.date(limits, topic, c)
	old := m.offset(r.Group, topic, c.partition)
	if !ok || old == nil || !old.isOf(c.topicID) && !c.topicID.IsZero() {
		return
	}
	at := groupPartition{r.Group, topicPartition{topic, c.partition}}
	readSince := c.leaderEpoch >= e.Doubtful // its last record is in the present log
	c.lowered = old.lowered && readSince
	beforeLoss, kept := m.checks.replaced[at]
	if !kept {
		beforeLoss = *old
	}
	switch {
	case readSince && beforeLoss.leaderEpoch >= 0,
		r.MemberID == "" && c.offset != old.offset: // an operator has chosen it, for example
		delete(m.checks.replaced, at)
	case old.isDue(e) && !kept:
		put(&m.checks.replaced, at, *old)
		m.checkSoon(tx)
	}
}

// checkCommitted is called for the offsets of a transaction that ends, which may have been open
// during an election.
func (m *Machine) checkCommitted(tx *coordinator.Tx, offsets map[groupPartition]committed) {
	topics := m.topics()
	for at, c := range offsets { // map order does not matter here
		if _, e, ok := m.epochsOf(topics, at.topic, &c); ok && c.isDue(e) {
			m.checkSoon(tx)
			return
		}
	}
}

// checkSoon schedules the check of all offsets that are due.
func (m *Machine) checkSoon(tx *coordinator.Tx) {
	switch {
	case m.askEpochEnds == nil || !m.limits().Lowers:
	case m.checks.asking:
		m.checks.again = true
	default:
		m.checks.wait = 0
		tx.After(checksKey, 0, m.check)
	}
}

// eachDue visits the offsets that are due, in no order, with the query that decides about them.
func (m *Machine) eachDue(visit func(at groupPartition, c *committed, q logs.EpochQuery)) {
	topics := m.topics()
	look := func(at groupPartition, c *committed) (due bool) {
		tp, e, ok := m.epochsOf(topics, at.topic, c)
		if ok && c.asOf == kafka.NoLeaderEpoch { // an earlier release has stored it, or it is a copy
			c.asOf = e.Current
		}
		due = ok && c.isDue(e)
		if due && e.Led {
			visit(at, c, logs.EpochQuery{ID: tp, Earlier: c.asOf, Current: e.Current})
		}
		return due
	}
	for at, c := range m.checks.replaced { // map order does not matter here
		if !look(at, &c) {
			delete(m.checks.replaced, at)
		}
	}
	for group, o := range m.offsets { // map order does not matter here
		for topic, c := range o.all() {
			look(groupPartition{group, topicPartition{topic, c.partition}}, c)
		}
	}
}

// check asks the leaders about the offsets that are due. A partition without a leader waits for
// the next election.
func (m *Machine) check(*coordinator.Tx) {
	queries := map[logs.EpochQuery]struct{}{}
	m.eachDue(func(_ groupPartition, _ *committed, q logs.EpochQuery) { queries[q] = struct{}{} })
	if len(queries) > 0 {
		m.checks.asking = true
		m.askEpochEnds(slices.Collect(maps.Keys(queries)))
	}
}

// lowering is an offset that has to be lowered.
type lowering struct {
	Position
	topic    string
	hadEpoch bool // its owner can notice the loss
}

// checked applies the leaders' answers.
func (m *Machine) checked(tx *coordinator.Tx, ends map[logs.EpochQuery]kafka.Offset) {
	byGroup, unanswered := map[string][]lowering{}, false
	m.eachDue(func(at groupPartition, c *committed, q logs.EpochQuery) {
		switch end, answered := ends[q]; {
		case !answered:
			unanswered = true
		case c.offset > end:
			byGroup[at.group] = append(byGroup[at.group], lowering{Position{q.ID, end}, at.topic, c.leaderEpoch >= 0})
		case c == m.offset(at.group, at.topic, at.partition):
			c.asOf = q.Current
		default:
			delete(m.checks.replaced, at)
		}
	})
	more := m.checks.again
	for _, group := range slices.Sorted(maps.Keys(byGroup)) {
		if tx.Appended() >= stepRecords {
			more = true
			break
		}
		m.lower(tx, group, byGroup[group])
	}
	m.checks.asking, m.checks.again = false, false
	if more {
		m.checkSoon(tx)
	} else if unanswered {
		m.checks.wait = min(max(2*m.checks.wait, checkWaitMin), checkWaitMax)
		tx.After(checksKey, m.checks.wait, m.check)
	}
}

// lower moves a group's offsets back to where the histories of their partitions part.
func (m *Machine) lower(tx *coordinator.Tx, group string, all []lowering) {
	slices.SortFunc(all, func(a, b lowering) int {
		return cmp.Or(cmp.Compare(a.topic, b.topic), a.Partition.Compare(b.Partition), cmp.Compare(a.Offset, b.Offset))
	})
	var done []lowering
	var places []string
	for _, l := range all {
		delete(m.checks.replaced, groupPartition{group, topicPartition{l.topic, l.Partition.Partition}})
		from, has := m.committedAt(group, l.Partition)
		if !has || from <= l.Offset {
			continue
		}
		m.writeOffset(tx, group, l.topic, l.Position)
		m.offset(group, l.topic, l.Partition.Partition).lowered = l.hadEpoch
		done = append(done, l)
		place := fmt.Sprintf("%s/%d from offset %d to %d", l.topic, l.Partition.Partition, from, l.Offset)
		places = append(places, place)
	}
	if len(done) == 0 {
		return
	}
	what := "the log has lost records, so the coordinator lowered " + human.List(places, 3)
	tx.OnCommit(func() { m.logger.Warn("lowered offsets of a group", "group", group, "cause", what) })
	m.lowered(tx, group, lists.Map(done, func(l lowering) kafka.TopicPartition { return l.Partition }), what)
}

// askEpochEnds asks the leaders, and passes their answers to Machine.checked. It does not block.
func (s *Service) askEpochEnds(asker *Machine, queries []logs.EpochQuery) {
	s.inform(asker, func(ctx context.Context) func(*coordinator.Tx) {
		ends := s.opts.Logs.EpochEnds(ctx, queries)
		return func(tx *coordinator.Tx) { asker.checked(tx, ends) }
	})
}

// inform runs find beside a machine's shard, and then the operation that find returns. It drops
// the operation if the shard has another machine by then, which asks for itself.
func (s *Service) inform(asker *Machine, find func(context.Context) func(*coordinator.Tx)) {
	s.running.Go(func(ctx context.Context) {
		op := find(ctx)
		s.runtime.WaitServing(ctx, asker.shard)
		s.runtime.Notify(asker.shard, func(m *Machine, tx *coordinator.Tx) {
			if m == asker {
				op(tx)
			}
		}, func() {})
	})
}
