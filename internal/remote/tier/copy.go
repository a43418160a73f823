package tier

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
	"chronik/internal/storage/reclaim"
	"chronik/internal/storage/store"
)

// A topic without tiered storage is backed up by a copy of its log (metadata.Tier.Copy), which
// grows segment by segment, like a tiered topic's objects. But the disks have all of its records,
// so the leader can also rewrite it: upload the log from its start, and replace all objects with
// one commit. That repairs each of these conditions:
//
//   - Compaction has made the log much smaller than the copy.
//   - The copy still has records that the log has removed (erase.go).
//   - Compaction has overtaken the copy, so that the next segments may lack deletions.
//   - The bucket has lost an object, or the log has lost records in an unclean election.
//
// For example, a copy has 100 MB of a compacted log and the next 100 MB. Compaction shrinks all
// that to 100 MB, and the leader uploads them again. A rewrite is due once a third of the copy is
// obsolete, so such rewrites upload at most two bytes for each byte that producers write.

// deferFor is how long compaction waits for a rewrite of the log's copy in the bucket that makes no
// progress.
const deferFor = time.Minute

// rewrite is a replacement for a log's copy in the bucket, which is being uploaded and is not
// committed yet.
type rewrite struct {
	why     string
	end     kafka.Offset // the rewrite covers the segments up to this offset
	deletes kafka.Offset // the value of log.Log.DeletesRemovedBelow when the rewrite began
	objects []format.Object
	rest    []format.Object // objects of the old copy that stay, and follow the new ones
	asked   int64           // the value of task.erasuresAsked when the rewrite began
	began   metadata.Offset // the value of pass.began then
	failing bool            // the bucket has refused the last upload
}

// compacted returns the offset up to which compaction has changed the partition's log; see
// reclaim.Compacted.
func (r *pass) compacted() kafka.Offset { return reclaim.Compacted(r.log, r.p.LocalStart()) }

// mayBeCompacted reports whether a log may lack records because of compaction: its own or that of
// an earlier leader, under the present policy or an earlier one.
func mayBeCompacted(p Partition, l store.Reader) bool {
	return p.Config().CleanupPolicy.Compact || l.EverCompactedBelow() > p.LocalStart()
}

// keepCopy maintains the log's copy in the bucket before more segments are added: it removes, trims
// or rewrites the copy as needed. busy is true if it has done a step; waits is true if the next
// step has to wait.
func (r *pass) keepCopy(ctx context.Context) (busy, waits bool, err error) {
	tier, start := r.tier(), r.p.LocalStart()
	switch {
	case !tier.Served().Empty() || r.config.KeepsAll && !r.copies:
		return false, false, nil
	case !r.copies && !r.tiered:
		r.dropRewrite()
		if tier.Empty() {
			return false, false, nil
		}
		return true, false, r.replace(ctx, tier, &rewrite{why: "the topic has no backup any more"})
	case tier.Copy && (start > tier.End || r.tiered && start > tier.Start):
		return true, false, r.followStart(ctx, tier)
	case tier.Empty() && r.copies:
		// Back up the topic's configuration first. If the backup did not show that the topic is
		// copied, a restore would mistake the copy's objects for uploads of a tiered topic.
		if err := r.m.saveSettings(ctx, r.id.Topic); err != nil {
			return false, false, err
		}
		if !tier.Copy && start > 0 { // commit the start first: a restored log has to begin at this offset
			return true, false, r.replace(ctx, tier, &rewrite{why: "the backup begins"})
		}
	}
	if r.rewrite == nil {
		if r.rewrite, err = r.plan(ctx, tier); err != nil {
			return false, false, err
		}
	}
	if r.rewrite != nil {
		return r.continueRewrite(ctx, tier)
	}
	if r.tiered {
		next := tier
		next.Copy = false
		return true, false, r.move(ctx, tier, next, "the backup becomes the tier")
	}
	return false, false, nil
}

// followStart trims the log's copy in the bucket to the log start, which retention or DeleteRecords
// has advanced on the disks.
func (r *pass) followStart(ctx context.Context, tier metadata.Tier) error {
	start := r.p.LocalStart()
	if start <= tier.Start || !r.copies && !r.tiered {
		return nil
	}
	return r.trim(ctx, tier, start, retention{now: r.m.now(), millis: -1, bytes: -1})
}

// plan returns the rewrite of the log's copy that is due; nil if there is none.
//
// A rewrite must reach as far as compaction has looked, or the copy would lack keys whose old value
// was removed and whose new value lies beyond the copy's end. A log does not know that offset if a
// restart has interrupted the compaction, or if it got compacted records from an earlier leader. So
// a rewrite also covers all records that the log had when this node became its leader.
func (r *pass) plan(ctx context.Context, tier metadata.Tier) (*rewrite, error) {
	compacted := r.compacted()
	w := &rewrite{end: max(compacted, tier.End), deletes: r.log.DeletesRemovedBelow(), asked: r.asked, began: r.began}
	if r.m.o.Metadata.Image().Borrows(r.id) {
		w.why = "a restored topic needs a backup of its own"
		return w, nil
	}
	if mayBeCompacted(r.p, r.log) && !tier.Empty() {
		w.end = max(w.end, r.inherited)
	}
	if !r.checked && tier.Copy {
		differs, missing, err := r.check(ctx, tier)
		switch {
		case err != nil:
			return nil, err
		case differs:
			w.why, w.end = "the log has lost records that the backup has", compacted
		case missing != "":
			w.why = "the bucket has lost " + missing
		}
		if w.why != "" {
			r.m.log.Warn("replacing the backup of a partition", "topic", r.p.Topic(), "partition", r.id.Partition, "reason", w.why)
			return w, nil
		}
	}
	r.checked = true
	if compacted > tier.End {
		w.why = "compaction is ahead of the backup"
		return w, nil
	}
	if compacted == 0 || 2*tier.Bytes <= 3*r.sizeBelow(tier.End) {
		return r.planErasure(ctx, tier, w)
	}
	w.why = "compaction has shrunk the log"
	return w, nil
}

// sizeBelow returns the size of the log's batches below an offset.
func (r *pass) sizeBelow(offset kafka.Offset) int64 {
	below, _ := r.log.SplitSize(offset)
	return below
}

// check compares the log's copy, as the metadata describe it, with the log and the bucket. missing
// is the key of an object that is gone.
func (r *pass) check(ctx context.Context, tier metadata.Tier) (differs bool, missing string, err error) {
	if r.p.LogEnd() < tier.End {
		return true, "", nil
	}
	// An empty copy has no epochs to compare. Suppose that it was emptied at offset 100, and after
	// an unclean election the log has new records from 0 to 139: no deletion applies to these.
	if tier.Empty() {
		return tier.End > r.p.LocalStart() && r.log.EpochForOffset(tier.End-1) > tier.LeaderEpoch, "", nil
	}
	missing, last, err := r.m.missing(ctx, r.id, tier)
	if n := len(last.Epochs); n > 0 && tier.End > r.p.LocalStart() {
		differs = last.Epochs[n-1].Epoch != r.log.EpochForOffset(tier.End-1)
	}
	return differs, missing, err
}

// missing returns the key of an object of a log's copy that is gone or has the wrong size, if any,
// and the copy's last object.
func (m *Manager) missing(ctx context.Context, id kafka.TopicPartition, tier metadata.Tier) (missing string, last format.Object, err error) {
	directory := m.o.Metadata.Image().BucketDirectory()
	key, sizes := format.ManifestKey(directory, id, tier.Manifest), map[string]int64{}
	for o, err := range m.o.Bucket.List(ctx, format.PartitionPrefix(directory, id), "") {
		if err != nil {
			return "", last, err
		}
		sizes[o.Key] = o.Size
	}
	head, err := m.manifests.get(ctx, key)
	if err == nil {
		for last, err = range m.manifests.all(ctx, head) {
			if err == nil && last.End > tier.Start && sizes[last.Key] != last.Size {
				missing = last.Key
			}
		}
	}
	if isLost(err) || sizes[key] == 0 {
		return key, last, nil
	}
	return missing, last, err
}

// mend checks that the bucket has all objects of a partition's copy, and if not, waits until the
// copy is rewritten. This node must lead the partition. Without mend, the leader notices a lost
// object only at its next periodic check.
func (m *Manager) mend(ctx context.Context, id kafka.TopicPartition) error {
	tier := m.o.Metadata.Image().TierOf(id)
	if !tier.Copy || tier.Empty() {
		return nil
	}
	missing, _, err := m.missing(ctx, id, tier)
	if err != nil {
		return bucket.Refusal("list the objects of "+id.String(), err)
	}
	for missing != "" && m.o.Metadata.Image().TierOf(id).Manifest == tier.Manifest {
		if status := m.doubt(id); !clock.Sleep(ctx, m.o.Clock, flushPoll) {
			return kafka.ErrRequestTimedOut.With("the bucket has lost %s, which is not replaced yet; %s", missing, status.reason())
		}
	}
	if missing != "" { // check again: the manifest may have changed for another reason than a rewrite
		return m.mend(ctx, id)
	}
	return nil
}

// CheckCopy is like mend for a copy that is not empty, but returns the missing key without waiting.
func (m *Manager) CheckCopy(ctx context.Context, id kafka.TopicPartition, tier metadata.Tier) (missing string, err error) {
	missing, _, err = m.missing(ctx, id, tier)
	if err != nil || missing == "" || !sameRange(m.o.Metadata.Image().TierOf(id), tier) {
		return "", err
	}
	m.doubt(id)
	return missing, nil
}

// doubt makes the next pass over a partition check its copy, and starts that pass.
func (m *Manager) doubt(id kafka.TopicPartition) Status {
	m.mu.Lock()
	if t := m.mu.tasks[id]; t != nil {
		t.doubted.Store(true)
	}
	m.mu.Unlock()
	return m.hurry(id)
}

// continueRewrite uploads the next object of the replacement for the log's copy, or commits it.
func (r *pass) continueRewrite(ctx context.Context, tier metadata.Tier) (busy, waits bool, err error) {
	w, from := r.rewrite, r.p.LocalStart()
	if n := len(w.objects); r.log.DeletesRemovedBelow() != w.deletes || n > 0 && w.objects[n-1].End < from {
		r.dropRewrite() // compaction may have removed tombstones for records that are already uploaded
		return true, false, nil
	} else if n > 0 {
		from = w.objects[n-1].End
	}
	if w.rest != nil && (from > w.rest[0].Start || r.compacted() > r.stale.of.cleaned) { // the rest is stale too
		w.rest = nil
	}
	w.end = max(w.end, r.compacted())
	if from >= w.end || w.rest != nil && from == w.rest[0].Start {
		r.endRewrite()
		return true, false, r.replace(ctx, tier, w)
	}
	s, ok, err := r.log.SealedFrom(from)
	if err == nil && !ok {
		if _, err = r.m.seal(r.p); err == nil {
			s, ok, err = r.log.SealedFrom(from)
		}
	}
	if err == nil && !ok {
		r.dropRewrite()
		err = fmt.Errorf("no closed segment has offset %d", from)
	}
	if err == nil {
		s, err = r.before(s, w.rest)
	}
	ready := err == nil && s.End <= r.stable
	ahead := ready && s.End > tier.End && r.ahead(s)
	if r.reportUncut(ahead); !ready || ahead {
		return false, true, err
	}
	r.deferCompaction()
	o, err := r.write(ctx, s)
	if w.failing = bucket.IsError(err); err == nil {
		w.objects = append(w.objects, o.Object)
	}
	return true, false, err
}

// deferCompaction postpones compaction while a rewrite of the log's copy in the bucket is under way
// and not failing.
func (r *pass) deferCompaction() {
	if r.rewrite != nil && !r.rewrite.failing {
		r.p.DeferCompaction(deferFor)
	}
}

// dropRewrite gives up the rewrite, if there is one.
func (r *pass) dropRewrite() {
	if r.rewrite != nil {
		r.remove(r.rewrite.objects)
		r.endRewrite()
	}
}

func (r *pass) endRewrite() {
	r.rewrite = nil
	r.p.DeferCompaction(0)
}

// replace commits the objects of a rewrite as the next generation of the log's copy in the bucket.
func (r *pass) replace(ctx context.Context, tier metadata.Tier, w *rewrite) error {
	old, err := r.manifest(ctx, tier)
	if lost := (*lostManifest)(nil); errors.As(err, &lost) {
		r.sweepAt, err = r.m.now(), nil // the next sweep finds the old objects
	}
	start := r.p.LocalStart()
	next := metadata.Tier{Start: start, End: start}
	_, _ = rand.Read(next.Manifest[:]) // an empty tier has no manifest, but uploads based on the old one must fail
	objects := slices.DeleteFunc(slices.Concat(w.objects, w.rest), func(o format.Object) bool { return o.End <= start })
	if n := len(objects); err == nil && n > 0 {
		next, err = r.list(ctx, format.Manifest{Deletes: w.deletes, Compacted: r.compacted()}, max(start, objects[0].Start), objects[n-1].End, objects...)
	}
	if err == nil { // confirm first, because the old objects are deleted afterwards
		err = r.m.o.Backups.Confirm(ctx)
	}
	if err != nil {
		r.remove(w.objects)
		return fmt.Errorf("replace the backup: %w", err)
	}
	next.Copy, next.Generation = true, tier.Generation+1
	if err := r.move(ctx, tier, next, w.why); err != nil {
		r.sweepAt = r.m.now() // the next sweep finds the objects if they were not committed
		return err
	}
	for _, o := range w.objects {
		r.m.stats.objects.Add(1)
		r.m.stats.bytes.Add(o.Bytes)
	}
	if r.written != nil {
		r.abandon(ctx, r.written.Key)
	}
	r.checked, r.head = true, format.Object{}
	r.stale = staleness{}
	r.erased, r.fresh = w.asked, w.began
	r.retire(tier)
	return r.removeAll(ctx, old, objects...)
}
