package log

import (
	"bytes"
	"errors"
	"path"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/chunk"
	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
	"chronik/internal/testing/vfstest"
)

// idleClock never calls the functions of its timers, so that a history can be repeated.
type idleClock struct{ clock.System }

func (c idleClock) AfterFunc(d time.Duration, _ func()) clock.Timer {
	return c.System.AfterFunc(d, func() {})
}

// tailed is a log with a tail, and the bytes that were appended to it.
type tailed struct {
	*Log
	t      *testing.T
	disk   *vfstest.Mem
	faults *vfstest.Fault
	want   []byte
}

// withTail runs a test on fake time.
func withTail(t *testing.T, test func(*testing.T, *tailed)) {
	synctest.Test(t, func(t *testing.T) {
		l := &tailed{t: t, disk: vfstest.NewMem(0)}
		l.faults = vfstest.NewFault(l.disk, clock.System{})
		l.Log = openFresh(t, options(l.faults, Config{TailAfter: 2}))
		test(t, l)
	})
}

func (l *tailed) try(size int) (Placement, error) {
	b := plain(1, size, 1000)
	p, err := l.Append(b, 0, record.FromClient)
	if err == nil {
		l.want = append(l.want, b...)
	}
	return p, err
}

func (l *tailed) add(n, size int) (last Placement) {
	l.t.Helper()
	for range n {
		var err error
		if last, err = l.try(size); err != nil {
			l.t.Fatal(err)
		}
	}
	return last
}

func (l *tailed) checkReads() {
	l.t.Helper()
	for _, size := range []int{3000, 1 << 20} {
		if got := readAll(l.t, l.Log, 0, size); !bytes.Equal(got, l.want) {
			l.t.Fatalf("reads of %d bytes return %d bytes that differ from the %d appended", size, len(got), len(l.want))
		}
	}
}

// written reports whether the file has all appended bytes.
func (l *tailed) written() bool {
	l.t.Helper()
	b, err := vfs.ReadFile(l.disk, path.Join(l.o.Dir, fileName(0, dataSuffix)))
	if err != nil || !bytes.HasPrefix(l.want, b) {
		l.t.Fatalf("the file has other bytes than were appended: %v", err)
	}
	return len(b) == len(l.want)
}

func TestTailSavesSystemCalls(t *testing.T) {
	withTail(t, func(t *testing.T, l *tailed) {
		l.add(300, 1000)
		writes, reads := l.faults.Calls(vfstest.OpWrite), l.faults.Calls(vfstest.OpRead)
		const n = 1000
		for range n {
			p := l.add(1, 1000)
			b, _, err := l.ReadCopy(nil, p.BaseOffset, 1<<20, p.EndOffset, true)
			if err != nil || !bytes.Equal(b, l.want[p.Position:]) {
				t.Fatalf("the last batch differs: %v", err)
			}
		}
		writes, reads = l.faults.Calls(vfstest.OpWrite)-writes, l.faults.Calls(vfstest.OpRead)-reads
		if writes > n/25 || reads > n/25 {
			t.Errorf("%d appends and reads at the end took %d writes and %d reads", n, writes, reads)
		}
		l.checkReads()
	})
}

func TestTailIsWritten(t *testing.T) {
	for name, event := range map[string]func(*tailed) error{
		"after a pause":     func(*tailed) error { time.Sleep(tailDelay); synctest.Wait(); return nil },
		"by a sync":         func(l *tailed) error { _, err := l.Sync(); return err },
		"for a reference":   func(l *tailed) error { return l.add(1, 100).Segment.Sync() },
		"before bulk":       func(l *tailed) error { _, err := l.try(2 * smallAppend); return err },
		"by a roll":         func(l *tailed) error { return l.Roll() },
		"when the log ends": func(l *tailed) error { return l.Close() },
	} {
		t.Run(name, func(t *testing.T) {
			withTail(t, func(t *testing.T, l *tailed) {
				if p := l.add(5, 100); !p.InMemory || l.written() {
					t.Fatal("there is no tail")
				}
				if err := event(l); err != nil || !l.written() {
					t.Fatalf("the tail is not written: %v", err)
				}
			})
		})
	}
}

func TestRareAppendsHaveNoTail(t *testing.T) {
	withTail(t, func(t *testing.T, l *tailed) {
		l.add(5, 100)
		for range 3 {
			time.Sleep(3 * trimDelay)
			if p := l.add(1, 100); p.InMemory || l.files.TailBytes() != 0 {
				t.Fatalf("tails have %d bytes after a pause", l.files.TailBytes())
			}
		}
	})
}

func TestReservedSpaceIsFreed(t *testing.T) {
	withTail(t, func(t *testing.T, l *tailed) {
		l.add(5, 100)
		before := l.disk.Used()
		time.Sleep(3 * tailDelay)
		if freed := before - l.disk.Used(); freed < reserveMin-smallAppend || !l.written() {
			t.Fatalf("%d bytes were freed after the last append", freed)
		}
	})
}

// use takes chunks from the node's pool, as other tails would.
func (l *tailed) use(bytes int64) {
	for l.files.tails.chunks.Get(bytes) != nil {
	}
}

func TestTailsAreLimited(t *testing.T) {
	for name, exhaust := range map[string]func(*tailed){
		"memory": func(l *tailed) { l.use(cachedPool) },
		"number": func(l *tailed) { l.files.tails.steps.Store(reserveAll) },
	} {
		withTail(t, func(t *testing.T, l *tailed) {
			exhaust(l)
			if p := l.add(5, 100); p.InMemory || !l.written() {
				t.Errorf("a tail exceeds the limit on their %s", name)
			}
		})
	}
}

func TestTailsLeaveRoomForOthers(t *testing.T) {
	withTail(t, func(t *testing.T, l *tailed) {
		l.use(cachedPool / 2)
		l.add(2, 1000)
		for range 200 {
			p := l.add(1, 1000)
			if used := l.files.tails.chunks.Used() - cachedPool/2; !p.InMemory || used > 2*chunk.Size {
				t.Fatalf("the tail has %d bytes", used)
			}
		}
	})
}

// One of 1,000 partitions on a node with 20,000 appends a second.
func TestTailOfASlowPartition(t *testing.T) {
	withTail(t, func(t *testing.T, l *tailed) {
		l.add(5, 1000)
		writes := l.faults.Calls(vfstest.OpWrite)
		const n = 200
		for range n {
			time.Sleep(50 * time.Millisecond)
			l.add(1, 1000)
		}
		if writes = l.faults.Calls(vfstest.OpWrite) - writes; writes > n/10 {
			t.Errorf("%d appends took %d writes", n, writes)
		}
		l.checkReads()
	})
}

// Another program fills the disk. What the log has accepted can still be written.
func TestTailOnAFullDisk(t *testing.T) {
	withTail(t, func(t *testing.T, l *tailed) {
		l.add(5, 1000)
		l.disk.SetCapacity(l.disk.Used())
		for {
			end := l.LogEnd()
			if _, err := l.try(1000); err != nil {
				if !vfs.NoSpace(err) || l.LogEnd() != end {
					t.Fatalf("the log ends at %d, was %d: %v", l.LogEnd(), end, err)
				}
				break
			}
		}
		if err := l.SyncData(); err != nil || !l.written() {
			t.Fatalf("accepted records cannot be written: %v", err)
		}
		l.disk.SetCapacity(0)
		l.add(5, 1000)
		l.checkReads()
	})
}

// File systems that copy on write can refuse a write into reserved space.
func TestTailThatCannotBeWritten(t *testing.T) {
	withTail(t, func(t *testing.T, l *tailed) {
		l.add(5, 1000)
		remove := l.faults.Add(vfstest.Rule{Op: vfstest.OpWrite, Path: "*" + dataSuffix, Err: syscall.ENOSPC, Short: 100})
		if _, err := l.Sync(); !vfs.Temporary(err) {
			t.Fatalf("sync: %v, want a temporary error", err)
		}
		if _, err := l.try(1000); !vfs.NoSpace(err) || errors.Is(err, ErrFailed) || l.LogEnd() != 5 {
			t.Fatalf("the log ends at %d after an append that returned %v", l.LogEnd(), err)
		}
		l.checkReads()
		remove()
		if c, err := l.Sync(); err != nil || c.EndOffset != 5 || !l.written() {
			t.Fatalf("synced up to %d: %v", c.EndOffset, err)
		}
		l.add(5, 1000)
		l.checkReads()
	})
}

func TestReadDoesNotWriteTheTail(t *testing.T) {
	withTail(t, func(t *testing.T, l *tailed) {
		l.add(100, 1000) // the first of them goes to the file
		l.checkReads()
		if l.written() {
			t.Error("the read has written the tail")
		}
	})
}

// A range with bytes in memory must not go to sendfile.
func TestTailIsNotSentFromTheFile(t *testing.T) {
	o := options(vfs.OS{}, Config{TailAfter: 2})
	o.Dir, o.Clock = path.Join(t.TempDir(), "p-0"), idleClock{}
	l := openFresh(t, o)
	for i := range kafka.Offset(200) {
		mustAppend(t, l, plain(1, 1000, 1000), 0)
		s, err := l.Read(i-i%7, 1<<20, i+1, true)
		if err != nil {
			t.Fatal(err)
		}
		if f := s.File.OSFile(); f != nil {
			if info, err := f.Stat(); err != nil || info.Size() < s.Position+s.Length {
				t.Fatalf("the file ends before offset %d: %v", i, err)
			}
		}
		s.Release()
	}
}

// A file that is closed frees its reserved space by a truncation. Meanwhile the segment can be
// opened again, and the truncation must not cut the appends of the new descriptor.
func TestAppendWhileReservedSpaceIsFreed(t *testing.T) {
	withTail(t, func(t *testing.T, l *tailed) {
		segment := l.add(10, 100).Segment
		if _, err := l.Sync(); err != nil {
			t.Fatal(err)
		}
		l.faults.Add(vfstest.Rule{Op: vfstest.OpTruncate, Delay: time.Second, Times: 1})
		go segment.forget()
		synctest.Wait()
		l.add(1, 100)
		time.Sleep(2 * time.Second)
		if !l.written() {
			t.Error("the file lacks the last append")
		}
		l.checkReads()
	})
}

// A descriptor can also be closed after the next one has reserved space for its tail.
func TestLateCloseKeepsReservedSpace(t *testing.T) {
	withTail(t, func(t *testing.T, l *tailed) {
		segment := l.add(10, 100).Segment
		if _, err := l.Sync(); err != nil {
			t.Fatal(err)
		}
		l.files.mu.Lock()
		evicted := segment.dropLocked()
		l.files.mu.Unlock()
		if p := l.add(10, 1000); len(evicted) != 1 || !p.InMemory {
			t.Fatal("there is no second descriptor with a tail")
		}
		closeAll(evicted)
		l.disk.SetCapacity(l.disk.Used())
		if err := l.SyncData(); err != nil || !l.written() {
			t.Fatalf("accepted records cannot be written: %v", err)
		}
	})
}
