package publish

import (
	"chronik/internal/base/kafka"
	"chronik/internal/remote/history"
)

// Saved implements backup.Records.
func (r *Publisher) Saved(id kafka.TopicPartition, epoch kafka.LeaderEpoch) (end kafka.Offset, l history.Lineage) {
	r.mu.Lock()
	defer r.mu.Unlock()
	x := r.mu.partitions[id]
	if x == nil || x.p == nil {
		return 0, nil
	}
	if !x.confirmed.IsZero() {
		end = x.confirmedEnd
	}
	if x.epoch == epoch {
		l = x.recentLineage()
	}
	return end, l
}
