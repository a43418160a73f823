package share

import (
	"context"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/replica"
)

// A log can lose its tail, in an unclean election or a power loss, while a group's state survives.
// Suppose that a group has finished offsets 0 to 99 in leader epoch 4. The log is cut back to 90,
// and grows to 120 in epoch 5 before the group returns. Its end then shows nothing, but its epochs
// do: a state that was written in epoch 4 cannot refer to records of epoch 5, which begin at 90.
// So the leader cuts the state back to there. The coordinator keeps the epoch until a leader has
// written the state again, because a leader can fail between its load and its first write.
//
// Without compat.TierEpochs, only the bucket has the epochs of tiered records, and a group
// that has finished those records should not wait for it during an outage. The metadata say which
// leader changed the tier last. If the state was written in that epoch or later, the tier has no
// record that is new to it.

// validEnd returns the offset from which a loaded state says nothing about this log's records.
func (p *partition) validEnd(ctx context.Context, loaded Loaded, bounds replica.Snapshot) (kafka.Offset, error) {
	if loaded.UnseenEpoch == 0 || loaded.UnseenEpoch > p.epoch || loaded.State.End <= bounds.LogStart {
		return bounds.LogEnd, nil
	}
	if t := p.log.Tier(); !t.Empty() && loaded.State.End <= t.End && t.LeaderEpoch < loaded.UnseenEpoch {
		return bounds.LogEnd, nil
	}
	seen, err := p.log.EndOffsetForEpoch(ctx, loaded.UnseenEpoch-1, p.epoch)
	if err != nil || seen.Offset == kafka.NoOffset {
		return bounds.LogEnd, err
	}
	return min(seen.Offset, bounds.LogEnd), nil
}

// lowerStarts cuts the groups' starts back as their next loads will, so that retention keeps the
// new records for a group without members. It uses only the epochs of this node's files.
func (r *Retention) lowerStarts(id kafka.TopicPartition, all []Progress) error {
	for i := range all {
		p := &all[i]
		if p.UnseenEpoch == 0 {
			continue
		}
		local, err := r.o.Replicas.Partition(id)
		if err != nil {
			return err
		}
		if local.LastEpoch() < p.UnseenEpoch { // saves opening the log
			continue
		}
		l, err := local.Log()
		if err != nil {
			return err
		}
		if seen := l.EndOffsetForEpoch(p.UnseenEpoch - 1); seen.Offset != kafka.NoOffset {
			p.Start = min(p.Start, seen.Offset)
		}
	}
	return nil
}
