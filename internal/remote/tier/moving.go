package tier

import (
	"sync/atomic"
	"time"

	"chronik/internal/base/kafka"
)

// A disk that is short of space waits for uploads before it deletes records early, unless they have
// stalled. One segment may take many minutes, and so may the queue before it.

const (
	// stalledAfter is how long an upload may move no byte.
	stalledAfter = time.Minute
	// stalledFailures is the number of failures in a row after which moving bytes is no progress.
	stalledFailures = 3
)

// movement says when an upload has last moved bytes.
type movement struct{ at atomic.Pointer[time.Time] }

func (v *movement) recent(now time.Time) bool {
	at := v.at.Load()
	return at != nil && now.Sub(*at).Abs() < stalledAfter
}

// noteMoved is called when the partition's upload has moved bytes to the bucket.
func (r *pass) noteMoved() {
	now := r.m.now()
	r.moved.at.Store(&now)
	r.m.moved.at.Store(&now)
}

// Uploading returns the partitions whose uploads make progress, or wait behind others that do.
func (m *Manager) Uploading() map[kafka.TopicPartition]bool {
	now, all := m.now(), map[kafka.TopicPartition]bool{}
	m.mu.Lock()
	defer m.mu.Unlock()
	for id, t := range m.mu.tasks {
		if t.failures < stalledFailures && t.moved.recent(now) {
			all[id] = true
		}
	}
	for _, t := range m.mu.queue {
		if t.failures < stalledFailures && m.moved.recent(now) {
			all[t.p.ID()] = true
		}
	}
	return all
}
