package tier

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"chronik/internal/base/config"
	"chronik/internal/base/crc32c"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
)

// The hourly uploads of a tiered topic cannot absorb earlier objects as those of a copy do
// (small.go): the disks may no longer have the records, and a restore looks for the object that
// begins where its backup of the metadata ends. So once a day, the leader merges older small
// objects within the bucket.
//
// Retention deletes whole objects, so only objects whose newest records fall into the same period
// are merged. With unlimited retention, for example, the 168 uploads of each week become one
// object. The periods are fixed; otherwise an object could keep growing and never expire.
//
// A merge starts a new generation. Fetches then load the new manifest, and the controller refuses
// a fork that was prepared from the old one.

const (
	// mergeInterval is the time between a partition's merges, and the least age of their objects.
	mergeInterval = 24 * time.Hour
	// mergeObjectsMin is the least number of objects that are worth a merge.
	mergeObjectsMin = 8
	mergePeriodMax  = 7 * 24 * time.Hour
)

// mergePeriod returns the length of a topic's periods in milliseconds, which is how long a merge
// can delay the expiry of a record.
func mergePeriod(c *config.Topic) int64 {
	millis := min(c.SegmentMillis, mergePeriodMax.Milliseconds())
	if c.RetentionMillis >= 0 {
		millis = min(millis, c.RetentionMillis/8) // as for the segments on disk
	}
	return max(millis, 1)
}

// mergeDaily merges at a time of day that depends on the partition, so that merges do not occupy
// all workers at once. A failure only leaves more objects, so it does not count as a failed upload.
func (r *pass) mergeDaily(ctx context.Context) {
	hash := crc32c.Sum([]byte(r.id.String()))
	day := (r.m.now().Unix() + int64(hash)) / int64(mergeInterval.Seconds())
	due := r.mergeDay != 0 && r.mergeDay != day
	r.mergeDay = day
	if !due {
		return
	}
	if err := r.ended(ctx, r.mergeAll(ctx)); err != nil {
		r.m.log.Warn("cannot merge a partition's small objects; trying again in a day", "topic", r.p.Topic(), "partition", r.id.Partition, "error", err)
	}
}

func (r *pass) mergeAll(ctx context.Context) error {
	tier := r.tier()
	if !r.mayMerge(tier) {
		return nil
	}
	m, err := r.manifest(ctx, tier)
	if err != nil {
		return err
	}
	floor, err := r.mergeFloor(ctx, tier)
	if err != nil {
		return err
	}
	objects := lists.Filter(m.Objects, func(o format.Object) bool {
		timed := o.MaxTimestamp >= 0 && !o.Untimed // otherwise retention counts from the upload
		return timed && o.Start >= floor && o.End < tier.End && len(o.Undecided) == 0
	})
	for _, run := range smallRuns(objects, r.config) {
		err = errors.Join(err, r.merge(ctx, run)) // a damaged object must not hold up later runs
	}
	return err
}

func (r *pass) mayMerge(tier metadata.Tier) bool {
	img := r.m.o.Metadata.Image()
	topic := img.TopicByID(r.id.Topic)
	if topic == nil || !r.tiered || !r.uploads() || img.Erasing(r.id) { // it would copy erased records
		return false
	}
	return tier.Objects > mergeObjectsMin && !tier.Copy && !tier.Pin.Set && !r.borrows(topic, tier)
}

// mergeFloor returns the offset below which objects must stay as they are, because forks or the
// notes of deleted records (keep.go) may name them.
func (r *pass) mergeFloor(ctx context.Context, tier metadata.Tier) (kafka.Offset, error) {
	floor := tier.Start
	for _, s := range r.m.o.Metadata.Image().SharesOf(r.id) {
		floor = max(floor, s.End)
	}
	notes, err := r.m.notes(ctx, r.id)
	for _, n := range notes {
		floor = max(floor, n.Start)
	}
	return floor, err
}

// smallRuns returns the runs of consecutive objects that should become one object each.
func smallRuns(objects []format.Object, c *config.Topic) (runs [][]format.Object) {
	period := mergePeriod(c)
	for len(objects) > 0 {
		room := min(smallBytes, int64(c.SegmentBytes)) - objects[0].Bytes
		n := 1
		for ; n < len(objects); n++ {
			o := objects[n]
			room -= o.Bytes
			if room < 0 || o.Start != objects[n-1].End || o.MaxTimestamp/period != objects[0].MaxTimestamp/period {
				break
			}
		}
		if n >= mergeObjectsMin {
			runs = append(runs, objects[:n])
		}
		objects = objects[n:]
	}
	return runs
}

// merge replaces a run of objects by one, unless the run is too recent.
func (r *pass) merge(ctx context.Context, run []format.Object) error {
	if !r.leads() {
		return errNotLeader
	}
	last, err := r.m.o.Bucket.Stat(ctx, run[len(run)-1].Key)
	if err != nil || r.since(last.Modified) < mergeInterval {
		return err
	}
	w, err := format.NewMerger(r.id, run, func(key string) io.ReaderAt { return bucket.NewReader(ctx, r.m.o.Bucket, key) })
	if errors.Is(err, format.ErrInherited) { // a fork has copied it for an erasure
		return nil
	}
	if err != nil {
		return err
	}
	content := make([]byte, w.Size())
	if _, err := io.ReadFull(w, content); err != nil {
		return err
	}
	if err := r.m.awaitRate(ctx, w.Size(), false); err != nil {
		return err
	}
	merged := w.Object(format.NewSegmentKey(r.directory(), r.id, run[0].Start, run[len(run)-1].End, r.epoch))
	for _, o := range run {
		merged.Compacted = max(merged.Compacted, o.Compacted)
	}
	if err := r.m.o.Bucket.Create(ctx, merged.Key, bytes.NewReader(content), merged.Size); err != nil {
		return err
	}
	return r.commitMerge(ctx, run, merged)
}

// commitMerge replaces a run in the manifest. After a failure, a sweep finds the leftovers.
func (r *pass) commitMerge(ctx context.Context, run []format.Object, merged format.Object) error {
	tier := r.tier()
	old, err := r.manifest(ctx, tier)
	if err != nil {
		return err
	}
	first := slices.IndexFunc(old.Objects, func(o format.Object) bool { return o.Key == run[0].Key })
	last := slices.IndexFunc(old.Objects, func(o format.Object) bool { return o.End == merged.End })
	if first < 0 || last < 0 || tier.Start > merged.Start || !r.mayMerge(tier) {
		return errRefused
	}
	base := *old
	base.Objects = old.Objects[:first]
	next, err := r.list(ctx, base, tier.Start, tier.End, slices.Concat([]format.Object{merged}, old.Objects[last+1:])...)
	if err != nil {
		return err
	}
	next.Generation = tier.Generation + 1
	if err := r.m.o.Backups.Confirm(ctx); err != nil {
		return err
	}
	if _, err := r.m.o.Bucket.Stat(ctx, merged.Key); err != nil { // a mount may have vanished meanwhile
		return err
	}
	if err := r.move(ctx, tier, next, "merged small objects"); err != nil {
		return err
	}
	r.head = format.Object{}
	r.retire(tier)
	r.removeAfter(supersededAge, run) // fetches may be reading them
	return nil
}

// redundant reports whether an object within the tier that the manifest does not list can go. old
// says whether it is too old to be committed.
//
// The objects that the manifest lists for its offsets must exist. A restore from an older backup
// can bring back the manifest from before a merge, and then only the merged object has the records.
// Such a manifest counts as lost, so that it is repaired.
func (s *sweeper) redundant(ctx context.Context, name format.Name, old bool) (bool, error) {
	if s.tier.Copy { // the disks have the records
		return true, nil
	}
	m, err := s.r.m.objectsIn(ctx, s.r.id, s.tier, max(name.Start, s.tier.Start), name.End)
	if err != nil {
		return false, err
	}
	mayBeMerged := len(m.Objects) >= mergeObjectsMin
	for _, o := range m.Objects {
		_, err := s.r.m.o.Bucket.Stat(ctx, o.Key)
		if errors.Is(err, bucket.ErrNotFound) {
			return false, &lostManifest{fmt.Errorf("the manifest lists a missing object: %w", err)}
		}
		if err != nil {
			return false, err
		}
	}
	// The commit of this leader's merge may have timed out, and still take effect.
	return !mayBeMerged || old || name.Epoch < s.r.epoch, nil
}
