package store

import (
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/vfs"
	"chronik/internal/testing/vfstest"
)

// readsOf counts the bytes that are read from segment files.
type readsOf struct {
	*vfstest.Mem
	bytes atomic.Int64
}

type readFile struct {
	vfs.File
	fs *readsOf
}

func (s *readsOf) Open(name string) (vfs.File, error) { return s.count(name)(s.Mem.Open(name)) }
func (s *readsOf) OpenReadWrite(name string) (vfs.File, error) {
	return s.count(name)(s.Mem.OpenReadWrite(name))
}

func (s *readsOf) count(name string) func(vfs.File, error) (vfs.File, error) {
	return func(f vfs.File, err error) (vfs.File, error) {
		if err != nil || !strings.HasSuffix(name, ".log") {
			return f, err
		}
		return readFile{f, s}, nil
	}
}

func (f readFile) ReadAt(b []byte, at int64) (int, error) {
	f.fs.bytes.Add(int64(len(b)))
	return f.File.ReadAt(b, at)
}

// After Close, a start does not read the records of the last minutes again to learn their
// producers.
func TestOpenAfterCloseReadsLittle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := &readsOf{Mem: vfstest.NewMem(0)}
		s := openStore(t, fs, func(o *testOptions) { o.Config = config.Default() })
		create(t, s, 1)
		for range 1200 {
			produce(t, s.Partition(id(1)), 0, 4<<10, "value")
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		fs.bytes.Store(0)
		s = openStore(t, fs, func(o *testOptions) { o.Config = config.Default() })
		defer s.Close()
		produce(t, s.Partition(id(1)), 0, 1<<10, "value") // opens the log
		if n := fs.bytes.Load(); n > 256<<10 {
			t.Errorf("%d bytes of 5 MiB were read", n)
		}
	})
}

// Without space for a snapshot of its producers, a store still ends cleanly.
func TestCloseWithoutSpaceForSnapshots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := vfstest.NewFault(vfstest.NewMem(0), clock.System{})
		s := openStore(t, fs, func(o *testOptions) { o.Config = config.Default() })
		produce(t, create(t, s, 1), 0, 4<<10, "value")
		if err := s.Checkpoint(); err != nil {
			t.Fatal(err)
		}
		for range 399 {
			produce(t, s.Partition(id(1)), 0, 4<<10, "value")
		}
		fs.Add(vfstest.Rule{Path: "*.snapshot*", Op: vfstest.OpWrite, Err: syscall.ENOSPC})
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		s = openStore(t, fs, func(o *testOptions) { o.Config = config.Default() })
		defer s.Close()
		if s.Unclean() || s.Partition(id(1)).LogEnd() != 400 {
			t.Errorf("unclean %v, the log ends at offset %d", s.Unclean(), s.Partition(id(1)).LogEnd())
		}
	})
}
