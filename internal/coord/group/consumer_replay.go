package group

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kbin"

	"chronik/internal/base/kafka"
	"chronik/internal/coord/coordinator"
	"chronik/internal/coord/group/assign"
)

// replayConsumer applies a record of a consumer group. Compaction removes records, so the replay
// cannot rely on their order, only on the last record of each key and on tombstones.
func (m *Machine) replayConsumer(kind int16, rec coordinator.Replayed) error {
	key := fieldsOf(rec.Key[2:])
	group, name := key.String(), ""
	switch kind {
	case memberKind, targetKind, assignmentKind, regexKind:
		name = key.String()
	}
	if err := key.done(); err != nil {
		return fmt.Errorf("key of kind %d: %w", kind, err)
	}
	if kind == regexKind && group == "" {
		return m.replayMark(rec.Value)
	}
	g := m.consumers[group]
	if rec.Value == nil {
		if g != nil {
			m.replayTombstone(g, kind, name)
		}
		return nil
	}
	if g == nil {
		g = newConsumerGroup(group)
		g.owners = nil // until indexOwners
		m.consumers[group] = g
		delete(m.others, group) // see replayedOther
	}
	f := valueOf(rec.Value)
	apply := g.read(kind, name, f)
	if err := f.done(); err != nil {
		return fmt.Errorf("record of kind %d of consumer group %s (%q): %w", kind, group, name, err)
	}
	apply()
	return nil
}

// read reads a value and returns a function that applies it to the group. The function must be
// called only if the whole value was valid.
func (g *consumerGroup) read(kind int16, name string, f *fields) func() {
	switch kind {
	case epochKind:
		return g.readEpoch(f)
	case memberKind:
		return g.readMember(name, f)
	case targetEpochKind:
		epoch := f.Int32()
		f.tags(nil)
		return func() { g.targetEpoch = epoch }
	case targetKind:
		a := f.assignment()
		f.tags(nil)
		return func() { g.targets[name] = a }
	case assignmentKind:
		return g.readAssignment(name, f)
	case regexKind:
		r := resolvedRegex{topics: sortedSet(f.strings()), version: f.Int64(), time: f.Int64()}
		f.tags(nil)
		return func() { g.regexes[name] = r }
	default: // partitionMetadataKind: the topics are resolved again
		f.Src = nil
		return func() { g.legacy = true }
	}
}

func (g *consumerGroup) readEpoch(f *fields) func() {
	epoch, hash := f.Int32(), int64(0)
	f.tags(func(number uint32, content *fields) {
		if number == tagMetadataHash {
			hash = content.Int64()
		}
	})
	return func() { g.epoch, g.hash = epoch, hash }
}

func (g *consumerGroup) readMember(id string, f *fields) func() {
	instance, rack := f.CompactNullableString(), f.CompactNullableString()
	clientID, clientHost := f.CompactString(), f.CompactString()
	topics := sortedSet(f.strings())
	pattern := f.CompactNullableString()
	rebalance, assignor := f.Int32(), f.CompactNullableString()
	var classic *classicMember
	f.tags(func(number uint32, content *fields) {
		if number != tagClassic || content.Int8() < 0 {
			return
		}
		classic = &classicMember{sessionTimeout: content.Int32()}
		content.items(func() {
			classic.protocols = append(classic.protocols, protocol{content.CompactString(), bytes.Clone(content.CompactBytes())})
			content.tags(nil)
		})
	})
	return func() {
		mb := g.replayed(id)
		mb.instance, mb.rack, mb.clientID, mb.clientHost, mb.topics = instance, rack, clientID, clientHost, g.shareTopics(topics)
		mb.rebalanceTimeout, mb.assignor, mb.classic, mb.regex = rebalance, assignor, classic, orEmpty(pattern)
		g.put(mb)
	}
}

func (g *consumerGroup) readAssignment(id string, f *fields) func() {
	epoch, previous, state := f.Int32(), f.Int32(), memberState(f.Int8())
	assigned, pending := f.epochAssignment(epoch), f.epochAssignment(epoch)
	f.tags(nil)
	if state < memberStable || state > memberUnreleased {
		state = memberUnknown
	}
	return func() {
		mb := g.replayed(id)
		mb.epoch, mb.previousEpoch, mb.state, mb.assigned, mb.pending = epoch, previous, state, assigned, pending
		g.put(mb)
	}
}

// replayed returns a copy of the member to change, or a new member.
func (g *consumerGroup) replayed(id string) *consumerMember {
	mb := consumerMember{id: id, rebalanceTimeout: -1}
	if old := g.members[id]; old != nil {
		mb = *old
	}
	return &mb
}

func (m *Machine) replayTombstone(g *consumerGroup, kind int16, name string) {
	switch kind {
	case epochKind:
		delete(m.consumers, g.id)
	case partitionMetadataKind:
		g.legacy = false
	case memberKind:
		target, known := g.targets[name]
		g.remove(name)
		if known { // the target assignment has its own record
			g.targets[name] = target
		}
	case targetEpochKind:
		g.targetEpoch = -1
	case targetKind:
		delete(g.targets, name)
	case assignmentKind:
		if mb := g.members[name]; mb != nil {
			mb = g.replayed(name)
			mb.epoch, mb.previousEpoch, mb.state, mb.assigned, mb.pending = 0, 0, memberStable, nil, nil
			g.put(mb)
		}
	case regexKind:
		delete(g.regexes, name)
	}
}

// fields reads a key or a value of a consumer group's record. It keeps the first error.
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

func (f *fields) assignment() (out assign.Assignment) {
	f.items(func() {
		out = append(out, assign.TopicPartitions{Topic: kafka.TopicID(f.Uuid()), Partitions: f.ints()})
		f.tags(nil)
	})
	return normalized(out)
}

// epochAssignment reads partitions with their epochs. Partitions without a stored epoch get the
// given epoch.
func (f *fields) epochAssignment(epoch int32) epochAssignment {
	var out epochAssignment
	f.items(func() {
		t := epochTopic{topic: kafka.TopicID(f.Uuid()), partitions: f.ints()}
		f.tags(func(number uint32, content *fields) {
			if number == tagEpochs {
				t.epochs = content.ints()
			}
		})
		out = append(out, t)
	})
	plain := make(assign.Assignment, 0, len(out))
	epochs := map[kafka.TopicPartition]int32{}
	for _, t := range out {
		plain = append(plain, assign.TopicPartitions{Topic: t.topic, Partitions: t.partitions})
		for i, p := range t.partitions {
			if len(t.epochs) == len(t.partitions) {
				epochs[kafka.TopicPartition{Topic: t.topic, Partition: p}] = t.epochs[i]
			}
		}
	}
	h := assignedIn(epoch, normalized(plain))
	for i := range h {
		for j, p := range h[i].partitions {
			if e, ok := epochs[kafka.TopicPartition{Topic: h[i].topic, Partition: p}]; ok {
				h[i].epochs[j] = e
			}
		}
	}
	return h
}

func (m *Machine) replayMark(value []byte) error {
	if value == nil {
		m.newPartitions.mark = kafka.NoOffset
		return nil
	}
	f := valueOf(value)
	f.strings()
	at := kafka.Offset(f.Int64())
	f.Int64()
	f.tags(nil)
	if err := f.done(); err != nil {
		return fmt.Errorf("metadata offset of new partitions: %w", err)
	}
	m.newPartitions.mark = at
	return nil
}
