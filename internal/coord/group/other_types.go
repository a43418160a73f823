package group

import (
	"maps"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/coord/coordinator"
)

// otherGroup is a group of a type that does not migrate while it has members: a share group or a
// streams group.
type otherGroup interface {
	anyGroup
	summary() summary
	// view returns the group with its members, without offsets and history.
	view(topics Topics) View
	// loaded starts the timers after a replay. It returns false if the replayed records were only
	// remnants of a removed group that compaction has left.
	loaded(m *Machine, tx *coordinator.Tx) bool
	// topicsChanged reports topics that were created, extended or deleted; nil stands for all.
	topicsChanged(names []string)
	// tombstones removes a group without members from the log, and cancels its timers.
	tombstones(tx *coordinator.Tx)
}

// summary has the fields of an otherGroup that group listings show.
type summary struct {
	groupType string // also the protocol type
	state     string
	assignor  string
	epoch     int32
	members   int
}

// committer is an otherGroup with committed offsets. While it has no members, a JoinGroup replaces
// it by a classic group.
type committer interface {
	otherGroup
	// validateCommit checks the member of an OffsetCommit or TxnOffsetCommit.
	validateCommit(m *Machine, r *Commit) error
	// validateFetch checks the member that an OffsetFetch names.
	validateFetch(memberID *string, memberEpoch int32) error
	// subscribed returns the topics for which subscribesTo is true.
	subscribed() []string
}

// replayedOther returns the group that a replayed record belongs to, and creates it if necessary.
// It drops any group of another type with this ID: that group must have been removed earlier, even
// if compaction has left some of its records.
func replayedOther[G otherGroup](m *Machine, id string, create func(id string) G) G {
	g, ok := m.others[id].(G)
	if !ok {
		g = create(id)
		m.others[id] = g
		delete(m.consumers, id)
	}
	return g
}

func (m *Machine) loadOthers(tx *coordinator.Tx) {
	for _, id := range slices.Sorted(maps.Keys(m.others)) {
		if m.others[id].loaded(m, tx) {
			delete(m.groups, id) // the classic group was created only for the offsets
		} else {
			delete(m.others, id)
		}
	}
}

// removeOther removes a group without members. Its offsets stay.
func (m *Machine) removeOther(tx *coordinator.Tx, id string) {
	m.others[id].tombstones(tx)
	delete(m.others, id)
	m.history.forget(id)
}

// deleteOther removes an empty group with its offsets.
func (m *Machine) deleteOther(tx *coordinator.Tx, id string) error {
	if n := m.others[id].summary().members; n > 0 {
		return kafka.ErrNonEmptyGroup.With("group %s has %d members", id, n)
	}
	m.deleteOffsets(tx, id, func(string, *committed) bool { return true })
	m.removeOther(tx, id)
	return nil
}

// yieldToClassic removes an empty streams group so that a classic group can take its ID. It returns
// false if a share or streams group keeps the ID.
func (m *Machine) yieldToClassic(tx *coordinator.Tx, r *JoinRequest) bool {
	g, ok := m.others[r.Group].(committer)
	if !ok || g.summary().members > 0 {
		return m.others[r.Group] == nil
	}
	if r.MemberID == "" { // otherwise the member is unknown
		m.removeOther(tx, r.Group)
	}
	return true
}

// checkHasOffsets returns GROUP_ID_NOT_FOUND for a group of a type without committed offsets.
func (m *Machine) checkHasOffsets(id string) error {
	if _, ok := m.others[id].(committer); !ok && m.others[id] != nil {
		return m.notConsumer(id)
	}
	return nil
}

// validateMemberCommit checks who commits offsets of a group with member epochs. ok is false for a
// classic or an unknown group.
func (m *Machine) validateMemberCommit(r *Commit) (ok bool, err error) {
	if g := m.consumers[r.Group]; g != nil {
		return true, m.validateConsumerCommit(g, r)
	}
	if g, ok := m.others[r.Group].(committer); ok {
		return true, g.validateCommit(m, r)
	}
	return false, nil
}

// notOfType returns the error for an ID that has no group of the type.
func (m *Machine) notOfType(id, groupType string) *kafka.Error {
	if m.groupOf(id) != nil {
		return kafka.ErrGroupIDNotFound.With("Group %s is not a %s group.", id, groupType)
	}
	return kafka.ErrGroupIDNotFound.With("Group %s not found.", id)
}
