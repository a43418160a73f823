package log

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
)

// Damage is a range of the log whose bytes have changed since they were written, found by a read, a
// scrub or when the log was opened. Reads of the range fail.
type Damage struct {
	File     string
	Position int64 // position of the first damaged byte in the file
	Length   int64
	First    kafka.Offset
	End      kafka.Offset // the offset after the damaged range
	// Differs means that the checksums are valid, but most other replicas have other records.
	Differs bool
	// Mendable means that only the bytes are lost: their checksum and the state that the log
	// derived from them are intact. See [Log.Mend].
	Mendable bool
	Reason   string

	doubt      doubt // see Presumed
	unreadable bool  // a read has failed; see damage_recheck.go
}

// Damaged returns the known damaged ranges, ascending.
func (l *Log) Damaged() []Damage {
	l.mu.Lock()
	defer l.mu.Unlock()
	var all []Damage
	for _, s := range l.mu.segments {
		all = append(all, s.damaged...)
	}
	return all
}

// addDamage adds a damaged range and reports whether it is new. It ignores the range if the log was
// truncated since the given generation, or the segment has left the log.
func (l *Log) addDamage(s *segment, generation uint64, d Damage) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.generation != generation || l.mu.closed || !slices.Contains(l.mu.segments, s) {
		return false
	}
	if d.First > d.End { // the offsets come from the index of another copy of the segment
		d.Position, d.Length = 0, s.size
		d.First, d.End = s.base, s.end
		d.Mendable = false
	}
	for _, known := range s.damaged {
		if known.Position <= d.Position && known.Position+known.Length >= d.Position+d.Length &&
			(d.Length > 0 || known.First <= d.First && known.End >= d.End) {
			return false
		}
	}
	// Drop the known ranges that the new range contains.
	s.damaged = slices.DeleteFunc(slices.Clone(s.damaged), func(known Damage) bool {
		return known.Position >= d.Position && known.Position < d.Position+d.Length || known.Length <= 0 && known.First >= d.First && known.End <= d.End
	})
	i, _ := slices.BinarySearchFunc(s.damaged, d.Position, func(k Damage, at int64) int { return int(k.Position - at) })
	s.damaged = slices.Insert(s.damaged, i, d)
	// The whole segment is damaged. Treat it like one whose file is missing, which is truncated or
	// deleted without reading its index.
	if d.First <= s.base && d.End >= s.end {
		s.loaded = true
	}
	return true
}

// closeDamaged ends the current index interval if it is damaged. Later appends then go into a new
// interval, whose checksum can be verified.
func (l *Log) closeDamaged(s *segment, generation uint64, d Damage) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.generation == generation && s.index.open.start <= d.Position {
		s.closeIntervalLocked()
	}
}

// refuse returns the error for a read that begins in a damaged range. The code is CORRUPT_MESSAGE,
// because on KAFKA_STORAGE_ERROR consumers would look for another leader, and retry forever without
// telling the application.
func (l *Log) refuse(from kafka.Offset) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.mu.segments) == 0 {
		return nil
	}
	i := max(l.segmentIndexLocked(from), 0) // segments before the first one may be missing
	for _, d := range l.mu.segments[i].damaged {
		if d.First <= from && from < d.End {
			return l.damagedError(from, d)
		}
	}
	return nil
}

// refuseGap returns an error if a damaged range begins in [from, to). A read must not skip such a
// range as if compaction had left a gap there.
func (l *Log) refuseGap(from, to kafka.Offset) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range l.mu.segments[max(l.segmentIndexLocked(from), 0):] {
		if s.base >= to {
			break
		}
		for _, d := range s.damaged {
			if from <= d.First && d.First < to {
				return l.damagedError(d.First, d)
			}
		}
	}
	return nil
}

// unindexedLocked reports whether the whole segment is damaged and has no index entries.
func (s *segment) unindexedLocked() bool {
	return s.loaded && len(s.damaged) > 0 && s.index.written+len(s.index.tail) == 0 && s.index.open.length == 0
}

func (l *Log) damagedError(from kafka.Offset, d Damage) error {
	return kafka.ErrCorruptMessage.With("offset %d of %s lies in a damaged range, offsets %d to %d (%s, bytes %d to %d: %s); "+
		"restore the file from a backup, or continue at offset %d", from, l.o.Name,
		d.First, d.End-1, d.File, d.Position, d.Position+d.Length-1, d.Reason, d.End)
}

// soundEndLocked returns the start of the first damaged range at or after start, or else the end of
// the segment.
func soundEndLocked(start place) place {
	for _, d := range start.s.damaged {
		if d.Position >= start.position {
			return place{start.s, d.Position, d.First}
		}
	}
	return place{start.s, start.s.size, start.s.end}
}

// readError converts the error of a read that found damaged bytes.
func (l *Log) readError(err error) error {
	if missing, ok := errors.AsType[*fs.PathError](err); ok && notExist(missing) {
		return l.vanished(err, missing)
	}
	if corruptionOf(err) != nil {
		return fmt.Errorf("%w (%w)", kafka.ErrCorruptMessage.With("%s is damaged on this replica", l.o.Name), err)
	}
	return err
}

// cutDamageLocked forgets the damaged ranges that a truncation to this position has removed.
func (s *segment) cutDamageLocked(position int64, end kafka.Offset) {
	var kept []Damage
	for _, d := range s.damaged {
		if d.Position >= position {
			break
		}
		d.Length, d.End = min(d.Length, position-d.Position), min(d.End, end)
		d.Mendable = false // the last interval's new checksum may be computed from the damaged bytes
		kept = append(kept, d)
	}
	s.damaged = kept
}

// A log also opens if bytes below the checkpoint are damaged. The bytes become a damaged range,
// which is not served; the records before and after the range are. The state of producers,
// transactions and epochs that came from the damaged batches is lost, unless a snapshot includes
// it.

// openDamaged opens the active segment although its last index interval is damaged. err describes
// the damage.
func (l *Log) openDamaged(s *segment, file vfs.File, e *entry, position int64, err error) error {
	broken := corruptionOf(err)
	if l.o.Checkpoint == nil || broken == nil {
		return err
	}
	d := Damage{
		File: s.data.path, Position: int64(e.position), Length: int64(e.length),
		First: s.base + kafka.Offset(e.base), End: l.mu.end, Reason: broken.Error(), unreadable: broken.unreadable,
	}
	s.end = d.First + 1
	if e.end() >= position {
		s.end = l.mu.end
		from, to := l.damageWithin(s, file, e, s.end)
		d.Position = from.position
		d.Length = to.position - from.position
		d.First = from.offset
		d.End = to.offset
	}
	s.damaged = append(s.damaged, d)
	return nil
}

// endDamage sets the end of the last damaged range, once the next batch is known.
func (s *segment) endDamage(next kafka.Offset) {
	if n := len(s.damaged); n > 0 && s.damaged[n-1].Position+s.damaged[n-1].Length == s.size && next > s.damaged[n-1].First {
		s.damaged[n-1].End = next
	}
}

// damagedRest marks the range from the last valid batch to the checkpoint as damaged. Its index
// entry has an invalid checksum, so that the damage is detected after the next start, too.
func (l *Log) damagedRest(s *segment, position int64, err error) error {
	broken := corruptionOf(err)
	if l.o.Checkpoint == nil || broken == nil || notExist(err) {
		return err
	}
	d := Damage{File: s.data.path, Position: s.size, Length: position - s.size, First: s.end, End: l.mu.end, Reason: broken.Error()}
	d.unreadable = broken.unreadable
	if d.Length <= 0 || d.First >= d.End {
		return err
	}
	s.closeIntervalLocked()
	s.index.open = interval{start: d.Position, length: d.Length, base: d.First}
	s.closeIntervalLocked()
	s.size, s.end, s.reach = position, d.End, 0
	s.damaged = append(s.damaged, d)
	return nil
}

// ReplayDamaged marks the offsets in [first, end) as damaged during recovery. It is for an append
// that the WAL stores by reference, and whose bytes in the segment have changed since they were
// synced, or cannot be read. Replay continues after the range. ErrNotAtEnd is returned as by
// Replay.
func (l *Log) ReplayDamaged(
	base kafka.Offset, position, length int64, first, end kafka.Offset, cause error,
) (Damage, error) {
	first = max(first, base) // a compacted range may begin its segment after a gap
	if err := l.moveTo(base, position, first); err != nil {
		return Damage{}, err
	}
	s := l.active()
	if err := l.reach(s, position+length); err != nil {
		return Damage{}, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	d := Damage{File: s.data.path, Position: position, Length: length, First: first, End: end, Reason: cause.Error()}
	d.unreadable = unreadable(cause)
	if s.size == 0 {
		s.rollTimestamp, s.rollKnown = record.NoTimestamp, true
	}
	s.closeIntervalLocked()
	s.index.open = interval{start: position, length: length, base: first} // without a checksum; see provesIntact
	s.closeIntervalLocked()
	s.size, s.end, s.reach = position+length, end, 0
	s.damaged = append(slices.Clone(s.damaged), d)
	l.mu.end, l.mu.producers.end = end, end
	return d, nil
}

// ReplayGap marks the offsets from the log's end up to first as damaged, because the WAL has lost
// their appends. Replay can then continue with the append of first, at position in segment base.
func (l *Log) ReplayGap(base kafka.Offset, position int64, first kafka.Offset) error {
	lost := errors.New("the write-ahead log has lost these records")
	if first <= l.LogEnd() {
		return nil
	}
	last, size := l.replayPlace()
	if base > l.LogEnd() { // the size of the lost batches is unknown
		if _, err := l.ReplayDamaged(last, size, record.HeaderSize, l.LogEnd(), base, lost); err != nil {
			return err
		}
	}
	if base != last {
		size = 0
	}
	if first <= l.LogEnd() || position <= size {
		return nil
	}
	_, err := l.ReplayDamaged(base, size, position-size, l.LogEnd(), first, lost)
	return err
}

// reach extends the file of a segment to a size, so that later writes land at their original
// positions.
func (l *Log) reach(s *segment, size int64) error {
	file, err := s.data.acquire()
	if err != nil {
		return err
	}
	defer s.data.releaseDirty()
	have, err := file.Size()
	if err != nil || have >= size {
		return err
	}
	return file.Truncate(size)
}

// The file "damage" (format-damage.md) has the known damaged ranges, so that a
// replica with missing records does not count as complete after a restart. Opening a log checks the
// ranges again, because the files may have been restored.
const (
	damageName  = "damage"
	damageFixed = 32
	damageRange = 8 + 8 + 8 + 8 + 8 + 4 + 2
	reasonMax   = 1 << 10 // size limit of a stored reason, in bytes
)

var damageFormat = vfs.Format{Magic: "chronDMG", Version: 1, HeaderSize: damageFixed, Order: binary.BigEndian}

// damageIn is damage with the base offset of its segment.
type damageIn struct {
	base kafka.Offset
	Damage
}

func encodeDamage(all []damageIn, generation uint64) []byte {
	be := binary.BigEndian
	b := damageFormat.Begin(len(all) * damageRange)
	b = append(b, 0, 0, 0, 0, 0, 0)
	b = be.AppendUint64(b, generation)
	b = be.AppendUint64(b, uint64(len(all)))
	for _, d := range all {
		flags := uint32(d.doubt)
		if d.Differs {
			flags |= 1
		}
		if d.unreadable {
			flags |= unreadableFlag
		}
		for _, n := range []int64{int64(d.base), d.Position, d.Length, int64(d.First), int64(d.End)} {
			b = be.AppendUint64(b, uint64(n))
		}
		reason := d.Reason[:min(len(d.Reason), reasonMax)]
		b = be.AppendUint32(b, flags)
		b = append(be.AppendUint16(b, uint16(len(reason))), reason...)
	}
	return damageFormat.Seal(b)
}

func decodeDamage(b []byte) (all []damageIn, generation uint64, err error) {
	c, err := damageFormat.Open(b)
	if err != nil {
		return nil, 0, err
	}
	c.Skip(6)
	generation = c.Uint64()
	for range c.Count(c.Uint64(), damageRange) {
		d := damageIn{c.Offset(), Damage{Position: c.Int64(), Length: c.Int64(), First: c.Offset(), End: c.Offset()}}
		flags := c.Uint32()
		d.Reason = string(c.Bytes(int(c.Uint16())))
		d.Differs = flags&1 != 0
		d.doubt = storedDoubt(flags, d.Reason)
		d.unreadable = storedUnreadable(flags, d.Reason)
		all = append(all, d)
	}
	if c.Done() != nil {
		return nil, 0, errors.New("the number of damaged ranges does not match the size of the file")
	}
	return all, generation, nil
}

func (l *Log) damagePath() string { return path.Join(l.o.Dir, damageName) }

// openDamage loads the saved damaged ranges and keeps those that are still damaged.
func (l *Log) openDamage(names []string) error {
	if l.o.Checkpoint == nil || l.o.ReadOnly || !slices.Contains(names, damageName) {
		return nil
	}
	b, err := l.readFile(l.damagePath())
	if err != nil {
		return err
	}
	l.mu.damageFile = b
	all, generation, err := decodeDamage(b)
	if err != nil {
		l.o.Logger.Warn("ignoring the list of damaged ranges; the scrub finds them again", "partition", l.o.Name, "file", l.damagePath(), "reason", err)
		return nil
	}
	if generation != l.mu.generation {
		return nil // the log was truncated since the file was written
	}
	for _, d := range all {
		i := slices.IndexFunc(l.mu.segments, func(s *segment) bool { return s.base == d.base })
		if i < 0 || d.End <= l.mu.logStart || d.First >= l.mu.end { // the file may be from before the last truncation
			continue
		}
		s := l.mu.segments[i]
		d.End, d.Length = min(d.End, s.end), min(d.Length, s.size-d.Position)
		if d.First >= d.End || d.Length < 0 || d.Length == 0 && (s.size > 0 || len(s.damaged) == 0) {
			continue // Open has looked for missing files itself
		}
		if d.Presumed() && d.First == s.damaged[0].First && d.End == s.damaged[0].End {
			s.damaged[0].Reason = d.Reason // the hole's own mark proves no loss
			s.damaged[0].doubt = d.doubt
		}
		if !d.Differs && s.size > 0 {
			err := l.checkIn(s, d.First, d.End)
			if err != nil && corruptionOf(err) == nil {
				return err
			}
			if err == nil {
				l.noteIntact(s, d.Damage)
				continue
			}
		}
		d.File = s.data.path
		l.addDamage(s, generation, d.Damage)
	}
	return nil
}

// writeDamage makes the known damage durable if it differs from the file. The caller holds
// l.maintenance.
func (l *Log) writeDamage() error {
	l.mu.Lock()
	var all []damageIn
	for _, s := range l.mu.segments {
		for _, d := range s.damaged {
			all = append(all, damageIn{s.base, d})
		}
	}
	written, generation, made := l.mu.damageFile, l.mu.generation, l.mu.dirMade
	l.mu.Unlock()
	if !made || len(all) == 0 && written == nil {
		return nil
	}
	var content []byte
	if len(all) > 0 {
		content = encodeDamage(all, generation)
	}
	if bytes.Equal(content, written) {
		return nil
	}
	var err error
	switch {
	case content == nil:
		err = removeFile(l.o.FS, l.damagePath())
	case written == nil:
		err = errors.Join(l.syncFirstEpoch(), l.replaceFile(l.damagePath(), content))
	default:
		err = l.replaceFile(l.damagePath(), content)
	}
	if err != nil {
		return fmt.Errorf("write the damaged ranges of %s: %w", l.o.Name, err)
	}
	l.mu.Lock()
	l.mu.damageFile = content
	l.mu.Unlock()
	return nil
}

// saveDamage is like writeDamage, for damage that was found without a change of the log. If the
// write fails, the next sync repeats it.
func (l *Log) saveDamage() {
	l.maintenance <- struct{}{}
	defer func() { <-l.maintenance }()
	l.writeDamageOrWarn()
}

// saveDamageIfIdle is like saveDamage, for a read, which must not wait for a sync or a truncation.
func (l *Log) saveDamageIfIdle() {
	select {
	case l.maintenance <- struct{}{}:
		defer func() { <-l.maintenance }()
		l.writeDamageOrWarn()
	default: // another operation holds l.maintenance; the next sync saves the damage
	}
}

func (l *Log) writeDamageOrWarn() {
	if l.usable(false) != nil {
		return
	}
	if err := l.writeDamage(); err != nil {
		l.o.Logger.Warn("cannot save the damaged ranges; retrying with the next sync", "partition", l.o.Name, "error", err)
	}
}
