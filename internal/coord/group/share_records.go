package group

import (
	"cmp"
	"fmt"

	"github.com/twmb/franz-go/pkg/kbin"

	"chronik/internal/base/kafka"
	"chronik/internal/coord/coordinator"
	"chronik/internal/coord/sharestore"
)

// The kinds of the records of share groups; see docs/internals/format/share-state.md. They are
// Kafka's; package sharestore adds two.
const (
	shareMemberKind      = 10
	shareEpochKind       = 11
	shareTargetEpochKind = 12
	shareTargetKind      = 13
	shareAssignmentKind  = 14
)

// tagHolds is an empty tagged field of the epoch's record, far from Kafka's numbers.
const tagHolds = 10_000

func (g *shareGroup) epochRecord() coordinator.Record {
	v := kbin.AppendInt64(kbin.AppendInt32(value(), g.epoch), g.hash)
	if g.holdsByDefault {
		return coordinator.Record{Key: kindKey(shareEpochKind, g.id), Value: tag(kbin.AppendUvarint(v, 1), tagHolds, nil)}
	}
	return coordinator.Record{Key: kindKey(shareEpochKind, g.id), Value: noTags(v)}
}

func (g *shareGroup) targetEpochRecord() coordinator.Record {
	return coordinator.Record{Key: kindKey(shareTargetEpochKind, g.id), Value: noTags(kbin.AppendInt32(value(), g.targetEpoch))}
}

func (g *shareGroup) memberRecord(mb *shareMember) coordinator.Record {
	v := kbin.AppendCompactNullableString(value(), mb.rack)
	v = kbin.AppendCompactString(v, mb.clientID)
	v = kbin.AppendCompactString(v, mb.clientHost)
	return coordinator.Record{Key: kindKey(shareMemberKind, g.id, mb.id), Value: noTags(appendStrings(v, mb.topics))}
}

func (g *shareGroup) targetRecord(mb *shareMember) coordinator.Record {
	return coordinator.Record{Key: kindKey(shareTargetKind, g.id, mb.id), Value: noTags(appendAssignment(value(), mb.target))}
}

func (g *shareGroup) assignmentRecord(mb *shareMember) coordinator.Record {
	v := kbin.AppendInt32(value(), mb.epoch)
	v = kbin.AppendInt32(v, mb.previousEpoch)
	v = kbin.AppendInt8(v, int8(memberStable))
	return coordinator.Record{Key: kindKey(shareAssignmentKind, g.id, mb.id), Value: noTags(appendAssignment(v, mb.assigned))}
}

// tombstones removes the group's own record last, so that no other record outlives the group.
func (g *shareGroup) tombstones(tx *coordinator.Tx) {
	for _, id := range g.states.Topics() {
		g.states.DropTopic(tx, id)
	}
	tx.Append(tombstone(shareTargetEpochKind, g.id))
	tx.Append(tombstone(shareEpochKind, g.id))
}

// shareKey is the key of a record without its group.
type shareKey struct {
	kind   int16
	member string
	kafka.TopicPartition
}

// replayShare applies a record of a share group. After compaction, the records of a group and of a
// member can be in any order.
func (m *Machine) replayShare(kind int16, rec coordinator.Replayed) error {
	f := fieldsOf(rec.Key[2:])
	group, key := f.String(), shareKey{kind: kind}
	switch kind {
	case shareMemberKind, shareTargetKind, shareAssignmentKind:
		key.member = f.String()
	case sharestore.TopicKind, sharestore.StateKind:
		key.TopicPartition = sharestore.ReadKey(kind, &f.Reader)
	}
	if err := f.done(); err != nil {
		return fmt.Errorf("key of kind %d: %w", kind, err)
	}
	if rec.Value == nil {
		if g, ok := m.others[group].(*shareGroup); ok && kind == shareEpochKind {
			delete(m.others, group)
		} else if ok {
			g.replayTombstone(key)
		}
		return nil
	}
	f = valueOf(rec.Value)
	g := replayedOther(m, group, newShareGroup)
	g.replayValue(key, f)
	f.tags(func(number uint32, _ *fields) {
		g.holdsByDefault = g.holdsByDefault || kind == shareEpochKind && number == tagHolds
	})
	if err := f.done(); err != nil {
		return fmt.Errorf("record of kind %d of share group %s: %w", kind, group, err)
	}
	return nil
}

func (g *shareGroup) replayValue(key shareKey, f *fields) {
	member := func() *shareMember {
		if g.members[key.member] == nil {
			g.members[key.member] = &shareMember{}
		}
		return g.members[key.member]
	}
	switch key.kind {
	case shareEpochKind:
		g.epoch, g.hash, g.holdsByDefault = f.Int32(), f.Int64(), false
	case shareTargetEpochKind:
		g.targetEpoch = f.Int32()
	case shareMemberKind:
		mb := member()
		mb.id, mb.rack, mb.clientID, mb.clientHost = key.member, f.CompactNullableString(), f.CompactString(), f.CompactString()
		mb.topics = sortedSet(f.strings())
	case shareTargetKind:
		member().target = f.assignment()
	case shareAssignmentKind:
		mb := member()
		mb.epoch, mb.previousEpoch, _, mb.assigned = f.Int32(), f.Int32(), f.Int8(), f.assignment()
	default:
		f.err = cmp.Or(f.err, g.states.Replay(key.kind, key.TopicPartition, &f.Reader))
	}
}

func (g *shareGroup) replayTombstone(key shareKey) {
	mb := g.members[key.member]
	switch {
	case key.kind == shareTargetEpochKind:
		g.targetEpoch = firstShareEpoch
	case key.kind == shareMemberKind:
		delete(g.members, key.member)
	case key.kind == shareTargetKind && mb != nil:
		mb.target = nil
	case key.kind == shareAssignmentKind && mb != nil:
		mb.epoch, mb.previousEpoch, mb.assigned = 0, 0, nil
	case key.kind >= sharestore.TopicKind:
		g.states.ReplayTombstone(key.kind, key.TopicPartition)
	}
}
