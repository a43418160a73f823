package tier

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
)

// A node remembers the objects that its audits and verifications have found lost, so that their
// topics do not count as protected. A loss ends when the object is back, or the partition no longer
// needs it: it was replaced, or its records were deleted.
//
// A tiered partition can have a million objects. So an audit looks for the oldest, which a
// lifecycle rule takes first, and for those of one manifest. The manifests take turns.

// lossChecks limits the requests for single objects in one call of Audit or Losses.
const lossChecks = 8

// loss is an object that is gone or damaged.
type loss struct {
	id      kafka.TopicPartition
	object  format.Object
	corrupt time.Time // when its content was found wrong; zero if it was not read
}

func (m *Manager) noteLoss(l loss) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.mu.losses) < findingsMax {
		m.mu.losses[l.object.Key] = l
	}
}

// needs reports whether a partition's current manifest lists a lost object for undeleted records.
// If the manifest cannot be read, it may.
func (m *Manager) needs(ctx context.Context, l loss) bool {
	tier := m.o.Metadata.Image().TierOf(l.id)
	from := max(l.object.Start, tier.Start)
	if from >= min(l.object.End, tier.End) {
		return false
	}
	listed, err := m.objectsIn(ctx, l.id, tier, from, from+1)
	isLost := func(o format.Object) bool { return o.Key == l.object.Key }
	return err != nil || slices.ContainsFunc(listed.Objects, isLost)
}

// lacks asks the store whether an object is gone or damaged.
func (m *Manager) lacks(ctx context.Context, l loss) (bool, error) {
	info, err := m.o.Bucket.Stat(ctx, l.object.Key)
	if errors.Is(err, bucket.ErrNotFound) {
		return true, nil
	}
	return info.Size != l.object.Size || info.Modified.Before(l.corrupt), err
}

// Audit looks for some objects of a tiered partition that this node leads; Losses has the result.
// A failed request proves no loss.
func (m *Manager) Audit(ctx context.Context, id kafka.TopicPartition) {
	m.mu.Lock()
	t := m.mu.tasks[id]
	m.mu.Unlock()
	tier := m.o.Metadata.Image().TierOf(id)
	oldest, err := m.objectsIn(ctx, id, tier, tier.Start, tier.Start+1)
	if t == nil || err != nil {
		return
	}
	m.confirmLoss(ctx, id, oldest.Objects)
	from := kafka.Offset(t.audited.Load())
	if from < tier.Start || from >= tier.End {
		from = tier.Start
	}
	if part, err := m.partFrom(ctx, id, tier, from); err == nil && len(part) > 0 {
		t.audited.Store(int64(part[len(part)-1].End))
		m.confirmLoss(ctx, id, m.unlisted(ctx, part))
	}
}

// confirmLoss notes the first of some objects that is lost. Objects are deleted only after the
// metadata have dropped them, so after the barrier, Losses can tell a loss from a deletion.
func (m *Manager) confirmLoss(ctx context.Context, id kafka.TopicPartition, objects []format.Object) {
	for _, o := range objects[:min(len(objects), lossChecks)] {
		l := loss{id: id, object: o}
		if lost, err := m.lacks(ctx, l); lost && err == nil && m.o.Metadata.Barrier(ctx) == nil {
			m.noteLoss(l)
			return
		}
	}
}

// partFrom returns the objects from an offset on that have one manifest and one directory.
func (m *Manager) partFrom(
	ctx context.Context, id kafka.TopicPartition, tier metadata.Tier, from kafka.Offset,
) ([]format.Object, error) {
	part, err := m.manifests.get(ctx, format.ManifestKey(m.o.Metadata.Image().BucketDirectory(), id, tier.Manifest))
	if err != nil {
		return nil, err
	}
	if i := slices.IndexFunc(part.Older, func(o format.Older) bool { return from < o.End }); i >= 0 {
		if part, err = m.manifests.get(ctx, part.Older[i].Key); err != nil {
			return nil, err
		}
	}
	objects := lists.Filter(part.Objects, func(o format.Object) bool { return from < o.End })
	shared := func(o format.Object) bool { return path.Dir(o.Key) != path.Dir(objects[0].Key) }
	if i := slices.IndexFunc(objects, shared); i >= 0 {
		objects = objects[:i]
	}
	return objects, nil
}

// unlisted returns those of a directory's objects that a short listing lacks, or has with another
// size.
func (m *Manager) unlisted(ctx context.Context, objects []format.Object) []format.Object {
	first, last := objects[0].Key, objects[len(objects)-1].Key
	sizes := map[string]int64{}
	for o, err := range m.o.Bucket.List(ctx, path.Dir(first)+"/", first[:len(first)-1]) {
		if err != nil || o.Key > last || len(sizes) == 2*format.ManifestObjectsMax {
			break
		}
		sizes[o.Key] = o.Size
	}
	return lists.Filter(objects, func(o format.Object) bool { return sizes[o.Key] != o.Size })
}

// Losses describes a lost object of each topic that this node knows one of, by hexadecimal topic
// ID.
func (m *Manager) Losses(ctx context.Context) map[string]string {
	m.mu.Lock()
	all := maps.Clone(m.mu.losses)
	m.mu.Unlock()
	why := map[string]string{}
	for _, key := range slices.Sorted(maps.Keys(all)) {
		l := all[key]
		topic := l.id.Topic.Hex()
		if why[topic] != "" {
			continue
		}
		lost := m.needs(ctx, l)
		if lost && len(why) < lossChecks {
			still, err := m.lacks(ctx, l)
			lost = still || err != nil
		}
		if lost {
			why[topic] = fmt.Sprintf("the bucket has lost or corrupted %s, with the offsets %d to %d of partition %d; "+
				`see "Lost data" in docs/reference/tiering.md`, key, l.object.Start, l.object.End-1, l.id.Partition)
			continue
		}
		m.mu.Lock()
		delete(m.mu.losses, key)
		m.mu.Unlock()
	}
	return why
}
