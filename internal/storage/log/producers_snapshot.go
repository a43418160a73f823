package log

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/base/vfs"
)

// A producer snapshot (format-producer-snapshot.md) is the producer state at an
// offset.
const (
	snapshotHeaderSize = 32
	snapshotOffsetAt   = 16
	// snapshotsKept is the number of newest snapshots that are kept regardless of their offsets;
	// see unneededSnapshotsLocked.
	snapshotsKept = 2
	// pendingMax limits the total size of the snapshots that wait for the next sync, in bytes. The
	// newest snapshot is always kept.
	pendingMax = 1 << 20
)

var snapshotFormat = vfs.Format{Magic: "chronPRO", Version: 1, HeaderSize: snapshotHeaderSize, Order: binary.BigEndian}

// encode returns the snapshot of the state at offset end, which is also the name of the file.
func (s *producers) encode(end kafka.Offset, generation uint64) []byte {
	be := binary.BigEndian
	b := snapshotFormat.Begin(8 + len(s.byID)*64)
	b = append(b, 0, s.epochRange)
	b = be.AppendUint32(b, uint32(len(s.byID)))
	b = be.AppendUint64(b, uint64(end))
	b = be.AppendUint64(b, generation)
	for _, id := range slices.Sorted(maps.Keys(s.byID)) {
		p := s.byID[id]
		b = be.AppendUint64(b, uint64(id))
		b = be.AppendUint16(b, uint16(p.epoch))
		b = be.AppendUint32(b, uint32(p.coordinatorEpoch))
		b = be.AppendUint64(b, uint64(p.lastTimestamp))
		b = be.AppendUint64(b, uint64(p.lastAppend))
		b = be.AppendUint64(b, uint64(p.txnFirst))
		b = append(b, byte(p.count))
		for _, d := range p.batches[:p.count] {
			b = be.AppendUint32(b, uint32(d.lastSequence))
			b = be.AppendUint32(b, uint32(d.offsetDelta))
			b = be.AppendUint64(b, uint64(d.lastOffset))
			b = be.AppendUint64(b, uint64(d.timestamp))
		}
	}
	b = be.AppendUint32(b, uint32(len(s.unreplicated)))
	for _, t := range s.unreplicated {
		b = be.AppendUint64(b, uint64(t.id))
		b = be.AppendUint64(b, uint64(t.first))
		b = be.AppendUint64(b, uint64(t.last))
	}
	return snapshotFormat.Seal(b)
}

var errSnapshotShort = errors.New("entries do not match the file size")

// decodeProducers decodes a snapshot of offset end.
func decodeProducers(b []byte, end kafka.Offset) (s producers, generation uint64, err error) {
	c, err := snapshotFormat.Open(b)
	if err != nil {
		return producers{}, 0, err
	}
	c.Skip(1)
	epochRange := c.Uint8()
	n, at, generation := c.Uint32(), c.Offset(), c.Uint64()
	if at != end {
		return producers{}, 0, fmt.Errorf("the snapshot was taken at another offset, %d", at)
	}
	s = producers{end: end, epochRange: epochRange, byID: map[kafka.ProducerID]*producer{}}
	for range n {
		id := kafka.ProducerID(c.Int64())
		p := producer{epoch: kafka.ProducerEpoch(c.Int16()), coordinatorEpoch: c.Int32(),
			lastTimestamp: c.Int64(), lastAppend: c.Int64(), txnFirst: c.Offset(), count: int8(c.Uint8())}
		if c.Err() != nil || p.count < 0 || p.count > duplicateWindow {
			return producers{}, 0, errSnapshotShort
		}
		for i := range p.batches[:p.count] {
			p.batches[i] = producedBatch{c.Int32(), c.Int32(), c.Offset(), c.Int64()}
		}
		s.byID[id] = &p
		if p.hasMarker() {
			s.withMarker++
		}
		if p.txnFirst != kafka.NoOffset {
			s.begin(id, p.txnFirst)
		}
	}
	for range c.Count(uint64(c.Uint32()), 3*8) {
		s.unreplicated = append(s.unreplicated, transaction{kafka.ProducerID(c.Int64()), c.Offset(), c.Offset()})
	}
	if c.Done() != nil {
		return producers{}, 0, errSnapshotShort
	}
	return s, generation, nil
}

func (l *Log) snapshotPath(offset kafka.Offset) string { return l.finalPath(offset, snapshotSuffix) }

// pendingSnapshot is a snapshot taken at the start of a segment or after a truncation. The next
// sync writes it.
type pendingSnapshot struct {
	offset kafka.Offset
	bytes  []byte
}

// Snapshot writes and syncs the producer state at the log's end. It does nothing if a snapshot
// exists for that offset, or if the log has no files.
func (l *Log) Snapshot() error {
	l.maintenance <- struct{}{}
	defer func() { <-l.maintenance }()
	l.mu.Lock()
	if err := l.usableLocked(false); err != nil || len(l.mu.segments) == 0 {
		l.mu.Unlock()
		return err
	}
	if !slices.Contains(l.mu.snapshots, l.mu.end) {
		l.takeSnapshotLocked()
	}
	l.mu.Unlock()
	return l.writeSnapshots()
}

// takeSnapshotLocked keeps the current state for the next writeSnapshots.
func (l *Log) takeSnapshotLocked() {
	l.mu.pending = append(pendingUpTo(l.mu.pending, l.mu.end-1), l.encodeSnapshotLocked())
	size := 0
	for i, p := range slices.Backward(l.mu.pending) {
		if size += len(p.bytes); size > pendingMax && i < len(l.mu.pending)-1 {
			l.mu.pending = slices.Delete(l.mu.pending, 0, i+1)
			return
		}
	}
}

// encodeSnapshotLocked returns the current state, which then counts as saved.
func (l *Log) encodeSnapshotLocked() pendingSnapshot {
	l.mu.producers.unsaved = unsaved{}
	return pendingSnapshot{l.mu.end, l.mu.producers.encode(l.mu.end, l.mu.generation)}
}

// pendingUpTo drops the snapshots after an offset.
func pendingUpTo(all []pendingSnapshot, offset kafka.Offset) []pendingSnapshot {
	return slices.DeleteFunc(all, func(p pendingSnapshot) bool { return p.offset > offset })
}

// writeSnapshots writes the pending snapshots. The caller holds l.maintenance.
func (l *Log) writeSnapshots() error {
	for wrote := false; ; wrote = true {
		l.mu.Lock()
		if len(l.mu.pending) == 0 {
			l.mu.Unlock()
			if wrote {
				return l.pruneSnapshots()
			}
			return nil
		}
		p := l.mu.pending[0]
		l.mu.Unlock()
		if err := l.writeSnapshot(p); err != nil {
			return err
		}
	}
}

// writeSnapshot writes a snapshot, which is then no longer pending. The caller holds l.maintenance.
func (l *Log) writeSnapshot(p pendingSnapshot) error {
	if err := l.replaceFile(l.snapshotPath(p.offset), p.bytes); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.pending = slices.DeleteFunc(l.mu.pending, func(q pendingSnapshot) bool { return q.offset == p.offset })
	if i, there := slices.BinarySearch(l.mu.snapshots, p.offset); !there {
		l.mu.snapshots = slices.Insert(l.mu.snapshots, i, p.offset)
	}
	return nil
}

// pruneSnapshots removes the unneeded snapshots. The caller holds l.maintenance. After an error the
// snapshots stay listed, because a truncation must remove all snapshots above the new end.
func (l *Log) pruneSnapshots() error {
	l.mu.Lock()
	gone := l.unneededSnapshotsLocked()
	l.mu.Unlock()
	if len(gone) == 0 {
		return nil
	}
	if err := l.removeSnapshots(gone); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.snapshots = slices.DeleteFunc(l.mu.snapshots, func(o kafka.Offset) bool { return slices.Contains(gone, o) })
	return nil
}

// unneededSnapshotsLocked returns the offsets of the snapshots that can be removed. The log keeps
// the newest snapshots, the snapshot at the start of each segment, and the last snapshot at or
// below the log's start. As in Kafka, the producer state is restored from these after a truncation.
// Producers whose records were all deleted survive only in snapshots.
func (l *Log) unneededSnapshotsLocked() (gone []kafka.Offset) {
	all, start := l.mu.snapshots, l.mu.logStart
	for i, o := range all[:max(len(all)-snapshotsKept, 0)] {
		at := l.segmentIndexLocked(o)
		begins := at >= 0 && l.mu.segments[at].base == o
		if o <= start && all[i+1] <= start || o > start && !begins {
			gone = append(gone, o)
		}
	}
	return gone
}

func (l *Log) removeSnapshots(offsets []kafka.Offset) error {
	for _, o := range offsets {
		if err := removeFile(l.o.FS, l.snapshotPath(o)); err != nil {
			return err
		}
	}
	return nil
}

// loadProducers restores the producer state at the log's end from the newest valid snapshot and the
// following batches.
func (l *Log) loadProducers(opening bool) error {
	l.mu.Lock()
	end := l.mu.end
	var from kafka.Offset
	if len(l.mu.segments) > 0 {
		from = l.mu.segments[0].base
	}
	l.mu.Unlock()
	state, err := l.newestSnapshot(opening)
	if err != nil {
		return err
	}
	if opening {
		state = l.openRecent(state)
	}
	from = max(from, state.end)
	state.end = from
	aborted, err := l.applyFrom(&state, from, end)
	if err != nil {
		return err
	}
	state.end = end
	l.mu.Lock()
	defer l.mu.Unlock()
	if !opening {
		state.keepAges(&l.mu.producers)
	}
	l.mu.producers = state
	l.accountLocked()
	l.mu.transactions = l.mu.transactions || state.hasTransactions()
	s := l.activeLocked()
	if s == nil {
		return nil
	}
	// The segment's snapshot is damaged, or a checkpoint has named the segment before that was
	// written. Without a new one, the state would go with the older segments.
	if opening && from < s.base {
		l.takeSnapshotLocked()
	}
	// The scan has proven the end of the last segment's transaction index.
	aborted = slices.DeleteFunc(aborted, func(a AbortedTransaction) bool { return a.LastOffset < s.base })
	if list := mergeAborted(s.aborted, aborted); len(list) > len(s.aborted) {
		s.aborted, s.abortedDirty = list, true
		l.mu.unsaved = true
	}
	unconfirmed := slices.ContainsFunc(s.aborted, func(a AbortedTransaction) bool {
		_, found := slices.BinarySearchFunc(aborted, a, byMarker)
		return a.LastOffset >= from && !found
	})
	if len(s.damaged) == 0 && !unconfirmed {
		s.proof.below = min(s.proof.below, from)
	}
	return nil
}

// newestSnapshot returns the state of the newest valid snapshot at or below the log's end; the zero
// value if there is none.
//
// A power loss can bring back snapshots that a truncation or reset has removed, and they describe
// records that are gone. So when the log is opened, newestSnapshot drops the snapshots above the
// end. If no record was synced since the last reset, it also drops those of earlier generations. If
// a record was synced, that sync has made their removal durable.
func (l *Log) newestSnapshot(opening bool) (newest producers, err error) {
	l.mu.Lock()
	offsets := slices.Clone(l.mu.snapshots)
	for _, p := range l.mu.pending {
		offsets = append(offsets, p.offset)
	}
	end, generation, first := l.mu.end, l.mu.generation, l.mu.end
	check := opening && l.o.Checkpoint != nil
	empty := check && end <= l.mu.logStart && l.o.Checkpoint.Position == 0 // the log is empty, so perhaps nothing was synced since a reset
	if len(l.mu.segments) > 0 {
		first = l.mu.segments[0].base
	}
	l.mu.Unlock()
	slices.Sort(offsets)
	for _, o := range slices.Backward(slices.Compact(offsets)) {
		if o > end {
			if check { // drop it: replay may write other records at these offsets
				l.dropSnapshot(o)
			}
			continue
		}
		s, at, err := l.readSnapshot(o)
		switch {
		case err != nil:
			return producers{}, err
		case empty && at < generation: // from before the reset; a later generation would be from a truncation since, and is kept
			l.dropSnapshot(o)
		// Skip a snapshot below the first segment. The batches after it were deleted, perhaps with
		// the marker of a transaction that is open in the snapshot.
		case o < first:
		case s.byID != nil && newest.byID == nil:
			newest = s
		}
		if newest.byID != nil && !empty {
			break
		}
	}
	return newest, nil
}

// readSnapshot returns the state of the snapshot at an offset and the generation in which it was
// taken; the zero value if it is damaged or was removed.
func (l *Log) readSnapshot(o kafka.Offset) (s producers, generation uint64, err error) {
	var b []byte
	l.mu.Lock()
	for _, p := range l.mu.pending {
		if p.offset == o {
			b = p.bytes
		}
	}
	l.mu.Unlock()
	name := l.snapshotPath(o)
	if b == nil {
		if b, err = l.readFile(name); err != nil || b == nil {
			return producers{}, 0, err
		}
	}
	if s, generation, err = decodeProducers(b, o); err != nil {
		l.o.Logger.Warn("damaged producer snapshot; using an older one or the segments", "partition", l.o.Name, "file", name, "error", err)
		return producers{}, 0, nil
	}
	return s, generation, nil
}

// dropSnapshot schedules the removal of a snapshot file by FinishRecovery.
func (l *Log) dropSnapshot(offset kafka.Offset) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.snapshots = slices.DeleteFunc(l.mu.snapshots, func(o kafka.Offset) bool { return o == offset })
	l.mu.stale = append(l.mu.stale, offset)
}

// scrubSnapshots removes the damaged snapshots. Their readers fall back on an older one or on the
// segments, but `log verify` would report them for as long as their segments exist.
func (l *Log) scrubSnapshots() error {
	l.mu.Lock()
	offsets := slices.Clone(l.mu.snapshots)
	l.mu.Unlock()
	for _, o := range offsets {
		if err := l.scrubSnapshot(o); err != nil {
			return err
		}
	}
	return nil
}

func (l *Log) scrubSnapshot(o kafka.Offset) error {
	l.maintenance <- struct{}{} // the file must not be replaced meanwhile
	defer func() { <-l.maintenance }()
	name := l.snapshotPath(o)
	b, err := vfs.ReadFile(l.o.FS, name)
	if err != nil { // no proof of damage, and no reason to end the pass
		return nil
	}
	_, _, broken := decodeProducers(b, o)
	l.mu.Lock()
	writable := l.usableLocked(false) == nil && !l.o.ReadOnly
	l.mu.Unlock()
	if broken == nil || !writable {
		return nil
	}
	if err := removeFile(l.o.FS, name); err != nil {
		return err
	}
	l.o.Logger.Warn("removed a damaged producer snapshot; check the disk", "partition", l.o.Name, "file", name, "error", broken)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.snapshots = slices.DeleteFunc(l.mu.snapshots, func(other kafka.Offset) bool { return other == o })
	l.mu.list.proofs++
	l.takeSnapshotLocked() // it may have been the only one above the oldest segment
	return nil
}
