package wal

import (
	"time"

	"chronik/internal/base/vfs"
)

// Under a bulk load on a fast disk, the whole blocks of a group are written past the page cache.
// The blocks at its edges, which it shares with the groups before and after it, take the usual way.
//
// A direct write needs memory that is aligned like the file. So a group that will probably begin
// 100 bytes into a block also begins 100 bytes into its memory. If it gets another place, as in a
// new file, it is moved first.

// firstMemory is the least size of a group's memory. Go aligns objects above 32 KiB to pages.
const firstMemory = 64 << 10

// groupRoom is the memory that a group needs beyond its size: to be moved, and to be padded.
const groupRoom = vfs.BlockSize + groupAlign + pageSize

// directPieces is how many times larger the pieces are in which a group is prepared directly.
const directPieces = 4

// writesDirectly reports whether n bytes are worth a wait for the disk, before that of the sync.
func (l *Log) writesDirectly(n int) bool {
	return n >= max(l.o.pieceBytes(), 2*vfs.BlockSize) && l.SparesCache() && l.direct.Usable(l.o.Clock.Now())
}

// skew returns the position of the group's buffer in its memory.
func (g *group) skew() int { return cap(g.memory) - cap(g.buf) }

func (g *group) fits(size int) bool { return size+groupRoom <= len(g.memory) }

// grow moves the group to memory into which that size fits.
func (g *group) grow(size int) {
	memory := make([]byte, size+size/4+groupRoom)
	g.buf = append(memory[g.skew():][:0], g.buf...)
	g.memory = memory
}

// alignTo moves the group within its memory, so that it can be written directly to a position.
func (g *group) alignTo(position int64) {
	if skew := int(position % vfs.BlockSize); skew != g.skew() {
		g.buf = append(g.memory[skew:skew], g.buf...)
	}
}

// directEnd returns the position in a file below which the group may be written directly. That
// leaves out the page that it pads: the next group would have to wait until it is read again.
func (g *group) directEnd(f *file) int64 {
	if !g.aligned {
		return 0
	}
	return f.position + int64(len(g.buf))
}

// writeBytes writes a part of a group, or a file's header. Only bytes below directEnd, which is 0
// if they are not aligned, can be written directly.
func (l *Log) writeBytes(f *file, b []byte, at, directEnd int64) error {
	piece := l.o.pieceBytes()
	if directEnd <= at || !l.writesDirectly(len(b)) {
		return f.write(b, at, piece)
	}
	first, end := vfs.WholeBlocks(at, min(at+int64(len(b)), directEnd))
	if err := f.write(b[:first-at], at, piece); err != nil {
		return err
	}
	if !l.direct.Write(f.f, [][]byte{b[first-at : end-at]}, first, l.o.Clock.Now(), l.o.Logger) {
		end = first
	}
	return f.write(b[end-at:], end, piece)
}

// waitedFor returns how long a group has had the disk to itself before its sync: since it began to
// be written, and while it was still being prepared after the sync before.
func (l *Log) waitedFor(g *group, began, syncBegan time.Time) time.Duration {
	if !g.aligned {
		return 0
	}
	waited := syncBegan.Sub(began)
	if g.prepared.at.After(l.disk.last) {
		waited += g.prepared.at.Sub(l.disk.last)
	}
	return waited
}
