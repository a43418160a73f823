package publish

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/backup"
	"chronik/internal/remote/coverage"
	"chronik/internal/remote/format"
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
	// uploadsAtOnce limits the segments that one request closes to force their upload.
	uploadsAtOnce = 20
	// sweepInterval is the time between two searches for packs whose writer no longer deletes them.
	sweepInterval = 10 * time.Minute
	// cleanPause is the time until the next attempt if packs could not be deleted, or are still
	// needed. It is also the time between two rounds while publishing is off.
	cleanPause = time.Minute
	// deleteMax is the number of objects that one request deletes.
	deleteMax = 1000
)

// group is a run of this node's packs that are deleted together.
//
// A pack may be the bucket's only copy of its records. Suppose that a group has a partition's
// offsets up to 500. It is deleted only after three steps: the tier reaches 500; a backup of the
// metadata includes that tier, since a restore finds tiers through the backup; and settledMin has
// passed, so that a standby that is reading the packs can finish. If the tier never
// will reach 500, the word of the partition's leader replaces the first step (release.go).
type group struct {
	first       int64 // when the group began, in milliseconds since 1970
	after, last int64 // the group has the packs with times above after, up to last
	records     bool  // a pack may have records
	earlier     bool  // the packs are from an earlier process, so needs lacks the partitions without uploads
	// needs has the offset that each partition's tier must reach before the packs are deleted.
	needs   map[kafka.TopicPartition]kafka.Offset
	since   metadata.Offset // the offset of a metadata image whose tiers cover needs; 0 until they do
	settled time.Time       // when a backup was seen to include that image; zero until then
}

func newGroup(first, after int64) *group {
	return &group{first: first, after: after, last: after, needs: map[kafka.TopicPartition]kafka.Offset{}}
}

func (g *group) need(id kafka.TopicPartition, end kafka.Offset) { g.needs[id] = max(g.needs[id], end) }

// blank reports whether a group neither has records nor waits for any, so that it may stay forever.
func (g *group) blank() bool { return !g.records && len(g.needs) == 0 }

// group returns the group of packs, deleted together, that the next pack joins.
func (r *Publisher) group() *group {
	now := r.now().UnixMilli()
	if n := len(r.groups); n > 0 {
		if age := now - r.groups[n-1].first; age >= 0 && age < groupPeriod.Milliseconds() { // the clock may have been set back
			return r.groups[n-1]
		}
	}
	g := newGroup(now, r.last)
	r.groups = append(r.groups, g)
	return g
}

// awaitsEndedBackup reports whether a group may have records of a backup that was turned off, and
// has yet to be put aside.
func (g *group) awaitsEndedBackup(img *metadata.Image) bool {
	if g.earlier {
		return img.EndsBackups()
	}
	for id := range g.needs {
		if img.EndingBackup(id) != nil {
			return true
		}
	}
	return false
}

const whyEnding = "packs wait until the backups that were turned off are put aside"

// clean deletes packs that are not needed. A failure does not fail the round: a bucket that refuses
// deletions must not stop the cuts.
func (r *Publisher) clean(ctx context.Context, publish bool) {
	if r.cleanFailed != nil && r.now().Sub(r.cleaned).Abs() < cleanPause {
		return
	}
	r.cleaned = r.now()
	r.releaseOld(ctx)
	r.cleanFailed = errors.Join(r.deleteSettled(ctx, publish), r.sweepIfDue(ctx))
	if r.cleanFailed == nil || ctx.Err() != nil || !publish {
		return
	}
	if suppressed, ok := r.quiet.Allow("clean", r.now()); ok {
		r.log.Warn("cannot delete old packs from the bucket; retrying", "error", r.cleanFailed, "suppressed", suppressed)
	}
}

// deleteSettled deletes this node's settled groups of packs. A group that is still needed, say for
// an offline partition, does not hold up later ones.
//
// But readers take the ends of the partitions from a node's newest pack. So that pack stays while
// the node leads partitions, and a node that leads none deletes in order.
func (r *Publisher) deleteSettled(ctx context.Context, publish bool) error {
	r.mu.Lock()
	leads := publish && len(r.sortedLocked(func(x *progress) bool { return x.p != nil })) > 0
	r.mu.Unlock()
	var over []*group
	for i, g := range r.groups {
		if leads && g.last == r.last {
			break
		}
		if r.settled(g) && (leads || i == len(over)) {
			over = append(over, g)
		}
	}
	if len(over) == 0 {
		return nil
	}
	prefix := format.PackPrefix(r.place.directory, r.place.cluster, r.o.Broker)
	for _, g := range over {
		if err := assertNeedless(prefix, g.since, g.settled); err != nil {
			return err
		}
	}
	r.groups[0].after = 0 // include leftovers, such as a write that arrived after its timeout
	packs, err := r.list(ctx, prefix)
	if err != nil {
		return err
	}
	packs = slices.DeleteFunc(packs, func(p format.PackObject) bool {
		return !slices.ContainsFunc(over, func(g *group) bool { return g.after < p.Time && p.Time <= g.last })
	})
	if err := r.delete(ctx, keysOf(packs)); err != nil {
		return err
	}
	r.groups = slices.DeleteFunc(r.groups, func(g *group) bool { return slices.Contains(over, g) })
	return nil
}

// settled reports whether all records of a group of packs have been in uploaded segments (tiers)
// for long enough to delete the packs.
func (r *Publisher) settled(g *group) bool {
	img := r.o.Metadata.Image()
	if g.awaitsEndedBackup(img) {
		g.since, g.settled = 0, time.Time{}
		return false
	}
	for id, end := range g.needs {
		if !covered(img, id, end) {
			g.since, g.settled = 0, time.Time{} // reset these: they may have been set while uploads were off
			return false
		}
		if uploads(img, id) { // with uploads off, keep the entry: they may be turned on again
			delete(g.needs, id) // a tier that becomes shorter later was deleted on purpose
		}
	}
	g.since = cmp.Or(g.since, img.Offset())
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

// list returns the packs with a key prefix, each node's in the order of their times.
func (r *Publisher) list(ctx context.Context, prefix string) (packs []format.PackObject, err error) {
	for o, err := range r.o.Bucket.List(ctx, prefix, "") {
		if err != nil {
			return nil, err
		}
		if p, ok := r.parseKey(o.Key); ok {
			p.Size = o.Size
			packs = append(packs, p)
		}
	}
	return packs, nil
}

func keysOf(packs []format.PackObject) (keys []string) {
	for _, p := range packs {
		keys = append(keys, p.Key)
	}
	return keys
}

func (r *Publisher) delete(ctx context.Context, keys []string) error {
	r.audit.forget(keys)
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

// noteBacklog stores which packs have waited longest for their deletion. failed is the error of the
// last round.
func (r *Publisher) noteBacklog(failed error) {
	var oldest coverage.Backlog
	if i := slices.IndexFunc(r.groups, func(g *group) bool { return !g.blank() }); i >= 0 {
		// A node that was down gets the usual time to catch up. Its clock may have been corrected
		// since its start, which is therefore derived from the elapsed time.
		began := r.now().Add(r.began.Sub(r.now()))
		oldest.Since = time.UnixMilli(max(r.groups[i].first, began.Add(-uploadAge).UnixMilli()))
		oldest.Why = r.whyKept(r.groups[i].needs)
	}
	for _, prefix := range slices.Sorted(maps.Keys(r.orphans)) {
		oldest = oldest.Or(r.orphans[prefix].backlog)
	}
	if err := cmp.Or(failed, r.cleanFailed); err != nil {
		oldest.Why = err.Error()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.backlog = oldest
}

// whyKept says what the packs with these ends of partitions wait for.
func (r *Publisher) whyKept(ends map[kafka.TopicPartition]kafka.Offset) string {
	img := r.o.Metadata.Image()
	var needed []kafka.TopicPartition
	for id, end := range ends {
		if !covered(img, id, end) {
			needed = append(needed, id)
		}
	}
	if len(needed) == 0 && img.EndsBackups() {
		return whyEnding
	}
	if len(needed) == 0 {
		return "packs wait for a backup of the metadata"
	}
	id := slices.MinFunc(needed, kafka.TopicPartition.Compare)
	return fmt.Sprintf("packs wait until %s/%d is uploaded up to offset %d", img.TopicByID(id.Topic).Name, id.Partition, ends[id])
}

// Backlog describes the oldest packs that this node has to delete. Any pack may have records that
// were deleted since.
func (r *Publisher) Backlog() coverage.Backlog {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.backlog
}
