package metadata

import (
	"iter"
	"maps"
	"slices"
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
	// ErasuresChanged means that a list of erased offsets or a receipt changed.
	ErasuresChanged struct{ EventMeta }
	// SnapshotInstalled replaces events that the bus no longer has. Handle it with Difference.
	SnapshotInstalled struct {
		EventMeta
		Old, New *Image
	}
)

// Difference yields the events that lead from one image to a later one, for subscribers that
// receive a SnapshotInstalled: first removals, then brokers, configurations, and topics by name.
// All events have the later image's offset. Topics that the images share cost one comparison of
// pointers.
func Difference(before, after *Image) iter.Seq[Event] {
	return func(yield func(Event) bool) {
		d := difference{before: before, after: after}
		d.meta = EventMeta{Offset: after.offset, Reason: "difference of two images"}
		more := true // after yield stops, events are still computed; subscribers never stop early anyway
		d.emit = func(e Event) { more = more && yield(e) }
		if before.level != after.level {
			d.emit(LevelRaised{d.meta, after.level})
		}
		for topic := range before.Topics() {
			if after.TopicByID(topic.ID) == nil {
				d.emit(TopicDeleted{d.meta, topic})
			}
		}
		if !slices.Equal(before.voters, after.voters) {
			d.emit(VotersChanged{d.meta, after.voters})
		}
		d.brokers()
		d.configs()
		for topic := range after.Topics() {
			d.topic(before.TopicByID(topic.ID), topic)
		}
		d.links()
		if !before.erasures.same(&after.erasures) {
			d.emit(ErasuresChanged{d.meta})
		}
	}
}

type difference struct {
	before, after *Image
	meta          EventMeta
	emit          func(Event)
}

func (d *difference) brokers() {
	for b := range d.before.Brokers() {
		if d.after.Broker(b.ID) == nil {
			d.emit(BrokerRemoved{d.meta, b.ID})
		}
	}
	for b := range d.after.Brokers() {
		old := d.before.Broker(b.ID)
		if old == nil || old.Epoch != b.Epoch {
			d.emit(BrokerRegistered{d.meta, b})
			continue
		}
		for _, e := range brokerStateEvents(d.meta, old, b) {
			d.emit(e)
		}
	}
}

func (d *difference) configs() {
	resources := slices.AppendSeq(slices.Collect(d.before.ConfiguredResources()), d.after.ConfiguredResources())
	slices.SortFunc(resources, compareResources)
	for _, r := range slices.Compact(resources) {
		if !maps.Equal(d.before.Config(r), d.after.Config(r)) {
			d.emit(ConfigChanged{d.meta, r})
		}
	}
}

func (d *difference) topic(old, topic *Topic) {
	switch {
	case old == topic:
		return
	case old == nil:
		d.emit(TopicCreated{d.meta, topic})
		old = &Topic{}
	case !maps.Equal(old.Config, topic.Config):
		d.emit(ConfigChanged{d.meta, Resource{Type: TopicResource, Name: topic.Name}})
	}
	for p := range topic.Partitions.All() {
		d.partition(topic, old.Partitions.At(p.Index), p)
	}
}

func (d *difference) partition(topic *Topic, old, p *Partition) {
	if old == p {
		return
	}
	if old == nil || !slices.Equal(old.Replicas, p.Replicas) || !old.Reassignment.Equal(p.Reassignment) ||
		!slices.Equal(old.PlacedFrom, p.PlacedFrom) {
		d.emit(PartitionAssigned{d.meta, topic, p})
	}
	if old == nil {
		return
	}
	if old.Leader != p.Leader || old.LeaderEpoch != p.LeaderEpoch {
		d.emit(PartitionLeaderChanged{d.meta, topic, p})
	}
	if !old.Tier.Equal(p.Tier) {
		d.emit(TierChanged{d.meta, topic, p})
	}
	if !slices.Equal(old.ISR, p.ISR) || !slices.Equal(old.ELR, p.ELR) || !slices.Equal(old.LastKnownELR, p.LastKnownELR) {
		d.emit(ISRUpdated{d.meta, topic, p})
	}
}
