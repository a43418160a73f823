package publish

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/backup"
	"chronik/internal/remote/coverage"
	"chronik/internal/remote/format"
	"chronik/internal/remote/restore"
)

const (
	// groupPeriod is the time span of the packs (format.Pack) that are deleted together; see group.
	groupPeriod = 5 * time.Minute
	// settledMin is how long packs stay after their records were uploaded in segments, because a
	// standby may still be reading them.
	settledMin = 10 * time.Minute
	// uploadAge is the age of a pack at which the segments with its records are closed and
	// uploaded. This limits the number of packs.
	uploadAge = time.Hour
	// uploadsAtOnce limits the segments that one round of publishing closes to force their upload.
	uploadsAtOnce = 20
	// sweepInterval is the time between two searches for packs whose writer no longer deletes them.
	sweepInterval = 10 * time.Minute
	// deleteMax is the number of objects that one request deletes.
	deleteMax = 1000
)

// group is a run of this node's packs that are deleted together.
//
// A pack may be the bucket's only copy of its records. Suppose that a group has a partition's
// offsets up to 500. It is deleted only after three steps: the tier reaches 500; a backup of the
// metadata includes that tier, since a restore finds tiers through the backup; and settledMin has
// passed, so that a standby that is reading the packs can finish.
type group struct {
	first, last int64 // the times of the first and the last pack
	// needs has the offset that each partition's tier must reach before the packs are deleted.
	needs     map[kafka.TopicPartition]kafka.Offset
	since     metadata.Offset // the offset of a metadata image whose tiers cover needs; 0 until they do
	settled   time.Time       // when a backup was seen to include that image; zero until then
	uploading time.Time       // when the tier was told to upload the remaining records
}

func newGroup(first int64) *group {
	return &group{first: first, last: first, needs: map[kafka.TopicPartition]kafka.Offset{}}
}

func (g *group) need(id kafka.TopicPartition, end kafka.Offset) { g.needs[id] = max(g.needs[id], end) }

// group returns the group of packs, deleted together, that the next pack joins.
func (r *Publisher) group() *group {
	now := r.now().UnixMilli()
	if n := len(r.groups); n > 0 {
		if age := now - r.groups[n-1].first; age >= 0 && age < groupPeriod.Milliseconds() { // the clock may have been set back
			return r.groups[n-1]
		}
	}
	g := newGroup(now)
	r.groups = append(r.groups, g)
	return g
}

// clean deletes packs that are not needed. The node's newest pack stays while the node publishes.
func (r *Publisher) clean(ctx context.Context, publish bool) error {
	r.mu.Lock()
	leads := publish && len(r.sortedLocked(func(x *progress) bool { return x.p != nil })) > 0
	r.mu.Unlock()
	old := r.groups
	if leads && len(old) > 0 {
		old = old[:len(old)-1]
	}
	over := 0
	for i, g := range old {
		switch settled := r.settled(g); {
		case settled && over == i:
			over++
		case !settled:
			r.upload(g)
		}
	}
	if over > 0 {
		if err := r.deleteUpTo(ctx, format.PackPrefix(r.place.directory, r.place.cluster, r.o.Broker), old[over-1].last); err != nil {
			return err
		}
		r.groups = r.groups[over:]
	}
	if now := r.now(); !now.Before(r.sweepAt) && r.o.Metadata.Controller() == r.o.Broker {
		if err := r.sweep(ctx); err != nil {
			return err
		}
		r.sweepAt = now.Add(sweepInterval)
	}
	return nil
}

// settled reports whether all records of a group of packs have been in uploaded segments (tiers)
// for long enough to delete the packs.
func (r *Publisher) settled(g *group) bool {
	img := r.o.Metadata.Image()
	for id, end := range g.needs {
		if !covered(img, id, end) {
			g.since, g.settled = 0, time.Time{} // reset these: they may have been set while uploads were off
			return false
		}
		if uploads(img, id) { // with uploads off, keep the entry: they may be turned on again
			delete(g.needs, id) // a tier that becomes shorter later was deleted on purpose
		}
	}
	if g.since == 0 {
		g.since = img.Offset()
	}
	switch now := r.now(); {
	case r.o.Backups.Deletable() < g.since:
		return false
	case g.settled.IsZero():
		g.settled = now
		return false
	default:
		return now.Sub(g.settled) >= settledMin
	}
}

// covered reports whether nobody needs packs for the records of a partition below end: they are in
// uploaded segments (the tier), or never will be.
func covered(img *metadata.Image, id kafka.TopicPartition, end kafka.Offset) bool {
	return !coverageOf(img, id).Needs(end)
}

// coverageOf returns what the metadata say about a partition's offsets in the bucket.
func coverageOf(img *metadata.Image, id kafka.TopicPartition) coverage.Coverage {
	return coverage.Coverage{Off: !uploads(img, id), Uploaded: img.PublishedTier(id).End}
}

// upload closes the segments that have the records of an old group of packs, in the partitions that
// this node leads, so that they are uploaded. They could otherwise stay open for days.
func (r *Publisher) upload(g *group) {
	now := r.now()
	if now.UnixMilli()-g.first < uploadAge.Milliseconds() || now.Sub(g.uploading) < settledMin {
		return
	}
	img, n := r.o.Metadata.Image(), 0
	for id, end := range g.needs {
		r.mu.Lock()
		x := r.mu.partitions[id]
		r.mu.Unlock()
		switch {
		case covered(img, id, end):
		case x == nil || x.p == nil: // the leader uploads the records
		case x.logStart >= end: // the records were deleted before they were uploaded
			delete(g.needs, id)
		case n == uploadsAtOnce:
			return
		case now.Sub(x.uploading) >= settledMin:
			n++
			x.uploading = now
			if err := r.o.Uploads.Upload(id); err != nil {
				r.warn(x, err)
			}
		}
	}
	g.uploading = now
}

// deleteUpTo deletes the packs with a key prefix whose time is at most last.
func (r *Publisher) deleteUpTo(ctx context.Context, prefix string, last int64) error {
	var keys []string
	for o, err := range r.o.Bucket.List(ctx, prefix, "") {
		if err != nil {
			return err
		}
		if p, ok := r.parseKey(o.Key); ok && p.Time <= last {
			keys = append(keys, o.Key)
		}
	}
	return r.delete(ctx, keys)
}

func (r *Publisher) delete(ctx context.Context, keys []string) error {
	for part := range slices.Chunk(keys, deleteMax) {
		if err := r.o.Backups.Fenced(); err != nil {
			return err
		}
		if err := r.o.Bucket.Delete(ctx, part...); err != nil {
			return err
		}
	}
	return nil
}

// parseKey parses the key of a pack. It also accepts the cuts of the directory's earlier owners,
// with the cut's number as the time, so that they are deleted like those owners' packs.
func (r *Publisher) parseKey(key string) (format.PackObject, bool) {
	if cluster, number, ok := backup.ParseCutKey(r.place.directory, key); ok {
		return format.PackObject{Key: key, Cluster: cluster, Time: number}, cluster != r.place.cluster
	}
	return format.ParsePackKey(key)
}

// sighting records when a pack was first found to be unneeded.
type sighting struct {
	at       time.Time
	metadata metadata.Offset
	// off are the pack's partitions whose uploads were turned off at that time. If their uploads
	// resume, the pack is needed again, even if no sweep notices the change.
	off []kafka.TopicPartition
}

// sweep deletes the packs of nodes that no longer publish, once their records are in uploaded
// segments. It also deletes the packs of the directory's earlier owners, once this cluster has
// uploaded the records that it took from them.
func (r *Publisher) sweep(ctx context.Context) error {
	now, img := r.now(), r.o.Metadata.Image()
	newest := map[string]format.PackObject{} // the newest pack under each node's key prefix
	for o, err := range r.o.Bucket.List(ctx, r.place.directory+"/packs/", "") {
		if err != nil {
			return err
		}
		if p, ok := r.parseKey(o.Key); ok {
			p.Size = o.Size
			newest[o.Key[:strings.LastIndexByte(o.Key, '/')+1]] = p
		}
	}
	found := map[string]sighting{}
	needed := sync.OnceValues(func() (bool, error) {
		_, unsaved, err := restore.Takeover(ctx, r.o.Bucket, r.place.directory, r.place.cluster)
		return unsaved, err
	})
	for prefix, p := range newest {
		var off []kafka.TopicPartition
		if p.Cluster != r.place.cluster {
			if unsaved, err := needed(); err != nil {
				return err
			} else if unsaved {
				continue
			}
		} else {
			if p.Node == r.o.Broker || now.UnixMilli()-p.Time < uploadAge.Milliseconds() {
				continue
			}
			pack, err := r.open(ctx, p)
			if err != nil {
				return err
			}
			var unneeded bool
			if off, unneeded = coveredEnds(img, pack); !unneeded {
				continue
			}
		}
		first, before := r.found[p.Key]
		if !before || !slices.Equal(off, first.off) {
			first = sighting{now, img.Offset(), off}
		}
		found[p.Key] = first
		if now.Sub(first.at) >= settledMin && r.o.Backups.Deletable() >= first.metadata {
			if err := r.deleteUpTo(ctx, prefix, p.Time); err != nil {
				return err
			}
		}
	}
	r.found = found
	return nil
}

// coveredEnds reports whether no partition needs a pack any more (see covered), and returns the
// partitions whose uploads are turned off. pack is nil if it is damaged.
func coveredEnds(img *metadata.Image, pack *format.Pack) (off []kafka.TopicPartition, all bool) {
	if pack == nil {
		return nil, true
	}
	for _, e := range pack.Ends {
		if !covered(img, e.Partition, e.End) {
			return nil, false
		}
		if !uploads(img, e.Partition) {
			off = append(off, e.Partition)
		}
	}
	return off, true
}
