package standby

import (
	"context"
	"errors"
	"sort"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// discard removes the records that the followed cluster has lost, if an operator has decided so
// (metadata.DiscardsKey). The logs then continue like the logs of the other cluster.
func (r *reader) discard(ctx context.Context, img *metadata.Image, all map[kafka.TopicPartition]*led) error {
	if !img.Discards() {
		return nil
	}
	for _, p := range all {
		if r.usable(p) {
			continue
		}
		from, err := r.commonEnd(ctx, p)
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
	return r.s.o.Store.MirrorPartitions(ctx, metadata.MirrorPartitions{Topic: p.ID().Topic, Reason: metadata.DiscardReason,
		Partitions: []metadata.MirrorPartition{{Index: p.ID().Partition, LeaderEpoch: p.epoch + 1}}})
}

// commonEnd returns the offset at which a log diverges from the followed cluster's log, by
// comparing leader epochs.
func (r *reader) commonEnd(ctx context.Context, p *led) (kafka.Offset, error) {
	l, err := p.Log()
	if err != nil {
		return 0, err
	}
	start, end := p.LocalStart(), p.LogEnd()
	if p.claim.End > start { // beyond this end, only packs of the lost leader have records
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
