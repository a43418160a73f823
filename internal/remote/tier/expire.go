package tier

import (
	"context"
	"crypto/rand"
	"errors"
	"math"
	"slices"
	"sort"
	"strings"
	"sync"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/wall"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
)

// expire applies the topic's retention to the objects: first the start offset of the uploaded
// records (the tier) moves, then the objects are deleted. The log's size counts as the committed
// objects plus the local records that follow them.
func (r *pass) expire(ctx context.Context) error {
	tier, c := r.tier(), r.config
	switch {
	case tier.Copy:
		return r.followStart(ctx, tier)
	case tier.Empty():
		r.sweepEmptied(tier)
		return nil
	case !c.RemoteStorage:
		return r.withdraw(ctx, tier)
	case c.KeepsAll || !c.CleanupPolicy.Delete:
		return nil
	}
	_, pending := r.log.SplitSize(tier.End)
	limit := retention{now: wall.Confirmed(r.m.o.Clock), millis: c.RetentionMillis, bytes: c.RetentionBytes, excess: tier.Bytes + pending - c.RetentionBytes}
	limit.held = func(end kafka.Offset) bool { return r.m.o.Shares.Held(r.id, end) < end }
	if tableEnd := r.m.o.TableEnd; tableEnd != nil {
		end, waitMax := tableEnd(r.id)
		limit.tableEnd, limit.tableWaitMax = &end, waitMax
	}
	if h := &r.head; h.Key != "" && h.Start <= tier.Start && tier.Start < h.End && !limit.expires(h, h.MaxTimestamp) {
		return nil
	}
	return r.trim(ctx, tier, tier.Start, limit)
}

// trim removes the records below start from the partition's uploaded range (tier), and then the
// objects that have expired.
func (r *pass) trim(ctx context.Context, tier metadata.Tier, start kafka.Offset, limit retention) error {
	m, err := r.manifest(ctx, tier)
	if err != nil {
		return err
	}
	objects, bytes := m.Totals()
	next := tier
	next.Start, next.End = start, max(start, tier.End)
	var gone []format.Object
	r.head = format.Object{}
	for o, err := range r.m.manifests.all(ctx, m) {
		if err != nil {
			return err
		}
		if o.End > start { // otherwise the object is below a start that DeleteRecords has set, and goes anyway
			last, err := r.lastTime(ctx, &o)
			if err != nil {
				return err
			}
			if !limit.expires(&o, last) {
				r.head = o
				r.head.MaxTimestamp = last // remember it, so that later passes need not ask the bucket
				break
			}
		}
		limit.excess -= o.Bytes
		gone = append(gone, o)
		objects--
		bytes -= o.Bytes
		next.Start = max(next.Start, o.End)
	}
	next.Objects, next.Bytes = int32(min(objects, math.MaxInt32)), bytes
	if next == tier || r.reconfigured() {
		return nil
	}
	if err := r.move(ctx, tier, next, "records expired in the bucket"); err != nil {
		return err
	}
	r.remove(gone)
	return nil
}

// retention decides which objects expire.
type retention struct {
	now           time.Time
	millis, bytes int64 // negative for no limit
	excess        int64 // bytes above the limit
	// held reports whether a share group still needs records below an offset; such records stay
	// even if they are older than millis.
	held func(end kafka.Offset) bool
	// tableEnd is the first offset that stays for a table, whatever the limits; nil for none.
	tableEnd     *kafka.Offset
	tableWaitMax time.Duration // see Options.TableEnd
}

func (l *retention) expires(o *format.Object, lastTime int64) bool {
	overdue := l.millis >= 0 && l.now.Add(-l.tableWaitMax).UnixMilli()-lastTime > l.millis
	if l.tableEnd != nil && o.End > *l.tableEnd && (l.tableWaitMax == 0 || !overdue) {
		return false
	}
	return l.bytes >= 0 && l.excess >= o.Bytes || l.millis >= 0 && l.now.UnixMilli()-lastTime > l.millis && !l.held(o.End)
}

// lastTime returns the time from which an object's retention is measured: the largest timestamp of
// its records, or the upload time if that is later and some records have no timestamp.
func (r *pass) lastTime(ctx context.Context, o *format.Object) (int64, error) {
	if o.MaxTimestamp >= 0 && !o.Untimed || r.config.RetentionMillis < 0 {
		return o.MaxTimestamp, nil
	}
	info, err := r.m.o.Bucket.Stat(ctx, o.Key)
	if errors.Is(err, bucket.ErrNotFound) {
		return wall.Now(r.m.o.Clock).UnixMilli(), nil
	}
	return max(o.MaxTimestamp, info.Modified.Add(wall.Behind(r.m.o.Clock)).UnixMilli()), err
}

// move commits a change of the partition's uploaded range (tier) that adds no uploaded segment,
// such as a new start.
func (r *pass) move(ctx context.Context, from, to metadata.Tier, reason string) error {
	err := r.change(ctx, metadata.ChangeTier{Base: from.Manifest, Tier: to, Reason: reason})
	if errors.Is(err, errRefused) {
		if !r.leads() {
			return errNotLeader
		}
		r.checkAt = time.Time{} // apply retention again in the next pass
	}
	return err
}

// withdraw removes all records from the bucket after remote.storage.enable was turned off. The tier
// is left empty, at the first offset that all replicas have on disk, which becomes the log start.
// So the whole log can be uploaded if remote storage is turned on again.
func (r *pass) withdraw(ctx context.Context, tier metadata.Tier) error {
	if !r.config.RemoteDeleteOnDisable {
		return nil
	}
	m, err := r.manifest(ctx, tier)
	if err != nil && !errors.Is(err, bucket.ErrNotFound) {
		return err
	}
	if r.reconfigured() {
		return nil
	}
	at := min(max(r.p.HighestStart(), tier.Start), tier.End)
	next := metadata.Tier{Start: at, End: at}
	_, _ = rand.Read(next.Manifest[:]) // an empty tier has no manifest, but uploads based on the old one must fail
	if err := r.move(ctx, tier, next, "the topic has no remote storage any more"); err != nil {
		return err
	}
	r.written, r.head = nil, format.Object{}
	r.retire(tier)
	r.m.log.Info("deleting a partition's records from the bucket, because remote.storage.enable is false", "topic", r.p.Topic(), "partition", r.id.Partition,
		"objects", tier.Objects, "bytes", tier.Bytes)
	return r.removeAll(ctx, m)
}

// removeAll schedules the deletion of all objects of a replaced manifest, which may be nil, except
// for those in kept, which are in ascending order.
func (r *pass) removeAll(ctx context.Context, m *format.Manifest, kept ...format.Object) error {
	if m == nil {
		return nil
	}
	var gone []format.Object
	for o, err := range r.m.manifests.all(ctx, m) {
		if err != nil {
			r.sweepAt = r.m.now() // the next sweep finds the remaining objects
			return err
		}
		i := sort.Search(len(kept), func(i int) bool { return kept[i].End > o.Start })
		if i == len(kept) || kept[i].Key != o.Key {
			gone = append(gone, o)
		}
	}
	r.remove(gone)
	return nil
}

// deleteMax is the number of objects that one request deletes.
const deleteMax = 1000

// remove schedules the deletion of objects that the tier no longer contains. Objects of other
// topics, objects that forks use, and objects with deleted but still restorable records stay.
func (r *pass) remove(objects []format.Object) { r.removeAfter(0, objects) }

// removeAfter is like remove, but the objects stay at least for the duration age.
func (r *pass) removeAfter(age time.Duration, objects []format.Object) {
	img := r.m.o.Metadata.Image()
	if img.TopicByID(r.id.Topic) == nil { // dropTopics decides, because the topic may still be restorable
		return
	}
	tier := img.TierOf(r.id)
	prefix, shares := format.PartitionPrefix(img.BucketDirectory(), r.id), img.SharesOf(r.id)
	r.shares = max(r.shares, len(shares)) // a share may end before sweepUnshared has seen it
	var keys []string
	for _, o := range objects {
		if name, ok := format.ParseKey(o.Key); ok && strings.HasPrefix(o.Key, prefix) && !shared(shares, name) && !tier.Keeps(name.Start, name.End) {
			keys = append(keys, o.Key)
		}
	}
	r.deleteAfter(age, keys...)
}

func (r *pass) delete(ctx context.Context, keys []string) error {
	for part := range slices.Chunk(r.assertUnlisted(keys), deleteMax) {
		if err := r.m.fenced(); err != nil {
			return err
		}
		if err := r.m.o.Bucket.Delete(ctx, part...); err != nil {
			return err
		}
		r.m.stats.deleted.Add(int64(len(part)))
	}
	return nil
}

// shared reports whether a topic that was forked from this one uses records in the named object.
// shares are the ranges that such forks use.
func shared(shares []metadata.OffsetRange, name format.Name) bool {
	return slices.ContainsFunc(shares, func(s metadata.OffsetRange) bool { return name.Start < s.End && s.Start < name.End })
}

// sweep lists the partition's objects and schedules the deletion of leftovers from failed uploads
// and deletions.
//
// Committed objects are contiguous. Suppose that the tier ends at offset 1000. An object that
// begins at 800 and is not in the manifest can never be committed, so it is deleted at once. An
// object that begins at 1000 may be an upload about to be committed, so it stays until it is older
// than any upload can be. Objects of a later leader epoch are left alone, because this node may
// have lost the leadership without knowing it yet.
func (r *pass) sweep(ctx context.Context) error {
	if err := r.m.o.Metadata.Barrier(ctx); err != nil {
		return err
	}
	tier := r.tier()
	img := r.m.o.Metadata.Image() // read after the tier: a newer fork shares nothing below tier.Start
	m, err := r.manifest(ctx, tier)
	if err == nil {
		// Record deleted but restorable objects first (keep.go): an empty tier's manifests count as
		// leftovers below.
		err = r.note(ctx, tier, tier.Start)
	}
	if err != nil {
		return err
	}
	if !r.leads() || img.TopicByID(r.id.Topic) == nil { // a deleted topic has no tier, but may still be restorable
		return errNotLeader
	}
	s := sweeper{r: r, tier: tier, manifest: m, shares: img.SharesOf(r.id), abandoned: r.m.abandoned()}
	s.used = map[string]bool{format.ManifestKey(img.BucketDirectory(), r.id, tier.Manifest): true}
	s.used[format.ManifestKey(img.BucketDirectory(), r.id, tier.Pin.Manifest)] = true
	for _, o := range m.Older {
		s.used[o.Key] = true
	}
	for _, o := range r.retired {
		s.used[o.key] = true
	}
	for _, o := range r.replacing.made {
		s.used[o.Key] = true
	}
	var keys, recent []string
	for o, err := range r.m.o.Bucket.List(ctx, format.PartitionPrefix(img.BucketDirectory(), r.id), "") {
		if err != nil {
			return err
		}
		over, err := s.leftOver(ctx, o)
		if over && err == nil {
			over, err = s.mayGo(ctx, o)
		}
		if err != nil {
			return err
		}
		name, _ := format.ParseKey(o.Key)
		if over && name.Manifest && !o.Modified.Before(s.abandoned) {
			recent = append(recent, o.Key)
		} else if over {
			r.announce(o.Key)
			keys = append(keys, o.Key)
		}
	}
	r.deleteAfter(0, keys...)
	r.deleteAfter(supersededAge, recent...) // other nodes may be about to read these manifests
	return nil
}

// announce logs a warning if the object key was uploaded by the cluster that a restore has
// replaced, and has records that this cluster does not use. The old cluster may have kept running,
// and uploaded them after the restore had chosen its objects.
func (r *pass) announce(key string) {
	if name, _ := format.ParseKey(key); r.predates(name) {
		r.m.log.Warn("deleting an unused object that was uploaded by the cluster that this cluster replaced", "topic", r.p.Topic(), "partition", r.id.Partition, "object", key)
	}
}

// predates reports whether an object is from before a takeover, and has offsets that are not
// deleted.
func (r *pass) predates(name format.Name) bool {
	return !name.Manifest && name.End > r.tier().Start && name.Epoch+metadata.PromotedEpochs/2 < r.epoch
}

// mayGo reports whether a leftover may be deleted. One that a restore has skipped may be the only
// copy of its records, so it stays for as long as the topic would have kept them.
func (s *sweeper) mayGo(ctx context.Context, o bucket.Object) (bool, error) {
	r := s.r
	name, _ := format.ParseKey(o.Key)
	expires := r.config.RetentionMillis >= 0 && !r.config.KeepsAll
	expired := expires && r.m.now().Sub(o.Modified).Milliseconds() > r.config.RetentionMillis
	if r.m.o.Skipped == nil || s.tier.Copy || expired || !r.predates(name) {
		return true, nil
	}
	if s.skipped == nil {
		s.skipped = sync.OnceValues(func() ([]metadata.OffsetRange, error) { return r.m.o.Skipped(ctx, r.id) })
	}
	skipped, err := s.skipped()
	return err == nil && !shared(skipped, name), err
}

// sweeper decides which of a partition's objects are leftovers of failed uploads and deletions.
type sweeper struct {
	r         *pass
	tier      metadata.Tier
	manifest  *format.Manifest
	used      map[string]bool // manifests in use, and objects whose deletion is scheduled
	shares    []metadata.OffsetRange
	abandoned time.Time // objects older than this are not part of a running upload
	skipped   func() ([]metadata.OffsetRange, error)

	part *format.Manifest // the manifest, possibly an older one, that covers the offsets in the following fields
	from kafka.Offset
	to   kafka.Offset
}

func (s *sweeper) leftOver(ctx context.Context, o bucket.Object) (bool, error) {
	name, ok := format.ParseKey(o.Key)
	old := o.Modified.Before(s.abandoned)
	switch {
	case !ok, s.used[o.Key]: // not written by chronik, or in use
		return false, nil
	case name.Manifest:
		return s.abandonedManifest(ctx, o.Key, old)
	case name.Epoch > s.r.epoch || shared(s.shares, name) || s.tier.Keeps(name.Start, name.End):
		return false, nil
	case s.r.written != nil && s.r.written.Key == o.Key:
		return false, nil
	case name.Start >= s.tier.End:
		return old || s.r.isCutOff(name), nil
	case name.End <= s.tier.Start:
		return true, nil
	}
	listed, err := s.listed(ctx, o.Key, name.Start)
	if listed || err != nil {
		return false, err
	}
	return s.redundant(ctx, name, old)
}

// abandonedManifest reports whether a manifest that is not in use will never be committed. Its age
// alone cannot tell, because this node's clock may be wrong: the next leader may just have written
// it.
func (s *sweeper) abandonedManifest(ctx context.Context, key string, old bool) (bool, error) {
	m, err := s.r.m.manifests.read(ctx, key)
	if bucket.IsError(err) && !errors.Is(err, bucket.ErrNotFound) {
		return false, err
	}
	// A manifest that cannot be decoded stays: it may come from a later release.
	return err == nil && (old && m.LeaderEpoch <= s.r.epoch || s.replaced(m)), nil
}

// replaced reports whether an earlier leader wrote m before the current manifest. That leader can
// commit nothing any more, and has forgotten the deletions that it had scheduled. While the tier
// has a pin, m may be a part of the pinned manifest.
func (s *sweeper) replaced(m *format.Manifest) bool {
	return m.LeaderEpoch < s.r.epoch && m.Written < s.manifest.Written && m.End() <= s.tier.End && !s.tier.Pin.Set
}

// listed reports whether the tier's manifest has the object with this key and start offset. Calls
// must come in ascending order of start.
func (s *sweeper) listed(ctx context.Context, key string, start kafka.Offset) (bool, error) {
	if s.part == nil || start < s.from || start >= s.to {
		s.part, s.from, s.to = s.manifest, 0, s.tier.End
		for _, older := range s.manifest.Older {
			if start < older.End {
				m, err := s.r.m.manifests.get(ctx, older.Key)
				if err != nil {
					return false, err
				}
				s.part, s.to = m, older.End
				break
			}
			s.from = older.End
		}
	}
	objects := s.part.Objects
	i := sort.Search(len(objects), func(i int) bool { return objects[i].End > start })
	return i < len(objects) && objects[i].Key == key, nil
}
