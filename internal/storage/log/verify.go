package log

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
)

// Verify compares every byte up to the log's end with the checksums of the indexes and batches, and
// checks the small files. It calls found for each fault. It serves `log verify` for a stopped node;
// a running node uses [Log.Scrub]. The error is an I/O error, not damage.
func (l *Log) Verify(ctx context.Context, found func(*Corruption)) error {
	l.mu.Lock()
	segments := slices.Clone(l.mu.segments)
	generation := l.mu.generation
	l.mu.Unlock()
	intact := true
	for i, s := range segments {
		err := l.verifySegment(ctx, s, i == len(segments)-1, func(c *Corruption) {
			if l.Generation() == generation && !s.data.gone() { // otherwise the segment was truncated or deleted meanwhile
				intact = false
				found(c)
			}
		})
		if err != nil && !s.data.gone() {
			return err
		}
	}
	l.maintenance <- struct{}{} // the small files must not be replaced meanwhile
	defer func() { <-l.maintenance }()
	l.mu.Lock()
	snapshots := slices.Clone(l.mu.snapshots)
	l.mu.Unlock()
	check := func(name string, decode func([]byte) error) error {
		b, err := l.readFile(name)
		if err != nil || b == nil || name == l.epochsPath() && l.neverWritten(b) {
			return err
		}
		if err := decode(b); err != nil {
			found(&Corruption{File: name, Offset: kafka.NoOffset, Reason: err.Error()})
		}
		return nil
	}
	errs := []error{
		check(l.epochsPath(), func(b []byte) error { _, _, err := decodeEpochs(b); return err }),
		check(l.cleanerPath(), func(b []byte) error { _, _, err := decodeCleaner(b); return err }),
		check(l.damagePath(), func(b []byte) error { _, _, err := decodeDamage(b); return err }),
	}
	for _, o := range snapshots {
		errs = append(errs, check(l.snapshotPath(o), func(b []byte) error { _, _, err := decodeProducers(b, o); return err }))
	}
	for _, s := range segments {
		errs = append(errs, check(s.abortedPath(), func(b []byte) error { _, err := decodeAborted(b, s.base); return err }))
	}
	if l.o.ReadOnly && intact { // the files of a log in use lag behind its batches
		errs = append(errs, l.verifyDerived(found))
	}
	for _, c := range l.derivedFaults() {
		found(c)
	}
	return errors.Join(errs...)
}

// verifyDerived reports the gaps that nothing explains, and the files that disagree with the
// batches.
func (l *Log) verifyDerived(found func(*Corruption)) error {
	l.mu.Lock()
	state, end := producers{end: l.mu.logStart}, l.mu.end
	dense := l.mu.config.Gaps == GapsAreHoles && !l.mu.cleaner.gaps
	l.mu.Unlock()
	var aborted []AbortedTransaction
	sound := true
	reach := func(offset kafka.Offset) {
		if dense && sound && offset > state.end {
			found(l.holeError(offsets{state.end, offset}, neverCompacted))
		}
	}
	err := l.walk(state.end, end, walker{
		batch: func(b record.Batch, m *marker) {
			reach(b.BaseOffset())
			if a := state.apply(b, m, 0); a != nil {
				aborted = append(aborted, *a)
			}
		},
		damage: func(*segment, Damage) { sound = false },
	})
	if err != nil && corruptionOf(err) == nil {
		return err
	}
	if !sound || err != nil {
		return nil
	}
	reach(end)
	return l.verifyAborted(aborted)
}

func (l *Log) derivedFaults() []*Corruption {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.mu.faults)
}

// verifyAborted checks that the files of the transaction indexes have the given transactions.
func (l *Log) verifyAborted(aborted []AbortedTransaction) error {
	for _, s := range l.allSegments() {
		b, err := l.readFile(s.abortedPath())
		if err != nil {
			return err
		}
		stored, broken := decodeAborted(b, s.base)
		for ; len(aborted) > 0 && aborted[0].LastOffset < s.end; aborted = aborted[1:] {
			if _, there := slices.BinarySearchFunc(stored, aborted[0], byMarker); !there && (b == nil || broken == nil) {
				l.derivedFault(s.abortedPath(), fmt.Sprintf("the file is missing, or lacks the transaction that was aborted at offset %d", aborted[0].LastOffset))
			}
		}
	}
	return nil
}

// verifySegment checks one segment: indexed intervals first, then the remaining batches.
func (l *Log) verifySegment(ctx context.Context, s *segment, active bool, found func(*Corruption)) error {
	file, err := s.data.acquire()
	if err != nil {
		return err
	}
	defer s.data.release()
	_ = file.DropCache(0, 0) // check the disk, not the memory
	l.mu.Lock()
	size, torn := s.size, s.tornBytes
	l.mu.Unlock()
	if torn > 0 {
		found(&Corruption{File: s.data.path, Position: size, Offset: s.end, Reason: fmt.Sprintf("%d bytes after the last valid batch", torn)})
	}
	if have, err := file.Size(); err != nil {
		return err
	} else if have < size {
		found(&Corruption{File: s.data.path, Position: have, Offset: kafka.NoOffset, Reason: fmt.Sprintf("file has %d bytes, want %d", have, size)})
		return nil
	}
	position, offset, err := l.verifyIntervals(ctx, s, file, found)
	if err != nil {
		return err
	}
	r := batchReader{scanner: newScanner(s.data.path, file, position, size, offset)}
	defer r.close()
	var fault *Corruption
	for {
		b, at, err := r.nextWhole()
		if errors.As(err, &fault) {
			found(fault)
			return nil
		}
		if err != nil || ctx.Err() != nil {
			return errors.Join(err, ctx.Err())
		}
		if b == nil {
			break
		}
		if !b.VerifyCRC() {
			found(&Corruption{File: s.data.path, Position: at, Offset: b.BaseOffset(), Reason: "CRC mismatch in a batch"})
		}
	}
	if !active && r.expect > s.end {
		found(&Corruption{
			File: s.data.path, Position: size, Offset: r.expect,
			Reason: fmt.Sprintf("segment ends at offset %d, but the next one begins at %d", r.expect, s.end),
		})
	}
	return nil
}

// verifyIntervals checks the indexed part of a segment, and returns its end.
func (l *Log) verifyIntervals(ctx context.Context, s *segment, file vfs.File, found func(*Corruption)) (int64, kafka.Offset, error) {
	position, offset := int64(0), s.base
	var fault *Corruption
	buf := make([]byte, 0, 64<<10)
	if err := l.load(s); errors.As(err, &fault) {
		found(fault)
		return 0, s.base, nil
	} else if err != nil {
		return 0, 0, err
	}
	for i := 0; ; i++ {
		if err := ctx.Err(); err != nil {
			return 0, 0, err
		}
		e, ok, err := l.entryAt(s, i)
		if errors.As(err, &fault) {
			found(fault) // the index is unusable, so the caller checks the batches instead
			return position, offset, nil
		}
		if err != nil {
			return 0, 0, err
		}
		if !ok {
			return position, offset, nil
		}
		if int64(e.position) != position {
			found(&Corruption{File: s.indexFile.path, Position: indexHeaderSize + int64(i)*indexEntrySize, Offset: offset,
				Reason: fmt.Sprintf("entry %d begins at byte %d, but the previous one ends at %d", i, e.position, position)})
			return position, offset, nil
		}
		next, err := l.verifyInterval(s, file, &e, buf)
		position = e.end()
		switch {
		case errors.As(err, &fault):
			found(fault)
			if after, ok, err := l.entryAt(s, i+1); err == nil && ok {
				offset = s.base + kafka.Offset(after.base)
			}
		case err != nil:
			return 0, 0, err
		default:
			offset = next
		}
	}
}

// entryAt returns an index entry from the file or from memory.
func (l *Log) entryAt(s *segment, i int) (entry, bool, error) {
	l.mu.Lock()
	if n := i - s.index.written; n >= 0 {
		var e entry
		ok := n < len(s.index.tail)
		if ok {
			e = s.index.tail[n]
		}
		l.mu.Unlock()
		return e, ok, nil
	}
	l.mu.Unlock()
	file, err := s.indexFile.acquire()
	if err != nil {
		return entry{}, false, err
	}
	defer s.indexFile.release()
	e, err := readEntry(s, file, i, make([]byte, indexEntrySize))
	return e, true, err
}

// The checksum of an index interval does not say which of its batches has changed. The batches
// around the damage can be proven intact one by one: a valid CRC, the expected offset and the
// leader epoch from the history together cover all bytes of a batch.

// prove returns the size of the provably intact batches at the start of b, and the offset after
// them. bad reports that the next batch is damaged. At a gap in the offsets, prove stops with bad
// unset, and the result proves nothing: the base offset of an earlier batch may be the damaged
// value.
func (l *Log) prove(b []byte, expect kafka.Offset) (size int64, next kafka.Offset, bad bool) {
	for len(b) > 0 {
		batch, rest, err := record.Next(b)
		switch {
		case err != nil || batch.Magic() != 2 || !batch.VerifyCRC() || batch.BaseOffset() < expect:
			return size, expect, true
		case batch.BaseOffset() > expect:
			return size, expect, false
		case batch.LeaderEpoch() != l.EpochForOffset(expect):
			return size, expect, true
		}
		size, expect, b = size+int64(len(batch)), batch.NextOffset(), rest
	}
	return size, expect, false
}

// damageWithin returns the damaged part of an index interval that does not match its checksum, and
// ends at offset end.
func (l *Log) damageWithin(s *segment, file vfs.File, e *entry, end kafka.Offset) (from, to place) {
	from, to = place{s, int64(e.position), s.base + kafka.Offset(e.base)}, place{s, e.end(), end}
	// A checksum of 0 means that recovery has marked the whole interval as damaged.
	if e.length > scrubChunk || e.crc == 0 {
		return from, to
	}
	b, unreadable := readPages(file, from.position, to.position)
	size, next, bad := l.prove(b[:unreadable.from], from.offset)
	if blocked := unreadable.to > 0 && size == unreadable.from; !bad && !blocked {
		return from, to
	}
	from = place{s, from.position + size, next}
	// The length in the damaged batch may be wrong, so try each position.
	for at := max(size+record.HeaderSize, unreadable.to); at+record.HeaderSize <= int64(len(b)); at++ {
		first := record.Batch(b[at:]).BaseOffset()
		if first <= from.offset || first >= end {
			continue
		}
		if size, next, _ := l.prove(b[at:], first); at+size == int64(len(b)) && next == end {
			return from, place{s, int64(e.position) + at, first}
		}
	}
	return from, to
}

// readPages reads a part of a file page by page. unreadable covers the bytes of the result that
// could not be read; it is {len(b), 0} if there are none.
func readPages(file vfs.File, from, to int64) (b []byte, unreadable span) {
	b, unreadable = make([]byte, to-from), span{from: to - from}
	for at := from; at < to; {
		next := min(at-at%pageSize+pageSize, to)
		if readFull(file, file.Name(), b[at-from:next-from], at) != nil {
			unreadable = span{min(unreadable.from, at-from), next - from}
		}
		at = next
	}
	return b, unreadable
}

// intactBelow reports whether the bytes from the start of an index interval up to a batch in it are
// intact.
func (l *Log) intactBelow(s *segment, file vfs.File, start, end int64) (bool, error) {
	e, err := l.entryFrom(s, start)
	if err != nil {
		return false, err
	}
	if _, err = l.verifyInterval(s, file, &e, nil); corruptionOf(err) != nil {
		damage, _ := l.damageWithin(s, file, &e, kafka.NoOffset)
		return damage.position >= end, nil
	}
	return err == nil, err
}

// endsBeforeDamage reports whether the wanted bytes end in an index interval before its known
// damage, and the batches up to there are proven intact.
func (v *verification) endsBeforeDamage(e *entry) bool {
	v.l.mu.Lock()
	i := slices.IndexFunc(v.s.damaged, func(d Damage) bool { return v.wanted.to <= d.Position && d.Position < e.end() })
	var d Damage
	if i >= 0 {
		d = v.s.damaged[i]
	}
	v.l.mu.Unlock()
	return i >= 0 && v.proves(span{int64(e.position), d.Position}, v.s.base+kafka.Offset(e.base))
}

// beginsAfterDamage reports whether the wanted bytes begin in an index interval after its known
// damage, and the batches from there on are proven intact.
func (v *verification) beginsAfterDamage(e *entry) bool {
	after := v.l.pastDamage(v.s, *e, func(d Damage) bool { return d.Position+d.Length <= v.wanted.from })
	return after.position > e.position && v.proves(span{int64(after.position), e.end()},
		v.s.base+kafka.Offset(after.base))
}

// proves reports whether a part of an index interval consists of intact batches from an offset on.
func (v *verification) proves(part span, first kafka.Offset) bool {
	var all []byte
	for at := part.from; at < part.to; at = part.from + int64(len(all)) {
		b := v.bytesAt(at, part.to)
		if b == nil {
			return false
		}
		all = append(all, b[:min(int64(len(b)), part.to-at)]...)
	}
	size, _, _ := v.l.prove(all, first)
	return size == int64(len(all))
}
