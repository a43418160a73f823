package store

import (
	"math/rand/v2"
	"path"
	"strings"
	"testing"
	"testing/synctest"

	"chronik/internal/base/clock"
	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

var recentFile = path.Join(path.Dir(firstSegment(1)), "recent-producers")

// openAtLevel opens a store with large segments, which writes checkpoints only when asked to.
func openAtLevel(t *testing.T, disk vfs.FS, level compat.Level) (*Store, *Partition) {
	s := openStore(t, disk, func(o *testOptions) { o.NoBackground, o.Config.Topic.SegmentBytes = true, 1<<30 })
	s.FollowLevel(func() compat.Level { return level })
	return s, create(t, s, 1)
}

// send appends a batch of one record as an idempotent producer.
func send(t *testing.T, p *Partition, producer kafka.ProducerID, sequence int32, size int) Result {
	t.Helper()
	b := record.NewBuilder()
	b.ProducerID, b.ProducerEpoch, b.BaseSequence = producer, 0, sequence
	b.Add(1000, nil, make([]byte, size))
	r, err := p.Append(b.Build(), 0, record.FromClient)
	must(t, err)
	waitDurable(t, p)
	return r
}

// sendOld fills a log with 2 MiB from producer 7, whose last sequence number is 15.
func sendOld(t *testing.T, p *Partition) {
	for i := range int32(16) {
		send(t, p, 7, i, 128<<10)
	}
}

func TestStartAfterCrashSkipsOldRecords(t *testing.T) {
	syncs := map[compat.Level]int{}
	for level, skips := range map[compat.Level]bool{17: false, 18: true} {
		synctest.Test(t, func(t *testing.T) {
			mem := vfstest.NewMem(0)
			counted := vfstest.NewFault(mem, clock.System{})
			s, p := openAtLevel(t, counted, level)
			sendOld(t, p)
			counted.Add(vfstest.Rule{Path: partitionsDir, Op: vfstest.OpSync | vfstest.OpSyncDir,
				Hook: func(vfstest.Operation, string) { syncs[level]++ }})
			must(t, s.Checkpoint())
			send(t, p, 8, 0, 20<<10)
			disk := vfstest.NewBadSector(mem.Kill(), vfstest.Sector{}, "")
			_ = s.Close()
			s, p = openAtLevel(t, disk, level)
			defer s.Close()
			pages := 0
			for _, used := range disk.Used() {
				if used.Name == firstSegment(1) {
					pages++
				}
			}
			if pages < 64 != skips {
				t.Errorf("level %d: the start has read %d pages of the segment", level, pages)
			}
			if !send(t, p, 7, 15, 128<<10).Duplicate || !send(t, p, 8, 0, 20<<10).Duplicate {
				t.Errorf("level %d: a retry was stored again", level)
			}
		})
	}
	if syncs[18] > syncs[17] {
		t.Errorf("syncs by level: %v", syncs)
	}
}

// Whatever becomes of the recent snapshot, producer 7 is known only if the log has its records.
func TestRecentSnapshotFitsTheLog(t *testing.T) {
	for seed := range testkit.Seeds(t, 24, 12) {
		synctest.Test(t, func(t *testing.T) {
			rng, mem := rand.New(rand.NewPCG(seed, 1)), vfstest.NewMem(0)
			s, p := openAtLevel(t, mem, compat.Newest)
			send(t, p, 6, 0, 100)
			must(t, s.Checkpoint())
			sendOld(t, p)
			must(t, s.Checkpoint())
			if seed%4 == 0 { // after a restart, the next checkpoint does not renew the snapshot
				mem = mem.Kill()
				_ = s.Close()
				s, p = openAtLevel(t, mem, compat.Newest)
			}
			truncated := seed%2 == 0
			if truncated {
				must(t, p.Truncate(background, 1))
				produce(t, p, 0, 100, strings.Split("abcdefghijklmnopqrstuvwxyz", "")...)
				waitDurable(t, p)
			}
			switch seed % 3 {
			case 0:
				must(t, s.Checkpoint())
			case 1:
				must(t, mem.Corrupt(recentFile, rng.Int64N(100), 1))
			}
			if rng.IntN(2) == 0 {
				mem = mem.Kill()
			} else {
				mem = mem.PowerLoss(rng)
			}
			_ = s.Close()
			s, p = openAtLevel(t, mem, compat.Newest)
			defer s.Close()
			if _, err := p.Log(); err != nil {
				t.Fatal(err)
			}
			if l := p.log.Load(); l.HasProducer(7) == truncated || !l.HasProducer(6) {
				t.Errorf("seed %d: the producers are %+v", seed, l.ProducerStates())
			}
		})
	}
}

// Only the partition's directory is newer than the other files, so the log loses the records that
// its recent snapshot describes, and other records get their offsets.
func TestRecentSnapshotBeyondTheEndIsRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := vfstest.NewMem(0)
		s, p := openAtLevel(t, mem, compat.Newest)
		send(t, p, 6, 0, 100)
		older := mem.Clone()
		sendOld(t, p)
		must(t, s.Checkpoint())
		content, err := vfs.ReadFile(mem, recentFile)
		must(t, err)
		must(t, s.Close())
		older = older.Kill()
		must(t, vfs.ReplaceFile(older, recentFile, content))

		s, p = openAtLevel(t, older, compat.Newest)
		produce(t, p, 0, 100, strings.Split("abcdefghijklmnopqrstuvwxyz", "")...)
		must(t, s.Close())
		s, p = openAtLevel(t, older.PowerLoss(nil), compat.Newest)
		defer s.Close()
		if send(t, p, 7, 0, 100).Duplicate {
			t.Error("the first batch of a producer counts as a retry")
		}
	})
}

// Without the WAL, nothing tells whether the log was truncated below its recent snapshot.
func TestResetWALRemovesRecentSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := vfstest.NewMem(0)
		s, p := openAtLevel(t, mem, compat.Newest)
		sendOld(t, p)
		must(t, s.Checkpoint())
		mem = mem.Kill()
		_ = s.Close()
		_, err := mem.Stat(recentFile)
		must(t, err)
		must(t, mem.RemoveAll(path.Join("data", walDir)))
		_, err = ResetWAL(background, mem, "data", true, true)
		must(t, err)
		if _, err := mem.Stat(recentFile); err == nil {
			t.Error("the recent snapshot is still there")
		}
	})
}
