package group

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/coord/coordinator"
)

// Generations (reset.go) do not stop every old commit. kafka-go and aiokafka hand a partition back
// and get it again in the background, while the application is busy with a record. Suppose that
// this record has offset 1, and the group is moved to 102. The application then commits 2, and its
// client sends that with the newest generation.
//
// After a move forward, such a commit shows by its offset, because a member that continues at 102
// commits nothing lower. So the members that held the partition cannot commit below the target for
// a while. After a replay, old and new commits look alike, and all of them count.

// lateCommitsMax is how long after a move forward late commits are dropped. It is twice the
// default of max.poll.interval.ms.
const lateCommitsMax = 10 * time.Minute

// Sequel is what the members have committed since a move.
type Sequel int8

// The sequels.
const (
	// SequelNone means that the committed offset is still the target of the move.
	SequelNone Sequel = iota
	// SequelContinued means that a member has committed another offset.
	SequelContinued
	// SequelJumped means that the first commit after a replay was not below the offset before it.
	// The member was fast, or has not continued at the target.
	SequelJumped
)

// LastMove is the last reset or skip in a partition. It is known for lateCommitsMax, and after a
// skip or a replay also for as long as the group stays at the target.
type LastMove struct {
	Partition kafka.TopicPartition
	From, To  kafka.Offset // From is NoOffset if the partition had no offset
	Skip      bool
	Time      time.Time

	// The remaining fields are not stored.

	Sequel      Sequel
	Dropped     int          // the number of late commits
	LastDropped kafka.Offset // the offset of the last one
}

// Forward reports whether the move has given up the record before its target.
func (lm *LastMove) Forward() bool { return lm.Skip || lm.To > lm.From }

// Replays reports whether the move has lowered the offset for records to be read again.
func (lm *LastMove) Replays() bool { return !lm.Skip && lm.To < lm.From }

func (lm *LastMove) dropsLateCommits(now time.Time) bool {
	return lm.Forward() && now.Sub(lm.Time) < lateCommitsMax
}

// partitionsByMember has sorted partitions by member ID.
type partitionsByMember map[string][]kafka.TopicPartition

func (p *partitionsByMember) add(member string, partitions []kafka.TopicPartition) {
	if len(partitions) == 0 {
		return
	}
	all := slices.Concat((*p)[member], partitions)
	slices.SortFunc(all, kafka.TopicPartition.Compare)
	if *p == nil {
		*p = partitionsByMember{}
	}
	(*p)[member] = slices.Compact(all)
}

func (p partitionsByMember) has(member string, tp kafka.TopicPartition) bool {
	_, found := slices.BinarySearchFunc(p[member], tp, kafka.TopicPartition.Compare)
	return found
}

// keep removes all other partitions, and the members that have none left.
func (p partitionsByMember) keep(wanted func(member string, tp kafka.TopicPartition) bool) {
	for member := range p { // map order does not matter here
		p[member] = lists.Filter(p[member], func(tp kafka.TopicPartition) bool { return wanted(member, tp) })
		if len(p[member]) == 0 {
			delete(p, member)
		}
	}
}

// noteOwners remembers which members the withheld partitions are taken from. By the time of a move,
// a rebalance may have assigned them to others.
func (m *Machine) noteOwners(w *withholding) {
	if !w.active() {
		return
	}
	switch g := m.groupOf(w.group).(type) {
	case *classic:
		for _, mb := range g.members {
			w.owners.add(mb.id, lists.Filter(m.mayOwn(g, mb), w.withholds))
		}
	case *consumerGroup:
		for _, id := range g.order {
			owned := g.members[id].mayOwn()
			for tp := range assignedIn(0, g.targets[id]).all {
				owned = append(owned, tp)
			}
			w.owners.add(id, lists.Filter(owned, w.withholds))
		}
	}
}

// noteMoves remembers a reset that has just moved its offsets.
func (w *withholding) noteMoves(now time.Time) {
	r := w.reset
	repeated := map[kafka.TopicPartition]bool{}
	for i, to := range r.To {
		lm := &LastMove{Partition: to.Partition, From: r.state.Before[i].Offset, To: to.Offset, Skip: r.Skip, Time: now}
		if old := w.lastMoves[to.Partition]; old != nil && old.To == lm.To && lm.From == lm.To {
			lm.From = old.From
			lm.Skip = lm.Skip || old.Skip
			repeated[to.Partition] = true
		}
		put(&w.lastMoves, to.Partition, lm)
	}
	w.late.keep(func(_ string, tp kafka.TopicPartition) bool { return !r.moves(tp) || repeated[tp] })
	forward := func(tp kafka.TopicPartition) bool { return r.moves(tp) && w.lastMoves[tp].Forward() }
	for member, partitions := range w.owners { // map order does not matter here
		w.late.add(member, lists.Filter(partitions, forward))
	}
}

// forgetMove is called when anything but a reset or a member has set the offset of a partition.
func (w *withholding) forgetMove(tp kafka.TopicPartition) {
	if w.lastMoves[tp] != nil {
		delete(w.lastMoves, tp)
		w.changed = true
	}
}

// loadMoves finds out again what is not stored about the last moves.
func (m *Machine) loadMoves(tx *coordinator.Tx, w *withholding) {
	if r := w.reset; w.lastMoves == nil && r != nil && r.state.Outcome == ResetDone && !m.limits().LastingMoves {
		w.noteMoves(tx.Now)
	}
	for tp, lm := range w.lastMoves { // map order does not matter here
		if at, _ := m.committedAt(w.group, tp); at != lm.To {
			lm.Sequel = SequelContinued
		}
	}
	m.noteOwners(w)
}

// reviewMoves forgets what has no effect any more.
func (m *Machine) reviewMoves(tx *coordinator.Tx, w *withholding) {
	m.announceDrops(tx, w)
	for tp, lm := range w.lastMoves { // map order does not matter here
		at, _ := m.committedAt(w.group, tp)
		stands := lm.Sequel == SequelNone && at == lm.To && (lm.Skip || lm.Replays())
		if !stands && tx.Now.Sub(lm.Time) >= lateCommitsMax {
			w.forgetMove(tp)
		}
	}
	w.late.keep(func(member string, tp kafka.TopicPartition) bool {
		lm := w.lastMoves[tp]
		return lm != nil && lm.dropsLateCommits(tx.Now) && m.isMember(w.group, member)
	})
	if w.active() {
		gone := func(member string, _ []kafka.TopicPartition) bool { return !m.isMember(w.group, member) }
		maps.DeleteFunc(w.owners, gone)
	} else {
		w.owners = nil
	}
}

func (m *Machine) isMember(group, id string) bool {
	if g := m.consumer(group); g != nil {
		return g.members[id] != nil
	}
	return m.classics[group] != nil && m.classics[group].byID[id] != nil
}

// dropsCommit reports whether an offset in a valid commit would undo a reset. It also notes what
// the commit says about the last move.
func (m *Machine) dropsCommit(tx *coordinator.Tx, r *Commit, t *CommitTopic, index int) bool {
	w := m.withheld[r.Group]
	if w == nil {
		return false
	}
	tp, offset := m.partitionOf(t, index), kafka.Offset(t.Partitions[index].Offset)
	lm := w.lastMoves[tp]
	// A negative offset is no record's: KafkaJS commits one to get past OFFSET_OUT_OF_RANGE.
	below := lm != nil && 0 <= offset && offset < lm.To
	switch {
	case below && lm.dropsLateCommits(tx.Now) && w.late.has(r.MemberID, tp):
		lm.Dropped++
		lm.LastDropped = offset
		m.noteDrop(tx, w, r.MemberID, lm)
		return true
	case m.outdated(r, t, index):
		return true
	case lm == nil, offset == lm.To:
	case r.MemberID == "" && isIdle(m.groupOf(r.Group)): // a reset of the stopped group
		w.forgetMove(tp)
	case lm.Sequel == SequelNone && lm.Replays() && offset >= lm.From:
		lm.Sequel = SequelJumped
	case lm.Sequel == SequelNone:
		lm.Sequel = SequelContinued
	}
	return false
}

// drops are the late commits that the timeline does not show yet.
type drops struct {
	count     int
	last      string    // describes the last one
	announced time.Time // when the timeline got its last entry
}

// dropsEvery limits the entries in the timeline, because a member that keeps its own offsets can
// commit late many times a second.
const dropsEvery = time.Minute

func (m *Machine) noteDrop(tx *coordinator.Tx, w *withholding, member string, lm *LastMove) {
	w.drops.count++
	w.drops.last = fmt.Sprintf("offset %d in %s/%d, below the new offset %d, from member %.100q",
		lm.LastDropped, topicName(m.topics(), lm.Partition.Topic), lm.Partition.Partition, lm.To, member)
	m.announceDrops(tx, w)
}

func (m *Machine) announceDrops(tx *coordinator.Tx, w *withholding) {
	d := &w.drops
	if d.count == 0 || tx.Now.Sub(d.announced) < dropsEvery {
		return
	}
	what := "dropped a late commit: " + d.last
	if d.count > 1 {
		what = fmt.Sprintf("dropped %s; the last: %s", human.Count(d.count, "late commit"), d.last)
	}
	m.addToTimeline(tx, w.group, what)
	*d = drops{announced: tx.Now}
}

// lastMovesOf returns the last moves of a group, sorted by partition.
func (m *Machine) lastMovesOf(group string) []LastMove {
	w := m.withheld[group]
	if w == nil {
		return nil
	}
	return lists.Map(sortedPartitions(w.lastMoves), func(tp kafka.TopicPartition) LastMove { return *w.lastMoves[tp] })
}
