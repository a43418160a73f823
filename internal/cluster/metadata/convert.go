package metadata

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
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
	return lists.Map(from, func(n From) To { return To(n) })
}

// ConfigEntries returns a configuration sorted by key.
func ConfigEntries(config map[string]string) []*pb.ConfigEntry {
	return lists.Map(slices.Sorted(maps.Keys(config)), func(key string) *pb.ConfigEntry {
		return &pb.ConfigEntry{Key: key, Value: config[key]}
	})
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
	m.LastKnownElr = BrokerNumbers(p.LastKnownELR)
	m.LossEpoch, m.LossOffset = int32(p.loss.Epoch), int64(p.loss.Offset)
	m.DeletedEpoch, m.DeletedOffset = int32(p.Deleted.Epoch), int64(p.Deleted.Offset)
	m.Deletions = p.Deletions.messages()
	m.Suspects = p.suspects.message()
	m.Past = p.past.message()
	for _, l := range p.leftISR {
		m.LeftIsr = append(m.LeftIsr, l.message())
	}
	for _, r := range p.reports {
		m.Reports = append(m.Reports, LogReportMessage(r))
	}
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

// timeOf converts milliseconds since 1970 to a time in UTC, so that images compare equal on all
// nodes.
func timeOf(millis int64) time.Time { return time.UnixMilli(millis).UTC() }

// MillisOrZero returns a time in milliseconds since 1970; 0 for the zero time.
func MillisOrZero(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.UnixMilli()
}

// TimeOrZero is the inverse of MillisOrZero.
func TimeOrZero(millis int64) time.Time {
	if millis == 0 {
		return time.Time{}
	}
	return timeOf(millis)
}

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

// releaseMessage converts a release. It returns nil for the zero value, so that records at level 0
// do not contain the field.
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
	return lists.Map(slices.Sorted(maps.Keys(releases)), func(id kafka.BrokerID) *pb.BrokerRelease {
		return &pb.BrokerRelease{Id: int32(id), Release: releaseMessage(releases[id])}
	})
}

// VoterMessages converts voters.
func VoterMessages(voters []Voter) []*pb.Voter {
	return lists.Map(voters, func(v Voter) *pb.Voter {
		return &pb.Voter{Id: int32(v.ID), Directory: slices.Clone(v.Directory[:]), ClusterAddress: v.Address}
	})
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
	return lists.Map(messages, func(m *pb.Voter) Voter {
		return Voter{ID: kafka.BrokerID(m.GetId()), Directory: [16]byte(m.GetDirectory()), Address: m.GetClusterAddress()}
	})
}

// TopicMessages returns a topic in its snapshot form.
func TopicMessages(topic *Topic) (*pb.SnapshotTopic, []*pb.Partition) {
	return topicMessage(topic), lists.Map(slices.Collect(topic.Partitions.All()), withHistory)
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
		Continues:    forkMessage(topic.Continues),

		FirstLeaderEpoch: int32(topic.FirstEpoch),
		InheritedPolicy:  topic.InheritedPolicy,
		Deduplicated:     topic.Deduplicated,
	}
}

// TopicOf is the inverse of TopicMessages. It fails if the messages do not describe a valid topic.
func TopicOf(m *pb.SnapshotTopic, partitions []*pb.Partition) (*Topic, error) {
	if err := errors.Join(CheckID("ID", m.GetId()), checkTiers(partitions), checkFork(m)); err != nil {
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
		Continues:    forkOf(m.GetContinues()),
		FirstEpoch:   kafka.LeaderEpoch(m.GetFirstLeaderEpoch()),

		InheritedPolicy: m.GetInheritedPolicy(),
		Deduplicated:    m.GetDeduplicated(),
	}
}

// RegistrationOf is the inverse of BrokerMessage. The epoch is not part of the message.
func RegistrationOf(m *pb.BrokerRegistered) (*Broker, error) {
	if err := checkBroker(m); err != nil {
		return nil, err
	}
	return brokerOf(m, 0, time.Time{}), nil
}

// common interns equal values: a cluster has thousands of partitions, but few distinct replica
// lists and causes. It is used while an entry is applied or a snapshot is read. The zero value is
// empty.
type common struct {
	brokers map[string][]kafka.BrokerID
	causes  map[causeKey]*Cause
	key     []byte
}

type causeKey struct {
	offset Offset
	millis int64
	reason string
}

// commonMax bounds the different values that common remembers.
const commonMax = 64 << 10

// brokerIDs is like BrokerIDs, but the result is shared and must not be modified.
func (c *common) brokerIDs(numbers []int32) []kafka.BrokerID {
	if len(numbers) == 0 {
		return nil
	}
	c.key = c.key[:0]
	for _, n := range numbers {
		c.key = binary.LittleEndian.AppendUint32(c.key, uint32(n))
	}
	ids, known := c.brokers[string(c.key)]
	if !known {
		if c.brokers == nil || len(c.brokers) >= commonMax {
			c.brokers = map[string][]kafka.BrokerID{}
		}
		ids = BrokerIDs(numbers)
		c.brokers[string(c.key)] = ids
	}
	return ids
}

func (c *common) cause(offset Offset, at time.Time, reason string) *Cause {
	key := causeKey{offset, at.UnixMilli(), reason}
	cause := c.causes[key]
	if cause == nil {
		if c.causes == nil || len(c.causes) >= commonMax {
			c.causes = map[causeKey]*Cause{}
		}
		cause = &Cause{Offset: offset, Time: at, Reason: reason}
		c.causes[key] = cause
	}
	return cause
}

func (c *common) partition(index int32, m *pb.Partition) *Partition {
	p := &Partition{
		Index:          index,
		Replicas:       c.brokerIDs(m.GetReplicas()),
		ISR:            c.brokerIDs(m.GetIsr()),
		ELR:            c.brokerIDs(m.GetElr()),
		Leader:         kafka.BrokerID(m.GetLeaderPlusOne() - 1),
		LeaderEpoch:    kafka.LeaderEpoch(m.GetLeaderEpoch()),
		PartitionEpoch: kafka.PartitionEpoch(m.GetPartitionEpoch()),
		Reassignment:   reassignmentOf(m.GetReassignment()),
		Tier:           tierOf(m.GetTier()),
		PlacedFrom:     c.brokerIDs(m.GetPlacedFrom()),
		LastKnownELR:   c.brokerIDs(m.GetLastKnownElr()),
		Deleted:        kafka.EpochOffset{Epoch: kafka.LeaderEpoch(m.GetDeletedEpoch()), Offset: kafka.Offset(m.GetDeletedOffset())},
		loss:           kafka.EpochOffset{Epoch: kafka.LeaderEpoch(m.GetLossEpoch()), Offset: kafka.Offset(m.GetLossOffset())},
		suspects:       suspectsIn(m.GetSuspects()),
		past:           c.past(m.GetPast()),
		created:        Offset(m.GetCreated()),
	}
	for _, d := range m.GetDeletions() {
		p.Deletions = append(p.Deletions, deletionOf(d))
	}
	for _, l := range m.GetLeftIsr() {
		p.leftISR = append(p.leftISR, lastInSyncOf(l))
	}
	for _, r := range m.GetReports() {
		p.reports = append(p.reports, LogReportOf(r))
	}
	if n := len(m.GetHistory()); n > 0 {
		p.History = make([]Change, 0, n)
	}
	for _, h := range m.GetHistory() {
		p.History = append(p.History, Change{
			Cause:       c.cause(Offset(h.GetOffset()), timeOf(h.GetTimeMs()), h.GetReason()),
			Leader:      kafka.BrokerID(h.GetLeaderPlusOne() - 1),
			LeaderEpoch: kafka.LeaderEpoch(h.GetLeaderEpoch()),
			ISR:         c.brokerIDs(h.GetIsr()),
		})
	}
	return p
}
