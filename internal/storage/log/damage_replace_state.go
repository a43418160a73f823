package log

import (
	"fmt"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/base/wall"
)

// derivation computes again what a log derives from its batches: the state of the producers and the
// aborted transactions. A log that was opened with a damaged range has skipped that range, and has
// saved the result in later snapshots and transaction indexes.
//
// Suppose that a transaction begins in the damaged range, and is aborted in the next segment. That
// segment's index may then lack the transaction. With only the bytes restored, read_committed
// consumers would get the aborted records. So a Replacement reads the log from its segment up to
// the end, or up to the next damaged segment, whose own replacement continues from there.
type derivation struct {
	producers producers
	from, to  kafka.Offset // the offsets that were read
	now       int64
	committed kafka.Offset
	snapshots []pendingSnapshot // at the end of each sealed segment that was read
	aborted   []abortedIn       // of the segments after the new one
	blocked   *segment          // the damaged segment that begins at to; nil if there is none
}

type abortedIn struct {
	s    *segment
	list []AbortedTransaction
}

// reached takes a snapshot at the end of the sealed segment [base, end).
func (d *derivation) reached(base, end kafka.Offset, generation uint64) {
	d.producers.replicatedTo(max(d.committed, base)) // the high watermark is unknown until there is a leader
	d.to, d.producers.end = end, end
	d.snapshots = append(d.snapshots, pendingSnapshot{end, d.producers.encode(end, generation)})
}

// deriveBefore finds the state of the producers at the start of the new segment.
func (r *Replacement) deriveBefore() error {
	l, d := r.l, &r.state
	d.now, d.from = wall.Now(l.o.Clock).UnixMilli(), r.start
	// A snapshot may have an open transaction whose marker compaction has removed since.
	if r.start >= r.compaction.Deletes {
		var err error
		if d.producers, err = l.snapshotAt(r.start); err != nil || d.producers.byID != nil {
			return err
		}
	}
	if d.from = l.LogStart(); d.from >= r.start {
		return nil
	}
	if _, err := l.applyFrom(&d.producers, d.from, r.start); err != nil {
		return err
	}
	for _, earlier := range l.Damaged() {
		if earlier.First < r.start && earlier.End > d.from {
			return fmt.Errorf("offsets %d to %d of %s must be repaired first", earlier.First, earlier.End-1, l.o.Name)
		}
	}
	return nil
}

// deriveAfter reads the segments after the new one. It reads the active segment only if the caller
// has stopped the appends.
func (r *Replacement) deriveAfter(active bool) error {
	l, d := r.l, &r.state
	for d.blocked == nil {
		l.mu.Lock()
		_, err := r.indexLocked()
		if err != nil {
			l.mu.Unlock()
			return err
		}
		s := l.mu.segments[l.segmentIndexLocked(d.to)]
		end, last, damaged := s.end, s == l.activeLocked(), len(s.damaged) > 0
		l.mu.Unlock()
		if damaged {
			d.blocked = s
			return nil
		}
		if last && !active {
			return nil
		}
		list, err := l.applyFrom(&d.producers, d.to, end)
		if err != nil {
			return err
		}
		if l.checkSound([]*segment{s}) != nil { // the scan has found damage
			d.blocked = s
			return nil
		}
		d.aborted = append(d.aborted, abortedIn{s, list})
		if last {
			d.to = end
			return r.checkMarkers()
		}
		d.reached(s.base, end, r.generation)
	}
	return nil
}

// checkMarkers refuses a log in which a transaction would stay open for ever, because one replica
// has supplied its records, and another has removed its marker. Compaction stays below the last
// stable offset, so no transaction that began before a removed marker is really open.
func (r *Replacement) checkMarkers() error {
	if open := r.state.producers.ongoing; len(open) > 0 && open[0].first < r.compaction.Deletes {
		return fmt.Errorf("compaction has removed the marker of the transaction at offset %d of %s on the replica that supplies it", open[0].first, r.l.o.Name)
	}
	return nil
}

// saveDerived makes the new state durable, and the log's own. It comes before the swap: after a
// crash in between, the segment is still damaged and is replaced again. The caller holds
// l.maintenance.
func (r *Replacement) saveDerived() error {
	l, d := r.l, &r.state
	if err := l.removeRecent(); err != nil {
		return err
	}
	for _, a := range d.aborted {
		if err := l.replaceAborted(a.s, a.list); err != nil {
			return err
		}
	}
	l.mu.Lock()
	r.adoptLocked()
	snapshots := d.snapshots
	if d.blocked == nil {
		snapshots = append(pendingUpTo(snapshots, l.mu.end-1), l.encodeSnapshotLocked())
	} else {
		d.blocked.passedOverLocked() // Mend would not continue the derivation
	}
	outdated := func(o kafka.Offset) bool { return o > r.start && o <= d.to }
	l.mu.pending = slices.DeleteFunc(l.mu.pending, func(p pendingSnapshot) bool { return outdated(p.offset) })
	gone := slices.DeleteFunc(slices.Clone(l.mu.snapshots), func(o kafka.Offset) bool {
		return !outdated(o) || slices.ContainsFunc(snapshots, func(p pendingSnapshot) bool { return p.offset == o })
	})
	l.mu.Unlock()
	for _, p := range snapshots {
		if err := l.writeSnapshot(p); err != nil {
			return err
		}
	}
	if err := l.removeSnapshots(gone); err != nil {
		return err
	}
	l.mu.Lock()
	l.mu.snapshots = slices.DeleteFunc(l.mu.snapshots, func(o kafka.Offset) bool { return slices.Contains(gone, o) })
	l.mu.Unlock()
	return l.syncEpochs()
}

// adoptLocked replaces the log's state in memory.
func (r *Replacement) adoptLocked() {
	l, d := r.l, &r.state
	for _, e := range r.epochs {
		l.mu.epochs.insert(e)
	}
	l.mu.epochsDirty = true
	c := &l.mu.cleaner
	if r.gaps {
		c.allowGaps()
	}
	c.remember(max(c.firstDirty, r.compacted)) // the gaps stay, even if firstDirty is lowered
	if c.firstDirty != r.compaction.FirstDirty || c.deletesBelow < r.compaction.Deletes {
		c.firstDirty, c.deletesBelow, c.dirty = r.compaction.FirstDirty, max(c.deletesBelow, r.compaction.Deletes), true
	}
	if d.blocked != nil {
		return
	}
	for id, known := range l.mu.producers.byID {
		deleted := known.count == 0 || known.batches[known.count-1].lastOffset < d.from // all its batches
		if p := d.producers.byID[id]; p != nil {
			p.lastAppend = min(p.lastAppend, known.lastAppend)
			if deleted && p.count == 0 && p.epoch == known.epoch { // a marker has no sequence number
				p.count, p.batches = known.count, known.batches
			}
		} else if deleted {
			d.producers.put(id, known)
			if known.txnFirst != kafka.NoOffset {
				d.producers.begin(id, known.txnFirst)
			}
		}
	}
	d.producers.end = l.mu.end
	d.producers.replicatedTo(d.committed)
	l.mu.producers = d.producers
	l.accountLocked()
}

// replaceAborted writes a segment's transaction index if it differs from list. The caller holds
// l.maintenance.
func (l *Log) replaceAborted(s *segment, list []AbortedTransaction) error {
	if err := l.loadAborted(s); err != nil {
		return err
	}
	l.mu.Lock()
	s.proof.before = nil // the snapshot is replaced, too
	if !slices.Equal(s.aborted, list) {
		s.aborted, s.abortedDirty = list, true
	}
	l.mu.Unlock()
	return l.syncAborted(s)
}
