package decide

import (
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// kept returns the new value of metadata.Tier.Kept when the tier old gets a new start. Deleted
// records below release are no longer kept.
func (s State) kept(old metadata.Tier, start, release kafka.Offset) kafka.Offset {
	if s.Image.Keep() == 0 || old.KeptStart() == old.End { // the bucket has no earlier records
		return 0
	}
	return max(start-max(old.KeptStart(), release), 0)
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
	if at := s.Image.Level(); at < metadata.BackupLevel {
		return Decision{}, kafka.ErrUnsupportedVersion.With("deleted topics are kept from cluster level %d on, and the cluster is at "+
			"level %d; run `chronik cluster upgrade` once all nodes run this release", metadata.BackupLevel, at)
	}
	record := func(reason string, m *pb.DroppedTier) []*pb.Record {
		return []*pb.Record{{Reason: reason, Kind: &pb.Record_TierDropped{TierDropped: m}}}
	}
	topic, old := s.Image.TopicByID(c.ID), s.Image.Dropped(c.ID)
	switch {
	case topic != nil && (c.Release || c.Deleted != nil):
		return Decision{}, kafka.ErrInvalidRequest.With("topic %q is not deleted", topic.Name)
	case c.Release && old.Kept == nil, !c.Release && old.Kept != nil:
		return Decision{}, nil
	case c.Release:
		old.Kept = nil
		return Decision{Records: record("a deleted topic is not kept any more", metadata.DroppedMessage(old))}, nil
	case c.Deleted != nil:
		return Decision{Records: record("kept by the other cluster", metadata.DroppedMessage(*c.Deleted))}, nil
	case topic != nil && topic.Epochs() != c.Epochs:
		return Decision{}, kafka.ErrInvalidUpdateVersion.With("the leaders of topic %q have changed while its records were uploaded", topic.Name)
	}
	d, err := s.deleteTopic(DeleteTopic{ID: c.ID})
	if err == nil && s.Image.Keeps(topic) {
		m := metadata.DroppedMessage(metadata.DroppedTier{Topic: c.ID, Name: topic.Name, Kept: topic})
		m.SinceMs = 0
		d.Records = append(d.Records, record("the deleted topic can be restored", m)...)
	}
	return d, err
}
