package log

import (
	"errors"
	"testing"

	"chronik/internal/base/crc32c"
	"chronik/internal/base/kafka"
	"chronik/internal/testing/vfstest"
)

func TestReadLarge(t *testing.T) {
	// Each batch has two records of that size. The batch at offset 6 is small.
	p := newPagedLog(t, largeBatch, largeBatch/2, largeBatch, 100, largeBatch)
	check := func(from kafka.Offset, maxBytes int, limit, next kafka.Offset) {
		t.Helper()
		s, err := p.ReadLarge(from, maxBytes, limit)
		defer s.Release()
		if err != nil || s.Next != next || (s.Length == 0) != (next == 0) {
			t.Fatalf("from %d: %d bytes up to offset %d, want %d: %v", from, s.Length, s.Next, next, err)
		}
		if want := crc32c.Sum(p.written[s.Position:][:s.Length]); s.CRC != want {
			t.Errorf("from %d: CRC %08x, want %08x", from, s.CRC, want)
		}
	}
	check(0, 1<<20, 10, 6)
	check(0, 1, 10, 2)
	check(0, 4*largeBatch, 10, 4)
	check(2, 1<<20, 4, 4)
	check(8, 1<<20, 10, 10)
	check(1, 1<<20, 10, 0) // within a batch
	check(6, 1<<20, 10, 0)
	check(10, 1<<20, 10, 0)
	if p.fs.read != 0 {
		t.Errorf("%d bytes were read", p.fs.read)
	}
	if _, err := p.TruncateTo(4); err != nil {
		t.Fatal(err)
	}
	check(4, 1<<20, 10, 0)
}

func TestReadLargeEndsWithItsSegment(t *testing.T) {
	l := openFresh(t, options(vfstest.NewMem(0), Config{SegmentBytes: 3 * largeBatch}))
	for range 4 {
		mustAppend(t, l, plain(1, largeBatch, 1000), 3)
	}
	s, err := l.ReadLarge(1, 1<<20, 4)
	defer s.Release()
	if err != nil || s.Next != 2 {
		t.Fatalf("read up to offset %d, want 2: %v", s.Next, err)
	}
}

func TestReadLargeVerifiesEvictedPages(t *testing.T) {
	p := newPagedLog(t, largeBatch, largeBatch)
	p.flip(1000, 1)
	p.fs.evicted = true
	if s, err := p.ReadLarge(0, 1<<20, 4); !errors.Is(err, kafka.ErrCorruptMessage) || s.Length != 0 {
		t.Fatalf("%d bytes of a damaged batch: %v", s.Length, err)
	}
}
