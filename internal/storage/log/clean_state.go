package log

import (
	"encoding/binary"
	"fmt"
	"path"

	"chronik/internal/base/kafka"
	"chronik/internal/base/vfs"
)

// The cleaner's state (docs/internals/format/cleaner.md) records how far a log was compacted. If
// the state is lost, the log counts as never compacted, which only costs a pass over the whole log.
const (
	cleanerName = "cleaner"
	cleanerSize = 40
)

var cleanerFormat = vfs.Format{Magic: "chronCLN", Version: 1, HeaderSize: cleanerSize, Order: binary.BigEndian}

// cleanerState is guarded by Log.mu.
type cleanerState struct {
	// firstDirty is the offset below which no key has two records. It must never be too high: a
	// tombstone may be removed only if no older record of its key is left.
	firstDirty kafka.Offset
	// deletesBelow is the offset after the last tombstone or transaction marker that compaction has
	// removed. See [Log.DeletesRemovedBelow].
	deletesBelow kafka.Offset
	// begunBelow is the end of the last compaction that has replaced a segment, whether or not it
	// has finished. It is not in the file.
	begunBelow kafka.Offset
	dirty      bool // differs from the file
}

func (c cleanerState) encode(generation uint64) []byte {
	be := binary.BigEndian
	b := cleanerFormat.Begin(0)
	b = append(b, 0, 0, 0, 0, 0, 0)
	b = be.AppendUint64(b, generation)
	b = be.AppendUint64(b, uint64(c.firstDirty))
	b = be.AppendUint64(b, uint64(c.deletesBelow))
	return cleanerFormat.Seal(b)
}

func decodeCleaner(b []byte) (s cleanerState, generation uint64, err error) {
	c, err := cleanerFormat.Open(b)
	if err != nil {
		return s, 0, err
	}
	c.Skip(6)
	generation, s.firstDirty, s.deletesBelow = c.Uint64(), c.Offset(), c.Offset()
	if c.Done() != nil || s.firstDirty < 0 || s.deletesBelow < 0 {
		return cleanerState{}, 0, fmt.Errorf("invalid fields or file size of %d bytes", len(b))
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
	if err != nil || b == nil {
		return err
	}
	c, generation, err := decodeCleaner(b)
	if err != nil {
		l.o.Logger.Warn("damaged compaction state; the log counts as never compacted", "partition", l.o.Name, "file", l.cleanerPath(), "reason", err)
		c = cleanerState{deletesBelow: l.mu.end, dirty: true} // assume that all deletions were removed
	} else if generation != l.mu.generation {
		c.firstDirty, c.dirty = 0, true
	}
	c.firstDirty, c.deletesBelow = min(c.firstDirty, l.mu.end), min(c.deletesBelow, l.mu.end)
	l.mu.cleaner = c
	return nil
}

// cut updates the state after a truncation. It marks the file for rewriting, because the file must
// record the new generation.
func (c *cleanerState) cut(end kafka.Offset) {
	c.dirty = c.dirty || c.firstDirty > 0 || c.deletesBelow > 0
	c.firstDirty, c.deletesBelow, c.begunBelow = min(c.firstDirty, end), min(c.deletesBelow, end), min(c.begunBelow, end)
}

// writeCleaner makes the state durable if it changed. The caller holds the maintenance slot.
func (l *Log) writeCleaner() error {
	return l.replaceIfDirty(l.cleanerPath(), &l.mu.cleaner.dirty, func() []byte { return l.mu.cleaner.encode(l.mu.generation) })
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
