package log

import (
	"errors"
	"fmt"
	"math"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
)

// Replacement is a new copy of a damaged segment, made of the segment's intact batches and of
// pieces from other replicas. It takes the segment's place as a compacted segment does
// (segment_swap.go), so a crash leaves either the damaged segment or the complete one, and nothing
// intact is removed before then.
//
// Suppose that the segment has the offsets 0 to 999, and 300 to 599 are damaged. Missing copies 0
// to 299, and asks for 300 to 599. One replica has 300 to 449, and is damaged after that; another
// has the rest. After two calls of Add, Missing copies 600 to 999, and asks for nothing more.
//
// The caller proves that the pieces belong to this log. A Replacement checks only that they fit.
type Replacement struct {
	Room func(bytes int64) error // see CleanOptions.Room

	l          *Log
	old        *segment
	generation uint64
	out        *cleanOutput // nil before the first batch
	start      kafka.Offset // the first offset that is needed
	next       kafka.Offset // the first offset that is not copied yet
	end        kafka.Offset // where the new segment ends
	limit      kafka.Offset // the end of the range that Missing has asked for
	epochs     epochHistory // the log's history, with the epochs of the new batches
	compaction Compaction   // of the log with the pieces so far
	compacted  kafka.Offset // the end of the last range that came from a compacted part of a log
	ownBelow   bool         // records below next come from this log
	state      derivation
	buf        []byte
	replaced   bool
	gaps       bool // the new segment has gaps
}

// Piece is a part of another replica's log that begins at the offset that Missing has returned.
type Piece struct {
	Batches   []byte
	Next      kafka.Offset // the replica has no other batch below this offset
	Compacted kafka.Offset // the replica's Log.EverCompactedBelow; 0 if it is not known
	Compaction
}

// Compaction says how far a replica has compacted its log.
type Compaction struct {
	FirstDirty kafka.Offset // see Log.FirstDirty
	Deletes    kafka.Offset // see Log.DeletesRemovedBelow
}

// replaceBytes is how much of the damaged segment is copied at once.
const replaceBytes = 1 << 20

// IsActive reports whether the active segment contains an offset.
func (l *Log) IsActive(offset kafka.Offset) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return max(l.segmentIndexLocked(offset), 0) == len(l.mu.segments)-1
}

// BeginReplacement begins to replace the segment that contains an offset. The segment must be
// damaged and sealed. Unless there is an error, the caller must call Close. Until then, other calls
// fail with ErrOvertaken.
func (l *Log) BeginReplacement(offset kafka.Offset) (*Replacement, error) {
	// A compaction uses the same temporary names. Once the damage is known, none starts.
	l.cleaning <- struct{}{}
	<-l.cleaning
	l.mu.Lock()
	i := max(l.segmentIndexLocked(offset), 0)
	if i >= len(l.mu.segments)-1 || len(l.mu.segments[i].damaged) == 0 || l.mu.replacing {
		l.mu.Unlock()
		return nil, ErrOvertaken
	}
	r := l.newReplacementLocked(l.mu.segments[i])
	l.mu.replacing = true
	l.mu.Unlock()
	if err := r.deriveBefore(); err != nil {
		r.Close()
		return nil, err
	}
	return r, nil
}

func (l *Log) newReplacementLocked(s *segment) *Replacement {
	r := &Replacement{l: l, old: s, generation: l.mu.generation, end: s.end, epochs: slices.Clone(l.mu.epochs)}
	r.start = min(max(s.base, l.mu.logStart), s.end)
	r.next, r.ownBelow = r.start, r.start > l.mu.logStart
	r.compaction = Compaction{FirstDirty: l.mu.cleaner.firstDirty, Deletes: l.mu.cleaner.deletesBelow}
	return r
}

// Range returns the offsets of the new segment, as far as it is written.
func (r *Replacement) Range() (first, end kafka.Offset) { return r.start, r.next }

// DamagedEnd returns the offset at which the damaged segment ends.
func (r *Replacement) DamagedEnd() kafka.Offset {
	r.l.mu.Lock()
	defer r.l.mu.Unlock()
	return r.old.end
}

// Missing copies intact batches up to the next damaged range, and returns that range. The range is
// empty once the new segment is complete.
func (r *Replacement) Missing() (from, to kafka.Offset, err error) {
	for r.next < r.end {
		limit, damaged, err := r.nextRange()
		if err == nil && !damaged {
			err = r.copyOwn(limit)
			damaged = errors.Is(err, kafka.ErrCorruptMessage) || notExist(err)
			if damaged { // the read may have found where the damage ends
				limit, _, err = r.nextRange()
			}
		}
		if err != nil || damaged {
			r.limit = limit
			return r.next, limit, err
		}
	}
	return r.end, r.end, nil
}

// nextRange returns the end of the damaged or intact range that begins at r.next.
func (r *Replacement) nextRange() (limit kafka.Offset, damaged bool, err error) {
	r.l.mu.Lock()
	defer r.l.mu.Unlock()
	if _, err := r.indexLocked(); err != nil {
		return 0, false, err
	}
	for _, d := range r.old.damaged {
		switch {
		case d.First > r.next:
			return min(d.First, r.end), false, nil
		case d.End > r.next:
			return min(d.End, r.end), true, nil
		}
	}
	return r.end, false, nil
}

// indexLocked returns the position of the damaged segment in the log, unless the log was truncated
// or the segment deleted.
func (r *Replacement) indexLocked() (int, error) {
	l := r.l
	if err := l.usableLocked(false); err != nil {
		return 0, err
	}
	i := slices.Index(l.mu.segments, r.old)
	if i < 0 || l.mu.cutting || l.mu.generation != r.generation {
		return 0, ErrOvertaken
	}
	return i, nil
}

func (r *Replacement) copyOwn(limit kafka.Offset) error {
	batches, next, err := r.l.ReadCopy(r.buf[:0], r.next, replaceBytes, limit, true)
	if err != nil {
		return err
	}
	if next <= r.next {
		return kafka.ErrCorruptMessage.With("%s has no complete batch from offset %d to %d", r.l.o.Name, r.next, limit-1)
	}
	r.buf, r.ownBelow = batches, true
	return r.write(batches, next)
}

// Add appends a piece from another replica. After ErrNotMended nothing has changed, and a piece
// from another replica may fit.
func (r *Replacement) Add(p *Piece) error {
	err := r.checkBatches(p)
	if err == nil {
		err = r.checkDeletes(p)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", ErrNotMended, err)
	}
	c := &r.compaction
	if r.next == r.start && !r.ownBelow { // so far the log consists of this piece
		c.FirstDirty = max(c.FirstDirty, r.l.damagedUpTo(r.next))
	}
	c.FirstDirty = min(c.FirstDirty, max(p.FirstDirty, r.next))
	if below := max(p.FirstDirty, p.Compacted); below > r.next {
		r.compacted = min(below, p.Next)
	}
	if p.Deletes > r.next {
		c.Deletes = max(c.Deletes, min(p.Deletes, p.Next))
	}
	if err := r.write(p.Batches, p.Next); err != nil {
		return err
	}
	r.l.mu.Lock()
	defer r.l.mu.Unlock()
	// One missing segment may stand for many. The rest of it stays missing for now.
	if r.old.size == 0 && r.out != nil && r.out.seg.size >= r.l.mu.config.SegmentBytes {
		r.end = r.next
	}
	return nil
}

// checkBatches checks the checksums of a piece, and the order of its offsets and leader epochs.
func (r *Replacement) checkBatches(p *Piece) error {
	if p.Next <= r.next || p.Next > r.limit {
		return fmt.Errorf("its records end at offset %d", p.Next)
	}
	next, epoch := r.next, r.epochs.at(r.next)
	for rest := p.Batches; len(rest) > 0; {
		b, more, err := record.Next(rest)
		if err != nil {
			return err
		}
		straddles := r.out == nil && !r.ownBelow && len(rest) == len(p.Batches) // the log may start within a batch
		switch later, known := r.epochs.after(b.BaseOffset()); {
		case !b.VerifyCRC() || b.LastOffsetDelta() < 0:
			return fmt.Errorf("its batch at offset %d is damaged", b.BaseOffset())
		case b.BaseOffset() < next && !straddles || b.NextOffset() <= next || b.NextOffset() > p.Next:
			return fmt.Errorf("its batch at offset %d has other bounds", b.BaseOffset())
		case b.LeaderEpoch() < max(epoch, r.epochs.at(b.BaseOffset())) || known && b.LeaderEpoch() > later.Epoch:
			return fmt.Errorf("its batch at offset %d has another leader epoch, %d", b.BaseOffset(), b.LeaderEpoch())
		}
		next, epoch, rest = b.NextOffset(), b.LeaderEpoch(), more
	}
	return nil
}

// checkDeletes refuses a piece that would bring deleted keys back. Replicas compact independently.
// Suppose that a key has a value at offset 10 and a tombstone at 50. A replica that still has the
// value must not take offset 50 from one that has removed the tombstone. Nor may a replica that has
// removed the tombstone take offset 10 from one that still has the value. So a tombstone may be
// missing only where all earlier records were compacted past it.
func (r *Replacement) checkDeletes(p *Piece) error {
	own := r.compaction
	below := r.ownBelow || r.next > r.start
	if needed := min(p.Deletes, p.Next); below && needed > max(r.next, own.FirstDirty) {
		return fmt.Errorf("it has removed tombstones up to offset %d, but this replica is compacted only up to %d", p.Deletes, own.FirstDirty)
	}
	if own.Deletes > r.l.damagedUpTo(r.next) && own.Deletes > p.FirstDirty {
		return fmt.Errorf("it is compacted only up to offset %d, but this replica has removed tombstones up to %d", p.FirstDirty, own.Deletes)
	}
	return nil
}

// damagedUpTo returns the first offset from an offset on that is not known to be damaged.
func (l *Log) damagedUpTo(offset kafka.Offset) kafka.Offset {
	for _, d := range l.Damaged() {
		if d.First <= offset {
			offset = max(offset, d.End)
		}
	}
	return offset
}

// write adds batches to the new segment, which then reaches up to next.
func (r *Replacement) write(batches []byte, next kafka.Offset) error {
	for len(batches) > 0 {
		b, rest, err := record.Next(batches)
		if err == nil {
			err = r.writeBatch(b)
		}
		if err != nil {
			return err
		}
		batches = rest
	}
	r.next = next
	return nil
}

func (r *Replacement) writeBatch(b record.Batch) error {
	if r.out == nil {
		c := &cleaner{l: r.l, o: &CleanOptions{IOBytes: 2 * replaceBytes, Pace: func(int64) error { return nil }, Room: r.Room}}
		out, err := c.newOutput(min(r.old.base, b.BaseOffset()))
		if err != nil {
			return err
		}
		r.out = out
	}
	o := r.out
	r.gaps = r.gaps || b.BaseOffset() > max(o.seg.end, r.start)
	if o.seg.size+int64(len(b)) > math.MaxUint32 || b.LastOffset()-o.seg.base > maxSegmentOffsets {
		return fmt.Errorf("the records of %s from offset %d to %d do not fit in one segment", r.l.o.Name, o.seg.base, b.LastOffset())
	}
	m, err := r.l.readMarker(b)
	if err != nil {
		return err
	}
	if a := r.state.producers.apply(b, m, r.state.now); a != nil {
		o.seg.aborted = append(o.seg.aborted, *a)
	}
	r.epochs.insert(kafka.EpochOffset{Epoch: b.LeaderEpoch(), Offset: b.BaseOffset()})
	at := len(o.buf)
	o.buf = append(o.buf, b...)
	return o.took(o.buf[at:])
}

// after returns the first epoch that begins above an offset.
func (h epochHistory) after(offset kafka.Offset) (kafka.EpochOffset, bool) {
	i := slices.IndexFunc(h, func(e kafka.EpochOffset) bool { return e.Offset > offset })
	if i < 0 {
		return kafka.EpochOffset{}, false
	}
	return h[i], true
}

// insert records that an offset belongs to an epoch. A history that was rebuilt around a damaged
// range lacks the epochs that began there, or has them begin too late.
func (h *epochHistory) insert(e kafka.EpochOffset) {
	if e.Epoch <= h.at(e.Offset) {
		return
	}
	*h = slices.DeleteFunc(*h, func(x kafka.EpochOffset) bool { return x.Epoch == e.Epoch || x.Offset == e.Offset })
	i, _ := slices.BinarySearchFunc(*h, e.Offset, func(x kafka.EpochOffset, o kafka.Offset) int { return int(x.Offset - o) })
	*h = slices.Insert(*h, i, e)
}

// EpochsRebuilt reports whether the history of leader epochs was rebuilt from the batches when the
// log was opened. It then lacks the epochs that began in damaged ranges.
func (l *Log) EpochsRebuilt() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.epochsLost
}

// RecallEpoch adds an epoch that began in a damaged range to a history that has lost it. Without
// it, the records of another replica would be compared with an earlier epoch.
func (l *Log) RecallEpoch(e kafka.EpochOffset) {
	if l.damagedUpTo(max(e.Offset, l.LogStart())) == max(e.Offset, l.LogStart()) {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if e.Epoch > l.mu.epochs.last().Epoch && e.Offset > l.mu.epochs.last().Offset {
		l.mu.epochs, l.mu.epochsDirty = append(l.mu.epochs, e), true
	}
}

// Finish syncs the complete new segment, and reads the sealed segments after it, whose derived
// state may have to change. committed is the high watermark. Appends continue meanwhile.
func (r *Replacement) Finish(committed kafka.Offset) error {
	// Compaction may have removed the last batches, but the segment must reach as far as the list
	// of segments may say.
	if r.out == nil || r.out.seg.end < r.end {
		r.gaps = true
		b := record.NewBuilder()
		b.Add(record.NoTimestamp, nil, nil)
		last := record.Batch(b.Build())
		last.SetBaseOffset(r.end - 1)
		last.SetLeaderEpoch(r.epochs.at(r.end - 1))
		if err := r.writeBatch(record.AppendEmpty(nil, last)); err != nil {
			return err
		}
	}
	if _, _, err := r.nextRange(); err != nil {
		return err
	}
	r.out.end = r.end
	if err := r.out.finish(); err != nil {
		return err
	}
	r.state.committed = committed
	r.state.reached(r.out.seg.base, r.end, r.generation)
	return r.deriveAfter(false)
}

// Commit puts the new segment in the log. durable is the log's state in the last durable
// checkpoint, which must not refer to the damaged segment. The caller serializes Commit with
// appends and other changes.
func (r *Replacement) Commit(durable Checkpoint) error {
	l, out := r.l, r.out.seg
	if err := r.deriveAfter(true); err != nil {
		return err
	}
	l.maintenance <- struct{}{}
	defer func() { <-l.maintenance }()
	l.mu.Lock()
	at, err := r.indexLocked()
	end := r.old.end
	referred := min(durable.Segment, l.mu.synced.Segment) // by the last checkpoint, or by the next one
	l.mu.Unlock()
	if err != nil {
		return err
	}
	if durable.Generation != r.generation || referred < end {
		return fmt.Errorf("the checkpoint still refers to the damaged segment of %s at offset %d", l.o.Name, r.old.base)
	}
	if err := r.saveDerived(); err != nil {
		return err
	}
	p := swapPlan{base: out.base, end: out.end, size: out.size, generation: r.generation, aborted: len(out.aborted) > 0}
	if out.base < r.old.base {
		p.others = []kafka.Offset{r.old.base}
	}
	segments := []*segment{out}
	if r.end < end {
		if err := l.markLost(r.end); err != nil {
			return err
		}
		rest := l.newSegment(r.end)
		rest.lost(end, "file missing")
		segments = append(segments, rest)
	}
	if err := l.swapIn(&p, at, []*segment{r.old}, segments, r.out.data, r.out.index); err != nil {
		r.replaced = errors.Is(l.usable(false), ErrFailed) // the files may already belong to the log
		if !r.replaced && r.end < end {
			err = errors.Join(err, removeFile(l.o.FS, l.finalPath(r.end, indexSuffix)))
		}
		return err
	}
	r.replaced = true
	if err := l.writeDamage(); err != nil {
		return err
	}
	// Several segments in the place of a listed one would pass for old copies.
	return unlessPostponed(l.writeList())
}

// Close removes the new segment's files, unless Commit has put them in the log.
func (r *Replacement) Close() {
	defer func() {
		r.l.mu.Lock()
		defer r.l.mu.Unlock()
		r.l.mu.replacing = false
	}()
	if r.out == nil || r.replaced {
		return
	}
	select {
	case r.l.cleaning <- struct{}{}:
		defer func() { <-r.l.cleaning }()
	default: // after a truncation, a compaction may be using the names
		r.out.paths = nil
	}
	r.out.discard()
}
