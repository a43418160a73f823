package group

import (
	"bytes"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/coord/coordinator"
)

func joinKey(group string) coordinator.TimerKey { return coordinator.TimerKey{Kind: "join", A: group} }

func syncKey(group string) coordinator.TimerKey { return coordinator.TimerKey{Kind: "sync", A: group} }

func millis(ms int32) time.Duration { return time.Duration(ms) * time.Millisecond }

// rebalanceOrComplete starts a rebalance, or completes the current one if all members have joined.
func (m *Machine) rebalanceOrComplete(tx *coordinator.Tx, g *classic, why Rebalance) {
	if g.state != PreparingRebalance {
		m.prepareRebalance(tx, g, why)
		return
	}
	m.history.begin(tx, g.id, g.generation, why)
	m.completeIfJoined(tx, g)
}

// completeIfJoined ends the join phase if all members have joined. The first rebalance of a group
// always lasts for its initial delay.
func (m *Machine) completeIfJoined(tx *coordinator.Tx, g *classic) {
	if g.state == PreparingRebalance && g.previous != Empty && g.allJoined() {
		m.completeJoin(tx, g)
	}
}

// prepareRebalance starts the join phase, in which every member has to join again.
func (m *Machine) prepareRebalance(tx *coordinator.Tx, g *classic, why Rebalance) {
	m.history.begin(tx, g.id, g.generation, why)
	if g.state == CompletingRebalance {
		m.resetAssignments(tx, g, kafka.ErrRebalanceInProgress)
	}
	clear(g.pendingSync)
	tx.Cancel(syncKey(g.id))
	g.endRollout(tx)
	initial := g.state == Empty
	g.transition(PreparingRebalance, tx.Millis())
	m.debug(g, "rebalance started", "cause", why.Cause, "member", why.Member)
	switch {
	case initial: // wait for more members of a new group
		delay := m.limits().InitialRebalanceDelay
		remaining := max(millis(g.rebalanceTimeout())-delay, 0)
		m.delayInitial(tx, g, delay, remaining)
	case g.allJoined():
		m.completeJoin(tx, g)
	default:
		m.completeLater(tx, g)
	}
}

func (m *Machine) delayInitial(tx *coordinator.Tx, g *classic, delay, remaining time.Duration) {
	tx.After(joinKey(g.id), delay, func(tx *coordinator.Tx) {
		if m.classics[g.id] != g || g.state != PreparingRebalance {
			return
		}
		if g.newMember && remaining > 0 {
			g.newMember = false
			m.delayInitial(tx, g, min(m.limits().InitialRebalanceDelay, remaining), max(remaining-delay, 0))
			return
		}
		m.completeJoin(tx, g)
	})
}

func (m *Machine) completeLater(tx *coordinator.Tx, g *classic) {
	tx.After(joinKey(g.id), millis(g.rebalanceTimeout()), func(tx *coordinator.Tx) {
		if m.classics[g.id] == g && g.state == PreparingRebalance {
			m.completeJoin(tx, g)
		}
	})
}

// completeJoin ends the join phase. It removes dynamic members that have not joined and starts a
// generation with the others.
func (m *Machine) completeJoin(tx *coordinator.Tx, g *classic) {
	tx.Cancel(joinKey(g.id))
	m.dropLate(tx, g, "member did not join again in time", func(mb *member) bool { return mb.join == nil && mb.instance == nil })
	if !g.electJoined() && len(g.members) > 0 {
		// Only static members are left and none has joined. They stay until their sessions expire.
		m.completeLater(tx, g)
		return
	}
	m.naming(tx, g.id, g.joiningTopics())
	g.nextGeneration(tx.Millis())
	if g.state == Empty {
		m.debug(g, "group is empty")
		m.history.end(tx, g.id, g.generation)
		tx.Append(groupRecord(g))
		return
	}
	m.debug(g, "new generation", "members", len(g.members), "leader", g.leader, "protocol", *g.protocol)
	for _, mb := range g.members {
		m.answerJoin(tx, g, mb, g.joined(mb, g.leader == mb.id))
		m.resetSession(tx, g, mb)
		mb.isNew = false
		put(&g.pendingSync, mb.id, struct{}{})
	}
	m.expectSync(tx, g)
}

// expectSync removes members that do not send SyncGroup within the rebalance timeout.
func (m *Machine) expectSync(tx *coordinator.Tx, g *classic) {
	generation := g.generation
	tx.After(syncKey(g.id), millis(g.rebalanceTimeout()), func(tx *coordinator.Tx) {
		if m.classics[g.id] != g || g.generation != generation || len(g.pendingSync) == 0 ||
			g.state != CompletingRebalance && g.state != Stable {
			return
		}
		m.dropLate(tx, g, "member did not sync in time", func(mb *member) bool {
			_, late := g.pendingSync[mb.id]
			return late
		})
		m.prepareRebalance(tx, g, Rebalance{})
	})
}

// dropLate removes the members that have missed a deadline of the rebalance.
func (m *Machine) dropLate(tx *coordinator.Tx, g *classic, what string, late func(*member) bool) {
	members := slices.DeleteFunc(slices.Clone(g.members), func(mb *member) bool { return !late(mb) })
	if len(members) == 0 {
		return
	}
	why := allCause(what, members)
	m.departing(tx, g.id, len(members), why)
	ids := make([]string, len(members))
	for i, mb := range members {
		ids[i] = mb.id
		m.drop(tx, g, mb.id)
	}
	m.history.begin(tx, g.id, g.generation, why)
	m.info(g, why.Cause, "members", ids)
}

// SyncRequest is a SyncGroup request.
type SyncRequest struct {
	*kmsg.SyncGroupRequest
	assignments map[string][]byte
}

// Prepare copies the assignments out of the request's frame. Only the first call has an effect, as
// the frame may be reused before a retry.
func (r *SyncRequest) Prepare() {
	if r.assignments != nil {
		return
	}
	r.assignments = make(map[string][]byte, len(r.GroupAssignment))
	for i := range r.GroupAssignment {
		r.assignments[r.GroupAssignment[i].MemberID] = bytes.Clone(r.GroupAssignment[i].MemberAssignment)
	}
	r.GroupAssignment = nil
}

func syncError(err *kafka.Error) *kmsg.SyncGroupResponse {
	resp := kmsg.NewPtrSyncGroupResponse()
	resp.ErrorCode, resp.MemberAssignment = err.Code, []byte{}
	return resp
}

// Sync answers p with the member's assignment once the leader has sent the assignments of the
// generation.
func (m *Machine) Sync(tx *coordinator.Tx, r *SyncRequest, p *SyncPromise) {
	if r.Version >= 5 && (r.ProtocolType == nil || r.Protocol == nil) { // required since version 5 (KIP-559)
		coordinator.Answer(tx, p, syncError(kafka.ErrInconsistentGroupProtocol))
		return
	}
	m.followPause(tx, r.Group)
	if c := m.consumer(r.Group); c != nil {
		m.answerSyncConsumer(tx, c, r, p)
		return
	}
	g := m.classics[r.Group]
	if err := g.validateSync(r); err != nil {
		coordinator.Answer(tx, p, syncError(err))
		return
	}
	mb := g.byID[r.MemberID]
	switch g.state {
	case PreparingRebalance:
		coordinator.Answer(tx, p, syncError(kafka.ErrRebalanceInProgress))
	case Stable:
		m.synced(tx, g, mb)
		coordinator.Answer(tx, p, m.handOut(g, mb))
	case CompletingRebalance:
		m.answerSync(tx, mb, syncError(kafka.ErrRebalanceInProgress))
		mb.sync = p
		m.synced(tx, g, mb)
		if g.leader == mb.id {
			m.assign(tx, g, r)
		}
	}
}

func (g *classic) validateSync(r *SyncRequest) *kafka.Error {
	if g == nil || g.state == Empty {
		return kafka.ErrUnknownMemberID
	}
	if err := g.validate(r.MemberID, r.InstanceID); err != nil {
		return err
	}
	switch {
	case !g.inGeneration(r.Generation):
		return kafka.ErrIllegalGeneration
	case r.Generation != g.generation: // the withheld partitions have changed since its JoinGroup
		return kafka.ErrRebalanceInProgress
	case r.ProtocolType != nil && g.protocolType != "" && *r.ProtocolType != g.protocolType,
		r.Protocol != nil && g.protocol != nil && *r.Protocol != *g.protocol:
		return kafka.ErrInconsistentGroupProtocol
	}
	return nil
}

// synced records that the member has sent its SyncGroup.
func (m *Machine) synced(tx *coordinator.Tx, g *classic, mb *member) {
	delete(g.pendingSync, mb.id)
	if len(g.pendingSync) == 0 {
		tx.Cancel(syncKey(g.id))
	}
}

// assign stores the leader's assignment. The group becomes stable at once, because answers wait for
// the commit of the record.
func (m *Machine) assign(tx *coordinator.Tx, g *classic, r *SyncRequest) {
	for _, mb := range g.members {
		mb.assignment = r.assignments[mb.id]
	}
	rec := groupRecord(g)
	if limit := m.limits().RecordMaxBytes; rec.Size() > limit {
		m.logger.Error("assignment rejected: group metadata too large, increase max.message.bytes of __consumer_offsets",
			"group", g.id, "bytes", rec.Size(), "recordBytesMax", limit, "members", len(g.members))
		m.resetAssignments(tx, g, kafka.ErrUnknownServerError)
		m.prepareRebalance(tx, g, Rebalance{Cause: "assignment could not be stored", Reason: "it exceeds max.message.bytes of __consumer_offsets"})
		return
	}
	tx.Append(rec)
	g.transition(Stable, tx.Millis())
	m.history.end(tx, g.id, g.generation)
	m.assigned(tx, g)
	for _, mb := range g.members {
		if mb.sync != nil {
			m.answerSync(tx, mb, m.handOut(g, mb))
			m.resetSession(tx, g, mb)
		}
	}
}

// handOut returns the answer with a member's assignment, which the caller must send.
func (m *Machine) handOut(g *classic, mb *member) *kmsg.SyncGroupResponse {
	g.assertAssigned(mb)
	mb.generation = g.generation
	mb.confirmed = false
	resp := kmsg.NewPtrSyncGroupResponse()
	resp.ProtocolType, resp.Protocol = &g.protocolType, g.protocol
	resp.MemberAssignment = m.withoutWithheld(g, mb)
	if resp.MemberAssignment == nil {
		resp.MemberAssignment = []byte{}
	}
	return resp
}

// answerSync answers the member's waiting SyncGroup; false if there is none.
func (m *Machine) answerSync(tx *coordinator.Tx, mb *member, resp *kmsg.SyncGroupResponse) bool {
	if mb.sync == nil {
		return false
	}
	coordinator.Answer(tx, mb.sync, resp)
	mb.sync = nil
	return true
}

// resetAssignments removes all assignments and answers the waiting SyncGroups with err.
func (m *Machine) resetAssignments(tx *coordinator.Tx, g *classic, err *kafka.Error) {
	for _, mb := range g.members {
		mb.assignment = nil
		if m.answerSync(tx, mb, syncError(err)) {
			m.resetSession(tx, g, mb)
		}
	}
}
