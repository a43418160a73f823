package log

import (
	"encoding/binary"
	"math/rand/v2"
	"testing"

	"chronik/internal/base/erased"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
)

// BenchmarkEraseListed compares the processor time to erase records from a segment with that to
// compact it. The segment has 32 MiB of records with 100 bytes, 100 in a batch. Few keys repeat.
func BenchmarkEraseListed(b *testing.B) {
	const records = 320_000
	every := func(step kafka.Offset) func(*Log, *CleanOptions) (CleanResult, error) {
		var ranges []erased.Range
		for o := step - 1; o < records; o += step {
			ranges = append(ranges, erased.Range{From: o, End: o + 1})
		}
		list := erased.ListOf(ranges...)
		return func(l *Log, o *CleanOptions) (CleanResult, error) { return l.EraseListed(b.Context(), list, o) }
	}
	ways := []struct {
		name string
		run  func(*Log, *CleanOptions) (CleanResult, error)
	}{{"compact", (*Log).Clean}, {"erase-10", every(records / 10)}, {"erase-from-each-batch", every(100)}}
	for _, codec := range []record.Codec{record.None, record.Zstd} {
		for _, way := range ways {
			b.Run(codec.String()+"/"+way.name, func(b *testing.B) {
				for range b.N {
					l := benchmarkSegment(b, codec, records)
					o := eraseAll(l)
					o.MapBytes, o.IOBytes = 128<<20, 512<<10
					cpu := cpuTime(b)
					if r, err := way.run(l, o); err != nil || r.BytesWritten == 0 {
						b.Fatal(r, err)
					}
					b.ReportMetric(float64((cpuTime(b) - cpu).Milliseconds()), "cpu-ms")
				}
			})
		}
	}
}

func benchmarkSegment(b *testing.B, codec record.Codec, records kafka.Offset) *Log {
	l := openFresh(b, Options{FS: vfs.OS{}, Dir: b.TempDir() + "/p-0", Config: Config{SegmentBytes: 64 << 20}})
	rng, value, builder := rand.New(rand.NewPCG(1, 1)), make([]byte, 80), record.NewBuilder()
	for l.LogEnd() <= records {
		builder.Reset()
		builder.Codec = codec
		for range 100 {
			for i := range 10 { // half of it is random
				binary.LittleEndian.PutUint32(value[8*i:], rng.Uint32())
			}
			builder.Add(1000, binary.BigEndian.AppendUint64(nil, rng.Uint64N(uint64(records)*50)), value)
		}
		batch, err := builder.AppendTo(nil, l.codecs)
		if err == nil && l.LogEnd() == records {
			err = l.Roll()
		}
		if err != nil {
			b.Fatal(err)
		}
		mustAppend(b, l, batch, 0)
	}
	return l
}
