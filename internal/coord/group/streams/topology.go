package streams

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
)

// The limits of a topology bound the work of [Topology.Layout].
const (
	SubtopologiesMax = 2_000
	TopicsMax        = 20_000 // a topic counts once for each use
)

// IDMaxBytes limits the length of a subtopology's ID, which is hashed whenever a [Task] is a map
// key.
const IDMaxBytes = 255

// The parts of a topology, as members send them.
type (
	Subtopology      = kmsg.StreamsGroupHeartbeatRequestTopologySubtopology
	CopartitionGroup = kmsg.StreamsGroupHeartbeatRequestTopologySubtopologyCopartitionGroup
)

// Topology is the valid topology of an application. It is immutable.
type Topology struct {
	Epoch         int32
	Subtopologies []Subtopology // sorted by ID

	inputs  map[string][]string // subtopology -> source and repartition topics that it reads
	readers map[string]string   // topic -> the subtopology that reads it
	topics  []string            // all topics, sorted
}

// NewTopology validates a topology. Its errors have Kafka's codes.
func NewTopology(epoch int32, subtopologies []Subtopology) (*Topology, error) {
	t := &Topology{Epoch: epoch, Subtopologies: slices.Clone(subtopologies), inputs: map[string][]string{}, readers: map[string]string{}}
	for i := range subtopologies {
		s := &subtopologies[i]
		t.topics = append(t.topics, slices.Concat(inputsOf(s), s.RepartitionSinkTopics, Names(s.StateChangelogTopics))...)
	}
	switch {
	case epoch < 0:
		return nil, invalid("Topology epoch %d is negative.", epoch)
	case len(subtopologies) > SubtopologiesMax || len(t.topics) > TopicsMax:
		return nil, invalid("The topology has %d subtopologies and %d topics, the maximum is %d and %d: split the application.",
			len(subtopologies), len(t.topics), SubtopologiesMax, TopicsMax)
	}
	t.topics = lists.Set(t.topics)
	for _, name := range t.topics {
		if kafka.IsInternalTopic(name) {
			return nil, invalid("Use of Kafka internal topics %s in a Kafka Streams topology is prohibited.", name)
		}
		if err := kafka.CheckTopicName(name); err != nil {
			return nil, invalid("%s", *kafka.Message(err))
		}
	}
	slices.SortFunc(t.Subtopologies, func(a, b Subtopology) int { return compareIDs(a.SubtopologyID, b.SubtopologyID) })
	for i := range t.Subtopologies {
		if err := t.add(&t.Subtopologies[i]); err != nil {
			return nil, err
		}
	}
	counts := t.inputCounts(func(string) int32 { return 1 })
	for _, name := range t.Inputs() {
		if counts[name] == 0 {
			return nil, invalid("Repartition topic %s has no partition count: no source topic leads to it.", name)
		}
	}
	return t, nil
}

// add validates and indexes a subtopology.
func (t *Topology) add(s *Subtopology) error {
	id, inputs := s.SubtopologyID, lists.Set(inputsOf(s))
	switch {
	case len(s.SourceTopicRegex) > 0:
		return kafka.ErrInvalidRequest.With("Regular expressions for source topics are not supported: use group.protocol=classic.")
	case len(id) > IDMaxBytes:
		return invalid("The ID of a subtopology has %d bytes, the maximum is %d.", len(id), IDMaxBytes)
	case t.inputs[id] != nil:
		return invalid("Subtopology %s is defined twice.", id)
	case len(inputs) == 0:
		return invalid("No source topics found for subtopology %s", id)
	}
	t.inputs[id] = inputs
	for _, name := range inputs {
		if other, taken := t.readers[name]; taken {
			return invalid("Subtopologies %s and %s both read topic %s.", other, id, name)
		}
		t.readers[name] = id
	}
	for _, c := range s.StateChangelogTopics {
		if c.NumPartitions != 0 {
			return invalid("Changelog topic %s must have an undefined partition count, but it is set to %d.", c.Topic, c.NumPartitions)
		}
	}
	for _, r := range s.RepartitionSourceTopics {
		if r.NumPartitions < 0 {
			return invalid("Repartition topic %s has %d partitions.", r.Topic, r.NumPartitions)
		}
	}
	outside := func(indexes []int16, n int) bool {
		return slices.ContainsFunc(indexes, func(i int16) bool { return i < 0 || int(i) >= n })
	}
	for _, g := range s.CopartitionGroups {
		if outside(g.SourceTopics, len(s.SourceTopics)) || outside(g.RepartitionSourceTopics, len(s.RepartitionSourceTopics)) {
			return invalid("A copartition group of subtopology %s refers to a topic that the subtopology does not read.", id)
		}
	}
	return nil
}

// Topics returns all topics, sorted. The caller must not change the slice.
func (t *Topology) Topics() []string { return t.topics }

// Inputs returns the source and repartition topics that tasks read, sorted.
func (t *Topology) Inputs() []string { return slices.Sorted(maps.Keys(t.readers)) }

// Reader returns the subtopology that reads a topic.
func (t *Topology) Reader(topic string) (subtopology string, ok bool) {
	subtopology, ok = t.readers[topic]
	return subtopology, ok
}

// Partitions returns the input partitions of the tasks with a role, by topic. partitions returns
// the partition count of a topic, which may be lower than the number of tasks.
func (t *Topology) Partitions(tasks Tasks, role Role, partitions func(topic string) int32) map[string][]int32 {
	out := map[string][]int32{}
	for _, row := range tasks.Rows(role) {
		for _, topic := range t.inputs[row.SubtopologyID] {
			if n, _ := slices.BinarySearch(row.Partitions, partitions(topic)); n > 0 {
				out[topic] = slices.Clone(row.Partitions[:n])
			}
		}
	}
	return out
}

// Names returns the names of internal topics.
func Names(topics []kmsg.TopicInfo) []string {
	return lists.Map(topics, func(t kmsg.TopicInfo) string { return t.Topic })
}

func inputsOf(s *Subtopology) []string {
	return slices.Concat(s.SourceTopics, Names(s.RepartitionSourceTopics))
}

// compareIDs orders subtopologies as Kafka Streams numbers them: 9 before 10.
func compareIDs(a, b string) int { return cmp.Or(cmp.Compare(len(a), len(b)), strings.Compare(a, b)) }

func invalid(format string, args ...any) error {
	return kafka.ErrStreamsInvalidTopology.With(format, args...)
}
