package log

import (
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
)

// Fingerprint identifies a batch, so that replicas can compare their logs without sending records.
// CRC is the batch's own checksum, which does not cover Base, Epoch and Size.
type Fingerprint struct {
	Base  kafka.Offset
	Next  kafka.Offset // the offset after the batch's last record
	Epoch kafka.LeaderEpoch
	Size  int32
	CRC   uint32
}

// deleteHorizon is the attribute that compaction sets when it rewrites a batch (KIP-534).
const deleteHorizon = 1 << 6

// Fingerprints returns the fingerprints of up to n batches that begin in [from, to). gaps reports
// whether records are missing there, as after a compaction. It reads only the headers; Scrub and
// VerifyRange check that the records match the headers.
func (l *Log) Fingerprints(from, to kafka.Offset, n int) (all []Fingerprint, gaps bool, err error) {
	for {
		swaps, generation := l.state()
		f := fingerprints{l: l, expect: from, to: to, left: n}
		for err = nil; err == nil && !f.done && f.left > 0 && f.expect < to; {
			err = f.segment()
		}
		if s, g := l.state(); s == swaps && g == generation {
			return f.all, f.gaps, l.readError(err)
		}
	}
}

type fingerprints struct {
	l      *Log
	all    []Fingerprint
	expect kafka.Offset // the next offset
	to     kafka.Offset
	left   int // number of batches still to collect
	gaps   bool
	done   bool
}

// segment collects fingerprints from the segment that has the next offset.
func (f *fingerprints) segment() error {
	l := f.l
	if err := l.refuse(f.expect); err != nil {
		return err
	}
	at, err := l.locate(f.expect)
	if err != nil {
		return err
	}
	l.mu.Lock()
	size, end := at.s.size, at.s.end
	l.mu.Unlock()
	if at.position >= size { // no batch is left
		f.gaps, f.done = true, true
		return nil
	}
	if err := l.refuse(at.offset); err != nil { // the gap ends in a damaged range
		return err
	}
	file, err := at.s.data.acquire()
	if err != nil {
		return err
	}
	defer at.s.data.release()
	sc := newScanner(at.s.data.path, file, at.position, size, at.offset)
	defer sc.close()
	for f.left > 0 && f.expect < f.to {
		b, _, err := sc.next()
		if err != nil {
			return err
		}
		if b == nil {
			f.gaps, f.expect = f.gaps || f.expect < end, end
			return nil
		}
		f.add(b)
	}
	return nil
}

func (f *fingerprints) add(b record.Batch) {
	switch {
	case b.BaseOffset() < f.expect: // the range starts within this batch
		f.expect = b.NextOffset()
		return
	case b.BaseOffset() >= f.to:
		f.gaps, f.done, f.expect = true, true, f.to
		return
	}
	whole := b.BaseOffset() == f.expect && b.Count() == b.LastOffsetDelta()+1 && b.Attributes()&deleteHorizon == 0
	f.gaps = f.gaps || !whole
	f.all = append(f.all, Fingerprint{Base: b.BaseOffset(), Next: b.NextOffset(), Epoch: b.LeaderEpoch(), Size: int32(b.Size()), CRC: b.CRC()})
	f.expect = b.NextOffset()
	f.left--
}

// MarkDamaged marks the offsets in [first, end) as damaged, whether they hold batches or a gap. It
// is for records whose checksums are valid, but that differ from those of other replicas.
func (l *Log) MarkDamaged(first, end kafka.Offset, reason string) (Damage, bool, error) {
	swaps, generation := l.state()
	at, err := l.locate(first)
	if err != nil {
		return Damage{}, false, l.readError(err)
	}
	stop, err := l.locate(end)
	if err != nil {
		return Damage{}, false, l.readError(err)
	}
	l.mu.Lock()
	if s := l.mu.segments[max(l.segmentIndexLocked(first), 0)]; at.s != s { // first is in a gap that reaches to the end of its segment
		at = place{s, s.size, first}
	}
	if stop.s != at.s { // stop at the segment's end; a later pass covers the next segments
		stop = place{at.s, at.s.size, at.s.end}
	}
	l.mu.Unlock()
	if l.Swaps() != swaps {
		return Damage{}, false, nil
	}
	d := Damage{File: at.s.data.path, Position: at.position, Length: stop.position - at.position,
		First: first, End: min(end, max(stop.offset, first+1)), Differs: true, Reason: reason}
	if !l.addDamage(at.s, generation, d) {
		return Damage{}, false, nil
	}
	l.saveDamage()
	return d, true, nil
}
