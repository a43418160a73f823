package metadata

import (
	"fmt"
	"slices"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// TierLevel is the lowest cluster level at which the metadata can contain tiers.
const TierLevel compat.Level = 4

func (f *fold) tierChanged(meta EventMeta, m *pb.TierChanged) {
	topic := f.img.TopicByID(kafka.TopicID(m.GetTopicId()))
	if topic == nil || topic.Partitions.At(m.GetIndex()) == nil {
		return
	}
	p := *topic.Partitions.At(m.GetIndex())
	p.Tier = tierOf(m.GetTier())
	topic = f.replace(topic, &p)
	f.events = append(f.events, TierChanged{meta, topic, &p})
}

// dropTier records that the objects of a deleted topic are to be removed. A topic that never
// committed an upload may have objects, too.
func (f *fold) dropTier(topic *Topic) {
	if f.img.level >= TierLevel && f.img.HasTier(topic) {
		f.img.dropped = f.img.dropped.with(topic.ID, DroppedTier{Topic: topic.ID, Name: topic.Name, Since: f.time})
	}
}

// TierMessage converts a tier; nil for nil.
func TierMessage(t *Tier) *pb.Tier {
	if t == nil {
		return nil
	}
	m := &pb.Tier{Start: int64(t.Start), End: int64(t.End), Objects: t.Objects, Bytes: t.Bytes, LeaderEpoch: int32(t.LeaderEpoch),
		Generation: t.Generation, Copy: t.Copy}
	if t.Manifest != [16]byte{} {
		m.Manifest = slices.Clone(t.Manifest[:])
	}
	return m
}

// TierOf is the inverse of TierMessage. It checks messages from other nodes.
func TierOf(m *pb.Tier) (*Tier, error) {
	if err := checkTier(m); err != nil {
		return nil, err
	}
	return tierOf(m), nil
}

func tierOf(m *pb.Tier) *Tier {
	if m == nil {
		return nil
	}
	t := &Tier{Start: kafka.Offset(m.GetStart()), End: kafka.Offset(m.GetEnd()), Objects: m.GetObjects(), Bytes: m.GetBytes(),
		LeaderEpoch: kafka.LeaderEpoch(m.GetLeaderEpoch()), Generation: m.GetGeneration(), Copy: m.GetCopy()}
	copy(t.Manifest[:], m.GetManifest())
	return t
}

func checkTier(m *pb.Tier) error {
	switch n := len(m.GetManifest()); {
	case n != 0 && n != 16:
		return fmt.Errorf("manifest ID has %d bytes, want 16", n)
	case m.GetStart() < 0 || m.GetEnd() < m.GetStart():
		return fmt.Errorf("a tier cannot contain offsets %d to %d", m.GetStart(), m.GetEnd())
	}
	return nil
}

func checkTiers(partitions []*pb.Partition) error {
	for i, p := range partitions {
		if err := checkTier(p.GetTier()); err != nil {
			return fmt.Errorf("partition %d: %w", i, err)
		}
	}
	return nil
}

// ShareMessages converts the shares of a fork.
func ShareMessages(shares []Share) []*pb.Share {
	var messages []*pb.Share
	for _, s := range shares {
		messages = append(messages, &pb.Share{TopicId: slices.Clone(s.Topic[:]), Ends: converted[int64](s.Ends)})
	}
	return messages
}

// SharesFrom is the inverse of ShareMessages. It checks messages from other nodes.
func SharesFrom(messages []*pb.Share) ([]Share, error) {
	if err := checkFork(nil, messages); err != nil {
		return nil, err
	}
	return sharesOf(messages), nil
}

func sharesOf(messages []*pb.Share) []Share {
	var shares []Share
	for _, m := range messages {
		shares = append(shares, Share{Topic: kafka.TopicID(m.GetTopicId()), Ends: converted[kafka.Offset](m.GetEnds())})
	}
	return shares
}

// checkFork checks where the records of a fork come from. A topic that is not a fork has neither
// forkOf nor shares.
func checkFork(forkOf []byte, shares []*pb.Share) error {
	if n := len(forkOf); n != 0 && n != 16 {
		return fmt.Errorf("ID of the forked topic has %d bytes, want 16", n)
	}
	seen := map[kafka.TopicID]bool{}
	for _, s := range shares {
		if n := len(s.GetTopicId()); n != 16 {
			return fmt.Errorf("ID of a topic with shared objects has %d bytes, want 16", n)
		}
		if id := kafka.TopicID(s.GetTopicId()); seen[id] {
			return fmt.Errorf("topic %s shares its objects twice", id)
		}
		seen[kafka.TopicID(s.GetTopicId())] = true
	}
	return nil
}

// forkMessage returns the ID of the topic that was forked; nil if there is none.
func forkMessage(id kafka.TopicID) []byte {
	if id.IsZero() {
		return nil
	}
	return slices.Clone(id[:])
}

func forkOf(id []byte) kafka.TopicID {
	if len(id) == 0 {
		return kafka.TopicID{}
	}
	return kafka.TopicID(id)
}

func (r *SnapshotReader) droppedTier(m *pb.DroppedTier) error {
	if len(m.GetTopicId()) != 16 {
		return fmt.Errorf("dropped tier of %q: topic ID has %d bytes, want 16", m.GetName(), len(m.GetTopicId()))
	}
	id := kafka.TopicID(m.GetTopicId())
	r.img.dropped = r.img.dropped.with(id, DroppedTier{Topic: id, Name: m.GetName(), Since: timeOf(m.GetSinceMs())})
	return nil
}
