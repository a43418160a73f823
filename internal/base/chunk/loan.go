package chunk

import (
	"io"

	"chronik/internal/base/vfs"
)

// Lender is a file whose last bytes may be in chunks. They can leave them at any time, and are
// then in the file.
type Lender interface {
	io.ReaderAt
	// Under returns the file itself.
	Under() vfs.File
	// Lend adds a range to a loan, and reports whether it has. It has not if the first byte is not
	// in a chunk.
	Lend(to *Loan, offset, length int64) bool
	// Stored returns how many bytes at the start of a range are not in chunks, and may be sent from
	// the file itself.
	Stored(offset, length int64) (int64, error)
}

// Loan is a list of bytes that stay as they are until Return. The bytes must be copied, never
// spliced: a socket would still refer to them when their chunk is reused.
type Loan struct {
	Pieces [][]byte
	held   []*Chunk
}

// Add adds a part of a chunk.
func (l *Loan) Add(c *Chunk, from, to int) {
	c.Hold()
	l.held = append(l.held, c)
	l.Pieces = append(l.Pieces, c.Bytes[from:to])
}

// Return ends the loan. It is empty afterwards, and can be used again.
func (l *Loan) Return() {
	for _, c := range l.held {
		c.Release()
	}
	clear(l.held)
	clear(l.Pieces)
	l.held, l.Pieces = l.held[:0], l.Pieces[:0]
}
