package tier

import (
	"context"
	"math"
	"sync/atomic"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/pace"
)

// While producers write, uploads are throttled to leave them the disk, the network and the
// processors. Partitions that grow at the same rate close their segments at the same time, so
// unthrottled uploads would come in bursts. For example, while logs grow by 40 MB/s, uploads are
// limited to 50 MB/s; once they fall behind, the limit rises to 120 MB/s.
const (
	// Uploads that keep up are limited to steadyRate bytes per second, or to steadyShare times the
	// node's write rate if that is higher.
	steadyRate, steadyShare = 8 << 20, 1.25
	// urgentRate and urgentShare are the same limits for uploads that are behind. With a second
	// region, records are uploaded twice.
	urgentRate, urgentShare = 32 << 20, 3
	// urgentFor is how long all uploads get the higher limit after one has needed it. They share
	// one limiter, so a slow upload would hold up an urgent one.
	urgentFor = time.Second
	// steadyMax is the number of concurrent uploads above which the higher limit applies. More slow
	// uploads would hold all of the bucket's part buffers, and leave none for tables and backups.
	steadyMax = 3
	// creditMax is how much unused time the limiter carries over, to make up for timers that fire
	// late.
	creditMax = 5 * time.Millisecond
)

// rate returns the current limit for all uploads together, in bytes per second.
func (m *Manager) rate(urgent bool) int64 {
	c, now := m.o.Config.Load(), m.now().UnixNano()
	if urgent || m.uploading.Load() > steadyMax || m.o.Metadata.Image().PublishInterval(c.RegionPublishInterval) != 0 {
		m.urgentUntil.Store(now + int64(urgentFor))
	}
	rate, written := c.RemoteCopyBytesPerSecond, m.traffic.rate.Load()
	switch {
	case written <= 0:
		return rate
	case now < m.urgentUntil.Load():
		return min(rate, max(urgentRate, urgentShare*written))
	}
	return min(rate, max(steadyRate, int64(steadyShare*float64(written))))
}

// awaited reports whether anyone waits for a partition's pass to end: a flush, or another partition
// in the queue.
func (m *Manager) awaited(id kafka.TopicPartition) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	t := m.mu.tasks[id]
	return len(m.mu.queue) > 0 || t != nil && (t.flush || t.flushing)
}

// traffic is the rate at which this node's logs are written, in bytes per second.
type traffic struct {
	rate atomic.Int64

	// Used only by Manager.schedule.
	at    time.Time
	total int64
}

func (t *traffic) measure(now time.Time, total int64) {
	if passed := now.Sub(t.at).Seconds(); passed > 0 && !t.at.IsZero() {
		t.rate.Store(int64(float64(total-t.total) / passed))
	}
	t.at, t.total = now, total
}

// awaitRate returns once the next n bytes may follow, within the limit for all uploads together.
func (m *Manager) awaitRate(ctx context.Context, n int64, urgent bool) error {
	rate := m.rate(urgent)
	if rate == math.MaxInt64 || n == 0 {
		return nil
	}
	return m.limiter.Wait(ctx, m.o.Clock, pace.Rate{PerSecond: float64(rate), Credit: creditMax}, float64(n))
}
