package restproxy

import (
	"net/http"
	"slices"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// Topics serves GET /topics. Like Confluent's proxy, it ignores the query and leaves out the
// internal topics of the coordinators.
func Topics(w http.ResponseWriter, img *metadata.Image, visible func(topic string) bool) {
	names := []string{}
	for t := range img.Topics() {
		if !kafka.IsInternalTopic(t.Name) && visible(t.Name) {
			names = append(names, t.Name)
		}
	}
	reply(w, typeV2, http.StatusOK, names)
}

type topicV2 struct {
	Name       string             `json:"name"`
	Configs    map[string]*string `json:"configs"`
	Partitions []partitionV2      `json:"partitions"`
}

type partitionV2 struct {
	Partition int32          `json:"partition"`
	Leader    kafka.BrokerID `json:"leader"`
	Replicas  []replicaV2    `json:"replicas"`
}

type replicaV2 struct {
	Broker kafka.BrokerID `json:"broker"`
	Leader bool           `json:"leader"`
	InSync bool           `json:"in_sync"`
}

// Topic serves GET /topics/{topic}, with the settings that the client may see. t is nil for an
// unknown topic.
func Topic(w http.ResponseWriter, t *metadata.Topic, settings []config.Entry) {
	if t == nil {
		reply(w, typeV2, http.StatusNotFound, topicNotFound.with("Topic not found."))
		return
	}
	v := topicV2{Name: t.Name, Configs: map[string]*string{}}
	for _, e := range settings {
		v.Configs[e.Key.Name] = nil
		if e.Set {
			v.Configs[e.Key.Name] = &e.Value
		}
	}
	for p := range t.Partitions.All() {
		row := partitionV2{Partition: p.Index, Leader: p.Leader}
		for _, id := range p.Replicas {
			row.Replicas = append(row.Replicas, replicaV2{id, id == p.Leader, slices.Contains(p.ISR, id)})
		}
		v.Partitions = append(v.Partitions, row)
	}
	reply(w, typeV2, http.StatusOK, v)
}
