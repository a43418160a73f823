package group

import (
	"fmt"
	"slices"
	"time"

	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/coord/coordinator"
)

// A reset moves committed offsets of a group that may have members:
//
//  1. It withholds the partitions (withhold.go). Their owners commit, and forget their positions.
//  2. It waits for transactions with offsets there. The later record in the log wins, so writing
//     first could repeat the input of a transaction that then commits.
//  3. It checks the conditions of a skip, and writes the offsets together with its outcome.
//  4. It returns the partitions, unless the group is paused.
//
// The request is in the log from step 1 on, so the next coordinator continues it. The outcome stays
// there for a while, so that a caller who repeats the request does not replay twice.
//
// Commits are checked by generation, not by ownership. Suppose that a member has handed back a
// partition at offset 100 in generation 5, the reset writes 0, and a slow thread of the member then
// commits 100 once more. That commit is valid, but would undo the reset. So it is acknowledged and
// dropped, unless it has the generation that returned the partition. last_moves.go deals with
// clients that send it with that generation.

// Position is an offset in a partition.
type Position struct {
	Partition kafka.TopicPartition
	Offset    kafka.Offset
}

// Reset asks for new committed offsets.
type Reset struct {
	ID string     // chosen by the caller; a request with the same ID returns the state of the first
	To []Position // sorted by partition
	// Skip makes it the skip of the record before the only offset in To. Nothing changes if the
	// committed offset is below Lowest, or if it is past that record and above Highest. A client
	// may commit a record when it is polled, so a member can be stuck before the committed offset.
	Skip            bool
	Lowest, Highest kafka.Offset
	Force           bool // remove the members that do not respond
	// Timeout is the time after which the reset is cancelled. A new coordinator restarts it.
	Timeout time.Duration
	// AwaitSessions extends Timeout until the sessions of members that have died are over.
	AwaitSessions bool
}

// Outcome is how a reset has ended. The numbers are stored in the log.
type Outcome int8

// The outcomes. Only with ResetDone have the offsets been moved.
const (
	ResetWaits       Outcome = 0
	ResetDone        Outcome = 1
	ResetPast        Outcome = 2 // the group is past the record to skip
	ResetEarlier     Outcome = 3 // the group has not committed records before the one to skip
	ResetHeld        Outcome = 4 // members have not handed back the partitions in time
	ResetTransaction Outcome = 5 // a transaction with offsets in the partitions has stayed open
	ResetRefused     Outcome = 6 // see ResetState.Reason
)

// ResetState is the progress or the outcome of a reset.
type ResetState struct {
	Outcome Outcome
	Reason  string
	To      []Position // Reset.To
	// Before has the committed offsets that the reset found at its end, in the same order.
	Before  []Position
	Holders []Holder // the members that the reset waits for, or was waiting for at its end
	Fenced  []Holder // the members that it has removed
}

type reset struct {
	Reset
	state ResetState
	since time.Time // when it began or ended, or the coordinator loaded it
	// extended ends the wait for members that have died; see AwaitSessions. It is not stored.
	extended time.Time
}

// waits reports whether a reset is in progress. r may be nil.
func (r *reset) waits() bool { return r != nil && r.state.Outcome == ResetWaits }

// left returns the time until the reset is cancelled.
func (r *reset) left(now time.Time) time.Duration {
	return max(r.Timeout-now.Sub(r.since), r.extended.Sub(now), 0)
}

func (r *reset) moves(tp kafka.TopicPartition) bool {
	_, found := slices.BinarySearchFunc(r.To, tp, func(p Position, tp kafka.TopicPartition) int {
		return p.Partition.Compare(tp)
	})
	return found
}

// moved is a partition whose offset a reset has written, while older commits are still valid.
type moved struct {
	since   int32        // the generation or epoch that returns the partition; 0 while it is withheld
	skipped kafka.Offset // the offset after a skipped record; NoOffset after any other reset
}

const (
	// outcomeKept is how long a caller can ask for the outcome of a reset.
	outcomeKept = 10 * time.Minute
	// Patience is the least time that a member has to respond before Reset.Force removes it: the
	// longest heartbeat interval that suits the clients' default session timeout.
	Patience = 15 * time.Second
)

func (m *Machine) beginReset(tx *coordinator.Tx, w *withholding, r *Reset) {
	w.reset = &reset{Reset: *r, since: tx.Now}
	w.changed = true
	if !w.paused {
		m.reassign(tx, w, "offsets are being reset")
	}
	m.advanceReset(tx, w)
}

// advanceReset ends a waiting reset if it can, or must.
func (m *Machine) advanceReset(tx *coordinator.Tx, w *withholding) {
	r := w.reset
	holders := m.holders(w, r.moves)
	waited := tx.Now.Sub(r.since)
	verdict := m.verdictOnSkip(w)
	if r.AwaitSessions {
		m.awaitSessions(tx, w)
	}
	switch r.state.Reason = m.obstacle(tx, w); {
	case r.state.Reason != "":
		m.endReset(tx, w, ResetRefused)
	case verdict == ResetPast:
		m.endReset(tx, w, ResetPast)
	case len(holders) == 0 && !m.inTransaction(w):
		m.endReset(tx, w, verdict)
	case r.Force && waited >= m.patience(w.group) && slices.ContainsFunc(holders, Holder.silent):
		if verdict != ResetDone { // a member that is removed commits nothing more
			m.endReset(tx, w, verdict)
			return
		}
		m.fence(tx, w, lists.Filter(holders, Holder.silent))
	case r.left(tx.Now) > 0, r.Force && waited < m.patience(w.group)+time.Second:
	case verdict != ResetDone:
		m.endReset(tx, w, verdict)
	case len(holders) > 0:
		m.endReset(tx, w, ResetHeld)
	default:
		m.endReset(tx, w, ResetTransaction)
	}
}

// awaitSessions extends a reset for each member that has fallen silent before the timeout. Such a
// member keeps its partitions, and holds up a rebalance, until its session expires. Its successor
// then has to confirm its assignment.
func (m *Machine) awaitSessions(tx *coordinator.Tx, w *withholding) {
	var ids []string
	switch g := m.groupOf(w.group).(type) {
	case *classic:
		for _, mb := range g.members {
			if mb.join == nil && mb.sync == nil {
				ids = append(ids, mb.id)
			}
		}
	case *consumerGroup:
		ids = g.order
	}
	r, patience := w.reset, m.patience(w.group)
	for _, id := range ids {
		heard, expires, ok := tx.Timer(sessionKey(w.group, id))
		died := ok && tx.Now.Sub(heard) >= patience*2/3 && heard.Sub(r.since) < r.Timeout
		if end := expires.Add(patience); died && end.After(r.extended) {
			r.extended = end
		}
	}
}

func (h Holder) silent() bool { return !h.responded }

func (m *Machine) patience(group string) time.Duration {
	if m.consumer(group) != nil {
		return max(Patience, 2*m.limits().Consumer(group).HeartbeatInterval)
	}
	return Patience
}

// obstacle returns why a reset cannot continue; "" if it can.
func (m *Machine) obstacle(tx *coordinator.Tx, w *withholding) string {
	topics := m.topics()
	for _, to := range w.reset.To {
		closes := func(c *Closing) bool { return c.Topic == to.Partition.Topic && c.until.After(tx.Now) }
		if _, exists := topics.ByID(to.Partition.Topic); !exists || slices.ContainsFunc(m.closing, closes) {
			return "one of the topics is being deleted"
		}
	}
	if isIdle(m.groupOf(w.group)) {
		return ""
	}
	return m.unfit(w.group)
}

// verdictOnSkip returns the outcome that the committed offset allows; ResetDone for other resets.
func (m *Machine) verdictOnSkip(w *withholding) Outcome {
	r := w.reset
	if !r.Skip {
		return ResetDone
	}
	switch at, _ := m.committedAt(w.group, r.To[0].Partition); {
	case at >= r.To[0].Offset && at > r.Highest:
		return ResetPast
	case max(at, 0) < r.Lowest:
		return ResetEarlier
	}
	return ResetDone
}

// inTransaction reports whether an open transaction has an offset in a partition of the reset.
func (m *Machine) inTransaction(w *withholding) bool {
	topics := m.topics()
	return slices.ContainsFunc(w.reset.To, func(to Position) bool {
		name, _ := topics.ByID(to.Partition.Topic)
		return m.unstable(w.group, name, to.Partition.Partition)
	})
}

// fence removes members as an expired session does, so that they join again as new members.
func (m *Machine) fence(tx *coordinator.Tx, w *withholding, silent []Holder) {
	w.reset.state.Fenced = append(w.reset.state.Fenced, silent...)
	w.changed = true
	m.removeByForce(tx, w.group, lists.Map(silent, func(h Holder) string { return h.ID }))
}

func (m *Machine) removeByForce(tx *coordinator.Tx, group string, ids []string) {
	const cause = "member was removed by a forced reset"
	m.logger.Info(cause, "group", group, "members", ids)
	if c := m.consumer(group); c != nil {
		m.removeMembers(tx, c, ids, cause, "")
		return
	}
	g := m.classics[group]
	m.ledger.touch(g.id)
	why := allCause(cause, lists.Map(ids, func(id string) *member { return g.byID[id] }))
	m.departing(tx, g.id, len(ids), why)
	for _, id := range ids {
		m.drop(tx, g, id)
	}
	m.afterRemoval(tx, g, why)
}

func (m *Machine) endReset(tx *coordinator.Tx, w *withholding, outcome Outcome) {
	r := w.reset
	r.state.Holders = m.holders(w, r.moves)
	r.state.Outcome = outcome
	r.since = tx.Now
	w.changed = true
	topics := m.topics()
	var starts []Position
	for _, to := range r.To {
		before, had := m.committedAt(w.group, to.Partition)
		r.state.Before = append(r.state.Before, Position{to.Partition, before})
		switch {
		case outcome == ResetDone && r.Skip:
			put(&w.moved, to.Partition, moved{skipped: to.Offset})
		case outcome == ResetDone:
			put(&w.moved, to.Partition, moved{skipped: kafka.NoOffset})
		// An owner may have handed the partition back, and must not start by auto.offset.reset.
		case !had && r.Skip:
			starts = append(starts, Position{to.Partition, to.Offset - 1})
		case !had:
			starts = append(starts, to)
		}
		if outcome == ResetDone {
			m.writeReset(tx, w.group, topicName(topics, to.Partition.Topic), to)
		}
	}
	if m.unfit(w.group) == "" { // otherwise nothing was withheld
		m.addStarts(tx, w, starts)
	}
	m.logger.Info("reset of offsets ended", "group", w.group, "moved", outcome == ResetDone,
		"partitions", len(r.state.Before))
	recalls := outcome == ResetDone && len(r.state.Fenced) > 0 && m.classics[w.group] != nil
	if recalls {
		for _, to := range r.To {
			w.addRecall(tx.Now, to.Partition)
		}
		w.recall.removal = &removal{}
	} else if !w.paused {
		m.reassign(tx, w, resetEndedCause)
	}
	if outcome == ResetDone {
		w.noteMoves(tx.Now)
		m.addToTimeline(tx, w.group, m.describeReset(r))
	}
}

const resetEndedCause = "reset of offsets has ended"

// addToTimeline announces a change of a group's offsets, once it is committed.
func (m *Machine) addToTimeline(tx *coordinator.Tx, group, what string) {
	if m.announce != nil {
		tx.OnCommit(func() { m.announce(group, what) })
	}
}

func (m *Machine) describeReset(r *reset) string {
	first := r.To[0]
	name := topicName(m.topics(), first.Partition.Topic)
	if r.Skip {
		return fmt.Sprintf("an operator skipped %s/%d@%d", name, first.Partition.Partition, first.Offset-1)
	}
	what := fmt.Sprintf("an operator reset %s/%d to offset %d", name, first.Partition.Partition, first.Offset)
	if len(r.To) > 1 {
		what += ", and " + human.Count(int64(len(r.To)-1), "other partition")
	}
	return what
}

// undone returns the reset that an offset in a commit would undo if it were from before the reset.
func (m *Machine) undone(r *Commit, t *CommitTopic, index int) (kafka.TopicPartition, moved, bool) {
	w := m.withheld[r.Group]
	if w == nil || len(w.moved) == 0 {
		return kafka.TopicPartition{}, moved{}, false
	}
	p, tp := &t.Partitions[index], m.partitionOf(t, index)
	mv, isMoved := w.moved[tp]
	// A commit beyond a skipped record stays: without it, later records would be repeated.
	return tp, mv, isMoved && (mv.skipped == kafka.NoOffset || kafka.Offset(p.Offset) < mv.skipped)
}

func (m *Machine) partitionOf(t *CommitTopic, index int) kafka.TopicPartition {
	tp := kafka.TopicPartition{Topic: t.ID, Partition: t.Partitions[index].Partition}
	if tp.Topic.IsZero() {
		tp.Topic, _ = m.topics().ID(t.Name)
	}
	return tp
}

// outdated reports whether a member commits an offset that it has read before a reset.
func (m *Machine) outdated(r *Commit, t *CommitTopic, index int) bool {
	tp, mv, undoes := m.undone(r, t, index)
	if !undoes || r.MemberID == "" {
		return false
	}
	if g := m.classics[r.Group]; g != nil {
		_, syncing := g.pendingSync[r.MemberID]
		if syncing && !slices.Contains(m.reportedBy(g, g.byID[r.MemberID]), tp) {
			return true // it knows the generation, but does not have the partition yet
		}
	}
	return mv.since == 0 || r.Generation < mv.since
}

// checkMemberless refuses a transactional commit that names no member, until a member has a moved
// partition again. It may be of any age, and the error makes its producer abort.
func (m *Machine) checkMemberless(r *Commit) error {
	if r.MemberID != "" || m.withheld[r.Group] == nil || isIdle(m.groupOf(r.Group)) {
		return nil
	}
	for i := range r.Topics {
		for j := range r.Topics[i].Partitions {
			if tp, mv, undoes := m.undone(r, &r.Topics[i], j); undoes && !m.returned(r.Group, tp, mv) {
				return kafka.ErrIllegalGeneration.With("the offset of group %s in %s-%d was reset",
					r.Group, r.Topics[i].Name, tp.Partition)
			}
		}
	}
	return nil
}

// returned reports whether a member has been given a partition since it was moved.
func (m *Machine) returned(group string, tp kafka.TopicPartition, mv moved) bool {
	if mv.since == 0 {
		return false
	}
	if g := m.consumer(group); g != nil {
		return !g.free(tp, "")
	}
	g := m.classics[group]
	return g == nil || slices.ContainsFunc(g.members, func(mb *member) bool {
		return mb.generation >= mv.since && slices.Contains(m.assignedTo(mb), tp)
	})
}
