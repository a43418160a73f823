package store

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/compat"
	"chronik/internal/base/vfs"
	"chronik/internal/storage/log"
	"chronik/internal/storage/wal"
	"chronik/internal/testing/vfstest"
)

func firstSegment(n int) string {
	return path.Join("data", partitionsDir, id(n).String(), log.SegmentName(0))
}

func tryOpen(disk vfs.FS) (*Store, error) {
	o := Options{FS: disk, Dir: "data", NodeID: 1, Config: testConfig(), Fatal: func(error) {}}
	return testOptions{Options: o}.open()
}

// The power fails right after a large batch was acknowledged, so nothing confirms it. A read error
// does not show that it was torn.
func TestUnconfirmedReferenceIsUnreadable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := vfstest.NewMem(0)
		s := openStore(t, mem, nil)
		p := create(t, s, 1)
		produce(t, p, 0, 20<<10, "large")
		waitDurable(t, p)
		mem = mem.PowerLoss(nil)
		_ = s.Close()
		s = openStore(t, vfstest.NewBadSector(mem, vfstest.Sector{Name: firstSegment(1), Page: 2}, vfstest.Unreadable),
			nil)
		if p = s.Partition(id(1)); p.LogEnd() != 1 || len(p.Damaged()) != 1 {
			t.Errorf("the log ends at %d, damage %+v", p.LogEnd(), p.Damaged())
		}
		must(t, s.Close())
		s = openStore(t, mem, nil)
		defer s.Close()
		if got := fmt.Sprint(content(t, s.Partition(id(1)))); got != "[large]" {
			t.Errorf("records after the next boot: %s", got)
		}
	})
}

// changeLastGroup changes a byte in the last group of the WAL.
func changeLastGroup(t *testing.T, mem *vfstest.Mem) {
	in, err := wal.Inspect(mem, path.Join("data", walDir), 0, nil)
	must(t, err)
	must(t, mem.Corrupt(in.Files[0].Path, in.Files[0].End-20, 1))
}

// A byte changes in the last group of an idle WAL. Its records are taken from the segment. If that
// lacks them too, no start uses their offsets again.
func TestChangedByteInLastGroup(t *testing.T) {
	for name, c := range map[string]struct {
		size    int
		refused bool
	}{"in the segment": {100, false}, "nowhere else": {100, true}, "only the empty record": {20 << 10, false}} {
		synctest.Test(t, func(t *testing.T) {
			mem := vfstest.NewMem(0)
			s := openStore(t, mem, nil)
			p := create(t, s, 1)
			for _, value := range []string{"a", "b"} {
				produce(t, p, 0, c.size, value)
				waitDurable(t, p)
			}
			time.Sleep(3 * time.Second)
			mem = mem.Kill()
			_ = s.Close()
			changeLastGroup(t, mem)
			if c.refused {
				must(t, mem.Corrupt(firstSegment(1), 250, 1))
			}
			for range 2 {
				s, err := tryOpen(mem)
				if c.refused != errors.As(err, new(*wal.CorruptionError)) {
					t.Errorf("%s: the start returns %v", name, err)
				}
				if err != nil {
					continue
				}
				if got := fmt.Sprint(content(t, s.Partition(id(1)))); got != "[a b]" {
					t.Errorf("%s: records %s", name, got)
				}
				mem = mem.PowerLoss(nil)
				_ = s.Close()
			}
		})
	}
}

// With sync=interval, a kill leaves no complete batch with a wrong checksum.
func TestChangedByteInUnloggedBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := vfstest.NewMem(0)
		s := openStore(t, mem, neverLogged)
		leadUnlogged(t, s)
		mem = mem.Kill()
		_ = s.Close()
		must(t, mem.Corrupt(firstSegment(0), 2700, 1))
		s = openStore(t, mem, nil)
		defer s.Close()
		p := s.Partition(id(0))
		if d := p.Damaged(); p.LogEnd() != 30 || len(d) != 1 || d[0].First != 2 || d[0].End != 3 {
			t.Errorf("the log ends at %d, damage %+v", p.LogEnd(), d)
		}
	})
}

func TestChangedByteInBypassingBatch(t *testing.T) {
	withBypass(t, func(t *testing.T, b *bypassing) {
		b.add(9)
		mem := b.mem.Kill()
		must(t, mem.Corrupt(firstSegment(0), 2700, 1))
		b.restart(mem)
		if d := b.p.Damaged(); b.p.LogEnd() != 10 || len(d) != 1 || d[0].First != 2 || d[0].End != 3 {
			t.Errorf("the log ends at %d, damage %+v", b.p.LogEnd(), d)
		}
	})
}

// recoversOnlyWithFiles starts twice without the files of partition 0, and writes to another one.
func recoversOnlyWithFiles(t *testing.T, mem *vfstest.Mem, want []string) {
	for _, level := range []compat.Level{compat.CarriedRecords.Level - 1, compat.CarriedRecords.Level} {
		disk := mem.Clone()
		for range 2 {
			faulty, allow := deny(disk, 0)
			s := openStore(t, faulty, nil)
			s.FollowLevel(func() compat.Level { return level })
			s.ForgetUnsynced()
			other := create(t, s, 1)
			for range 3 {
				produce(t, other, 0, 10, "more")
				waitDurable(t, other)
			}
			allow()
			must(t, s.Checkpoint())
			p := s.Partition(id(0))
			unreadable, err := p.Failure()
			if !unreadable || !errors.Is(err, fs.ErrPermission) ||
				!strings.Contains(err.Error(), "start the node again") {
				t.Errorf("unreadable: %v, %v", unreadable, err)
			}
			if p.StartEpoch(background, 9) == nil {
				t.Error("an epoch has begun at an unknown end")
			}
			disk = disk.Kill()
			_ = s.Close()
		}
		s := openStore(t, disk, nil)
		p := s.Partition(id(0))
		if got := content(t, p); !slices.Equal(got, want) || len(p.Damaged()) > 0 {
			t.Errorf("level %d: records %v, damage %+v", level, got, p.Damaged())
		}
		must(t, s.Close())
	}
}

// Only its files tell where such a log ends. A start without them must not guess.
func TestUnknownEndWaitsForTheNextStart(t *testing.T) {
	t.Run("sync=background", func(t *testing.T) {
		withBypass(t, func(t *testing.T, b *bypassing) {
			b.add(30)
			recoversOnlyWithFiles(t, b.mem.Kill(), b.want)
		})
	})
	t.Run("unlogged records", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			mem := vfstest.NewMem(0)
			s := openStore(t, mem, neverLogged)
			want := leadUnlogged(t, s)
			mem = mem.Kill()
			_ = s.Close()
			recoversOnlyWithFiles(t, mem, want)
		})
	})
	t.Run("torn reference", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			disk := &stalled{Mem: vfstest.NewMem(0)}
			s := openStore(t, disk, nil)
			p, other := create(t, s, 0), create(t, s, 1)
			produce(t, p, 0, 10, "a")
			waitDurable(t, p)
			disk.stall.Store(true)
			produce(t, p, 0, 40<<10, "torn")
			produce(t, other, 0, 10, "v")
			waitDurable(t, other)
			mem := disk.PowerLoss(nil)
			_ = s.Close()
			recoversOnlyWithFiles(t, mem, []string{"a"})
		})
	})
}

// Each start begins a file of the WAL, but small files do not fill it.
func TestRestartsWithPendingPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		faulty, _ := deny(filledStore(t, false), 2)
		for range 24 {
			s := openStore(t, faulty, func(o *testOptions) { o.Config.WALMaxBytes = 1 << 20 })
			p := s.Partition(id(1))
			produce(t, p, max(p.Epoch().Epoch, 0), 10, "more")
			err := errors.Join(s.Checkpoint(), s.wal.WaitDurable(background, s.wal.Next()-1))
			must(t, errors.Join(err, s.Close()))
		}
	})
}

// XFS cannot change the size of a file whose last page is unreadable. Only that page is affected.
func TestUnreadableLastPageOnXFS(t *testing.T) {
	for _, extra := range []int64{-50, 0, 50} {
		synctest.Test(t, func(t *testing.T) {
			m := newSectorImage(t, 1, "kill")
			last := m.batches[len(m.batches)-1]
			end := last.at + int64(len(last.bytes))
			file, err := m.disk.OpenReadWrite(last.file)
			must(t, err)
			must(t, errors.Join(file.Truncate(end+extra), file.Close()))
			sector := vfstest.Sector{Name: last.file, Page: end / 4096}
			bad := vfstest.NewBadSector(m.disk, sector, vfstest.Unreadable)
			bad.XFS = true
			s, err := sectorOptions(bad).open()
			must(t, err)
			defer s.Close()
			if len(s.pendingPartitions()) > 0 {
				t.Fatalf("%d more bytes: the partition is pending", extra)
			}
			p := s.Partition(id(1))
			t.Log(extra, end%4096, m.onlyIn(t, p, sector))
			m.repair(t, p)
			m.whole(t, p)
		})
	}
}

// A sector that cannot be written costs no record, even without a second replica.
func TestUnwritableSector(t *testing.T) {
	for name, options := range map[string]func(*testOptions){"at the start": nil, "late": lateOptions} {
		synctest.Test(t, func(t *testing.T) {
			mem := vfstest.NewMem(0)
			s := openStore(t, mem, nil)
			produce(t, create(t, s, 0), 0, 10, "a", "b")
			waitDurable(t, s.Partition(id(0)))
			mem = mem.PowerLoss(nil)
			_ = s.Close()
			s = openStore(t, vfstest.NewBadSector(mem, vfstest.Sector{Name: firstSegment(0)}, vfstest.Unwritable),
				options)
			must(t, errors.Join(s.Checkpoint(), s.Checkpoint()))
			if len(s.pendingPartitions()) > 0 {
				t.Errorf("%s: the partition is pending", name)
			}
			mem = mem.PowerLoss(nil)
			_ = s.Close()
			s = openStore(t, mem, nil)
			defer s.Close()
			sameContent(t, s, [][]string{{"a", "b"}})
		})
	}
}

// The kernel reports a failed sync once, so a second one would succeed without making anything
// durable.
func TestRecoveryRepeatsNoFailedSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := vfstest.NewMem(0)
		s := openStore(t, mem, nil)
		produce(t, create(t, s, 0), 0, 10, "a")
		waitDurable(t, s.Partition(id(0)))
		mem = mem.PowerLoss(nil)
		_ = s.Close()
		faulty := vfstest.NewFault(mem, clock.System{})
		faulty.Add(vfstest.Rule{Path: id(0).String(), Op: vfstest.OpSyncDir, Times: 1, Err: syscall.EIO})
		s = openStore(t, faulty, nil)
		must(t, s.Checkpoint())
		if unreadable, err := s.Partition(id(0)).Failure(); !unreadable || !errors.Is(err, syscall.EIO) {
			t.Errorf("unreadable: %v, %v", unreadable, err)
		}
		mem = mem.PowerLoss(nil)
		_ = s.Close()
		s = openStore(t, mem, nil)
		defer s.Close()
		sameContent(t, s, [][]string{{"a"}})
	})
}

// A range that replay has skipped stays damaged until its transactions are known again.
func TestRereadWithoutSpace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, postponed := newSectorImage(t, 1, "kill"), 0
		for _, sector := range m.usedSectors(t) {
			if path.Ext(sector.Name) != ".log" {
				continue
			}
			bad := vfstest.NewBadSector(m.disk.Clone(), sector, vfstest.Unreadable)
			faulty := vfstest.NewFault(bad, clock.System{})
			s, err := sectorOptions(faulty).open()
			must(t, err)
			p := s.Partition(id(1))
			bad.Pass()
			allow := faulty.Add(vfstest.Rule{Path: ".snapshot", Err: syscall.ENOSPC})
			err = p.Recheck()
			allow()
			if err != nil && len(p.Damaged()) > 0 {
				postponed++
				time.Sleep(rereadPause)
				must(t, p.Recheck())
				m.whole(t, p)
			}
			must(t, s.Close())
		}
		if postponed == 0 {
			t.Error("all ranges were served although their state could not be derived")
		}
	})
}
