package store

import (
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/vfs"
	"chronik/internal/storage/log"
	"chronik/internal/testing/vfstest"
)

// watched counts what is written to the disk from segment files.
type watched struct {
	*vfstest.Mem
	written, syncs atomic.Int64
}

type watchedFile struct {
	vfs.File
	fs *watched
}

func (s *watched) Create(name string) (vfs.File, error) {
	f, err := s.Mem.Create(name)
	if err != nil || !strings.HasSuffix(name, ".log") {
		return f, err
	}
	return watchedFile{f, s}, nil
}

func (f watchedFile) WriteBack(offset, length int64) error {
	f.fs.written.Add(length)
	return f.File.WriteBack(offset, length)
}

func (f watchedFile) Datasync() error {
	f.fs.syncs.Add(1)
	return f.File.Datasync()
}

// Segments are written to the disk as they grow, a small piece at a time, also if many partitions
// grow alike. Between checkpoints none is synced.
func TestSegmentsAreWrittenInPieces(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := &watched{Mem: vfstest.NewMem(0)}
		s := openStore(t, fs, func(o *testOptions) { o.Config = config.Default() })
		defer s.Close()
		const partitions, size = 24, 4 << 10
		for n := range partitions {
			create(t, s, n)
		}
		bulk := make([]string, 1000) // synced by group commits
		for i := range bulk {
			bulk[i] = strings.Repeat("x", 1000)
		}
		for range 20 {
			produce(t, s.Partition(id(0)), 0, 0, bulk...)
		}
		waitDurable(t, s.Partition(id(0)))
		time.Sleep(time.Second) // the bulk load ends
		for range 20 {          // until the partition has its turn
			produce(t, s.Partition(id(0)), 0, size, "value")
		}
		synctest.Wait()
		fs.written.Store(0)
		fs.syncs.Store(0)
		appended, most := int64(0), int64(0)
		for range 200 {
			before := fs.written.Load()
			for n := range partitions {
				produce(t, s.Partition(id(n)), 0, size, "value")
				appended += size
				synctest.Wait()
			}
			most = max(most, fs.written.Load()-before)
		}
		if most > partitions*size+4*writeBackUnit {
			t.Errorf("%d bytes were written while %d were appended", most, partitions*size)
		}
		if left := appended - fs.written.Load(); left > partitions*3*writeBackUnit {
			t.Errorf("%d of %d appended bytes are not written", left, appended)
		}
		if n := fs.syncs.Load(); n > 0 {
			t.Errorf("segments were synced %d times", n)
		}
	})
}

func TestPiecesOfABulkLoadAreLarger(t *testing.T) {
	for bulk, want := range map[bool]int{false: 2 * writeBackMost, true: 2} {
		var s Store
		w := &s.writeBack
		w.init(writeBackUnit)
		p := new(Partition)
		for range 2 * writeBackMost {
			s.countForWriteBack(p, &log.Placement{Length: writeBackUnit}, bulk)
		}
		if len(w.queue) != want {
			t.Errorf("bulk %v: %d pieces, want %d", bulk, len(w.queue), want)
		}
	}
}

func TestPiecesFollowTheRateOfCheckpoints(t *testing.T) {
	var w writeBack
	w.init(writeBackUnit)
	now := time.Now()
	for _, step := range []struct {
		after time.Duration
		want  int64
	}{{0, 256 << 10}, {500 * time.Millisecond, 1 << 20}, {2 * time.Second, 256 << 10}} {
		now = now.Add(step.after)
		w.checkpointed(checkpointStepBytes, now)
		if got := w.bulkPiece(); got != step.want {
			t.Errorf("after %v: pieces of %d bytes, want %d", step.after, got, step.want)
		}
	}
}

// A failed write may have lost pages, which the next sync would not notice.
func TestFailedPieceIsFatal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var failed atomic.Int64
		fs := vfstest.NewFault(vfstest.NewMem(0), clock.System{})
		s := openStore(t, fs, func(o *testOptions) {
			o.Config = config.Default()
			o.Fatal = func(error) { failed.Add(1) }
		})
		p := create(t, s, 1)
		fs.Add(vfstest.Rule{Path: "*.log", Op: vfstest.OpSync, Times: 1, Err: syscall.EIO})
		for range 100 {
			if _, err := p.Append(batch(4<<10, "value"), 0, 0); err != nil {
				break
			}
			time.Sleep(time.Millisecond)
			synctest.Wait()
		}
		if failed.Load() != 1 {
			t.Error("the store continues after a lost page")
		}
		_ = s.Close()
	})
}
