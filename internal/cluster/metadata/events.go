package metadata

import (
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
)

// Event is a change made by a committed record. This file defines all events.
type Event interface{ Meta() EventMeta }

// EventMeta has the offset, the reason and the time of the record that caused an event.
type EventMeta struct {
	Offset Offset
	Reason string
	Time   time.Time // by the controller's clock; zero for SnapshotInstalled and its Difference
}

// Meta returns the event's offset and reason.
func (m EventMeta) Meta() EventMeta { return m }

// The events. Each contains the state after the change, from the image at its offset.
type (
	// TopicCreated precedes the PartitionAssigned of its partitions.
	TopicCreated struct {
		EventMeta
		Topic *Topic
	}
	// TopicDeleted is the only event for a deleted topic; there are no events for its partitions.
	TopicDeleted struct {
		EventMeta
		Topic *Topic
	}
	// PartitionAssigned means that a partition is new, has other replicas, or that a reassignment
	// began, changed or ended.
	PartitionAssigned struct {
		EventMeta
		Topic     *Topic
		Partition *Partition
	}
	// PartitionLeaderChanged means that the leader or the leader epoch changed.
	PartitionLeaderChanged struct {
		EventMeta
		Topic     *Topic
		Partition *Partition
	}
	// ISRUpdated means that the in-sync set or the eligible leader replicas changed.
	ISRUpdated struct {
		EventMeta
		Topic     *Topic
		Partition *Partition
	}
	// TierChanged means that the part of the partition's log that is in the bucket has changed.
	TierChanged struct {
		EventMeta
		Topic     *Topic
		Partition *Partition
	}
	// ConfigChanged means that a resource's configuration changed.
	ConfigChanged struct {
		EventMeta
		Resource Resource
	}
	// BrokerRegistered means that a process of the broker has registered.
	BrokerRegistered struct {
		EventMeta
		Broker *Broker
	}
	// BrokerFenced means that the broker leads nothing until it is unfenced.
	BrokerFenced struct {
		EventMeta
		Broker *Broker
	}
	// BrokerUnfenced means that the broker may lead again.
	BrokerUnfenced struct {
		EventMeta
		Broker *Broker
	}
	// BrokerStateChanged means that the broker began or cancelled a controlled shutdown, or that
	// its disk became slow or recovered.
	BrokerStateChanged struct {
		EventMeta
		Broker *Broker
	}
	// BrokerRemoved means that the broker was unregistered.
	BrokerRemoved struct {
		EventMeta
		ID kafka.BrokerID
	}
	// VotersChanged means that the controller has other voters.
	VotersChanged struct {
		EventMeta
		Voters []Voter
	}
	// LevelRaised means that the cluster's level was raised.
	LevelRaised struct {
		EventMeta
		Level compat.Level
	}
	// LinkChanged means that a link, or the state of some of its topics or partitions, changed.
	LinkChanged struct {
		EventMeta
		Link string
	}
	// SnapshotInstalled replaces events that the bus no longer has. Handle it with Difference.
	SnapshotInstalled struct {
		EventMeta
		Old, New *Image
	}
)
