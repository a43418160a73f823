package tier

import (
	"fmt"
	"sync/atomic"
	"time"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/replica"
	"chronik/internal/storage/log"
)

// Status describes the uploads of a partition that this node leads.
type Status struct {
	Pending int64     // bytes that are not in the bucket yet, including the active segment
	Err     error     // why the last attempt failed; nil if it did not
	Since   time.Time // when the current series of failures began
	Uncut   bool      // the next segment waits until all nodes have published its transactions

	failures int // passes that have failed in a row; only hurry sets it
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

// obstacleAfter is how long a partition's uploads must fail before Obstacle reports it. A change of
// leader or coordinator takes less.
const obstacleAfter = 15 * time.Second

// Obstacle returns the error of a partition of the topic whose uploads keep failing on this node;
// nil if there is no such partition.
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
	Objects  int64 // objects uploaded and committed
	Bytes    int64 // bytes of record batches in those objects
	Lost     int64 // objects uploaded, but not committed because another change came first
	Deleted  int64
	Failures int64 // upload attempts (passes) that ended with an error

	Pending int64 // bytes that are not in the bucket yet, including the active segments
	Failing int   // partitions whose last attempt failed
	// Behind is how long the longest-failing partition has been failing; 0 if none fails.
	Behind time.Duration
}

// Stats visits every partition, so call it when metrics are scraped, not for each request.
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

// Description says which part of a partition is in the bucket, which is on this node, and why the
// rest is not in the bucket.
type Description struct {
	Partition   int32        `json:"partition"`
	Start       kafka.Offset `json:"start_offset"`       // the start of the whole log
	LocalStart  kafka.Offset `json:"local_start_offset"` // the start of this node's files
	BucketEnd   kafka.Offset `json:"bucket_end_offset"`
	End         kafka.Offset `json:"end_offset"`
	LocalBytes  int64        `json:"local_bytes"`
	BucketBytes int64        `json:"bucket_bytes"`
	Objects     int32        `json:"bucket_objects"`
	// WaitingBytes are the bytes on this node that are not in the bucket. Waits is the reason, and
	// is set only on the leader.
	WaitingBytes int64  `json:"waiting_bytes"`
	Waits        string `json:"waits,omitempty"`
	Failing      bool   `json:"failing"` // the last upload failed
}

// Describe describes a partition. ok is false if it has no remote storage and nothing in the
// bucket. m is nil on a node without a bucket. Describe may open files.
func (m *Manager) Describe(p *replica.Partition) (d Description, ok bool) {
	t := p.Tier()
	if t == nil && !p.Config().RemoteStorage {
		return d, false
	}
	d = Description{Partition: p.ID().Partition, Start: p.LogStart(), LocalStart: p.LocalStart(), End: p.LogEnd()}
	if t != nil {
		d.BucketEnd, d.BucketBytes, d.Objects = t.End, t.Bytes, t.Objects
	}
	l, err := p.Log()
	if err != nil {
		d.Waits, d.Failing = err.Error(), true
		return d, true
	}
	d.LocalBytes = l.Size()
	_, d.WaitingBytes = l.SplitSize(max(d.BucketEnd, d.LocalStart))
	_, epoch, leads := p.Leader()
	if d.WaitingBytes == 0 || !leads {
		return d, true
	}
	next, closed, err := l.SealedFrom(max(d.BucketEnd, d.LocalStart))
	stable, unstable := p.LastStable(epoch)
	switch c := p.Config(); {
	case m == nil:
		d.Waits, d.Failing = "this node has no bucket: set its key bucket", true
	case !c.RemoteStorage:
		d.Waits = "remote.storage.enable is false"
	case c.RemoteCopyDisabled:
		d.Waits = "remote.log.copy.disable is true"
	case err != nil:
		d.Waits, d.Failing = err.Error(), true
	case unstable != nil:
		d.Waits = unstable.Error()
	default:
		d.Waits, d.Failing = m.waits(p, next, closed, stable)
	}
	return d, true
}

func (m *Manager) waits(p *replica.Partition, next log.Sealed, closed bool, stable kafka.Offset) (why string, failing bool) {
	status, _ := m.Status(p.ID())
	switch {
	case status.Err != nil:
		return status.reason(), true
	case !closed:
		return "the active segment is not closed yet", false
	case next.End > stable:
		return fmt.Sprintf("a transaction is open since offset %d", stable), false
	case status.Uncut:
		return uncutReason, false
	}
	return fmt.Sprintf("the segment with offsets %d to %d is being uploaded", next.Start, next.End-1), false
}

// Refusals are the reasons for which a node refuses records from clients for topics that use the
// bucket. They begin and end independently. The zero value refuses nothing.
type Refusals struct {
	Replaced   Refusal // another cluster has taken over the directory in the bucket
	Superseded Refusal // a copy of this cluster's disks, or the original, has since written to the bucket
}

// A Refusal holds the error that clients get while one reason to refuse records applies.
type Refusal struct{ err atomic.Pointer[error] }

// Set begins the refusal, or ends it if err is nil.
func (r *Refusal) Set(err error) { r.err.Store(&err) }

// For returns why clients cannot write to a topic; nil if they can.
func (r *Refusals) For(topic *config.Topic) error {
	if err := r.Replaced.err.Load(); (topic.RemoteStorage || topic.Copied) && err != nil && *err != nil {
		return *err
	}
	if err := r.Superseded.err.Load(); topic.RemoteStorage && err != nil { // a topic that only has a copy in the bucket never reads from there
		return *err
	}
	return nil
}
