package source

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"testing"

	"github.com/pierrec/lz4/v4"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/record"
)

// message encodes a message of format 0 or 1.
func message(magic int8, offset int64, attributes int8, timestamp int64, value []byte) []byte {
	b := (&kmsg.MessageV0{Offset: offset, Attributes: attributes, Value: value}).AppendTo(nil)
	if magic == 1 {
		b = (&kmsg.MessageV1{Offset: offset, Magic: 1, Attributes: attributes, Timestamp: timestamp, Value: value}).AppendTo(nil)
	}
	binary.BigEndian.PutUint32(b[lengthAt:], uint32(len(b)-record.LogOverhead))
	binary.BigEndian.PutUint32(b[record.LogOverhead:], crc32.ChecksumIEEE(b[magicAt:]))
	return b
}

func TestOldFormatsKeepOffsetsAndTimestamps(t *testing.T) {
	codecs := new(record.Codecs)
	zipped := func(messages ...[]byte) []byte {
		b, err := codecs.Compress(nil, record.Gzip, slices.Concat(messages...))
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
	modern := record.NewBuilder()
	modern.BaseOffset = 20
	modern.Add(900, nil, []byte("h"))
	data := slices.Concat(
		message(0, 3, 0, 0, []byte("a")),
		message(0, 5, 1, 0, zipped(message(0, 4, 0, 0, []byte("b")), message(0, 5, 0, 0, []byte("c")))),
		message(1, 9, 1, 300, zipped(message(1, 0, 0, 100, []byte("d")), message(1, 3, 0, 300, []byte("e")))), // compacted
		message(1, 11, 1|logAppendTime, 777, zipped(message(1, 0, 0, 1, []byte("f")), message(1, 1, 0, 2, []byte("g")))),
		modern.Build(), modern.Build()[:30])
	before := slices.Clone(data)
	batches, converted, err := WholeBatches(codecs, data)
	if err != nil || converted != 7 || !bytes.Equal(data, before) {
		t.Fatalf("%d converted, %v", converted, err)
	}
	var got string
	for b, rest, _ := record.Next(batches); b != nil; b, rest, _ = record.Next(rest) {
		for r, err := range codecs.Records(b, 1<<20) {
			if err != nil || !b.VerifyCRC() {
				t.Fatal(err)
			}
			got += fmt.Sprintf("%s@%d:%d ", r.Value, r.Offset, r.Timestamp)
		}
	}
	if want := "a@3:-1 b@4:-1 c@5:-1 d@6:100 e@9:300 f@10:777 g@11:777 h@20:900 "; got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
	data[20]++
	if _, _, err := WholeBatches(codecs, data); err == nil {
		t.Error("a damaged message was accepted")
	}
}

func TestLZ4OfFormat0(t *testing.T) {
	for _, size := range []uint64{0, 27} { // the header may have the size of the content
		var frame bytes.Buffer
		w := lz4.NewWriter(&frame)
		err := w.Apply(lz4.SizeOption(size))
		_, written := w.Write(message(0, 7, 0, 0, []byte("a")))
		if err := errors.Join(err, written, w.Close()); err != nil {
			t.Fatal(err)
		}
		frame.Bytes()[6+min(size, 8)]++
		if _, converted, err := WholeBatches(new(record.Codecs), message(0, 7, int8(record.LZ4), 0, frame.Bytes())); converted != 1 || err != nil {
			t.Errorf("size %d: %d converted, %v", size, converted, err)
		}
	}
}
