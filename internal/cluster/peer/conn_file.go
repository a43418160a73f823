package peer

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"slices"
	"syscall"

	"chronik/internal/base/crc32c"
	"chronik/internal/base/vfs"
	"chronik/internal/base/wire"
)

// Section is a range of a file, and the CRC-32C that its bytes should have.
type Section struct {
	File             vfs.File
	Position, Length int64
	CRC              uint32
}

// EndFrameWith is like EndFrame, for a body that continues with a section. The frame's CRC is
// derived from the section's, so the peer rejects the frame if the file has other bytes. Over plain
// TCP the bytes are sent with sendfile: the file must stay open until Flush, and only one such
// frame may wait for a Flush.
func (c *Conn) EndFrameWith(b []byte, s Section) {
	start := c.begun
	if !c.end(b, s.Length) {
		return
	}
	frame := b[start:]
	binary.LittleEndian.PutUint32(frame[4:], uint32(int64(len(frame)-headerSize)+s.Length))
	binary.LittleEndian.PutUint32(frame, crc32c.Combine(crc32c.Sum(frame[4:]), s.CRC, s.Length))
	if c.section.Length > 0 {
		panic("peer: two frames with a section before a Flush")
	}
	if _, plain := c.conn.(*net.TCPConn); plain && s.File.OSFile() != nil {
		c.section, c.sectionAt = s, len(b)
		return
	}
	c.out = slices.Grow(b, int(s.Length))[:len(b)+int(s.Length)]
	if n, err := s.File.ReadAt(c.out[len(b):], s.Position); int64(n) < s.Length {
		c.failed = fmt.Errorf("read %s at %d: %w", s.File.Name(), s.Position, unexpected(err))
	}
}

// writeSection writes head and then the section.
func (c *Conn) writeSection(head []byte, s Section) error {
	socket, err := c.conn.(*net.TCPConn).SyscallConn()
	if err != nil {
		return err
	}
	source, err := s.File.OSFile().SyscallConn()
	if err != nil {
		return err
	}
	// The kernel holds head back until the section follows, so that the peer wakes up only once.
	err = c.writeRaw(socket, int64(len(head)), func(to uintptr, done int64) (int, error) {
		return wire.WriteMore(to, head[done:])
	})
	if err != nil {
		return err
	}
	closed := source.Control(func(from uintptr) { // meanwhile the descriptor cannot be reused
		err = c.writeRaw(socket, s.Length, func(to uintptr, done int64) (int, error) {
			at := s.Position + done
			return syscall.Sendfile(int(to), int(from), &at, int(s.Length-done))
		})
	})
	if err = cmp.Or(closed, err); err != nil {
		return fmt.Errorf("send %s from %d: %w", s.File.Name(), s.Position, err)
	}
	return nil
}

// writeRaw repeats a system call, which does not block, until it has written length bytes.
func (l *link) writeRaw(socket syscall.RawConn, length int64, call func(fd uintptr, done int64) (int, error)) error {
	var done int64
	var err error
	l.writes.Add(1)
	defer l.writes.Add(1)
	closed := socket.Write(func(fd uintptr) bool {
		for done < length {
			var n int
			if n, err = call(fd, done); n > 0 {
				done += int64(n)
				l.writes.Add(2) // progress, for the sweeper
			} else if err == nil {
				err = io.ErrUnexpectedEOF
			}
			if err != nil && err != syscall.EINTR {
				return err != syscall.EAGAIN
			}
		}
		err = nil
		return true
	})
	return cmp.Or(closed, err)
}
