package metadata

import (
	"cmp"
	"fmt"
	"slices"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/cluster/metadata/tree"
)

func (f *fold) tierChanged(meta EventMeta, m *pb.TierChanged) {
	topic := f.img.TopicByID(kafka.TopicID(m.GetTopicId()))
	if topic == nil || topic.Partitions.At(m.GetIndex()) == nil {
		return
	}
	p := *topic.Partitions.At(m.GetIndex())
	next := tierOf(m.GetTier())
	p.Deletions = f.deletionsAfter(&p, next, meta.Reason)
	p.Tier = next
	topic = f.replace(topic, &p)
	f.events = append(f.events, TierChanged{meta, topic, &p})
}

// dropTier records that the objects of a deleted topic are to be removed. A topic that never
// committed an upload may have objects, too.
func (f *fold) dropTier(topic *Topic) {
	if f.img.Has(compat.TieredStorage) && f.img.HasTier(topic) {
		f.img.setDropped(DroppedTier{Topic: topic.ID, Name: topic.Name, Since: f.time})
	}
}

// TierMessage converts a tier; nil for nil.
func TierMessage(t *Tier) *pb.Tier {
	if t == nil {
		return nil
	}
	m := &pb.Tier{Start: int64(t.Start), End: int64(t.End), Objects: t.Objects, Bytes: t.Bytes, LeaderEpoch: int32(t.LeaderEpoch),
		Generation: t.Generation, Copy: t.Copy, Kept: int64(t.Restorable), Loading: t.Loading, Epochs: epochMessages(t.Epochs.All())}
	m.Refills = t.Refills
	if t.Manifest != [16]byte{} {
		m.Manifest = slices.Clone(t.Manifest[:])
	}
	if p := t.Pin; p.Set {
		m.Pin = TierMessage(&Tier{End: p.End, Manifest: p.Manifest, Objects: p.Objects, Bytes: p.Bytes})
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
		LeaderEpoch: kafka.LeaderEpoch(m.GetLeaderEpoch()), Generation: m.GetGeneration(), Copy: m.GetCopy(),
		Restorable: kafka.Offset(m.GetKept()), Loading: m.GetLoading(), Epochs: packEpochs(epochsOf(m.GetEpochs()))}
	t.Refills = m.GetRefills()
	copy(t.Manifest[:], m.GetManifest())
	if p := m.GetPin(); p != nil {
		t.Pin = Pin{Set: true, End: kafka.Offset(p.GetEnd()), Objects: p.GetObjects(), Bytes: p.GetBytes()}
		copy(t.Pin.Manifest[:], p.GetManifest())
	}
	return t
}

func checkTier(m *pb.Tier) error {
	switch n := len(m.GetManifest()); {
	case n != 0 && n != 16:
		return fmt.Errorf("manifest ID has %d bytes, want 16", n)
	case m.GetStart() < 0 || m.GetEnd() < m.GetStart():
		return fmt.Errorf("a tier cannot contain offsets %d to %d", m.GetStart(), m.GetEnd())
	case m.GetKept() < 0 || m.GetKept() > m.GetStart():
		return fmt.Errorf("remote storage cannot keep %d deleted offsets before its start offset %d", m.GetKept(), m.GetStart())
	case m.GetPin().GetEnd() > m.GetEnd():
		return fmt.Errorf("a tier that ends at offset %d cannot be pinned at %d", m.GetEnd(), m.GetPin().GetEnd())
	case m.GetPin() != nil:
		return cmp.Or(checkTier(m.GetPin()), checkTierEpochs(m.GetEpochs()))
	}
	return checkTierEpochs(m.GetEpochs())
}

func checkTiers(partitions []*pb.Partition) error {
	for i, p := range partitions {
		if err := checkTier(p.GetTier()); err != nil {
			return fmt.Errorf("partition %d: %w", i, err)
		}
	}
	return nil
}

// ShareMessages converts Topic.Shares, the topics whose objects hold a fork's records.
func ShareMessages(shares []Share) []*pb.Share {
	return lists.Map(shares, func(s Share) *pb.Share {
		return &pb.Share{TopicId: slices.Clone(s.Topic[:]), Ends: converted[int64](s.Ends)}
	})
}

// SharesFrom is the inverse of ShareMessages. It checks messages from other nodes.
func SharesFrom(messages []*pb.Share) ([]Share, error) {
	if err := checkShares(messages); err != nil {
		return nil, err
	}
	return sharesOf(messages), nil
}

func sharesOf(messages []*pb.Share) []Share {
	return lists.Map(messages, func(m *pb.Share) Share {
		return Share{Topic: kafka.TopicID(m.GetTopicId()), Ends: converted[kafka.Offset](m.GetEnds())}
	})
}

// checkFork checks where the records of a fork come from. A topic that is not a fork has neither
// forkOf nor shares.
func checkFork(m forkFields) error {
	if n := len(m.GetForkOf()); n != 0 && n != 16 {
		return fmt.Errorf("ID of the forked topic has %d bytes, want 16", n)
	}
	if n := len(m.GetContinues()); n != 0 && n != 16 {
		return fmt.Errorf("first ID of the topic has %d bytes, want 16", n)
	}
	return checkShares(m.GetShares())
}

// forkFields are the fields in which the messages of a topic name other topics.
type forkFields interface {
	GetForkOf() []byte
	GetContinues() []byte
	GetShares() []*pb.Share
}

func checkShares(shares []*pb.Share) error {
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

// DroppedMessage converts the entry of a deleted topic whose objects are still in the bucket.
func DroppedMessage(d DroppedTier) *pb.DroppedTier {
	m := &pb.DroppedTier{TopicId: slices.Clone(d.Topic[:]), Name: d.Name, SinceMs: d.Since.UnixMilli()}
	if d.Restorable != nil {
		m.Kept, m.CutOff = topicMessage(d.Restorable), d.CutOff
		// An undo needs neither of these, and a standby may have a lower level.
		m.Kept.FirstLeaderEpoch, m.Kept.InheritedPolicy = 0, false
		for p := range d.Restorable.Partitions.All() {
			m.Partitions = append(m.Partitions, &pb.Partition{
				Replicas: converted[int32](p.Settled(p.Replicas)), LeaderEpoch: int32(p.LeaderEpoch), Tier: TierMessage(p.Tier)})
		}
	}
	return m
}

// DroppedOf is the inverse of DroppedMessage. It checks messages from other nodes.
func DroppedOf(m *pb.DroppedTier) (d DroppedTier, err error) {
	if len(m.GetTopicId()) != 16 {
		return d, fmt.Errorf("remote storage of deleted topic %q: topic ID has %d bytes, want 16", m.GetName(), len(m.GetTopicId()))
	}
	d = DroppedTier{Topic: kafka.TopicID(m.GetTopicId()), Name: m.GetName(), Since: timeOf(m.GetSinceMs())}
	if m.GetKept() == nil {
		return d, nil
	}
	d.CutOff = m.GetCutOff()
	if d.Restorable, err = TopicOf(m.GetKept(), m.GetPartitions()); err == nil && (d.Restorable.ID != d.Topic || d.Restorable.Partitions.Len() == 0) {
		err = fmt.Errorf("remote storage of deleted topic %q: the topic saved for a restore has another ID, or no partitions", m.GetName())
	}
	return d, err
}

func (f *fold) tierDropped(m *pb.DroppedTier) {
	d, err := DroppedOf(m)
	if err != nil || f.img.TopicByID(d.Topic) != nil {
		return
	}
	if m.GetAdded() != nil {
		f.cutOffAdded(d.Topic, m.GetAdded())
		return
	}
	if m.GetSinceMs() == 0 {
		d.Since = f.time
	}
	f.img.setDropped(d)
	if d.Restorable != nil {
		f.img.inheritErased(d.Restorable)
	}
}

func (r *SnapshotReader) droppedTier(m *pb.DroppedTier) error {
	d, err := DroppedOf(m)
	if err == nil {
		r.img.setDropped(d)
	}
	return err
}

// setDropped adds or replaces the entry of a deleted topic whose objects are still in the bucket. A
// deleted fork that can still be restored keeps its sources' objects alive.
func (img *Image) setDropped(d DroppedTier) {
	img.forgetDropped(d.Topic)
	if img.dropped = tree.With(img.dropped, d.Topic, d); d.Restorable != nil {
		img.addForks(d.Restorable)
	}
}

func (img *Image) forgetDropped(id kafka.TopicID) {
	if old, _ := tree.Get(img.dropped, id); old.Restorable != nil {
		img.removeForks(old.Restorable)
	}
	img.dropped = tree.Without(img.dropped, id)
}
