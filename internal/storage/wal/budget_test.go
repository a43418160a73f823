package wal

import (
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/testing/vfstest"
)

// Shares below ReferenceBytes are stored by reference at no more than ReferenceSyncs a second, and
// the larger ones first.
func TestReferencesWithinBudget(t *testing.T) {
	for _, c := range []struct {
		name  string
		syncs int
		sizes []int // submitted in turn, one every millisecond for 3 s
		least []int // bounds on the references for each size
		most  []int
	}{
		{"no budget", 0, []int{4000, 8000}, []int{0, 1500}, []int{0, 1500}},
		{"ample budget", 5000, []int{999, 2000}, []int{0, 1500}, []int{0, 1500}},
		{"the budget is spent", 200, []int{2000}, []int{590}, []int{620}},
		{"larger shares first", 400, []int{2000, 6000}, []int{0, 1190}, []int{20, 1240}},
		{"beyond the budget", 100, []int{2000, 8000}, []int{0, 1500}, []int{5, 1500}},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := open(t, vfstest.NewMem(0), func(o *Options) { o.FileSize, o.ReferenceBytes, o.ReferenceSyncs = 4<<20, 8000, c.syncs })
				defer l.Close()
				s, references := &Stream{OnDurable: func(int64) {}}, make([]int, len(c.sizes))
				for i := range 3000 {
					kind := i % len(c.sizes)
					e := Entry{Head: []byte("head"), Body: make([]byte, c.sizes[kind]), Reference: slowReference(0), Stream: s}
					if _, err := l.Submit(&e); err != nil {
						t.Fatal(err)
					}
					if e.ByReference {
						references[kind]++
					}
					time.Sleep(time.Millisecond)
				}
				for i, n := range references {
					if n < c.least[i] || n > c.most[i] {
						t.Errorf("%d references of %d bytes, want %d to %d", n, c.sizes[i], c.least[i], c.most[i])
					}
				}
			})
		})
	}
}

// Few streams have small references between two releases, so that a recovery opens few files.
func TestStreamsWithSmallReferencesAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := open(t, vfstest.NewMem(0), func(o *Options) { o.FileSize, o.ReferenceBytes, o.ReferenceSyncs = 4<<20, 8000, 5000 })
		defer l.Close()
		refers := func(s *Stream, size int) bool {
			time.Sleep(time.Millisecond)
			e := Entry{Head: []byte("head"), Body: make([]byte, size), Reference: slowReference(0), Stream: s}
			if _, err := l.Submit(&e); err != nil {
				t.Fatal(err)
			}
			return e.ByReference
		}
		streams := make([]Stream, budgetStreams+1)
		for i := range streams {
			streams[i].OnDurable = func(int64) {}
			if got := refers(&streams[i], 2000); got != (i < budgetStreams) {
				t.Fatalf("stream %d by reference: %v", i, got)
			}
		}
		last := &streams[budgetStreams]
		if !refers(&streams[0], 2000) || !refers(last, 8000) {
			t.Error("the limit applies to a stream that has references, or to a large share")
		}
		l.Release(l.Durable())
		if !refers(last, 2000) {
			t.Error("the limit still applies after a release")
		}
	})
}
