package standby

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sort"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/format"
	"chronik/internal/remote/history"
)

// compare returns FENCED_LEADER_EPOCH if the followed cluster has a different record at this log's
// last offset, because it lost records in an unclean election or was restored. before is that
// record's leader epoch in the followed cluster, if the pack's entry e includes the record. Logs
// can diverge only when the leader epoch changes. Only packs without a lineage need this.
func (r *reader) compare(ctx context.Context, p *led, e *format.PackEntry, before kafka.LeaderEpoch) error {
	end, here := p.LogEnd(), p.LastEpoch()
	if end <= p.LocalStart() || here == kafka.NoLeaderEpoch || e.LeaderEpoch <= here || r.losses.afterGap(p) {
		return nil
	}
	if before == kafka.NoLeaderEpoch {
		var err error
		if before, err = r.epochThere(ctx, p, end-1); err != nil {
			return err
		}
	}
	return difference(end-1, before, here)
}

// comparedEnd is a published end that agrees with the log here. That holds only for one manifest:
// until the metadata from after an unclean election are copied, the tier has the earlier records.
type comparedEnd struct {
	epoch    kafka.LeaderEpoch
	end      kafka.Offset
	manifest [16]byte
}

// compareEnds finds the logs that differ from the followed cluster's history. Without a lineage, it
// looks up the last published record: if the followed cluster has lost records and written fewer
// new ones, there is nothing for compare to refuse.
func (r *reader) compareEnds(ctx context.Context, all map[kafka.TopicPartition]*led) error {
	compared := map[kafka.TopicPartition]comparedEnd{}
	defer func() { r.compared = compared }()
	for id, p := range all {
		if !r.usable(p) {
			continue
		}
		last := p.LogEnd() - 1
		if plan := r.plan(p); plan.Differs && plan.End == p.LogEnd() {
			r.failed(p, parted(p, plan.Lineage))
			r.broken[id].byLineage = true
			continue
		}
		c := &p.claim
		if r.final || c.Lineage.EpochForOffset(last) != kafka.NoLeaderEpoch {
			continue
		}
		// Skip idle logs. There may be thousands, and each would need a read from the tier.
		idle := c.Start >= c.End && c.End == p.LogEnd()
		if idle || c.End <= p.LocalStart() || c.End > p.LogEnd() || c.LeaderEpoch <= p.LastEpoch() {
			continue
		}
		end := comparedEnd{c.LeaderEpoch, c.End, r.s.o.Store.Image().TierOf(id).Manifest}
		if r.compared[id] != end {
			l, err := p.Log()
			if err != nil { // the partition has another leader by now
				continue
			}
			there, err := r.epochThere(ctx, p, c.End-1)
			if err == nil {
				err = difference(c.End-1, there, l.EpochForOffset(c.End-1))
			}
			if err != nil { // the error concerns only this partition
				r.failed(p, err)
				continue
			}
		}
		compared[id] = end
	}
	return ctx.Err()
}

// difference returns FENCED_LEADER_EPOCH if a record is known to have another leader epoch in the
// followed cluster.
func difference(offset kafka.Offset, there, here kafka.LeaderEpoch) error {
	if there == kafka.NoLeaderEpoch || here == kafka.NoLeaderEpoch || there == here {
		return nil
	}
	detail := fmt.Sprintf("the record at offset %d has leader epoch %d there, and %d here", offset, there, here)
	return divergence(detail)
}

// parted returns the error for a log that ends outside the followed cluster's lineage. It names the
// records that an operator may want to export; a short lineage can hide earlier ones.
func parted(p *led, there history.Lineage) error {
	last := p.LogEnd() - 1
	from := last
	if l, err := p.Log(); err == nil {
		from = min(from, history.CommonEnd(there, l.EpochsIn(0, last+1)))
	}
	return divergence(fmt.Sprintf("at least those at the offsets %d to %d", from, last))
}

// divergence returns the error for a log that differs from the followed cluster's.
func divergence(evidence string) error {
	return kafka.ErrFencedLeaderEpoch.With("the followed cluster has lost records that this one has: %s. "+
		"To keep its records, promote this cluster; to continue without them, run `chronik region discard`", evidence)
}

// errOldMetadata means that the packs are from after a rollback or a restore of the followed
// cluster, and the metadata from before it. Their tier may be of the abandoned history.
var errOldMetadata = errors.New("the followed cluster's leader epochs have jumped, and its metadata are not copied yet")

// hasOldMetadata reports whether errOldMetadata applies. Copying the metadata keeps this cluster's
// epoch at least PromotedEpochs/2 ahead.
func (r *reader) hasOldMetadata(p *led) bool {
	return p.epoch < p.claim.LeaderEpoch+metadata.PromotedEpochs/4 && !r.final
}

// epochThere returns a record's leader epoch in the followed cluster; NoLeaderEpoch if the bucket
// does not show it. Outside the newest lineage, the uploaded segments (the tier) take precedence,
// because after an unclean election the old leader's packs can outlive those of its successor.
func (r *reader) epochThere(ctx context.Context, p *led, offset kafka.Offset) (kafka.LeaderEpoch, error) {
	if r.hasOldMetadata(p) {
		return kafka.NoLeaderEpoch, errOldMetadata
	}
	if epoch := p.claim.Lineage.EpochForOffset(offset); epoch != kafka.NoLeaderEpoch {
		return epoch, nil
	}
	l := p.RemoteLog()
	if tier := r.s.o.Store.Image().TierOf(p.ID()); tier.Copy {
		if offset < tier.End && r.s.o.Store.Image().Restores() { // the log was just loaded from there
			return kafka.NoLeaderEpoch, nil
		}
		l.Tier = &tier
	}
	if !l.Tier.Empty() && l.Tier.Start <= offset && offset < l.Tier.End {
		if epoch, err := r.s.o.Remote.EpochAt(ctx, l, offset); err != nil || epoch != kafka.NoLeaderEpoch {
			return epoch, err
		}
	}
	for o, err := range r.indexes(ctx, slices.Backward(r.objects)) {
		if err != nil {
			return 0, err
		}
		for i := range o.index.Entries {
			e := &o.index.Entries[i]
			if e.Partition != p.ID() || offset < e.Start || offset >= e.End {
				continue
			}
			b, err := r.read(ctx, o.PackObject, e)
			if err != nil {
				return 0, err
			}
			if b != nil {
				found, err := between(b, offset+1, offset+1, nil)
				return found.before, err
			}
		}
	}
	return kafka.NoLeaderEpoch, nil
}

// discard removes the records that the followed cluster has lost, if an operator has decided so
// (metadata.DiscardsKey). The logs then continue with the followed cluster's records.
func (r *reader) discard(ctx context.Context, img *metadata.Image, all map[kafka.TopicPartition]*led) error {
	if !img.Discards() {
		return nil
	}
	for _, p := range all {
		if r.usable(p) || p.withdrawn {
			continue
		}
		from, err := r.commonEnd(ctx, p)
		if from >= p.LogEnd() { // both histories have used the same leader epochs, so none can be trusted
			from = p.LocalStart()
		}
		if err == nil && from == p.LocalStart() { // the logs may differ further down; see reused.go
			from = min(from, r.sourceStart(p))
		}
		if err == nil {
			err = r.truncate(ctx, p, from)
		}
		if err != nil && !errors.Is(err, kafka.ErrNotLeaderOrFollower) && !errors.Is(err, kafka.ErrUnknownTopicID) {
			return err
		}
	}
	return nil
}

// truncate removes the records from an offset on, in the next leader epoch.
func (r *reader) truncate(ctx context.Context, p *led, from kafka.Offset) error {
	if err := p.feed().Discard(from); err != nil {
		return err
	}
	return r.s.o.Store.MirrorPartitions(ctx, metadata.MirrorPartitions{
		Topic: p.ID().Topic, Reason: metadata.DiscardReason, Discards: true,
		Partitions: []metadata.MirrorPartition{{Index: p.ID().Partition, LeaderEpoch: p.epoch + 1}},
	})
}

// commonEnd returns the offset at which a log diverges from the followed cluster's log, by
// comparing leader epochs.
func (r *reader) commonEnd(ctx context.Context, p *led) (kafka.Offset, error) {
	l, err := p.Log()
	if err != nil {
		return 0, err
	}
	start, end := p.LocalStart(), p.LogEnd()
	if p.claim.End > start { // beyond the published end, only packs of a former leader have records
		end = min(end, p.claim.End)
	}
	n := sort.Search(int(end-start), func(i int) bool {
		if err != nil {
			return true
		}
		var there kafka.LeaderEpoch
		at := start + kafka.Offset(i)
		there, err = r.epochThere(ctx, p, at)
		return there != l.EpochForOffset(at)
	})
	return start + kafka.Offset(n), err
}
