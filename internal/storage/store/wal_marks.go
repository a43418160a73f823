package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"sync/atomic"
	"time"

	"chronik/internal/base/vfs"
	"chronik/internal/storage/wal"
)

// An old copy of a WAL looks like a WAL that a crash has ended. Suppose that the checkpoint is at
// LSN 100, a snapshot of the WAL's disk ends at 150, and the node acknowledges up to 200 before it
// is killed. Replaying the snapshot would succeed, and lose 50 records. So each of the two
// directories has a mark that says how far the other one has come:
//
//   - The data directory's mark gets the WAL's end before each group is acknowledged. That is a
//     write to the page cache, which survives a kill. It is synced every markInterval.
//   - The WAL directory's mark gets the same LSN after that sync.
//   - Both get a new stamp at each start and clean stop.
//
// Marks are overwritten in place, which needs no free space. A torn mark proves nothing, and is
// ignored.

const (
	markName     = "wal.mark"
	markInterval = time.Second
)

// mark is the content of a mark file (format-node.md).
type mark struct {
	stamp int64 // the time of the last start or clean stop, in Unix nanoseconds; 0 if unknown
	// previous is the stamp that the data directory may still have while the stamp is changed.
	previous int64
	end      wal.LSN
	stopped  bool
}

var markFormat = vfs.Format{Magic: "CHRNWMRK", Version: 1, HeaderSize: 8 + 2 + 8 + 8 + 8 + 2, Order: binary.LittleEndian}

// encode overwrites buf.
func (m mark) encode(buf []byte) []byte {
	b := append(buf[:0], markFormat.Magic...)
	b = binary.LittleEndian.AppendUint16(b, markFormat.Version)
	b = binary.LittleEndian.AppendUint64(b, uint64(m.stamp))
	b = binary.LittleEndian.AppendUint64(b, uint64(m.previous))
	b = binary.LittleEndian.AppendUint64(b, uint64(m.end))
	flags := uint16(0)
	if m.stopped {
		flags = 1
	}
	return markFormat.Seal(binary.LittleEndian.AppendUint16(b, flags))
}

// decodeMark returns the zero mark for a torn file.
func decodeMark(b []byte) mark {
	c, err := markFormat.Open(b[:min(len(b), markFormat.HeaderSize+4)])
	if err != nil {
		return mark{}
	}
	return mark{stamp: int64(c.Uint64()), previous: int64(c.Uint64()), end: wal.LSN(c.Uint64()), stopped: c.Uint16() == 1}
}

func (m mark) time() string { return time.Unix(0, m.stamp).UTC().Format(time.RFC3339) }

func (l layout) mark(dir string) (mark, error) {
	b, err := vfs.ReadFile(l.fs, path.Join(dir, markName))
	if errors.Is(err, fs.ErrNotExist) {
		return mark{}, nil
	}
	return decodeMark(b), err
}

// locate finds the node's WAL, and compares the marks. It returns the data directory's mark, for
// checkEnd.
func (l layout) locate(id Identity) (dir string, data mark, err error) {
	if dir, err = l.find(id); err != nil || id.wal.dir == "" {
		return dir, data, err
	}
	if data, err = l.mark(l.data); err != nil {
		return dir, data, err
	}
	other, err := l.mark(dir)
	if err != nil || data.stamp == 0 || other.stamp == 0 {
		return dir, data, err
	}
	const stamps = "its last start or stop was at %s, the other's at %s"
	switch {
	case data.stamp > other.stamp:
		err = l.olderWAL(dir, fmt.Sprintf(stamps, other.time(), data.time()))
	case data.stamp != other.stamp && data.stamp != other.previous:
		err = l.olderData(dir, fmt.Sprintf(stamps, data.time(), other.time()))
	case data.end < other.end:
		err = l.olderData(dir, fmt.Sprintf("it is at WAL record %d, but had reached %d", data.end, other.end))
	}
	return dir, data, err
}

// checkEnd compares the end of the WAL in dir with the data directory's mark.
func (l layout) checkEnd(dir string, end wal.LSN, data mark) error {
	if end < data.end {
		return l.olderWAL(dir, fmt.Sprintf("it ends at record %d, but had reached %d", end, data.end))
	}
	return nil
}

func (l layout) olderWAL(dir, proof string) error {
	return fmt.Errorf("the WAL directory %s is older than the data directory %s, or damaged (%s): "+
		"mount the current WAL disk, or restore both directories from the same copy. %s", dir, l.data, proof, l.ifLost())
}

func (l layout) olderData(dir, proof string) error {
	return fmt.Errorf("the data directory %s is older than the WAL directory %s (%s): mount the current data disk, "+
		"or restore both directories from the same copy; in a cluster, you can move the data directory aside, "+
		"and the WAL directory too: the other nodes replicate everything to this one",
		l.data, dir, proof)
}

// markFile is an open mark, for one writer at a time.
type markFile struct {
	vfs.File
	buf []byte
}

func (f *markFile) open(fsys vfs.FS, dir string) error {
	name := path.Join(dir, markName)
	file, err := fsys.OpenReadWrite(name)
	if errors.Is(err, fs.ErrNotExist) {
		file, err = fsys.Create(name)
	}
	if err != nil {
		return err
	}
	f.File = file
	return fsys.SyncDir(dir)
}

func (f *markFile) write(m mark) error {
	f.buf = m.encode(f.buf)
	_, err := f.WriteAt(f.buf, 0)
	return err
}

func (f *markFile) save(m mark) error {
	if err := f.write(m); err != nil {
		return err
	}
	return f.Datasync()
}

// marks are the two marks of an open store.
type marks struct {
	data, wal markFile
	stamp     int64
	written   atomic.Uint64 // the LSN in the data directory's mark
	synced    wal.LSN       // the LSN in the WAL directory's mark
}

// restamp gives both marks a new stamp, in steps after each of which they match. Neither advance
// nor sync may run meanwhile.
func (m *marks) restamp(now time.Time, end wal.LSN, stopped bool) error {
	// A killed process may have left the current stamp in the page cache only.
	if err := m.data.save(mark{stamp: m.stamp, end: end}); err != nil {
		return err
	}
	next := max(now.UnixNano(), m.stamp+1)
	if err := m.wal.save(mark{stamp: next, previous: m.stamp, end: end}); err != nil {
		return err
	}
	if err := m.data.save(mark{stamp: next, end: end, stopped: stopped}); err != nil {
		return err
	}
	m.stamp = next
	return m.wal.save(mark{stamp: next, end: end})
}

// advance is wal.Options.OnSynced.
func (m *marks) advance(end wal.LSN) error {
	if err := m.data.write(mark{stamp: m.stamp, end: end}); err != nil {
		return unlessFull(err)
	}
	m.written.Store(uint64(end))
	return nil
}

// sync makes the data directory's mark durable, if it has changed.
func (m *marks) sync() error {
	end := wal.LSN(m.written.Load())
	if end == m.synced {
		return nil
	}
	if err := m.data.Datasync(); err != nil {
		return err
	}
	m.synced = end
	return unlessFull(m.wal.save(mark{stamp: m.stamp, end: end}))
}

// unlessFull lets a mark fall behind on a full copy-on-write file system, where even overwriting
// needs space. The node has to keep running to delete records.
func unlessFull(err error) error {
	if vfs.Temporary(err) {
		return nil
	}
	return err
}

// openMarks is called before anything is logged. stamp is that of the data directory.
func (s *Store) openMarks(stamp int64) error {
	m := &s.marks
	m.stamp = stamp
	if err := m.data.open(s.o.FS, s.o.Dir); err != nil {
		return err
	}
	s.held = append(s.held, m.data.File)
	if err := m.wal.open(s.o.WALFS, s.layout.wanted); err != nil {
		return err
	}
	s.held = append(s.held, m.wal.File)
	return unlessFull(m.restamp(s.o.Clock.Now(), s.wal.Next(), false))
}

// markLoop syncs the marks. These syncs also show the data disk's latency between checkpoints.
func (s *Store) markLoop() {
	for s.pause(markInterval); !s.stopping(); s.pause(markInterval) {
		if err := s.marks.sync(); err != nil {
			s.fail(err)
			return
		}
	}
}
