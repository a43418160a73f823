package store

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"path"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
	"chronik/internal/storage/log"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

func deny(fs vfs.FS, n int) (faulty *vfstest.Fault, allow func()) {
	faulty = vfstest.NewFault(fs, clock.System{})
	return faulty, faulty.Add(vfstest.Rule{Path: path.Join(partitionsDir, id(n).String()), Err: syscall.EACCES})
}

// After a power loss, the node may not open the files of a partition whose records only the WAL
// has. It runs and restarts without them, and loses none.
func TestPendingPartition(t *testing.T) {
	for name, options := range map[string]func(*testOptions){"at the start": nil, "late": lateOptions} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				mem := vfstest.NewMem(0)
				s := openStore(t, mem, nil)
				for n := 1; n <= 2; n++ {
					produce(t, create(t, s, n), 0, 10, "a", "b")
					waitDurable(t, s.Partition(id(n)))
				}
				var allow func()
				for round := range 3 {
					if round == 2 {
						must(t, s.Close())
					}
					mem = mem.PowerLoss(nil)
					_ = s.Close()
					var fs vfs.FS
					fs, allow = deny(mem, 1)
					s = openStore(t, fs, options)
					for range 20 { // more than a file of the WAL
						produce(t, s.Partition(id(2)), 0, 5000, "more")
						waitDurable(t, s.Partition(id(2)))
					}
					must(t, s.Checkpoint())
					time.Sleep(time.Minute)
					p := s.Partition(id(1))
					if unreadable, _ := p.Failure(); !unreadable || p.LogEnd() != 2 {
						t.Fatalf("unreadable: %v; the log ends at %d", unreadable, p.LogEnd())
					}
				}
				allow()
				must(t, s.Checkpoint())
				if got := fmt.Sprint(content(t, s.Partition(id(1)))); got != "[a b]" || len(s.wal.NeededFiles()) != 1 {
					t.Errorf("records %s; the WAL needs %v", got, s.wal.NeededFiles())
				}
				mem = mem.PowerLoss(nil)
				_ = s.Close()
				s = openStore(t, mem, nil)
				defer s.Close()
				if one, two := content(t, s.Partition(id(1))), content(t, s.Partition(id(2))); len(one) != 2 || len(two) != 62 {
					t.Errorf("%d and %d records after a restart", len(one), len(two))
				}
			})
		})
	}
}

// A pending partition keeps the WAL's record of an append that never reached another partition's
// segment. That record must not return when its offsets are in use again.
func TestPendingPartitionKeepsTornReference(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := &stalled{Mem: vfstest.NewMem(0)}
		s := openStore(t, fs, nil)
		p, pending := create(t, s, 1), create(t, s, 2)
		fs.stall.Store(true)
		produce(t, p, 0, 40<<10, "torn", "too")
		produce(t, pending, 0, 10, "v")
		waitDurable(t, pending)
		mem := fs.PowerLoss(nil)
		_ = s.Close()
		faulty, _ := deny(mem, 2)
		s = openStore(t, faulty, nil)
		produce(t, s.Partition(id(1)), 0, 10, "new")
		waitDurable(t, s.Partition(id(1)))
		mem = mem.PowerLoss(nil)
		_ = s.Close()
		s = openStore(t, mem, nil)
		defer s.Close()
		if got := fmt.Sprint(content(t, s.Partition(id(1))), content(t, s.Partition(id(2)))); got != "[new] [v]" {
			t.Errorf("records: %s", got)
		}
	})
}

// Below the level of compat.CarriedRecords, a full WAL stops the node rather than lose the records.
func TestPendingPartitionFillsWAL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		faulty, _ := deny(filledStore(t, false), 2)
		s := openStore(t, faulty, func(o *testOptions) { o.Config.WALMaxBytes, o.Config.WALReferenceMinBytes = 1<<20, -1 })
		defer s.Close()
		p := s.Partition(id(1))
		for i := 0; i < 1000 && s.failed() == nil; i++ {
			_, _ = p.Append(batch(5000, "more"), max(p.Epoch().Epoch, 0), record.FromClient) // it fails in the end
			time.Sleep(10 * time.Millisecond)
		}
		if err := s.failed(); err == nil || !strings.Contains(err.Error(), "keeps the records of partition") {
			t.Errorf("the store has failed with %v", err)
		}
	})
}

// randomChanges leaves a partition with all kinds of operations in the WAL, and some in the
// checkpoint.
func randomChanges(t *testing.T, s *Store, p *Partition, rng *rand.Rand) {
	epoch := kafka.LeaderEpoch(1)
	for i := range 2 + rng.IntN(30) {
		within := p.LogStart() + kafka.Offset(rng.Int64N(int64(p.LogEnd()-p.LogStart())+1))
		switch rng.IntN(14) {
		case 0:
			must(t, s.Checkpoint())
		case 1:
			epoch++
			must(t, p.StartEpoch(background, epoch))
		case 2:
			must(t, p.Truncate(background, within))
		case 3:
			p.SetHighWatermark(within)
			must(t, p.SetLogStart(background, within))
		case 4:
			must(t, p.Reset(background, log.ResetState{Offset: p.LogEnd() + 5}))
		default:
			produce(t, p, epoch, []int{10, 3000, 20 << 10}[rng.IntN(3)], fmt.Sprint(i))
			waitDurable(t, p)
		}
	}
	produce(t, p, epoch, 10, "last")
	waitDurable(t, p)
}

// overflow writes twice the size of the WAL to partition 2, or until the process is killed.
func overflow(s *Store) error {
	for range 100 {
		if _, err := s.Partition(id(2)).Append(batch(5000, "more"), 0, record.FromClient); err != nil {
			return err
		}
		if err := s.wal.WaitDurable(background, s.wal.Next()-1); err != nil {
			return err
		}
	}
	return nil
}

// However long a partition is pending, and however often the node crashes meanwhile, the others go
// on, and it ends up as after an undisturbed recovery.
func TestCarriedRecordsLeaveTheWAL(t *testing.T) {
	state := func(p *Partition) string {
		return fmt.Sprint(p.LogStart(), p.LogEnd(), content(t, p), logOf(p).EpochsIn(0, p.LogEnd()), p.Damaged())
	}
	for seed := range testkit.Seeds(t, 30, 10) {
		synctest.Test(t, func(t *testing.T) {
			rng, mem := rand.New(rand.NewPCG(seed, 1)), vfstest.NewMem(0)
			options := func(o *testOptions) { o.Config.WALMaxBytes, o.RecoverySyncs = 256<<10, rng.IntN(2)-1 }
			s := openStore(t, mem, options)
			create(t, s, 2)
			randomChanges(t, s, create(t, s, 1), rng)
			mem = mem.PowerLoss(rng)
			_ = s.Close()
			twin := openStore(t, mem.Clone(), nil)
			defer twin.Close()
			for round := range kafka.LeaderEpoch(3) {
				faulty, _ := deny(mem, 1)
				s = openStore(t, faulty, options)
				if round != 1 { // otherwise the node does not learn the level
					s.FollowLevel(func() compat.Level { return compat.CarriedRecords.Level })
				}
				if e := s.Partition(id(1)).LastRecordEpoch(); e != kafka.NoLeaderEpoch && e != twin.Partition(id(1)).LastRecordEpoch() {
					t.Errorf("seed %d: the last record is said to be of epoch %d", seed, e)
				}
				if rng.IntN(2) == 0 && s.Partition(id(1)).EndUnknown() == nil {
					must(t, s.Partition(id(1)).StartEpoch(background, 100+round))
					must(t, twin.Partition(id(1)).StartEpoch(background, 100+round))
				}
				if round == 2 {
					mem.KillAfter(1+rng.Int64N(200), rng)
				}
				if err := overflow(s); err != nil && round != 2 {
					t.Errorf("seed %d: %v", seed, err)
				}
				if rng.IntN(3) == 0 {
					_ = s.Close() // it may have been killed
				}
				mem = mem.PowerLoss(rng)
				_ = s.Close()
			}
			for range 2 {
				s = openStore(t, mem, options)
				got, want := s.Partition(id(1)), twin.Partition(id(1))
				if got.Epoch() != want.Epoch() || state(got) != state(want) {
					t.Errorf("seed %d: %s in %v, want %s in %v", seed, state(got), got.Epoch(), state(want), want.Epoch())
				}
				must(t, s.Checkpoint())
				mem = mem.PowerLoss(rng)
				_ = s.Close()
			}
			if c, err := readCheckpoint(mem, "data"); err != nil || len(c.carried) > 0 && len(c.carried[0]) > 0 {
				t.Errorf("seed %d: the checkpoint still carries records: %v", seed, err)
			}
		})
	}
}

// The process cannot repeat a failed sync of the partition's directory, but it runs on.
func TestFailedSyncOfPendingPartitionEndsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := vfstest.NewMem(0)
		s := openStore(t, mem, nil)
		create(t, s, 2)
		produce(t, create(t, s, 0), 0, 10, "a")
		waitDurable(t, s.Partition(id(0)))
		mem = mem.PowerLoss(nil)
		_ = s.Close()
		faulty := vfstest.NewFault(mem, clock.System{})
		faulty.Add(vfstest.Rule{Path: id(0).String(), Op: vfstest.OpSyncDir, Times: 1, Err: syscall.EIO})
		s = openStore(t, faulty, func(o *testOptions) { o.Config.WALMaxBytes = 256 << 10 })
		s.FollowLevel(func() compat.Level { return compat.CarriedRecords.Level })
		if err := overflow(s); err != nil || len(s.pendingPartitions()) != 1 {
			t.Errorf("%d partitions are pending: %v", len(s.pendingPartitions()), err)
		}
		mem = mem.PowerLoss(nil)
		_ = s.Close()
		s = openStore(t, mem, nil)
		defer s.Close()
		sameContent(t, s, [][]string{{"a"}})
	})
}

// carrying returns a store whose checkpoint has the only copy of the records of partition 1.
func carrying(t *testing.T, erased func(kafka.TopicID) bool) (s *Store, mem *vfstest.Mem, allow func()) {
	mem = vfstest.NewMem(0)
	s = openStore(t, mem, nil)
	p := create(t, s, 1)
	produce(t, p, 0, 10, "synced")
	waitDurable(t, p)
	must(t, s.Checkpoint())
	produce(t, p, 0, 10, "carried")
	waitDurable(t, p)
	mem = mem.PowerLoss(nil)
	_ = s.Close()
	faulty, allow := deny(mem, 1)
	s = openStore(t, faulty, func(o *testOptions) { o.Erased = erased })
	s.FollowLevel(func() compat.Level { return compat.CarriedRecords.Level })
	must(t, s.Checkpoint())
	if s.carried.Load() == 0 {
		t.Fatal("the checkpoint carries nothing")
	}
	return s, mem, allow
}

func TestResetWALKeepsCarriedRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, mem, _ := carrying(t, nil)
		mem = mem.PowerLoss(nil)
		_ = s.Close()
		must(t, mem.RemoveAll(path.Join("data", walDir)))
		_, err := ResetWAL(background, mem, "data", true, false)
		must(t, err)
		s = openStore(t, mem.PowerLoss(nil), nil)
		defer s.Close()
		if got := fmt.Sprint(content(t, s.Partition(id(1)))); got != "[synced carried]" {
			t.Errorf("records: %s", got)
		}
	})
}

// The carried records of a purged partition go at once, and its files as soon as they can. Until
// then the store says so, also after a restart.
func TestPurgeOfPendingPartition(t *testing.T) {
	for _, restart := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			erased := func(kafka.TopicID) bool { return true }
			s, mem, allow := carrying(t, erased)
			defer func() { _ = s.Close() }()
			if s.DeletePartition(background, id(1)) == nil {
				t.Error("the deletion has succeeded")
			}
			if restart {
				must(t, s.Close())
				var faulty vfs.FS
				faulty, allow = deny(mem, 1)
				s = openStore(t, faulty, func(o *testOptions) { o.Erased = erased })
			}
			want := func(value string, files int, failure error) {
				t.Helper()
				time.Sleep(time.Minute)
				all, err := vfstest.ReadFiles(mem, "data")
				must(t, err)
				if found := all.Holding(value); len(found) != files || !errors.Is(s.Unerased(), failure) {
					t.Errorf("restart %v: %q is in %v: %v", restart, value, found, s.Unerased())
				}
			}
			want("carried", 0, syscall.EACCES)
			allow()
			want("synced", 0, nil)
		})
	}
}

// Only the deletion of its topic removes a leftover: the replica may move back.
func TestLeftoverOfLiveTopicIsNoProblem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _, allow := carrying(t, func(kafka.TopicID) bool { return false })
		defer s.Close()
		_ = s.DeletePartition(background, id(1)) // its files stay
		time.Sleep(time.Minute)
		must(t, s.Unerased())
		allow()
		p := create(t, s, 1)
		produce(t, p, 0, 10, "back")
		waitDurable(t, p)
		must(t, s.Checkpoint())
		time.Sleep(time.Minute)
		if got := fmt.Sprint(content(t, p)); got != "[back]" || !p.hasSegmentBytes() {
			t.Errorf("records: %s", got)
		}
	})
}
