package log

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"path"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/chunk"
	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/vfs"
	"chronik/internal/testing/vfstest"
)

// warmFS claims that all pages are cached, as they can be after a read-ahead.
type warmFS struct {
	vfs.FS
	refuses bool   // direct writes
	before  func() // runs before each direct write
}

type warmFile struct {
	vfs.File
	fs *warmFS
}

func (w *warmFS) Create(name string) (vfs.File, error) {
	f, err := w.FS.Create(name)
	return warmFile{f, w}, err
}

func (warmFile) Cached(int64, int64) bool { return true }

func (f warmFile) WriteDirect(pieces [][]byte, offset int64) error {
	if f.fs.refuses {
		return syscall.EINVAL
	}
	if f.fs.before != nil {
		f.fs.before()
	}
	return f.File.WriteDirect(pieces, offset)
}

const (
	directTestMin  = 64 << 10
	directTestPool = 4 << 20
)

// withDirectTail is like withTail, for a node that spares the page cache.
func withDirectTail(t *testing.T, test func(*testing.T, *tailed)) {
	synctest.Test(t, func(t *testing.T) {
		l := &tailed{t: t, disk: vfstest.NewMem(0)}
		l.faults = vfstest.NewFault(l.disk, clock.System{})
		o := options(&warmFS{FS: l.faults}, Config{TailAfter: 1})
		l.Log = openFresh(t, o)
		l.files.SparesCache, l.files.DirectMin = func() bool { return true }, directTestMin
		l.files.directPool = directTestPool
		test(t, l)
	})
}

// load appends that many batches of 10 KB, with a write-back after every tenth.
func (l *tailed) load(n int) {
	l.t.Helper()
	for i := range n {
		if p := l.add(1, 10_000); i%10 == 9 {
			if _, err := p.Segment.WriteBack(); err != nil {
				l.t.Fatal(err)
			}
		}
	}
}

func (l *tailed) corrupt(at int64) {
	l.t.Helper()
	if err := l.disk.Corrupt(path.Join(l.o.Dir, fileName(0, dataSuffix)), at, 1); err != nil {
		l.t.Fatal(err)
	}
}

// slice returns all batches so far.
func (l *tailed) slice() *Slice {
	l.t.Helper()
	s, err := l.Read(0, 1<<20, l.LogEnd(), true)
	if err != nil {
		l.t.Fatal(err)
	}
	l.t.Cleanup(s.Release)
	return &s
}

func TestBulkLoadIsWrittenDirectlyAndReadFromMemory(t *testing.T) {
	withDirectTail(t, func(t *testing.T, l *tailed) {
		l.load(1)
		l.checkReads()
		for range 30 {
			from, at := l.LogEnd(), len(l.want)
			l.load(30)
			reads := l.faults.Calls(vfstest.OpRead)
			got := readAll(t, l.Log, from, 1<<20)
			if reads = l.faults.Calls(vfstest.OpRead) - reads; reads > 0 || !bytes.Equal(got, l.want[at:]) {
				t.Fatalf("the newest batches differ, or took %d reads", reads)
			}
			if used := l.files.tails.chunks.Used(); used > directTestPool/2 {
				t.Fatalf("one tail keeps %d bytes", used)
			}
		}
		if _, err := l.Sync(); err != nil || !l.written() {
			t.Fatalf("the file lacks bytes after a sync: %v", err)
		}
		if cached := int64(len(l.want)) - l.disk.WrittenDirectly(); cached > directTestMin {
			t.Errorf("%d bytes went through the page cache", cached)
		}
		l.checkReads()
		time.Sleep(3 * trimDelay)
		if n := l.files.TailBytes(); n != 0 {
			t.Errorf("%d bytes of memory remain after the load", n)
		}
	})
}

func TestQuietPartitionKeepsItsPages(t *testing.T) {
	withDirectTail(t, func(t *testing.T, l *tailed) {
		for range 50 {
			l.add(1, 5000)
			time.Sleep(tailDelay / 10)
		}
		if n := l.disk.WrittenDirectly(); n > 0 {
			t.Errorf("%d bytes were written directly", n)
		}
	})
}

func TestRefusedDirectWritesAreBuffered(t *testing.T) {
	withDirectTail(t, func(t *testing.T, l *tailed) {
		l.o.FS.(*warmFS).refuses = true
		l.load(95)
		if _, err := l.Sync(); err != nil || !l.written() {
			t.Fatalf("the file lacks bytes after a sync: %v", err)
		}
		l.checkReads()
	})
}

func TestFailedDirectWriteIsRepeatedThroughThePageCache(t *testing.T) {
	withDirectTail(t, func(t *testing.T, l *tailed) {
		l.load(50)
		last := l.add(10, 10_000)
		l.o.FS.(*warmFS).before = func() {
			l.o.FS.(*warmFS).before = nil
			l.faults.Add(vfstest.Rule{Op: vfstest.OpWrite, Err: syscall.EIO, Short: 20_000, Times: 1})
		}
		if _, err := last.Segment.WriteBack(); err != nil {
			t.Fatal(err)
		}
		before := l.disk.WrittenDirectly()
		if l.load(50); l.disk.WrittenDirectly() > before {
			t.Error("direct writes go on after an error")
		}
		time.Sleep(2 * time.Minute)
		if l.load(50); l.disk.WrittenDirectly() == before {
			t.Error("direct writes have ended for good")
		}
		if _, err := l.Sync(); err != nil || !l.written() {
			t.Fatalf("the file lacks bytes after a sync: %v", err)
		}
	})
}

func TestUnreadTailKeepsNothing(t *testing.T) {
	withDirectTail(t, func(t *testing.T, l *tailed) {
		if l.load(100); l.files.tails.chunks.Used() > 2*chunk.Size {
			t.Errorf("the tail has %d bytes", l.files.tails.chunks.Used())
		}
	})
}

// The space for further appends is reserved before the write.
func TestAppendsDoNotWaitForADirectWrite(t *testing.T) {
	withDirectTail(t, func(t *testing.T, l *tailed) {
		l.load(300)
		l.o.FS.(*warmFS).before = func() { time.Sleep(time.Millisecond) }
		for range 20 {
			last := l.add(10, 10_000)
			go last.Segment.WriteBack()
			synctest.Wait()
			began := time.Now()
			if l.add(20, 10_000); time.Since(began) > 0 {
				t.Fatal("an append has waited")
			}
			time.Sleep(2 * time.Millisecond)
		}
	})
}

// Nobody writes the tail back, as if the disk were stalled.
func TestAppendsGoOnWithoutChunks(t *testing.T) {
	withDirectTail(t, func(t *testing.T, l *tailed) {
		l.add(3, directTestPool/3)
		l.add(600, 10_000)
		l.add(1, 2*directTestPool)
		if n := l.disk.WrittenDirectly(); n > 0 || l.files.TailBytes() > directTestPool {
			t.Errorf("appends have waited for %d bytes, and taken %d of memory", n, l.files.TailBytes())
		}
		if !l.written() {
			t.Error("the file lacks bytes")
		}
	})
}

// The pages of directly written bytes can only have come from the disk.
func TestDirectlyWrittenBytesAreVerified(t *testing.T) {
	for _, copied := range []bool{false, true} {
		withDirectTail(t, func(t *testing.T, l *tailed) {
			l.load(9)
			l.checkReads()
			l.load(300)
			l.corrupt(5000)
			var err error
			if copied {
				_, _, err = l.ReadCopy(nil, 0, 1<<20, l.LogEnd(), true)
			} else {
				_, err = l.Read(0, 1<<20, l.LogEnd(), true)
			}
			if !errors.Is(err, kafka.ErrCorruptMessage) {
				t.Errorf("a read of a damaged batch returns %v", err)
			}
		})
	}
}

// A response is sent long after its slice was read.
func TestSlowReaderGetsTheFile(t *testing.T) {
	for _, deleted := range []bool{false, true} {
		for _, damaged := range []bool{false, true} {
			withDirectTail(t, func(t *testing.T, l *tailed) {
				l.load(1)
				l.checkReads()
				l.load(25)
				s, want := l.slice(), slices.Clone(l.want)
				lender, loan := s.File.(chunk.Lender), new(chunk.Loan)
				if !lender.Lend(loan, 0, s.Length) {
					t.Fatal("the slice is not in memory")
				}
				l.load(500)
				if !bytes.Equal(slices.Concat(loan.Pieces...), want) {
					t.Error("the bytes of a loan have changed")
				}
				if loan.Return(); lender.Lend(loan, 0, s.Length) {
					t.Fatal("the slice has kept its chunks")
				}
				if damaged {
					l.corrupt(100_000)
				}
				if deleted {
					if err := l.Delete(); err != nil {
						t.Fatal(err)
					}
				}
				n, stored := lender.Stored(0, s.Length)
				got := make([]byte, s.Length)
				_, read := lender.ReadAt(got, 0)
				intact := stored == nil && read == nil && n == s.Length && bytes.Equal(got, want)
				if refused := stored != nil && read != nil; damaged && !refused || !damaged && !intact {
					t.Errorf("deleted %v, damaged %v: %d bytes are stored: %v, %v", deleted, damaged, n, stored, read)
				}
			})
		}
	}
}

// A follower's new records take the place of truncated ones, which a write may still hold.
func TestTruncationLeavesLentBytes(t *testing.T) {
	withDirectTail(t, func(t *testing.T, l *tailed) {
		l.load(9)
		s, want, loan := l.slice(), slices.Clone(l.want), new(chunk.Loan)
		s.File.(chunk.Lender).Lend(loan, 0, s.Length)
		defer loan.Return()
		if _, err := l.TruncateTo(3); err != nil {
			t.Fatal(err)
		}
		l.want = l.want[:l.Size()]
		l.add(20, 7000)
		if !bytes.Equal(slices.Concat(loan.Pieces...), want) {
			t.Error("the bytes of a loan have changed")
		}
		l.checkReads()
	})
}

// Each sync leaves a partial block with durable records, which the next write completes.
func TestPowerLossAfterDirectWrites(t *testing.T) {
	for seed := range uint64(30) {
		withDirectTail(t, func(t *testing.T, l *tailed) {
			rng := rand.New(rand.NewPCG(seed, 0))
			l.load(1 + rng.IntN(30))
			synced, err := l.Sync()
			if err != nil {
				t.Fatal(err)
			}
			if err := errors.Join(l.disk.SyncDir("data"), l.disk.SyncDir(".")); err != nil {
				t.Fatal(err)
			}
			durable := slices.Clone(l.want)
			l.load(10 + rng.IntN(30))
			o := options(l.disk.PowerLoss(rng), Config{})
			o.Checkpoint, o.Unclean = &synced, true
			if got := readAll(t, openFresh(t, o), 0, 1<<20); !bytes.Equal(got, durable) {
				t.Errorf("seed %d: %d bytes differ from the %d that were synced", seed, len(got), len(durable))
			}
		})
	}
}

// With the real page cache, a reader has the partial block and earlier records at the same place.
func TestNoStalePagesAfterDirectWrites(t *testing.T) {
	o := options(vfs.OS{}, Config{TailAfter: 1})
	o.Dir, o.Clock = path.Join(t.TempDir(), "p-0"), idleClock{}
	l := &tailed{t: t, Log: openFresh(t, o)}
	l.files.SparesCache = func() bool { return true }
	for round := range 12 {
		last := l.add(10, 9000+round)
		if _, err := last.Segment.WriteBack(); err != nil {
			t.Fatal(err)
		}
		if !l.files.tails.writer.Usable(time.Now()) || !last.InMemory {
			t.Skip("the file system has no direct writes, or reserves no space")
		}
		if err := last.Segment.flushTail(); err != nil {
			t.Fatal(err)
		}
		if got, err := vfs.ReadFile(vfs.OS{}, last.Segment.Name()); err != nil || !bytes.Equal(got, l.want) {
			t.Fatalf("round %d: the file differs: %v", round, err)
		}
		if round%4 == 3 {
			if _, err := l.TruncateTo(l.LogEnd() - 15); err != nil {
				t.Fatal(err)
			}
			l.want = l.want[:l.Size()]
		}
	}
}

func TestSecondLargeAppendBeginsADirectTail(t *testing.T) {
	withDirectTail(t, func(t *testing.T, l *tailed) {
		l.Reconfigure(Config{TailAfter: 8})
		for size, want := range map[int][]bool{100: {false, false}, 16_000: {false, true}, 100_000: {false, true}} {
			time.Sleep(3 * tailDelay)
			if got := []bool{l.add(1, size).InMemory, l.add(1, size).InMemory}; !slices.Equal(got, want) {
				t.Errorf("two appends of %d bytes are in memory: %v", size, got)
			}
		}
	})
}

func TestFreeChunksOutlastAPauseOfTheLoad(t *testing.T) {
	withDirectTail(t, func(t *testing.T, l *tailed) {
		l.load(30)
		time.Sleep(20 * time.Second)
		if pool := &l.files.tails.chunks; pool.Used() > 0 || pool.Mapped() == 0 {
			t.Errorf("%d of %d bytes are in use", pool.Used(), pool.Mapped())
		}
	})
}

// A write that crosses the end of a reservation is split in two on the disk.
func TestDirectWritesAndReservationsEndAtRoundPositions(t *testing.T) {
	withDirectTail(t, func(t *testing.T, l *tailed) {
		var reserved int64
		for range 300 {
			p := l.add(1, 10_000)
			reserved += p.Reserved
			if _, err := p.Segment.WriteBackPieces(reserveMin); err != nil {
				t.Fatal(err)
			}
			end, direct := p.Position+p.Length, l.disk.WrittenDirectly()
			if reserved%reserveMin != 0 || reserved > end+reserveMax || direct != end/reserveMin*reserveMin {
				t.Fatalf("of %d bytes, %d are written directly, and %d reserved", end, direct, reserved)
			}
		}
	})
}
