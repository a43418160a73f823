package listener

import (
	"cmp"
	"syscall"

	"golang.org/x/sys/unix"

	"chronik/internal/base/wire"
)

// The newest records of a partition are in chunks of memory, and go from there to the socket. One
// writev takes those of many partitions, with the fields between them.
//
// Chunks are borrowed only for the duration of that call, which never blocks. Suppose that a client
// stops reading in the middle of a response, and goes on a minute later. Its chunks have long been
// written and reused, so it gets the rest from the files.

const (
	// gatherBytes and gatherPieces limit one call. Systems take 1,024 pieces.
	gatherBytes  = 1 << 20
	gatherPieces = 512
)

// lent writes parts to a connection without TLS, up to the first section that has no lender. It
// uses them up, and returns their number.
func (s *sender) lent(parts []wire.Part) (int, error) {
	s.c.writing.Store(true)
	defer s.c.writing.Store(false)
	defer func() { s.parts = nil }()
	s.parts = parts
	for s.skip(0); len(s.parts) > 0 && gathers(&s.parts[0]); {
		if err := s.c.raw.Write(s.gatherFunc); err != nil || s.err != nil {
			return len(parts), cmp.Or(err, s.err)
		}
		n := int64(s.n)
		s.c.written.Add(n)
		if n == 0 {
			var err error
			if n, err = s.stored(&s.parts[0]); err != nil {
				return len(parts), err
			}
		}
		s.skip(n)
	}
	return len(parts) - len(s.parts), nil
}

func gathers(p *wire.Part) bool { return p.File == nil || p.Lender != nil }

// stored writes the start of a section that is not in chunks, and returns its length.
func (s *sender) stored(p *wire.Part) (int64, error) {
	n, err := p.Lender.Stored(p.Off, p.Len)
	if err != nil {
		return 0, err
	}
	return n, s.sendfile(p.File, p.Off, n)
}

// skip removes n bytes from s.parts, and the empty parts after them.
func (s *sender) skip(n int64) {
	for len(s.parts) > 0 {
		p := &s.parts[0]
		switch size := p.Len + int64(len(p.Bytes)); {
		case n >= size:
			n -= size
			s.parts = s.parts[1:]
			continue
		case p.File == nil:
			p.Bytes = p.Bytes[n:]
		default:
			p.Off += n
			p.Len -= n
		}
		return
	}
}

// gatherOnce writes the start of s.parts. It sets s.n to 0 if that is not in memory.
func (s *sender) gatherOnce(fd uintptr) bool {
	defer s.loan.Return()
	s.borrow()
	if len(s.loan.Pieces) == 0 {
		s.n, s.err = 0, nil
		return true
	}
	for {
		s.n, s.err = unix.Writev(int(fd), s.loan.Pieces)
		if s.err != syscall.EINTR {
			return s.err != syscall.EAGAIN
		}
	}
}

// borrow fills s.loan with the start of s.parts, as far as it is in memory.
func (s *sender) borrow() {
	room := int64(gatherBytes)
	for i := 0; i < len(s.parts) && room > 0 && len(s.loan.Pieces) < gatherPieces; i++ {
		switch p := &s.parts[i]; {
		case p.File == nil:
			s.loan.Pieces = append(s.loan.Pieces, p.Bytes)
			room -= int64(len(p.Bytes))
		case p.Lender != nil && p.Lender.Lend(&s.loan, p.Off, min(p.Len, room)):
			room -= p.Len
		default:
			return
		}
	}
}
