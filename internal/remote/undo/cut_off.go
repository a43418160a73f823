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
// it asks for a later time, or undoes the topic's deletion. The same holds for an ended backup, but
// that is no better than the topic's present one.

// hasRecords reports whether a restorable entry has records. One for an election or an ended backup
// exists before they are saved.
func hasRecords(d metadata.DroppedTier) bool { return !d.CutOff || len(cutPartitions(d)) > 0 }

// isListed reports whether a restorable entry has records, or is about to get a backup's.
func isListed(img *metadata.Image, d metadata.DroppedTier) bool {
	return hasRecords(d) || len(img.Unkept(d)) > 0
}

// EndedBackups returns a topic's ended backups that can be restored, the newest first.
func EndedBackups(img *metadata.Image, id kafka.TopicID) []metadata.DroppedTier {
	return lists.Filter(img.EndedBackupsOf(id), func(d metadata.DroppedTier) bool { return isListed(img, d) })
}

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

// WithCutOffs returns topics, what elections have cut off them, and their ended backups.
func WithCutOffs(img *metadata.Image, topics []*metadata.Topic) []*metadata.Topic {
	all := slices.Clone(topics)
	for _, topic := range topics {
		for _, d := range slices.Concat(img.CutOffsOf(topic.ID), img.EndedBackupsOf(topic.ID)) {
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
// Without one, it may be an ended backup.
func (s *Service) chooseCutOff(ctx context.Context, o *Origin) error {
	if o.cutOff == nil && !o.Whole() && (!o.byID || o.At != Latest) {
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
	}
	return s.chooseEndedBackup(ctx, o)
}

// chooseEndedBackup sets o.cutOff to the first backup that has ended after the time of the restore,
// or to the last one if the topic has none now. It waits until that has all its partitions.
func (s *Service) chooseEndedBackup(ctx context.Context, o *Origin) error {
	img := s.o.Store.Image()
	if o.cutOff == nil && !o.Whole() {
		for _, d := range EndedBackups(img, o.Topic.ID) {
			if d.Since.UnixMilli() >= o.At || (o.cutOff == nil && o.Deleted.IsZero() && !img.Uploads(o.Topic)) {
				o.cutOff = d.Restorable
			}
		}
	}
	if o.cutOff == nil || !img.Dropped(o.cutOff.ID).IsEndedBackup() {
		return nil
	}
	if err := s.o.Tier.AwaitEndedBackup(ctx, o.cutOff.ID); err != nil {
		return err
	}
	d := s.o.Store.Image().Dropped(o.cutOff.ID)
	if d.Restorable == nil || !hasRecords(d) {
		return kafka.ErrInvalidRequest.With("the ended backup of topic %s has no records", o.Topic.Name)
	}
	o.cutOff = d.Restorable
	return nil
}

// endedBackupNotes says which ended backup a restore uses, and which it does not.
func endedBackupNotes(img *metadata.Image, o Origin) (notes []string) {
	if d := img.Dropped(o.Topic.ID); d.IsEndedBackup() { // it has outlived its topic
		return []string{endedBackupNote(d)}
	}
	for _, d := range EndedBackups(img, o.Topic.ID) {
		if o.cutOff != nil && o.cutOff.ID == d.Topic {
			notes = append(notes, endedBackupNote(d))
			continue
		}
		notes = append(notes, fmt.Sprintf("to restore from the backup that was turned off at %s, name the ID %s",
			timeText(d.Since), d.Topic))
	}
	return notes
}

func endedBackupNote(d metadata.DroppedTier) string {
	return "this restores from the backup that was turned off at " + timeText(d.Since) +
		": it lacks the records that were written since, and has those that were deleted since"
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
