package tier

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sort"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
	"chronik/internal/storage/log"
)

// written is an object in the bucket that is not committed yet.
type written struct {
	format.Object
	began time.Time // when the upload began
	pins  bool      // the object may have transactions that are in no backup.Cut, so it needs a metadata.Pin
	// The object replaces absorbed, the last objects of the manifest base; see small.go.
	absorbed []format.Object
	base     [16]byte
}

// superseded is an object that the current metadata no longer refer to, and that awaits deletion.
type superseded struct {
	key   string
	until time.Time       // the object stays at least until this time
	since metadata.Offset // it also stays until a metadata backup includes this offset
}

func (s *superseded) due(m *Manager, now time.Time) bool {
	return !now.Before(s.until) && m.saved(s.since)
}

// upload uploads and commits the next closed segment below the last stable offset. It continues
// exactly where the partition's uploaded records (the tier) end, even in the middle of a segment:
// an earlier leader's segments may have had other boundaries. more is true if a segment was
// committed; waits is true if a closed segment cannot be uploaded yet.
func (r *pass) upload(ctx context.Context) (more, waits bool, err error) {
	if r.copies || r.tier().Copy {
		if busy, waits, err := r.keepCopy(ctx); busy || waits || err != nil {
			return busy && err == nil, waits, err
		}
	}
	if !r.uploads() {
		r.report(0)
		return false, false, nil
	}
	if r.written != nil {
		// Check that the uncommitted object exists: the last pass may have failed because it wrote
		// to a mount that has since vanished.
		if _, err := r.m.o.Bucket.Stat(ctx, r.written.Key); errors.Is(err, bucket.ErrNotFound) {
			r.written = nil
		} else if err != nil {
			return false, false, err
		}
	}
	if r.written == nil {
		s, ok, err := r.next()
		ready := err == nil && ok && s.End <= r.stable
		ahead := ready && r.ahead(s)
		pins := ahead && r.starves(s)
		if r.reportUncut(ahead && !pins); !ready || ahead && !pins {
			return false, ok, err
		}
		if pins {
			if err := r.pin(ctx); err != nil {
				return false, false, err
			}
		}
		if r.written, err = r.writeNext(ctx, s); err != nil {
			return false, false, err
		}
		r.written.pins = pins
	}
	more, err = r.commit(ctx)
	return more, !more, err
}

// since returns the time since a segment was written. A time in the future means that the clock was
// set back; it counts like a time in the past, so that the segment does not wait for it.
func (r *pass) since(written time.Time) time.Duration { return r.m.now().Sub(written).Abs() }

// sealIdle closes the active segment if nothing was written to it for segment.ms. Otherwise the
// last records before a pause would stay out of the bucket until the next record arrives.
func (r *pass) sealIdle() error {
	if !r.uploads() {
		return nil
	}
	if at, ok := r.log.ActiveWritten(); !ok || r.since(at).Milliseconds() <= r.config.SegmentMillis {
		return nil
	}
	_, err := r.p.Seal()
	return err
}

// The pause between two small segments that are closed for the sake of space doubles while the
// shortage lasts, so that it does not flood the bucket with small objects. It stays below the
// minute after which the store takes uploads for stalled.
const sealPauseMin, sealPauseMax = 10 * time.Second, 40 * time.Second

// lacksSpace reports whether a replica of a tiered partition is on a disk that is short of space.
func (m *Manager) lacksSpace(p Partition) bool {
	if m.o.Short == nil || !p.Config().RemoteStorage {
		return false
	}
	meta := m.o.Metadata.Image().Partition(p.ID())
	return meta != nil && slices.ContainsFunc(meta.Replicas, m.o.Short)
}

// sealForSpace closes the active segment, so that a short disk can release its records. It waits
// while an upload is pending, so an unavailable bucket causes no further segments.
func (r *pass) sealForSpace() error {
	if r.short = r.m.lacksSpace(r.p); !r.short {
		r.sealAt, r.sealPause = time.Time{}, 0
		return nil
	}
	least := int64(smallBytes)
	if now := r.m.now(); !now.Before(r.sealAt) {
		least = tinyBytes
		r.sealPause = min(max(2*r.sealPause, sealPauseMin), sealPauseMax)
		r.sealAt = now.Add(r.sealPause)
	}
	if !r.uploads() || r.log.ActiveSize() < least {
		return nil
	}
	if _, pending, err := r.next(); pending || err != nil {
		return nil // upload reports the error
	}
	_, err := r.p.Seal()
	if err != nil { // a mark needs no space
		_, err = r.p.Mark(r.tier().End)
	}
	return err
}

// uploads reports whether the topic's segments go to the bucket.
func (r *pass) uploads() bool {
	c, tier := r.config, r.tier()
	if r.copies {
		return tier.Served().Empty() // otherwise the objects of former tiered storage are still being removed; see withdraw
	}
	return c.RemoteStorage && !c.RemoteCopyDisabled && !c.CleanupPolicy.Compact
}

// next returns the closed segment, or the rest of it, that follows the uploaded records.
func (r *pass) next() (log.Sealed, bool, error) {
	tier, start := r.tier(), r.p.LocalStart()
	from := tier.End
	if tier.Empty() {
		from = max(from, start)
	}
	if from < start {
		return log.Sealed{}, false, fmt.Errorf("the log begins at offset %d, but the bucket has only the records before %d: what was between them is lost. "+
			"To continue, delete the records before offset %d (DeleteRecords)", start, from, start)
	}
	_, pending := r.log.SplitSize(from)
	r.report(pending)
	return r.log.SealedFrom(from)
}

// report sets the number of pending bytes in the partition's status.
func (r *pass) report(pending int64) {
	r.m.mu.Lock()
	defer r.m.mu.Unlock()
	if t := r.m.mu.tasks[r.id]; t != nil {
		t.status.Pending = pending
	}
}

// reportUncut records in the partition's status whether its next segment waits for other nodes to
// publish their parts of its transactions.
func (r *pass) reportUncut(waits bool) {
	r.m.mu.Lock()
	defer r.m.mu.Unlock()
	if t := r.m.mu.tasks[r.id]; t != nil {
		t.status.Uncut = waits
	}
}

// write creates the object of a closed segment.
func (r *pass) write(ctx context.Context, s log.Sealed) (*written, error) {
	began := r.m.now()
	producers, err := r.log.ProducersAt(s.End)
	if err != nil {
		return nil, err
	}
	part := format.Range{Partition: r.id, Start: s.Start, End: s.End, Bytes: s.Bytes, Producers: producers}
	w, err := r.m.eraser(r.id).NewWriter(r.log, part)
	if err != nil {
		return nil, err
	}
	key := format.NewSegmentKey(r.directory(), r.id, s.Start, s.End, r.epoch)
	content := &source{ctx: ctx, r: r, w: w, segment: s, at: s.Position, dropped: s.Position, cold: began.Sub(r.log.LastWritten(s.Segment)) > coldAge}
	content.began = began
	r.m.uploading.Add(1)
	err = r.m.o.Bucket.Create(bucket.WithProgress(ctx, r.noteMoved), key, content, w.Size())
	r.m.uploading.Add(-1)
	if err != nil {
		r.discard(ctx, key) // the object may exist
		if errors.Is(err, errNotLeader) {
			return nil, errNotLeader
		}
		return nil, err
	}
	r.noteMoved()
	return &written{Object: w.Object(key), began: began}, nil
}

// commit adds the written object to the partition's manifest and commits the manifest. done is
// false if the tier was changed meanwhile, so that the object does not continue the tier.
func (r *pass) commit(ctx context.Context) (done bool, err error) {
	o := r.written
	for {
		tier := r.tier()
		follows := o.continues(tier)
		if tier.Empty() && r.p.LocalStart() >= o.End { // all of the object's records were deleted meanwhile
			follows = false
		}
		if r.copies && r.compacted() > o.Start { // compaction has overtaken the upload, so the object may lack tombstones
			follows = false
		}
		if !follows || !r.leads() || r.p.Intact() != nil || r.m.now().Sub(o.began) > uploadAgeMax {
			r.abandon(ctx, o.Key)
			return false, nil
		}
		old, next, err := r.extend(ctx, tier, o)
		if err == nil { // confirm first, because the commit lets replicas delete the records
			err = r.m.o.Backups.Confirm(ctx)
		}
		if err != nil {
			return false, err // the object stays for the next pass
		}
		if tier.Empty() && !r.copies && r.p.LocalStart() > next.Start { // the commit would undo a deletion
			r.discard(ctx, format.ManifestKey(r.directory(), r.id, next.Manifest))
			continue
		}
		err = r.change(ctx, metadata.ChangeTier{Base: tier.Manifest, Tier: next, Pin: o.pins, Reason: "uploaded a segment"})
		switch {
		case err == nil:
			r.written = nil
			r.m.stats.objects.Add(1)
			r.m.stats.bytes.Add(o.Bytes)
			r.retire(tier)
			r.removeAfter(supersededAge, o.absorbed) // a standby may be reading them
			r.removeBelow(next.Start, old)
			r.sweepEmptied(tier)
			return true, nil
		case errors.Is(err, kafka.ErrFencedLeaderEpoch) && errors.Is(err, errRefused):
			r.abandon(ctx, o.Key)
			return false, errNotLeader
		case errors.Is(err, errRefused):
			r.discard(ctx, format.ManifestKey(r.directory(), r.id, next.Manifest))
			if r.tier() == tier { // refused although the tier is unchanged: try again later
				r.abandon(ctx, o.Key)
				return false, err
			}
		default: // a later sweep finds the leftovers
			r.written = nil
			if len(o.absorbed) > 0 {
				r.sweepAt = earlier(r.sweepAt, r.m.now().Add(supersededAge))
			}
			return false, err
		}
	}
}

// extend writes the manifest with one more object. It returns the old manifest, and the
// metadata.Tier that names the new manifest.
func (r *pass) extend(ctx context.Context, tier metadata.Tier, o *written) (old *format.Manifest, next metadata.Tier, err error) {
	if old, err = r.manifest(ctx, tier); err != nil {
		return nil, next, err
	}
	start := tier.Start
	if tier.Empty() {
		start = max(o.Start, r.p.LocalStart()) // records may have been deleted during the upload
	}
	next, err = r.list(ctx, o.unabsorbed(*old), start, o.End, o.Object)
	if len(o.absorbed) > 0 { // the controller then refuses a new fork that names the absorbed objects
		next.Generation = tier.Generation + 1
	}
	next.Copy = r.copies && tier.Empty() || tier.Copy && !tier.Empty()
	return old, next, err
}

// removeBelow deletes the objects of a replaced manifest that end at or before start, the
// partition's new first offset in the bucket.
func (r *pass) removeBelow(start kafka.Offset, old *format.Manifest) {
	r.remove(lists.Filter(old.Objects, func(o format.Object) bool { return o.End <= start }))
	if len(old.Older) > 0 && old.Older[0].End <= start {
		r.sweepAt = r.m.now() // the next sweep finds the objects of older manifests
	}
}

// retire schedules the deletion of a replaced manifest, unless a metadata.Pin still refers to it.
func (r *pass) retire(old metadata.Tier) {
	if old.Manifest == [16]byte{} || old.Manifest == r.tier().Pin.Manifest {
		return
	}
	key := format.ManifestKey(r.directory(), r.id, old.Manifest)
	r.m.manifests.forget(key)
	r.deleteAfter(supersededAge, key)
}

// deleteAfter schedules the deletion of objects that the current metadata no longer refer to. They
// are deleted after age has passed, once no backup needs them.
func (r *pass) deleteAfter(age time.Duration, keys ...string) {
	until, since := r.m.now().Add(age), r.m.o.Metadata.Image().Offset()
	i := sort.Search(len(r.retired), func(i int) bool { return r.retired[i].until.After(until) })
	added := make([]superseded, len(keys))
	for n, key := range keys {
		added[n] = superseded{key, until, since}
	}
	r.retired = slices.Insert(r.retired, i, added...)
}

// dropRetired deletes the objects that deleteAfter has scheduled and that are due.
func (r *pass) dropRetired(ctx context.Context) error {
	n, now := 0, r.m.now()
	var keys []string
	for n < len(r.retired) && r.retired[n].due(r.m, now) {
		keys = append(keys, r.retired[n].key)
		n++
	}
	if err := r.delete(ctx, keys); err != nil {
		return err
	}
	r.retired = r.retired[n:]
	return nil
}

// abandon deletes the written object, which is certain not to be committed.
func (r *pass) abandon(ctx context.Context, key string) {
	r.written = nil
	r.m.stats.lost.Add(1)
	r.discard(ctx, key)
}

// discard deletes an object that no manifest will name. If that fails, a later sweep finds it.
func (r *pass) discard(ctx context.Context, key string) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), discardMax)
	defer cancel()
	if err := r.m.o.Bucket.Delete(ctx, r.assertUnlisted([]string{key})...); err != nil {
		r.m.log.Debug("cannot delete an object that is not used; a listing finds it later", "object", key, "error", err)
	}
}

// discardMax is the timeout of discard, which also runs while the node stops.
const discardMax = 2 * time.Second

const (
	// coldAge is the age at which a segment is assumed to have left the page cache. The upload of
	// an older segment drops the pages that it reads.
	coldAge = 5 * time.Minute
	// dropBytes is the size of the steps in which a cold segment is dropped from the page cache.
	dropBytes = 8 << 20
	// deferBytes is how many bytes the rewrite of a log's copy (copy.go) must upload before it
	// postpones compaction again.
	deferBytes = 256 << 10
)

// source is the io.Reader of an upload. It keeps to the rate limit, and fails once this node no
// longer leads the partition.
type source struct {
	ctx         context.Context
	r           *pass
	w           *format.Writer
	segment     log.Sealed
	began       time.Time
	cold        bool
	at, dropped int64 // how far the segment has been read, and how far dropped from the page cache
	deferred    int64 // the position at which compaction is deferred again
}

func (s *source) Read(p []byte) (int, error) {
	if !s.r.leads() {
		return 0, errNotLeader
	}
	if s.at >= s.deferred {
		s.r.deferCompaction()
		s.deferred = s.at + deferBytes
	}
	n, err := s.w.Read(p)
	s.at += int64(n)
	if n > 0 && s.r.since(s.began) >= bucket.BufferedWithin {
		s.r.noteMoved()
	}
	if s.cold && (s.at-s.dropped >= dropBytes || err == io.EOF) {
		s.r.log.DropCached(s.segment.Segment, s.dropped, s.at)
		s.dropped = s.at
	}
	if waited := s.r.m.awaitRate(s.ctx, int64(n), s.urgent()); waited != nil {
		return 0, waited
	}
	return n, err
}

// urgent reports whether the upload is behind: the partition has at least another segment's worth
// of bytes to upload, or a flush, a short disk or another partition waits.
func (s *source) urgent() bool {
	return s.r.short || s.r.log.SizeFrom(s.segment.End) >= s.segment.Bytes || s.r.m.awaited(s.r.id)
}
