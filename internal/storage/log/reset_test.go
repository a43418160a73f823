package log

import (
	"math/rand/v2"
	"testing"

	"chronik/internal/base/kafka"
	"chronik/internal/testing/vfstest"
)

// TestResetSegmentsStayAway resets a log, which then gets its first batch after a gap. Neither the
// synced state of that process nor that of its recovery may lead to the old segments after a power
// loss.
func TestResetSegmentsStayAway(t *testing.T) {
	for seed := range uint64(40) {
		rng := rand.New(rand.NewPCG(seed, 0))
		fs := vfstest.NewMem(0)
		durableDirs(t, fs)
		o := options(fs, Config{SegmentBytes: 100_000, IndexIntervalBytes: 1})
		l := openFresh(t, o)
		for range 3 {
			mustAppend(t, l, plain(2, 10, 1), 0)
			must(t, l.Roll())
		}
		_, err := l.Sync()
		must(t, err)
		must(t, l.Reset(0))
		state := l.Synced()
		if seed%2 == 1 {
			fs = fs.PowerLoss(rng) // the append below is in the WAL, and is replayed
		}
		r := CompactedRange{From: 0, Next: 101, Batches: placed(100, 1, plain(1, 10, 1))}
		o.Checkpoint, o.Unclean = &state, true
		if seed%2 == 0 {
			mustAppendCompacted(t, l, r)
		} else {
			o.FS = fs
			l, err = Open(o)
			must(t, err)
			_, err = l.ReplayCompacted(&r, 100, 0)
			must(t, err)
			must(t, l.FinishRecovery())
		}
		later := l.Synced()
		o.FS, o.Checkpoint = fs.PowerLoss(rng), &later
		_ = l.Close() // its disk is gone
		l = openFresh(t, o)
		for from := range kafka.Offset(6) {
			if got, _, err := l.ReadCopy(nil, from, 1, l.LogEnd(), true); len(got) > 0 || err != nil {
				t.Fatalf("seed %d: offset %d has %d bytes from before the reset (%v)", seed, from, len(got), err)
			}
		}
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
