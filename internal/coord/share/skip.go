package share

import (
	"context"
	"errors"
	"iter"
	"slices"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/replica"
)

// Skip asks a group to give up one record, whether that waits, is delayed or is locked.
type Skip struct {
	Key
	Offset kafka.Offset
	DryRun bool
}

// Before is the state of a record just before its skip. Nodes send it to each other as JSON.
type Before struct {
	Deliveries int16  `json:"deliveries"`       // including one in progress
	Member     []byte `json:"member,omitempty"` // the holder of the lock; an ID need not be UTF-8
	// Acquired and Deadline are the times of the lock, and Due is the end of a delay. They are in
	// milliseconds since 1970.
	Acquired int64 `json:"acquired,omitempty"`
	Deadline int64 `json:"deadline,omitempty"`
	Due      int64 `json:"due,omitempty"`
}

// skipTimeout limits a skip. It is longer than a failover of the coordinator.
const skipTimeout = 5 * time.Second

// Skip gives up a record of a partition that this node leads, and returns once that is committed.
// The record then counts as dead, and gets a dead letter like a rejected one.
//
// INVALID_RECORD_STATE says that the offset cannot be skipped. After REQUEST_TIMED_OUT the outcome
// is unknown. After any other error nothing has changed.
func (s *Service) Skip(ctx context.Context, r Skip) (Before, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer s.opts.Clock.AfterFunc(skipTimeout, cancel).Stop()
	p, unpin, err := s.openCurrent(ctx, r.Key)
	if err != nil {
		return Before{}, err
	}
	defer unpin()
	before, err := p.skip(ctx, r.Offset, true)
	if err == nil && before.Deliveries == 0 { // only a delivery proves that the offset has a record
		err = p.checkRecord(ctx, r.Offset)
	}
	if err != nil || r.DryRun {
		return before, err
	}
	return p.skip(ctx, r.Offset, false)
}

// skip calls window.skip, and waits until the change is committed.
func (p *partition) skip(ctx context.Context, offset kafka.Offset, dryRun bool) (before Before, err error) {
	var version uint64
	if dropped := p.change(func(w *window) {
		before, err = w.skip(offset, dryRun)
		version = w.version
	}); dropped != nil {
		return before, dropped
	}
	if p.service.store(p); err != nil || dryRun {
		return before, err
	}
	if p.awaitStored(ctx, version) != nil {
		return before, kafka.ErrRequestTimedOut.With("the group's coordinator has not confirmed the skip, which may still succeed")
	}
	return before, nil
}

// checkRecord returns an error unless the log has a record for the group at an offset. A marker
// must not count as dead, and neither must an aborted record that the group would never get.
func (p *partition) checkRecord(ctx context.Context, offset kafka.Offset) error {
	o := &p.service.opts
	rules := o.Config(p.key.Group)
	request := replica.FetchRequest{
		From: offset, MaxBytes: 1, MinOneBatch: true, Isolation: replica.ReadUncommitted,
		LeaderEpoch: p.epoch, LastFetchedEpoch: kafka.NoLeaderEpoch,
	}
	if rules.ReadCommitted {
		request.Isolation = replica.ReadCommitted
	}
	read, err := fetchOrWait(ctx, p.log, request)
	if errors.Is(err, kafka.ErrOffsetOutOfRange) {
		return kafka.ErrInvalidRecordState.With("the offset is outside of the log")
	} else if err != nil {
		return err
	}
	defer read.Records.Release()
	scanner, e := scanner{rules: &rules, codecs: o.Codecs}, new(excerpt)
	switch err := scanner.scan(e, plan{offsets: offsets{offset, offset + 1}}, &read); {
	case err != nil:
		return err
	case read.Next <= offset:
		return kafka.ErrInvalidRecordState.With("the group cannot read the offset yet: it is not written, or follows the start of an open transaction")
	case len(e.batches) == 0:
		return kafka.ErrInvalidRecordState.With("the offset is a transaction marker, or its record was aborted or compacted; the group passes it by itself")
	}
	return nil
}

// skip gives up the record at an offset. The offset may lie after the window, which then grows.
//
// The record waits in the state Archiving even without a dead-letter topic. Its key may be unknown,
// and so it must hold up later records until the skip is committed; see markBehind.
func (w *window) skip(offset kafka.Offset, dryRun bool) (before Before, _ error) {
	switch i := w.search(offset); {
	case int64(offset-w.end) >= int64(w.rules.MaxLocks):
		return before, kafka.ErrInvalidRecordState.With("the group has only come to offset %d, and can skip within the next %d "+
			"(share.partition.max.record.locks); wait until it is closer", w.end, w.rules.MaxLocks)
	case offset >= w.end:
	case i == len(w.spans) || w.spans[i].First > offset:
		return before, kafka.ErrInvalidRecordState.With("the group has finished the record, so there is nothing to skip")
	case w.spans[i].Cause != NoCause:
		return before, kafka.ErrInvalidRecordState.With("the group has given the record up already, and waits for its dead letter")
	default:
		s := &w.spans[i]
		if before.Deliveries = s.Deliveries; s.lock != nil {
			before.Member, before.Acquired, before.Deadline = []byte(s.lock.member.id), s.lock.acquired.UnixMilli(), s.lock.deadline.UnixMilli()
		} else if w.delayed(s) {
			before.Due = s.NotBefore
		}
	}
	if dryRun {
		return before, nil
	}
	if offset >= w.end {
		w.spans, w.end = append(w.spans, span{Run: Run{First: w.end, End: offset + 1}}), offset+1
	}
	s := &w.within(offset, offset+1)[0]
	if s.lock != nil {
		w.revoke(s.lock.member, offset)
	}
	s.lock, s.NotBefore, s.latest, s.Cause = nil, 0, 0, Skipped
	w.version++
	w.sweep()
	return before, nil
}

// revoked is a record that was skipped while a member held it. The member does not know that, and
// will acknowledge the record together with others. A refusal would have those delivered again.
type revoked struct {
	member *member
	offset kafka.Offset
}

func (w *window) revoke(m *member, offset kafka.Offset) {
	w.revoked = slices.DeleteFunc(w.revoked, func(r revoked) bool { return r.offset < w.start() })
	w.revoked = append(w.revoked, revoked{m, offset})
	slices.SortFunc(w.revoked, func(a, b revoked) int { return int(a.offset - b.offset) })
}

// reinstate makes a member's acknowledgements count again for skipped records that it gets back
// after a retry.
func (w *window) reinstate(c *claim) {
	w.revoked = slices.DeleteFunc(w.revoked, func(r revoked) bool {
		return r.member == c.member && slices.ContainsFunc(c.acquired, func(a Acquired) bool {
			return a.First <= r.offset && r.offset <= a.Last
		})
	})
}

// effective is like byType, but leaves out the records that a skip has taken from the member.
func (w *window) effective(m *member, acks []Acknowledgement, start kafka.Offset) iter.Seq2[offsets, int8] {
	return func(yield func(offsets, int8) bool) {
		for r, t := range byType(acks, start) {
			for _, gone := range w.revoked {
				if gone.member != m || gone.offset < r.first || gone.offset >= r.end {
					continue
				}
				if gone.offset > r.first && !yield(offsets{r.first, gone.offset}, t) {
					return
				}
				r.first = gone.offset + 1
			}
			if r.first < r.end && !yield(r, t) {
				return
			}
		}
	}
}
