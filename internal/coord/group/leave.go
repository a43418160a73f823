package group

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/coord/coordinator"
)

// The causes of the rebalances that follow the usual ways out of a group.
const (
	causeLeft    = "member left"
	causeRemoved = "member was removed by an administrator"
	causeExpired = "session expired"
)

// resetSession restarts a member's session timeout.
func (m *Machine) resetSession(tx *coordinator.Tx, g *classic, mb *member) {
	m.session(tx, g, mb.id, millis(mb.sessionTimeout))
}

func (m *Machine) session(tx *coordinator.Tx, g *classic, id string, d time.Duration) {
	tx.After(sessionKey(g.id, id), d, func(tx *coordinator.Tx) { m.expireSession(tx, g, id) })
}

// Heartbeat extends a member's session. It returns REBALANCE_IN_PROGRESS if the member has to join
// again.
func (m *Machine) Heartbeat(tx *coordinator.Tx, r *kmsg.HeartbeatRequest) error {
	m.followPause(tx, r.Group)
	if c := m.consumer(r.Group); c != nil {
		return m.heartbeatConsumer(tx, c, r)
	}
	g := m.classics[r.Group]
	if g == nil {
		return kafka.ErrUnknownMemberID.With("group %s does not exist", r.Group)
	}
	if err := g.validate(r.MemberID, r.InstanceID); err != nil {
		m.toldOfRemoval(g.id, r.MemberID)
		return err
	}
	if !g.inGeneration(r.Generation) {
		return kafka.ErrIllegalGeneration.With("group %s is in generation %d", g.id, g.generation)
	}
	mb := g.byID[r.MemberID]
	m.resetSession(tx, g, mb)
	if g.state == PreparingRebalance || g.state == Stable && m.mustCatchUp(g, mb, r.Generation) {
		return kafka.ErrRebalanceInProgress
	}
	mb.confirmed = true
	return nil
}

func (m *Machine) expireSession(tx *coordinator.Tx, g *classic, id string) {
	m.ledger.touch(g.id)
	if m.classics[g.id] != g {
		return
	}
	if _, pending := g.pendingJoin[id]; pending {
		g.remove(id)
		m.afterRemoval(tx, g, Rebalance{})
		return
	}
	mb := g.byID[id]
	if mb == nil || mb.heartbeatSatisfied() {
		return
	}
	m.info(g, "member session expired", "member", id)
	why := mb.causes(causeExpired, "no heartbeat for "+millis(mb.sessionTimeout).String())
	m.departing(tx, g.id, 1, why)
	m.drop(tx, g, id)
	m.afterRemoval(tx, g, why)
}

// Leave removes members from a group. Administrators name a static member by its group.instance.id
// alone.
func (m *Machine) Leave(tx *coordinator.Tx, r *kmsg.LeaveGroupRequest) ([]kmsg.LeaveGroupResponseMember, error) {
	g := m.classics[r.Group]
	leaving := r.Members
	if r.Version < 3 {
		one := kmsg.NewLeaveGroupRequestMember()
		one.MemberID = r.MemberID
		leaving = []kmsg.LeaveGroupRequestMember{one}
	}
	if c := m.consumer(r.Group); c != nil {
		return m.leaveConsumer(tx, c, leaving), nil
	}
	rows, left := make([]kmsg.LeaveGroupResponseMember, 0, len(leaving)), false
	for i := range leaving {
		row := kmsg.NewLeaveGroupResponseMember()
		row.MemberID, row.InstanceID = leaving[i].MemberID, leaving[i].InstanceID
		if err := m.leave(tx, g, &leaving[i]); err != nil {
			row.ErrorCode = err.Code
		} else {
			left = true
		}
		rows = append(rows, row)
	}
	if !left {
		return rows, nil
	}
	switch g.state {
	case Stable, CompletingRebalance:
		m.prepareRebalance(tx, g, Rebalance{})
	case PreparingRebalance:
		m.completeIfJoined(tx, g)
	}
	return rows, nil
}

func (m *Machine) leave(tx *coordinator.Tx, g *classic, r *kmsg.LeaveGroupRequestMember) *kafka.Error {
	if g == nil {
		return kafka.ErrUnknownMemberID
	}
	id := r.MemberID
	if id == "" {
		if r.InstanceID == nil {
			return kafka.ErrUnknownMemberID
		}
		current, ok := g.static[*r.InstanceID]
		if !ok {
			return kafka.ErrUnknownMemberID
		}
		id = current
	} else if _, pending := g.pendingJoin[id]; !pending {
		if err := g.validate(id, r.InstanceID); err != nil {
			return err
		}
	}
	reason := kafka.OrEmpty(r.Reason)
	m.debug(g, "member left", "member", id, "reason", reason)
	if mb := g.byID[id]; mb != nil {
		why := mb.causes(causeLeft, reason)
		if r.MemberID == "" {
			why.Cause = causeRemoved
		}
		m.departing(tx, g.id, 1, why)
		m.history.begin(tx, g.id, g.generation, why)
	}
	m.drop(tx, g, id)
	return nil
}

// drop removes a member, cancels its session and answers its waiting requests.
func (m *Machine) drop(tx *coordinator.Tx, g *classic, id string) {
	if mb := g.byID[id]; mb != nil {
		// UNKNOWN_MEMBER_ID makes a live client join as a new member.
		m.answerJoin(tx, g, mb, joinError("", kafka.ErrUnknownMemberID))
		m.answerSync(tx, mb, syncError(kafka.ErrUnknownMemberID))
	}
	tx.Cancel(sessionKey(g.id, id))
	g.remove(id)
}

// afterRemoval rebalances the group after the removal of a member. why has no cause if the member
// had not joined yet.
func (m *Machine) afterRemoval(tx *coordinator.Tx, g *classic, why Rebalance) {
	switch {
	case g.state == PreparingRebalance:
		m.history.begin(tx, g.id, g.generation, why)
		if g.allJoined() {
			m.completeJoin(tx, g)
		}
	case why.Cause != "" && (g.state == Stable || g.state == CompletingRebalance):
		m.prepareRebalance(tx, g, why)
	}
}
