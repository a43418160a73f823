package record

import (
	"bytes"
	"context"
	"io"
	"iter"
)

// smallPlain is the size up to which a decompressed batch needs no more than the slot of its
// decoder, in bytes.
const smallPlain = 2 << 20

// Buffer holds one decompressed batch, until Release or its next use. A large batch counts against
// the node's budget meanwhile, so every user of a Buffer defers Release. The zero value is empty.
type Buffer struct {
	// Twin links two Buffers that one goroutine uses with [Codecs.Borrow] at the same time. Each
	// must point to the other, or they could wait for each other.
	Twin *Buffer

	codecs *Codecs
	small  *[]byte
	from   *pool
	held   int64
}

// Release gives up the batch.
func (m *Buffer) Release() {
	if m.small != nil {
		m.codecs.small.Put(m.small)
	}
	if m.held > 0 {
		m.from.release(m.held)
	}
	*m = Buffer{Twin: m.Twin}
}

// Plain returns the decompressed records of a batch, which are in m or in the batch itself. Until
// it releases m, the caller must not fill another Buffer, nor wait for I/O or for other goroutines.
// limit and the errors are as for [Codecs.Records].
func (c *Codecs) Plain(m *Buffer, b Batch, limit int64) ([]byte, error) {
	return c.plain(m, b, limit, claim{copies: 1})
}

// Borrow is like Plain for a caller that may wait while it holds the records. It returns the error
// of ctx if that ends while it waits for memory.
func (c *Codecs) Borrow(ctx context.Context, m *Buffer, b Batch, limit int64) ([]byte, error) {
	return c.plain(m, b, limit, claim{copies: 1, borrower: ctx})
}

// Unpack is like Plain for compressed data that is not a batch.
func (c *Codecs) Unpack(m *Buffer, codec Codec, src []byte, limit int64) ([]byte, error) {
	return c.fill(m, input{codec: codec, data: src, limit: limit}, claim{copies: 2})
}

// Decompress appends the decompressed src to dst, which counts against no budget: it is for a small
// limit. Errors: UNSUPPORTED_COMPRESSION_TYPE, MESSAGE_TOO_LARGE for more than limit bytes,
// INVALID_RECORD for input that cannot be decoded.
func (c *Codecs) Decompress(dst []byte, codec Codec, src []byte, limit int64) ([]byte, error) {
	var m Buffer
	defer m.Release()
	data, err := c.Unpack(&m, codec, src, limit)
	return append(dst, data...), err
}

// Records iterates over the records of a batch. It decompresses the whole batch, at most limit
// bytes (0 is DefaultMaxUncompressed), and does not check the CRC. The body of the loop must not
// wait, as with [Codecs.Plain]. The iteration ends after an error: INVALID_RECORD,
// MESSAGE_TOO_LARGE or UNSUPPORTED_COMPRESSION_TYPE.
func (c *Codecs) Records(b Batch, limit int64) iter.Seq2[Record, error] {
	return func(yield func(Record, error) bool) { c.records(b, limit, claim{copies: 1}, yield) }
}

// BorrowRecords is like Records for a loop that may wait; see [Codecs.Borrow].
func (c *Codecs) BorrowRecords(ctx context.Context, b Batch) iter.Seq2[Record, error] {
	return func(yield func(Record, error) bool) { c.records(b, 0, claim{copies: 2, borrower: ctx}, yield) }
}

func (c *Codecs) records(b Batch, limit int64, cl claim, yield func(Record, error) bool) {
	var m Buffer
	defer m.Release()
	data, err := c.plain(&m, b, limit, cl)
	if err != nil {
		yield(Record{}, err)
		return
	}
	if m.small != nil { // the caller may keep the records
		data = bytes.Clone(data)
		m.Release()
	}
	for i := range b.Count() {
		r, rest, err := parseRecord(b, data, i)
		if !yield(r, err) || err != nil {
			return
		}
		data = rest
	}
	if len(data) > 0 {
		yield(Record{}, errBytesAfter(len(data), b.Count()))
	}
}

// claim says how a large batch counts against the budget.
type claim struct {
	copies   int64           // 2 for a caller that builds something of the batch's size
	borrower context.Context // nil for the pool brief
}

func (c *Codecs) plain(m *Buffer, b Batch, limit int64, cl claim) ([]byte, error) {
	m.Release()
	switch {
	case b.Codec() == None:
		return b.Records(), nil
	case b.Count() == 0:
		return nil, nil
	case limit <= 0:
		limit = DefaultMaxUncompressed
	}
	return c.fill(m, input{codec: b.Codec(), data: b.Records(), limit: limit}, cl)
}

// fill decompresses into m. A large batch is decoded twice: first to learn its size, and then into
// memory of exactly that size. A buffer that grows would need up to three times as much.
func (c *Codecs) fill(m *Buffer, in input, cl claim) (data []byte, err error) {
	size := 0
	_, err = c.decode(in, func(d *decoding) (err error) {
		m.Release()
		m.codecs = c
		if m.small, _ = c.small.Get().(*[]byte); m.small == nil {
			m.small = new([]byte)
		}
		if data, err = readSmall(m.small, d); err != nil || len(data) <= smallPlain {
			return err
		}
		m.Release()
		_, err = io.Copy(io.Discard, d)
		size = int(d.size)
		return err
	})
	if err == nil && size > 0 {
		if err = c.reserve(m, cl, int64(size)); err != nil {
			return nil, err
		}
		data = make([]byte, size)
		in.large = size > slotBytes
		_, err = c.decode(in, func(d *decoding) error {
			_, err := io.ReadFull(d, data)
			return err
		})
	}
	if err != nil {
		m.Release()
		return nil, err
	}
	return data, nil
}

// readSmall reads into *buf, up to the end of r or one byte beyond smallPlain.
func readSmall(buf *[]byte, r io.Reader) (data []byte, err error) {
	for data = (*buf)[:0]; err == nil && len(data) <= smallPlain; {
		if len(data) == cap(data) {
			data = append(make([]byte, 0, min(max(4*len(data), streamWindow), smallPlain+1)), data...)
			*buf = data
		}
		var n int
		n, err = r.Read(data[len(data):cap(data)])
		data = data[:len(data)+n]
	}
	if err == io.EOF {
		err = nil
	}
	return data, err
}

// reserve waits for the memory of a large batch. The first of two twins takes the whole pool, so
// that the second need not wait.
func (c *Codecs) reserve(m *Buffer, cl claim, size int64) (err error) {
	size *= cl.copies
	if cl.borrower == nil {
		m.from = &c.brief
		m.held, err = m.from.take(size, nil)
		return err
	}
	if m.from = &c.borrowed; m.Twin != nil {
		if size = m.from.size; m.Twin.held > 0 {
			m.from.budget.Force(size)
			m.held = size
			return nil
		}
	}
	if m.held, err = m.from.take(size, cl.borrower.Done()); err != nil {
		return cl.borrower.Err()
	}
	return nil
}
