package log

import (
	"errors"
	"testing"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/testing/vfstest"
)

// A read tells whether it may have an empty batch, also after a restart, and also if a header lies
// in two chunks of the verification.
func TestReadReportsEmptyBatches(t *testing.T) {
	overhead := len(plain(1, verifyChunk/2, 1000)) - verifyChunk/2
	for _, early := range []int{0, 1, 11, record.HeaderSize - 1, record.HeaderSize} {
		o := options(vfstest.NewMem(0), Config{})
		l := openFresh(t, o)
		large := plain(1, verifyChunk-overhead-early, 1000)
		for i, b := range []record.Batch{large, record.AppendEmpty(nil, large), large, large} {
			b.SetBaseOffset(kafka.Offset(i))
			b.SetLeaderEpoch(0)
			if _, err := l.AppendCompacted(&CompactedRange{From: b.BaseOffset(), Next: b.NextOffset(), Batches: b}); err != nil {
				t.Fatal(err)
			}
		}
		check := func(from, limit kafka.Offset, want bool) {
			t.Helper()
			s, err := l.Read(from, 1<<20, limit, true)
			if s.Release(); err != nil || s.Next != limit || s.Empties != want {
				t.Errorf("%d bytes early, offsets %d to %d: %+v, %v", early, from, limit, s, err)
			}
		}
		for range 2 {
			check(0, 4, true)
			check(0, 1, false)
			check(1, 2, true)
			check(2, 4, false)
			synced, err := l.Sync()
			if err = errors.Join(err, l.Close()); err != nil {
				t.Fatal(err)
			}
			o.Checkpoint = &synced // without it, Open would read the batches
			l = openFresh(t, o)
		}
	}
}
