package index

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"

	"chronik/internal/base/crc32c"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
	"chronik/internal/testing/vfstest"
	"chronik/internal/views/search/text"
)

// build indexes n records whose value is their offset and a word that all have.
func build(b *Builder, start kafka.Offset, n int) {
	b.Reset(start)
	extend(b, start, n)
}

func extend(b *Builder, start kafka.Offset, n int) {
	var words text.Splitter
	for i := range kafka.Offset(n) {
		if i%100 == 0 {
			b.Batch(5000)
		}
		r := record.View{Offset: start + i, Timestamp: int64(1000 + start + i), Value: fmt.Appendf(nil, `{"n":"id%dx","all":1} %s`, start+i, "")}
		words.Split(&r)
		b.Add(&r, &words)
	}
	b.End(start + kafka.Offset(n))
}

func write(t *testing.T, fs vfs.FS, name string, b *Builder) *Range {
	t.Helper()
	f, err := fs.Create(name)
	if err != nil {
		t.Fatal(err)
	}
	if err := b.Write(f, kafka.TopicPartition{Topic: kafka.TopicID{1, 2}, Partition: 3}, 7); err != nil {
		t.Fatal(err)
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	r, err := Open(fs, name)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = r.Close() })
	return r
}

func pass(*text.Splitter) bool { return true }

// check verifies that each record's block matches its word, and that few others do.
func check(t *testing.T, r *Range, start kafka.Offset, n int) {
	t.Helper()
	if r.Start != start || r.End != start+kafka.Offset(n) || r.Records != int64(n) || r.Epoch != 7 || r.Partition.Partition != 3 {
		t.Fatalf("head %+v", r.Head)
	}
	from, wrong, all := start, 0, 0
	for i, block := range r.Blocks {
		if block.MinTimestamp != int64(1000+from) || block.MaxTimestamp != int64(1000+block.End-1) {
			t.Fatalf("block %d of %d to %d: %+v", i, from, block.End, block)
		}
		for o := from; o < block.End; o += 37 {
			found, err := r.Matching(And(In(text.FieldName(0).Of([]byte("N")), []string{fmt.Sprintf("id%dx", o)}, "", pass), In(text.FieldName(0).Of([]byte("all")), []string{"1"}, "", pass), Prefix("id1"), Exists(text.Value)))
			if err != nil {
				t.Fatal(err)
			}
			if found[i/8]>>(i%8)&1 == 0 && fmt.Sprint(o)[0] == '1' {
				t.Fatalf("offset %d is not found in block %d", o, i)
			}
			for j := range r.Blocks {
				all++
				if found[j/8]>>(j%8)&1 == 1 && i != j {
					wrong++
				}
			}
		}
		from = block.End
	}
	if len(r.Blocks) > 1 && wrong*10 > all {
		t.Errorf("%d of %d blocks match by chance", wrong, all)
	}
}

func TestRange(t *testing.T) {
	fs := vfstest.NewMem(0)
	var b Builder
	for i, n := range []int{1, 5000, 400_000} {
		build(&b, 1000, n)
		check(t, write(t, fs, fmt.Sprint("one", i), &b), 1000, n)
	}
	// Ranges that follow each other can be joined.
	build(&b, 1000, 30_000)
	first := write(t, fs, "first", &b)
	build(&b, 31_000, 50_000)
	second := write(t, fs, "second", &b)
	b.Reset(1000)
	for _, r := range []*Range{first, second} {
		if err := b.Append(r); err != nil {
			t.Fatal(err)
		}
	}
	joined := write(t, fs, "joined", &b)
	if len(joined.Blocks) != len(first.Blocks)+len(second.Blocks) || joined.Bytes != first.Bytes+second.Bytes {
		t.Errorf("joined %d blocks, %d bytes", len(joined.Blocks), joined.Bytes)
	}
	check(t, joined, 1000, 80_000)
}

// A changed byte is noticed before anything is believed.
func TestDamage(t *testing.T) {
	fs := vfstest.NewMem(0)
	var b Builder
	build(&b, 0, 20_000)
	name := "file"
	_ = write(t, fs, name, &b)
	r := rand.New(rand.NewPCG(1, 2))
	f, err := fs.OpenReadWrite(name)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = f.Close() }()
	size, _ := f.Size()
	whole := func() error {
		opened, err := Open(fs, name)
		if err != nil {
			return err
		}
		defer func() { _ = opened.Close() }()
		return new(Builder).Append(opened)
	}
	if err := whole(); err != nil {
		t.Fatal(err)
	}
	for range 50 {
		at := r.Int64N(size)
		var old [1]byte
		_, _ = f.ReadAt(old[:], at)
		_, _ = f.WriteAt([]byte{old[0] ^ 1<<r.IntN(8)}, at)
		if err := whole(); !errors.Is(err, ErrDamaged) {
			t.Errorf("byte %d of %d changed: %v", at, size, err)
		}
		_, _ = f.WriteAt(old[:], at)
	}
	if err := f.Truncate(size - 1); err != nil {
		t.Fatal(err)
	}
	if err := whole(); !errors.Is(err, ErrDamaged) {
		t.Errorf("truncated: %v", err)
	}
}

// Files stay valid after an upgrade. So whatever changes the filters of a record has to raise
// Rules, unless it only adds terms and blocks say that they have them, as for long prefixes and
// pairs.
func TestFormat(t *testing.T) {
	for pairs, want := range map[int]uint32{0: 0x10f91dd4, pairsMax: 0xb223d0b5} { // with pairs and without
		f := Filter{pairs: pairs}
		var words text.Splitter
		for _, value := range []string{`{"customer":42,"order":{"id":"o-10000017"},"tags":["Größe","東京"]}`, "connection refused by 10.0.0.1", "\x00\x01binary"} {
			words.Split(&record.View{Key: []byte("key"), Value: []byte(value)})
			f.Add(&words)
		}
		sum := crc32c.New()
		_ = binary.Write(sum, le, f.bits)
		if got := sum.Sum32(); got != want || Rules != 4 {
			t.Errorf("the filter has the checksum %#x, want %#x: raise Rules", got, want)
		}
	}
}
