package standby

import (
	"context"
	"math"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/format"
	"chronik/internal/remote/history"
)

// Package history chooses each log's next records, from the packs that this node has read. While
// the cluster follows, those are each node's newest pack, and the ones with the backlog. A restore
// surveys all packs, as its dry run does, and a promotion does so once a log may lack records.

// asFollower makes a plan without cut-off records, which only a promotion takes.
var asFollower = history.Elections{Kept: math.MaxInt32}

// survey prepares r.packed for a poll.
func (r *reader) survey(ctx context.Context, img *metadata.Image) error {
	if !r.final || r.outdated {
		r.packed, r.surveyed, r.outdated = history.Packs{}, false, false
	}
	if !r.final || r.surveyed || !r.surveys && !img.Restores() {
		return nil
	}
	for o, err := range r.indexes(ctx, slices.Backward(r.objects)) {
		if err != nil {
			return err
		}
		r.packed.Add(o.index, r.damagedIn(o.Key))
	}
	r.surveyed = true
	return nil
}

// plan returns what a log is to become, from its present end on.
func (r *reader) plan(p *led) *history.Plan {
	f := history.Facts{Elections: asFollower}
	if r.chosen != nil {
		f = r.chosen.Facts(p.ID())
	}
	f.Packed = r.packed.Current(p.ID())
	tier := r.s.o.Store.Image().TierOf(p.ID())
	uploaded := history.Stored(p.uploaded, tier.End)
	if !tier.Copy {
		uploaded = history.Stored(tier.Epochs.All(), tier.End)
	}
	f.Others = append(slices.Clip(f.Others), uploaded)

	end, epoch := p.LogEnd(), p.LastEpoch()
	f.Base = history.Stored(nil, end)
	switch {
	case r.final && tier.End >= end && (p.uploaded != nil || !tier.Copy && end == p.LocalStart()):
		f.Base = uploaded // nobody will replace these objects any more
	case end > max(p.LocalStart(), p.claim.LogStart, tier.Start) && epoch >= 0 && !r.losses.afterGap(p):
		f.Base = history.Stored(history.Lineage{{Epoch: epoch, Offset: end - 1}}, end)
	}
	return history.Choose(f)
}

// lineage returns the leader epochs of a log's last record, and of those that no segment object
// has; nil if the log cannot be read.
func (r *reader) lineage(p *led) history.Lineage {
	l, err := p.Log()
	if err != nil {
		return nil
	}
	return history.Since(l.EpochsIn(0, p.LogEnd()), r.s.o.Store.Image().TierOf(p.ID()).End)
}

// review compares a log with the newest packs. cluster has written p.claim.
func (r *reader) review(p *led, cluster string) {
	plan := r.plan(p)
	p.found = promised(plan, p)
	if !r.final || plan.Differs {
		return
	}
	p.claim.LogStart = plan.Start
	p.claim.End = min(p.claim.End, plan.Limit(history.Writer{Cluster: cluster, Epoch: p.claim.LeaderEpoch}))
}

// promised reports whether the followed cluster has counted the log's next records as published.
func promised(plan *history.Plan, p *led) bool { return plan.Promised.Next(p.LogEnd()) == p.LogEnd() }

// until returns how far a pack's entry may continue a log.
func until(plan *history.Plan, p *led, o *opened, e *format.PackEntry) kafka.Offset {
	from := max(p.LogEnd(), e.Start)
	if to := plan.Until(history.Writer{Cluster: o.Cluster, Epoch: e.LeaderEpoch}, from); to > from {
		return min(to, e.End)
	}
	return p.LogEnd()
}

// epochsIn returns the planned leader epochs that a log gets with its offsets up to one. Batches do
// not show those that begin in a gap.
func epochsIn(plan *history.Plan, p *led, to kafka.Offset) []kafka.EpochOffset {
	last := p.LastEpoch()
	return lists.Filter(plan.Lineage.EpochsIn(p.LogEnd(), to), func(e kafka.EpochOffset) bool {
		return last < e.Epoch && e.Epoch <= p.epoch
	})
}
