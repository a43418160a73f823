package group

import (
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kbin"

	"chronik/internal/base/kafka"
	"chronik/internal/coord/coordinator"
	"chronik/internal/coord/group/assign"
)

// The kinds of the records of consumer groups are the versions of their keys. Their values have
// version 0, in Kafka's flexible encoding; see docs/internals/format/consumer-offsets.md.
const (
	epochKind             = 3
	partitionMetadataKind = 4 // written by Kafka up to 4.0
	memberKind            = 5
	targetEpochKind       = 6
	targetKind            = 7
	assignmentKind        = 8
	regexKind             = 16
)

var consumerKinds = protocolKinds{epochKind, targetEpochKind, [...]int16{assignmentKind, targetKind, memberKind}, -1}

func kindKey(kind int16, names ...string) []byte {
	key := kbin.AppendInt16(nil, kind)
	for _, name := range names {
		key = kbin.AppendString(key, name)
	}
	return key
}

func tombstone(kind int16, names ...string) coordinator.Record {
	return coordinator.Record{Key: kindKey(kind, names...)}
}

// value returns the start of a value of version 0.
func value() []byte { return kbin.AppendInt16(nil, 0) }

func noTags(b []byte) []byte { return append(b, 0) }

// tag appends a tagged field: number, size and content.
func tag(b []byte, number uint32, content []byte) []byte {
	b = kbin.AppendUvarint(b, number)
	b = kbin.AppendUvarint(b, uint32(len(content)))
	return append(b, content...)
}

// tagMetadataHash is a tagged field of ConsumerGroupMetadataValue (KIP-1101).
const tagMetadataHash = 0

// epochRecord has the group epoch and the hash of the subscribed topics.
func epochRecord(g *consumerGroup) coordinator.Record {
	v := kbin.AppendInt32(value(), g.epoch)
	if g.hash == 0 {
		return coordinator.Record{Key: kindKey(epochKind, g.id), Value: noTags(v)}
	}
	v = tag(kbin.AppendUvarint(v, 1), tagMetadataHash, kbin.AppendInt64(nil, g.hash))
	return coordinator.Record{Key: kindKey(epochKind, g.id), Value: v}
}

// tagClassic is a tagged field of ConsumerGroupMemberMetadataValue.
const tagClassic = 0

// memberRecord has a member's fields apart from its assignment.
func memberRecord(group string, mb *consumerMember) coordinator.Record {
	v := kbin.AppendCompactNullableString(value(), mb.instance)
	v = kbin.AppendCompactNullableString(v, mb.rack)
	v = kbin.AppendCompactString(v, mb.clientID)
	v = kbin.AppendCompactString(v, mb.clientHost)
	v = appendStrings(v, mb.topics)
	v = kbin.AppendCompactNullableString(v, &mb.regex)
	v = kbin.AppendInt32(v, mb.rebalanceTimeout)
	v = kbin.AppendCompactNullableString(v, mb.assignor)
	if mb.classic == nil {
		return coordinator.Record{Key: kindKey(memberKind, group, mb.id), Value: noTags(v)}
	}
	c := kbin.AppendUvarint(nil, 1) // a nullable struct that is not null
	c = kbin.AppendInt32(c, mb.classic.sessionTimeout)
	c = kbin.AppendCompactArrayLen(c, len(mb.classic.protocols))
	for _, p := range mb.classic.protocols {
		c = noTags(kbin.AppendCompactBytes(kbin.AppendCompactString(c, p.name), p.metadata))
	}
	v = tag(kbin.AppendUvarint(v, 1), tagClassic, noTags(c))
	return coordinator.Record{Key: kindKey(memberKind, group, mb.id), Value: v}
}

func appendStrings(b []byte, list []string) []byte {
	b = kbin.AppendCompactArrayLen(b, len(list))
	for _, s := range list {
		b = kbin.AppendCompactString(b, s)
	}
	return b
}

func appendInts(b []byte, list []int32) []byte {
	b = kbin.AppendCompactArrayLen(b, len(list))
	for _, i := range list {
		b = kbin.AppendInt32(b, i)
	}
	return b
}

// targetRecord has a member's part of the target assignment.
func targetRecord(group, member string, a assign.Assignment) coordinator.Record {
	return coordinator.Record{Key: kindKey(targetKind, group, member), Value: noTags(appendAssignment(value(), a))}
}

func appendAssignment(v []byte, a assign.Assignment) []byte {
	v = kbin.AppendCompactArrayLen(v, len(a))
	for i := range a {
		v = noTags(appendInts(kbin.AppendUuid(v, a[i].Topic), a[i].Partitions))
	}
	return v
}

// tagEpochs is a tagged field of the partitions in ConsumerGroupCurrentMemberAssignmentValue
// (KIP-1251).
const tagEpochs = 0

// assignmentRecord has a member's epoch, its assigned partitions and the partitions that the member
// must revoke.
func assignmentRecord(group string, mb *consumerMember) coordinator.Record {
	v := kbin.AppendInt32(value(), mb.epoch)
	v = kbin.AppendInt32(v, mb.previousEpoch)
	v = kbin.AppendInt8(v, int8(mb.state))
	v = appendEpochAssignment(v, mb.assigned)
	v = appendEpochAssignment(v, mb.pending)
	return coordinator.Record{Key: kindKey(assignmentKind, group, mb.id), Value: noTags(v)}
}

func appendEpochAssignment(v []byte, h epochAssignment) []byte {
	v = kbin.AppendCompactArrayLen(v, len(h))
	for i := range h {
		v = appendInts(kbin.AppendUuid(v, h[i].topic), h[i].partitions)
		v = tag(kbin.AppendUvarint(v, 1), tagEpochs, appendInts(nil, h[i].epochs))
	}
	return v
}

// assignmentBytesMax returns an upper bound of the size of a member's records while it moves
// towards the target assignment a. A topic is in the assignmentRecord twice while the member
// revokes some of its partitions.
func assignmentBytesMax(group, member string, a assign.Assignment) int {
	const (
		fields    = 64      // fixed fields of key and value, without the names
		topic     = 16 + 17 // the ID, three lengths and the tags
		partition = 4 + 4   // with its epoch
	)
	n := fields + len(group) + len(member)
	for i := range a {
		n += min(len(a[i].Partitions), 2)*topic + len(a[i].Partitions)*partition
	}
	return n
}

// regexRecord has the topics that match a regular expression.
func regexRecord(group, pattern string, r resolvedRegex) coordinator.Record {
	v := appendStrings(value(), r.topics)
	v = kbin.AppendInt64(v, r.version)
	v = kbin.AppendInt64(v, r.time)
	return coordinator.Record{Key: kindKey(regexKind, group, pattern), Value: noTags(v)}
}

// records writes all records of a group that replaces a classic group.
func (g *consumerGroup) records(tx *coordinator.Tx) {
	for _, id := range g.order {
		tx.Append(memberRecord(g.id, g.members[id]))
	}
	tx.Append(epochRecord(g))
	for _, id := range g.order {
		tx.Append(targetRecord(g.id, id, g.targets[id]))
	}
	tx.Append(g.targetEpochRecord())
	for _, id := range g.order {
		tx.Append(assignmentRecord(g.id, g.members[id]))
	}
}

// tombstones removes all records of a group from the log, the members' records first.
func (g *consumerGroup) tombstones(tx *coordinator.Tx) {
	for _, id := range g.order {
		tx.Append(tombstone(assignmentKind, g.id, id))
	}
	for _, id := range g.order {
		tx.Append(tombstone(targetKind, g.id, id))
	}
	tx.Append(tombstone(targetEpochKind, g.id))
	for _, id := range g.order {
		tx.Append(tombstone(memberKind, g.id, id))
	}
	for _, pattern := range slices.Sorted(maps.Keys(g.regexes)) {
		tx.Append(tombstone(regexKind, g.id, pattern))
	}
	if g.legacy {
		tx.Append(tombstone(partitionMetadataKind, g.id))
	}
	tx.Append(tombstone(epochKind, g.id))
}

// markRecord stores newPartitions.mark. It is encoded as a regular expression of the group with the
// empty name. That group cannot exist, so other releases ignore the record.
func markRecord(at kafka.Offset, millis int64) coordinator.Record {
	return regexRecord("", "", resolvedRegex{version: int64(at), time: millis})
}
