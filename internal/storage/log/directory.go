package log

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"

	"chronik/internal/base/kafka"
	"chronik/internal/base/vfs"
)

// Names of a partition's files. Offsets have twenty digits, so that names sort like offsets.
const (
	dataSuffix     = ".log"
	indexSuffix    = ".index"
	abortedSuffix  = ".txnindex"
	snapshotSuffix = ".snapshot"
	epochsName     = "leader-epochs"
	cleanedSuffix  = ".cleaned" // appended to the names of compacted files until they replace others
)

func fileName(offset kafka.Offset, suffix string) string {
	return fmt.Sprintf("%020d%s", int64(offset), suffix)
}

// SegmentName returns the name of the data file of the segment that begins at an offset.
func SegmentName(base kafka.Offset) string { return fileName(base, dataSuffix) }

// IsSegmentName reports whether a name is exactly one that SegmentName returns.
func IsSegmentName(name string) bool {
	_, ok := parseName(name, dataSuffix)
	return ok
}

// parseName returns the offset in a name made by fileName.
func parseName(name, suffix string) (kafka.Offset, bool) {
	digits, ok := strings.CutSuffix(name, suffix)
	if !ok || len(digits) != 20 {
		return 0, false
	}
	n, err := strconv.ParseInt(digits, 10, 64)
	return kafka.Offset(n), err == nil && n >= 0
}

// SizeOf returns the bytes in the segments of a log that is not open.
func SizeOf(fsys vfs.FS, dir string, c *Checkpoint) (int64, error) {
	bytes := c.Position
	if c.Segment <= c.LogStart { // the active segment is the only one
		return bytes, nil
	}
	names, err := fsys.ReadDir(dir)
	if err != nil && !notExist(err) {
		return 0, err
	}
	for _, name := range names {
		if base, ok := parseName(name, dataSuffix); !ok || base >= c.Segment {
			continue
		}
		info, err := fsys.Stat(path.Join(dir, name))
		if err != nil && !notExist(err) {
			return 0, err
		}
		bytes += info.Size
	}
	return bytes, nil
}

// MayBeginBelow reports whether a log that is not open has a segment that begins below an offset.
// It also returns true if the directory cannot be read.
func MayBeginBelow(fsys vfs.FS, dir string, offset kafka.Offset) bool {
	names, err := fsys.ReadDir(dir)
	for _, name := range names {
		if base, ok := parseName(name, dataSuffix); ok && base < offset {
			return true
		}
	}
	return err != nil
}

func notExist(err error) bool { return errors.Is(err, fs.ErrNotExist) }

// removeFile removes a file if it exists.
func removeFile(fsys vfs.FS, name string) error {
	if err := fsys.Remove(name); err != nil && !notExist(err) {
		return err
	}
	return nil
}

// replaceFile replaces a small file atomically and durably.
func (l *Log) replaceFile(name string, content []byte) error {
	if err := l.makeDir(); err != nil {
		return err
	}
	if err := vfs.ReplaceFile(l.o.FS, name, content); err != nil {
		return err
	}
	return l.syncDirName()
}

// replaceIfDirty replaces a small file if dirty is set, unless the log has no directory yet. Log.mu
// guards dirty and the state that encode reads.
func (l *Log) replaceIfDirty(name string, dirty *bool, encode func() []byte) error {
	l.mu.Lock()
	if !*dirty || !l.mu.dirMade {
		l.mu.Unlock()
		return nil
	}
	content := encode()
	*dirty = false
	l.mu.Unlock()
	err := l.replaceFile(name, content)
	if err != nil {
		l.mu.Lock()
		*dirty = true
		l.mu.Unlock()
	}
	return err
}

// readFile returns the content of a small file, or nil without an error if the file does not exist.
// If the file cannot be read, the result is an empty slice, which no format accepts.
func (l *Log) readFile(name string) ([]byte, error) {
	b, err := vfs.ReadFile(l.o.FS, name)
	if errors.Is(err, syscall.EIO) {
		b, err = vfs.ReadFile(l.o.FS, name)
	}
	switch {
	case notExist(err):
		return nil, nil
	case errors.Is(err, vfs.ErrTooLarge), errors.Is(err, syscall.EIO):
		l.o.Logger.Warn("cannot read a file of a partition", "partition", l.o.Name, "file", name, "error", err)
		return []byte{}, nil
	}
	return b, err
}

// makeDir creates the partition's directory before the first file in it.
func (l *Log) makeDir() error {
	l.mu.Lock()
	made := l.mu.dirMade
	l.mu.Unlock()
	if made {
		return nil
	}
	if err := l.o.FS.MkdirAll(l.o.Dir); err != nil {
		return err
	}
	l.mu.Lock()
	l.files.parents.names.Add(1)
	l.mu.dirMade, l.mu.unsyncedDir, l.mu.uncut = true, true, true
	l.mu.Unlock()
	return nil
}

// changesOf returns how often the segment's files were created or truncated, for syncNames.
func (l *Log) changesOf(s *segment) uint32 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return s.changes
}

// syncNames makes the names of a segment's files and of the partition's directory durable. changes
// is the result of changesOf from before the sync of its data.
func (l *Log) syncNames(s *segment, changes uint32) error {
	l.mu.Lock()
	synced := s.namesSynced >= changes
	l.mu.Unlock()
	if err := l.syncDirName(); err != nil {
		return err
	}
	if synced {
		return nil
	}
	if err := l.o.FS.SyncDir(l.o.Dir); err != nil {
		return err
	}
	l.mu.Lock()
	s.namesSynced = max(s.namesSynced, changes)
	l.mu.Unlock()
	return nil
}

// syncDirName makes the name of the partition's directory durable.
func (l *Log) syncDirName() error {
	l.mu.Lock()
	unsynced := l.mu.unsyncedDir
	l.mu.Unlock()
	if !unsynced {
		return nil
	}
	if err := l.files.parents.sync(l.o.FS, path.Dir(l.o.Dir)); err != nil {
		return err
	}
	l.mu.Lock()
	l.mu.unsyncedDir = false
	l.mu.Unlock()
	return nil
}

// parents lets new logs share the syncs of the directory that has their names. If 1,000 partitions
// are created and then synced, the first of them makes all their names durable.
type parents struct {
	names atomic.Uint64 // counts the names that are not known to be durable

	syncing chan struct{} // one slot; guards the fields below
	dir     string        // the directory that was synced last
	synced  uint64        // the value of names before that sync
	failed  error         // the error of the first failed sync
}

// sync makes the names in dir durable that were counted before the call. The kernel reports a
// failed sync only once, to a log that may not care because it is being deleted. So none succeeds
// after a failed one.
func (p *parents) sync(fsys vfs.FS, dir string) error {
	named := p.names.Load()
	p.syncing <- struct{}{}
	defer func() { <-p.syncing }()
	if dir == p.dir && named <= p.synced {
		return nil
	}
	if p.failed != nil {
		return p.failed
	}
	names := p.names.Load()
	if err := fsys.SyncDir(dir); err != nil {
		if vfs.IsSync(err) && !vfs.Temporary(err) {
			p.failed = err
		}
		return err
	}
	p.dir, p.synced = dir, names
	return nil
}
