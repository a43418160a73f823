package record

import (
	"bytes"
	"errors"
	"fmt"
	"io"

	"chronik/internal/base/kafka"
)

// input is compressed data, and the rules for decoding it.
type input struct {
	codec Codec
	data  []byte
	limit int64 // size limit of the output, in bytes
	// strict refuses what the Go libraries decode but Kafka's Java client does not. It is for new
	// batches only: stored ones may come from an earlier release, or from a link.
	strict bool
	large  bool // the output is known to exceed slotBytes
}

// framing describes input that was decoded to its end.
type framing struct {
	trailing int  // bytes after the compressed stream, which Kafka's Java client ignores
	members  bool // the stream has several gzip members
}

// decoding is a reader of decompressed data. It enforces the limit and the budget.
type decoding struct {
	input
	framing
	turn   turn
	window uint64 // the widest zstd window of this attempt

	src    bytes.Reader
	r      io.Reader
	put    func() // returns r to its pool
	narrow bool   // a zstd frame states a wider window than it got
	size   int64  // the bytes decoded so far
	ended  bool
	err    error // the first error other than io.EOF
}

var (
	// errTooMuchOutput stops a decompression bomb.
	errTooMuchOutput = errors.New("decompressed records exceed the limit")
	// errStartAgain ends an attempt whose turn could not be extended.
	errStartAgain = errors.New("the decoder waits for more memory")
)

// decode calls read with the decompressed data, after waiting for memory. If the decoder turns out
// to need more, read gets an error and is called again, with the data from the start. An error of
// the decoder takes precedence over that of read.
func (c *Codecs) decode(in input, read func(*decoding) error) (framing, error) {
	d := &decoding{input: in, turn: turn{budget: &c.budget, large: in.large}, window: zstdWindow}
	for {
		err := c.attempt(d, read)
		switch {
		case err == nil || d.err == nil:
			return d.framing, err
		case d.err != errStartAgain && !d.widen():
			return framing{}, decodeError(in.codec, d.err, in.limit)
		}
		*d = decoding{input: in, turn: d.turn, window: d.window}
	}
}

func (c *Codecs) attempt(d *decoding, read func(*decoding) error) error {
	d.turn.begin()
	defer d.turn.end()
	d.src.Reset(d.data)
	if d.err = c.open(d); d.put != nil {
		defer d.put()
	}
	if d.err != nil {
		return d.err
	}
	return read(d)
}

// open sets d.r and d.put.
func (c *Codecs) open(d *decoding) error {
	switch d.codec {
	case None:
		d.r = &d.src
		return nil
	case Gzip:
		return c.openGzip(d)
	case Snappy:
		return c.openSnappy(d)
	case LZ4:
		return c.openLZ4(d)
	case Zstd:
		return c.openZstd(d)
	}
	return kafka.ErrUnsupportedCompressionType.With("unknown compression codec %d", d.codec)
}

func (d *decoding) Read(p []byte) (int, error) {
	if d.ended {
		return 0, io.EOF
	}
	n, err := d.r.Read(p)
	d.size += int64(n)
	if d.size > d.limit {
		n, err = 0, errTooMuchOutput
	} else if d.size > slotBytes && !d.turn.large && !d.extend(0) {
		n, err = 0, errStartAgain
	}
	if d.ended = err == io.EOF; !d.ended && d.err == nil {
		d.err = err
	}
	return n, err
}

// extend reserves n bytes beyond those of a slot. After false, the attempt must fail.
func (d *decoding) extend(n int64) bool {
	if !d.turn.extend(n) {
		d.err = errStartAgain
		return false
	}
	return true
}

// decodeError converts a decoder's error to one with a Kafka error code.
func decodeError(codec Codec, err error, limit int64) error {
	switch {
	case errors.As(err, new(*kafka.Error)):
		return err
	case errors.Is(err, errTooMuchOutput):
		return kafka.ErrMessageTooLarge.With("%s-compressed records exceed %d bytes when decompressed", codec, limit)
	}
	return kafka.ErrInvalidRecord.With("cannot decompress %s records: %s", codec, fmt.Sprint(err))
}

// unread is the part of a decoded block that has not been read yet.
type unread []byte

// read copies to p, and first calls next for as long as nothing is left.
func (u *unread) read(p []byte, next func() error) (int, error) {
	for len(*u) == 0 {
		if err := next(); err != nil {
			return 0, err
		}
	}
	n := copy(p, *u)
	*u = (*u)[n:]
	return n, nil
}
