package log

import (
	"errors"
	"syscall"

	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
)

// A disk cures a sector that it cannot read when the sector is written. But to change a part of a
// page, the kernel first reads the page, so small writes fail there.
//
// Suppose that replay writes five batches of 1,000 bytes over such a page. Each write fails, and
// its bytes are kept. Together they cover the page, so one write at the end restores all five. If
// the page also has bytes that the WAL lacks, it is left alone, because they may become readable
// again. Its batches are then damaged like any others that cannot be read.

const pageSize = 4096

// fragment is a part of a page that replay could not write.
type fragment struct {
	s     *segment
	at    int64
	bytes []byte
}

func (f *fragment) end() int64 { return f.at + int64(len(f.bytes)) }

func ioError(err error) bool { return errors.Is(err, syscall.EIO) }

// replayByPages repeats a write of replay that has failed with an I/O error.
func (l *Log) replayByPages(s *segment, file vfs.File, b []byte, at int64) error {
	for len(b) > 0 {
		piece := b[:min(int64(len(b)), pageSize-at%pageSize)]
		if _, err := file.WriteAt(piece, at); blockedBySector(file, piece, at, err) {
			l.keepFragment(s, piece, at)
		} else if err != nil {
			return err
		}
		b, at = b[len(piece):], at+int64(len(piece))
	}
	return nil
}

// blockedBySector reports whether a write has failed only because its page cannot be read.
func blockedBySector(file vfs.File, piece []byte, at int64, err error) bool {
	if !ioError(err) || len(piece) == pageSize {
		return false
	}
	_, err = file.ReadAt(make([]byte, 1), at-at%pageSize)
	return ioError(err)
}

func (l *Log) keepFragment(s *segment, piece []byte, at int64) {
	n := len(l.w.fragments)
	if n == 0 || l.w.fragments[n-1].s != s || l.w.fragments[n-1].end() != at || at%pageSize == 0 {
		l.w.fragments = append(l.w.fragments, fragment{s: s, at: at})
	}
	last := &l.w.fragments[len(l.w.fragments)-1]
	last.bytes = append(last.bytes, piece...)
}

// writeFragments writes the fragments of a segment whose replay is complete, and marks the batches
// of the others as damaged. The caller then truncates the file to the segment's size.
func (l *Log) writeFragments(s *segment) error {
	for ; len(l.w.fragments) > 0; l.w.fragments = l.w.fragments[1:] {
		if err := l.writeFragment(l.w.fragments[0], s.sizeOf(l)); err != nil {
			return err
		}
	}
	return nil
}

func (l *Log) writeFragment(f fragment, size int64) error {
	file, err := f.s.data.acquire()
	if err != nil {
		return err
	}
	defer f.s.data.releaseDirty()
	b := f.bytes
	if f.at%pageSize == 0 && f.end() == size { // nothing follows in the page
		b = append(b, make([]byte, pageSize-len(b))...)
	}
	if _, err := file.WriteAt(b, f.at); !blockedBySector(file, b, f.at, err) {
		return err
	}
	have, err := file.Size()
	if err != nil {
		return err
	}
	if f.end() == size && have < size { // the file cannot be extended within this page
		if _, err := file.WriteAt([]byte{0}, f.at-f.at%pageSize+pageSize); err != nil {
			return l.giveUpLastPage(f.s, size, f.bytes, err)
		}
	}
	return l.findDamage(f.s, f.at, f.end())
}

// giveUpLastPage sets the size of a segment's file after an attempt has failed with cause. XFS
// changes no size within a page that it cannot read, so that page is replaced by zeros and by
// known, the segment's last bytes. Otherwise the whole partition would wait for one sector.
func (l *Log) giveUpLastPage(s *segment, size int64, known []byte, cause error) error {
	file, err := s.data.acquire()
	if err != nil {
		return err
	}
	defer s.data.releaseDirty()
	start := size - size%pageSize
	if start == size || !blockedBySector(file, nil, start, cause) {
		return cause
	}
	l.o.Logger.Error("giving up the last page of a segment, which the disk cannot read",
		"file", s.data.path, "position", start)
	if err := file.Truncate(start); err != nil {
		return err
	}
	page := append(make([]byte, size-start-int64(len(known))), known...)
	if _, err := file.WriteAt(page, start); err != nil {
		return err
	}
	return l.findDamage(s, start, size)
}

// findDamage marks the damaged batches in [from, to), which may span several index intervals.
func (l *Log) findDamage(s *segment, from, to int64) error {
	for at := from; at < to+record.HeaderSize; at += record.HeaderSize {
		probe := min(at, to-1)
		if err := l.verify(s, l.Generation(), probe, probe+1); err != nil && !errors.Is(err, errSuspect) {
			return err
		}
	}
	return nil
}

// endsUnreadableLocked reports whether the last page of a segment may be unreadable, so that
// appends would fail.
func (s *segment) endsUnreadableLocked() bool {
	if len(s.damaged) == 0 {
		return false
	}
	d := &s.damaged[len(s.damaged)-1]
	return d.unreadable && d.Position+d.Length > s.size-s.size%pageSize
}
