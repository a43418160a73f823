package standby

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
)

// A promotion aborts the transactions that the followed cluster did not publish completely. But the
// commit marker of such a transaction may already be in a tier, which cannot be changed. The
// transaction then stays committed in all partitions that have its marker, and the result lists
// their topics. With cuts, this happens only if publishing was turned off, if a disk was full, or
// in the first copy of a topic, which is uploaded before any cut has the topic.

// noteLoaded records that a commit marker was loaded from a copy.
func (d *decisions) noteLoaded(topic string, name record.Decision) {
	if at := (place{topic, name.Partition}); name.Cluster == d.cluster && !name.Before(d.loaded[at]) {
		d.loaded[at] = name
	}
}

// learnCopied marks a topic's transactions as possibly partial if its copy has commit markers
// beyond the cut, or its first upload did not finish. The other partitions of those transactions
// may end earlier or later.
func (r *reader) learnCopied(img *metadata.Image, all map[kafka.TopicPartition]*led) {
	if !r.final || !r.decided.states {
		return
	}
	for at, name := range r.decided.loaded {
		if !r.decided.cut.Has(name) {
			r.partial[at.topic] = true
		}
	}
	for id, p := range all {
		// Packs say that a log ends at 0 while they wait for its copy.
		uploading := r.decided.cut == nil || p.claim.End == 0 && img.TierOf(id).End > 0
		if topic := img.TopicByID(id.Topic); topic != nil && !topic.Tiered() && uploading && p.claim.End < p.claim.HighWatermark {
			r.partial[p.Topic()] = true
		}
	}
}

// learnTiered finds the incomplete transactions whose commit markers are in a tier. It runs once,
// after the final packs are chosen.
func (r *reader) learnTiered(ctx context.Context) error {
	if !r.final || r.tiered || !r.decided.states {
		return nil
	}
	if err := r.s.o.Store.Barrier(ctx); err != nil { // the last tiers were copied before the packs were chosen
		return err
	}
	img := r.s.o.Store.Image()
	from := max(r.decided.overdue(), r.decided.complete(r.decided.newest)) - clocksMax.Milliseconds()
	for _, o := range r.objects {
		if o.Time < from {
			continue
		}
		pack, err := r.openOrEmpty(ctx, o)
		if err != nil {
			return err
		}
		for i := range pack.Entries {
			if err := r.learnMarkers(ctx, img, o, &pack.Entries[i]); err != nil {
				return err
			}
		}
	}
	r.tiered = true
	return nil
}

// learnMarkers handles the commit markers that are both in a pack's entry and in the tier. Their
// transactions count as committed, even if incomplete.
func (r *reader) learnMarkers(ctx context.Context, img *metadata.Image, o format.PackObject, e *format.PackEntry) error {
	p := img.Partition(e.Partition)
	if p == nil || p.Tier.Empty() || !slices.ContainsFunc(e.Markers, func(m format.PackMarker) bool { return m.Commit && m.Offset < p.Tier.End }) {
		return nil
	}
	batches, err := r.read(ctx, o, e)
	if err != nil {
		return err
	}
	for b, rest, _ := record.Next(batches); b != nil && b.BaseOffset() < p.Tier.End; b, rest, _ = record.Next(rest) {
		if m, ok, err := markerIn(&r.decided.codecs, b); err == nil && ok && !r.decided.commits(m) {
			if r.partial[img.TopicByID(e.Partition.Topic).Name] = true; m.decision.IsZero() {
				r.decided.force(m)
			}
		}
	}
	return nil
}

// read returns the batches of an entry; none if they are damaged.
func (r *reader) read(ctx context.Context, o format.PackObject, e *format.PackEntry) ([]byte, error) {
	b := make([]byte, e.Length)
	n, err := r.s.o.Bucket.ReadAt(ctx, o.Key, b, e.Position)
	if errors.Is(err, bucket.ErrNotFound) {
		return nil, nil
	}
	if n < len(b) {
		return nil, fmt.Errorf("read %s: %w", o.Key, errors.Join(err, errShort))
	}
	if err := e.Check(b); err != nil {
		if !r.isDamaged(fmt.Sprint(o.Key, "@", e.Position)) {
			return nil, fmt.Errorf("read %s: %w", o.Key, err)
		}
		r.s.o.Logger.Error("records in a pack are damaged", "object", o.Key, "error", err)
		return nil, nil
	}
	return b, nil
}
