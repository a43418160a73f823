package decide

import (
	"cmp"
	"slices"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// changeTier changes a partition's tier, the part of its log in the bucket. It is a compare-and-set
// on the leader epoch and the ID of the manifest that lists the objects. If the partition already
// has the requested tier, an earlier attempt has succeeded. NOT_CONTROLLER means that the leader
// has newer metadata than this controller.
func (s State) changeTier(c metadata.ChangeTier) (Decision, error) {
	topic, p, err := s.find(c.Partition)
	if err != nil {
		return Decision{}, err
	}
	var old metadata.Tier
	if p.Tier != nil {
		old = *p.Tier
	}
	tier := c.Tier
	replaces := tier.Copy && tier.Generation == old.Generation+1
	merges := tier.Generation == old.Generation+1 && tier.End == old.End
	tier.LeaderEpoch = c.LeaderEpoch
	if !replaces && !merges {
		tier.Generation = old.Generation
	}
	tier.Restorable, tier.Loading = s.restorable(old, tier.Start, c.Release), tier.Loading && old.Loading
	tier.Pin, tier.Refills = pinAfter(old, c), false
	tier.Epochs = s.tierEpochs(tier)
	if tier.Equal(p.Tier) {
		return Decision{}, nil
	}
	refuse := func(e *kafka.Error, format string, args ...any) (Decision, error) {
		return Decision{}, e.With("partition %s-%d: "+format, append([]any{topic.Name, p.Index}, args...)...)
	}
	switch {
	case c.LeaderEpoch > p.LeaderEpoch:
		return refuse(kafka.ErrNotController, "leader epoch %d is above the controller's %d", c.LeaderEpoch, p.LeaderEpoch)
	case c.LeaderEpoch < p.LeaderEpoch:
		return refuse(kafka.ErrFencedLeaderEpoch, "leader epoch %d is outdated; the current one is %d", c.LeaderEpoch, p.LeaderEpoch)
	}
	first := old.Served().Empty() && !tier.Served().Empty() && !s.Image.Mirrors(topic)
	switch {
	case first && p.Deleted.Epoch == c.LeaderEpoch && tier.Start < p.Deleted.Offset:
		return refuse(kafka.ErrInvalidUpdateVersion,
			"the records below offset %d were deleted meanwhile", p.Deleted.Offset)
	case c.Base != old.Manifest:
		return refuse(kafka.ErrInvalidUpdateVersion, "the change is based on the manifest %x, the tier has %x; retry with current metadata", c.Base, old.Manifest)
	case tier.Copy && !old.Served().Empty():
		return refuse(kafka.ErrInvalidRequest, "the tier cannot become a copy, because the disks may no longer have its records")
	case !replaces && (tier.Start < old.Start || tier.End < old.End && (tier.Start != tier.End || tier.Manifest == old.Manifest)):
		return refuse(kafka.ErrInvalidUpdateVersion,
			"the tier has the offsets %d to %d and cannot change to %d to %d; retry with current metadata",
			old.Start, old.End, tier.Start, tier.End)
	case !validTier(tier):
		return refuse(kafka.ErrInvalidRequest, "a tier cannot have %s", tier)
	case tier.Manifest == old.Manifest && tier.End != old.End && tier.Start != tier.End: // an empty tier needs no objects
		return refuse(kafka.ErrInvalidRequest, "an upload up to offset %d needs a manifest of its own", tier.End)
	}
	if tier.End < old.End && !replaces {
		tier.Generation++
	}
	records := []*pb.Record{{
		Reason: reasonOr(c.Reason, "tier changed by the leader"),
		Kind:   &pb.Record_TierChanged{TierChanged: &pb.TierChanged{TopicId: topic.ID[:], Index: p.Index, Tier: metadata.TierMessage(&tier)}},
	}}
	if old.Loading && !tier.Loading {
		records = append(records, loaded(topic, p.Index)...)
	}
	return Decision{Records: records}, nil
}

// pinAfter returns the value of old.Pin after a change: the earlier state of the tier that restores
// and standbys use. It is cleared on request, for a backup copy, and if all objects are deleted.
func pinAfter(old metadata.Tier, c metadata.ChangeTier) metadata.Pin {
	switch {
	case c.Unpin, c.Tier.Copy, c.Tier.End < old.End:
		return metadata.Pin{}
	case c.Pin && !old.Pin.Set:
		return metadata.Pin{Set: true, End: old.End, Manifest: old.Manifest, Objects: old.Objects, Bytes: old.Bytes}
	}
	return old.Pin
}

// tierEpochs returns the leader epochs that the metadata keep for a tier. A backup copy needs none,
// because its records are on the disks.
func (s State) tierEpochs(t metadata.Tier) metadata.TierEpochs {
	if t.Copy || !s.Image.Has(compat.TierEpochs) {
		return metadata.TierEpochs{}
	}
	return t.Epochs.Within(t.Start, t.End)
}

func validTier(t metadata.Tier) bool {
	return t.Restorable >= 0 && t.Restorable <= t.Start && t.Start <= t.End && t.Objects >= 0 && t.Bytes >= 0 && (t.Start == t.End || t.Manifest != [16]byte{})
}

// forgetTier removes a deleted topic from the list of those whose objects await deletion. If it is
// not there, an earlier attempt succeeded.
func (s State) forgetTier(c ForgetTier) (Decision, error) {
	if s.Image.TopicByID(c.ID) != nil {
		return Decision{}, kafka.ErrInvalidRequest.With("topic %q exists; its objects are in use", s.Image.TopicByID(c.ID).Name)
	}
	if !s.Image.HasDroppedTier(c.ID) {
		return Decision{}, nil
	}
	if d := s.Image.Dropped(c.ID); d.Restorable != nil {
		return Decision{}, kafka.ErrInvalidRequest.With("the deleted topic %q can still be restored", d.Name)
	}
	if forks := s.Image.ForksOf(c.ID); len(forks) > 0 {
		return Decision{}, kafka.ErrInvalidRequest.With("topic %q has records in the objects of the deleted topic %s", forks[0].Name, c.ID)
	}
	return Decision{Records: []*pb.Record{{
		Reason: "the objects of a deleted topic are gone",
		Kind:   &pb.Record_TierForgotten{TierForgotten: &pb.TierForgotten{TopicId: c.ID[:]}},
	}}}, nil
}

// startWithTiers adds the offset ranges that a forked or restored topic has in the bucket to the
// record that creates the topic. Each partition begins in a leader epoch above those of its
// existing records, so that epochs never decrease along the log.
func (s State) startWithTiers(t metadata.CreateTopic, record *pb.TopicCreated) error {
	switch {
	case len(t.Tiers) == 0 && t.ForkOf.IsZero():
		return nil
	case len(t.Tiers) != len(record.Partitions):
		return kafka.ErrInvalidPartitions.With("topic %q: %d tiers for %d partitions", t.Name, len(t.Tiers), len(record.Partitions))
	}
	var source *metadata.Topic
	if !t.ForkOf.IsZero() {
		record.ForkOf = t.ForkOf[:]
	}
	if record.Shares = metadata.ShareMessages(t.Shares); record.ForkOf != nil && record.Shares == nil {
		if source = s.Image.TopicByID(t.ForkOf); source == nil && t.Tiers[0].Loading {
			source = s.Image.Dropped(t.ForkOf).Restorable
		}
		if source == nil {
			return kafka.ErrUnknownTopicID.With("topic %q: there is no topic with the ID %s to fork; it may have been deleted", t.Name, t.ForkOf)
		}
	}
	ends := make([]kafka.Offset, len(t.Tiers))
	for i, tier := range t.Tiers {
		if tier.Pin, tier.Refills = (metadata.Pin{}), false; !validTier(tier) {
			return kafka.ErrInvalidRequest.With("topic %q, partition %d: a tier cannot have %s", t.Name, i, tier)
		}
		if source != nil && tier.Start < tier.End {
			var old metadata.Tier
			if p := s.Image.SourceOf(source, int32(i)).Partitions.At(int32(i)); p != nil && p.Tier != nil && (tier.Loading || !p.Tier.Copy) {
				old = *p.Tier
			}
			if tier.Start < old.RestorableStart() || tier.Start < old.Start && !tier.Loading || tier.End > old.End || tier.Generation != old.Generation {
				return kafka.ErrInvalidUpdateVersion.With("topic %q, partition %d: the fork needs %s, the bucket now has %s of topic %q; retry with current metadata",
					t.Name, i, tier, old, source.Name)
			}
			tier.LeaderEpoch, tier.Generation, tier.Restorable = max(tier.LeaderEpoch, old.LeaderEpoch), 0, 0
		}
		tier.Epochs = s.tierEpochs(tier)
		if tier == (metadata.Tier{}) {
			continue
		}
		ends[i] = tier.End
		record.Partitions[i].Tier = metadata.TierMessage(&tier)
		record.Partitions[i].LeaderEpoch = int32(tier.LeaderEpoch) + 1
	}
	if source != nil {
		record.Shares = metadata.ShareMessages(s.Image.ForkShares(source, ends))
	}
	return nil
}

// claimBucket records a claim on the cluster's directory in the bucket; see metadata.Claim. If the
// image already has the claim, an earlier attempt succeeded.
func (s State) claimBucket(c metadata.ClaimBucket) (Decision, error) {
	if _, ok := s.Image.Claim(c.Claim.ID); ok {
		return Decision{}, nil
	}
	d := Decision{Records: []*pb.Record{{Reason: "claim on the bucket", Kind: &pb.Record_BucketClaimed{BucketClaimed: metadata.ClaimMessage(c.Claim)}}}}
	if c.Forced {
		d.Records = append(d.Records, &pb.Record{
			Reason: "an operator claimed the bucket",
			Kind:   &pb.Record_LeaderEpochsRaised{LeaderEpochsRaised: &pb.LeaderEpochsRaised{Promoted: metadata.PromotedEpochs}},
		})
	}
	return d, nil
}

// restorable returns the new value of metadata.Tier.Restorable, the number of deleted but
// restorable offsets, when the tier old gets a new start. Deleted records below the offset release
// are no longer kept.
func (s State) restorable(old metadata.Tier, start, release kafka.Offset) kafka.Offset {
	if s.Image.Keep() == 0 || old.RestorableStart() == old.End { // the bucket has no deleted records to keep
		return 0
	}
	return max(start-max(old.RestorableStart(), release), 0)
}

// loaded returns the records to write when one partition of a restored topic has finished loading.
// Once all have, each begins a new leader epoch, in which clients can write.
func loaded(topic *metadata.Topic, index int32) (records []*pb.Record) {
	for p := range topic.Partitions.All() {
		if p.Index != index && p.Tier != nil && p.Tier.Loading {
			return nil
		}
		records = append(records, &pb.Record{Reason: "the topic is restored", Kind: &pb.Record_PartitionChanged{
			PartitionChanged: &pb.PartitionChanged{TopicId: topic.ID[:], Index: p.Index, NextLeaderEpoch: true}}})
	}
	return records
}

// keepTopic decides a KeepTopic. If the image already has the change, an earlier attempt succeeded,
// and nothing is written.
func (s State) keepTopic(c metadata.KeepTopic) (Decision, error) {
	topic, old := s.Image.TopicByID(c.ID), s.Image.Dropped(c.ID)
	grows := c.Deleted != nil && c.Deleted.Restorable != nil && old.Restorable != nil && c.Deleted.Updates(old)
	switch {
	case topic != nil && (c.Release || c.Deleted != nil || c.CutOff != nil):
		return Decision{}, kafka.ErrInvalidRequest.With("topic %q is not deleted", topic.Name)
	case c.CutOff != nil:
		return s.keepCutOff(c.ID, *c.CutOff)
	case c.Release && old.Restorable == nil, !c.Release && old.Restorable != nil && !grows:
		return Decision{}, nil
	case c.Release:
		released := s.cutOffReleased(old)
		old.Restorable = nil
		dropped := tierDropped("a deleted topic is not kept any more", metadata.DroppedMessage(old))
		return Decision{Records: append(dropped, released...)}, nil
	case c.Deleted != nil:
		m := metadata.DroppedMessage(*c.Deleted)
		for _, p := range m.Partitions {
			if p.Tier != nil {
				p.Tier.Refills = false
			}
		}
		m.CutOff = m.CutOff && s.Image.Has(compat.CutOffs)
		return Decision{Records: tierDropped("kept by the other cluster", m)}, nil
	case topic != nil && topic.Epochs() != c.Epochs:
		return Decision{}, kafka.ErrInvalidUpdateVersion.With("the leaders of topic %q have changed while its records were uploaded", topic.Name)
	}
	d, err := s.deleteTopic(DeleteTopic{ID: c.ID})
	if err == nil && s.Image.Keeps(topic) {
		m := metadata.DroppedMessage(metadata.DroppedTier{Topic: c.ID, Name: topic.Name, Restorable: topic})
		m.SinceMs = 0
		d.Records = append(d.Records, tierDropped("the deleted topic can be restored", m)...)
	}
	return d, err
}

func tierDropped(reason string, m *pb.DroppedTier) []*pb.Record {
	return []*pb.Record{{Reason: reason, Kind: &pb.Record_TierDropped{TierDropped: m}}}
}

// cutOffReleased returns the records that keep any leader from saving an entry's records again.
func (s State) cutOffReleased(d metadata.DroppedTier) []*pb.Record {
	m := s.Image.CutOffReleased(d)
	if m == nil {
		return nil
	}
	const reason = "records that an election has cut off are not kept any more"
	return []*pb.Record{{Reason: reason, Kind: &pb.Record_ConfigChanged{ConfigChanged: m}}}
}

// keepCutOff adds what an election has cut off a partition to the entry with an ID. An entry that
// has expired or was purged stays so, and that covers the partition too.
func (s State) keepCutOff(id kafka.TopicID, c metadata.CutOff) (Decision, error) {
	topic, p, err := s.find(c.Partition)
	if err = cmp.Or(err, s.Image.Require(compat.CutOffs)); err != nil {
		return Decision{}, err
	}
	kept := s.Image.Dropped(id).Restorable
	switch {
	case c.LeaderEpoch != p.LeaderEpoch:
		return Decision{}, kafka.ErrFencedLeaderEpoch.With("partition %s-%d is in leader epoch %d, not %d",
			topic.Name, p.Index, p.LeaderEpoch, c.LeaderEpoch)
	case c.Tier != nil && !validTier(*c.Tier):
		return Decision{}, kafka.ErrInvalidRequest.With("partition %s-%d: a tier cannot have %s",
			topic.Name, p.Index, c.Tier)
	case kept == nil && (s.Image.HasDroppedTier(id) || s.Image.WithCutOff(id, c).IsEndedBackup()):
		return Decision{Records: s.cutOffReleased(s.Image.WithCutOff(id, c))}, nil
	case kept != nil && (!s.Image.Dropped(id).CutOff || kept.ForkOf != topic.ID):
		return Decision{}, kafka.ErrInvalidRequest.With("the ID %s belongs to the deleted topic %q", id, kept.Name)
	case kept != nil && (c.Tier == nil || kept.HasRecordsOf(p.Index)):
		return Decision{}, nil
	case kept != nil && s.Image.Has(compat.EndedBackups):
		m := &pb.DroppedTier{TopicId: id[:], Name: topic.Name, Added: metadata.CutOffMessage(c)}
		return Decision{Records: tierDropped("one more partition can be restored", m)}, nil
	}
	return Decision{Records: keptFromNow(s.Image.WithCutOff(id, c))}, nil
}

// endedBackups returns the records that keep the backups which a change of settings turns off.
func (s State) endedBackups(r metadata.Resource, config *pb.Record) (records []*pb.Record) {
	topics := s.Image.Topics()
	switch {
	case !s.Image.BacksUp():
		return nil
	case r.Type == metadata.TopicResource:
		topics = slices.Values([]*metadata.Topic{s.Image.Topic(r.Name)})
	case r != metadata.Resource{Type: metadata.BrokerResource}:
		return nil
	}
	for _, d := range s.Image.EndedBackups(s.imageAfter(config), topics) {
		records = append(records, keptFromNow(d)...)
	}
	return records
}

// keptFromNow returns the records that add or replace an entry with metadata.DroppedTier.CutOff.
func keptFromNow(d metadata.DroppedTier) []*pb.Record {
	m := metadata.DroppedMessage(d)
	m.SinceMs = 0
	if d.IsEndedBackup() {
		return tierDropped("a backup that was turned off can be restored", m)
	}
	return tierDropped("records that an election has cut off can be restored", m)
}
