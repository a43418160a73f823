package vfstest

import (
	"errors"
	"io"
	"io/fs"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/vfs"
)

func TestFaultRules(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := NewMem(0)
		f := NewFault(m, clock.System{})
		file := must[vfs.File](t)(f.Create("wal-1"))

		f.Add(Rule{Path: "wal-*", Op: OpWrite, After: 1, Times: 2, Err: syscall.EIO, Short: 3})
		must[int](t)(file.WriteAt([]byte("first"), 0))
		for range 2 {
			n, err := file.WriteAt([]byte("second"), 5)
			if n != 3 || !errors.Is(err, syscall.EIO) || !strings.Contains(err.Error(), "wal-1") {
				t.Fatalf("wrote %d, %v", n, err)
			}
		}
		if got := string(readFile(t, m, "wal-1")); got != "firstsec" {
			t.Errorf("a short write left %q", got)
		}
		must[int](t)(file.WriteAt([]byte("third"), 5))

		remove := f.Add(Rule{Path: "other", Err: syscall.ENOSPC})
		if _, err := f.Create("other"); !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("create: %v", err)
		}
		if err := f.Rename("wal-1", "other"); !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("rename: %v", err)
		}
		remove()
		check(t, f.Rename("wal-1", "other"))
		if n := f.Calls(OpWrite); n != 4 {
			t.Errorf("%d writes counted", n)
		}
	})
}

// TestFaultReachesEveryCall checks that every call of FS and File goes through the rules.
func TestFaultReachesEveryCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := NewFault(NewMem(0), clock.System{})
		file := must[vfs.File](t)(f.Create("a"))
		var seen []Operation
		f.Add(Rule{Err: syscall.EIO, Hook: func(op Operation, _ string) { seen = append(seen, op) }})
		calls := []error{
			second(f.Open("a")), second(f.OpenReadWrite("a")), second(f.Create("b")), f.Remove("a"), f.RemoveAll("a"),
			f.Rename("a", "b"), f.MkdirAll("d"), second(f.ReadDir("/")), second(f.Stat("a")), f.SyncDir("/"),
			second(f.Lock("l")), second(f.Free("/")), second(f.Capacity("/")),
			second(file.ReadAt(nil, 0)), second(file.WriteAt(nil, 0)),
			file.Truncate(0), file.Sync(), file.Datasync(), file.WriteBack(0, 0), file.DropCache(0, 0),
		}
		for i, err := range calls {
			if !errors.Is(err, syscall.EIO) {
				t.Errorf("call %d: %v", i, err)
			}
		}
		for op := OpOpen; op < OpAny; op <<= 1 {
			if !slices.Contains(seen, op) {
				t.Errorf("no call was counted as %v", op)
			}
		}
	})
}

func second[T any](_ T, err error) error { return err }

func TestFailedSyncCallsPagesClean(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := NewMem(0)
		f := NewFault(m, clock.System{})
		writeFile(t, f, "a", []byte("durable"), true)
		check(t, f.SyncDir("/"))
		file := must[vfs.File](t)(f.OpenReadWrite("a"))
		f.Add(Rule{Op: OpSync, Times: 1, Err: syscall.EIO})
		must[int](t)(file.WriteAt([]byte("changed"), 0))
		if err := file.Datasync(); !errors.Is(err, syscall.EIO) {
			t.Fatal(err)
		}
		check(t, file.Datasync()) // succeeds, because the pages count as clean
		if got := readFile(t, f, "a"); string(got) != "changed" {
			t.Fatalf("cached content %q, want the unsynced change", got)
		}
		clone := m.Clone()
		if got := readFile(t, clone.PowerLoss(nil), "a"); string(got) != "durable" {
			t.Errorf("content after a power loss: %q", got)
		}
		check(t, file.DropCache(0, 0))
		if got := readFile(t, f, "a"); string(got) != "durable" {
			t.Errorf("content read from the disk: %q", got)
		}
	})
}

type instantClock struct {
	clock.System
	waits []time.Duration
}

func (c *instantClock) NewTimer(d time.Duration) clock.Timer {
	c.waits = append(c.waits, d)
	return c.System.NewTimer(0)
}

func TestFaultDelaysByTheClock(t *testing.T) {
	c := &instantClock{}
	f := NewFault(NewMem(0), c)
	f.Add(Rule{Op: OpSync, Delay: 30 * time.Second})
	writeFile(t, f, "a", nil, true)
	if !slices.Equal(c.waits, []time.Duration{30 * time.Second}) {
		t.Errorf("waited %v", c.waits)
	}
}

func TestOSFileHiddenWhereReadsFail(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := NewFault(vfs.OS{}, clock.System{})
		name := t.TempDir() + "/a"
		file := must[vfs.File](t)(f.Create(name))
		defer file.Close()
		if file.OSFile() == nil {
			t.Error("OSFile is nil without a rule")
		}
		f.Add(Rule{Op: OpRead, Err: syscall.EIO, After: 5})
		if file.OSFile() != nil {
			t.Error("OSFile bypasses a rule for reads")
		}
		f.Clear()
		if _, err := file.ReadAt(make([]byte, 1), 0); err != io.EOF {
			t.Error(err)
		}
		check(t, file.Close())
		if err := file.Sync(); !errors.Is(err, fs.ErrClosed) {
			t.Errorf("sync of a closed file: %v", err)
		}
	})
}

// TestFailedWriteback checks that a failed background write is reported once to each descriptor
// that was open, and not to later ones.
func TestFailedWriteback(t *testing.T) {
	m := NewMem(0)
	writeFile(t, m, "a", []byte("durable"), true)
	one, two := must[vfs.File](t)(m.OpenReadWrite("a")), must[vfs.File](t)(m.OpenReadWrite("a"))
	must[int](t)(one.WriteAt([]byte("changed"), 0))
	if lost := must[bool](t)(m.FailWriteback("a")); !lost {
		t.Fatal("FailWriteback found no dirty pages")
	}
	later := must[vfs.File](t)(m.OpenReadWrite("a"))
	check(t, later.Sync())
	for _, f := range []vfs.File{one, two} {
		if err := f.Sync(); !errors.Is(err, syscall.EIO) {
			t.Error(err)
		}
		check(t, f.Sync())
	}
	check(t, later.DropCache(0, 0))
	if got := readFile(t, m, "a"); string(got) != "durable" {
		t.Errorf("content on the disk: %q", got)
	}
	if must[bool](t)(m.FailWriteback("a")) {
		t.Error("FailWriteback found dirty pages after the syncs")
	}
}

func TestHangEndsWithItsRule(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := NewFault(NewMem(0), clock.System{})
		remove := f.Add(Rule{Path: "/a", Hang: true})
		f.Add(Rule{Path: "/b", Hang: true})
		time.AfterFunc(time.Hour, remove)
		time.AfterFunc(2*time.Hour, f.Clear)
		for _, name := range []string{"/a", "/b"} {
			began := time.Now()
			if err := f.Mkdir(name); err != nil || time.Since(began) != time.Hour {
				t.Errorf("mkdir %s: %v after %v, want success after an hour", name, err, time.Since(began))
			}
		}
		remove() // a second call has no effect
	})
}
