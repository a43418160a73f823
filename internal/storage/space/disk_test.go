package space

import (
	"log/slog"
	"math"
	"testing"
	"time"

	"chronik/internal/base/vfs"
	"chronik/internal/testing/vfstest"
)

const least = 1 << 20

func newDisk(t *testing.T, limit *int64) (*vfstest.Mem, *Disk) {
	fs := vfstest.NewMem(64 << 20)
	if err := fs.MkdirAll("data/wal"); err != nil {
		t.Fatal(err)
	}
	return fs, New(Options{FS: fs, Dir: "data", Least: func() int64 { return *limit }, Logger: slog.New(slog.DiscardHandler)})
}

func check(t *testing.T, d *Disk, pause func(time.Duration) bool) {
	t.Helper()
	if _, err := d.Check(); err != nil {
		t.Fatal(err)
	}
	d.KeepReserve(pause)
}

// Each rank can still write when the one below it has taken all that it may.
func TestOrder(t *testing.T) {
	fs, d := newDisk(t, new(int64(least)))
	fs.SetCapacity(8 * least)
	file, err := fs.Create("data/records")
	if err != nil {
		t.Fatal(err)
	}
	page, at := make([]byte, 4096), int64(0)
	for _, step := range []struct {
		rank Rank
		left int64
	}{{Caches, 5 * least}, {Deferred, 2 * least}, {Producers, least}, {InSync, 3 * least / 4}, {Commits, least / 4}, {Compaction, least / 16}, {Metadata, 0}} {
		for err = d.Take(step.rank, 4096); err == nil; err = d.Take(step.rank, 4096) {
			if _, err := file.WriteAt(page, at); err != nil {
				t.Fatal(err)
			}
			at += 4096
		}
		if free, _ := fs.Free("data"); free != step.left || !vfs.NoSpace(err) || !vfs.Temporary(err) {
			t.Errorf("rank %d has left %d bytes, want %d: %v", step.rank, free, step.left, err)
		}
	}
}

func TestLargestSetting(t *testing.T) {
	_, d := newDisk(t, new(int64(math.MaxInt64)))
	check(t, d, nil)
	if d.Take(Caches, 1) == nil || d.Take(Metadata, 1) != nil || !d.Full() || !d.Short() {
		t.Errorf("full %v, short %v, room for caches %d", d.Full(), d.Short(), d.Room(Caches))
	}
}

// The reserve is there from the first check, follows the setting, and returns with the space.
func TestReserve(t *testing.T) {
	limit := int64(least)
	fs, d := newDisk(t, &limit)
	want := func(when string, bytes, last int64) {
		t.Helper()
		if got := fs.Used() - logFiles*logFileMin; got != bytes+last {
			t.Errorf("%s, the reserve has %d bytes, want %d", when, got, bytes+last)
		}
	}
	check(t, d, nil)
	want("at the start", least/reserveShare, least/reserveShare)
	check(t, d, func(time.Duration) bool { return true })
	if info, err := fs.Stat("data/reserve"); err != nil || info.Size != least/reserveShare {
		t.Errorf("%d bytes are written: %v", info.Size, err)
	}
	for _, limit = range []int64{4 * least, least / 2} {
		check(t, d, nil)
		want("after a change", limit/reserveShare, limit/reserveShare)
	}
	fs.SetCapacity(fs.Used())
	for range 2 {
		check(t, d, nil)
		want("on a full disk", 0, limit/reserveShare)
	}
	d.Yield()
	want("while the first file's space is free", 0, limit/reserveShare)
	fs.SetCapacity(fs.Used())
	d.Yield()
	want("before a deletion", 0, 0)
	if ok, err := d.HandOver("data/wal/1.wal", 2*logFileMin); ok || err != nil {
		t.Errorf("a file that is too small was handed over: %v", err)
	}
	if ok, err := d.HandOver("data/wal/1.wal", 1); !ok || err != nil || !d.Spent(Producers) || d.Spent(Commits) {
		t.Errorf("handed over %v, %v; spent for producers %v, for commits %v", ok, err, d.Spent(Producers), d.Spent(Commits))
	}
	fs.SetCapacity(64 << 20)
	check(t, d, nil)
	if want("with space", limit/reserveShare+logFileMin, limit/reserveShare); d.Spent(Producers) {
		t.Error("the reserve is still spent")
	}
}

// The setting 0 returns the space of both files, also on a full disk and after a restart.
func TestNoReserve(t *testing.T) {
	for _, restarts := range []bool{false, true} {
		limit := int64(least)
		fs, d := newDisk(t, &limit)
		check(t, d, nil)
		fs.SetCapacity(fs.Used())
		limit = 0
		if restarts {
			d = New(d.o)
		}
		check(t, d, nil)
		if got := fs.Used() - logFiles*logFileMin; got != 0 {
			t.Errorf("restart %v: %d bytes are still set aside", restarts, got)
		}
		fs.SetCapacity(64 << 20)
		limit = least
		check(t, d, nil)
		if got := fs.Used() - logFiles*logFileMin; got != 2*least/reserveShare {
			t.Errorf("restart %v: %d bytes are set aside again", restarts, got)
		}
	}
}

func TestRewriteRoomIsWhatARewriteGets(t *testing.T) {
	for _, free := range []int64{0, least / 16, least / 8, least} {
		fs, d := newDisk(t, new(int64(least)))
		check(t, d, nil)
		fs.SetCapacity(fs.Used() + free)
		room := d.RewriteRoom()
		if d.Yield(); d.Ask(Compaction, room) != nil || d.Ask(Compaction, room+1) == nil {
			t.Errorf("with %d bytes free, %d are predicted, and a rewrite gets %d", free, room, d.Room(Compaction))
		}
	}
}

// Promised space is missing once, although the thresholds are multiples of the least free space.
func TestPromisedSpace(t *testing.T) {
	fs, d := newDisk(t, new(int64(least)))
	fs.SetCapacity(8 * least)
	for promised, short := range map[int64]bool{0: false, 4 * least: false, 4*least + 1: true} {
		d := New(d.o)
		d.o.Promised = func() int64 { return promised }
		if _, err := d.Check(); err != nil || d.Short() != short {
			t.Errorf("with %d bytes promised: short %v, %v", promised, d.Short(), err)
		}
		if room := 7*least - promised; d.Ask(Producers, room) != nil || d.Ask(Producers, room+1) == nil {
			t.Errorf("with %d bytes promised, producers have %d, want %d", promised, d.Room(Producers), room)
		}
	}
}
