package log

import (
	"encoding/binary"
	"errors"
	"fmt"
	"path"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/base/vfs"
	"chronik/internal/base/wall"
)

// CleanLimits bounds the part of a log that may be compacted.
type CleanLimits struct {
	// Committed is the high watermark. Nothing at or above it, or above the last stable offset, is
	// compacted.
	Committed kafka.Offset
	// Durable is the log's state in the last durable checkpoint. Recovery replays nothing below it,
	// so only segments below it may be rewritten.
	Durable Checkpoint
	Now     int64 // the time by which ages are measured, in milliseconds since 1970
	MinLag  int64 // min.compaction.lag.ms
	MaxLag  int64 // max.compaction.lag.ms; math.MaxInt64 for no limit
}

// Cleanable describes the next compaction.
type Cleanable struct {
	From       kafka.Offset // first offset that was never compacted
	To         kafka.Offset // end of the segments that may be compacted now
	DirtyBytes int64        // size of the segments between From and To
	TotalBytes int64        // size of all segments below To
	// Overdue is the time by which the oldest uncompacted record exceeds MaxLag, in milliseconds,
	// or 0.
	Overdue int64
	// Waiting is the size of the dirty segments that can be compacted only after the next
	// checkpoint.
	Waiting int64
	// Expired says that a tombstone has outlived its delete horizon by MaxLag. Its key is data too,
	// so the log is compacted even if nothing is dirty.
	Expired bool

	segments   []*segment // all segments below To
	ends       []kafka.Offset
	generation uint64
	logEnd     kafka.Offset
}

// Ratio returns the share of the log that was never compacted, for comparison with
// min.cleanable.dirty.ratio.
func (c *Cleanable) Ratio() float64 { return ratio(c.DirtyBytes, c.TotalBytes) }

// RatioAhead returns Ratio including the segments that wait for a checkpoint (Waiting).
func (c *Cleanable) RatioAhead() float64 {
	return ratio(c.DirtyBytes+c.Waiting, c.TotalBytes+c.Waiting)
}

func ratio(dirty, total int64) float64 {
	if total == 0 {
		return 0
	}
	return float64(dirty) / float64(total)
}

// Cleanable returns the range that may be compacted: the sealed segments that are completely below
// both the last stable offset and limits.Durable. The range ends at the first segment with a record
// younger than min.compaction.lag.ms.
func (l *Log) Cleanable(limits *CleanLimits) (Cleanable, error) {
	l.mu.Lock()
	if err := l.usableLocked(false); err != nil {
		l.mu.Unlock()
		return Cleanable{}, err
	}
	segments := slices.Clone(l.mu.segments)
	c := Cleanable{From: max(l.mu.cleaner.firstDirty, l.mu.logStart), generation: l.mu.generation, logEnd: l.mu.end}
	limit := limits.Committed
	expiry := l.mu.cleaner.expiry
	left := min(limits.Durable.Segment, l.mu.synced.Segment) // no synced state refers to a segment below it
	if first := l.mu.producers.firstUnstable(); first != kafka.NoOffset {
		limit = min(limit, first)
	}
	l.mu.Unlock()
	c.To = c.From
	for i, s := range segments {
		l.mu.Lock()
		size, end := s.size, s.end
		l.mu.Unlock()
		if i == len(segments)-1 || end > limit {
			break
		}
		dirty := end > c.From
		if dirty {
			young, err := l.within(s, limits)
			if err != nil {
				return c, err
			}
			if young {
				break
			}
			if err := l.age(s, limits, &c); err != nil {
				return c, err
			}
		}
		// A checkpoint that ends exactly where the segment does may refer to a position in it,
		// rather than to the start of the next one. Unless it is overdue, such a segment waits for
		// more records.
		durable := end < limits.Durable.EndOffset || end <= left && (c.Overdue > 0 || !dirty)
		if c.generation != limits.Durable.Generation || !durable {
			if dirty && (end < c.logEnd || c.Overdue > 0) {
				c.Waiting += size
			}
			continue
		}
		c.segments, c.ends = append(c.segments, s), append(c.ends, end)
		c.TotalBytes += size
		if dirty {
			c.To = end
			c.DirtyBytes += size
		}
	}
	complete := len(c.ends) > 0 && c.ends[len(c.ends)-1] >= c.From
	c.Expired = complete && expiry > 0 && expiry <= limits.Now-limits.MaxLag
	return c, nil
}

// ActiveOverdue reports whether the active segment has had records for longer than limits.MaxLag,
// so that it must be closed for compaction although no append does that.
//
// The first batch's timestamp counts too, so that the lag does not start over on a new replica. But
// the segment always stays open for an eighth of the lag. Otherwise a backfill with old timestamps
// would cause a roll and a compaction each time the cleaner looks.
func (l *Log) ActiveOverdue(limits *CleanLimits) (bool, error) {
	s := l.active()
	if s == nil || limits.MaxLag > limits.Now || s.sizeOf(l) == 0 {
		return false, nil
	}
	arrived, err := l.arrival(s)
	if err != nil || limits.Now-arrived <= limits.MaxLag/8 {
		return false, err
	}
	var c Cleanable
	err = l.age(s, limits, &c)
	return c.Overdue > 0, err
}

// arrival returns when the first batch of a segment was written, in milliseconds. Its timestamp is
// a producer's word: it may be missing, in the future, or years old in a backfill. But it is the
// best guess for a segment from an earlier process, unless the file is older.
func (l *Log) arrival(s *segment) (int64, error) {
	l.mu.Lock()
	arrived := s.arrivedMillis
	l.mu.Unlock()
	if arrived != 0 {
		return arrived, nil
	}
	if err := l.loadRollTimestamp(s); err != nil {
		return 0, err
	}
	arrived = l.LastWritten(s.base).Add(wall.Behind(l.o.Clock)).UnixMilli()
	l.mu.Lock()
	defer l.mu.Unlock()
	if s.rollTimestamp > 0 {
		arrived = min(arrived, s.rollTimestamp)
	}
	s.arrivedMillis = arrived
	return arrived, nil
}

// within reports whether a segment has a record that is too young to be compacted.
func (l *Log) within(s *segment, limits *CleanLimits) (bool, error) {
	if limits.MinLag <= 0 {
		return false, nil
	}
	if err := l.load(s); err != nil {
		return false, err
	}
	return l.lastTime(s) > limits.Now-limits.MinLag, nil
}

// age raises c.Overdue to the time by which the segment's first batch exceeds limits.MaxLag.
func (l *Log) age(s *segment, limits *CleanLimits, c *Cleanable) error {
	if limits.MaxLag > limits.Now { // no record can be that old
		return nil
	}
	since, err := l.arrival(s)
	if err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if s.rollTimestamp > 0 {
		since = min(since, s.rollTimestamp)
	}
	c.Overdue = max(c.Overdue, limits.Now-limits.MaxLag-since)
	return nil
}

// errDamaged ends a compaction, because damaged records must not be rewritten as valid ones.
var errDamaged = errors.New("segment has damaged bytes")

// checkSound returns an error if a segment is known to be damaged.
func (l *Log) checkSound(segments []*segment) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range segments {
		for _, d := range s.damaged {
			return fmt.Errorf("compact %s: %w: %s", l.o.Name, errDamaged, d.Reason)
		}
	}
	return nil
}

// The cleaner's state (format-cleaner.md) records how far a log was compacted. If
// the state is lost, the log counts as never compacted, which only costs a pass over the whole log.
const (
	cleanerName = "cleaner"
	cleanerSize = 40
	expiryMax   = 1<<48 - 1 // the file has 6 bytes for cleanerState.expiry
)

var (
	cleanerFormat = vfs.Format{Magic: "chronCLN", Version: 1, HeaderSize: cleanerSize, Order: binary.BigEndian}
	// cleanerFormat2 adds cleanerState.everBelow.
	cleanerFormat2 = vfs.Format{Magic: "chronCLN", Version: 2, HeaderSize: cleanerSize + 8, Order: binary.BigEndian}
)

// cleanerState is guarded by Log.mu.
type cleanerState struct {
	// firstDirty is the offset below which no key has two records. It must never be too high: a
	// tombstone may be removed only if no older record of its key is left.
	firstDirty kafka.Offset
	// deletesBelow is the offset after the last tombstone or transaction marker that compaction has
	// removed. See [Log.DeletesRemovedBelow].
	deletesBelow kafka.Offset
	// begunBelow is the end offset of the last compaction that has replaced a segment, whether or
	// not that compaction has finished. It is not stored in the file.
	begunBelow kafka.Offset
	// everBelow is the end of the last range that a compaction has rewritten, in this log or in one
	// that it was copied from. It stays 0 below compat.CompactionHistory.
	everBelow kafka.Offset
	// rememberedBelow is the same for what this process has seen, at any level. writeCleaner moves
	// it to everBelow once the level allows that. A log may be opened before the level is known.
	rememberedBelow kafka.Offset
	// expiry is the earliest delete horizon of a tombstone below firstDirty, in milliseconds since
	// 1970; 0 if none is known.
	expiry int64
	// gaps says that the log was compacted, or has received gaps. The file's presence records that.
	gaps  bool
	dirty bool // the state differs from the file, and must be written
}

func (c *cleanerState) allowGaps() {
	c.dirty = c.dirty || !c.gaps
	c.gaps = true
}

func (c *cleanerState) noteCompacted(below kafka.Offset) {
	if below > c.everBelow {
		c.everBelow, c.dirty = below, true
	}
}

func (c *cleanerState) remember(below kafka.Offset) {
	c.rememberedBelow = max(c.rememberedBelow, below)
}

func (c cleanerState) encode(generation uint64) []byte {
	be, format := binary.BigEndian, &cleanerFormat
	if c.everBelow > 0 {
		format = &cleanerFormat2
	}
	b := format.Begin(0)
	b = be.AppendUint16(b, uint16(c.expiry>>32))
	b = be.AppendUint32(b, uint32(c.expiry))
	b = be.AppendUint64(b, generation)
	b = be.AppendUint64(b, uint64(c.firstDirty))
	b = be.AppendUint64(b, uint64(c.deletesBelow))
	if c.everBelow > 0 {
		b = be.AppendUint64(b, uint64(c.everBelow))
	}
	return format.Seal(b)
}

func decodeCleaner(b []byte) (s cleanerState, generation uint64, err error) {
	format := &cleanerFormat
	if len(b) > cleanerFormat2.HeaderSize {
		format = &cleanerFormat2
	}
	c, err := format.Open(b)
	if err != nil {
		return s, 0, err
	}
	s.expiry = int64(c.Uint16())<<32 | int64(c.Uint32())
	generation, s.firstDirty, s.deletesBelow = c.Uint64(), c.Offset(), c.Offset()
	if format == &cleanerFormat2 {
		s.everBelow = c.Offset()
	}
	if c.Done() != nil || s.firstDirty < 0 || s.deletesBelow < 0 || s.everBelow < 0 {
		return cleanerState{}, 0, fmt.Errorf("the file (%d bytes) has an invalid field or the wrong size", len(b))
	}
	return s, generation, nil
}

func (l *Log) cleanerPath() string { return path.Join(l.o.Dir, cleanerName) }

// openCleaner reads the cleaner's state. If the file is from another generation, the log may have
// been truncated since, and firstDirty is reset. deletesBelow stays valid, because compaction
// removes nothing that a truncation could reach.
func (l *Log) openCleaner() error {
	if !l.mu.dirMade {
		return nil
	}
	b, err := l.readFile(l.cleanerPath())
	known := l.mu.cleaner // from the list of segments
	if err != nil || b == nil && !known.gaps {
		return err
	}
	c, generation, err := decodeCleaner(b)
	if b == nil && known.dirty { // explainGaps has just allowed the gaps
		c = known
	} else if err != nil {
		if b == nil {
			l.derivedFault(l.cleanerPath(), "file missing")
		}
		l.mu.unsaved = true
		l.o.Logger.Warn("damaged compaction state; the log counts as never compacted", "partition", l.o.Name, "file", l.cleanerPath(), "reason", err)
		c = cleanerState{deletesBelow: l.mu.end, dirty: true} // assume the worst: all tombstones and markers were removed
	} else if generation != l.mu.generation {
		c.remember(min(c.firstDirty, l.mu.end))
		c.firstDirty, c.dirty = 0, true
	}
	if known.deletesBelow > c.deletesBelow { // the file is an older copy
		c.deletesBelow, c.dirty, l.mu.unsaved = known.deletesBelow, true, true
	}
	c.firstDirty, c.deletesBelow, c.gaps = min(c.firstDirty, l.mu.end), min(c.deletesBelow, l.mu.end), true
	c.everBelow = min(c.everBelow, l.mu.end)
	l.mu.cleaner = c
	return nil
}

// cut updates the cleaner's state after a truncation. It marks the file for rewriting, because the
// file must record the new generation.
func (c *cleanerState) cut(end kafka.Offset) {
	c.dirty = c.dirty || c.firstDirty > 0 || c.deletesBelow > 0 || c.everBelow > 0
	c.everBelow, c.rememberedBelow = min(c.everBelow, end), min(c.rememberedBelow, end)
	c.firstDirty, c.deletesBelow, c.begunBelow = min(c.firstDirty, end), min(c.deletesBelow, end), min(c.begunBelow, end)
}

// writeCleaner makes the state durable if it changed. The caller holds l.maintenance.
func (l *Log) writeCleaner() error {
	if l.o.KeepsHistory != nil && l.o.KeepsHistory() {
		l.mu.Lock()
		l.mu.cleaner.noteCompacted(l.mu.cleaner.rememberedBelow)
		l.mu.Unlock()
	}
	newFormats := l.o.ListsSegments != nil && l.o.ListsSegments()
	return l.replaceIfDirty(l.cleanerPath(), &l.mu.cleaner.dirty, func() []byte {
		state := l.mu.cleaner
		if !newFormats {
			state.expiry = 0
		}
		return state.encode(l.mu.generation)
	})
}

// FirstDirty returns the first offset that was never compacted.
func (l *Log) FirstDirty() kafka.Offset {
	l.mu.Lock()
	defer l.mu.Unlock()
	return max(l.mu.cleaner.firstDirty, l.mu.logStart)
}

// CompactedBelow returns the offset below which compaction may have removed records. Unlike
// FirstDirty, it includes a compaction that is still running.
func (l *Log) CompactedBelow() kafka.Offset {
	l.mu.Lock()
	defer l.mu.Unlock()
	return max(l.mu.cleaner.firstDirty, l.mu.cleaner.deletesBelow, l.mu.cleaner.begunBelow)
}

// EverCompactedBelow returns the offset below which compaction explains missing records, whatever
// the topic's policy is now. Unlike CompactedBelow, it includes a compaction that a crash has
// ended, and those of the logs that this one was copied from.
func (l *Log) EverCompactedBelow() kafka.Offset {
	own := l.CompactedBelow()
	l.mu.Lock()
	defer l.mu.Unlock()
	return max(own, l.mu.cleaner.everBelow, l.mu.cleaner.rememberedBelow)
}
