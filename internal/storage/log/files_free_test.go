package log

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/vfs"
	"chronik/internal/testing/testkit"
)

// The sizes in this package's tests assume pages of 4 KiB.
func init() { cachePiece, freeStep, dropOverlap = 2<<20, 2<<20, 2<<20 }

// truncations is a disk that records to which sizes files are truncated, and when one of them is
// closed.
type truncations struct {
	vfs.OS
	mu     sync.Mutex
	sizes  []int64
	closed bool
	cached bool // all files are in the page cache
}

type truncated struct {
	vfs.File
	of *truncations
}

func (t *truncations) wrap(f vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	return truncated{f, t}, nil
}

func (t *truncations) OpenReadWrite(name string) (vfs.File, error) {
	return t.wrap(t.OS.OpenReadWrite(name))
}

func (t *truncations) Create(name string) (vfs.File, error) { return t.wrap(t.OS.Create(name)) }

func (f truncated) Truncate(size int64) error {
	f.of.mu.Lock()
	defer f.of.mu.Unlock()
	f.of.sizes = append(f.of.sizes, size)
	return f.File.Truncate(size)
}

func (f truncated) Cached(int64, int64) bool { return f.of.cached }

func (f truncated) Close() error {
	f.of.mu.Lock()
	defer f.of.mu.Unlock()
	f.of.closed = f.of.closed || len(f.of.sizes) > 0
	return f.File.Close()
}

// inSteps checks that a file of the given size was truncated in steps before it was closed.
func (t *truncations) inSteps(tb testing.TB, size int64) {
	tb.Helper()
	testkit.Eventually(tb, "the file is closed", func() bool {
		t.mu.Lock()
		defer t.mu.Unlock()
		return t.closed
	})
	for _, n := range append(t.sizes, 0) {
		if size-n > freeStep || n%cachePiece != 0 {
			tb.Errorf("truncated from %d to %d bytes", size, n)
		}
		size = n
	}
}

// largeLog returns a log with one large segment.
func largeLog(t *testing.T, disk vfs.FS) (l *Log, size int64) {
	o := options(disk, Config{SegmentBytes: 1 << 30})
	o.Dir = filepath.Join(t.TempDir(), "partitions", "p-0")
	l = openFresh(t, o)
	for batch := plain(1, 1<<20, 0); size < 40<<20; {
		size += mustAppend(t, l, batch, 0).Length
	}
	return l, size
}

// TestDeletesInSteps deletes a log with a large segment that is being read. (A file system that
// tells the disk which blocks are free holds up all syncs while a large file is deleted at once.)
func TestDeletesInSteps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := &truncations{}
		l, size := largeLog(t, disk)
		s := l.mu.segments[0]
		file, err := s.data.acquire()
		if err != nil {
			t.Fatal(err)
		}
		if err := l.Delete(); err != nil {
			t.Fatal(err)
		}
		if _, err := os.Stat(l.o.Dir); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("the directory exists: %v", err)
		}
		if n, err := file.Size(); n != size || err != nil {
			t.Errorf("a reader's file has %d of %d bytes: %v", n, size, err)
		}
		s.data.release()
		disk.inSteps(t, size)
	})
}

// TestDeletesClosedLogInSteps deletes the files of a log that was not opened.
func TestDeletesClosedLogInSteps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := &truncations{}
		l, size := largeLog(t, disk)
		if err := l.Close(); err != nil {
			t.Fatal(err)
		}
		if err := NewFiles(disk, 8, nil).RemoveAll(l.o.Dir); err != nil {
			t.Fatal(err)
		}
		if _, err := os.Stat(l.o.Dir); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("the directory exists: %v", err)
		}
		disk.inSteps(t, size)
	})
}

// TestKeepsOtherNames deletes a log of which somebody has a copy made of hard links, as backups do.
func TestKeepsOtherNames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, size := largeLog(t, vfs.OS{})
		copied := filepath.Join(t.TempDir(), "copy")
		if err := os.Link(l.mu.segments[0].data.path, copied); err != nil {
			t.Skipf("SKIPPED: no hard links: %v", err)
		}
		files := l.files
		if err := l.Delete(); err != nil {
			t.Fatal(err)
		}
		testkit.Eventually(t, "the files are closed", func() bool { return files.Freeing() == 0 })
		if info, err := os.Stat(copied); err != nil || info.Size() != size {
			t.Errorf("the copy has %v, %v, want %d bytes", info, err, size)
		}
	})
}

// TestRemovesFileInSteps removes a file that is not a segment.
func TestRemovesFileInSteps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 2 * freeAtOnce
		disk, name := &truncations{}, filepath.Join(t.TempDir(), "file")
		if err := os.WriteFile(name, make([]byte, size), 0o644); err != nil {
			t.Fatal(err)
		}
		files := NewFiles(disk, 8, nil)
		if err := files.Remove(name); err != nil {
			t.Fatal(err)
		}
		if err := files.Remove(name); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("second removal: %v", err)
		}
		disk.inSteps(t, size)
	})
}

// A virtual machine's disk can stand still while the host takes freed memory back, so cached files
// are freed slowly, unless their space is needed.
func TestCachedFilesAreFreedSlowly(t *testing.T) {
	const size = 100 << 20
	for _, c := range []struct {
		name          string
		cached, hurry bool
		least, most   int64 // bytes that are freed in a second
	}{
		{"cached", true, false, 16 << 20, 24 << 20},
		{"not cached", false, false, size, size},
		{"cached, on a full disk", true, true, size, size},
	} {
		synctest.Test(t, func(t *testing.T) {
			name := filepath.Join(t.TempDir(), "file")
			if err := errors.Join(os.WriteFile(name, nil, 0o644), os.Truncate(name, size)); err != nil {
				t.Fatal(err)
			}
			disk := &truncations{cached: c.cached}
			files := NewFiles(disk, 8, nil)
			files.Hurry(c.hurry)
			if err := files.Remove(name); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Second)
			if freed := size - files.Freeing(); freed < c.least || freed > c.most {
				t.Errorf("%s: %d bytes were freed in a second, want %d to %d", c.name, freed, c.least, c.most)
			}
			time.Sleep(time.Minute)
			disk.inSteps(t, size)
		})
	}
}

// Retention on a busy node deletes far more than the slow pace would free.
func TestCachedFilesDoNotPileUp(t *testing.T) {
	timeToFree := func(bytes int64, files int, cached bool) (sum time.Duration) {
		f := NewFiles(vfs.OS{}, 8, nil)
		f.mu.freeing = make([]vfs.File, files)
		f.mu.freeingBytes = bytes
		for f.mu.freeingBytes > 0 {
			sum += f.freed(freeStep, cached, time.Millisecond)
		}
		return sum
	}
	slowPart := freeCachedPause * time.Duration(freeCachedMax/freeStep)
	for _, bytes := range []int64{4 << 30, 40 << 30, 400 << 30} {
		uncached := timeToFree(bytes, 1, false)
		if cached := timeToFree(bytes, 1, true); cached > uncached+slowPart+2*freeWithin {
			t.Errorf("freeing %d bytes takes %v if they are cached, and %v otherwise", bytes, cached, uncached)
		}
		if cached := timeToFree(bytes, freeMax/2, true); cached != uncached {
			t.Errorf("freeing %d bytes in many files takes %v if they are cached, and %v otherwise", bytes, cached, uncached)
		}
	}
}

// Syncs wait while a disk frees blocks, so it gets little of its time for that, unless the space is
// needed or the deleted files pile up.
func TestPauseAfterFreeing(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct {
		name       string
		steps      int64 // left
		files      int
		hurry      bool
		took, want time.Duration
	}{
		{"without discard", 50, 1, false, 10 * time.Microsecond, freePause},
		{"with discard", 50, 1, false, 2 * ms, 40 * ms},
		{"a step that has waited for the disk", 50, 1, false, time.Second, freePauseMax},
		{"a gigabyte", 500, 1, false, 2 * ms, 20 * ms},
		{"a terabyte", 1_000_000, 1, false, 2 * ms, freePause},
		{"many files", 50, freeMax, false, 2 * ms, freePause},
		{"a full disk", 50, 1, true, 2 * ms, freePause},
	} {
		f := NewFiles(vfs.OS{}, 8, nil)
		f.mu.freeing, f.mu.freeingBytes = make([]vfs.File, c.files), c.steps*freeStep
		f.Hurry(c.hurry)
		if got := f.freed(freeStep, false, c.took); got != c.want {
			t.Errorf("%s: the pause is %v, want %v", c.name, got, c.want)
		}
	}
}
