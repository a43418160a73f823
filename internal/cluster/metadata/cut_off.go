package metadata

import (
	"cmp"
	"slices"
	"strconv"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// An unclean election can cut records off a partition that the bucket has. That is a deletion, so
// they stay restorable for Image.Keep. But new records get the same offsets, so the partition's
// Tier cannot describe them. They become a fork that is deleted from its beginning: a DroppedTier
// with CutOff set. Like any deleted topic, it expires, reaches a standby, and keeps the objects
// that it shares alive.
//
// Suppose that orders has partitions 0 and 1, and partition 1 loses its only disk. The entry then
// has partition 1 as it was before the election, and nothing of partition 0. A restore from it
// takes partition 0 from orders itself.

// CutOff is the part of a KeepTopic that keeps a partition as it was before an election.
type CutOff struct {
	Partition   kafka.TopicPartition
	LeaderEpoch kafka.LeaderEpoch // of the sender
	// Tier has the records, and the epoch of the election. Without it, the command only creates
	// the entry, so that any object under its ID is deleted in the end.
	Tier      *Tier
	SharedEnd kafka.Offset // the records below it are in the partition's own objects
}

// CutOffMessage encodes c.
func CutOffMessage(c CutOff) *pb.CutOff {
	return &pb.CutOff{
		TopicId: c.Partition.Topic[:], Index: c.Partition.Partition, LeaderEpoch: int32(c.LeaderEpoch),
		Tier: TierMessage(c.Tier), SharedEnd: int64(c.SharedEnd),
	}
}

// CutOffOf is the inverse of CutOffMessage. It checks messages from other nodes.
func CutOffOf(m *pb.CutOff) (CutOff, error) {
	if err := cmp.Or(CheckID("topic ID", m.GetTopicId()), checkTier(m.GetTier())); err != nil {
		return CutOff{}, err
	}
	return CutOff{
		Partition:   kafka.TopicPartition{Topic: kafka.TopicID(m.GetTopicId()), Partition: m.GetIndex()},
		LeaderEpoch: kafka.LeaderEpoch(m.GetLeaderEpoch()),
		Tier:        tierOf(m.GetTier()),
		SharedEnd:   kafka.Offset(m.GetSharedEnd()),
	}, nil
}

// cutOffAdded adds a partition to an entry. A record with the whole entry for each of a thousand
// partitions would take a hundred megabytes.
func (f *fold) cutOffAdded(id kafka.TopicID, m *pb.CutOff) {
	c, err := CutOffOf(m)
	if err != nil || !f.img.Dropped(id).CutOff || f.img.Partition(c.Partition) == nil {
		return
	}
	d := f.img.WithCutOff(id, c)
	d.Since = f.time
	f.img.setDropped(d)
	f.img.inheritErased(d.Restorable)
}

// LastLoss returns the last leader epoch whose election may have lost committed records; at most 0
// if there is none.
func (p *Partition) LastLoss() kafka.LeaderEpoch { return max(p.loss.Epoch, p.Past().Lossy) }

// releasedResource remembers the elections whose entries were purged or have expired. Packs hold
// their records for another hour or more, and nothing may bring those back. The resource's name is
// the topic's ID in hexadecimal, its keys are partitions, and its values leader epochs. Like
// QueuesResource, it goes with its topic, causes no events, and other clusters do not copy it.
const releasedResource ResourceType = 110

func releasedOf(id kafka.TopicID) Resource { return Resource{Type: releasedResource, Name: id.Hex()} }

// KeptLoss returns the last election whose cut-off records were kept for a partition; 0 if there is
// none. From compat.LastingPurges on, it counts even if they were purged or have expired since.
func (img *Image) KeptLoss(id kafka.TopicPartition) kafka.LeaderEpoch {
	election := img.releasedLoss(id)
	for _, d := range img.CutOffsOf(id.Topic) {
		if d.Restorable.HasRecordsOf(id.Partition) {
			election = max(election, d.Restorable.Partitions.At(id.Partition).LeaderEpoch)
		}
	}
	return election
}

func (img *Image) releasedLoss(id kafka.TopicPartition) kafka.LeaderEpoch {
	value := img.Config(releasedOf(id.Topic))[strconv.Itoa(int(id.Partition))]
	election, _ := strconv.ParseInt(value, 10, 32) // 0 without a value
	return kafka.LeaderEpoch(election)
}

// CutOffReleased returns the change that KeptLoss needs when an entry stops being restorable; nil
// if it needs none.
func (img *Image) CutOffReleased(d DroppedTier) *pb.ConfigChanged {
	if !d.CutOff || d.IsEndedBackup() || !img.Has(compat.LastingPurges) || img.TopicByID(d.Restorable.ForkOf) == nil {
		return nil
	}
	elections := map[string]string{}
	for p := range d.Restorable.Partitions.All() {
		id := kafka.TopicPartition{Topic: d.Restorable.ForkOf, Partition: p.Index}
		if p.Tier != nil && p.LeaderEpoch > img.releasedLoss(id) {
			elections[strconv.Itoa(int(p.Index))] = strconv.Itoa(int(p.LeaderEpoch))
		}
	}
	if len(elections) == 0 {
		return nil
	}
	r := releasedOf(d.Restorable.ForkOf)
	return &pb.ConfigChanged{ResourceType: int32(r.Type), ResourceName: r.Name, Set: ConfigEntries(elections)}
}

// KeepsCutOffs reports whether the records that an election cuts off a topic's backup stay
// restorable.
func (img *Image) KeepsCutOffs() bool { return img.Keep() > 0 && img.Has(compat.CutOffs) }

// ElectionAdvice says what an unclean election does to the backup, given Image.KeepsCutOffs.
func ElectionAdvice(keeps bool) string {
	if keeps {
		return "what the election cuts off a backup stays restorable for " + KeepKey +
			", with chronik topic restore TOPIC --as NEW"
	}
	return "a backup may have the missing records, but the election erases them there: first follow " +
		`"Save records from the backup" in docs/reference/recovery.md`
}

// HasRecordsOf reports whether the bucket has records of a partition, deleted ones included.
func (t *Topic) HasRecordsOf(index int32) bool {
	p := t.Partitions.At(index)
	return p != nil && p.Tier != nil && p.Tier.RestorableStart() < p.Tier.End
}

// CutOffsOf returns the entries with what elections have cut off a topic, the newest first.
func (img *Image) CutOffsOf(id kafka.TopicID) (all []DroppedTier) {
	for d := range img.DroppedTiers() {
		if d.CutOff && d.Restorable.ForkOf == id && !d.IsEndedBackup() {
			all = append(all, d)
		}
	}
	slices.SortStableFunc(all, func(a, b DroppedTier) int { return b.Since.Compare(a.Since) })
	return all
}

// WithCutOff returns the entry with an ID, which may not exist yet, after c was added to it.
func (img *Image) WithCutOff(id kafka.TopicID, c CutOff) DroppedTier {
	source := img.TopicByID(c.Partition.Topic)
	old := cmp.Or(img.Dropped(id).Restorable, &Topic{})
	var partitions []*Partition
	for p := range source.Partitions.All() {
		kept := old.Partitions.At(p.Index)
		if kept == nil {
			kept = &Partition{Index: p.Index, Replicas: p.Settled(p.Replicas)}
		}
		if p.Index == c.Partition.Partition && c.Tier != nil {
			kept = &Partition{Index: p.Index, Replicas: kept.Replicas, LeaderEpoch: c.Tier.LeaderEpoch, Tier: c.Tier}
		}
		partitions = append(partitions, kept)
	}
	ends := make([]kafka.Offset, len(partitions))
	ends[c.Partition.Partition] = c.SharedEnd
	return DroppedTier{Topic: id, Name: source.Name, CutOff: true, Restorable: &Topic{
		Name: source.Name, ID: id, Config: source.Config, Partitions: PartitionsOf(partitions...),
		ForkOf: source.ID, Shares: source.joinShares(old.Shares, source.InheritedShares(ends)),
		Deduplicated: source.Deduplicated,
	}}
}

// SourceOf returns the topic from which a fork of t takes a partition. That is t itself, unless it
// has what elections have cut off other partitions.
func (img *Image) SourceOf(t *Topic, index int32) *Topic {
	if !img.Dropped(t.ID).CutOff || t.HasRecordsOf(index) {
		return t
	}
	return cmp.Or(img.TopicOrRestorable(t.ForkOf), t)
}

// ForkShares returns Topic.Shares for a new fork of t whose partitions end at these offsets.
func (img *Image) ForkShares(t *Topic, ends []kafka.Offset) []Share {
	own, others := slices.Clone(ends), make([]kafka.Offset, len(ends))
	other := t
	for i := range ends {
		if source := img.SourceOf(t, int32(i)); source != t {
			other, others[i], own[i] = source, ends[i], 0
		}
	}
	if other == t {
		return t.InheritedShares(ends)
	}
	return other.joinShares(t.InheritedShares(own), other.InheritedShares(others))
}

// joinShares merges the shares of two forks of t that have different partitions.
func (t *Topic) joinShares(a, b []Share) (all []Share) {
	for _, s := range slices.Concat(a, b) {
		i := slices.IndexFunc(all, func(x Share) bool { return x.Topic == s.Topic })
		if i < 0 {
			i, all = len(all), append(all, Share{Topic: s.Topic})
		}
		joined := make([]kafka.Offset, max(len(all[i].Ends), len(s.Ends)))
		copy(joined, all[i].Ends)
		for index, end := range s.Ends {
			joined[index] = max(joined[index], end)
		}
		all[i].Ends = joined
	}
	rank := func(s Share) int { // the order of the records: t's sources, t, a fork of t
		if i := slices.IndexFunc(t.Shares, func(x Share) bool { return x.Topic == s.Topic }); i >= 0 {
			return i
		}
		if s.Topic == t.ID {
			return len(t.Shares)
		}
		return len(t.Shares) + 1
	}
	slices.SortStableFunc(all, func(a, b Share) int { return cmp.Compare(rank(a), rank(b)) })
	return all
}
