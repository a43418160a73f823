package group

import (
	"slices"

	"chronik/internal/base/budget"
	"chronik/internal/base/kafka"
	"chronik/internal/base/memory"
)

// Groups, members, offsets and the states of share groups have one budget. When it is used up, only
// new groups are refused. An existing group may belong to a running application, whose consumers
// must be able to restart and to commit further partitions. Only well beyond the budget do the
// offsets of existing groups stop growing, first for the application that has filled it.

func newBudget(limit memory.Limit) *budget.Budget {
	return budget.New(budget.Kind{
		Name: "groups", Noun: "groups and their offsets",
		Remedy: "reuse group IDs, and remove unused groups with `chronik group delete` (docs/reference/client-state.md)",
	}, budget.Share(limit, 4))
}

// Budget returns the node's budget for groups.
func (s *Service) Budget() *budget.Budget { return s.budget }

// Estimates of the heap that each thing takes, without the texts that clients choose.
const (
	groupBytes          = 440
	heartbeatGroupBytes = 300 // in addition to groupBytes
	subtopologyBytes    = 2 << 10
	memberBytes         = 2 << 10
	topicBytes          = 48 // for each topic in which a group has offsets
	offsetBytes         = 96
	shareStateBytes     = 400
)

// sizeOf returns the number of a group's offsets, and the estimated size of the whole group.
func (m *Machine) sizeOf(id string) (offsets int, bytes int64) {
	size := groupBytes + len(id)
	if o := m.offsets[id]; o != nil {
		offsets = int(o.count)
		size += len(o.topics)*topicBytes + offsets*offsetBytes + int(o.metadataBytes)
	}
	if m.groups[id] != nil {
		size += heartbeatGroupBytes
	}
	switch g := m.groups[id].(type) {
	case *shareGroup:
		offsets = g.states.Len()
		size += offsets * (shareStateBytes + len(id))
	case *streamsGroup:
		if g.topology != nil {
			size += len(g.topology.Subtopologies) * subtopologyBytes
		}
	}
	return offsets, int64(size) + m.membersSize(id)
}

func (m *Machine) membersSize(id string) int64 {
	if g := m.groups[id]; g != nil {
		return int64(len(g.base().order)) * memberBytes
	}
	if g := m.classics[id]; g != nil {
		return int64(len(g.members)+len(g.pendingJoin))*memberBytes + g.metadataBytes
	}
	return 0
}

// The overdrafts, in percent of the budget, at which even applications that did not fill the budget
// are refused.
const (
	groupsMargin  = 10 // for new groups
	offsetsMargin = 50 // for further offsets in existing groups
)

// creatorPercent is how much of the budget an application must have asked for to get no margin for
// new groups. Health names it from the same amount on.
const creatorPercent = 1

// admitGroup returns an error if a client's request would create a group that does not fit. by is
// zero for restores and links, which are never refused.
func (m *Machine) admitGroup(id string, by budget.Client) error {
	if by == (budget.Client{}) || m.groupOf(id) != nil {
		return nil
	}
	b := m.ledger.budget
	b.Note(by, int64(groupBytes+len(id)))
	filledIt := b.Used() >= b.Limit() && b.HasCreated(by, creatorPercent)
	if filledIt || m.ledger.overdraft.reaches(b, groupsMargin) {
		return kafka.ErrGroupMaxSizeReached.With("cannot create group %s: %v", id, b.Refuse(by))
	}
	return nil
}

// From growthPercent of the budget on, an application that has itself asked for culpritPercent adds
// no offsets. The second condition spares the running applications of a node that starts above it.
const (
	growthPercent  = 125
	culpritPercent = 10
)

// mayGrow reports whether a client may add offsets, or make their metadata longer.
func (m *Machine) mayGrow(by budget.Client) bool {
	b := m.ledger.budget
	if b == nil || by == (budget.Client{}) {
		return true
	}
	filledIt := b.Used() >= b.Percent(growthPercent) && b.HasCreated(by, culpritPercent)
	return !filledIt && !m.ledger.overdraft.reaches(b, offsetsMargin)
}

// growthOf returns the bytes by which an offset would enlarge its group.
func (m *Machine) growthOf(group, topic string, c *committed) int64 {
	if old := m.offset(group, topic, c.partition); old != nil {
		return int64(len(c.metadata) - len(old.metadata))
	}
	return int64(offsetBytes + len(c.metadata))
}

// admitShareTopics returns an error if a share group would begin to read topics whose states do not
// fit. The limits are those for offsets.
func (m *Machine) admitShareTopics(id string, names []string, by budget.Client) error {
	g, exists := m.groups[id].(*shareGroup)
	topics := m.topics()
	var growth int64
	for _, name := range names {
		if topic, _ := topics.ID(name); !exists || !g.states.Reads(topic) {
			growth += int64(topics.Partitions(name)) * int64(shareStateBytes+len(id))
		}
	}
	if growth == 0 || by == (budget.Client{}) {
		return nil
	}
	m.ledger.budget.Note(by, growth)
	if m.mayGrow(by) {
		return nil
	}
	return m.refuseShareTopics(id, by)
}

func (m *Machine) refuseShareTopics(id string, by budget.Client) error {
	return kafka.ErrGroupMaxSizeReached.With("share group %s cannot read further topics: %v", id, m.ledger.budget.Refuse(by))
}

// admitMember is admitGroup for a new member. It also stops an application that leaks consumers,
// once the budget is used up and the members of its group take a quarter of it, or those of all
// groups half of it. Abandoned groups alone therefore never keep a consumer from restarting.
func (m *Machine) admitMember(id string, by budget.Client) error {
	b := m.ledger.budget
	if m.membersSize(id) < b.Limit()/4 && m.ledger.memberBytes.Load() < b.Limit()/2 {
		// The member is not noted as growth, because it usually replaces one that has stopped.
		return m.admitGroup(id, by)
	}
	if err := b.Admit(by, memberBytes); err != nil {
		return kafka.ErrGroupMaxSizeReached.With("group %s or its coordinator has too many members; close unused consumers: %v", id, err)
	}
	return nil
}

// admitJoin calls admitMember unless the client is a member already, or replaces a static one.
func (m *Machine) admitJoin(id, member string, instance *string, by budget.Client) error {
	known := false
	if g := m.groups[id]; g != nil {
		_, known = slices.BinarySearch(g.base().order, member)
	}
	var static map[string]string
	if g := m.classics[id]; g != nil {
		static = g.static
	} else if g := m.consumer(id); g != nil {
		static = g.static
	}
	if known || instance != nil && static[*instance] != "" {
		return nil
	}
	return m.admitMember(id, by)
}
