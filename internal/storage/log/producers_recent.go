package log

import (
	"encoding/binary"
	"errors"
	"io/fs"
	"path"

	"chronik/internal/base/kafka"
	"chronik/internal/base/vfs"
)

// A snapshot costs two syncs, so a log gets one only every few dozen megabytes. After a crash,
// opening the log would read all of those. The recent snapshot (format-producer-snapshot.md) closes
// that gap: it is one file, which is overwritten at each checkpoint and never synced.
//
// Nothing relies on it, so it may be torn, outdated or missing. But it must not describe other
// records than the log has. It is therefore written only once a checkpoint covers its offset: from
// then on, the records below can change only in another generation, or by a repair.

const (
	recentName = "recent-producers"
	// recentProducersMax keeps the file below 40 KB, which is little beside a checkpoint's writes.
	recentProducersMax = 256
)

// RecentSnapshot is a producer state that waits for a checkpoint.
type RecentSnapshot struct {
	l                 *Log
	bytes             []byte
	generation, swaps uint64
}

// TakeRecentSnapshot returns the producer state at the log's end; nil if it is too large, or may
// lack the effect of damaged batches.
func (l *Log) TakeRecentSnapshot() *RecentSnapshot {
	if len(l.Damaged()) > 0 {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.mu.producers.byID) > recentProducersMax {
		return nil
	}
	return &RecentSnapshot{l, l.mu.producers.encode(l.mu.end, l.mu.generation), l.mu.generation, l.mu.swaps}
}

// Size returns the size of the file in bytes.
func (r *RecentSnapshot) Size() int64 { return int64(len(r.bytes)) }

// Write replaces the log's recent snapshot, unless the log has changed by more than appends. Call
// it after a checkpoint that began after TakeRecentSnapshot. An error harms only the next start.
func (r *RecentSnapshot) Write() error {
	l := r.l
	l.maintenance <- struct{}{}
	defer func() { <-l.maintenance }()
	l.mu.Lock()
	current := l.usableLocked(false) == nil && l.mu.generation == r.generation && l.mu.swaps == r.swaps
	l.mu.Unlock()
	if !current || len(l.Damaged()) > 0 {
		return nil
	}
	file, err := l.o.FS.OpenReadWrite(l.recentPath())
	if errors.Is(err, fs.ErrNotExist) {
		file, err = l.o.FS.Create(l.recentPath())
	}
	if err != nil {
		return err
	}
	if _, err = file.WriteAt(r.bytes, 0); err == nil {
		err = file.Truncate(r.Size())
	}
	return errors.Join(err, file.Close())
}

func (l *Log) recentPath() string { return path.Join(l.o.Dir, recentName) }

// openRecent returns the state of the recent snapshot if that fits the log and is newer than the
// given state, and otherwise the given state.
func (l *Log) openRecent(state producers) producers {
	b, err := vfs.ReadFile(l.o.FS, l.recentPath())
	if notExist(err) {
		return state
	}
	var recent producers
	var generation uint64
	if err == nil {
		recent, generation, err = decodeProducers(b, snapshotOffset(b))
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	active := l.activeLocked()
	switch {
	case err != nil || !l.o.UsesRecentSnapshot || generation > l.mu.generation:
		l.mu.staleRecent = true
	case generation < l.mu.generation:
	case recent.end > l.mu.end: // the checkpoint is an older copy, so other records may get these offsets
		l.mu.staleRecent = true
	case active != nil && recent.end > max(state.end, active.base): // compaction may have changed earlier segments
		return recent
	}
	return state
}

// snapshotOffset returns the offset in the header of a snapshot, which is not verified yet.
func snapshotOffset(b []byte) kafka.Offset {
	if len(b) < snapshotHeaderSize {
		return kafka.NoOffset
	}
	return kafka.Offset(binary.BigEndian.Uint64(b[snapshotOffsetAt:]))
}

// removeRecent removes the recent snapshot durably. The caller holds l.maintenance.
func (l *Log) removeRecent() error {
	err := l.o.FS.Remove(l.recentPath())
	if notExist(err) {
		return nil
	}
	if err != nil {
		return err
	}
	return l.o.FS.SyncDir(l.o.Dir)
}
