package tier

import (
	"context"
	"crypto/rand"
	"errors"
	"math"
	"slices"
	"strings"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
)

// expire applies the retention of the whole log to the objects: first the tier's start moves, then
// the objects are deleted. Only committed objects count, and the local records that follow them.
func (r *pass) expire(ctx context.Context) error {
	tier, c := r.tier(), r.config
	switch {
	case tier.Copy:
		return r.followStart(ctx, tier)
	case tier.Empty():
		return nil
	case !c.RemoteStorage:
		return r.withdraw(ctx, tier)
	case c.KeepsAll || !c.CleanupPolicy.Delete:
		return nil
	}
	limit := retention{now: r.m.now(), millis: c.RetentionMillis, bytes: c.RetentionBytes, excess: tier.Bytes + r.log.SizeFrom(tier.End) - c.RetentionBytes}
	limit.held = func(end kafka.Offset) bool { return r.m.o.Held != nil && r.m.o.Held(r.id, end) < end }
	if h := &r.head; h.Key != "" && h.Start <= tier.Start && tier.Start < h.End && !limit.expires(h, h.MaxTimestamp) {
		return nil
	}
	return r.trim(ctx, tier, tier.Start, limit)
}

// trim removes the records below start from the tier, and then the objects that have expired.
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
		if o.End > start { // otherwise DeleteRecords was called
			last, err := r.lastTime(ctx, &o)
			if err != nil {
				return err
			}
			if !limit.expires(&o, last) {
				r.head = o
				r.head.MaxTimestamp = last // so that the next passes need no request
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
	// held reports whether a share group still needs records below an offset; it overrides millis.
	held func(end kafka.Offset) bool
}

func (l *retention) expires(o *format.Object, lastTime int64) bool {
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
		return r.m.now().UnixMilli(), nil
	}
	return max(o.MaxTimestamp, info.Modified.UnixMilli()), err
}

// move commits a change of the tier that adds no uploaded segment, such as a new start.
func (r *pass) move(ctx context.Context, from, to metadata.Tier, reason string) error {
	err := r.change(ctx, metadata.ChangeTier{Base: from.Manifest, Tier: to, Reason: reason})
	if errors.Is(err, errRefused) {
		if !r.leads() {
			return errNotLeader
		}
		r.checkAt = time.Time{} // look again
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

// removeAll schedules the deletion of all objects of a replaced manifest, which may be nil.
func (r *pass) removeAll(ctx context.Context, m *format.Manifest) error {
	if m == nil {
		return nil
	}
	var gone []format.Object
	for o, err := range r.m.manifests.all(ctx, m) {
		if err != nil {
			r.sweepAt = r.m.now() // a listing finds the rest
			return err
		}
		gone = append(gone, o)
	}
	r.remove(gone)
	return nil
}

// deleteMax is the number of objects that one request deletes.
const deleteMax = 1000

// remove schedules the deletion of objects that the tier no longer contains. Objects of other
// topics, objects that forks use, and objects with kept records stay.
func (r *pass) remove(objects []format.Object) {
	img := r.m.o.Metadata.Image()
	if img.TopicByID(r.id.Topic) == nil { // dropTopics decides, because the topic may be kept
		return
	}
	tier := img.TierOf(r.id)
	prefix, shares := format.PartitionPrefix(img.BucketDirectory(), r.id), img.SharesOf(r.id)
	var keys []string
	for _, o := range objects {
		if name, ok := format.ParseKey(o.Key); ok && strings.HasPrefix(o.Key, prefix) && !shared(shares, name) && !tier.Keeps(name.Start, name.End) {
			keys = append(keys, o.Key)
		}
	}
	r.deleteAfter(0, keys...)
}

func (r *pass) delete(ctx context.Context, keys []string) error {
	for part := range slices.Chunk(keys, deleteMax) {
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

// shared reports whether a fork uses records in the named object.
func shared(shares []metadata.OffsetRange, name format.Name) bool {
	return slices.ContainsFunc(shares, func(s metadata.OffsetRange) bool { return name.Start < s.End && s.Start < name.End })
}
