package store

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"chronik/internal/base/vfs"
	"chronik/internal/testing/vfstest"
)

// After each refusal of TestEachSectorFails, the named command works, and keeps all batches outside
// that sector. The others are reported, unless they were the last, and a second replica repairs
// them.
func TestResetAfterBadSector(t *testing.T) {
	for _, end := range []string{"kill", "power", "stop"} {
		synctest.Test(t, func(t *testing.T) {
			m, resets := newSectorImage(t, 1, end), 0
			for _, sector := range m.usedSectors(t) {
				if m.mayRefuse(t, sector) && path.Base(sector.Name) != IdentityName && m.followAdvice(t, sector) {
					resets++
				}
			}
			if t.Log(end, resets); resets == 0 {
				t.Errorf("%s: no start was refused", end)
			}
		})
	}
}

// followAdvice resets the WAL if the start is refused, and reports whether it was.
func (m *sectorImage) followAdvice(t *testing.T, sector vfstest.Sector) bool {
	disk := m.disk.Clone()
	bad := vfstest.NewBadSector(disk, sector, vfstest.Unreadable)
	s, err := sectorOptions(bad).open()
	if err == nil {
		must(t, s.Close())
		return false
	}
	if !strings.Contains(err.Error(), "chronik log reset-wal data") || !strings.Contains(err.Error(), refillAdvice) {
		t.Fatalf("%s, %v: %v", m.end, sector, err)
	}
	if _, err := ResetWAL(background, bad, "data", false, false); !errors.Is(err, ErrWALNeeded) {
		t.Fatalf("%s, %v: without accepting a loss: %v", m.end, sector, err)
	}
	_, err = ResetWAL(background, bad, "data", true, false)
	must(t, err)
	s, err = sectorOptions(disk.PowerLoss(nil)).open()
	must(t, err)
	defer s.Close()
	file, err := vfs.ReadFile(m.disk, sector.Name)
	must(t, err)
	inSector := func(value []byte) bool { // with the headers of its record and group
		at := int64(bytes.Index(file, value))
		return at >= 0 && sector.Overlaps(sector.Name, at-300, at+int64(len(value))+300)
	}
	if other := s.Partition(id(2)); !inSector([]byte("other")) && (other == nil || len(content(t, other)) != 1) {
		t.Errorf("%s, %v: the other partition has lost its record", m.end, sector)
	}
	p := s.Partition(id(1))
	kept := *m
	kept.batches = m.batches[:p.LogEnd()]
	lost := kept.unreadable(t, p)
	if len(lost) > 0 != (len(p.Damaged()) > 0) {
		t.Errorf("%s, %v: offsets %v are refused; damage: %+v", m.end, sector, lost, p.Damaged())
	}
	for i, b := range m.batches {
		if (i >= len(kept.batches) || slices.Contains(lost, i)) && !inSector(b.bytes) {
			t.Errorf("%s, %v: offset %d is lost; damage: %+v", m.end, sector, i, p.Damaged())
		}
	}
	if len(kept.batches) == len(m.batches) {
		m.repair(t, p)
		m.whole(t, p)
	}
	return true
}

// A changed byte costs only its own partition's records, although the WAL has the only copy of
// all. It brings back nothing that was truncated or deleted in the files.
func TestResetTakesIntactRecords(t *testing.T) {
	for _, dir := range []string{"", "/wal"} {
		for _, damaged := range []string{"a group", "the header", checkpointName, WALOwnerName} {
			if dir == "" && damaged == WALOwnerName {
				continue
			}
			withTwoDisks(t, dir+" "+damaged, func(t *testing.T, n *twoDisks) {
				n.must(n.open(n.fs, dir))
				for i, value := range []string{"changed", "kept", "truncated", "deleted"} {
					produce(t, create(t, n.s, i+2), 0, 10, value)
					waitDurable(t, n.s.Partition(id(i+2)))
				}
				n.must(n.s.Partition(id(4)).Truncate(background, 0))
				n.must(n.s.DeletePartition(background, id(5)))
				_, err := n.s.Partition(id(4)).log.Load().Sync()
				n.must(errors.Join(err, n.fs.SyncDir(path.Join(n.data, partitionsDir))))
				n.write(3)
				name, at, want := n.s.wal.NeededFiles()[0], 20, "[changed] [kept] []"
				n.cutPower()
				switch file, _ := vfs.ReadFile(n.fs, name); damaged {
				case "a group":
					at, want = bytes.Index(file, []byte("changed")), "[] [kept] []"
				case checkpointName:
					name = path.Join(n.data, checkpointName)
				case WALOwnerName:
					name = path.Join(dir, WALOwnerName)
				}
				n.must(n.fs.Corrupt(name, int64(at), 1))
				n.refuses(dir, "chronik log reset-wal /data")
				_, err = ResetWAL(background, n.fs, n.data, true, false)
				n.must(errors.Join(err, n.fs.RemoveAll("/wal"), n.fs.SyncDir("/")))
				n.cutPower()
				n.startWith(dir)
				records := func(i int) []string { return content(t, create(t, n.s, i)) }
				if got := fmt.Sprint(records(2), records(3), records(4)); got != want {
					t.Errorf("records %s, want %s", got, want)
				}
				if n.s.Partition(id(5)) != nil {
					t.Error("the deleted partition is back")
				}
				if n.stop(); n.problems() != "" {
					t.Error(n.problems())
				}
			})
		}
	}
}

// A reset that a power cut ends at any step can be repeated.
func TestInterruptedReset(t *testing.T) {
	withTwoDisks(t, "checkpoint", func(t *testing.T, before *twoDisks) {
		before.startWith("")
		before.write(3)
		before.cutPower()
		before.must(before.fs.Corrupt(path.Join(before.data, checkpointName), 20, 1))
		for step, done := int64(1), false; !done; step++ {
			n := &twoDisks{t: t, fs: before.fs.Clone(), data: before.data, acked: slices.Clone(before.acked)}
			n.fs.KillAfter(step, rand.New(rand.NewPCG(1, 1)))
			_, err := ResetWAL(background, n.fs, n.data, true, false)
			done = err == nil
			n.cutPower()
			_, err = ResetWAL(background, n.fs, n.data, true, false)
			if err != nil && !strings.Contains(err.Error(), "has an intact WAL") {
				t.Fatal(err)
			}
			n.startWith("")
			n.stop()
		}
	})
}

// With wal.dir, only the mark in the data directory shows that the last group was durable.
func TestResetAfterDamagedLastGroup(t *testing.T) {
	withTwoDisks(t, "wal.dir", func(t *testing.T, n *twoDisks) {
		n.startWith("/wal")
		n.write(3)
		produce(t, n.s.Partition(id(1)), 1, 10, "last")
		waitDurable(t, n.s.Partition(id(1)))
		name := n.s.wal.NeededFiles()[0]
		n.kill()
		file, err := vfs.ReadFile(n.fs, name)
		n.must(err)
		n.must(n.fs.Corrupt(name, int64(bytes.Index(file, []byte("last"))), 1))
		n.must(n.fs.Corrupt(name, 512, 1)) // the confirmation, if there is one
		n.must(n.fs.RemoveAll(path.Join(n.data, partitionsDir, id(1).String())))
		n.refuses("/wal", "chronik log reset-wal /data")
		_, err = ResetWAL(background, n.fs, n.data, true, false)
		n.must(errors.Join(err, n.fs.RemoveAll("/wal")))
		n.startWith("/wal")
	})
}
