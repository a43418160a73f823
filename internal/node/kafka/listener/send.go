package listener

import (
	"fmt"
	"io"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"chronik/internal/base/chunk"
	"chronik/internal/base/wire"
)

const (
	writeBytes = 256 << 10 // maximum per system call, so that the sweeper sees the progress of slow clients
	copyBytes  = 256 << 10 // buffer for file sections on TLS connections
	// copyBytesLean replaces copyBytes while memory for responses is short. It is the size of two
	// TLS records.
	copyBytesLean = 32 << 10
	sendfileBytes = 4 << 20 // maximum per system call
)

// sender writes to one socket. It keeps the functions for syscall.RawConn, because a new closure
// for each call would be an allocation.
type sender struct {
	c      *connection
	p      []byte
	more   bool
	prompt bool // write only what the socket accepts now, without waiting for it
	source int
	off    int64
	n      int
	err    error
	parts  []wire.Part // see lent
	loan   chunk.Loan

	writeFunc    func(fd uintptr) bool
	sendfileFunc func(fd uintptr) bool
	gatherFunc   func(fd uintptr) bool
}

func (s *sender) init(c *connection) {
	s.c = c
	timed := func(call func(fd uintptr) bool) func(fd uintptr) bool {
		// Time each system call by itself, so that the wait for the client to read does not count.
		return func(fd uintptr) bool {
			defer c.work.end(c.work.begin())
			return call(fd)
		}
	}
	s.writeFunc, s.sendfileFunc = timed(s.writeOnce), timed(s.sendfileOnce)
	s.gatherFunc = timed(s.gatherOnce)
}

// bytes writes p. If more is set, the kernel waits for more data before it sends an incomplete
// packet.
func (s *sender) bytes(p []byte, more bool) error {
	s.c.writing.Store(true)
	defer s.c.writing.Store(false)
	for len(p) > 0 {
		part := p[:min(len(p), writeBytes)]
		var n int
		var err error
		if s.c.raw != nil {
			n, err = s.write(part, more || len(part) < len(p))
		} else {
			n, err = s.writeConn(part)
		}
		s.c.written.Add(int64(n))
		if err != nil {
			return err
		}
		p = p[n:]
	}
	return nil
}

// writeConn writes to a connection with TLS.
func (s *sender) writeConn(p []byte) (int, error) {
	began := s.c.work.begin()
	if began.IsZero() || s.c.timed == nil {
		return s.c.conn.Write(p)
	}
	waited := s.c.timed.waited.Load()
	n, err := s.c.conn.Write(p)
	s.c.work.end(began.Add(time.Duration(s.c.timed.waited.Load() - waited)))
	return n, err
}

func (s *sender) write(p []byte, more bool) (int, error) {
	s.p, s.more = p, more
	err := s.c.raw.Write(s.writeFunc)
	s.p = nil
	if err != nil {
		return 0, err
	}
	return s.n, s.err
}

// try writes as much of p as the socket accepts without blocking.
func (s *sender) try(p []byte) (int, error) {
	s.prompt = true
	n, err := s.write(p, false)
	s.prompt = false
	s.c.written.Add(int64(n))
	return n, err
}

func (s *sender) writeOnce(fd uintptr) bool {
	for {
		if s.more {
			s.n, s.err = wire.WriteMore(fd, s.p)
		} else {
			s.n, s.err = wire.WriteNow(fd, s.p)
		}
		switch s.err {
		case syscall.EINTR:
			continue
		case syscall.EAGAIN:
			if s.prompt {
				s.n, s.err = 0, nil
			}
			return s.prompt
		}
		s.n = max(s.n, 0)
		return true
	}
}

// section writes a section of a file: with sendfile, or through a buffer on TLS connections. It
// returns an error if the file ends early, because the response header contains the length.
func (s *sender) section(part *wire.Part) error {
	s.c.writing.Store(true)
	defer s.c.writing.Store(false)
	if s.c.raw == nil {
		return s.copySection(part)
	}
	return s.sendfile(part.File, part.Off, part.Len)
}

// sendfile does not change the position of f.
func (s *sender) sendfile(f *os.File, offset, length int64) error {
	raw, err := f.SyscallConn()
	if err != nil {
		return err
	}
	for length > 0 {
		s.off, s.n = offset, int(min(length, sendfileBytes))
		var sent error
		// Control keeps f open while the function runs, so its descriptor cannot be reused for
		// another file.
		err := raw.Control(func(fd uintptr) {
			s.source = int(fd)
			sent = s.c.raw.Write(s.sendfileFunc)
		})
		switch {
		case err != nil:
			return err
		case sent != nil:
			return sent
		case s.err != nil:
			return fmt.Errorf("sendfile from %s at %d: %w", f.Name(), offset, s.err)
		case s.n == 0:
			return fmt.Errorf("%s ends at %d, %d bytes before the end of the response: %w", f.Name(), offset, length, io.ErrUnexpectedEOF)
		}
		s.c.written.Add(int64(s.n))
		s.c.server.counters.sendfile.Add(int64(s.n))
		offset += int64(s.n)
		length -= int64(s.n)
	}
	return nil
}

func (s *sender) sendfileOnce(fd uintptr) bool {
	for {
		off := s.off
		n, err := unix.Sendfile(int(fd), s.source, &off, s.n)
		if n > 0 { // macOS reports a partial write together with EAGAIN or EINTR
			err = nil
		}
		switch err {
		case syscall.EINTR:
			continue
		case syscall.EAGAIN:
			return false
		}
		s.n, s.err = max(n, 0), err
		return true
	}
}

func (s *sender) copySection(part *wire.Part) error {
	offset, length := part.Off, part.Len
	size, reserved := copyBytesLean, int64(0)
	if length > copyBytesLean && s.c.server.responses.TryAcquire(copyBytes) {
		size, reserved = copyBytes, copyBytes
		s.c.copied.Add(reserved)
	}
	b := s.c.server.frames.Get(size)
	defer func() {
		s.c.server.frames.Free(b)
		s.c.copied.Add(-reserved)
		s.c.server.responses.Release(reserved)
	}()
	for length > 0 {
		p := b.B[:min(length, int64(size))]
		n, err := part.ReadAt(p, offset)
		if n < len(p) {
			return fmt.Errorf("read %s at %d: %w", part.File.Name(), offset, err)
		}
		n, err = s.writeConn(p)
		s.c.written.Add(int64(n))
		if err != nil {
			return err
		}
		offset += int64(n)
		length -= int64(n)
	}
	return nil
}
