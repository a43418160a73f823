package wal

import (
	"cmp"
	"fmt"
	"time"

	"chronik/internal/base/vfs"
)

// While a group is synced, another goroutine prepares the pending one: it writes the records that
// have gathered behind the group that is being synced.
//
// Suppose that a sync takes 1 ms, and 4 MiB gather meanwhile. To write them takes another 1 ms, for
// which the disk would be idle. Prepared, they leave the writer only their last piece and the page
// with the header. Without its header a group is not complete, so a crash still cannot leave a
// complete group behind a broken one. The pending group stays open all the time, so no record waits
// for an additional sync.

// pieceBytes returns the unit in which groups are prepared and written: 256 KiB by default.
func (o *Options) pieceBytes() int {
	size := min(int64(o.GroupBytesMax)/16, o.FileSize/256)
	return int(wholePages(max(size, pageSize)))
}

// location is a position in a file.
type location struct {
	file     *file
	position int64
}

// prepared is the part of a group's buffer that is in a file already. It consists of whole pages.
type prepared struct {
	file     *file // nil if nothing is prepared
	from, to int
	at       time.Time // when the last write ended
}

// expectAt says where the pending group will probably be written. Nothing is prepared for the zero
// location, nor in a file that grows: the running sync would have to write its new size.
func (l *Log) expectAt(at location) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if at.file != nil {
		l.mu.nextAt = at.position
	}
	if l.mu.expected = at; at.file != nil && at.file.growing {
		l.mu.expected = location{}
	}
	l.prepareLocked()
}

// prepareLocked starts the preparing goroutine if it has work.
func (l *Log) prepareLocked() {
	if _, _, due := l.nextPieceLocked(); due && !l.mu.preparing {
		l.mu.preparing = true
		l.done.Go(l.prepare)
	}
}

// nextPieceLocked returns the range of the pending group's buffer that is to be prepared next, and
// whether that can be done now.
func (l *Log) nextPieceLocked() (from, to int, due bool) {
	g, at := l.mu.filling, l.mu.expected
	if g == nil || at.file == nil || l.mu.err != nil {
		return 0, 0, false
	}
	from = max(g.prepared.to, int(wholePages(at.position+groupHeader)-at.position))
	piece := l.o.pieceBytes()
	if l.SparesCache() { // each direct write blocks a thread
		piece *= directPieces
	}
	to = from + (len(g.buf)-from)/piece*piece
	return from, to, to > from && at.position+int64(len(g.buf)) <= at.file.size
}

// prepare writes pieces while they are due. No group is taken for writing meanwhile.
func (l *Log) prepare() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for from, to, due := l.nextPieceLocked(); due; from, to, due = l.nextPieceLocked() {
		l.copies.Wait()
		g, at := l.mu.filling, l.mu.expected
		pieces := g.buf[from:to] // submitters only append, or move to another buffer
		var directEnd int64
		if g.skew() == int(at.position%vfs.BlockSize) {
			directEnd = at.position + int64(to)
		}
		l.mu.Unlock()
		// The group may yet outgrow the file, and leave these records behind for clearTail.
		at.file.used = max(at.file.used, at.position+int64(to))
		err := l.writeBytes(at.file, pieces, at.position+int64(from), directEnd)
		if err != nil && !vfs.Temporary(err) {
			l.fail(fmt.Errorf("write write-ahead log %s: %w", at.file.name, err))
		}
		l.mu.Lock()
		if err != nil { // the writer knows how to wait for space
			l.mu.expected = location{}
			break
		}
		g.prepared = prepared{at.file, cmp.Or(g.prepared.from, from), to, l.o.Clock.Now()}
	}
	l.mu.preparing = false
	l.wakeWriterLocked()
}

// wholePages rounds a size or position up to a page boundary.
func wholePages(n int64) int64 { return (n + pageSize - 1) &^ (pageSize - 1) }
