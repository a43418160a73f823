package group

import (
	"maps"
	"slices"

	"chronik/internal/base/kafka"
)

// fakeTopics is a view of topics. A test replaces it to change them.
type fakeTopics struct {
	offset kafka.Offset
	topics map[string]fakeTopic
}

type fakeTopic struct {
	id         kafka.TopicID
	partitions int
	created    []kafka.Offset // of the partitions; nil if unknown
	racks      [][]string
	moving     bool
	born       int64  // in milliseconds; 0 if unknown
	fed        bool   // by a followed cluster, a link or a restore
	epochs     Epochs // of all partitions
}

func (t *fakeTopics) Moving(name string) bool { return t.topics[name].moving }

func (t *fakeTopics) Topic(name string) (kafka.TopicID, int, [][]string, bool) {
	topic, ok := t.topics[name]
	return topic.id, topic.partitions, topic.racks, ok
}

func (t *fakeTopics) ID(name string) (kafka.TopicID, bool) {
	topic, ok := t.topics[name]
	return topic.id, ok
}

func (t *fakeTopics) ByID(id kafka.TopicID) (string, bool) {
	for name, topic := range t.topics {
		if topic.id == id {
			return name, true
		}
	}
	return "", false
}

func (t *fakeTopics) Partitions(name string) int32 { return int32(t.topics[name].partitions) }

func (t *fakeTopics) Created(name string, partition int32) kafka.Offset {
	if topic := t.topics[name]; int(partition) < len(topic.created) {
		return topic.created[partition]
	}
	return kafka.NoOffset
}

func (t *fakeTopics) Restored(string, int32) bool { return false }

func (t *fakeTopics) Born(name string) (int64, bool) {
	return t.topics[name].born, t.topics[name].born > 0
}

func (t *fakeTopics) Epochs(tp kafka.TopicPartition) (Epochs, bool) {
	name, ok := t.ByID(tp.Topic)
	return t.topics[name].epochs, ok && !t.topics[name].fed
}

func (t *fakeTopics) Names() []string      { return slices.Sorted(maps.Keys(t.topics)) }
func (t *fakeTopics) Offset() kafka.Offset { return t.offset }

// with returns the view after a change. Zero partitions delete the topic.
func (t *fakeTopics) with(name string, id kafka.TopicID, partitions int) *fakeTopics {
	next := &fakeTopics{offset: t.offset + 1, topics: maps.Clone(t.topics)}
	if partitions == 0 {
		delete(next.topics, name)
	} else {
		next.topics[name] = fakeTopic{id: id, partitions: partitions}
	}
	return next
}
