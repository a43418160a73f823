package store

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
	"chronik/internal/testing/vfstest"
)

// stalled blocks the syncs of segment files.
type stalled struct {
	*vfstest.Mem
	stall atomic.Bool
}

type stalledFile struct {
	vfs.File
	fs *stalled
}

func (s *stalled) Create(name string) (vfs.File, error) {
	f, err := s.Mem.Create(name)
	if err != nil || !strings.HasSuffix(name, ".log") {
		return f, err
	}
	return stalledFile{f, s}, nil
}

func (f stalledFile) Datasync() error {
	for f.fs.stall.Load() {
		select {
		case <-f.fs.Died():
			return vfstest.ErrKilled
		case <-time.After(time.Millisecond):
		}
	}
	return f.File.Datasync()
}

// If referenced bytes did not reach the disk although the WAL record did, the log ends there:
// nothing after them was durable. Their offsets are reused, and the next recovery does not mistake
// the old reference for damage.
func TestReferenceThatNeverReachedTheDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ended := 0
		for seed := range uint64(20) {
			mem := vfstest.NewMem(0)
			fs := &stalled{Mem: mem}
			s := openStore(t, fs, nil)
			p, other := create(t, s, 1), create(t, s, 2)
			produce(t, p, 0, 10, "a")
			waitDurable(t, p)
			fs.stall.Store(true)
			produce(t, p, 0, 40<<10, "referenced")
			produce(t, p, 0, 10, "next")
			produce(t, other, 0, 10, "v")
			waitDurable(t, other) // so the WAL's group is durable
			produce(t, p, 0, 10, "later")
			produce(t, other, 0, 10, "w")
			waitDurable(t, other)
			if p.DurableEnd() != 1 {
				t.Fatalf("offset %d is durable before the reference", p.DurableEnd())
			}
			mem = mem.PowerLoss(rand.New(rand.NewPCG(seed, 1)))
			s.Close()

			s = openStore(t, mem, nil)
			p = s.Partition(id(1))
			if p.LogEnd() == 1 {
				ended++
			}
			if got := fmt.Sprint(content(t, p)); got != "[a]" && got != "[a referenced next later]" {
				t.Fatalf("content %s", got)
			}
			if got := content(t, s.Partition(id(2))); fmt.Sprint(got) != "[v w]" {
				t.Fatalf("the other partition has %v", got)
			}
			again := produce(t, p, 0, 30<<10, "again")
			waitDurable(t, p)
			mem = mem.PowerLoss(rand.New(rand.NewPCG(seed, 2)))
			s.Close()
			s = openStore(t, mem, nil)
			if got := content(t, s.Partition(id(1))); got[again.BaseOffset] != "again" || len(got) != int(again.BaseOffset)+1 {
				t.Fatalf("after another power loss: %v", got)
			}
			s.Close()
		}
		if ended == 0 {
			t.Error("no power loss broke the reference")
		}
	})
}

// A reference that was synced and is damaged now is reported by verify and by the start, and not
// served.
func TestBrokenReferenceIsDamage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := vfstest.NewMem(0)
		s := openStore(t, mem, nil)
		p := create(t, s, 1)
		produce(t, p, 0, 40<<10, "big")
		waitDurable(t, p)
		produce(t, p, 0, 10, "next group")
		waitDurable(t, p)
		mem = mem.Kill()
		s.Close()
		name := s.partitionDir(id(1)) + "/00000000000000000000.log"
		if err := mem.Corrupt(name, 20<<10, 1); err != nil {
			t.Fatal(err)
		}
		found := ""
		if _, err := Verify(background, mem, "data", "", nil, func(p Problem) { found += p.String() }); err != nil || !strings.Contains(found, name) {
			t.Errorf("verify: %v %s", err, found)
		}
		s = openStore(t, mem, nil)
		p = s.Partition(id(1))
		if d := p.Damaged(); len(d) != 1 || d[0].File != name || d[0].First != 0 || d[0].End != 1 || p.LogEnd() != 2 {
			t.Errorf("the log ends at %d, damage %+v", p.LogEnd(), d)
		}
		if _, _, err := readCopy(p, nil, 0, 1<<20, 2, true); !errors.Is(err, kafka.ErrCorruptMessage) {
			t.Errorf("damaged records are served: %v", err)
		}
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
}

// After a failed sync the process must stop, and nothing else is acknowledged.
func TestFailedSyncStops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := vfstest.NewMem(0)
		fault := vfstest.NewFault(mem, clock.System{})
		var fatal atomic.Int32
		s := openStore(t, fault, func(o *testOptions) { o.Fatal = func(error) { fatal.Add(1) } })
		defer s.Close()
		p := create(t, s, 1)
		produce(t, p, 0, 10, "a")
		waitDurable(t, p)
		fault.Add(vfstest.Rule{Path: ".wal", Op: vfstest.OpSync, Times: 1, Err: syscall.EIO})
		if _, err := p.Append(batch(10, "b"), 0, record.FromClient); err != nil {
			t.Fatal(err)
		}
		for fatal.Load() == 0 {
			time.Sleep(time.Millisecond)
		}
		if p.DurableEnd() != 1 {
			t.Errorf("durable end %d after a failed sync", p.DurableEnd())
		}
		if _, err := p.Append(batch(10, "c"), 0, record.FromClient); !errors.Is(err, kafka.ErrKafkaStorageError) {
			t.Errorf("append to a failed store: %v", err)
		}
		if fatal.Load() != 1 {
			t.Errorf("Fatal was called %d times", fatal.Load())
		}
	})
}

// A checkpoint that is written while a truncation is logged but not applied must not start after
// it.
func TestCheckpointDuringTruncation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := vfstest.NewMem(0)
		s := openStore(t, mem, nil)
		p := create(t, s, 1)
		for i := range 6 {
			produce(t, p, 0, 10, fmt.Sprint(i))
		}
		l, err := p.opened()
		if err != nil {
			t.Fatal(err)
		}
		if _, err := l.Sync(); err != nil {
			t.Fatal(err)
		}
		base, err := l.StateAt(3)
		if err != nil {
			t.Fatal(err)
		}
		op := operation{kind: opTruncate, id: p.id, generation: base.Generation + 1, offset: 3, base: base}
		err = p.logged(background, &op, func() error {
			err := s.Checkpoint()
			mem = mem.Kill()
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		s.Close()
		s = openStore(t, mem, nil)
		defer s.Close()
		if got := content(t, s.Partition(id(1))); fmt.Sprint(got) != "[0 1 2]" {
			t.Errorf("the truncation was reverted: %v", got)
		}
	})
}

// A reference that never reached the disk does not make the start open the logs of quiet
// partitions. Later recoveries replay the same records, and must not take it for damage.
func TestQuietLogsStayClosedBesideAnEndedOne(t *testing.T) {
	const quiet = 10
	synctest.Test(t, func(t *testing.T) {
		options := func(o *testOptions) { o.RecoverySyncs, o.NoBackground = quiet/2, true }
		mem := vfstest.NewMem(0)
		fs := &stalled{Mem: mem}
		s := openStore(t, fs, options)
		busy := create(t, s, quiet)
		produce(t, busy, 0, 10, "a")
		waitDurable(t, busy)
		for n := range quiet {
			create(t, s, n)
		}
		s.carries.Store(true) // the format of today's cluster level
		must(t, s.Checkpoint())
		fs.stall.Store(true)
		produce(t, busy, 0, 40<<10, "referenced")
		for n := range quiet {
			produce(t, s.Partition(id(n)), 0, 10, "quiet")
			waitDurable(t, s.Partition(id(n)))
		}
		want := []string{"a"}
		for range 2 {
			mem = mem.PowerLoss(nil)
			s.Close()
			s = openStore(t, mem, options)
			for n := range quiet {
				if s.Partition(id(n)).log.Load() != nil {
					t.Fatalf("the start has opened the log of partition %d", n)
				}
			}
			busy = s.Partition(id(quiet))
			if got := content(t, busy); fmt.Sprint(got) != fmt.Sprint(want) || len(busy.Damaged()) > 0 {
				t.Fatalf("content %v, want %v; damage: %+v", got, want, busy.Damaged())
			}
			produce(t, busy, 0, 10, "again")
			waitDurable(t, busy)
			want = append(want, "again")
		}
		defer s.Close()
		for n := range quiet {
			if got := fmt.Sprint(content(t, s.Partition(id(n)))); got != "[quiet]" {
				t.Errorf("partition %d has %s", n, got)
			}
		}
	})
}

// The start that moves an ended log to a new generation is interrupted at each of its steps.
func TestCrashWhileQuietLogsStayClosed(t *testing.T) {
	const quiet = 5
	synctest.Test(t, func(t *testing.T) {
		options := func(o *testOptions) { o.RecoverySyncs, o.NoBackground = -1, true }
		fs := &stalled{Mem: vfstest.NewMem(0)}
		s := openStore(t, fs, options)
		busy := create(t, s, quiet)
		produce(t, busy, 0, 10, "a")
		waitDurable(t, busy)
		must(t, s.Checkpoint())
		for n := range quiet { // only the WAL knows these
			create(t, s, n)
		}
		produce(t, busy, 1, 10, "b")
		waitDurable(t, busy)
		fs.stall.Store(true)
		produce(t, busy, 1, 40<<10, "referenced")
		for n := range quiet {
			produce(t, s.Partition(id(n)), 0, 10, "quiet")
			waitDurable(t, s.Partition(id(n)))
		}
		mem := fs.PowerLoss(nil)
		_ = s.Close()

		var crashes []*vfstest.Mem
		fault := vfstest.NewFault(mem, clock.System{})
		var mu sync.Mutex
		steps := vfstest.OpWrite | vfstest.OpSync | vfstest.OpSyncDir | vfstest.OpRename | vfstest.OpRemove
		fault.Add(vfstest.Rule{Op: steps, Hook: func(vfstest.Operation, string) {
			mu.Lock()
			defer mu.Unlock()
			rng := rand.New(rand.NewPCG(uint64(len(crashes)), 0))
			crashes = append(crashes, mem.Clone().Kill(), mem.Clone().PowerLoss(nil), mem.Clone().PowerLoss(rng))
		}})
		s = openStore(t, fault, options)
		if s.Partition(id(0)).log.Load() != nil || s.Stats().Checkpoints != 1 {
			t.Fatal("the start has not deferred the quiet logs beside an ended one")
		}
		_ = s.Close()

		for i, mem := range crashes {
			want := []string{"a", "b"}
			for range 2 {
				s := openStore(t, mem, options)
				busy := s.Partition(id(quiet))
				if got := content(t, busy); !slices.Equal(got, want) || len(busy.Damaged()) > 0 {
					t.Fatalf("crash %d: content %v, want %v; damage: %+v", i, got, want, busy.Damaged())
				}
				if got := busy.Epoch(); got != (kafka.EpochOffset{Epoch: 1, Offset: 1}) {
					t.Fatalf("crash %d: the last epoch is %+v", i, got)
				}
				for n := range quiet {
					if got := fmt.Sprint(content(t, s.Partition(id(n)))); got != "[quiet]" {
						t.Fatalf("crash %d: partition %d has %s", i, n, got)
					}
				}
				produce(t, busy, 1, 10, "again")
				waitDurable(t, busy)
				want = append(want, "again")
				mem = mem.PowerLoss(nil)
				_ = s.Close()
			}
		}
	})
}
