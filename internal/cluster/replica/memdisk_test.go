package replica

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/storage/log"
	"chronik/internal/storage/reclaim"
	"chronik/internal/storage/store"
)

// memDisk is a log in memory with one record per batch. Appends become durable when the test calls
// sync, and powerLoss removes what is not durable. Epochs, truncations and resets are durable when
// the call returns, as in store.Partition.
type memDisk struct {
	kept         []store.Kept
	disk         // methods that no test uses panic
	store.Reader // likewise

	mu       sync.Mutex
	start    kafka.Offset
	batches  []record.Batch // from first on
	first    kafka.Offset   // of batches[0]
	history  []kafka.EpochOffset
	durable  kafka.Offset
	fence    kafka.LeaderEpoch
	high     kafka.Offset
	heard    func(kafka.Offset)
	refusing error // the error for appends
	unmoving error // the error for a new log start
	damage   []log.Damage
	aside    bool
	full     bool         // for the records of a leader
	dirty    kafka.Offset // records below were compacted
	deletes  kafka.Offset // the end of the last deletion that was compacted away
	before   func()       // called once, at the start of Append
	starting func()       // called once, at the start of StartEpoch
	opened   int          // number of calls of Log
}

func newMemDisk() *memDisk { return &memDisk{fence: kafka.NoLeaderEpoch} }

func (d *memDisk) endLocked() kafka.Offset { return d.first + kafka.Offset(len(d.batches)) }

func (d *memDisk) lastLocked() kafka.EpochOffset {
	if len(d.history) == 0 {
		return kafka.EpochOffset{Epoch: kafka.NoLeaderEpoch, Offset: kafka.NoOffset}
	}
	return d.history[len(d.history)-1]
}

func (d *memDisk) assignLocked(epoch kafka.LeaderEpoch, at kafka.Offset) {
	if d.lastLocked().Epoch == epoch {
		return
	}
	for n := len(d.history); n > 0 && d.history[n-1].Offset >= at; n-- {
		d.history = d.history[:n-1]
	}
	d.history = append(d.history, kafka.EpochOffset{Epoch: epoch, Offset: at})
}

func (d *memDisk) Append(b []byte, epoch kafka.LeaderEpoch, _ Origin) (store.Result, error) {
	if f := d.before; f != nil {
		d.before = nil
		f()
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.refusing != nil {
		return store.Result{}, d.refusing
	}
	if epoch < max(d.fence, d.lastLocked().Epoch) {
		return store.Result{}, log.ErrNotAtEnd
	}
	batch := record.Batch(slices.Clone(b))
	base := d.endLocked()
	batch.SetBaseOffset(base)
	batch.SetLeaderEpoch(epoch)
	d.assignLocked(epoch, base)
	d.batches = append(d.batches, batch)
	return store.Result{BaseOffset: base, LastOffset: base, LogAppendTime: -1}, nil
}

func (d *memDisk) AppendHeld(b []byte, epoch kafka.LeaderEpoch, origin Origin) (store.Result, error) {
	return d.Append(b, epoch, origin)
}

func (d *memDisk) AppendIfEnd(kafka.Offset, []byte, kafka.LeaderEpoch, Origin) (store.Result, error) {
	panic("conditional appends are tested with a store")
}

func (d *memDisk) Commit()        {}
func (d *memDisk) RequestCommit() {}

func (d *memDisk) SetTier(_, _ kafka.Offset)     {}
func (d *memDisk) SetCopyEnd(kafka.Offset)       {}
func (d *memDisk) DeferCompaction(time.Duration) {}

func (d *memDisk) Mirror(kafka.LeaderEpoch) {}

func (d *memDisk) Log() (store.Reader, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.opened++
	return d, nil
}

// SplitSize counts 100 bytes for each batch.
func (d *memDisk) SplitSize(offset kafka.Offset) (below, rest int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return 100 * int64(offset-d.first), 100 * int64(d.endLocked()-offset)
}

func (d *memDisk) AppendReplicated(b []byte, _ bool) (store.Result, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.full {
		return store.Result{}, kafka.ErrKafkaStorageError
	}
	first := d.endLocked()
	for len(b) > 0 {
		batch, rest, err := record.Next(b)
		if err != nil {
			return store.Result{}, err
		}
		if batch.BaseOffset() != d.endLocked() || batch.LeaderEpoch() < d.lastLocked().Epoch {
			return store.Result{}, log.ErrNotAtEnd
		}
		d.assignLocked(batch.LeaderEpoch(), batch.BaseOffset())
		d.batches = append(d.batches, slices.Clone(batch))
		b = rest
	}
	return store.Result{BaseOffset: first, LastOffset: d.endLocked() - 1}, nil
}

func (d *memDisk) StartEpoch(_ context.Context, epoch kafka.LeaderEpoch) error {
	if f := d.starting; f != nil {
		d.starting = nil
		f()
	}
	d.mu.Lock()
	if epoch < max(d.fence, d.lastLocked().Epoch) {
		d.mu.Unlock()
		return log.ErrNotAtEnd
	}
	d.fence = epoch
	d.assignLocked(epoch, d.endLocked())
	d.mu.Unlock()
	d.sync() // group commits are in order
	return nil
}

func (d *memDisk) Follow(epoch kafka.LeaderEpoch) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.fence = max(d.fence, epoch)
}

func (d *memDisk) Truncate(_ context.Context, to kafka.Offset) error {
	d.sync()
	d.mu.Lock()
	defer d.mu.Unlock()
	d.cutLocked(to)
	return nil
}

func (d *memDisk) cutLocked(to kafka.Offset) {
	d.damage = slices.DeleteFunc(d.damage, func(g log.Damage) bool { return g.First >= to })
	to = max(to, d.first)
	d.batches = d.batches[:min(to, d.endLocked())-d.first]
	for n := len(d.history); n > 0 && d.history[n-1].Offset >= d.endLocked(); n-- {
		d.history = d.history[:n-1]
	}
	if d.endLocked() <= d.start {
		d.history = nil
	}
	d.durable, d.deletes = min(d.durable, d.endLocked()), min(d.deletes, d.endLocked())
	d.dirty = min(d.dirty, d.endLocked())
}

func (d *memDisk) Reset(_ context.Context, b log.ResetState) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.start, d.first, d.batches, d.history, d.durable = b.Offset, b.Offset, nil, slices.Clone(b.Epochs), b.Offset
	d.dirty, d.deletes = 0, 0
	return nil
}

func (d *memDisk) SetLogStart(_ context.Context, offset kafka.Offset) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if offset > d.high || offset > d.endLocked() {
		return fmt.Errorf("log start %d above the high watermark %d", offset, d.high)
	}
	if d.unmoving != nil {
		return d.unmoving
	}
	if offset > d.start {
		d.start = offset
		n := min(offset, d.endLocked()) - d.first
		d.batches, d.first = d.batches[n:], d.first+n
		for len(d.history) > 1 && d.history[1].Offset <= d.start {
			d.history = d.history[1:]
		}
	}
	return nil
}

// sync is a group commit.
func (d *memDisk) sync() {
	d.mu.Lock()
	end := d.endLocked()
	moved := end > d.durable
	d.durable = end
	d.mu.Unlock()
	if moved {
		d.heard(end)
	}
}

// powerLoss keeps only what is durable.
func (d *memDisk) powerLoss() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.batches = d.batches[:d.durable-d.first]
	for n := len(d.history); n > 0 && d.history[n-1].Offset > d.endLocked(); n-- {
		d.history = d.history[:n-1]
	}
	d.fence, d.high = kafka.NoLeaderEpoch, d.start
}

func (d *memDisk) ReadCopy(dst []byte, from kafka.Offset, maxBytes int, limit kafka.Offset, _ bool) ([]byte, kafka.Offset, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if from < d.start || from > d.endLocked() {
		return dst, from, kafka.ErrOffsetOutOfRange
	}
	i := from - d.first
	for n := 0; i < min(limit, d.endLocked())-d.first && (n == 0 || n < maxBytes); i++ {
		dst, n = append(dst, d.batches[i]...), n+len(d.batches[i])
	}
	return dst, d.first + i, nil
}

// compact removes the records below an offset that remove selects, and records removed deletions.
func (d *memDisk) compact(below kafka.Offset, remove func(record.Batch) (gone, deletion bool)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for i, b := range d.batches[:max(0, min(below, d.endLocked())-d.first)] {
		if b == nil {
			continue
		}
		if gone, deletion := remove(b); gone {
			d.batches[i] = nil
			if deletion {
				d.deletes = max(d.deletes, b.NextOffset())
			}
		}
	}
	d.dirty = max(d.dirty, below)
}

func (d *memDisk) FirstDirty() kafka.Offset {
	d.mu.Lock()
	defer d.mu.Unlock()
	return max(d.dirty, d.start)
}

func (d *memDisk) CompactedBelow() kafka.Offset { return d.FirstDirty() }

func (d *memDisk) EverCompactedBelow() kafka.Offset { return d.FirstDirty() }

func (d *memDisk) VerifyRange(_, _ kafka.Offset) error { return nil }
func (d *memDisk) Swaps() uint64                       { return 0 }
func (d *memDisk) Generation() uint64                  { return 0 }

func (d *memDisk) DeletesRemovedBelow() kafka.Offset {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.deletes
}

func (d *memDisk) EpochsIn(from, to kafka.Offset) (found []kafka.EpochOffset) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, e := range d.history {
		if e.Offset >= from && e.Offset < to {
			found = append(found, e)
		}
	}
	return found
}

func (d *memDisk) AppendCompacted(s *log.CompactedRange) (store.Result, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if s.From != d.endLocked() {
		return store.Result{}, log.ErrNotAtEnd
	}
	epochs, epoch := s.Epochs, d.lastLocked().Epoch
	told := func(to kafka.Offset) {
		for len(epochs) > 0 && epochs[0].Offset <= to {
			d.assignLocked(epochs[0].Epoch, epochs[0].Offset)
			epochs = epochs[1:]
		}
	}
	if len(epochs) > 0 && epochs[0].Epoch < epoch {
		return store.Result{}, log.ErrNotAtEnd
	}
	for rest := s.Batches; len(rest) > 0; {
		batch, more, err := record.Next(rest)
		if err != nil {
			return store.Result{}, err
		}
		if batch.LeaderEpoch() < epoch {
			return store.Result{}, log.ErrNotAtEnd
		}
		for d.endLocked() < batch.BaseOffset() {
			d.batches = append(d.batches, nil)
		}
		told(batch.BaseOffset())
		d.assignLocked(batch.LeaderEpoch(), batch.BaseOffset())
		d.batches, rest = append(d.batches, slices.Clone(batch)), more
	}
	for d.endLocked() < s.Next {
		d.batches = append(d.batches, nil)
	}
	told(s.Next)
	d.deletes = max(d.deletes, min(s.Deletes, s.Next))
	return store.Result{BaseOffset: s.From, LastOffset: s.Next - 1}, nil
}

func (d *memDisk) EndOffsetForEpoch(epoch kafka.LeaderEpoch) kafka.EpochOffset {
	d.mu.Lock()
	defer d.mu.Unlock()
	return log.EndOfEpoch(d.history, epoch, d.start, d.endLocked())
}

func (d *memDisk) EpochForOffset(offset kafka.Offset) kafka.LeaderEpoch {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, e := range slices.Backward(d.history) {
		if e.Offset <= offset {
			return e.Epoch
		}
	}
	return kafka.NoLeaderEpoch
}

func (d *memDisk) LastRecordEpoch() kafka.LeaderEpoch {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, e := range slices.Backward(d.history) {
		if e.Offset < d.endLocked() && d.start < d.endLocked() {
			return e.Epoch
		}
	}
	return kafka.NoLeaderEpoch
}

func (d *memDisk) Rewound(base kafka.Offset) log.ResetState { return log.ResetState{Offset: base} }

func (d *memDisk) ResetState() (log.ResetState, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	b := log.ResetState{Offset: d.start}
	for _, e := range d.history {
		if e.Offset <= d.start {
			b.Epochs = append(b.Epochs, e)
		}
	}
	return b, nil
}

func (d *memDisk) OnDurable(f func(kafka.Offset))   { d.heard = f }
func (d *memDisk) SetHighWatermark(hw kafka.Offset) { d.mu.Lock(); d.high = hw; d.mu.Unlock() }
func (d *memDisk) FirstUnstable() kafka.Offset      { return kafka.NoOffset }
func (d *memDisk) LogStart() kafka.Offset           { d.mu.Lock(); defer d.mu.Unlock(); return d.start }
func (d *memDisk) LogEnd() kafka.Offset             { d.mu.Lock(); defer d.mu.Unlock(); return d.endLocked() }
func (d *memDisk) EndUnknown() error                { return nil }
func (d *memDisk) Backlogged(kafka.Offset) bool     { return false }
func (d *memDisk) DurableEnd() kafka.Offset         { d.mu.Lock(); defer d.mu.Unlock(); return d.durable }

// at returns the record at an offset, or nil.
func (d *memDisk) at(offset kafka.Offset) record.Batch {
	d.mu.Lock()
	defer d.mu.Unlock()
	if offset < d.first || offset >= d.endLocked() {
		return nil
	}
	return d.batches[offset-d.first]
}

func (d *memDisk) OnDamaged(func())                   {}
func (d *memDisk) Damaged() []log.Damage              { return d.damage }
func (d *memDisk) Aside() bool                        { return d.aside }
func (d *memDisk) OnScrubbed(func(func(int64) error)) {}
func (d *memDisk) Failure() (bool, error)             { return false, nil }
func (d *memDisk) Recheck() error                     { return nil }
func (d *memDisk) Scrubbed() time.Time                { return time.Time{} }
func (d *memDisk) BeginReplacement(kafka.Offset) (*log.Replacement, error) {
	return nil, log.ErrOvertaken
}

func (d *memDisk) MarkDamaged(first, end kafka.Offset, _ string) error {
	d.damage = append(d.damage, log.Damage{First: first, End: end})
	return nil
}
func (d *memDisk) Keep(from kafka.Offset) (store.Kept, error) {
	k := store.Kept{First: from, End: d.LogEnd()}
	d.kept = append(d.kept, k)
	return k, nil
}

func (d *memDisk) DropAside() error { d.aside = false; return nil }

// ReadLarge finds nothing, because there are no files.
func (d *memDisk) ProducerAges([]byte) log.ProducerAges { return nil }

func (d *memDisk) ReadLarge(kafka.Offset, int, kafka.Offset) (log.Summed, error) {
	return log.Summed{}, nil
}

func (d *memDisk) SetDeleter(reclaim.Deleter) {}
func (d *memDisk) RetainSoon()                {}
