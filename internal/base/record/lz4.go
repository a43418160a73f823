package record

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/pierrec/lz4/v4"
)

const (
	lz4Magic      = 0x184d2204
	lz4HeaderSize = 7 // bytes, without the optional content size
	lz4Stored     = 1 << 31
)

var (
	errLZ4Frame  = errors.New("malformed lz4 frame")
	errLZ4Linked = errors.New("lz4 frame has linked blocks, which Kafka's Java clients cannot read; " +
		"compress with independent blocks (in Python: lz4.frame.compress(data, block_linked=False))")
	errLZ4End = errors.New("a block is empty or ends too soon after a match, which Kafka's Java clients and librdkafka cannot read; " +
		"use a compressor that keeps the end-of-block rules of the lz4 format")
)

// lz4Frame describes a frame. Sizes are in bytes.
type lz4Frame struct {
	data     []byte
	first    int // the position of the first block
	blockMax int // the largest size of a block, compressed or not
	checksum int // the size of the checksum after each block
}

// readLZ4Frame returns the frame at the start of data. It accepts only the subset of the format
// that Kafka's Java clients read.
func readLZ4Frame(data []byte) (f lz4Frame, err error) {
	if len(data) < lz4HeaderSize || binary.LittleEndian.Uint32(data) != lz4Magic {
		return f, errLZ4Frame
	}
	flags, sizes := data[4], data[5]
	f = lz4Frame{data: data, first: lz4HeaderSize, blockMax: 1 << (8 + 2*(sizes>>4&7))}
	switch {
	case flags>>6 != 1 || flags&3 != 0 || sizes&0x8f != 0 || f.blockMax < 64<<10:
		return f, fmt.Errorf("%w: Kafka's clients do not support the flags %02x %02x", errLZ4Frame, flags, sizes)
	case flags&0x20 == 0:
		return f, errLZ4Linked
	}
	if flags&0x08 != 0 { // the header includes the content size
		f.first += 8
	}
	if flags&0x10 != 0 {
		f.checksum = 4
	}
	p := f.first
	for {
		if p+4 > len(data) {
			return f, errLZ4Frame
		}
		size := int(binary.LittleEndian.Uint32(data[p:]) &^ lz4Stored)
		p += 4
		if size == 0 {
			break
		}
		if size > f.blockMax || size+f.checksum > len(data)-p {
			return f, errLZ4Frame
		}
		p += size + f.checksum
	}
	if flags&0x04 != 0 { // the frame ends with a content checksum
		p += 4
	}
	if p > len(data) {
		return f, errLZ4Frame
	}
	f.data = data[:p]
	return f, nil
}

// block returns the block at a position, and the position of the next one. The end mark is empty.
func (f *lz4Frame) block(at int) (block []byte, compressed bool, next int) {
	header := binary.LittleEndian.Uint32(f.data[at:])
	block = f.data[at+4:][:header&^lz4Stored]
	return block, header&lz4Stored == 0, at + 4 + len(block) + f.checksum
}

// lz4Reader decodes one frame, and checks how each block ends, which the library does not.
type lz4Reader struct {
	z     *lz4.Reader
	src   *bytes.Reader
	frame lz4Frame
	at    int // the position of the first block that has not been checked
	out   unread
	buf   []byte
	err   error
}

func (c *Codecs) openLZ4(d *decoding) (err error) {
	l, ok := c.lz4.Get().(*lz4Reader)
	if !ok {
		l = &lz4Reader{z: lz4.NewReader(nil)}
	}
	l.z.Reset(&d.src)
	d.r, d.put = l.z, func() {
		l.z.Reset(nil)
		*l = lz4Reader{z: l.z, buf: l.buf}
		c.lz4.Put(l)
	}
	if !d.strict {
		return nil
	}
	if l.frame, err = readLZ4Frame(d.data); err != nil {
		return err
	}
	if len(l.buf) < l.frame.blockMax {
		l.buf = make([]byte, l.frame.blockMax)
	}
	d.src.Reset(l.frame.data)
	l.src, l.at = &d.src, l.frame.first
	d.r, d.trailing = l, len(d.data)-len(l.frame.data)
	return nil
}

func (l *lz4Reader) Read(p []byte) (int, error) { return l.out.read(p, l.next) }

// next decodes as much as a full block has. Compressors fill all blocks but the last, so that is
// normally exactly one block.
func (l *lz4Reader) next() error {
	if l.err != nil {
		return l.err
	}
	f := &l.frame
	n, err := l.z.Read(l.buf[:f.blockMax])
	if l.err = err; err != nil && err != io.EOF {
		return err
	}
	block, compressed, next := f.block(l.at)
	plain := l.buf[:n]
	if len(block) > 0 && len(f.data)-l.src.Len() > next {
		if following, _, _ := f.block(next); len(following) > 0 {
			plain = nil // it has parts of several blocks, so check all the others without it
		}
	}
	for len(block) > 0 {
		if compressed && lz4MayEndBadly(block, plain, f.blockMax) && lz4EndsBadly(block, f.blockMax) {
			return errLZ4End
		}
		if l.at = next; plain != nil {
			break
		}
		block, compressed, next = f.block(l.at)
	}
	l.out = l.buf[:n]
	return nil
}

// A block is a list of sequences. Each has a token with two lengths of four bits, that many
// literals, and a match: an offset of two bytes from which to copy. A length of 15 continues in
// further bytes. The last sequence has no match.
//
// The format wants five literals after the last match, and that match to begin 12 bytes before the
// end. liblz4 measures the 12 bytes from the end of its buffer, not of the data. Some compressors
// rely on that, so only a block that is nearly full is held to the second rule.
const (
	lz4LastLiterals = 5
	lz4LastMatch    = 12
	lz4MinMatch     = 4
)

// lz4EndsBadly reports whether a block is empty or breaks the rules for its end.
func lz4EndsBadly(block []byte, blockMax int) bool {
	p, size, matchAt := 0, 0, -1
	length := func(n int) int {
		for more := n == 15; more && p < len(block); p++ {
			n += int(block[p])
			more = block[p] == 255
		}
		return n
	}
	for p < len(block) {
		token := int(block[p])
		p++
		literals := length(token >> 4)
		if p += literals; p == len(block) {
			return literals == 0 || matchAt >= 0 && (literals < lz4LastLiterals || matchAt > blockMax-lz4LastMatch)
		}
		p += 2
		matchAt = size + literals
		size = matchAt + lz4MinMatch + length(token&15)
	}
	return true
}

// lz4MayEndBadly is true for every block for which lz4EndsBadly is, and for few others. It spares
// a pass over the block, which takes half as long as decoding it. plain is the decoded block.
//
// A block cannot be parsed backwards. But if it ends badly, its last match is in one of a few
// places, and plain must repeat what the offset in that place refers to.
func lz4MayEndBadly(block, plain []byte, blockMax int) bool {
	n, m := len(block), len(plain)
	if n < 32 || m < 32 {
		return true
	}
	if lz4MayEndInMatch(block, plain) {
		return true
	}
	for literals := range lz4LastMatch - lz4MinMatch {
		token := n - literals - 1
		if int(block[token]>>4) != literals {
			continue
		}
		if literals < lz4LastLiterals && lz4MayEndInMatch(block[:token], plain[:m-literals]) {
			return true
		}
		for match := lz4MinMatch; m-literals-match > blockMax-lz4LastMatch; match++ {
			if lz4MayPrecedeMatch(block[:token-2], plain[:m-literals-match], match) {
				return true
			}
		}
	}
	return false
}

// lz4MayEndInMatch reports whether block may end with a match that ends plain.
func lz4MayEndInMatch(block, plain []byte) bool {
	repeats := func(offsetAt int) bool {
		offset, tail := int(binary.LittleEndian.Uint16(block[offsetAt:])), len(plain)-lz4MinMatch
		return offset > 0 && offset <= tail && bytes.HasPrefix(plain[tail-offset:], plain[tail:])
	}
	// After the offset, the length continues in no byte, in one, or in several that begin with 255.
	n := len(block)
	return repeats(n-2) || repeats(n-3) || block[n-2] == 255
}

// lz4MayPrecedeMatch reports whether block may end with the token of a short match, and with
// literals that end plain.
func lz4MayPrecedeMatch(block, plain []byte, match int) bool {
	for literals := range 15 {
		b := block[len(block)-1-literals]
		if int(b) == literals<<4|(match-lz4MinMatch) {
			return true
		}
		if b != plain[len(plain)-1-literals] {
			return false
		}
	}
	return true
}
