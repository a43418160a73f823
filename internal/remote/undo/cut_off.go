package undo

import (
	"context"
	"fmt"
	"slices"

	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
)

// What an election has cut off a topic has an ID of its own (metadata.CutOff), but the topic's
// name. A restore by that name takes it in place of the present records of its partitions, unless
// it asks for a later time, or undoes the topic's deletion.

// hasRecords reports whether a restorable entry is worth listing. One for an election exists
// before its records are saved.
func hasRecords(d metadata.DroppedTier) bool { return !d.CutOff || len(cutPartitions(d)) > 0 }

// cutPartitions returns the partitions of which an entry has what an election has cut off.
func cutPartitions(d metadata.DroppedTier) (indexes []int32) {
	for p := range d.Restorable.Partitions.All() {
		if d.Restorable.HasRecordsOf(p.Index) {
			indexes = append(indexes, p.Index)
		}
	}
	return indexes
}

// HasCutOffs reports whether records that elections have cut off a topic can be restored.
func HasCutOffs(img *metadata.Image, topic *metadata.Topic) bool {
	return slices.ContainsFunc(img.CutOffsOf(topic.ID), hasRecords)
}

// WithCutOffs returns topics and the entries with what elections have cut off them.
func WithCutOffs(img *metadata.Image, topics []*metadata.Topic) []*metadata.Topic {
	all := slices.Clone(topics)
	for _, topic := range topics {
		for _, d := range img.CutOffsOf(topic.ID) {
			all = append(all, d.Restorable)
		}
	}
	return all
}

// belongsTo returns the topic that an entry was cut off; nil if it is a deleted topic, or has
// outlived its own.
func belongsTo(img *metadata.Image, id kafka.TopicID) *metadata.Topic {
	if d := img.Dropped(id); d.CutOff {
		return img.TopicOrRestorable(d.Restorable.ForkOf)
	}
	return nil
}

// chooseCutOff sets o.cutOff: the first election after the time of the restore, or the last one.
func (s *Service) chooseCutOff(ctx context.Context, o *Origin) error {
	if o.cutOff != nil || o.Whole() || (o.byID && o.At == Latest) {
		return nil
	}
	if o.Deleted.IsZero() { // the election may have been a moment ago
		if err := s.o.Tier.AwaitCutOffs(ctx, o.Topic); err != nil {
			return err
		}
	}
	for _, d := range lists.Filter(s.o.Store.Image().CutOffsOf(o.Topic.ID), hasRecords) {
		if d.Since.UnixMilli() >= o.At || (o.At == Latest && o.cutOff == nil) {
			o.cutOff = d.Restorable
		}
	}
	return nil
}

// cutOffNotes says which elections a restore undoes, and which it does not.
func cutOffNotes(img *metadata.Image, o Origin) (notes []string) {
	for _, d := range lists.Filter(img.CutOffsOf(o.Topic.ID), hasRecords) {
		names := lists.Map(cutPartitions(d), func(index int32) string { return fmt.Sprint(d.Name, "/", index) })
		which := fmt.Sprintf("%s from before the election at %s", human.List(names, 20), timeText(d.Since))
		if o.cutOff == nil || o.cutOff.ID != d.Topic {
			notes = append(notes, fmt.Sprintf("to restore %s, name the ID %s", which, d.Topic))
			continue
		}
		notes = append(notes, fmt.Sprintf("this restores %s, without the records that were written there since; "+
			"to restore those, name the ID %s", which, o.Topic.ID))
	}
	return notes
}
