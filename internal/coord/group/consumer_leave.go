package group

import (
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/coord/coordinator"
)

func revokeKey(group, member string) coordinator.TimerKey {
	return coordinator.TimerKey{Kind: "revoke", A: group, B: member}
}

// consumerLeave removes a member. A static member can leave temporarily: it keeps its assignment
// for the next process with its group.instance.id until the session expires.
func (m *Machine) consumerLeave(tx *coordinator.Tx, r *ConsumerHeartbeatRequest) (*kmsg.ConsumerGroupHeartbeatResponse, error) {
	g := m.consumers[r.Group]
	if g == nil {
		return nil, m.notConsumer(r.Group)
	}
	mb, err := g.find(r.MemberID, r.InstanceID)
	if err != nil {
		return nil, err
	}
	if r.MemberEpoch == epochStaticLeave {
		away := *mb
		away.epoch, away.pending = epochStaticLeave, nil
		away.assigned = assignedIn(0, mb.assigned.partitions()) // the member's successor starts at epoch 0 and must be able to commit
		g.put(&away)
		tx.Append(assignmentRecord(g.id, &away))
		tx.Cancel(revokeKey(g.id, mb.id))
	} else {
		m.fence(tx, g, []*consumerMember{mb}, "member left", "")
	}
	resp := kmsg.NewPtrConsumerGroupHeartbeatResponse()
	resp.MemberID, resp.MemberEpoch = &mb.id, r.MemberEpoch
	return resp, nil
}

// notConsumer returns the error for an ID that has no consumer group.
func (m *Machine) notConsumer(id string) *kafka.Error { return m.notOfType(id, consumerType) }

// fence removes members. If only members of the classic protocol remain, the group becomes a
// classic group.
func (m *Machine) fence(tx *coordinator.Tx, g *consumerGroup, removed []*consumerMember, cause, reason string) {
	if len(removed) == 0 {
		return
	}
	why := Rebalance{Cause: cause, Member: removed[0].id, Client: removed[0].client(), Reason: reason}
	m.logger.Debug("members removed", "group", g.id, "epoch", g.epoch, "member", removed[0].id, "members", len(removed), "cause", cause)
	if g.downgradable(removed) && m.downgrade(tx, g, removed, why) {
		return
	}
	for _, mb := range removed {
		m.forgetMember(tx, g, mb)
	}
	// Write the epoch first. If the records span several batches and a failover keeps only some,
	// the next coordinator must still compute a new target.
	m.raise(tx, g, why)
	for _, mb := range removed {
		tombstones(tx, g, mb)
		m.dropRegex(tx, g, mb.regex)
	}
	if len(g.members) == 0 {
		m.history.end(tx, g.id, g.epoch)
	}
}

// removeUnstorable removes a member whose target assignment is too large for a record, and returns
// the error for its client. For any other member it returns nil.
func (m *Machine) removeUnstorable(tx *coordinator.Tx, g *consumerGroup, mb *consumerMember, recordMax int) error {
	size := g.unstorable[mb.id]
	if size == 0 {
		return nil
	}
	m.fence(tx, g, []*consumerMember{mb}, "assignment is too large to store", "it exceeds max.message.bytes of __consumer_offsets")
	return kafka.ErrInvalidRequest.With("the assignment of member %s of group %s needs a record of %d bytes, the maximum is %d: subscribe to fewer topics, "+
		"or increase max.message.bytes of __consumer_offsets", mb.id, g.id, size, recordMax)
}

// removeMember removes a member from the state and from the log.
func (m *Machine) removeMember(tx *coordinator.Tx, g *consumerGroup, mb *consumerMember) {
	tombstones(tx, g, mb)
	m.forgetMember(tx, g, mb)
}

// tombstones removes a member from the log.
func tombstones(tx *coordinator.Tx, g *consumerGroup, mb *consumerMember) {
	tx.Append(tombstone(assignmentKind, g.id, mb.id))
	tx.Append(tombstone(targetKind, g.id, mb.id))
	tx.Append(tombstone(memberKind, g.id, mb.id))
}

// forgetMember removes a member and its timers from the state.
func (m *Machine) forgetMember(tx *coordinator.Tx, g *consumerGroup, mb *consumerMember) {
	cancelTimers(tx, g.id, mb.id)
	g.remove(mb.id)
}

func cancelTimers(tx *coordinator.Tx, group, member string) {
	tx.Cancel(sessionKey(group, member))
	tx.Cancel(revokeKey(group, member))
	tx.Cancel(rejoinKey(group, member))
	tx.Cancel(resyncKey(group, member))
}

// consumerSession restarts a member's session timeout.
func (m *Machine) consumerSession(tx *coordinator.Tx, g *consumerGroup, member string, timeout time.Duration) {
	m.fenceAfter(tx, sessionKey(g.id, member), g.id, member, timeout, "session expired", nil)
}

// watchRevocation sets the rebalance timeout for a member that has to revoke partitions.
func (m *Machine) watchRevocation(tx *coordinator.Tx, g *consumerGroup, before, after *consumerMember) {
	switch {
	case after.classic != nil, before.sameAssignment(after):
	case after.state != memberUnrevoked:
		tx.Cancel(revokeKey(g.id, after.id))
	default:
		epoch := after.epoch
		m.fenceAfter(tx, revokeKey(g.id, after.id), g.id, after.id, millis(after.rebalanceTimeout), "member did not revoke partitions in time",
			func(mb *consumerMember) bool { return mb.epoch == epoch })
	}
}

// fenceAfter removes a member after d. If still is not nil, it must return true at that time.
func (m *Machine) fenceAfter(tx *coordinator.Tx, key coordinator.TimerKey, group, member string, d time.Duration, why string,
	still func(*consumerMember) bool) {
	tx.After(key, d, func(tx *coordinator.Tx) {
		g := m.consumers[group]
		if g == nil || g.members[member] == nil || still != nil && !still(g.members[member]) {
			return
		}
		mb := g.members[member]
		m.logger.Info(why, "group", group, "groupEpoch", g.epoch, "member", member, "memberEpoch", mb.epoch, "client", mb.client(), "after", d)
		m.fence(tx, g, []*consumerMember{mb}, why, "")
	})
}

// loadConsumers starts the timers of all members after a replay and resolves inconsistencies of the
// log.
func (m *Machine) loadConsumers(tx *coordinator.Tx) {
	limits := m.limits()
	for _, id := range slices.Sorted(maps.Keys(m.consumers)) {
		g := m.consumers[id]
		if old := m.groups[id]; old != nil && len(old.members) == 0 {
			delete(m.groups, id) // the classic group was created only for the offsets
		} else if old != nil {
			m.logger.Info("log has both a classic and a consumer group, keeping the classic one", "group", id)
			g.tombstones(tx) // otherwise these records would reappear after an upgrade
			delete(m.consumers, id)
			continue
		}
		for _, tp := range g.indexOwners() {
			m.logger.Error("partition has two owners in the log", "group", id, "partition", tp.String())
		}
		g.stale = true
		session := limits.Consumer(id).SessionTimeout
		for _, member := range slices.Clone(g.order) {
			mb := g.members[member]
			if mb.classic != nil {
				m.consumerSession(tx, g, member, millis(mb.classic.sessionTimeout))
				continue
			}
			m.consumerSession(tx, g, member, session)
			m.watchRevocation(tx, g, &consumerMember{}, mb)
		}
	}
}
