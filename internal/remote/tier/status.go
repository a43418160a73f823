package tier

import (
	"fmt"
	"time"

	"chronik/internal/base/kafka"
)

// Status describes the uploads of a partition that this node leads.
type Status struct {
	Pending int64     // bytes that are not in the bucket, with the active segment
	Err     error     // why the last attempt failed; nil if it did not
	Since   time.Time // of the first failure in a row
	Uncut   bool      // the next segment waits until all nodes have published its transactions
}

const uncutReason = "the next segment has transactions, and waits until all nodes have published them; see `chronik region status`"

func (s Status) reason() string {
	if s.Err != nil {
		return fmt.Sprintf("uploads have failed since %s: %v", s.Since.UTC().Format(time.RFC3339), s.Err)
	}
	if s.Uncut {
		return uncutReason
	}
	return "uploads are in progress, or a transaction is open"
}

// Status returns the status of a partition; ok is false if this node does not lead it or it has no
// remote storage.
func (m *Manager) Status(id kafka.TopicPartition) (s Status, ok bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if t := m.mu.tasks[id]; t != nil {
		return t.status, true
	}
	return Status{}, false
}

// obstacleAfter is how long passes must fail before Obstacle reports it. A change of leader or
// coordinator takes less.
const obstacleAfter = 15 * time.Second

// Obstacle returns the error of one of a topic's partitions on this node whose passes keep failing;
// nil if there is none.
func (m *Manager) Obstacle(topic kafka.TopicID) error {
	now := m.now()
	m.mu.Lock()
	defer m.mu.Unlock()
	for id, t := range m.mu.tasks {
		if id.Topic == topic && t.status.Err != nil && now.Sub(t.status.Since) >= obstacleAfter {
			return t.status.Err
		}
	}
	return nil
}

// Stats are the counters of a Manager since its start, and sums over the partitions that this node
// leads.
type Stats struct {
	Objects  int64 // uploaded and committed
	Bytes    int64 // of record batches in them
	Lost     int64 // uploaded, but overtaken by another change
	Deleted  int64
	Failures int64 // passes of partitions that ended with an error

	Pending int64 // bytes that are not in the bucket, with the active segments
	Failing int   // partitions whose last attempt failed
	// Behind is how long the longest-failing partition has been failing; 0 if none fails.
	Behind time.Duration
}

// Stats visits every partition: call it for a scrape, not for a request.
func (m *Manager) Stats() Stats {
	c := &m.stats
	s := Stats{Objects: c.objects.Load(), Bytes: c.bytes.Load(), Lost: c.lost.Load(), Deleted: c.deleted.Load(), Failures: c.failures.Load()}
	now := m.now()
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, t := range m.mu.tasks {
		s.Pending += t.status.Pending
		if t.status.Err != nil {
			s.Failing++
			s.Behind = max(s.Behind, now.Sub(t.status.Since))
		}
	}
	return s
}
