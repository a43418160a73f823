package store

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
	"chronik/internal/storage/log"
	"chronik/internal/testing/vfstest"
)

func TestProduceRestartRead(t *testing.T) {
	for _, how := range []string{"close", "kill", "power"} {
		t.Run(how, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				fs := vfstest.NewMem(0)
				s := openStore(t, fs, nil)
				p := create(t, s, 1)
				if err := p.StartEpoch(background, 1); err != nil {
					t.Fatal(err)
				}
				var want []string
				for i := range 200 {
					v := fmt.Sprint("value-", i)
					size := 100
					if i%20 == 0 {
						size = 20 << 10 // by reference
					}
					if r := produce(t, p, 1, size, v); r.BaseOffset != kafka.Offset(i) {
						t.Fatalf("append %d got offset %d", i, r.BaseOffset)
					}
					want = append(want, v)
				}
				waitDurable(t, p)
				switch how {
				case "close":
					if err := s.Close(); err != nil {
						t.Fatal(err)
					}
				case "kill":
					fs = fs.Kill()
					s.Close()
				case "power":
					fs = fs.PowerLoss(rand.New(rand.NewPCG(1, 1)))
					s.Close()
				}
				s = openStore(t, fs, nil)
				defer s.Close()
				if s.Unclean() != (how != "close") {
					t.Errorf("unclean is %v", s.Unclean())
				}
				p = s.Partition(id(1))
				if p == nil || p.LogEnd() != 200 || p.DurableEnd() != 200 {
					t.Fatal("the partition has changed", p)
				}
				if got := content(t, p); fmt.Sprint(got) != fmt.Sprint(want) {
					t.Fatalf("content: %v", got)
				}
				if e := p.Epoch(); e.Epoch != 1 || e.Offset != 0 {
					t.Errorf("last epoch is %v", e)
				}
				if _, err := p.Append(batch(1, "old"), 0, record.FromClient); !errors.Is(err, log.ErrNotAtEnd) {
					t.Errorf("append in an old epoch: %v", err)
				}
				if err := p.StartEpoch(background, 2); err != nil {
					t.Fatal(err)
				}
				if r := produce(t, p, 2, 1, "more"); r.BaseOffset != 200 {
					t.Fatal(r)
				}
			})
		})
	}
}

func TestChangesSurvive(t *testing.T) {
	for _, how := range []string{"close", "kill", "power", "checkpoint and power"} {
		t.Run(how, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				fs := vfstest.NewMem(0)
				s := openStore(t, fs, nil)
				cut, started, reset, gone, again := create(t, s, 1), create(t, s, 2), create(t, s, 3), create(t, s, 4), create(t, s, 5)
				for i := range 10 {
					for _, p := range []*Partition{cut, started, reset, gone, again} {
						produce(t, p, 1, 10<<10, fmt.Sprint("a", i))
					}
				}
				check := func(err error) {
					t.Helper()
					if err != nil {
						t.Fatal(err)
					}
				}
				check(cut.Truncate(background, 4))
				check(cut.StartEpoch(background, 2))
				produce(t, cut, 2, 9<<10, "b4")
				started.SetHighWatermark(10)
				check(started.SetLogStart(background, 7))
				check(reset.Reset(background, log.ResetState{Offset: 1000}))
				check(reset.StartEpoch(background, 7))
				produce(t, reset, 7, 10, "c")
				check(s.DeletePartition(background, id(4)))
				check(s.DeletePartition(background, id(5)))
				again = create(t, s, 5)
				produce(t, again, 1, 10, "new")
				empty := create(t, s, 6)
				check(empty.StartEpoch(background, 9))
				for _, p := range []*Partition{cut, reset, again} {
					waitDurable(t, p)
				}
				switch how {
				case "close":
					check(s.Close())
				case "kill":
					fs = fs.Kill()
					s.Close()
				case "checkpoint and power":
					check(s.Checkpoint())
					fallthrough
				case "power":
					fs = fs.PowerLoss(rand.New(rand.NewPCG(1, 1)))
					s.Close()
				}
				s = openStore(t, fs, nil)
				defer s.Close()
				want := map[int]string{1: "[a0 a1 a2 a3 b4]", 2: "[a7 a8 a9]", 3: "[c]", 5: "[new]", 6: "[]"}
				for _, p := range s.Partitions() {
					n := int(p.ID().Partition)
					if got := fmt.Sprint(content(t, p)); got != want[n] {
						t.Errorf("partition %d has %s, want %s", n, got, want[n])
					}
					delete(want, n)
				}
				if len(want) > 0 {
					t.Errorf("missing: %v", want)
				}
				if p := s.Partition(id(3)); p.LogStart() != 1000 || p.LogEnd() != 1001 {
					t.Errorf("the reset partition has offsets %d to %d", p.LogStart(), p.LogEnd())
				}
				if e := s.Partition(id(6)).Epoch(); e.Epoch != 9 {
					t.Errorf("the epoch without records is %v", e)
				}
				if e := logOf(s.Partition(id(1))).EndOffsetForEpoch(1); e.Epoch != 1 || e.Offset != 4 {
					t.Errorf("epoch 1 of the truncated partition ends at %v", e)
				}
			})
		})
	}
}

func TestCleanStartWritesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := vfstest.NewMem(0)
		s := openStore(t, fs, nil)
		for n := range 50 {
			p := create(t, s, n)
			produce(t, p, 0, 10, "v")
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		before := fs.Operations()
		s = openStore(t, fs, nil)
		if n := fs.Operations() - before; n > 8 {
			t.Errorf("a clean start made %d changes in the file system", n)
		}
		if s.Unclean() {
			t.Error("recovery at a clean start")
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		// Later appends invalidate the clean checkpoint.
		s = openStore(t, fs, nil)
		produce(t, s.Partition(id(3)), 0, 10, "w")
		waitDurable(t, s.Partition(id(3)))
		fs = fs.PowerLoss(rand.New(rand.NewPCG(1, 1)))
		s.Close()
		s = openStore(t, fs, nil)
		defer s.Close()
		if got := content(t, s.Partition(id(3))); !s.Unclean() || fmt.Sprint(got) != "[v w]" {
			t.Error(s.Unclean(), got)
		}
	})
}

func TestLockAndIdentity(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := vfstest.NewMem(0)
		s := openStore(t, fs, nil)
		directory := s.Identity().Directory
		if _, err := Open(background, Options{FS: fs, Dir: "data", NodeID: 1}); !errors.Is(err, vfs.ErrLocked) {
			t.Errorf("second open: %v", err)
		}
		if err := s.SetClusterID("abc"); err != nil {
			t.Fatal(err)
		}
		if err := s.SetClusterID("def"); err == nil {
			t.Error("another cluster ID was accepted")
		}
		s.Close()
		if _, err := Open(background, Options{FS: fs, Dir: "data", NodeID: 2}); err == nil || !strings.Contains(err.Error(), "node.id 1") {
			t.Errorf("open with another node ID: %v", err)
		}
		s = openStore(t, fs, nil)
		if s.Identity().Directory != directory || s.Identity().ClusterID != "abc" {
			t.Error("the identity changed")
		}
		s.Close()
		for _, name := range []string{"data/node", "data/checkpoint"} {
			broken := fs.Clone()
			if err := broken.Corrupt(name, 20, 1); err != nil {
				t.Fatal(err)
			}
			if _, err := Open(background, Options{FS: broken, Dir: "data", NodeID: 1}); err == nil || !strings.Contains(err.Error(), name) {
				t.Errorf("%s with a flipped bit: %v", name, err)
			}
		}
	})
}

func TestManyPartitions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := vfstest.NewMem(0)
		slow := vfstest.NewFault(fs, clock.System{}) // a busy machine must not split the groups
		s := openStore(t, slow, func(o *testOptions) { o.Config.WALFileBytes, o.Config.CheckpointBytes = 1<<20, 64<<20 })
		const n = 10000
		var parts []*Partition
		for i := range n {
			p, err := s.CreatePartition(kafka.TopicPartition{Topic: kafka.TopicID{1}, Partition: int32(i)}, s.o.Config.Topic)
			if err != nil {
				t.Fatal(err)
			}
			parts = append(parts, p)
		}
		groups := s.Stats().WAL.Groups
		slow.Add(vfstest.Rule{Path: "wal", Op: vfstest.OpSync, Delay: 20 * time.Millisecond})
		done := make(chan error, n)
		for _, p := range parts {
			go func() { done <- p.StartEpoch(background, 1) }()
		}
		for range n {
			if err := <-done; err != nil {
				t.Fatal(err)
			}
		}
		if g := s.Stats().WAL.Groups - groups; g > n/4 {
			t.Errorf("starting %d epochs took %d group commits", n, g)
		}
		if names, _ := fs.ReadDir("data/partitions"); len(names) != 0 {
			t.Errorf("created %d directories for empty partitions", len(names))
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		s = openStore(t, fs, nil)
		defer s.Close()
		if len(s.Partitions()) != n || s.Partitions()[77].Epoch().Epoch != 1 {
			t.Error("partitions or epochs are missing")
		}
	})
}

func TestIntervalSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openStore(t, vfstest.NewMem(0), nil)
		defer s.Close()
		c := s.o.Config.Topic
		c.Sync = config.SyncInterval
		p, err := s.CreatePartition(id(1), c)
		if err != nil {
			t.Fatal(err)
		}
		if err := p.StartEpoch(background, 0); err != nil {
			t.Fatal(err)
		}
		synctest.Wait() // until the log is listed
		var heard atomic.Int64
		p.OnDurable(func(end kafka.Offset) { heard.Store(int64(end)) })
		produce(t, p, 0, 10, "a", "b")
		if p.DurableEnd() != 2 || heard.Load() != 2 {
			t.Errorf("durable end %d, reported %d", p.DurableEnd(), heard.Load())
		}
		for s.wal.Durable() < s.wal.Next() { // the disk follows in the background
			time.Sleep(time.Millisecond)
		}
	})
}

func TestNoSpace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := vfstest.NewMem(1 << 20)
		var fatal atomic.Int32
		s := openStore(t, fs, func(o *testOptions) {
			o.Fatal = func(error) { fatal.Add(1) }
			o.Config.FreeSpaceReserveBytes = 256 << 10
		})
		p := create(t, s, 1)
		var want []string
		refused := false
		for i := range 400 {
			v := fmt.Sprint(i)
			_, err := p.Append(batch(4<<10, v), 0, record.FromClient)
			if errors.Is(err, kafka.ErrKafkaStorageError) {
				refused = true
				break
			}
			if err != nil {
				t.Fatal(err)
			}
			want = append(want, v)
			// The reserve has to cover the groups that the WAL has not written yet, up to 8 MiB.
			// This one is smaller, so the appends must not run ahead of the WAL's writer.
			waitDurable(t, p)
		}
		if !refused {
			t.Fatal("the disk never filled up")
		}
		fs.SetCapacity(8 << 20)
		produce(t, p, 0, 10, "healed")
		waitDurable(t, p)
		if got := content(t, p); fmt.Sprint(got) != fmt.Sprint(append(want, "healed")) {
			t.Error("content differs")
		}
		if err := s.Close(); err != nil || fatal.Load() != 0 {
			t.Error(err, fatal.Load())
		}
	})
}
