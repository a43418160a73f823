package record

import (
	"encoding/binary"
	"errors"
	"fmt"
)

const (
	lz4Magic      = 0x184d2204
	lz4HeaderSize = 7 // without the content size
	lz4Stored     = 1 << 31
)

var (
	errLZ4Frame  = errors.New("malformed lz4 frame")
	errLZ4Linked = errors.New("lz4 frame has linked blocks, which Kafka's Java clients cannot read; " +
		"compress with independent blocks (in Python: lz4.frame.compress(data, block_linked=False))")
)

// lz4Frame returns the size of the frame at the start of data, in bytes. It accepts only the subset
// of the format that Kafka's Java clients read, in a single frame.
func lz4Frame(data []byte) (int, error) {
	if len(data) < lz4HeaderSize || binary.LittleEndian.Uint32(data) != lz4Magic {
		return 0, errLZ4Frame
	}
	flags, sizes := data[4], data[5]
	blockSize := uint32(1) << (8 + 2*(sizes>>4&7))
	switch {
	case flags>>6 != 1 || flags&3 != 0 || sizes&0x8f != 0 || blockSize < 64<<10:
		return 0, fmt.Errorf("%w: Kafka's clients do not support the flags %02x %02x", errLZ4Frame, flags, sizes)
	case flags&0x20 == 0:
		return 0, errLZ4Linked
	}
	p := lz4HeaderSize
	if flags&0x08 != 0 { // content size
		p += 8
	}
	checksum := 0
	if flags&0x10 != 0 {
		checksum = 4
	}
	for {
		if p+4 > len(data) {
			return 0, errLZ4Frame
		}
		size := binary.LittleEndian.Uint32(data[p:]) &^ lz4Stored
		p += 4
		if size == 0 {
			break
		}
		if size > blockSize || int(size)+checksum > len(data)-p {
			return 0, errLZ4Frame
		}
		p += int(size) + checksum
	}
	if flags&0x04 != 0 { // content checksum
		p += 4
	}
	if p > len(data) {
		return 0, errLZ4Frame
	}
	return p, nil
}
