package group

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/wire"
	"chronik/internal/coord/coordinator"
	"chronik/internal/coord/sharestore"
)

// The versions of the records that are written. The version of a key is its kind. All versions of
// Kafka's records can be read.
const (
	offsetKeyVersion0    = 0
	offsetKeyVersion     = 1
	groupKeyVersion      = 2
	groupValueVersion    = 3 // as in Kafka: the last version that is not flexible
	offsetValueVersion   = 4 // has the topic ID in a tagged field
	offsetExpiresVersion = 1 // the only version with an expiry time, for OffsetCommit versions 2 to 4
)

func groupKey(id string) []byte {
	key := kmsg.NewGroupMetadataKey()
	key.Version, key.Group = groupKeyVersion, id
	return key.AppendTo(nil)
}

// groupRecord returns the record of a classic group with its members and their assignments.
func groupRecord(g *classic) coordinator.Record {
	v := kmsg.NewGroupMetadataValue()
	v.Version = groupValueVersion
	v.ProtocolType, v.Generation, v.Protocol = g.protocolType, g.generation, g.protocol
	if g.leader != "" && g.rollout == nil { // without a leader, the next coordinator rebalances
		v.Leader = &g.leader
	}
	v.CurrentStateTimestamp = g.stateSince
	for _, mb := range g.members {
		row := kmsg.NewGroupMetadataValueMember()
		row.MemberID, row.InstanceID, row.ClientID, row.ClientHost = mb.id, mb.instance, mb.clientID, mb.clientHost
		row.RebalanceTimeoutMillis, row.SessionTimeoutMillis = mb.rebalanceTimeout, mb.sessionTimeout
		if g.protocol != nil {
			row.Subscription = mb.metadata(*g.protocol)
		}
		row.Assignment = mb.assignment
		v.Members = append(v.Members, row)
	}
	return coordinator.Record{Key: groupKey(g.id), Value: wire.Append(nil, &v)}
}

// emptyGroupRecord returns the record of a group that has only a name.
func emptyGroupRecord(g *classic) coordinator.Record {
	v := kmsg.NewGroupMetadataValue()
	v.Version, v.CurrentStateTimestamp = groupValueVersion, g.stateSince
	return coordinator.Record{Key: groupKey(g.id), Value: wire.Append(nil, &v)}
}

func groupTombstone(id string) coordinator.Record { return coordinator.Record{Key: groupKey(id)} }

func (g *classic) tombstones(tx *coordinator.Tx) {
	for member := range g.pendingJoin { // map order does not matter here
		tx.Cancel(sessionKey(g.id, member))
	}
	tx.Append(groupTombstone(g.id))
}

func offsetKey(group, topic string, partition int32) []byte {
	key := kmsg.NewOffsetCommitKey()
	key.Version, key.Group, key.Topic, key.Partition = offsetKeyVersion, group, topic, partition
	return key.AppendTo(make([]byte, 0, 10+len(group)+len(topic)))
}

// The tagged fields of an offset's record that Kafka lacks. It counts its own tags from 0, so they
// do not collide.
const (
	linkedTag   = 10_000
	followedTag = 10_001
	markedTag   = 10_002
	asOfTag     = 10_003
)

func offsetRecord(group, topic string, c *committed) coordinator.Record {
	v := kmsg.NewOffsetCommitValue()
	v.Version, v.TopicID = offsetValueVersion, c.topicID
	if c.expireTime >= 0 {
		v.Version = offsetExpiresVersion
	}
	v.Offset, v.LeaderEpoch, v.Metadata = int64(c.offset), int32(c.leaderEpoch), c.metadata
	v.CommitTimestamp, v.ExpireTimestamp = c.commitTime, c.expireTime
	switch c.origin {
	case byLink:
		v.UnknownTags.Set(linkedTag, []byte{1})
	case byFollowing:
		v.UnknownTags.Set(followedTag, []byte{1})
	}
	if c.marked {
		v.UnknownTags.Set(markedTag, []byte{1})
	}
	if c.asOf != kafka.NoLeaderEpoch {
		v.UnknownTags.Set(asOfTag, kbin.AppendInt32(nil, int32(c.asOf)))
	}
	return coordinator.Record{
		Key:   offsetKey(group, topic, c.partition),
		Value: wire.Append(make([]byte, 0, 64+len(c.metadata)), &v),
	}
}

func offsetTombstone(group, topic string, partition int32) coordinator.Record {
	return coordinator.Record{Key: offsetKey(group, topic, partition)}
}

// Replay applies a record of __consumer_offsets.
func (m *Machine) Replay(rec coordinator.Replayed) error {
	defer m.settle()
	m.txns.written = rec.Offset + 1
	m.attendance.advance(rec.Millis)
	if rec.Control {
		m.replayMarker(rec)
		return nil
	}
	m.ledger.note(rec.Record, rec.Millis)
	if len(rec.Key) < 2 {
		return kafka.ErrInvalidRecord.With("key has %d bytes", len(rec.Key))
	}
	switch kind := int16(binary.BigEndian.Uint16(rec.Key)); kind {
	case offsetKeyVersion0, offsetKeyVersion:
		return m.replayOffset(rec)
	case groupKeyVersion:
		return m.replayGroup(rec)
	case departureKind:
		return m.replayDeparture(rec)
	case streamsEpochKind, streamsMemberKind, streamsTargetEpochKind, streamsTargetKind, streamsProgressKind, streamsTopologyKind:
		return replayMembers(m, rec, &streamsKinds, newStreamsGroup)
	case epochKind, partitionMetadataKind, memberKind, targetEpochKind, targetKind, assignmentKind, regexKind:
		return replayMembers(m, rec, &consumerKinds, replayedConsumerGroup)
	case shareMemberKind, shareEpochKind, shareTargetEpochKind, shareTargetKind, shareAssignmentKind, sharestore.TopicKind, sharestore.StateKind:
		return replayMembers(m, rec, &shareKinds, newShareGroup)
	case withholdingKind:
		return m.replayWithholding(rec)
	default: // skip it, as Kafka does: another version may have written the record
		m.logger.Warn("ignored record of unknown kind", "kind", kind, "offset", int64(rec.Offset))
		return nil
	}
}

func (m *Machine) replayOffset(rec coordinator.Replayed) error {
	key := kmsg.NewOffsetCommitKey()
	if err := key.ReadFrom(rec.Key); err != nil {
		return fmt.Errorf("key of a committed offset: %w", err)
	}
	if rec.Value == nil {
		m.deleteOffset(key.Group, key.Topic, key.Partition)
		if m.unstable(key.Group, key.Topic, key.Partition) {
			m.forgetPending(key.Group, func(topic string, c *committed) bool { return topic == key.Topic && c.partition == key.Partition })
		}
		return nil
	}
	v := kmsg.NewOffsetCommitValue()
	if err := v.ReadFrom(rec.Value); err != nil {
		return fmt.Errorf("committed offset of group %s for %s-%d: %w", key.Group, key.Topic, key.Partition, err)
	}
	c := committed{
		partition: key.Partition, offset: kafka.Offset(v.Offset), leaderEpoch: kafka.NoLeaderEpoch, metadata: v.Metadata,
		commitTime: v.CommitTimestamp, expireTime: -1, topicID: v.TopicID, place: rec.Offset + 1,
		asOf: kafka.NoLeaderEpoch,
	}
	if v.UnknownTags.Len() > 0 {
		v.UnknownTags.Each(func(tag uint32, content []byte) {
			switch tag {
			case linkedTag:
				c.origin = byLink
			case followedTag:
				c.origin = byFollowing
			case markedTag:
				c.marked = true
			case asOfTag:
				if len(content) == 4 {
					c.asOf = kafka.LeaderEpoch(binary.BigEndian.Uint32(content))
				}
			}
		})
	}
	if v.Version >= 3 {
		c.leaderEpoch = kafka.LeaderEpoch(v.LeaderEpoch)
	}
	if v.Version == offsetExpiresVersion {
		c.expireTime = v.ExpireTimestamp
	}
	if rec.Transactional {
		m.keepPending(kafka.Producer{ID: rec.ProducerID, Epoch: rec.ProducerEpoch}, key.Group, key.Topic, c)
		return nil
	}
	if m.classics[key.Group] == nil {
		m.create(key.Group, c.commitTime).implied = true
	}
	m.putOffset(key.Group, key.Topic, c)
	return nil
}

func (m *Machine) replayGroup(rec coordinator.Replayed) error {
	key := kmsg.NewGroupMetadataKey()
	if err := key.ReadFrom(rec.Key); err != nil {
		return fmt.Errorf("key of a group: %w", err)
	}
	if rec.Value == nil {
		delete(m.classics, key.Group)
		return nil
	}
	v := kmsg.NewGroupMetadataValue()
	if err := v.ReadFrom(rec.Value); err != nil {
		return fmt.Errorf("metadata of group %s: %w", key.Group, err)
	}
	g := newClassic(m.ledger.touch(key.Group).id, v.CurrentStateTimestamp)
	g.protocolType, g.protocol, g.generation = v.ProtocolType, v.Protocol, v.Generation
	g.leader = kafka.OrEmpty(v.Leader)
	name := kafka.OrEmpty(v.Protocol)
	for i := range v.Members {
		row := &v.Members[i]
		if g.byID[row.MemberID] != nil { // a duplicate is invalid; the first member counts
			continue
		}
		mb := &member{
			id: row.MemberID, instance: row.InstanceID, clientID: row.ClientID, clientHost: row.ClientHost,
			rebalanceTimeout: row.RebalanceTimeoutMillis, sessionTimeout: row.SessionTimeoutMillis,
			protocolType: v.ProtocolType, protocols: []protocol{{name, append([]byte(nil), row.Subscription...)}},
			assignment: append([]byte(nil), row.Assignment...),
		}
		if mb.rebalanceTimeout == -1 {
			mb.rebalanceTimeout = mb.sessionTimeout
		}
		g.add(mb)
		g.state = Stable
	}
	g.needsRebalance = v.Leader == nil
	if g.byID[g.leader] == nil {
		g.electFirst()
	}
	g.subscribed = g.subscriptions()
	m.classics[g.id] = g
	// A classic and a consumer group can both be in the log during a migration. A group of any
	// other type was removed before this record.
	if m.consumer(key.Group) == nil {
		delete(m.groups, key.Group)
	}
	return nil
}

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

// fields reads a key or a value of a heartbeatGroup's record. It keeps the first error.
type fields struct {
	kbin.Reader
	err error
}

var errShort = errors.New("record size does not match its fields")

func fieldsOf(b []byte) *fields { return &fields{Reader: kbin.Reader{Src: b}} }

// valueOf returns a reader for a value after its version, which must be 0.
func valueOf(b []byte) *fields {
	f := fieldsOf(b)
	if version := f.Int16(); version != 0 && f.Ok() {
		f.err = fmt.Errorf("unknown value version %d", version)
	}
	return f
}

// done returns an error unless all fields were read.
func (f *fields) done() error {
	switch {
	case f.err != nil:
		return f.err
	case !f.Ok(), len(f.Src) > 0:
		return errShort
	}
	return nil
}

// tags reads tagged fields. It passes each field to read, which may be nil and should ignore
// unknown tags.
func (f *fields) tags(read func(number uint32, content *fields)) {
	for n := f.Uvarint(); n > 0 && f.Ok(); n-- {
		number, size := f.Uvarint(), f.Uvarint()
		content := fieldsOf(f.Span(int(size)))
		if !f.Ok() || read == nil {
			continue
		}
		read(number, content)
		if f.err == nil && (content.err != nil || !content.Ok()) {
			f.err = errShort
		}
	}
}

// end reads the tagged fields that end a value, like tags, and reports whether the whole value was
// valid.
func (f *fields) end(read func(number uint32, content *fields)) bool {
	f.tags(read)
	return f.done() == nil
}

// items calls read for each element of an array. It stops at the end of the input, whatever length
// the array claims.
func (f *fields) items(read func()) {
	for n := f.CompactArrayLen(); n > 0 && f.Ok() && f.err == nil; n-- {
		read()
	}
}

func (f *fields) strings() (out []string) {
	f.items(func() { out = append(out, f.CompactString()) })
	return out
}

func (f *fields) ints() (out []int32) {
	f.items(func() { out = append(out, f.Int32()) })
	return out
}

// appendArray appends a compact array.
func appendArray[T any](b []byte, list []T, appendItem func([]byte, T) []byte) []byte {
	b = kbin.AppendCompactArrayLen(b, len(list))
	for _, item := range list {
		b = appendItem(b, item)
	}
	return b
}

func appendStrings(b []byte, list []string) []byte {
	return appendArray(b, list, wire.AppendCompactString)
}

func appendInts(b []byte, list []int32) []byte { return appendArray(b, list, kbin.AppendInt32) }
