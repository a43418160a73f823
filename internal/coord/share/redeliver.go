package share

import (
	"cmp"
	"context"
	"slices"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
)

// A retry of a dead letter makes the record's offset unfinished again, in the state of one group.
// Nothing is written to the topic, so other groups see nothing of it.
//
// The retry then commits its position in the dead-letter topic, which is a second write. Suppose
// that it is killed in between, and a member accepts the record. The letter is still pending, and
// the next retry asks again. So the state keeps a Receipt for the letter, with which that request
// changes nothing. A retry removes the receipts once its position covers them. A delayed request of
// an earlier retry could then redeliver the record again, and is refused by its Writer.

// MaxLetters limits Redelivery.Letters.
const MaxLetters = 1000

// Redelivery asks a group to deliver the records of dead letters again. Clients send it as JSON.
type Redelivery struct {
	Letters []Letter  `json:"letters,omitempty"` // ascending by the offsets of their records
	Forget  []Receipt `json:"forget,omitempty"`  // those that the committed position covers
	Writer  Writer    `json:"writer"`
	DryRun  bool      `json:"dry_run,omitempty"`
}

// Letter is a dead letter in a Redelivery.
type Letter struct {
	Receipt
	// Timestamp is that of the record, if it is known. It tells the record from another one that
	// has got its offset, as after a restore.
	Timestamp *int64 `json:"timestamp,omitempty"`
}

// Outcome is what has become of a Letter, or what is known about its record.
type Outcome string

// The outcomes.
const (
	Redelivered Outcome = "redelivered" // now, or by an earlier request
	Gone        Outcome = "gone"        // the log does not have the record
	Committed   Outcome = "committed"   // the record's transaction, if it has one, is committed
	Aborted     Outcome = "aborted"
	Open        Outcome = "open" // the record's transaction, or an earlier one, has not ended
	// After Busy and Full, a later request may succeed.
	Busy Outcome = "busy" // the record is being read or may be expiring, or its letter is being written
	Full Outcome = "full" // see MaxRetriedRuns
)

func (r *Redelivery) check() error {
	switch {
	case len(r.Letters) > MaxLetters:
		return kafka.ErrInvalidRequest.With("a redelivery may have %d letters, not %d", MaxLetters, len(r.Letters))
	case !slices.IsSortedFunc(r.Letters, func(a, b Letter) int { return cmp.Compare(a.Offset, b.Offset) }):
		return kafka.ErrInvalidRequest.With("the letters of a redelivery are not in ascending order")
	case r.Writer.ID < 0, r.Writer.Epoch < 0,
		slices.ContainsFunc(r.Letters, func(l Letter) bool { return !l.Valid() }):
		return kafka.ErrInvalidRequest.With("a number in a redelivery is out of range")
	}
	return nil
}

// Redeliver makes the records of dead letters unfinished again, in a partition that this node
// leads, and returns once that is committed. The cluster must have compat.Redeliveries. After an
// error the outcome is unknown, and the caller may repeat the call.
//
// The outcome is Aborted only for a group that does not read such records, and is never Committed
// or Open.
func (s *Service) Redeliver(ctx context.Context, key Key, r *Redelivery) ([]Outcome, error) {
	outcomes, err := s.Examine(ctx, key.Partition, r)
	if err != nil {
		return nil, err
	}
	readsAborted := !s.opts.Config(key.Group).ReadCommitted
	for i, o := range outcomes {
		if o == Committed || o == Open || o == Aborted && readsAborted {
			outcomes[i] = Redelivered
		}
	}
	if r.DryRun {
		return outcomes, nil
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer s.opts.Clock.AfterFunc(skipTimeout, cancel).Stop()
	p, unpin, err := s.openCurrent(ctx, key)
	if err != nil {
		return nil, err
	}
	defer unpin()
	if err := p.redeliver(ctx, r, outcomes); err != nil {
		return nil, err
	}
	return outcomes, p.checkSurvivors(ctx, r.Letters, outcomes)
}

// redeliver calls window.redeliver, and waits until the change is committed.
func (p *partition) redeliver(ctx context.Context, r *Redelivery, outcomes []Outcome) error {
	var version uint64
	var refused error
	dropped := p.change(func(w *window) {
		refused = w.redeliver(r, outcomes)
		version = w.version
	})
	if err := cmp.Or(dropped, refused); err != nil {
		return err
	}
	p.service.store(p)
	if p.awaitStored(ctx, version) != nil {
		return kafka.ErrRequestTimedOut.With("the group's coordinator has not confirmed the redelivery")
	}
	return nil
}

// checkSurvivors corrects the outcomes of records that were deleted during their redelivery.
// Retention sees the committed state from now on, but it may have asked just before the commit.
// While such a deletion may still be running, a record that no member has got is Busy: its letter
// stays pending, and its receipt makes the next request safe.
func (p *partition) checkSurvivors(ctx context.Context, letters []Letter, outcomes []Outcome) error {
	first := slices.Index(outcomes, Redelivered)
	if first < 0 {
		return nil
	}
	s := p.service
	wait := s.expiries.pending(p.key.Partition, letters[first].Offset, s.opts.Clock.Now())
	if wait > 0 && !clock.Sleep(ctx, s.opts.Clock, wait) {
		return kafka.ErrRequestTimedOut.With("retention may be deleting the records")
	}
	doomed := s.expiries.doomed(p.key.Partition, s.opts.Clock.Now())
	p.trim()
	return p.change(func(w *window) {
		kept := setOf(w.retries.Receipts)
		for i, l := range letters {
			switch {
			case outcomes[i] != Redelivered:
			case !kept[l.Receipt]:
				outcomes[i] = Gone
			case l.Offset < doomed && w.undelivered(l.Offset):
				outcomes[i] = Busy
			}
		}
	})
}
