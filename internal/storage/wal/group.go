package wal

import (
	"encoding/binary"

	"chronik/internal/base/crc32c"
	"chronik/internal/base/vfs"
)

// group is the unit of one sync: records, their streams, and the files that records by reference
// depend on. Groups are reused. Their owner is Log.mu while they fill, then the writer, then the
// completer.
//
// Sharing the sync is what makes durable writes cheap. If a sync takes 2 ms and 50 producers submit
// meanwhile, the next group has all 50 records. That is 25,000 records a second, where one sync per
// record would allow 500.
type group struct {
	sequence      uint64
	first         LSN
	count         int
	buf           []byte // space for the header, then the records; a part of memory
	memory        []byte // begins at a block boundary; see direct.go
	crc           uint32 // of the records
	prepared      prepared
	members       []member
	refs          []Reference
	lastReference LSN           // of the last record that is stored by reference, if refs is not empty
	backlog       int64         // the group's part of backlog.referred
	bodies        int           // size of the entries' bodies, including those stored by reference
	full          bool          // a submitter has found no space in the group
	aligned       bool          // the writer has aligned buf like its place in the file
	wanted        bool          // the group needs a sync, because it has an entry that is not lazy
	urgent        bool          // the writer has been asked to write the group
	walDone       chan struct{} // tells the completer that the group itself is synced
	direct        bool          // the completer, not the writer, calls OnDurable for the streams without referenced files
}

// member is a stream with entries in a group.
type member struct {
	stream *Stream
	end    int64
	// lastRef is the last file that this stream added to group.refs; nil if the group itself
	// contains all of the stream's bodies.
	lastRef Reference
	// behind means that the stream still waits for referenced files of an earlier group. This end
	// is reported when those are synced.
	behind   bool
	extended bool // a later group has raised end since the last callback
}

func (g *group) reset() {
	g.sequence, g.first, g.count, g.wanted, g.urgent = 0, 0, 0, false, false
	g.backlog, g.bodies, g.full = 0, 0, false
	g.crc, g.prepared = 0, prepared{}
	clear(g.members)
	g.members = g.members[:0]
	clear(g.refs)
	g.refs = g.refs[:0]
}

// joinLocked returns the stream's member of the group, and adds the member for the stream's first
// entry.
func (g *group) joinLocked(s *Stream) *member {
	if s.group != g.sequence {
		s.group, s.slot, s.bytes = g.sequence, int32(len(g.members)), 0
		g.members = append(g.members, member{stream: s})
	}
	return &g.members[s.slot]
}

// referLocked makes the group depend on a file. A stream fills one file after another, so comparing
// with the last file is enough.
func (g *group) referLocked(m *member, ref Reference) {
	if m.lastRef == ref {
		return
	}
	m.lastRef = ref
	g.refs = append(g.refs, ref)
}

// addHead begins a record whose body, of n bytes, is to follow.
func (g *group) addHead(head []byte, n int, byReference bool) {
	length := uint32(len(head) + n)
	if byReference {
		length |= byReferenceBit
	}
	at := len(g.buf)
	g.buf = binary.LittleEndian.AppendUint32(g.buf, length)
	g.buf = append(g.buf, head...)
	g.crc = crc32c.Update(g.crc, g.buf[at:])
	g.count++
}

// largeBody is the size from which a body is checksummed and copied without Log.mu, so that
// submitters on several cores do not wait for each other.
const largeBody = 2 << 10

// addLocked appends an entry to the pending group. sum is the CRC of a large body, or 0 if it is
// not known. If addLocked returns room, the caller must copy the body there and call l.copies.Done.
func (l *Log) addLocked(g *group, e *Entry, sum uint32) (room []byte) {
	body := e.Body
	if e.ByReference {
		body, sum = nil, 0
	}
	if size := len(g.buf) + recordHeader + len(e.Head) + len(body); !g.fits(size) {
		l.copies.Wait()
		g.grow(size)
	}
	g.addHead(e.Head, len(body), e.ByReference)
	if sum == 0 {
		g.buf = append(g.buf, body...)
		g.crc = crc32c.Update(g.crc, body)
		return nil
	}
	at := len(g.buf)
	g.buf = g.buf[:at+len(body)]
	g.crc = crc32c.Combine(g.crc, sum, int64(len(body)))
	l.copies.Add(1)
	return g.buf[at:]
}

// end returns the LSN after the group.
func (g *group) end() LSN { return g.first + LSN(g.count) }

// fillingLocked returns the group for the next n bytes. While there is no space, it waits with the
// lock released.
func (l *Log) fillingLocked(n int) (*group, error) {
	if n > recordBytesMax {
		return nil, errRecordTooLarge
	}
	for {
		if l.mu.err != nil {
			return nil, l.mu.err
		}
		if l.mu.closed {
			return nil, ErrClosed
		}
		g := l.mu.filling
		if g == nil {
			g = l.newGroupLocked()
		}
		if g != nil && (g.count == 0 || len(g.buf) < l.o.GroupBytesMax && len(g.buf)+n < l.groupLimit) {
			return g, nil
		}
		if g != nil {
			g.full = true
			l.urgeLocked(g)
		}
		l.stats.fullWaits.Add(1)
		l.room.Wait()
	}
}

// newGroupLocked returns nil if all buffers are in use.
func (l *Log) newGroupLocked() *group {
	var buf []byte
	if n := len(l.mu.buffers); n > 0 {
		buf = l.mu.buffers[n-1]
		l.mu.buffers = l.mu.buffers[:n-1]
	} else if l.mu.buffered < buffersMax {
		buf = make([]byte, firstMemory)
		l.mu.buffered++
	} else {
		return nil
	}
	var g *group
	if n := len(l.mu.free); n > 0 {
		g = l.mu.free[n-1]
		l.mu.free = l.mu.free[:n-1]
	} else {
		g = &group{walDone: make(chan struct{}, 1)}
	}
	l.mu.sequence++
	g.sequence, g.first = l.mu.sequence, l.mu.next
	g.memory, g.buf = buf, buf[l.mu.nextAt%vfs.BlockSize:][:groupHeader]
	l.mu.filling = g
	return g
}

// freeBufferLocked releases the buffer of a written group, so that a group that waits for the sync
// of a reference does not block other groups.
func (l *Log) freeBufferLocked(g *group) {
	if g.buf != nil {
		l.mu.buffers = append(l.mu.buffers, g.memory)
		g.memory, g.buf = nil, nil
		l.room.Broadcast()
	}
}

// armLazyLocked starts the timer that writes a group of only lazy entries.
func (l *Log) armLazyLocked() {
	if l.mu.lazySet || l.mu.filling.urgent {
		return
	}
	l.mu.lazySet = true
	if l.lazyTimer == nil {
		l.lazyTimer = l.o.Clock.AfterFunc(l.o.LazyDelay, l.lazyFired)
		return
	}
	l.lazyTimer.Reset(l.o.LazyDelay)
}

func (l *Log) lazyFired() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.lazySet = false
	if g := l.mu.filling; g != nil && g.count > 0 {
		l.urgeLocked(g)
	}
}
