package wal

import (
	"context"
	"errors"
	"os"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/vfs"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

func TestFailedSyncIsFatal(t *testing.T) {
	var fatal atomic.Int32
	fs := &failing{FS: vfstest.NewMem(0)}
	l := open(t, fs, func(o *Options) { o.Fatal = func(error) { fatal.Add(1) } })
	if _, err := l.Append(context.Background(), []byte("a")); err != nil {
		t.Fatal(err)
	}
	fs.sync.Store(true)
	if _, err := l.Append(context.Background(), []byte("b")); !errors.Is(err, syscall.EIO) {
		t.Fatalf("append after a failed sync: %v", err)
	}
	fs.sync.Store(false)
	if _, err := l.Append(context.Background(), []byte("c")); !errors.Is(err, syscall.EIO) {
		t.Fatalf("append to a failed log: %v", err)
	}
	if err := l.Close(); !errors.Is(err, syscall.EIO) { // waits for the writer, which calls Fatal after the appends have failed
		t.Fatalf("close: %v", err)
	}
	if fatal.Load() != 1 {
		t.Fatalf("Fatal was called %d times", fatal.Load())
	}
}

// TestFailedSyncOfASpareIsFatal checks that a failed sync is fatal even for an empty spare file,
// because the kernel reports it once and the next sync of the directory would seem to succeed. A
// lack of space for a spare file is harmless.
func TestFailedSyncOfASpareIsFatal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, c := range []struct {
			rule  vfstest.Rule
			fatal int32
		}{
			{vfstest.Rule{Path: "00000002.wal", Op: vfstest.OpSync, Times: 1, Err: syscall.EIO}, 1},
			{vfstest.Rule{Path: "wal", Op: vfstest.OpSyncDir, Times: 1, Err: syscall.EIO}, 1},
			{vfstest.Rule{Path: "00000002.wal", Op: vfstest.OpWrite, Times: 1, Err: syscall.ENOSPC}, 0},
		} {
			var fatal atomic.Int32
			fault := vfstest.NewFault(vfstest.NewMem(0), clock.System{})
			l, err := Open(Options{FS: fault, Dir: "wal", FileSize: 1 << 20, Fatal: func(error) { fatal.Add(1) }})
			if err != nil {
				t.Fatal(err)
			}
			if _, err := l.Append(context.Background(), []byte("a")); err != nil {
				t.Fatal(err)
			}
			fault.Add(c.rule)
			if _, err := l.Append(context.Background(), make([]byte, 2*growingEnough)); err != nil && c.fatal == 0 {
				t.Fatal(err)
			}
			for limit := testkit.NewLimit(10 * time.Second); fatal.Load() < c.fatal && !limit.Over(); {
				time.Sleep(time.Millisecond)
			}
			l.Close()
			if fatal.Load() != c.fatal {
				t.Errorf("%v of %s: Fatal was called %d times", c.rule.Err, c.rule.Path, fatal.Load())
			}
		}
	})
}

// The wait for a spare's zeros takes the error that its sync would have reported.
func TestFailedWriteBackOfASpareIsFatal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var fatal error
		fs := &failing{FS: vfstest.NewMem(0)}
		fs.writeBack.Store(true)
		l := open(t, fs, func(o *Options) { o.FileSize, o.Fatal = 8<<20, func(err error) { fatal = err } })
		commitBodies(t, l, 5, bulkBytes/2) // they begin a spare
		time.Sleep(time.Second)
		l.Close()
		if !errors.Is(fatal, syscall.EIO) {
			t.Errorf("Fatal got %v, want EIO", fatal)
		}
	})
}

func TestNoSpaceHeals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := &failing{FS: vfstest.NewMem(0)}
		l := open(t, fs, nil)
		defer l.Close()
		if _, err := l.Append(context.Background(), []byte("a")); err != nil {
			t.Fatal(err)
		}
		fs.space.Store(true)
		lsn, err := l.Submit(&Entry{Head: []byte("b")})
		if err != nil {
			t.Fatal(err)
		}
		for l.Waits() == nil {
			time.Sleep(time.Millisecond)
		}
		fs.space.Store(false)
		if err := l.WaitDurable(context.Background(), lsn); err != nil || l.Waits() != nil {
			t.Fatal(err, l.Waits())
		}
	})
}

// failing injects EIO in syncs and ENOSPC in writes.
type failing struct {
	vfs.FS
	sync, writeBack, space atomic.Bool
}

type failingFile struct {
	vfs.File
	fs *failing
}

func (f *failing) Create(name string) (vfs.File, error) {
	in, err := f.FS.Create(name)
	return failingFile{in, f}, err
}

func (f failingFile) Datasync() error {
	if f.fs.sync.Load() {
		return syscall.EIO
	}
	return f.File.Datasync()
}

func (f failingFile) AwaitWriteBack(at, length int64) error {
	if f.fs.writeBack.Load() {
		return syscall.EIO
	}
	return f.File.AwaitWriteBack(at, length)
}

func (f failingFile) WriteAt(b []byte, at int64) (int, error) {
	if f.fs.space.Load() {
		return 0, &os.PathError{Op: "write", Path: f.Name(), Err: syscall.ENOSPC}
	}
	return f.File.WriteAt(b, at)
}
