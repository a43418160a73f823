package replica

import (
	"cmp"
	"context"
	"errors"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/storage/log"
	"chronik/internal/storage/store"
)

// The follower's side of a replication session. Every method takes the leader epoch in which the
// caller follows, and returns NOT_LEADER_OR_FOLLOWER if the partition no longer follows in it.
// Methods that change the log are ordered among themselves and against changes of leadership.

// followed is the leader's state as last received. Guarded by Partition.mu.
type followed struct {
	highWatermark kafka.Offset
	logStart      kafka.Offset
	complete      bool // the log reached highWatermark when that was received
}

// startFollowing ends leadership in the store and starts replication. The caller holds p.ordered.
func (p *Partition) startFollowing(m *metadata.Partition) {
	p.disk.Follow(m.LeaderEpoch)
	p.mu.Lock()
	starts := p.mu.role == roleIdle
	if starts {
		p.checkRefillLocked()
		p.assertBeginsLocked(m)
		p.setRoleLocked(roleFollowing)
		p.mu.progress.reset(p.node.broker, p.disk.DurableEnd())
		p.signalLocked()
	}
	p.mu.Unlock()
	if starts {
		p.node.streams.Follow(p, m.Leader, m.LeaderEpoch)
	}
}

// checkFollower returns nil while the partition follows in the epoch.
func (p *Partition) checkFollower(epoch kafka.LeaderEpoch) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.checkFollowerLocked(epoch)
}

func (p *Partition) checkFollowerLocked(epoch kafka.LeaderEpoch) error {
	switch {
	case p.mu.role == roleGone:
		return p.mu.goneErr
	case p.mu.role != roleFollowing || epoch != p.mu.leaderEpoch:
		return kafka.ErrNotLeaderOrFollower.With("broker %d does not follow %s-%d in leader epoch %d; the current one is %d",
			p.node.broker, p.topic, p.id.Partition, epoch, p.mu.leaderEpoch)
	}
	return nil
}

// order acquires p.ordered for a change of the log that the leader of the epoch requests. It fails
// if the partition does not follow in that epoch.
func (p *Partition) order(epoch kafka.LeaderEpoch) error {
	if err := p.checkFollower(epoch); err != nil {
		return err // fail early, without waiting for a change of leadership to finish
	}
	p.ordered.Take()
	if err := p.checkFollower(epoch); err != nil {
		p.ordered.Free()
		return err
	}
	return nil
}

// FollowPosition returns the end of the log, for a Follow. It may open files.
func (p *Partition) FollowPosition(epoch kafka.LeaderEpoch) (FollowPosition, error) {
	if err := p.order(epoch); err != nil {
		return FollowPosition{}, err
	}
	defer p.ordered.Free()
	at := FollowPosition{LogEnd: p.disk.LogEnd(), LastEpoch: p.disk.LastRecordEpoch()}
	// A log that does not open must not pass for one without records, which a leader would reset.
	if at.LastEpoch == kafka.NoLeaderEpoch && at.LogEnd > p.disk.LogStart() {
		if _, err := p.disk.Log(); err != nil {
			return FollowPosition{}, err
		}
		at.LastEpoch = p.disk.LastRecordEpoch()
	}
	return at, nil
}

// AckPosition returns the durable end and the log start, for an Ack. It never blocks.
func (p *Partition) AckPosition(epoch kafka.LeaderEpoch) (durable, logStart kafka.Offset, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err := p.checkFollowerLocked(epoch); err != nil {
		return kafka.NoOffset, kafka.NoOffset, err
	}
	return p.mu.progress.endOf(p.node.broker), p.disk.LogStart(), nil
}

// AppendFollower checks and copies the leader's batches, which start at base. It does not wait for
// the disk: Streams.Durable reports when the batches are durable. With hold, the caller must call
// Commit before it waits for anything else.
//
// An error other than NOT_LEADER_OR_FOLLOWER means that the log cannot continue at base, or that
// the disk failed. The caller should send a new Follow later.
func (p *Partition) AppendFollower(epoch kafka.LeaderEpoch, base kafka.Offset, batches []byte, highWatermark, logStart kafka.Offset, hold bool) error {
	write := func(kafka.Offset) (store.Result, error) { return p.disk.AppendReplicated(batches, hold) }
	return p.replicated(p.replicate(epoch, base, batches, false, write), epoch, highWatermark, logStart)
}

// replicated applies the leader's high watermark and log start after an append that returned err.
// It does so even after a storage error: a full disk needs the new log start to free space.
func (p *Partition) replicated(err error, epoch kafka.LeaderEpoch, highWatermark, logStart kafka.Offset) error {
	if err != nil && !errors.Is(err, kafka.ErrKafkaStorageError) {
		return err
	}
	return cmp.Or(err, p.FollowerWatermark(epoch, highWatermark, logStart))
}

// Commit syncs the records appended with hold, for all partitions of this node. It waits for the
// disk unless a group commit is already running.
func (p *Partition) Commit() { p.disk.Commit() }

// replicate checks records that the leader sent from offset from on, and appends them by calling
// write with the log's end. With gaps, the first batch may start later or be missing.
func (p *Partition) replicate(epoch kafka.LeaderEpoch, from kafka.Offset, batches []byte, gaps bool, write func(end kafka.Offset) (store.Result, error)) error {
	if err := p.order(epoch); err != nil {
		return err
	}
	defer p.ordered.Free()
	first, _, err := record.Next(batches)
	switch {
	case err != nil || first == nil && !gaps:
		return kafka.ErrCorruptMessage.With("the leader of %s-%d sent an invalid record batch: %v", p.topic, p.id.Partition, err)
	case first != nil && first.LeaderEpoch() > epoch:
		return kafka.ErrCorruptMessage.With("the leader of %s-%d in epoch %d sent a batch of the later epoch %d",
			p.topic, p.id.Partition, epoch, first.LeaderEpoch())
	}
	end := p.disk.LogEnd()
	if from == end && p.straddles(first) {
		return diskError(p.appendStraddling(first.BaseOffset(), func() error {
			_, err := write(first.BaseOffset())
			return err
		}))
	}
	if from != end || !gaps && first.BaseOffset() != end {
		return kafka.ErrOffsetOutOfRange.With("the log of %s-%d ends at offset %d, but its leader sent records from offset %d",
			p.topic, p.id.Partition, end, from)
	}
	if _, err = write(end); errors.Is(err, log.ErrNotAtEnd) {
		// When this node last led, it began an epoch at this offset but appended nothing. That
		// empty epoch blocks the leader's records, which have an older one. Truncating at the end
		// removes it.
		if _, err = p.applyRemoval(context.Background(), removal{reason: byEmptyEpoch, to: end}); err == nil {
			_, err = write(end)
		}
	}
	p.noteAppend(err, true)
	return diskError(err)
}

// KeepsUp reports whether a follower had all committed records when it last heard of its leader.
// Such a replica can join the ISR within moments.
func (p *Partition) KeepsUp() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.role == roleFollowing && p.mu.followed.complete && !p.failing.Load() && !p.damaged.Load()
}

// FollowerWatermark applies the leader's high watermark and log start.
func (p *Partition) FollowerWatermark(epoch kafka.LeaderEpoch, highWatermark, logStart kafka.Offset) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err := p.checkFollowerLocked(epoch); err != nil {
		return err
	}
	p.mu.followed.highWatermark = max(p.mu.followed.highWatermark, highWatermark)
	p.mu.followed.complete = p.disk.LogEnd() >= p.mu.followed.highWatermark
	p.mu.followed.logStart = max(p.mu.followed.logStart, logStart)
	p.advanceFollowerLocked()
	return nil
}

// advanceFollowerLocked moves a follower's high watermark to the leader's, but at most to its own
// durable end.
func (p *Partition) advanceFollowerLocked() {
	to := min(p.mu.followed.highWatermark, p.mu.progress.endOf(p.node.broker))
	if to > p.mu.progress.highWatermark {
		p.mu.progress.highWatermark = to
		p.mu.watermarkEpoch = p.mu.leaderEpoch
		p.assertOffsetsLocked()
		p.disk.SetHighWatermark(to)
		p.signalLocked()
	}
	if min(p.mu.followed.logStart, p.mu.progress.highWatermark, p.releasable()) > p.disk.LogStart() {
		p.node.background.add(p, jobLogStart)
	}
}

// followLogStart raises the start of the files to the leader's, after retention or DeleteRecords on
// the leader.
func (p *Partition) followLogStart(ctx context.Context) {
	to := p.wantedStart()
	if to <= p.disk.LogStart() {
		return
	}
	done, err := noRemoval, p.awaitTier(ctx, to)
	if err == nil {
		to = min(to, p.wantedStart()) // after an unclean election meanwhile, the offsets are of other records
		done, err = p.applyRemoval(ctx, removal{reason: byLeaderStart, to: to})
	}
	if err != nil {
		if ctx.Err() == nil {
			p.node.log.Warn("cannot raise the log start to the leader's", "topic", p.topic, "partition", p.id.Partition, "offset", int64(to), "error", err)
		}
		if errors.Is(err, store.ErrAppendFailed) { // the disk is full, and an idle leader does not repeat its start
			p.node.clock.AfterFunc(retriedWithin, func() { p.node.background.add(p, jobLogStart) })
		}
		return
	}
	if done != noRemoval {
		p.node.streams.Durable(p) // the leader may wait for the new log start
	}
}

// wantedStart returns the start that the leader of the current epoch asks for.
func (p *Partition) wantedStart() kafka.Offset {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.role != roleFollowing {
		return p.LocalStart() // a retry of repeatDeletion
	}
	return min(p.mu.followed.logStart, p.mu.progress.highWatermark)
}

// awaitTier waits until this node's metadata have caught up with the leader's, so that they show
// which records below offset to are in the bucket. If the local files were deleted earlier, a
// consumer that reads those records here would get OFFSET_OUT_OF_RANGE.
func (p *Partition) awaitTier(ctx context.Context, to kafka.Offset) error {
	if t := p.tier.Load(); t == nil && !p.Config().RemoteStorage || t != nil && to <= t.End {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, proposalTimeout)
	defer cancel()
	if err := p.node.metadata.Barrier(ctx); err != nil {
		return err
	}
	return p.node.applied(ctx, p.node.metadata.Image().Offset())
}

// TruncateFollower truncates the log at the end of epoch to.Epoch: at the leader's end of that
// epoch, to.Offset, or at this log's, whichever is lower. On return, the truncation is durable and
// the caller has to follow again.
func (p *Partition) TruncateFollower(ctx context.Context, epoch kafka.LeaderEpoch, to kafka.EpochOffset) error {
	if err := p.order(epoch); err != nil {
		return err
	}
	defer p.ordered.Free()
	l, err := p.disk.Log()
	if err != nil {
		return err
	}
	rm := removal{reason: byDivergence, to: truncationOffset(l.EndOffsetForEpoch(to.Epoch), to, p.disk.LogEnd())}
	done, err := p.applyRemoval(ctx, rm)
	if done == reset {
		p.node.log.Warn("resetting replica: truncation point is in a compacted range", "topic", p.topic,
			"partition", p.id.Partition, "truncation", int64(rm.to), "from", int64(p.disk.LogStart()))
	}
	return err
}

// truncationOffset returns the new end of a follower's log. leaders is the leader's answer: an
// epoch and its end. own is the follower's own end of that epoch, or of the last epoch before it.
func truncationOffset(own, leaders kafka.EpochOffset, logEnd kafka.Offset) kafka.Offset {
	end := min(leaders.Offset, logEnd)
	if own.Epoch != kafka.NoLeaderEpoch {
		end = min(end, own.Offset)
	}
	return max(end, 0)
}

// ResetFollower resets the log to r. On return, the reset is durable and the caller has to follow
// again. A replica that could be elected rejects the reset.
func (p *Partition) ResetFollower(ctx context.Context, epoch kafka.LeaderEpoch, r log.ResetState) error {
	if err := p.order(epoch); err != nil {
		return err
	}
	defer p.ordered.Free()
	_, err := p.applyRemoval(ctx, removal{reason: byLeaderReset, to: r.Offset, state: r})
	return err
}

// DeleteRecords can move the start of a log into the middle of a batch, but batches are never
// split. Suppose that a batch has the offsets 0 to 9, and the log start is 5. A new replica begins
// empty at 5, but the first batch that it receives begins at 0. So the replica resets its log to 0,
// appends the batch, and raises its start to 5 again.
//
// A crash in between is harmless. If the log is still empty at 0, it is below the leader's start
// and is reset. If it has the batch, it adopts the leader's start like any other follower.

// straddles reports whether the log is empty and its end offset lies inside first, the first batch
// received. first may be nil.
func (p *Partition) straddles(first record.Batch) bool {
	end := p.disk.LogEnd()
	return first != nil && first.BaseOffset() < end && end < first.NextOffset() && p.disk.LogStart() == end
}

// appendStraddling calls write while the log ends at base. The caller holds p.ordered.
func (p *Partition) appendStraddling(base kafka.Offset, write func() error) error {
	ctx, start := context.Background(), p.disk.LogStart()
	l, err := p.disk.Log()
	if err == nil {
		_, err = p.applyRemoval(ctx, removal{reason: byBatchBase, to: base, state: l.Rewound(base)})
	}
	if err != nil {
		return err
	}
	if err := write(); err != nil {
		p.truncated()
		return err
	}
	_, err = p.applyRemoval(ctx, removal{reason: byBatchStart, to: start})
	p.endRemoval()
	return err
}
