package group

import (
	"bytes"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/twmb/franz-go/pkg/kbin"

	"chronik/internal/base/kafka"
	"chronik/internal/coord/coordinator"
	"chronik/internal/coord/group/assign"
	"chronik/internal/coord/share"
)

// The kinds of the records of share groups; see docs/internals/format/share-state.md. The first
// five are Kafka's.
const (
	shareMemberKind      = 10
	shareEpochKind       = 11
	shareTargetEpochKind = 12
	shareTargetKind      = 13
	shareAssignmentKind  = 14
	shareTopicKind       = 10_000
	shareStateKind       = 10_001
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

func (g *shareGroup) topicKey(id kafka.TopicID) []byte {
	return kbin.AppendUuid(kindKey(shareTopicKind, g.id), id)
}

func (g *shareGroup) topicRecord(id kafka.TopicID) coordinator.Record {
	return coordinator.Record{Key: g.topicKey(id), Value: noTags(kbin.AppendInt32(value(), g.topics[id].firstAdded))}
}

func (g *shareGroup) stateKey(tp kafka.TopicPartition) []byte {
	return appendPartition(kindKey(shareStateKind, g.id), tp)
}

func appendPartition(b []byte, tp kafka.TopicPartition) []byte {
	return kbin.AppendInt32(kbin.AppendUuid(b, tp.Topic), tp.Partition)
}

func (f *fields) partition() kafka.TopicPartition {
	return kafka.TopicPartition{Topic: f.Uuid(), Partition: f.Int32()}
}

// stateOverhead is the maximum size of a state's record value without the encoded state, in bytes.
const stateOverhead = 37

// store sets the encoded state, which it copies, and writes the record.
func (s *shareState) store(tx *coordinator.Tx, encoded []byte) {
	v := make([]byte, 2, stateOverhead+len(encoded)) // version 0
	v = kbin.AppendInt64(v, int64(s.id))
	v = kbin.AppendInt64(v, int64(s.sequence))
	v = kbin.AppendInt32(v, int32(s.leaderEpoch))
	v = kbin.AppendInt64(v, s.written)
	v = kbin.AppendInt8(v, int8(s.origin))
	v = kbin.AppendCompactBytes(v, encoded)
	s.encoded = v[len(v)-len(encoded):]
	tx.Append(coordinator.Record{Key: s.key, Value: noTags(v)})
}

// encodedState reads a share.State, and returns its encoding if that is valid.
func (f *fields) encodedState() []byte {
	b := f.CompactBytes()
	if f.err == nil {
		_, f.err = share.DecodeState(b)
	}
	return b
}

// tombstones removes the group's own record last, so that no other record outlives the group.
func (g *shareGroup) tombstones(tx *coordinator.Tx) {
	for _, id := range g.topicIDs() {
		g.dropTopic(tx, id)
	}
	tx.Append(tombstone(shareTargetEpochKind, g.id))
	tx.Append(tombstone(shareEpochKind, g.id))
}

func (g *shareGroup) topicIDs() []kafka.TopicID {
	return slices.SortedFunc(maps.Keys(g.topics), assign.Compare)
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
	case shareTopicKind:
		key.Topic = f.Uuid()
	case shareStateKind:
		key.TopicPartition = f.partition()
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
	topic := func() *shareTopic {
		if g.topics[key.Topic] == nil {
			g.topics[key.Topic] = newShareTopic(math.MaxInt32)
		}
		return g.topics[key.Topic]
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
	case shareTopicKind:
		topic().firstAdded = f.Int32()
	case shareStateKind:
		s := g.ensureState(topic(), key.TopicPartition)
		s.id, s.sequence, s.leaderEpoch = uint64(f.Int64()), uint64(f.Int64()), kafka.LeaderEpoch(f.Int32())
		s.written, s.origin, s.encoded = f.Int64(), stateOrigin(f.Int8()), bytes.Clone(f.encodedState())
	}
}

func (g *shareGroup) replayTombstone(key shareKey) {
	mb, t := g.members[key.member], g.topics[key.Topic]
	switch {
	case key.kind == shareTargetEpochKind:
		g.targetEpoch = firstShareEpoch
	case key.kind == shareMemberKind:
		delete(g.members, key.member)
	case key.kind == shareTargetKind && mb != nil:
		mb.target = nil
	case key.kind == shareAssignmentKind && mb != nil:
		mb.epoch, mb.previousEpoch, mb.assigned = 0, 0, nil
	case key.kind == shareTopicKind:
		delete(g.topics, key.Topic)
	case key.kind == shareStateKind && t != nil:
		delete(t.states, key.Partition)
	}
}
