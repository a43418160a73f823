package group

import (
	"bytes"
	"errors"
	"fmt"
	"maps"

	"github.com/twmb/franz-go/pkg/kbin"

	"chronik/internal/base/kafka"
	"chronik/internal/coord/coordinator"
	"chronik/internal/coord/group/assign"
)

func replayedConsumerGroup(id string) *consumerGroup {
	g := newConsumerGroup(id)
	g.owners = nil // until indexOwners
	return g
}

func (g *consumerGroup) replay(key recordKey, f *fields) {
	switch key.kind {
	case epochKind:
		epoch, hash := f.Int32(), int64(0)
		if f.end(func(number uint32, content *fields) {
			if number == tagMetadataHash {
				hash = content.Int64()
			}
		}) {
			g.epoch, g.hash = epoch, hash
		}
	case memberKind:
		mb := g.replayed(key.name)
		mb.instance, mb.rack, mb.clientID, mb.clientHost = f.CompactNullableString(), f.CompactNullableString(), f.CompactString(), f.CompactString()
		mb.topics, mb.regex = g.internTopics(sortedSet(f.strings())), orEmpty(f.CompactNullableString())
		mb.rebalanceTimeout, mb.assignor, mb.classic = f.Int32(), f.CompactNullableString(), nil
		if f.end(mb.readClassic) {
			g.put(mb)
		}
	case targetKind:
		if target := f.assignment(); f.end(nil) {
			g.targets[key.name] = target
		}
	case assignmentKind:
		mb := g.replayed(key.name)
		mb.epoch, mb.previousEpoch, mb.state = f.Int32(), f.Int32(), memberState(f.Int8())
		if mb.state < memberStable || mb.state > memberUnreleased {
			mb.state = memberUnknown
		}
		if mb.assigned, mb.pending = f.epochAssignment(mb.epoch), f.epochAssignment(mb.epoch); f.end(nil) {
			g.put(mb)
		}
	case regexKind:
		if r := (resolvedRegex{topics: sortedSet(f.strings()), version: f.Int64(), time: f.Int64()}); f.end(nil) {
			g.regexes[key.name] = r
		}
	default: // partitionMetadataKind: the topics are resolved again
		g.legacy, f.Src = g.legacy || f.err == nil && f.Ok(), nil
	}
}

func (mb *consumerMember) readClassic(number uint32, content *fields) {
	if number != tagClassic || content.Int8() < 0 {
		return
	}
	mb.classic = &classicMember{sessionTimeout: content.Int32()}
	content.items(func() {
		mb.classic.protocols = append(mb.classic.protocols, protocol{content.CompactString(), bytes.Clone(content.CompactBytes())})
		content.tags(nil)
	})
}

func (g *consumerGroup) replayTombstone(key recordKey) {
	switch name := key.name; key.kind {
	case partitionMetadataKind:
		g.legacy = false
	case memberKind:
		target, known := g.targets[name]
		g.remove(name)
		if known { // the target assignment has its own record
			g.targets[name] = target
		}
	case targetKind:
		delete(g.targets, name)
	case assignmentKind:
		if mb := g.members[name]; mb != nil {
			mb.epoch, mb.previousEpoch, mb.state, mb.assigned, mb.pending = 0, 0, memberStable, nil, nil
		}
	case regexKind:
		delete(g.regexes, name)
	}
}

func (g *consumerGroup) loaded(m *Machine, tx *coordinator.Tx) bool {
	maps.DeleteFunc(g.targets, func(member string, _ assign.Assignment) bool { return g.members[member] == nil })
	if g.epoch == 0 && len(g.members) == 0 {
		return false
	}
	if old := m.classics[g.id]; old != nil && len(old.members) > 0 {
		m.logger.Info("log has both a classic and a consumer group, keeping the classic one", "group", g.id)
		g.tombstones(tx) // otherwise these records would reappear after an upgrade
		return false
	}
	for _, tp := range g.indexOwners() {
		m.logger.Error("partition has two owners in the log", "group", g.id, "partition", tp.String())
	}
	session := m.limits().Consumer(g.id).SessionTimeout
	for _, id := range g.order {
		if mb := g.members[id]; mb.classic != nil {
			m.restartSession(tx, g, id, millis(mb.classic.sessionTimeout))
		} else {
			m.restartSession(tx, g, id, session)
			m.watchRevocation(tx, g, &consumerMember{}, mb)
		}
	}
	return true
}

// replayed returns a copy of the member to change, or a new member.
func (g *consumerGroup) replayed(id string) *consumerMember {
	mb := consumerMember{id: id, rebalanceTimeout: -1}
	if old := g.members[id]; old != nil {
		mb = *old
	}
	return &mb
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
	if !f.end(nil) {
		return fmt.Errorf("metadata offset of new partitions: %w", f.done())
	}
	m.newPartitions.mark = at
	return nil
}
