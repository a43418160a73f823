package publish

import (
	"context"
	"errors"
	"maps"
	"path"
	"slices"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/wall"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/coverage"
	"chronik/internal/remote/format"
	"chronik/internal/remote/restore"
)

// orphan is what the controller's node knows about packs whose writer does not delete them: a node
// that is down or idle, or a cluster that owned the directory before this one.
type orphan struct {
	newest  string // the key of the newest pack
	backlog coverage.Backlog
	ends    map[kafka.TopicPartition]kafka.Offset // how far the leaders are asked to upload
	// unneeded is when the packs were first found to be unneeded, and metadata is the offset of the
	// metadata then. unneeded is zero while they are needed.
	unneeded time.Time
	metadata metadata.Offset
	// off are the packs' partitions whose uploads were turned off at that time. If their uploads
	// resume, the packs are needed again, even if no sweep notices the change.
	off []kafka.TopicPartition
}

// sweepIfDue deletes the orphaned packs that are not needed, if this node is the controller.
func (r *Publisher) sweepIfDue(ctx context.Context) error {
	now := r.now()
	if r.o.Metadata.Controller() != r.o.Broker {
		clear(r.orphans)
		return nil
	}
	if now.Before(r.sweepAt) {
		return nil
	}
	all, err := r.list(ctx, format.AllPacksPrefix(r.place.directory))
	if err != nil {
		return err
	}
	byWriter := map[string][]format.PackObject{}
	for _, p := range all {
		byWriter[path.Dir(p.Key)] = append(byWriter[path.Dir(p.Key)], p)
	}
	maps.DeleteFunc(byWriter, func(_ string, packs []format.PackObject) bool { return !r.orphaned(packs) })
	maps.DeleteFunc(r.orphans, func(prefix string, _ *orphan) bool { return byWriter[prefix] == nil })
	for _, prefix := range slices.Sorted(maps.Keys(byWriter)) {
		err = errors.Join(err, r.sweep(ctx, now, prefix, byWriter[prefix]))
	}
	if err == nil {
		r.sweepAt = now.Add(sweepInterval)
	}
	return err
}

// orphaned reports whether it is time to delete a writer's packs in its place.
func (r *Publisher) orphaned(packs []format.PackObject) bool {
	// A pack from the future counts as old, because the times of a writer's packs never go back.
	age := func(p format.PackObject) time.Duration { return wall.Now(r.o.Clock).Sub(time.UnixMilli(p.Time)).Abs() }
	switch newest := packs[len(packs)-1]; {
	case newest.Cluster != r.place.cluster:
		return true
	case newest.Node == r.o.Broker:
		return false
	case r.down(newest.Node):
		return age(packs[0]) >= uploadAge && age(newest) >= settledMin
	default:
		return age(newest) >= uploadAge
	}
}

func (r *Publisher) down(node kafka.BrokerID) bool {
	b := r.o.Metadata.Image().Broker(node)
	return b == nil || b.Fenced
}

// sweep deletes one writer's packs, after the same three steps as a group of this node's packs.
func (r *Publisher) sweep(ctx context.Context, now time.Time, prefix string, packs []format.PackObject) error {
	newest := packs[len(packs)-1]
	o := r.orphans[prefix]
	if o == nil || o.newest != newest.Key {
		o = &orphan{newest: newest.Key}
		r.orphans[prefix] = o
	}
	examine := r.examineNode
	if newest.Cluster != r.place.cluster {
		examine = r.examineCluster
	}
	switch needed, err := examine(ctx, o, packs); {
	case err != nil:
		return err
	case needed, r.o.Metadata.Image().EndsBackups(): // the newest pack does not list their partitions
		o.unneeded = time.Time{}
	case o.unneeded.IsZero():
		o.unneeded = now
		o.metadata = r.o.Metadata.Image().Offset()
	case now.Sub(o.unneeded) >= settledMin && r.o.Backups.Deletable() >= o.metadata:
		if err := assertNeedless(prefix, o.metadata, o.unneeded); err != nil {
			return err
		}
		if err := r.delete(ctx, keysOf(packs)); err != nil {
			return err
		}
		delete(r.orphans, prefix)
	}
	return nil
}

// examineCluster reports whether the packs of a replaced cluster are needed: they are until this
// cluster has uploaded the records that it took from them.
func (r *Publisher) examineCluster(ctx context.Context, o *orphan, _ []format.PackObject) (needed bool, err error) {
	o.backlog = o.backlog.Or(coverage.Backlog{Since: r.now(), Why: "the packs of the replaced cluster wait until the restored records are backed up"})
	_, needed, err = restore.Takeover(ctx, r.o.Bucket, r.place.directory, r.place.cluster)
	return needed, err
}

// examineNode reports whether any partition needs the packs of another node of this cluster.
func (r *Publisher) examineNode(ctx context.Context, o *orphan, packs []format.PackObject) (needed bool, err error) {
	pack, err := r.openNewest(ctx, packs)
	if pack == nil {
		return false, err
	}
	ends := map[kafka.TopicPartition]kafka.Offset{}
	for _, e := range pack.Ends {
		ends[e.Partition] = e.End
	}
	// A live node deletes its packs with records itself. Its last pack may be the only object that
	// says where an emptied log starts, so it goes only if the tiers say so too.
	if r.down(pack.Node) {
		o.ends = ends
		r.release(ctx, ends).drop(ends)
		o.backlog = o.backlog.Or(coverage.Backlog{Since: r.now().Add(-uploadAge)})
		o.backlog.Why = r.whyKept(ends)
	} else {
		o.ends = nil
		o.backlog = coverage.Backlog{}
	}
	img := r.o.Metadata.Image()
	var off []kafka.TopicPartition
	for _, e := range pack.Ends {
		needed = needed || !covered(img, e.Partition, ends[e.Partition])
		if !uploads(img, e.Partition) {
			off = append(off, e.Partition)
		}
	}
	if !slices.Equal(off, o.off) {
		o.unneeded = time.Time{}
	}
	o.off = off
	return needed, nil
}
