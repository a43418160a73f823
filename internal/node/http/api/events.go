package api

import "chronik/internal/base/kafka"

// EventTypes are the types of an EventView.
var EventTypes = []string{"TopicCreated", "TopicDeleted", "PartitionAssigned", "PartitionLeaderChanged", "ISRUpdated", "TierChanged", "ConfigChanged",
	"BrokerRegistered", "BrokerFenced", "BrokerUnfenced", "BrokerStateChanged", "BrokerRemoved", "VotersChanged", "LevelRaised", "SnapshotInstalled"}

// EventView is one event of GET /v1/events. Fields that do not apply to the event's type are
// absent.
type EventView struct {
	Type   string `json:"type"`
	Offset int64  `json:"metadata_offset"`
	Cause  string `json:"cause"`

	Topic     string         `json:"topic,omitempty"`
	TopicID   string         `json:"topic_id,omitempty"`
	Partition *PartitionView `json:"partition,omitempty"`

	Broker      *kafka.BrokerID   `json:"broker,omitempty"`
	BrokerEpoch kafka.BrokerEpoch `json:"broker_epoch,omitempty"`
	Incarnation string            `json:"incarnation,omitempty"`

	ResourceType string `json:"resource_type,omitempty"` // topic, broker, group, client-metrics
	Resource     string `json:"resource,omitempty"`

	// From is set in SnapshotInstalled: the following events, up to the next event with an SSE id,
	// are the difference between the metadata at From and at Offset. Changes in between that were
	// undone are missing.
	From *int64 `json:"from,omitempty"`
}
