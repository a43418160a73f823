package metadata

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// These functions convert between the image and its form in records and snapshots. Images and
// messages share only strings.

// BrokerIDs converts the broker IDs of a message.
func BrokerIDs(numbers []int32) []kafka.BrokerID { return converted[kafka.BrokerID](numbers) }

// BrokerNumbers is the inverse of BrokerIDs.
func BrokerNumbers(ids []kafka.BrokerID) []int32 { return converted[int32](ids) }

// converted returns the integers as another type of the same size; nil if there are none.
func converted[To, From ~int32 | ~int64](from []From) []To {
	if len(from) == 0 {
		return nil
	}
	to := make([]To, len(from))
	for i, n := range from {
		to[i] = To(n)
	}
	return to
}

// ConfigEntries returns a configuration sorted by key.
func ConfigEntries(config map[string]string) []*pb.ConfigEntry {
	var entries []*pb.ConfigEntry
	for _, key := range slices.Sorted(maps.Keys(config)) {
		entries = append(entries, &pb.ConfigEntry{Key: key, Value: config[key]})
	}
	return entries
}

// ConfigOf is the inverse of ConfigEntries.
func ConfigOf(entries []*pb.ConfigEntry) map[string]string {
	if len(entries) == 0 {
		return nil
	}
	config := make(map[string]string, len(entries))
	for _, e := range entries {
		config[e.GetKey()] = e.GetValue()
	}
	return config
}

// PartitionMessage converts a partition without its history.
func PartitionMessage(p *Partition) *pb.Partition {
	return &pb.Partition{
		Replicas:       BrokerNumbers(p.Replicas),
		Isr:            BrokerNumbers(p.ISR),
		Elr:            BrokerNumbers(p.ELR),
		LeaderPlusOne:  int32(p.Leader) + 1,
		LeaderEpoch:    int32(p.LeaderEpoch),
		PartitionEpoch: int32(p.PartitionEpoch),
		Reassignment:   ReassignmentMessage(p.Reassignment),
		Tier:           TierMessage(p.Tier),
		PlacedFrom:     BrokerNumbers(p.PlacedFrom),
	}
}

// withHistory converts a partition with its history.
func withHistory(p *Partition) *pb.Partition {
	m := PartitionMessage(p)
	m.Created = int64(p.created)
	for _, c := range p.History {
		m.History = append(m.History, &pb.Change{
			Offset:        int64(c.Offset),
			TimeMs:        c.Time.UnixMilli(),
			Reason:        c.Reason,
			LeaderPlusOne: int32(c.Leader) + 1,
			LeaderEpoch:   int32(c.LeaderEpoch),
			Isr:           BrokerNumbers(c.ISR),
		})
	}
	return m
}

// timeOf returns UTC, so that images compare equal on all nodes.
func timeOf(millis int64) time.Time { return time.UnixMilli(millis).UTC() }

// BrokerMessage converts a broker's registration.
func BrokerMessage(b *Broker) *pb.BrokerRegistered {
	m := &pb.BrokerRegistered{
		Id:          int32(b.ID),
		Incarnation: slices.Clone(b.Incarnation[:]),
		Directory:   slices.Clone(b.Directory[:]),
		Rack:        b.Rack,
		Fenced:      b.Fenced,

		ClusterAddress: b.ClusterAddress,
		Release:        releaseMessage(b.Release),
	}
	for _, e := range b.Endpoints {
		m.Endpoints = append(m.Endpoints, &pb.Endpoint{Listener: e.Listener, Host: e.Host, Port: e.Port, Tls: e.TLS})
	}
	return m
}

func brokerOf(m *pb.BrokerRegistered, epoch kafka.BrokerEpoch, since time.Time) *Broker {
	b := &Broker{
		ID:          kafka.BrokerID(m.GetId()),
		Epoch:       epoch,
		Incarnation: [16]byte(m.GetIncarnation()),
		Directory:   [16]byte(m.GetDirectory()),
		Rack:        m.GetRack(),
		Fenced:      m.GetFenced(),
		Since:       since,

		ClusterAddress: m.GetClusterAddress(),
		Release:        releaseOf(m.GetRelease()),
	}
	for _, e := range m.GetEndpoints() {
		b.Endpoints = append(b.Endpoints, Endpoint{Listener: e.GetListener(), Host: e.GetHost(), Port: e.GetPort(), TLS: e.GetTls()})
	}
	return b
}

// releaseMessage returns nil for the zero value, so that level 0 does not contain the field.
func releaseMessage(r compat.Release) *pb.Release {
	if r == (compat.Release{}) {
		return nil
	}
	return &pb.Release{Name: r.Name, LowestLevel: int32(r.Lowest), HighestLevel: int32(r.Highest)}
}

func releaseOf(m *pb.Release) compat.Release {
	return compat.Release{Name: m.GetName(), Lowest: compat.Level(m.GetLowestLevel()), Highest: compat.Level(m.GetHighestLevel())}
}

// BrokerReleases converts releases for LevelRaised, sorted by broker ID.
func BrokerReleases(releases map[kafka.BrokerID]compat.Release) []*pb.BrokerRelease {
	var messages []*pb.BrokerRelease
	for _, id := range slices.Sorted(maps.Keys(releases)) {
		messages = append(messages, &pb.BrokerRelease{Id: int32(id), Release: releaseMessage(releases[id])})
	}
	return messages
}

// VoterMessages converts voters.
func VoterMessages(voters []Voter) []*pb.Voter {
	var messages []*pb.Voter
	for _, v := range voters {
		messages = append(messages, &pb.Voter{Id: int32(v.ID), Directory: slices.Clone(v.Directory[:]), ClusterAddress: v.Address})
	}
	return messages
}

// VotersOf is the inverse of VoterMessages. It checks messages from other nodes: directory IDs have
// 16 bytes, broker IDs ascend.
func VotersOf(messages []*pb.Voter) ([]Voter, error) {
	if err := checkVoters(messages); err != nil {
		return nil, err
	}
	return votersOf(messages), nil
}

func votersOf(messages []*pb.Voter) []Voter {
	var voters []Voter
	for _, m := range messages {
		voters = append(voters, Voter{ID: kafka.BrokerID(m.GetId()), Directory: [16]byte(m.GetDirectory()), Address: m.GetClusterAddress()})
	}
	return voters
}

// TopicMessages returns a topic in its snapshot form.
func TopicMessages(topic *Topic) (*pb.SnapshotTopic, []*pb.Partition) {
	var partitions []*pb.Partition
	for p := range topic.Partitions.All() {
		partitions = append(partitions, withHistory(p))
	}
	return topicMessage(topic), partitions
}

func topicMessage(topic *Topic) *pb.SnapshotTopic {
	return &pb.SnapshotTopic{
		Name:         topic.Name,
		Id:           topic.ID[:],
		Internal:     topic.Internal,
		Config:       ConfigEntries(topic.Config),
		ConfigOffset: int64(topic.ConfigOffset),
		Partitions:   int32(topic.Partitions.Len()),
		ForkOf:       forkMessage(topic.ForkOf),
		Shares:       ShareMessages(topic.Shares),
	}
}

// TopicOf is the inverse of TopicMessages. It fails if the messages do not describe a valid topic.
func TopicOf(m *pb.SnapshotTopic, partitions []*pb.Partition) (*Topic, error) {
	if len(m.GetId()) != 16 {
		return nil, fmt.Errorf("topic %q: ID has %d bytes, want 16", m.GetName(), len(m.GetId()))
	}
	if err := errors.Join(checkTiers(partitions), checkFork(m.GetForkOf(), m.GetShares())); err != nil {
		return nil, fmt.Errorf("topic %q: %w", m.GetName(), err)
	}
	var parts common
	list := make([]*Partition, len(partitions))
	for i, p := range partitions {
		list[i] = parts.partition(int32(i), p)
	}
	topic := topicOf(m)
	topic.Partitions = PartitionsOf(list...)
	return topic, nil
}

// topicOf converts a checked topic without its partitions.
func topicOf(m *pb.SnapshotTopic) *Topic {
	return &Topic{
		Name:         m.GetName(),
		ID:           kafka.TopicID(m.GetId()),
		Internal:     m.GetInternal(),
		Config:       ConfigOf(m.GetConfig()),
		ConfigOffset: Offset(m.GetConfigOffset()),
		ForkOf:       forkOf(m.GetForkOf()),
		Shares:       sharesOf(m.GetShares()),
	}
}

// RegistrationOf is the inverse of BrokerMessage. The epoch is not part of the message.
func RegistrationOf(m *pb.BrokerRegistered) (*Broker, error) {
	if err := checkBroker(m); err != nil {
		return nil, err
	}
	return brokerOf(m, 0, time.Time{}), nil
}
