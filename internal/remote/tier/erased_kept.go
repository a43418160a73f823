package tier

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/format"
)

// The search for an erasure cannot read what was deleted before it, but an undo can bring that
// back. So the receipt waits until those records are gone from the bucket.

// noteDelay is how long after a deletion its note (format.Note) may be dated.
const noteDelay = 2 * time.Minute

func (s *surveyor) checkKept(ctx context.Context) (string, error) {
	for d := range s.img.DroppedTiers() {
		if waiting, err := s.checkDropped(ctx, d); waiting != "" || err != nil {
			return waiting, err
		}
	}
	if waiting, err := s.findFloors(ctx); waiting != "" || err != nil {
		return waiting, err
	}
	for _, topicID := range s.e.Searched {
		topic := s.img.TopicOrRestorable(topicID)
		if topic == nil {
			continue
		}
		for p := range topic.Partitions.All() {
			id := topic.TopicPartition(p.Index)
			if p.Tier == nil || s.kept[id] {
				continue
			}
			if waiting, err := s.checkReleased(ctx, topic, id, *p.Tier); waiting != "" || err != nil {
				return waiting, err
			}
			if err := s.noteDeletedHead(ctx, topic, id, *p.Tier); err != nil {
				return "", err
			}
			s.kept[id] = true
		}
	}
	return "", nil
}

// findFloors waits until the earlier deletions are final in all searched partitions, and notes
// their floors. Each floor that was noted later would start another wait in checkReleased.
func (s *surveyor) findFloors(ctx context.Context) (string, error) {
	for _, topicID := range s.e.Searched {
		topic := s.img.TopicOrRestorable(topicID)
		if topic == nil {
			continue
		}
		for p := range topic.Partitions.All() {
			id := topic.TopicPartition(p.Index)
			if _, found := s.floors[id]; found || p.Tier == nil {
				continue
			}
			if keeps, err := s.keepsEarlier(ctx, id, *p.Tier); keeps || err != nil {
				return s.whyKept(id), err
			}
			s.floors[id] = p.Tier.RestorableStart()
		}
	}
	return "", nil
}

// checkDropped waits for what was deleted, cut off or put aside before the erasure. So it does in
// the hour after it, in which a copy may still have had records that its log had lost (erase.go).
func (s *surveyor) checkDropped(ctx context.Context, d metadata.DroppedTier) (string, error) {
	searched := slices.Contains(s.e.Searched, d.Topic) ||
		d.CutOff && d.Restorable != nil && slices.Contains(s.e.Searched, d.Restorable.ForkOf)
	switch {
	case len(s.e.Searched) == 0 || d.Since.Sub(s.e.Time) >= eraseInterval:
		return "", nil
	case d.Restorable != nil && searched:
		return s.whyRestorable(d), nil
	case d.Restorable != nil:
		return "", nil
	}
	objects, err := s.list(ctx, format.TopicPrefix(s.img.BucketDirectory(), d.Topic))
	for _, o := range objects {
		if name, ok := format.ParseKey(o.Key); ok && !name.Manifest && !s.staysForFork(name, d.Name) {
			return fmt.Sprintf("the objects of the deleted topic %s are not deleted yet", d.Name), nil
		}
	}
	return "", err
}

// staysForFork reports whether a fork keeps an object whose topic has deleted the records. The
// search has read the forks, so it notes only an object of which they have just a part.
func (s *surveyor) staysForFork(name format.Name, topic string) bool {
	shares := s.img.SharesOf(name.Partition)
	if !shared(shares, name) {
		return false
	}
	hasAll := func(r metadata.OffsetRange) bool { return r.Start <= name.Start && name.End <= r.End }
	if !slices.ContainsFunc(shares, hasAll) {
		s.notes = metadata.WithNotes(s.notes, fmt.Sprintf("topic %s has deleted records that could not be searched "+
			"in segments that a fork or restored topic shares; they stay until that is purged", topic))
	}
	return true
}

// keepsEarlier reports whether an undo can bring back records that were deleted before the erasure.
func (s *surveyor) keepsEarlier(ctx context.Context, id kafka.TopicPartition, tier metadata.Tier) (bool, error) {
	if tier.Restorable == 0 {
		return false, nil
	}
	prefix := format.NotePrefix(s.img.BucketDirectory(), id)
	objects, err := s.list(ctx, prefix)
	for _, o := range objects { // the oldest deletion comes first
		if n, ok := format.ParseNote(strings.TrimPrefix(o.Key, prefix)); ok && n.Start > tier.RestorableStart() {
			return n.Time <= s.e.Time.Add(noteDelay).UnixMilli(), nil
		}
	}
	return true, err
}

// checkReleased waits for the objects that no undo needs any more. They leave the metadata first,
// and the bucket only after the next backup. On a busy topic, retention has released further ones
// by then. So only those count that lie below the floor at which the earlier deletions were final.
func (s *surveyor) checkReleased(
	ctx context.Context, topic *metadata.Topic, id kafka.TopicPartition, tier metadata.Tier,
) (string, error) {
	floor := s.floors[id]
	if floor == 0 || s.img.Partition(id) == nil { // checkDropped answers for a deleted topic
		return "", nil
	}
	for o, err := range s.m.o.Bucket.List(ctx, format.PartitionPrefix(s.img.BucketDirectory(), id), "") {
		name, ok := format.ParseKey(o.Key)
		switch {
		case err != nil:
			return "", err
		case !ok || name.Manifest:
		case name.Start >= floor: // the keys ascend by offset
			return "", nil
		case name.End <= floor && !s.staysForFork(name, topic.Name):
			return fmt.Sprintf("the objects with deleted records of %s are not deleted yet", nameOf(s.img, id)), nil
		case name.End > floor && !tier.Copy: // the tier may begin in a later object by now
			s.noteDeleted(topic)
		}
	}
	return "", nil
}

// noteDeletedHead names a tiered topic whose first object has deleted records. No client and no
// undo can read them, but they stay until the rest of the object is deleted.
func (s *surveyor) noteDeletedHead(
	ctx context.Context, topic *metadata.Topic, id kafka.TopicPartition, tier metadata.Tier,
) error {
	if tier.Copy || tier.Empty() || tier.Start == 0 {
		return nil
	}
	m, err := s.m.objectsIn(ctx, id, tier, tier.Start, tier.Start+1)
	if err == nil && len(m.Objects) > 0 && m.Objects[0].Start < tier.Start {
		s.noteDeleted(topic)
	}
	return err
}

func (s *surveyor) noteDeleted(topic *metadata.Topic) {
	s.notes = metadata.WithNotes(s.notes, fmt.Sprintf("topic %s has deleted records that could not be searched "+
		"in tiered segments with live ones; they stay until those are deleted too", topic.Name))
}

func (s *surveyor) whyKept(id kafka.TopicPartition) string {
	if d := s.img.Dropped(id.Topic); d.Restorable != nil {
		return s.whyRestorable(d)
	}
	return fmt.Sprintf("deleted records of %s can be restored for %s; wait for that, or lower backup.keep.ms",
		nameOf(s.img, id), human.Seconds(s.img.Keep().Seconds()))
}

func (s *surveyor) whyRestorable(d metadata.DroppedTier) string {
	what := "the deleted topic " + d.Name
	switch {
	case d.IsEndedBackup():
		what = "the ended backup of topic " + d.Name
	case d.CutOff:
		what = "what an election has cut off topic " + d.Name
	}
	return fmt.Sprintf("%s can be restored until %s; wait for that, or run chronik topic delete --purge %s",
		what, d.Since.Add(s.img.Keep()).UTC().Format(time.RFC3339), d.Topic)
}
