package record

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/klauspost/compress/s2"
	"github.com/pierrec/lz4/v4"

	"chronik/internal/base/kafka"
)

// sequence appends a sequence of an lz4 block; the last one has a match of 0.
func sequence(block, literals []byte, offset, match int) []byte {
	length := func(n int) {
		if n -= 15; n >= 0 {
			block = append(append(block, bytes.Repeat([]byte{255}, n/255)...), byte(n%255))
		}
	}
	block = append(block, byte(min(len(literals), 15)<<4|min(max(match-lz4MinMatch, 0), 15)))
	length(len(literals))
	if block = append(block, literals...); match > 0 {
		block = binary.LittleEndian.AppendUint16(block, uint16(offset))
		length(match - lz4MinMatch)
	}
	return block
}

// lz4Of returns a frame with blocks of at most 64 KiB.
func lz4Of(blocks ...[]byte) []byte {
	frame := []byte{0x04, 0x22, 0x4d, 0x18, 0x60, 0x40, 0x82}
	for _, b := range blocks {
		frame = append(binary.LittleEndian.AppendUint32(frame, uint32(len(b))), b...)
	}
	return append(frame, 0, 0, 0, 0)
}

// zerosAround returns a batch of one record of size bytes, which are zeros from the 20th on.
func zerosAround(codec Codec, size int, compress func(records []byte) []byte) Batch {
	b := NewBuilder()
	for n := size - 20; b.Size() != HeaderSize+size; n++ {
		b.Reset()
		b.Add(1000, nil, make([]byte, n))
	}
	plain := Batch(b.Build())
	return change(slices.Concat(plain[:HeaderSize], compress(plain.Records())), func(b Batch) { b[offAttributes+1] |= byte(codec) })
}

// endingIn compresses the records of zerosAround so that the block ends with a match and literals
// of these lengths. With negative literals it ends with the match.
func endingIn(match, literals int) func([]byte) []byte {
	return func(b []byte) []byte {
		block := sequence(nil, b[:40], 1, len(b)-40-match-max(literals, 0))
		if block = sequence(block, nil, 1, match); literals >= 0 {
			block = sequence(block, b[len(b)-literals:], 0, 0)
		}
		return block
	}
}

func xerialOf(version byte, block []byte) []byte {
	header := append(bytes.Clone(xerialMagic), 0, 0, 0, version, 0, 0, 0, 1)
	return append(binary.BigEndian.AppendUint32(header, uint32(len(block))), block...)
}

// zstdOf returns a frame of one raw block. window is the byte of its header.
func zstdOf(window byte, content []byte) []byte {
	header := len(content)<<3 | 1
	return append([]byte{0x28, 0xb5, 0x2f, 0xfd, 0, window, byte(header), byte(header >> 8), byte(header >> 16)}, content...)
}

// A new batch is refused if Java's consumer cannot decode it, although the Go libraries can. A
// stored one is still read.
func TestOnlyReadableBatchesAreAccepted(t *testing.T) {
	const full, window128MiB = 64 << 10, (27 - 10) << 3
	repeating := func(b []byte) []byte { // literals, a copy of four bytes, and a repeat of four more
		block := append(binary.AppendUvarint(nil, uint64(len(b))), byte(len(b)-8-1)<<2)
		return append(append(block, b[:len(b)-8]...), 1, 1, 1, 0)
	}
	one := func(block func([]byte) []byte) func([]byte) []byte {
		return func(b []byte) []byte { return lz4Of(block(b)) }
	}
	for name, test := range map[string]struct {
		codec    Codec
		size     int
		compress func([]byte) []byte
		want     string // part of the error, none if it is accepted
	}{
		"raw snappy":       {Snappy, 40, func(b []byte) []byte { return s2.EncodeSnappy(nil, b) }, ""},
		"raw S2":           {Snappy, 40, repeating, "uses S2"},
		"S2 in a chunk":    {Snappy, 40, func(b []byte) []byte { return xerialOf(1, repeating(b)) }, "uses S2"},
		"xerial version 0": {Snappy, 40, func(b []byte) []byte { return xerialOf(0, s2.EncodeSnappy(nil, b)) }, ""},

		"window of 128 MiB": {Zstd, 40, func(b []byte) []byte { return zstdOf(window128MiB, b) }, ""},
		"window of 144 MiB": {Zstd, 40, func(b []byte) []byte { return zstdOf(window128MiB+1, b) }, "at most 128 MiB"},
		"wide second frame": {Zstd, 40, func(b []byte) []byte { return append(zstdOf(0, b[:9]), zstdOf(window128MiB+8, b[9:])...) }, "at most 128 MiB"},
		"skippable frame": {Zstd, 40, func(b []byte) []byte {
			return append([]byte{0x50, 0x2a, 0x4d, 0x18, 1, 0, 0, 0, 7}, zstdOf(window128MiB, b)...)
		}, ""},

		"five last literals":       {LZ4, 60000, one(endingIn(4, 5)), ""},
		"four last literals":       {LZ4, 60000, one(endingIn(8, 4)), "ends too soon"},
		"no last literals":         {LZ4, 60000, one(endingIn(1000, 0)), "ends too soon"},
		"no last sequence":         {LZ4, 60000, one(endingIn(20, -1)), "ends too soon"},
		"full, match 12 from end":  {LZ4, full, one(endingIn(7, 5)), ""},
		"full, match 11 from end":  {LZ4, full, one(endingIn(4, 7)), "ends too soon"},
		"short blocks":             {LZ4, 900, func(b []byte) []byte { return lz4Of(endingIn(9, 5)(b[:500]), sequence(nil, b[500:], 0, 0)) }, ""},
		"short block, bad":         {LZ4, 900, func(b []byte) []byte { return lz4Of(endingIn(9, 1)(b[:500]), sequence(nil, b[500:], 0, 0)) }, "ends too soon"},
		"bad block after a full":   {LZ4, full + 500, func(b []byte) []byte { return lz4Of(endingIn(9, 5)(b[:full]), endingIn(9, 1)(b[full:])) }, "ends too soon"},
		"bad block after a short":  {LZ4, full + 500, func(b []byte) []byte { return lz4Of(endingIn(9, 5)(b[:500]), endingIn(9, 1)(b[500:])) }, "ends too soon"},
		"empty block before other": {LZ4, 900, func(b []byte) []byte { return lz4Of([]byte{0}, endingIn(9, 5)(b)) }, "is empty"},
	} {
		c := NewCodecs(0)
		batch := zerosAround(test.codec, test.size, test.compress)
		_, err := c.Validate(batch, limits())
		if test.want == "" && err != nil || test.want != "" && !(errors.Is(err, kafka.ErrInvalidRecord) && strings.Contains(err.Error(), test.want)) {
			t.Errorf("%s: %v, want %q", name, err, test.want)
		}
		if _, ok, err := c.Search(batch, 0, 0); !ok || err != nil {
			t.Errorf("%s: the search of the stored batch fails: %v", name, err)
		}
		f := Filter{Codecs: c}
		if _, a, err := f.Apply(nil, batch, &Keep{Horizon: 1, Marker: true}); a.Records != 1 || err != nil {
			t.Errorf("%s: the compaction of the stored batch fails: %v", name, err)
		}
		wantIdle(t, c)
	}
}

// The quick check finds every block that the full one finds, and spares most others.
func TestLZ4QuickCheck(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	const blockMax = 2000
	lengths := []int{0, 0, 1, 2, 3, 4, 5, 5, 6, 7, 8, 14, 15, 16, 270, 525}
	bad, good, spared := 0, 0, 0
	for range 20_000 {
		literals := func(n int) []byte {
			b := make([]byte, n)
			for i := range b {
				b[i] = byte(rng.Uint32())
			}
			return b
		}
		before, match, last := lengths[rng.IntN(len(lengths))], lz4MinMatch+lengths[rng.IntN(len(lengths))], rng.IntN(12)-1
		block := sequence(nil, literals(300), 300, blockMax-rng.IntN(4)-300-before-match-max(last, 0))
		if block = sequence(block, literals(before), 1+rng.IntN(600), match); last >= 0 {
			block = sequence(block, literals(last), 0, 0)
		}
		plain := make([]byte, blockMax)
		n, err := lz4.UncompressBlock(block, plain)
		if err != nil {
			continue
		}
		want := last < lz4LastLiterals || n-last-match > blockMax-lz4LastMatch
		suspect := lz4MayEndBadly(block, plain[:n], blockMax)
		if got := lz4EndsBadly(block, blockMax); got != want || want && !suspect {
			t.Fatalf("%d literals, a match of %d and %d literals end at %d: bad %v, suspect %v", before, match, last, n, got, suspect)
		}
		if want {
			bad++
		} else if good++; !suspect {
			spared++
		}
	}
	if bad < 1000 || spared < good*9/10 {
		t.Errorf("%d bad blocks; %d of %d good ones are spared", bad, spared, good)
	}
}

// What the node compresses passes its own checks, also where a block ends.
func TestOwnBatchesAreReadable(t *testing.T) {
	c := NewCodecs(0)
	for codec, levels := range map[Codec][]Level{Gzip: {0}, Snappy: {0}, LZ4: {0, 1, 17}, Zstd: {0}} {
		for _, level := range levels {
			for _, base := range []int{30, 64<<10 - 15} {
				for size := base; size < base+30; size++ {
					batch := zerosAround(codec, size, func(b []byte) []byte {
						out, _ := c.compress(nil, codec, level, b, math.MaxInt)
						return out
					})
					if _, err := c.Validate(batch, limits()); err != nil {
						t.Errorf("%s, level %d, %d bytes: %v", codec, level, size, err)
					}
				}
			}
		}
	}
}

func TestGzipMembersAreJoined(t *testing.T) {
	c := new(Codecs)
	batch := zerosAround(Gzip, 100, func(b []byte) []byte { return append(compressed(t, Gzip, b[:9]), compressed(t, Gzip, b[9:])...) })
	for _, want := range []bool{true, false} {
		v, err := c.Validate(batch, limits())
		if err != nil || v.Recompressed != want || v.Batch.Codec() != Gzip {
			t.Fatalf("recompressed: %v, want %v; %v", v.Recompressed, want, err)
		}
		batch = v.Batch
	}
}

// As in Kafka, the limit is on one record without its length, and only in a compressed batch.
func TestRecordSizeLimit(t *testing.T) {
	c := new(Codecs)
	for _, codec := range codecs {
		for _, value := range []int{100, 3 * streamWindow} {
			batch := batchOf(t, codec, 3, value)
			size, _ := varint32(batchOf(t, None, 1, value).Records(), 0)
			l := limits()
			l.Codec, l.MaxRecordBytes = LZ4, size
			if _, err := c.Validate(batch, l); err != nil {
				t.Errorf("%s, at the limit of %d: %v", codec, size, err)
			}
			l.MaxRecordBytes--
			_, err := c.Validate(batch, l)
			if refused := errors.Is(err, kafka.ErrInvalidRecord) && strings.Contains(err.Error(), "max.decompressed.message.bytes"); refused != (codec != None) {
				t.Errorf("%s, above the limit of %d: %v", codec, size-1, err)
			}
		}
	}
}
