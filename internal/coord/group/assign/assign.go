package assign

import (
	"bytes"
	"slices"

	"chronik/internal/base/kafka"
)

// Topic is a topic that members can subscribe to.
type Topic struct {
	ID         kafka.TopicID
	Partitions int
	// Racks has the racks of each partition's replicas. It is nil, or shorter than Partitions, if
	// they are unknown.
	Racks [][]string
}

// TopicPartitions are partitions of a topic, in ascending order.
type TopicPartitions struct {
	Topic      kafka.TopicID
	Partitions []int32
}

// Assignment has the partitions of one member: topics in ascending order of ID, each with at least
// one partition. It is immutable.
type Assignment []TopicPartitions

// Member is a member of the group.
type Member struct {
	ID       string
	Instance *string // group.instance.id; nil for dynamic members
	Rack     string  // "" if unknown
	// Topics has the IDs of the subscribed topics, including those that match a regular expression,
	// in ascending order and without duplicates. Members with equal subscriptions should share the
	// slice. IDs that are not in Input.Topics are ignored.
	Topics []kafka.TopicID
	// Target is the member's part of the current target assignment, empty for a new member. Topics
	// without a subscription and partitions that do not exist are ignored.
	Target Assignment
}

// Input is everything that an assignment depends on.
type Input struct {
	Members []Member // in ascending order of ID
	Topics  []Topic  // in ascending order of ID; topics without subscribers are ignored
}

// Assignor computes the target assignment of a group.
type Assignor interface {
	// Name returns the name for clients and configurations.
	Name() string
	// Assign returns the assignment of each member, in the order of Input.Members.
	Assign(Input) []Assignment
}

// The names of the assignors.
const (
	UniformName = "uniform"
	RangeName   = "range"
)

// ByName returns the assignor with the name; nil if there is none.
func ByName(name string) Assignor {
	switch name {
	case UniformName:
		return Uniform{}
	case RangeName:
		return Range{}
	}
	return nil
}

// Compare orders topic IDs.
func Compare(a, b kafka.TopicID) int { return bytes.Compare(a[:], b[:]) }

// Len returns the number of partitions.
func (a Assignment) Len() int {
	n := 0
	for i := range a {
		n += len(a[i].Partitions)
	}
	return n
}

// Of returns the partitions of a topic; nil if there are none.
func (a Assignment) Of(topic kafka.TopicID) []int32 {
	i, ok := slices.BinarySearchFunc(a, topic, func(row TopicPartitions, id kafka.TopicID) int { return Compare(row.Topic, id) })
	if !ok {
		return nil
	}
	return a[i].Partitions
}

// Has reports whether the partition is assigned.
func (a Assignment) Has(topic kafka.TopicID, partition int32) bool {
	_, ok := slices.BinarySearch(a.Of(topic), partition)
	return ok
}

// Equal reports whether both have the same partitions.
func (a Assignment) Equal(b Assignment) bool {
	return slices.EqualFunc(a, b, func(x, y TopicPartitions) bool {
		return x.Topic == y.Topic && slices.Equal(x.Partitions, y.Partitions)
	})
}
