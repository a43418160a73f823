package publish

import "chronik/internal/base/kafka"

// SavedEnd implements backup.Records.
func (r *Publisher) SavedEnd(id kafka.TopicPartition) kafka.Offset {
	r.mu.Lock()
	defer r.mu.Unlock()
	x := r.mu.partitions[id]
	if x == nil || x.p == nil || x.confirmed.IsZero() {
		return 0
	}
	return x.confirmedEnd
}
