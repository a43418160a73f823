package group

import (
	"cmp"
	"slices"

	"github.com/twmb/franz-go/pkg/kbin"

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

var shareKinds = protocolKinds{shareEpochKind, shareTargetEpochKind, [...]int16{shareAssignmentKind, shareTargetKind, shareMemberKind}, firstShareEpoch}

// tagHolds is an empty tagged field of the epoch's record, far from Kafka's numbers.
const tagHolds = 10_000

func (g *shareGroup) epochRecord() coordinator.Record {
	v := kbin.AppendInt64(kbin.AppendInt32(value(), g.epoch), g.hash)
	if g.holdsByDefault {
		return coordinator.Record{Key: kindKey(shareEpochKind, g.id), Value: tag(kbin.AppendUvarint(v, 1), tagHolds, nil)}
	}
	return coordinator.Record{Key: kindKey(shareEpochKind, g.id), Value: noTags(v)}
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

func (g *shareGroup) replay(key recordKey, f *fields) {
	if slices.Contains(shareKinds.member[:], key.kind) && g.members[key.name] == nil {
		g.setMember(key.name, &shareMember{})
	}
	switch mb := g.members[key.name]; key.kind {
	case shareEpochKind:
		g.epoch, g.hash, g.holdsByDefault = f.Int32(), f.Int64(), false
	case shareMemberKind:
		mb.id, mb.rack, mb.clientID, mb.clientHost = key.name, f.CompactNullableString(), f.CompactString(), f.CompactString()
		mb.topics = sortedSet(f.strings())
	case shareTargetKind:
		mb.target = f.assignment()
	case shareAssignmentKind:
		mb.epoch, mb.previousEpoch, _, mb.assigned = f.Int32(), f.Int32(), f.Int8(), f.assignment()
	default:
		f.err = cmp.Or(f.err, g.states.Replay(key.kind, key.partition, &f.Reader))
	}
	f.tags(func(number uint32, _ *fields) {
		g.holdsByDefault = g.holdsByDefault || key.kind == shareEpochKind && number == tagHolds
	})
}

func (g *shareGroup) replayTombstone(key recordKey) {
	switch mb := g.members[key.name]; {
	case key.kind == sharestore.TopicKind, key.kind == sharestore.StateKind:
		g.states.ReplayTombstone(key.kind, key.partition)
	case key.kind == shareMemberKind:
		g.remove(key.name)
	case key.kind == shareTargetKind && mb != nil:
		mb.target = nil
	case key.kind == shareAssignmentKind && mb != nil:
		mb.epoch, mb.previousEpoch, mb.assigned = 0, 0, nil
	}
}
