package store

import (
	"bytes"
	"errors"
	"math"
	"math/rand/v2"
	"path"
	"strings"
	"testing"
	"testing/synctest"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
	"chronik/internal/storage/wal"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// fillWAL replaces each byte of the WAL's files.
func fillWAL(t *testing.T, disk *vfstest.Mem, with byte) {
	dir := path.Join("data", walDir)
	names, err := wal.Names(disk, dir)
	must(t, err)
	for _, name := range names {
		old, err := vfs.ReadFile(disk, path.Join(dir, name))
		must(t, err)
		must(t, vfs.ReplaceFile(disk, path.Join(dir, name), bytes.Repeat([]byte{with}, len(old))))
	}
}

// If no group of the WAL is intact, a power cut may leave a hole before intact segments. A member's
// log must neither pass it for a gap, nor have truncated records before newer ones.
func TestResetHidesNoHole(t *testing.T) {
	for seed := range testkit.Seeds(t, 200, 40) {
		synctest.Test(t, func(t *testing.T) {
			defer func() {
				if t.Failed() {
					t.Log("seed", seed)
				}
			}()
			rng, disk := rand.New(rand.NewPCG(seed, 106)), vfstest.NewMem(0)
			s, err := sectorOptions(disk).open()
			must(t, err)
			m := &salvageModel{p: create(t, s, 1)}
			must(t, m.p.StartEpoch(background, 0))
			for range 40 {
				m.step(t, rng)
			}
			disk = disk.PowerLoss(rng)
			_ = s.Close()
			fillWAL(t, disk, []byte{0, 0xa5}[seed%2])
			resetAsAdvised(t, disk)
			s, err = sectorOptions(disk).open()
			must(t, err)
			defer s.Close()
			p := create(t, s, 1) // the topic's configuration tells a hole from a gap
			for offset := kafka.Offset(0); offset < p.LogEnd(); offset++ {
				b, _, err := readCopy(p, nil, offset, 1, p.LogEnd(), true)
				if err == nil && (len(b) == 0 || record.Batch(b).BaseOffset() != offset) {
					t.Fatalf("offset %d is missing without an error; truncated: %v", offset, m.truncated)
				}
			}
			m.check(t, p, []operation{{end: math.MaxInt64}})
		})
	}
}

// A member can repeat a reset that has ended between the old WAL and the new one.
func TestInterruptedResetOfMember(t *testing.T) {
	withTwoDisks(t, "member", func(t *testing.T, before *twoDisks) {
		before.startWith("")
		produce(t, before.s.Partition(id(1)), 1, 10, "changed")
		waitDurable(t, before.s.Partition(id(1)))
		before.write(3)
		name := before.s.wal.NeededFiles()[0]
		before.cutPower()
		file, err := vfs.ReadFile(before.fs, name)
		before.must(err)
		before.must(before.fs.Corrupt(name, int64(bytes.Index(file, []byte("changed"))), 1))
		for step, done := int64(1), false; !done; step++ {
			n := &twoDisks{t: t, fs: before.fs.Clone(), data: before.data}
			n.fs.KillAfter(step, rand.New(rand.NewPCG(1, 1)))
			_, err := ResetWAL(background, n.fs, n.data, true, true)
			done = err == nil
			n.cutPower()
			_, err = ResetWAL(background, n.fs, n.data, true, true)
			if err != nil && !strings.Contains(err.Error(), "has an intact WAL") {
				t.Fatalf("step %d: %v", step, err)
			}
			n.must(n.open(n.fs, ""))
			n.stop()
		}
	})
}

func TestMemberWithoutWALDisk(t *testing.T) {
	withTwoDisks(t, "wal.dir", func(t *testing.T, n *twoDisks) {
		n.startWith("/wal")
		n.write(3)
		written := n.s.Partition(id(1)).LogEnd()
		n.kill()
		n.must(n.fs.RemoveAll("/wal"))
		if _, err := ResetWAL(background, n.fs, n.data, false, true); !errors.Is(err, ErrWALGone) {
			t.Errorf("got %v, want ErrWALGone", err)
		}
		_, err := ResetWAL(background, n.fs, n.data, true, true)
		n.must(err)
		n.must(n.open(n.fs, "/wal"))
		defer n.stop()
		if end, unsynced := n.s.Partition(id(1)).LogEnd(), n.s.Unsynced(); end != written || len(unsynced) != 1 {
			t.Errorf("the log ends at %d; unsynced: %v", end, unsynced)
		}
	})
}

// A reset relies on truncations being durable in the segments, also those that a start completes.
func TestReplayedTruncationIsSynced(t *testing.T) {
	for step, done := int64(1), false; !done; step++ {
		synctest.Test(t, func(t *testing.T) {
			disk := vfstest.NewMem(0)
			s := openStore(t, disk, lateOptions)
			p := create(t, s, 1)
			produce(t, p, 0, 10, "kept")
			produce(t, p, 0, 10, "truncated")
			waitDurable(t, p)
			disk.KillAfter(step, rand.New(rand.NewPCG(1, 1)))
			done = p.Truncate(background, 1) == nil
			disk = disk.Kill()
			_ = s.Close()
			s = openStore(t, disk, lateOptions)
			defer s.Close()
			if s.Partition(id(1)).LogEnd() != 1 {
				return
			}
			for seed := range uint64(10) {
				after := disk.Clone().PowerLoss(rand.New(rand.NewPCG(seed, 1)))
				files, err := vfstest.ReadFiles(after, s.partitionDir(id(1)))
				must(t, err)
				if names := files.Holding("truncated"); len(names) > 0 {
					t.Fatalf("step %d: the record has returned in %v", step, names)
				}
			}
		})
	}
}
