package group

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/coord/coordinator"
)

// consumerLeave removes a member. A static member can leave temporarily: it keeps its assignment
// for the next process with its group.instance.id until the session expires.
func (m *Machine) consumerLeave(tx *coordinator.Tx, r *ConsumerHeartbeatRequest) (*kmsg.ConsumerGroupHeartbeatResponse, error) {
	g := m.consumer(r.Group)
	if g == nil {
		return nil, m.notOfType(r.Group, consumerType)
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
		m.removeMembers(tx, g, []string{mb.id}, "member left", "")
	}
	resp := kmsg.NewPtrConsumerGroupHeartbeatResponse()
	resp.MemberID, resp.MemberEpoch = &mb.id, r.MemberEpoch
	return resp, nil
}

// removeUnstorable removes a member whose target assignment is too large for a record, and returns
// the error for its client. For any other member it returns nil.
func (m *Machine) removeUnstorable(tx *coordinator.Tx, g *consumerGroup, mb *consumerMember, recordMax int) error {
	size := g.unstorable[mb.id]
	if size == 0 {
		return nil
	}
	m.removeMembers(tx, g, []string{mb.id}, "assignment is too large to store", "it exceeds max.message.bytes of __consumer_offsets")
	return kafka.ErrInvalidRequest.With("the assignment of member %s of group %s needs a record of %d bytes, the maximum is %d: subscribe to fewer topics, "+
		"or increase max.message.bytes of __consumer_offsets", mb.id, g.id, size, recordMax)
}

// watchRevocation sets the rebalance timeout for a member that has to revoke partitions.
func (m *Machine) watchRevocation(tx *coordinator.Tx, g *consumerGroup, before, after *consumerMember) {
	switch {
	case after.classic != nil, before.sameAssignment(after):
	case after.state != memberUnrevoked:
		tx.Cancel(revokeKey(g.id, after.id))
	default:
		m.removeAfter(tx, g, revokeKey(g.id, after.id), millis(after.rebalanceTimeout), "member did not revoke partitions in time",
			func() bool { return g.members[after.id].epoch == after.epoch })
	}
}
