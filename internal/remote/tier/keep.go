package tier

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"chronik/internal/base/kafka"
	"chronik/internal/base/wall"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
)

// With backup.keep.ms, deleted records stay restorable ("kept") for a while. The metadata record
// which offsets are kept (metadata.Tier.Restorable), and that alone protects their objects. The
// details go to the bucket: each time the log start advances, the leader writes a note with the
// time and the affected objects.
//
// For example, DeleteRecords moves the start from 0 to 700 at noon. The leader writes a note "700,
// noon" that lists the objects below 700, before it commits any manifest without them. At noon the
// next day, it releases the offsets below 700 in the metadata, and then deletes the note and the
// objects. A restore in between joins the notes and the manifest (restore.go).

// logStart returns the first offset of a log, counting the records in its tier.
func logStart(tier metadata.Tier, p Partition) kafka.Offset {
	if tier.Copy || tier.Empty() {
		return max(tier.Start, p.LocalStart())
	}
	return tier.Start
}

// keep records new deletions in the bucket (format.Note), so that they can be undone, and gives up
// the records that were deleted more than backup.keep.ms ago.
func (r *pass) keep(ctx context.Context) error {
	r.sweepUnshared()
	tier := r.tier()
	if err := r.note(ctx, tier, tier.Start); err != nil {
		return err
	}
	keep, release := r.m.o.Metadata.Image().Keep(), tier.RestorableStart()
	for _, n := range r.notes {
		if n.Start <= tier.Start && wall.Confirmed(r.m.o.Clock).UnixMilli()-n.Time >= keep.Milliseconds() {
			release = max(release, n.Start)
		}
	}
	if release > tier.RestorableStart() || keep == 0 && tier.Restorable > 0 {
		err := r.change(ctx, metadata.ChangeTier{Base: tier.Manifest, Tier: tier, Release: release, Reason: "deleted records are not kept any more"})
		if err != nil {
			return err
		}
		if keep == 0 {
			r.sweepAt = r.m.now() // the next sweep finds the objects that have no note
		}
	}
	return r.dropNotes(ctx)
}

// dropNotes deletes the notes (format.Note) and the objects of deleted records that need no longer
// be restorable.
func (r *pass) dropNotes(ctx context.Context) error {
	floor, prefix := r.tier().RestorableStart(), format.NotePrefix(r.directory(), r.id)
	for ; len(r.notes) > 0 && r.notes[0].Start <= floor; r.notes = r.notes[1:] {
		key := prefix + r.notes[0].Name()
		m, err := r.m.manifests.readAs(ctx, key, r.notes[0].ID)
		if err == nil {
			if m.End() > floor && r.tier().Generation > 0 { // a rewrite may have replaced the last object
				r.sweepAt = earlier(r.sweepAt, r.m.now().Add(eraseInterval))
			}
			r.remove(slices.DeleteFunc(m.Objects, func(o format.Object) bool { return o.End > floor }))
		} else if !isLost(err) {
			return err
		}
		r.deleteAfter(0, key)
	}
	return nil
}

func isLost(err error) bool {
	var lost *lostManifest
	return errors.As(err, &lost)
}

// note keeps the objects below start restorable: it lists them in a format.Note, unless an earlier
// note does. start is the tier's current start, or the one about to be committed.
func (r *pass) note(ctx context.Context, tier metadata.Tier, start kafka.Offset) (err error) {
	keeps := r.m.o.Metadata.Image().Keep() > 0
	if tier.Restorable == 0 && (!keeps || tier.Empty() || start == tier.Start) {
		return nil
	}
	if !r.listed {
		if r.notes, err = r.m.notes(ctx, r.id); err != nil {
			return err
		}
		r.listed = true
	}
	noted := tier.RestorableStart()
	for _, n := range r.notes {
		if n.Start <= start { // otherwise the note is of a deletion that a restore of the cluster has undone
			noted = max(noted, n.Start)
		}
	}
	if noted >= start || !keeps {
		return nil
	}
	m, err := r.m.objectsIn(ctx, r.id, tier, noted, start)
	if isLost(err) { // write an empty note, to record the time
		m, err = &format.Manifest{}, nil
	}
	if err != nil {
		return err
	}
	for ; len(m.Objects) > format.ManifestObjectsMax; m.Objects = m.Objects[format.ManifestObjectsMax:] {
		part := *m
		part.Objects = m.Objects[:format.ManifestObjectsMax]
		if err := r.writeNote(ctx, part.End(), &part); err != nil {
			return err
		}
	}
	return r.writeNote(ctx, start, m)
}

func (r *pass) writeNote(ctx context.Context, start kafka.Offset, m *format.Manifest) error {
	m.Cluster, m.Topic, m.TopicID, m.Partition = r.directory(), r.p.Topic(), r.id.Topic.Hex(), r.id.Partition
	m.LeaderEpoch, m.Written = r.epoch, wall.Now(r.m.o.Clock).UnixMilli()
	b, id := m.Encode()
	n := format.Note{Start: start, Time: m.Written, ID: id}
	if err := bucket.Ensure(ctx, r.m.o.Bucket, format.NotePrefix(r.directory(), r.id)+n.Name(), b); err != nil {
		return err
	}
	r.notes = append(r.notes, n)
	slices.SortStableFunc(r.notes, func(a, b format.Note) int { return cmp.Compare(a.Start, b.Start) })
	return nil
}

// notes lists a partition's records of deletions (format.Note), ascending by start.
func (m *Manager) notes(ctx context.Context, id kafka.TopicPartition) (notes []format.Note, err error) {
	prefix := format.NotePrefix(m.o.Metadata.Image().BucketDirectory(), id)
	for o, err := range m.o.Bucket.List(ctx, prefix, "") {
		if err != nil {
			return nil, err
		}
		if n, ok := format.ParseNote(strings.TrimPrefix(o.Key, prefix)); ok {
			notes = append(notes, n)
		}
	}
	return notes, nil
}

// objectsIn returns a manifest without references to older manifests. It has the partition's
// objects that overlap the offsets [from, to). These may lie below the tier's start: a manifest
// keeps listing deleted objects, even if the tier is empty.
func (m *Manager) objectsIn(ctx context.Context, id kafka.TopicPartition, tier metadata.Tier, from, to kafka.Offset) (*format.Manifest, error) {
	if tier.Manifest == [16]byte{} {
		return &format.Manifest{}, nil
	}
	head, err := m.manifests.get(ctx, format.ManifestKey(m.o.Metadata.Image().BucketDirectory(), id, tier.Manifest))
	if err != nil {
		return nil, err
	}
	part := *head
	part.Older = slices.DeleteFunc(slices.Clone(head.Older), func(o format.Older) bool { return o.End <= from || o.Start >= to })
	found := &format.Manifest{Deletes: head.Deletes, Compacted: head.Compacted}
	for o, err := range m.manifests.all(ctx, &part) {
		if err != nil {
			return nil, err
		}
		if o.End > from && o.Start < to {
			found.Objects = append(found.Objects, o)
		}
	}
	return found, nil
}
