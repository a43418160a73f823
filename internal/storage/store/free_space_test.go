package store

import (
	"errors"
	"math/rand/v2"
	"path"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/storage/log"
	"chronik/internal/testing/txntest"
	"chronik/internal/testing/vfstest"
)

func smallBatch(id kafka.ProducerID, sequence int32) *record.Builder {
	b := record.NewBuilder()
	b.ProducerID, b.ProducerEpoch, b.BaseSequence = id, 0, sequence
	b.Add(time.Now().UnixMilli(), nil, make([]byte, 100))
	return b
}

func copyBatch(t *testing.T, p *Partition, b record.Batch, epoch kafka.LeaderEpoch) {
	t.Helper()
	b.SetBaseOffset(p.LogEnd())
	b.SetLeaderEpoch(epoch)
	_, err := p.AppendReplicated(b, false)
	must(t, err)
}

func commitAll(t *testing.T, p *Partition) {
	waitDurable(t, p)
	p.SetHighWatermark(p.LogEnd())
}

// fillWithSmall appends batches of all kinds of producers. Producer 9 ends no transaction.
func fillWithSmall(t *testing.T, p *Partition, n int, seed uint64) {
	rng := rand.New(rand.NewPCG(seed, 0))
	var txns txntest.Batches
	for i := range n {
		id := kafka.ProducerID(rng.IntN(7) - 1)
		if i == n/3 || i > n/3 && rng.IntN(50) == 0 {
			id = 9
		}
		b := smallBatch(id, 0)
		if id >= 2 {
			txns.Join(b, id)
		}
		b.BaseSequence = int32(i)
		batch := record.Batch(b.Build())
		if id >= 2 && id < 9 && rng.IntN(3) == 0 {
			batch = txns.End(id, record.ControlType(rng.IntN(2)), 1)
		}
		copyBatch(t, p, batch, kafka.LeaderEpoch(i/1000))
	}
	commitAll(t, p)
}

// The headers of the deleted batches alone would not fit. What stays of them gives the same state
// of the producers as the whole log, when a truncation has to rebuild it.
func TestSmallBatchesReturnTheirSpace(t *testing.T) {
	const n, start = 4000, 3990
	for seed := range uint64(5) {
		synctest.Test(t, func(t *testing.T) {
			fs := vfstest.NewMem(0)
			s := openStore(t, fs, reserving)
			p, whole := create(t, s, 1), create(t, s, 2)
			fillWithSmall(t, p, n, seed)
			fillWithSmall(t, whole, n, seed)
			time.Sleep(time.Minute)
			fs.SetCapacity(fs.Used() + 150_000)
			must(t, p.SetLogStart(background, start))
			time.Sleep(10 * time.Second)
			if size, err := p.Bytes(); err != nil || size > 10_000 {
				t.Errorf("seed %d: the log has %d bytes: %v", seed, size, err)
			}
			fs.SetCapacity(0)
			must(t, s.Close())
			_, err := Verify(background, fs, "data", "", func(kafka.TopicID) bool { return true }, func(found Problem) {
				t.Errorf("seed %d: %+v", seed, found)
			})
			must(t, err)
			s = openStore(t, fs, reserving)
			defer s.Close()
			var states [2][]log.ProducerState
			for i := range states {
				p := s.Partition(id(i + 1))
				must(t, p.Truncate(background, start+1))
				states[i] = p.log.Load().ProducerStates()
			}
			if len(states[0]) != 7 || !slices.Equal(states[0], states[1]) {
				t.Errorf("seed %d: the producers are %v, want %v", seed, states[0], states[1])
			}
		})
	}
}

// Each producer's last batches keep their headers. If those do not fit, one look is enough.
func TestRefusedRewriteIsNotRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := vfstest.NewMem(0)
		s := openStore(t, fs, reserving)
		defer s.Close()
		p := create(t, s, 1)
		for id := range kafka.ProducerID(4000) {
			copyBatch(t, p, smallBatch(id, 0).Build(), 0)
		}
		commitAll(t, p)
		must(t, p.SetLogStart(background, 3990))
		_, err := p.Seal()
		must(t, err)
		time.Sleep(time.Minute)
		fs.SetCapacity(fs.Used() + 150_000)
		time.Sleep(10 * time.Second)
		before := fs.Operations()
		if time.Sleep(30 * time.Second); fs.Operations() != before || s.Stats().Cleaner.Cramped != 1 {
			t.Errorf("%d changes of the disk, %+v", fs.Operations()-before, s.Stats().Cleaner)
		}
		fs.SetCapacity(fs.Used() + 400_000)
		time.Sleep(5 * time.Second)
		wantSize(t, p, 12)
	})
}

// The log's start rises only over records that expire, not over the gap after them.
func TestRetentionStopsBeforeGap(t *testing.T) {
	for old := range 3 {
		synctest.Test(t, func(t *testing.T) {
			s := reopen(t, vfstest.NewMem(0), func(o *testOptions) {
				lagging(o)
				o.Config.Topic.RetentionMillis = -1
			})
			defer s.Close()
			p, c := create(t, s, 1), s.o.Config.Topic
			for i := range old {
				commit(t, p, 0, time.Now().Add(-2*time.Hour), distinct(i), "expires")
			}
			commit(t, p, 0, time.Now(), "key", "replaced")
			commit(t, p, 0, time.Now(), "key", "replaced", "key", "stays")
			time.Sleep(3 * time.Minute)
			wantGone(t, s.o.FS, "replaced")
			c.CleanupPolicy, c.RetentionMillis = config.CleanupPolicy{Delete: true}, time.Hour.Milliseconds()
			s.Reconfigure(id(1), c)
			if time.Sleep(5 * time.Second); p.LogStart() != kafka.Offset(old) {
				t.Errorf("%d records have expired, but the log starts at offset %d", old, p.LogStart())
			}
		})
	}
}

// A deletion finds space for a new segment, but not for the snapshot of the producers. Wherever it
// crashes, a retry of the last batch is still recognized.
func TestDeletionWithoutSpaceKeepsProducers(t *testing.T) {
	for step, crashed := int64(0), true; crashed; step++ {
		synctest.Test(t, func(t *testing.T) {
			mem, rng := vfstest.NewMem(0), rand.New(rand.NewPCG(1, uint64(step)))
			fs := vfstest.NewFault(mem, clock.System{})
			manual := func(o *testOptions) { o.NoBackground = true }
			s := openStore(t, fs, manual)
			p := create(t, s, 1)
			for sequence := range int32(3) {
				_, err := p.Append(smallBatch(7, sequence).Build(), 0, record.FromClient)
				must(t, err)
			}
			commitAll(t, p)
			must(t, s.Checkpoint())
			fs.Add(vfstest.Rule{Path: "*.snapshot*", Err: syscall.ENOSPC})
			mem.KillAfter(step, rng)
			_ = p.SetLogStart(background, 3)
			crashed = chans.Closed(mem.Died())
			next := mem.PowerLoss(rng)
			_ = s.Close()
			s = openStore(t, next, manual)
			defer s.Close()
			p = s.Partition(id(1))
			if _, err := p.Append(smallBatch(7, 2).Build(), 0, record.FromClient); err != nil || p.LogEnd() != 3 {
				t.Errorf("step %d: after a retry, the log ends at offset %d: %v", step, p.LogEnd(), err)
			}
		})
	}
}

// On a full disk, retention waits for a backup that grows, but not long for one that is stuck.
func TestFullDiskAwaitsBackup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := vfstest.NewMem(0)
		s := openStore(t, fs, reserving)
		defer s.Close()
		p, c := create(t, s, 1), s.o.Config.Topic
		fillLog(t, p, 50, distinct)
		time.Sleep(time.Second)
		fs.SetCapacity(fs.Used() + leastFree/2)
		time.Sleep(2 * time.Second)
		c.Undoable, c.RetentionBytes = true, 190_000
		s.Reconfigure(id(1), c)
		for _, end := range []kafka.Offset{0, 10, 20} {
			p.SetCopyEnd(end)
			if time.Sleep(10 * time.Second); p.LogStart() != end {
				t.Errorf("the backup ends at offset %d, but the log starts at %d", end, p.LogStart())
			}
		}
		if time.Sleep(20 * time.Second); p.LogStart() != 40 {
			t.Errorf("with a stuck backup, the log starts at offset %d", p.LogStart())
		}
	})
}

// Another program has filled the disk, and has also taken the space of the file "reserve".
func TestRemediesAfterTheReserveIsTaken(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*config.Topic)
		stay   int64
	}{
		"all":        {func(c *config.Topic) { c.RetentionBytes = 0 }, 0},
		"size":       {func(c *config.Topic) { c.RetentionBytes = 30_000 }, 2},
		"compaction": {func(c *config.Topic) { c.CleanupPolicy = config.CleanupPolicy{Compact: true} }, 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				fs := vfstest.NewMem(64 << 20)
				s := openStore(t, fs, reserving)
				defer s.Close()
				p, topic := create(t, s, 1), s.o.Config.Topic
				fillLog(t, p, 100, func(int) string { return "key" })
				for range 5 {
					time.Sleep(2 * time.Second)
					fs.SetCapacity(fs.Used())
				}
				c.change(&topic)
				s.Reconfigure(id(1), topic)
				time.Sleep(10 * time.Second)
				wantSize(t, p, c.stay)
			})
		})
	}
}

// A full disk closes the active segment, and has room again before that one is compacted.
func TestCompactionOutlastsTheFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := vfstest.NewMem(64 << 20)
		s := openStore(t, fs, func(o *testOptions) {
			reserving(o)
			o.NoBackground, o.Config.Topic.CleanupPolicy = true, config.CleanupPolicy{Compact: true}
		})
		defer s.Close()
		p := create(t, s, 1)
		fillLog(t, p, 100, func(int) string { return "key" })
		time.Sleep(2 * time.Second)
		fs.SetCapacity(fs.Used() + leastFree)
		s.checkSpace(false)
		_, err := p.Seal()
		must(t, err)
		fs.SetCapacity(64 << 20)
		s.checkSpace(false)
		s.Clean()
		wantSize(t, p, 1)
	})
}

// Partitions that are far smaller than a segment fill the disk together.
func TestFullDiskCompactsSmallPartitions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := vfstest.NewMem(64 << 20)
		s := openStore(t, fs, func(o *testOptions) {
			reserving(o)
			o.Config.Topic.CleanupPolicy = config.CleanupPolicy{Compact: true}
		})
		defer s.Close()
		for i := range 4 {
			fillLog(t, create(t, s, 1+i), 10, func(int) string { return "key" })
		}
		time.Sleep(2 * time.Second)
		fs.SetCapacity(fs.Used() + leastFree)
		time.Sleep(10 * time.Second)
		for _, p := range s.Partitions() {
			wantSize(t, p, 1)
		}
	})
}

// Compaction is held back, and each new segment would take more of the last space.
func TestFullDiskClosesNoTinySegments(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := vfstest.NewMem(64 << 20)
		s := openStore(t, fs, func(o *testOptions) {
			reserving(o)
			o.Config.Topic.CleanupPolicy = config.CleanupPolicy{Compact: true}
			o.Held = func(kafka.TopicPartition, kafka.Offset) kafka.Offset { return 0 }
		})
		defer s.Close()
		p := create(t, s, 1)
		fillLog(t, p, 10, func(int) string { return "key" })
		fs.SetCapacity(fs.Used() + leastFree)
		time.Sleep(time.Minute)
		if l := p.log.Load(); l.ActiveSize() != 0 {
			t.Fatalf("the large segment is still active, with %d bytes", l.ActiveSize())
		}
		b := record.NewBuilder()
		b.Add(time.Now().UnixMilli(), []byte("key"), []byte("commit"))
		_, err := p.Append(b.Build(), 0, record.FromCoordinator)
		must(t, err)
		waitDurable(t, p)
		p.SetHighWatermark(p.LogEnd())
		time.Sleep(time.Minute)
		if p.log.Load().ActiveSize() == 0 {
			t.Error("a segment with one small batch was closed")
		}
	})
}

// After a power loss, the records in the WAL need their space in the segment again, and another
// program has taken all but that of reserve.0.
func TestRecoveryUsesTheLastReserve(t *testing.T) {
	recoverWithoutSpace(t, leastFree)
	recoverWithoutSpace(t, 0)
}

func recoverWithoutSpace(t *testing.T, least int64) {
	synctest.Test(t, func(t *testing.T) {
		fs := vfstest.NewMem(64 << 20)
		manual := func(o *testOptions) {
			reserving(o)
			o.NoBackground = true
			o.Config.WALReferenceMinBytes = 256 << 10
		}
		s := openStore(t, fs, manual)
		s.checkSpace(false)
		p := create(t, s, 1)
		must(t, s.Checkpoint())
		fillLog(t, p, 3, distinct)
		fs = fs.Kill()
		_ = s.Close() // fails: the process is dead
		file, err := fs.OpenReadWrite(path.Join(s.partitionDir(id(1)), log.SegmentName(0)))
		must(t, err)
		must(t, errors.Join(file.Truncate(0), file.Close(), fs.Remove("data/reserve")))
		fs.SetCapacity(fs.Used())
		limit := time.AfterFunc(time.Minute, func() {
			t.Error("the recovery waits for space")
			fs.SetCapacity(0)
		})
		defer limit.Stop()
		s = openStore(t, fs, func(o *testOptions) {
			manual(o)
			o.Config.FreeSpaceReserveBytes = least
		})
		defer s.Close()
		wantSize(t, s.Partition(id(1)), 3)
	})
}
