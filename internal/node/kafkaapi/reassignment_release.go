package kafkaapi

import (
	"encoding/json"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// releaseTag is chronik's own tagged field of a partition in AlterPartitionReassignments. It has no
// content.
const releaseTag = 10_001

// SetRelease makes the request release a placed partition instead of moving it. Brokers that do not
// know the field refuse the empty list of replicas.
func SetRelease(p *kmsg.AlterPartitionAssignmentsRequestTopicPartition) {
	p.Replicas = []int32{}
	p.UnknownTags.Set(releaseTag, nil)
}

// placementOf returns whether a move counts as placed by an operator. A move with a base epoch does
// not: it comes from chronik's own plan for a new replication factor.
func placementOf(p *kmsg.AlterPartitionAssignmentsRequestTopicPartition, base kafka.PartitionEpoch) metadata.Placement {
	placement := metadata.Place
	if base != metadata.AnyPartitionEpoch {
		placement = metadata.KeepPlacement
	}
	p.UnknownTags.Each(func(tag uint32, _ []byte) {
		if tag == releaseTag {
			placement = metadata.Release
		}
	})
	return placement
}

// PlacedKey is a read-only topic key with the partitions that an operator has placed, as a JSON
// array of their numbers. DescribeConfigs returns the key only on explicit request.
const PlacedKey = "chronik.placed.partitions"

func placedPartitions(t *metadata.Topic) config.Entry {
	placed := []int32{}
	for p := range t.Partitions.All() {
		if p.Placed() {
			placed = append(placed, p.Index)
		}
	}
	value, err := json.Marshal(placed)
	if err != nil {
		panic(err) // cannot happen: numbers always encode
	}
	k := &config.Key{Name: PlacedKey, Type: config.String, Doc: "The partitions whose replicas an operator has placed."}
	return config.Entry{Key: k, Value: string(value), Set: true, Source: config.FromDefault}
}
