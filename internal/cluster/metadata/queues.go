package metadata

import (
	"encoding/hex"
	"iter"
	"slices"
	"strconv"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata/tree"
)

// Retention waits for share groups, whose progress only their coordinators know. Topics without
// share groups should not depend on any coordinator. So the metadata list, for each topic, the
// partitions of __consumer_offsets (shards) with a share group that has read it. A list only grows,
// and is removed with its topic: an outdated entry costs one needless call, while a missing one
// would let retention delete unread records.

// QueuesResource is the resource type that lists the coordinator shards whose share groups read a
// topic. The resource's name is the topic's ID in hexadecimal, and its keys are the shards. Unlike
// real configuration, it causes no events, and other clusters do not copy it.
const QueuesResource ResourceType = 100

func queuesOf(id kafka.TopicID) Resource { return Resource{Type: QueuesResource, Name: id.Hex()} }

// AddQueueShard returns the command that records that share groups of a coordinator shard read a
// topic.
func AddQueueShard(id kafka.TopicID, shard int32) SetConfig {
	return SetConfig{
		Resource: queuesOf(id), Values: map[string]*string{strconv.Itoa(int(shard)): new("")},
		Reason: "a share group reads the topic",
	}
}

// QueueShards returns the coordinator shards whose share groups read a topic, sorted.
func (img *Image) QueueShards(id kafka.TopicID) (shards []int32) {
	for key := range img.Config(queuesOf(id)) {
		if n, err := strconv.ParseInt(key, 10, 32); err == nil {
			shards = append(shards, int32(n))
		}
	}
	slices.Sort(shards)
	return shards
}

// QueueTopics yields the topics that share groups have read, sorted by ID.
func (img *Image) QueueTopics() iter.Seq[*Topic] {
	return func(yield func(*Topic) bool) {
		for r := range tree.All(img.configs) {
			if r.Type != QueuesResource {
				continue
			}
			if topic := img.TopicOfQueues(r); topic != nil && !yield(topic) {
				return
			}
		}
	}
}

// TopicOfQueues returns the topic that a QueuesResource names, or nil.
func (img *Image) TopicOfQueues(r Resource) *Topic {
	id, err := hex.DecodeString(r.Name)
	if err != nil || len(id) != len(kafka.TopicID{}) {
		return nil
	}
	return img.TopicByID(kafka.TopicID(id))
}
