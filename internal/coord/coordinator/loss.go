package coordinator

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/wall"
	"chronik/internal/cluster/replica"
)

// A shard does not load a damaged log. If no replica has the records, an operator accepts their
// loss, and they become a gap. But a later replay cannot tell that gap from one that compaction has
// left, and would draw wrong conclusions from the records around it. Suppose that an aborted
// transaction has written offset 100, and its marker is lost: the producer's next commit marker
// would commit the 100, too.
//
// So the log is first replayed into a machine that is told where records are lost. It appends
// ordinary records that overrule whatever is in doubt. Only when these are durable does the damage
// become a gap. After a crash in between, the log is still damaged, and the operator repeats the
// command. Replays, followers and compaction need to know nothing of all this.

// Settlement decides what the loss of records means for a machine. The machine is never Loaded.
type Settlement[M Machine] struct {
	// Skip is called during the replay, in place of a number of lost offsets. It may be nil.
	Skip func(m M, offsets int64)
	// Before is called before each record is replayed. It may be nil.
	Before func(m M, rec Replayed)
	// Settle is called after the replay, unless nothing is lost. Each call of next begins an
	// operation that may write.
	Settle func(m M, next func() *Tx) error
}

// AcceptLoss gives up the records of a partition that no replica has intact, and loads its shard
// again. It refuses if they reach beyond the offset end, unless that is -1. See
// [replica.Partition.Losses] for the other refusals.
func (r *Runtime[M]) AcceptLoss(ctx context.Context, p *replica.Partition, end kafka.Offset, how Settlement[M]) error {
	s := r.shard(p.ID().Partition)
	if s == nil {
		return kafka.ErrNotLeaderOrFollower
	}
	losses, err := p.Losses(ctx)
	if err != nil {
		return err
	}
	if last := replica.EndOf(losses); end != -1 && end < last {
		return kafka.ErrOffsetOutOfRange.With("the damage ends at offset %d", last)
	}
	done := make(chan error, 1)
	select {
	case s.unloadedWork <- func() { done <- s.acceptLoss(ctx, p, losses, how) }:
		s.signal()
	default:
		return kafka.ErrRequestTimedOut.With("another request is accepting the loss")
	}
	select {
	case err = <-done:
	case <-s.gone:
		return kafka.ErrNotLeaderOrFollower
	case <-ctx.Done():
		return ctx.Err()
	}
	if err == nil {
		r.WaitServing(ctx, s.partition)
	}
	return err
}

var errInterrupted = kafka.ErrNotCoordinator.With("an operator accepts the loss of damaged records")

// acceptLoss runs on the shard's goroutine while no machine is loaded.
func (s *shard[M]) acceptLoss(
	ctx context.Context, p *replica.Partition, losses []replica.Lost, how Settlement[M],
) error {
	if err := ctx.Err(); err != nil { // the operator was told that it has failed
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.ctx, cancel)()
	m := s.rt.opts.New(s.partition)
	defer m.Unloaded(errInterrupted)
	codecs := cmp.Or(s.rt.opts.Codecs, new(record.Codecs))
	replay := func(batches []byte, from kafka.Offset) error {
		_, err := replayBatches(codecs, batches, from, func(rec Replayed) error {
			if how.Before != nil {
				how.Before(m, rec)
			}
			return m.Replay(rec)
		})
		return err
	}
	var skipped []replica.Lost
	err := p.Salvage(ctx, replay, func(l replica.Lost) {
		skipped = append(skipped, l)
		if how.Skip != nil {
			how.Skip(m, int64(l.End-l.First))
		}
	})
	if err != nil {
		return err
	}
	if !slices.Equal(skipped, losses) {
		return kafka.ErrPolicyViolation.With("the damage has changed meanwhile")
	}
	if len(losses) > 0 {
		if err := s.appendSettlement(ctx, p, m, how); err != nil {
			return err
		}
	}
	if err := p.AcceptLosses(ctx, losses); err != nil {
		return err
	}
	s.noteDamage(nil)
	return nil
}

// appendSettlement waits only for this node's disk: no other replica can be in sync before the
// damage is gone.
func (s *shard[M]) appendSettlement(ctx context.Context, p *replica.Partition, m M, how Settlement[M]) error {
	o := &s.rt.opts
	bounds, err := p.Bounds(s.epoch)
	if err != nil {
		return err
	}
	var all []*Tx
	err = how.Settle(m, func() *Tx {
		tx := NewTx(o.Clock.Now(), NewTimers())
		tx.Partition, tx.Epoch, tx.First = s.partition, s.epoch, bounds.LogEnd
		tx.clock, tx.correction = o.Clock, wall.Correction(o.Clock)
		all = append(all, tx)
		return tx
	})
	if err != nil {
		return err
	}
	var last replica.Appended
	for _, tx := range all {
		batches, err := encodeBatches(nil, s.builder, []output{tx.out}, tx.Millis(), o.BatchBytes(), o.BatchMax())
		if err == nil && len(batches) > 0 {
			last, err = p.Append(replica.AppendRequest{
				Batches: batches, Acks: replica.AcksLeader, Origin: record.FromCoordinator, LeaderEpoch: s.epoch,
			})
		}
		if err != nil {
			return err
		}
	}
	if last.EndOffset == 0 {
		return nil
	}
	return p.Wait(ctx, replica.AcksLeader, last, time.Time{})
}

// noteDamage records whether the last load has failed because of damage, and reports whether the
// one before has, too.
func (s *shard[M]) noteDamage(loadErr error) (again bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	before := s.mu.damaged
	s.mu.damaged = errors.Is(loadErr, kafka.ErrCorruptMessage)
	return before && s.mu.damaged
}

// ErrDamaged is wrapped with the COORDINATOR_LOAD_IN_PROGRESS of a shard whose log is damaged.
// Clients keep retrying, and so go on by themselves after a repair.
var ErrDamaged = errors.New("its log is damaged; see 'chronik cluster status'")

func (s *shard[M]) loadingErrorLocked() error {
	if !s.mu.damaged {
		return kafka.ErrCoordinatorLoadInProgress.With("partition %d of %s is loading", s.partition, s.rt.opts.Topic)
	}
	refusal := kafka.ErrCoordinatorLoadInProgress.With("partition %d of %s does not load", s.partition, s.rt.opts.Topic)
	return fmt.Errorf("%w: %w", refusal, ErrDamaged)
}
