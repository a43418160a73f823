package kafkaapi

import (
	"encoding/json"

	"chronik/internal/base/config"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/tier"
)

// TierStatusKey is a read-only topic key with the state of tiered storage as JSON, a [TierStatus].
// DescribeConfigs returns the key only on explicit request. Each broker describes the partitions
// that it leads.
const TierStatusKey = "remote.log.status"

// TierStatus is the value of TierStatusKey.
type TierStatus struct {
	// ForkOf is the name of the topic that this topic was forked from, or that topic's ID if it was
	// deleted.
	ForkOf     string             `json:"fork_of,omitempty"`
	Partitions []tier.Description `json:"partitions"`
}

func (h *Handlers) tierStatus(img *metadata.Image, t *metadata.Topic) config.Entry {
	s := TierStatus{ForkOf: ForkSource(img, t), Partitions: []tier.Description{}}
	for m := range t.Partitions.All() {
		if int32(m.Leader) != int32(h.NodeID) {
			continue
		}
		if p, err := h.Replicas.Partition(t.TopicPartition(m.Index)); err == nil {
			if d, ok := h.Tier.Describe(p); ok {
				s.Partitions = append(s.Partitions, d)
			}
		}
	}
	value, err := json.Marshal(&s)
	if err != nil {
		panic(err) // plain structs
	}
	k := &config.Key{Name: TierStatusKey, Type: config.String, Doc: "What is in the bucket, of the partitions that this broker leads."}
	return config.Entry{Key: k, Value: string(value), Set: true, Source: config.FromDefault}
}

// ForkSource returns the name of the topic that a fork was made from, or its ID if it was deleted;
// empty if t is not a fork.
func ForkSource(img *metadata.Image, t *metadata.Topic) string {
	if t.ForkOf.IsZero() {
		return ""
	}
	if source := img.TopicByID(t.ForkOf); source != nil {
		return source.Name
	}
	return t.ForkOf.String()
}
