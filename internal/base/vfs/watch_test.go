package vfs_test

import (
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/vfs"
	"chronik/internal/testing/vfstest"
)

// watched is a file on a disk with faults, whose calls are timed.
type watched struct {
	*vfs.Watch
	faults *vfstest.Fault
	fs     vfs.FS
	file   vfs.File
}

func newWatched(t *testing.T) watched {
	w := watched{Watch: vfs.NewWatch(clock.System{}), faults: vfstest.NewFault(vfstest.NewMem(1<<30), clock.System{})}
	w.fs = w.Wrap(w.faults)
	var err error
	if w.file, err = w.fs.Create("/f"); err != nil {
		t.Fatal(err)
	}
	return w
}

func TestWatchSeesAnyCallHang(t *testing.T) {
	for name, call := range map[string]func(w watched){
		"read":     func(w watched) { _, _ = w.file.ReadAt(make([]byte, 1), 0) },
		"write":    func(w watched) { _, _ = w.file.WriteAt([]byte("x"), 0) },
		"fsync":    func(w watched) { _ = w.file.Datasync() },
		"truncate": func(w watched) { _ = w.file.Truncate(0) },
		"open":     func(w watched) { _, _ = w.fs.Open("/f") },
		"rename":   func(w watched) { _ = w.fs.Rename("/f", "/g") },
		"mkdir":    func(w watched) { _ = w.fs.Mkdir("/d") },
		"statfs":   func(w watched) { _, _ = w.fs.Free("/") },
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newWatched(t)
			w.faults.Add(vfstest.Rule{Op: vfstest.OpAny, Delay: 5 * time.Second})
			go call(w)
			time.Sleep(3 * time.Second)
			if stall := w.Progress().Stall; stall != 3*time.Second {
				t.Errorf("%s has stalled for %v", name, stall)
			}
			time.Sleep(3 * time.Second)
			if stall := w.Progress().Stall; stall != 0 {
				t.Errorf("%s has returned, but has stalled for %v", name, stall)
			}
		})
	}
}

func TestLargeSyncMayTakeLonger(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWatched(t)
		if _, err := w.file.WriteAt(make([]byte, 10e6), 0); err != nil {
			t.Fatal(err)
		}
		w.faults.Add(vfstest.Rule{Op: vfstest.OpSync, Delay: 2 * time.Second})
		for _, want := range []time.Duration{700 * time.Millisecond, time.Second} {
			go func() { _ = w.file.Sync() }()
			time.Sleep(time.Second)
			if stall := w.Progress().Stall; stall != want {
				t.Errorf("stalled for %v, want %v", stall, want)
			}
			time.Sleep(2 * time.Second)
		}
	})
}

func TestFastWritesDoNotHideSlowSyncs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWatched(t)
		w.faults.Add(vfstest.Rule{Op: vfstest.OpSync, Delay: 200 * time.Millisecond})
		for range 50 {
			for range 100 {
				_, _ = w.file.WriteAt(make([]byte, 10), 0)
			}
			_ = w.file.Datasync()
		}
		if got, want := w.Progress(), (vfs.Progress{Latency: 200 * time.Millisecond, BytesPerSecond: 5000}); got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}
		time.Sleep(5 * time.Second)
		if got := w.Progress(); got != (vfs.Progress{}) {
			t.Errorf("an idle disk has %+v", got)
		}
	})
}

func TestCachedReadsAreNoLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWatched(t)
		b := make([]byte, 4000)
		_, _ = w.file.WriteAt(b, 0)
		_ = w.file.Datasync()
		_, _ = w.file.ReadAt(b, 0)
		w.faults.Add(vfstest.Rule{Op: vfstest.OpRead, Delay: time.Second})
		_, _ = w.file.ReadAt(b[:2000], 0)
		if p := w.Progress(); p.BytesPerSecond != 1500 || p.ReadBytesPerSecond != 500 {
			t.Errorf("got %+v, want 1500 bytes per second, and 500 of them read", p)
		}
	})
}
