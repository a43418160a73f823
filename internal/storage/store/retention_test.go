package store

import (
	"fmt"
	"math"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/testing/vfstest"
)

func TestRetention(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := vfstest.NewMem(0)
		s := openStore(t, fs, nil)
		p := create(t, s, 1)
		for i := range 40 {
			produce(t, p, 0, 10<<10, fmt.Sprint(i))
		}
		waitDurable(t, p)
		c := s.o.Config.Topic
		for _, forever := range []int64{-1, 18_446_744_073_710, math.MaxInt64} { // the second overflows a time.Duration to 0
			p.SetHighWatermark(p.LogEnd())
			c.CleanupPolicy.Delete, c.RetentionMillis, c.RetentionBytes = true, forever, -1
			s.Reconfigure(id(1), c)
			if s.ApplyRetention(); p.LogStart() != 0 {
				t.Fatalf("retention.ms=%d deletes up to offset %d", forever, p.LogStart())
			}
		}
		p.SetHighWatermark(0)
		c.RetentionMillis, c.RetentionBytes = -1, 150<<10
		s.Reconfigure(id(1), c)
		s.ApplyRetention()
		if p.LogStart() != 0 {
			t.Fatal("retention above the high watermark")
		}
		p.SetHighWatermark(p.LogEnd())
		c.KeepsAll = true
		s.Reconfigure(id(1), c)
		if s.ApplyRetention(); p.LogStart() != 0 {
			t.Fatalf("a topic with unknown configuration keys was deleted up to offset %d", p.LogStart())
		}
		c.KeepsAll = false
		s.Reconfigure(id(1), c)
		used := fs.Used()
		s.ApplyRetention()
		if p.LogStart() == 0 || logOf(p).Size() > 250<<10 || fs.Used() >= used {
			t.Errorf("log start %d, %d bytes are left", p.LogStart(), logOf(p).Size())
		}
		kept := content(t, p)
		c.RetentionMillis, c.RetentionBytes = 1, -1
		s.Reconfigure(id(1), c)
		s.ApplyRetention()
		if p.LogStart() != p.LogEnd() || len(kept) == 0 || logOf(p).Size() != 0 {
			t.Errorf("log start %d, end %d, %d bytes are left", p.LogStart(), p.LogEnd(), logOf(p).Size())
		}
		produce(t, p, 0, 10, "after")
		waitDurable(t, p)
		fs = fs.PowerLoss(rand.New(rand.NewPCG(3, 1)))
		s.Close()
		s = openStore(t, fs, nil)
		defer s.Close()
		p = s.Partition(id(1))
		if got := content(t, p); fmt.Sprint(got) != "[after]" || p.LogStart() != 40 {
			t.Errorf("after a power loss: from %d, %v", p.LogStart(), got)
		}
	})
}

// TestLocalRetention: records that are in the bucket are deleted according to
// local.retention.bytes, others stay as long as the bucket has any, even if retention.bytes is
// exceeded.
func TestLocalRetention(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openStore(t, vfstest.NewMem(0), nil)
		defer s.Close()
		p := create(t, s, 1)
		c := s.o.Config.Topic
		c.CleanupPolicy.Delete, c.RemoteStorage, c.SegmentBytes = true, true, 100<<10
		c.RetentionMillis, c.RetentionBytes, c.LocalRetentionMillis, c.LocalRetentionBytes = -1, -1, -2, 0
		s.Reconfigure(id(1), c)
		for i := range 40 {
			produce(t, p, 0, 10<<10, fmt.Sprint(i))
		}
		waitDurable(t, p)
		p.SetHighWatermark(p.LogEnd())
		type tierRange struct{ Start, End kafka.Offset }
		for _, step := range []struct {
			tier                       tierRange
			retention, atLeast, atMost kafka.Offset
		}{
			{tierRange{}, -1, 0, 0},
			{tierRange{End: 25}, -1, 10, 25},
			{tierRange{End: 25}, 1, 10, 25}, // what was not uploaded stays
			{tierRange{Start: 25, End: 25}, 1, 30, 40},
		} {
			c.RetentionBytes = int64(step.retention)
			s.Reconfigure(id(1), c)
			p.SetTier(step.tier.Start, step.tier.End)
			s.ApplyRetention()
			if start := p.LogStart(); start < step.atLeast || start > step.atMost {
				t.Errorf("with tier %+v and retention.bytes=%d the log starts at offset %d, want %d to %d", step.tier, step.retention, start, step.atLeast, step.atMost)
			}
		}
	})
}

// Deleted partitions must not stay in memory until the next checkpoint, which may be far away.
func TestDeletedPartitionsAreForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openStore(t, vfstest.NewMem(0), nil)
		defer s.Close()
		for i := range 2000 {
			id := kafka.TopicPartition{Topic: kafka.TopicID{2}, Partition: int32(i)}
			p, err := s.CreatePartition(id, s.o.Config.Topic)
			if err != nil {
				t.Fatal(err)
			}
			p.AllowDeletions()
			p.markDirty()
			if i < 10 {
				continue // keep these
			}
			if err := s.DeletePartition(background, id); err != nil {
				t.Fatal(err)
			}
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		if n := len(s.mu.dirty); n < 10 || n > 1000 || int64(n) != s.dirtyCount.Load() {
			t.Errorf("%d dirty partitions, counted as %d, of 10 existing ones", n, s.dirtyCount.Load())
		}
	})
}

// A follower gets several batches at once. When it leads later, those without a timestamp do not
// expire with old ones beside them.
func TestReplicatedWithoutTimestamps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const old, none = 1, record.NoTimestamp
		for _, appends := range [][][]int64{{{old, none, old}}, {{old}, {none, old}}} {
			s := openStore(t, vfstest.NewMem(0), nil)
			p := create(t, s, 1)
			for _, timestamps := range appends {
				var batches []byte
				for i, timestamp := range timestamps {
					b := record.NewBuilder()
					b.Add(timestamp, nil, []byte("v"))
					batch := record.Batch(b.Build())
					batch.SetBaseOffset(p.LogEnd() + kafka.Offset(i))
					batch.SetLeaderEpoch(0)
					batches = append(batches, batch...)
				}
				from := p.LogEnd()
				if r, err := p.AppendReplicated(batches, false); err != nil || r.BaseOffset != from || r.EndOffset() != p.LogEnd() {
					t.Fatal(r, err)
				}
			}
			l, err := p.opened()
			if err != nil {
				t.Fatal(err)
			}
			if start, err := l.RetentionStart(time.Now(), time.Hour.Milliseconds(), -1, 3); err != nil || start != 1 {
				t.Errorf("%v: the log would start at %d (%v), want 1", appends, start, err)
			}
			_ = s.Close()
		}
	})
}
