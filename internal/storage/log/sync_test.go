package log

import (
	"errors"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"

	"chronik/internal/base/clock"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
	"chronik/internal/testing/vfstest"
)

// forgetful records the DropCache calls.
type forgetful struct {
	*vfstest.Mem
	mu    sync.Mutex
	drops []drop
}

type drop struct {
	name     string
	from, to int64
}

type forgetfulFile struct {
	vfs.File
	fs *forgetful
}

func (s *forgetful) wrap(f vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	return forgetfulFile{f, s}, nil
}

func (s *forgetful) OpenReadWrite(name string) (vfs.File, error) {
	return s.wrap(s.Mem.OpenReadWrite(name))
}
func (s *forgetful) Create(name string) (vfs.File, error) { return s.wrap(s.Mem.Create(name)) }

func (f forgetfulFile) DropCache(offset, length int64) error {
	f.fs.mu.Lock()
	f.fs.drops = append(f.fs.drops, drop{f.Name(), offset, offset + length})
	f.fs.mu.Unlock()
	return f.File.DropCache(offset, length)
}

func (s *forgetful) take() []drop {
	s.mu.Lock()
	defer s.mu.Unlock()
	drops := s.drops
	s.drops = nil
	return drops
}

// TestDropBehind checks that everything but the last bytes is dropped once, also across segments,
// and can still be read.
func TestDropBehind(t *testing.T) {
	const keep = 5 << 10
	overlap := dropOverlap
	fs := &forgetful{Mem: vfstest.NewMem(0)}
	l := openFresh(t, options(fs, Config{SegmentBytes: 8 << 10}))
	covered := map[string]int64{} // dropped up to here, by file
	var all []byte
	step := func(what string) {
		t.Helper()
		l.DropBehind(keep)
		for _, d := range fs.take() {
			if d.from > covered[d.name] || d.to <= covered[d.name] || d.from < covered[d.name]-overlap {
				t.Fatalf("%s: %+v after %d", what, d, covered[d.name])
			}
			covered[d.name] = d.to
		}
		left := l.Size()
		l.mu.Lock()
		segments := slices.Clone(l.mu.segments)
		l.mu.Unlock()
		for _, s := range segments {
			left -= min(covered[s.data.path], s.size)
		}
		if want := min(l.Size(), keep); left != want {
			t.Fatalf("%s: %d bytes of %d are left in the cache, want %d", what, left, l.Size(), want)
		}
		l.DropBehind(keep)
		if again := fs.take(); len(again) > 0 {
			t.Fatalf("%s: dropped again: %+v", what, again)
		}
	}
	for i := range 40 {
		batch := plain(1, 300+50*(i%7), int64(i))
		mustAppend(t, l, batch, 0)
		all = append(all, batch...)
		if i%3 == 0 {
			step("appended")
		}
	}
	step("at the end")
	if l.Segments() < 3 {
		t.Fatalf("%d segments", l.Segments())
	}
	if got := readAll(t, l, 0, 1<<20); len(got) != len(all) {
		t.Errorf("read back %d bytes of %d", len(got), len(all))
	}
}

// TestSyncOfADeletedPartition checks that syncing a segment while its partition is deleted succeeds
// although the directory is gone. With thousands of partitions this is bound to happen, and a
// failed sync would end the process.
func TestSyncOfADeletedPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fault := vfstest.NewFault(vfstest.NewMem(0), clock.System{})
		l := openFresh(t, options(fault, Config{SegmentBytes: 1 << 20, IndexIntervalBytes: 4096}))
		segment := mustAppend(t, l, plain(1, 10, 1), 0).Segment
		deleted := false
		fault.Add(vfstest.Rule{Op: vfstest.OpSyncDir, Hook: func(vfstest.Operation, string) {
			if !deleted {
				deleted = true
				if err := l.Delete(); err != nil {
					t.Error(err)
				}
			}
		}})
		if err := segment.Sync(); err != nil || !deleted {
			t.Errorf("deleted %v: %v", deleted, err)
		}

		// If the directory exists, a failed sync is an error.
		broken := errors.New("broken")
		fault.Clear()
		l = openFresh(t, options(fault, Config{SegmentBytes: 1 << 20, IndexIntervalBytes: 4096}))
		segment = mustAppend(t, l, plain(1, 10, 1), 0).Segment
		fault.Add(vfstest.Rule{Op: vfstest.OpSyncDir, Err: broken})
		if err := segment.Sync(); !errors.Is(err, broken) {
			t.Errorf("got %v", err)
		}
		_ = l.Close()
	})
}

// TestWriteBack checks that each page is written once, unless it was synced before.
func TestWriteBack(t *testing.T) {
	l := openFresh(t, options(vfstest.NewMem(0), Config{SegmentBytes: 1 << 30}))
	var s *SegmentFile
	grow := func(to int64) {
		t.Helper()
		for l.Size() < to {
			b := record.NewBuilder()
			b.Add(1000, nil, make([]byte, 100))
			s = mustAppend(t, l, b.Build(), 0).Segment
		}
	}
	expect := func(want int64) {
		t.Helper()
		if n, err := s.WriteBack(); err != nil || n != want {
			t.Fatalf("%d bytes were written, want %d: %v", n, want, err)
		}
	}
	grow(writeBackUnit / 2)
	expect(0)
	grow(3*writeBackUnit + 1)
	expect(3 * writeBackUnit)
	expect(0)
	grow(5*writeBackUnit + 1)
	c, err := l.Sync()
	if err != nil {
		t.Fatal(err)
	}
	expect(0)
	grow(8*writeBackUnit + 1)
	expect(8*writeBackUnit - c.Position)
	if _, err := l.TruncateTo(c.EndOffset); err != nil {
		t.Fatal(err)
	}
	expect(0)
	grow(9*writeBackUnit + 1)
	expect(9*writeBackUnit - c.Position)
}

// A truncation shortens the index, and the roll completes it without a new byte in the segment.
func TestDataSyncLeavesIndexToNextSync(t *testing.T) {
	for seed := range uint64(20) {
		fs := vfstest.NewMem(0)
		o := options(fs, Config{IndexIntervalBytes: 1000})
		l := openFresh(t, o)
		for range 6 {
			mustAppend(t, l, plain(1, 300, 1), 0)
		}
		_, synced := l.Sync()
		_, cut := l.TruncateTo(5)
		err := errors.Join(synced, cut, l.SyncData(), l.Roll(), fs.SyncDir("."), fs.SyncDir("data"))
		mustAppend(t, l, plain(1, 300, 1), 0)
		c, synced := l.Sync()
		if err := errors.Join(err, synced); err != nil {
			t.Fatal(err)
		}
		o.FS, o.Checkpoint, o.ReadOnly = fs.PowerLoss(rand.New(rand.NewPCG(seed, 1))), &c, true
		after, err := Open(o)
		if err != nil {
			t.Fatal(err)
		}
		verifyClean(t, after)
		_ = after.Close()
	}
}

// New logs share one sync of their parent directory, and have no removals to sync before their
// first truncation.
func TestNewLogsShareOneSync(t *testing.T) { synctest.Test(t, newLogsShareOneSync) }

func newLogsShareOneSync(t *testing.T) {
	faults := vfstest.NewFault(vfstest.NewMem(0), clock.System{})
	var synced []string
	faults.Add(vfstest.Rule{Op: vfstest.OpSync | vfstest.OpSyncDir, Hook: func(_ vfstest.Operation, name string) {
		synced = append(synced, path.Base(name))
	}})
	files := NewFiles(faults, 64, nil)
	create := func(name string) *Log {
		dir := path.Join("data/partitions", name)
		l := openFresh(t, Options{FS: faults, Dir: dir, Files: files, Checkpoint: &Checkpoint{Generation: 1}})
		for range 2 {
			if _, err := l.Append(plain(1, 100, 1000), 0, record.FromClient); err != nil {
				t.Fatal(err)
			}
		}
		return l
	}
	want := func(names string, logs ...*Log) {
		t.Helper()
		synced = nil
		for _, l := range logs {
			if err := l.SyncRemovals(); err != nil {
				t.Fatal(err)
			}
		}
		if got := strings.Join(slices.Compact(synced), " "); got != names || len(logs) > 1 && len(synced) > 1 {
			t.Errorf("synced %v, want %s", synced, names)
		}
	}
	a, b := create("a"), create("b")
	want("partitions", a, b)
	want("partitions", create("c"))
	if _, err := a.TruncateTo(1); err != nil {
		t.Fatal(err)
	}
	want(SegmentName(0)+" a", a)
}

func TestFailedSyncOfTheParentIsNotRepeated(t *testing.T) { synctest.Test(t, failedSyncOfTheParent) }

func failedSyncOfTheParent(t *testing.T) {
	for cause, want := range map[error]error{syscall.EIO: syscall.EIO, syscall.EMFILE: nil} {
		faults := vfstest.NewFault(vfstest.NewMem(0), clock.System{})
		files := NewFiles(faults, 64, nil)
		faults.Add(vfstest.Rule{Op: vfstest.OpSyncDir, Times: 1, Err: cause})
		files.parents.names.Add(2)
		if err := faults.MkdirAll("data"); err != nil {
			t.Fatal(err)
		}
		if err := files.parents.sync(faults, "data"); !errors.Is(err, cause) {
			t.Fatalf("the first sync returns %v, want %v", err, cause)
		}
		if err := files.parents.sync(faults, "data"); !errors.Is(err, want) {
			t.Errorf("after %v, the next sync returns %v, want %v", cause, err, want)
		}
	}
}
