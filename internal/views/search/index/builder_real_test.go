//go:build integration

package index

import (
	"math/rand/v2"
	"runtime"
	"strconv"
	"testing"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/views/search/text"
)

func heapBytes() int64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// A range ends before its builder exceeds the stated memory. Different numbers in many fields need
// the most.
func TestBuilderMemory(t *testing.T) {
	const limit = 40 << 20
	r := rand.New(rand.NewPCG(1, 2))
	var words text.Splitter
	var value []byte
	before := heapBytes()
	b := new(Builder)
	b.Reset(0)
	for offset := kafka.Offset(0); !b.Full(); offset++ {
		if offset == 100_000 {
			t.Fatalf("the range has %d blocks, and does not end", b.Blocks())
		}
		value = append(value[:0], '{')
		for i := range int64(fieldsMax) {
			value = strconv.AppendInt(append(value, `"f`...), i, 10)
			value = append(strconv.AppendInt(append(value, `":`...), r.Int64(), 10), ',')
		}
		value[len(value)-1] = '}'
		v := record.View{Offset: offset, Value: value}
		words.Split(&v)
		b.Add(&v, &words)
	}
	if used := heapBytes() - before; used > limit || used < BlocksMax*8<<10 {
		t.Errorf("%d bytes for %d records, want at most %d, and at least the filters", used, b.Records, limit)
	}
	runtime.KeepAlive(b)
}
