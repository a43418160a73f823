package log

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"testing"

	"chronik/internal/base/erased"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
	"chronik/internal/testing/vfstest"
)

// erasable returns a log with four closed segments. Each has a batch of three records for each
// codec, so 15 offsets, in leader epoch 1.
func erasable(t testing.TB, fs vfs.FS) *Log {
	l := openFresh(t, options(fs, Config{SegmentBytes: 1 << 20}))
	for range 4 {
		for codec := record.None; codec <= record.Zstd; codec++ {
			b, end := record.NewBuilder(), l.LogEnd()
			b.Codec = codec
			mustAppend(t, l, keyedBy(b, 1000, kv{"k", fmt.Sprint(end)}, kv{"k", fmt.Sprint(end + 1)}, kv{"k", fmt.Sprint(end + 2)}), 1)
		}
		if err := l.Roll(); err != nil {
			t.Fatal(err)
		}
	}
	return l
}

func eraseAll(l *Log) *CleanOptions {
	_, _ = l.Sync() // the next sync reaches the empty segment
	o := cleanAll(l, 0)
	o.Pace, o.Found = func(int64) error { return nil }, func(Damage) {}
	return o
}

func listOf(epoch kafka.LeaderEpoch, offsets ...kafka.Offset) (l erased.List) {
	for _, o := range offsets {
		l = l.With(erased.ListOf(erased.Range{From: o, End: o + 1, Epoch: epoch}))
	}
	return l
}

func TestEraseListed(t *testing.T) {
	l := erasable(t, vfstest.NewMem(0))
	want := everything(t, l)
	// One record of each codec, a whole batch, and the log's last. Segment 30 has another epoch.
	offsets := []kafka.Offset{0, 4, 8, 10, 13, 15, 16, 17, 59}
	list := listOf(1, offsets...).With(listOf(0, 31)).With(listOf(2, 32))
	if segments, end := l.Unerased(list); segments != 4 || end != 60 {
		t.Errorf("before: %d segments up to %d", segments, end)
	}
	r, err := l.EraseListed(t.Context(), list, eraseAll(l))
	if err != nil || r.SegmentsAfter != 3 || r.RecordsBefore != 9 {
		t.Fatalf("%+v, %v", r, err)
	}
	for _, o := range offsets {
		delete(want, o)
	}
	if got := everything(t, l); !maps.Equal(got, want) {
		t.Errorf("got %v\nwant %v", got, want)
	}
	batches, _, err := l.Fingerprints(0, 60, 100)
	if segments, _ := l.Unerased(list); segments != 0 || len(batches) != 20 || l.EverCompactedBelow() != 0 || err != nil {
		t.Errorf("%d segments are left; %d batches, compacted below %d, %v", segments, len(batches), l.EverCompactedBelow(), err)
	}
	if segments, end := l.Unerased(list.With(listOf(1, 5))); segments != 1 || end != 15 {
		t.Errorf("for a longer list: %d segments up to %d", segments, end)
	}
	verifyClean(t, l)
	// The offsets from 57 on are copied again, from a replica that has yet to erase them.
	l.OnHighWatermark(57)
	if _, err := l.TruncateTo(57); err != nil {
		t.Fatal(err)
	}
	mustAppend(t, l, keyed(1000, kv{"k", "57"}, kv{"k", "58"}, kv{"k", "59"}), 1)
	if _, end := l.Unerased(list); end != 60 {
		t.Error("a truncation has left the proof")
	}
}

func TestCompactionKeepsOnlyACommonProof(t *testing.T) {
	for _, unproven := range []int{0, 1} {
		l := erasable(t, vfstest.NewMem(0))
		list := listOf(1, 4, 59)
		if _, err := l.EraseListed(t.Context(), list, eraseAll(l)); err != nil {
			t.Fatal(err)
		}
		if unproven > 0 { // as after a repair
			l.allSegments()[3].erased = nil
		}
		mustAppend(t, l, keyed(1000, kv{"other", "v"}), 1)
		r := mustClean(t, l, eraseAll(l))
		if segments, _ := l.Unerased(list); r.SegmentsAfter != 1 || segments != unproven {
			t.Errorf("%d segments are unproven after %+v, want %d", segments, r, unproven)
		}
	}
}

func TestEraseListedWaits(t *testing.T) {
	errFull := errors.New("full")
	for want, change := range map[error]func(*CleanOptions){
		ErrUncommitted: func(o *CleanOptions) { o.Committed = 29 },
		ErrOvertaken:   func(o *CleanOptions) { o.Durable.Segment = 15 },
		errFull:        func(o *CleanOptions) { o.Room = func(int64) error { return errFull } },
	} {
		l := erasable(t, vfstest.NewMem(0))
		o := eraseAll(l)
		change(o)
		_, err := l.EraseListed(t.Context(), listOf(1, 20), o)
		if segments, _ := l.Unerased(listOf(1, 20)); !errors.Is(err, want) || segments != 1 || len(everything(t, l)) != 60 {
			t.Errorf("got %v, want %v; %d segments are left", err, want, segments)
		}
	}
}

// A power loss at any step leaves each segment as it was, or erased.
func TestEraseListedSurvivesPowerLoss(t *testing.T) {
	list := listOf(1, 4, 15, 16, 17)
	for step, finished := int64(0), false; !finished; step++ {
		rng, fs := rand.New(rand.NewPCG(uint64(step), 0)), vfstest.NewMem(0)
		l := erasable(t, fs)
		o := eraseAll(l)
		durableDirs(t, fs)
		fs.KillAfter(step, rng)
		_, err := l.EraseListed(t.Context(), list, o)
		finished = err == nil
		again := options(fs.PowerLoss(rng), Config{SegmentBytes: 1 << 20})
		again.Checkpoint, again.Unclean = &o.Durable, true
		l = openFresh(t, again)
		if n := len(everything(t, l)); len(l.Damaged()) > 0 || n != 60 && n != 59 && n != 56 || finished && n != 56 {
			t.Fatalf("step %d: %d records, damage %v", step, n, l.Damaged())
		}
		if _, err := l.EraseListed(t.Context(), list, eraseAll(l)); err != nil || len(everything(t, l)) != 56 {
			t.Fatalf("step %d: the second attempt: %v", step, err)
		}
		verifyClean(t, l)
	}
}
