package log

import (
	"fmt"
	"maps"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
)

// ResetState is the initial state of an empty log that continues another replica's log.
type ResetState struct {
	Offset kafka.Offset
	// Epochs are the leader epochs that began at or below Offset.
	Epochs []kafka.EpochOffset
	// Producers is a snapshot of the producer state at Offset
	// (format-producer-snapshot.md); empty if there is none.
	Producers []byte
}

// ResetState returns the initial state for a replica that will receive this log's batches from its
// start. The state excludes the effect of these batches: for a producer, it holds only the state
// left by batches below the log's start.
func (l *Log) ResetState() (ResetState, error) {
	l.mu.Lock()
	start := l.mu.logStart
	l.mu.Unlock()
	aborted, err := l.AbortedTransactions(start, start+1) // only those that were open at the start
	if err != nil {
		return ResetState{}, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.stateAtLocked(l.mu.logStart, aborted), nil
}

// Rewound returns the state for restarting this empty log at the earlier offset base. It is needed
// if the next batch to append begins at base, below the log's end.
func (l *Log) Rewound(base kafka.Offset) ResetState {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.stateAtLocked(base, nil)
}

func (l *Log) stateAtLocked(offset kafka.Offset, aborted []AbortedTransaction) ResetState {
	b := ResetState{Offset: offset}
	b.Epochs = lists.Filter(l.mu.epochs, func(e kafka.EpochOffset) bool { return e.Offset <= offset })
	state := l.producersBeforeLocked(offset, aborted)
	if len(state.byID) > 0 {
		b.Producers = state.encode(offset, l.mu.generation)
	}
	return b
}

// producersBeforeLocked returns the state of the producers before offset, like producers.before. It
// also sets the state's epochRange to that of the leader epoch at offset; see kafka.EpochRangeSize.
func (l *Log) producersBeforeLocked(offset kafka.Offset, aborted []AbortedTransaction) producers {
	state := l.mu.producers.before(offset, aborted)
	for _, e := range l.mu.epochs {
		if e.Offset <= offset {
			state.epochRange = min(e.Epoch.Range(), l.mu.producers.epochRange)
		}
	}
	return state
}

// before returns the producer state at an earlier offset, as far as it can be derived. The result
// excludes the effect of later batches. aborted lists the transactions aborted since then; those
// that were open at the offset are open in the result.
func (s *producers) before(offset kafka.Offset, aborted []AbortedTransaction) producers {
	state := producers{end: offset, byID: map[kafka.ProducerID]*producer{}}
	for id, p := range s.byID {
		q := *p
		q.count = 0
		for _, d := range p.batches[:p.count] {
			if d.lastOffset < offset {
				q.batches[q.count] = d
				q.count++
			}
		}
		if q.txnFirst >= offset {
			q.txnFirst = kafka.NoOffset
		}
		clear(q.batches[q.count:])
		if q.count > 0 || p.count == 0 || q.txnFirst != kafka.NoOffset {
			state.byID[id] = &q
		}
	}
	for _, a := range aborted {
		if a.FirstOffset < offset && a.LastOffset >= offset {
			q := state.get(a.ProducerID)
			q.txnFirst = a.FirstOffset
			state.put(a.ProducerID, &q)
		}
	}
	return state
}

// Begin sets the initial state of an empty log, after Reset or during recovery. The error is
// CORRUPT_MESSAGE if the state is invalid; then the log is unchanged.
func (l *Log) Begin(b ResetState) error {
	state, epochs, err := b.check()
	if err != nil {
		return kafka.ErrCorruptMessage.With("initial state of %s at offset %d: %v", l.o.Name, b.Offset, err)
	}
	if err := l.retry(l.makeDir); err != nil { // create the directory: without one, Sync would not write the epochs
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.usableLocked(true); err != nil {
		return err
	}
	// During recovery, a segment's file may already exist although its records are replayed later.
	filled := slices.ContainsFunc(l.mu.segments, func(s *segment) bool { return s.size > 0 })
	if l.mu.logStart != b.Offset || l.mu.end != b.Offset || filled {
		return fmt.Errorf("%s cannot begin at offset %d because it has offsets %d to %d: %w", l.o.Name, b.Offset, l.mu.logStart, l.mu.end, ErrNotAtEnd)
	}
	defer l.assertInOrderLocked(l.inOrderLocked(), "a new beginning")
	l.mu.epochs, l.mu.epochsDirty = epochs, true
	l.mu.producers = state
	l.accountLocked()
	l.takeSnapshotLocked()
	return nil
}

// Check returns why Begin would reject the state; nil if it would not.
func (b ResetState) Check() error {
	_, _, err := b.check()
	return err
}

func (b ResetState) check() (producers, epochHistory, error) {
	var epochs epochHistory
	for _, e := range b.Epochs {
		last := epochs.last()
		if e.Epoch <= last.Epoch || e.Offset <= last.Offset || e.Offset > b.Offset {
			return producers{}, nil, fmt.Errorf("leader epoch %d at offset %d is out of order", e.Epoch, e.Offset)
		}
		epochs = append(epochs, e)
	}
	state := producers{end: b.Offset}
	if len(b.Producers) > 0 {
		var err error
		if state, _, err = decodeProducers(b.Producers, b.Offset); err != nil {
			return producers{}, nil, fmt.Errorf("producer snapshot: %w", err)
		}
	}
	for _, id := range slices.Sorted(maps.Keys(state.byID)) {
		if first := state.byID[id].txnFirst; first >= b.Offset {
			return producers{}, nil, fmt.Errorf("producer %d has an open transaction from offset %d", id, first)
		}
	}
	return state, epochs, nil
}

// Reset removes everything and restarts the log, empty, at offset. It increments the generation.
func (l *Log) Reset(offset kafka.Offset) error {
	l.maintenance <- struct{}{}
	defer func() { <-l.maintenance }()
	return l.reset(offset)
}

func (l *Log) reset(offset kafka.Offset) error {
	l.mu.Lock()
	if err := l.usableLocked(true); err != nil {
		l.mu.Unlock()
		return err
	}
	gone, snapshots, recovering := l.mu.segments, l.mu.snapshots, l.mu.recovering
	_ = l.setSegmentsLocked(nil) // no segment is out of order
	l.mu.snapshots = nil
	l.mu.cutting = false
	l.mu.logStart, l.mu.end = offset, offset
	l.nextGenerationLocked()
	l.mu.synced = Checkpoint{Segment: offset, EndOffset: offset}
	l.mu.epochs, l.mu.epochsDirty = nil, true
	l.mu.producers = producers{end: offset}
	l.accountLocked()
	l.mu.cleaner.cut(offset)
	l.mu.cleaner.firstDirty = 0
	l.mu.pending, l.mu.unexplained = nil, nil
	l.assertInOrderLocked(!recovering, "a reset")
	l.mu.Unlock()
	err := l.retry(func() error {
		if err := l.removeSnapshots(snapshots); err != nil {
			return err
		}
		for _, s := range slices.Backward(gone) {
			if recovering {
				s.data.forget()
				s.indexFile.forget()
			} else if err := l.unlink(s); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return l.fail(fmt.Errorf("reset %s: %w", l.o.Name, err))
	}
	return nil
}
