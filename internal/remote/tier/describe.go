package tier

import (
	"fmt"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/replica"
	"chronik/internal/storage/log"
)

// Description says which part of a partition is in the bucket, which is on this node, and why the
// rest is not in the bucket.
type Description struct {
	Partition   int32        `json:"partition"`
	Start       kafka.Offset `json:"start_offset"`       // of the whole log
	LocalStart  kafka.Offset `json:"local_start_offset"` // of this node's files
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
	d.LocalBytes, d.WaitingBytes = l.Size(), l.SizeFrom(max(d.BucketEnd, d.LocalStart))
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
