package store

import (
	"fmt"
	"testing"
	"testing/synctest"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/storage/log"
	"chronik/internal/testing/vfstest"
)

// TestDeleteRecordsAfterGap: the last segment of a follower has no batches, because compaction
// removed all of its offsets, and then all records are deleted. After a crash the start finds the
// next append.
func TestDeleteRecordsAfterGap(t *testing.T) {
	for _, first := range []kafka.Offset{0, 5} {
		for _, power := range []bool{false, true} {
			t.Run(fmt.Sprint(first, " ", power), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					fs := vfstest.NewMem(0)
					s := openStore(t, fs, nil)
					p := create(t, s, 1)
					replicated := func(at kafka.Offset) {
						t.Helper()
						b := record.NewBuilder()
						b.Add(1, []byte("k"), []byte("v"))
						batch := record.Batch(b.Build())
						batch.SetBaseOffset(at)
						batch.SetLeaderEpoch(0)
						if _, err := p.AppendReplicated(batch, false); err != nil {
							t.Fatal(err)
						}
					}
					for at := range first {
						replicated(at)
					}
					if first > 0 {
						l, err := p.opened()
						if err == nil {
							err = p.roll(l)
						}
						if err != nil {
							t.Fatal(err)
						}
					}
					if _, err := p.AppendCompacted(&log.CompactedRange{From: first, Next: 20}); err != nil {
						t.Fatal(err)
					}
					waitDurable(t, p)
					p.SetHighWatermark(20)
					if err := p.SetLogStart(background, 20); err != nil {
						t.Fatal(err)
					}
					replicated(20)
					waitDurable(t, p)
					if power {
						fs = fs.PowerLoss(nil)
					} else {
						fs = fs.Kill()
					}
					_ = s.Close()
					s = openStore(t, fs, nil)
					if p = s.Partition(id(1)); p.LogStart() != 20 || p.LogEnd() != 21 {
						t.Errorf("offsets %d to %d", p.LogStart(), p.LogEnd())
					}
					if err := s.Close(); err != nil {
						t.Error(err)
					}
					verifyStore(t, fs)
				})
			})
		}
	}
}
