package tier

import (
	"context"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
)

// Flush closes the active segment and returns once all records before the new segment are in the
// bucket. The caller limits the time by ctx. The error is NOT_LEADER_OR_FOLLOWER if another node
// leads the partition.
func (m *Manager) Flush(ctx context.Context, id kafka.TopicPartition) (kafka.Offset, error) {
	p, epoch := m.led(id)
	switch {
	case p == nil:
		return 0, kafka.ErrNotLeaderOrFollower.With("broker %d does not lead %s", m.o.Broker, id)
	case !p.Config().Copied && (!p.Config().RemoteStorage || p.Config().RemoteCopyDisabled):
		return 0, kafka.ErrInvalidRequest.With("topic %q does not upload its records: "+
			"set remote.storage.enable=true, and remote.log.copy.disable=false", p.Topic())
	}
	end, err := p.Seal()
	if err != nil {
		return 0, err
	}
	for p.LocalStart() < end { // otherwise the log is empty
		img := m.o.Metadata.Image()
		if meta := img.Partition(id); meta == nil || meta.Tier != nil && meta.Tier.End >= end && meta.Tier.Copy == p.Config().Copied && !img.Borrows(id) {
			break
		}
		if m.o.Barred != nil {
			if err := m.o.Barred(); err != nil {
				return 0, kafka.ErrPolicyViolation.With("%s-%d cannot be uploaded: %v", p.Topic(), id.Partition, err)
			}
		}
		status := m.hurry(id)
		if _, now, led := p.Leader(); !led || now != epoch {
			return 0, kafka.ErrNotLeaderOrFollower.With("the leader of %s-%d has changed", p.Topic(), id.Partition)
		}
		if !clock.Sleep(ctx, m.o.Clock, flushPoll) {
			return 0, kafka.ErrRequestTimedOut.With("%s-%d: the records before offset %d are not in the bucket yet; %s",
				p.Topic(), id.Partition, end, status.reason())
		}
	}
	return end, m.mend(ctx, id)
}

// Upload closes the active segment of a partition that this node leads, so that its records are
// uploaded soon.
func (m *Manager) Upload(id kafka.TopicPartition) error {
	p, _ := m.led(id)
	if p == nil {
		return kafka.ErrNotLeaderOrFollower.With("broker %d does not lead %s", m.o.Broker, id)
	}
	if _, err := p.Seal(); err != nil {
		return err
	}
	m.hurry(id)
	return nil
}

// Pace waits until another part of the node may write n bytes to the bucket. Such writes share the
// rate limit of uploads.
func (m *Manager) Pace(ctx context.Context, n int64) error {
	return m.awaitRate(ctx, n, true)
}

// flushPoll is the time between two checks whether a flush is complete.
const flushPoll = 50 * time.Millisecond

// led returns a partition that this node leads, and its leader epoch.
func (m *Manager) led(id kafka.TopicPartition) (Partition, kafka.LeaderEpoch) {
	for p := range m.o.Partitions {
		if p.ID() == id {
			if _, epoch, led := p.Leader(); led {
				return p, epoch
			}
		}
	}
	return nil, 0
}

// hurry queues a pass for a partition at once, unless its last pass failed.
func (m *Manager) hurry(id kafka.TopicPartition) Status {
	m.mu.Lock()
	defer m.mu.Unlock()
	t := m.mu.tasks[id]
	if t == nil {
		return Status{}
	}
	if t.failures == 0 {
		t.flush = true
		if !t.queued {
			m.enqueueLocked(t)
		}
	}
	return t.status
}
