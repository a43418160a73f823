package log

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"path"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
	"chronik/internal/testing/vfstest"
)

// TestFailedWrite checks that an append that fails half-way leaves nothing, and that the next one
// gets its offset and position.
func TestFailedWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := vfstest.NewMem(0)
		fault := vfstest.NewFault(mem, clock.System{})
		l := openFresh(t, options(fault, Config{}))
		var want []byte
		for i := range 10 {
			batch := plain(3, 100, int64(i))
			remove := fault.Add(vfstest.Rule{Path: dataSuffix, Op: vfstest.OpWrite, Times: 1, Err: syscall.ENOSPC, Short: i * 20})
			if i > 0 { // the first append creates the file
				if _, err := l.Append(bytes.Clone(batch), 0, record.FromClient); !errors.Is(err, syscall.ENOSPC) {
					t.Fatal(err)
				}
			}
			remove()
			if l.LogEnd() != kafka.Offset(3*i) {
				t.Fatalf("the log ends at %d", l.LogEnd())
			}
			mustAppend(t, l, batch, 0)
			want = append(want, batch...)
		}
		if got := readAll(t, l, 0, 1<<20); !bytes.Equal(got, want) {
			t.Error("content differs")
		}
		verifyClean(t, l)
		// If it can be neither completed nor undone, the log rejects changes.
		fault.Add(vfstest.Rule{Path: dataSuffix, Op: vfstest.OpWrite, Err: syscall.EIO, Short: 10})
		fault.Add(vfstest.Rule{Path: dataSuffix, Op: vfstest.OpTruncate, Err: syscall.EIO})
		if _, err := l.Append(plain(1, 1, 1), 0, record.FromClient); !errors.Is(err, ErrFailed) || !errors.Is(err, syscall.EIO) {
			t.Error(err)
		}
		fault.Clear()
		if _, err := l.Append(plain(1, 1, 1), 0, record.FromClient); !errors.Is(err, ErrFailed) {
			t.Error(err)
		}
		if got := readAll(t, l, 0, 1<<20); !bytes.Equal(got, want) {
			t.Error("the failed log is not readable")
		}
	})
}

// A failed append is the last write to a segment that is synced already. Its bytes must not return
// after a power loss, because they would be part of the sealed segment.
func TestFailedWriteBeforePowerLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := vfstest.NewMem(0)
		fault := vfstest.NewFault(mem, clock.System{})
		o := options(fault, Config{})
		l := openFresh(t, o)
		first := mustAppend(t, l, plain(3, 100, 1), 0)
		if _, err := l.Sync(); err != nil {
			t.Fatal(err)
		}
		fault.Add(vfstest.Rule{Path: dataSuffix, Op: vfstest.OpWrite, Times: 1, Err: syscall.ENOSPC, Short: 200})
		if _, err := l.Append(plain(3, 100, 2), 0, record.FromClient); !errors.Is(err, syscall.ENOSPC) {
			t.Fatal(err)
		}
		if err := l.Roll(); err != nil {
			t.Fatal(err)
		}
		mustAppend(t, l, plain(3, 100, 3), 0)
		if _, err := l.Sync(); err != nil {
			t.Fatal(err)
		}
		for dir := path.Dir(o.Dir); dir != "."; dir = path.Dir(dir) { // as the store does
			if err := mem.SyncDir(path.Dir(dir)); err != nil {
				t.Fatal(err)
			}
		}
		for seed := range uint64(50) {
			info, err := mem.Clone().PowerLoss(rand.New(rand.NewPCG(seed, 0))).Stat(path.Join(o.Dir, SegmentName(0)))
			if err != nil || info.Size != first.Length {
				t.Fatalf("seed %d: the sealed segment has %d bytes, want %d: %v", seed, info.Size, first.Length, err)
			}
		}
	})
}

// TestFailedSync checks that the error of a sync is returned, and that the state does not count as
// synced.
func TestFailedSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, suffix := range []string{dataSuffix, indexSuffix, epochsName} {
			fault := vfstest.NewFault(vfstest.NewMem(0), clock.System{})
			l := openFresh(t, options(fault, Config{}))
			mustAppend(t, l, plain(3, 100, 1), 1)
			p := mustAppend(t, l, plain(3, 100, 1), 2) // only the second epoch needs a sync
			fault.Add(vfstest.Rule{Path: suffix, Op: vfstest.OpSync, Err: syscall.EIO})
			if _, err := l.Sync(); !errors.Is(err, syscall.EIO) {
				t.Errorf("%s: %v", suffix, err)
			}
			if c := l.Synced(); c.EndOffset != 0 {
				t.Errorf("%s: Synced is %d", suffix, c.EndOffset)
			}
			if err := p.Segment.Sync(); (err != nil) != (suffix == dataSuffix) {
				t.Errorf("%s: %v", suffix, err)
			}
		}
	})
}

// filled returns a synced log with every kind of file, and its checkpoint.
func filled(t *testing.T, fs vfs.FS) (Options, Checkpoint, []byte) {
	t.Helper()
	o := options(fs, Config{SegmentBytes: 4000, IndexIntervalBytes: 300})
	l := openFresh(t, o)
	var all []byte
	add := func(batch []byte, origin record.Origin) {
		p, err := l.Append(batch, kafka.LeaderEpoch(len(all)/4000), origin)
		if err != nil || p.Duplicate {
			t.Fatal(p, err)
		}
		all = append(all, batch...)
	}
	for i := range 60 {
		b := record.NewBuilder()
		b.ProducerID, b.ProducerEpoch, b.BaseSequence, b.Transactional = 7, 0, int32(i), true
		b.Add(int64(i)*10, nil, bytes.Repeat([]byte{byte(i)}, 100))
		add(b.Build(), record.FromClient)
		if i%7 == 6 {
			add(record.AppendEndTransaction(nil, 7, 0, record.EndTransaction{Type: record.ControlAbort}, int64(i)*10), record.FromCoordinator)
		}
	}
	c, err := l.Sync()
	if err != nil {
		t.Fatal(err)
	}
	if err := l.Snapshot(); err != nil {
		t.Fatal(err)
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	o.Checkpoint = &c
	return o, c, all
}

// TestBitFlips flips one bit in every file. Opening or verifying the log must report the file, and
// reads must be correct. If the bit is in a segment, which only a check detects, a read may also
// fail.
func TestBitFlips(t *testing.T) {
	mem := vfstest.NewMem(0)
	o, _, all := filled(t, mem)
	names, err := mem.ReadDir(o.Dir)
	if err != nil {
		t.Fatal(err)
	}
	rng := rand.New(rand.NewPCG(1, 2))
	kinds := map[string]int{}
	for _, name := range names {
		name = path.Join(o.Dir, name)
		info, err := mem.Stat(name)
		if err != nil {
			t.Fatal(err)
		}
		for range 40 {
			at := rng.Int64N(info.Size)
			fs := mem.Clone()
			if err := fs.Corrupt(name, at, 1<<rng.IntN(8)); err != nil {
				t.Fatal(err)
			}
			var warned strings.Builder
			o.FS, o.Logger = fs, testLogger(&warned)
			named := false
			note := func(err error) {
				var c *Corruption
				if errors.As(err, &c) && c.File == name {
					named = true
				}
			}
			l, err := Open(o)
			note(err)
			if err == nil {
				err = l.Verify(context.Background(), func(c *Corruption) { note(c) })
				note(err)
				if !strings.HasSuffix(name, dataSuffix) {
					if got := readAll(t, l, 0, 500); !bytes.Equal(got, all) {
						t.Errorf("%s, byte %d: wrong bytes served", name, at)
					}
					if list, err := l.AbortedTransactions(0, l.LogEnd()); err != nil || len(list) != 8 {
						t.Errorf("%s, byte %d: %d aborted transactions, %v", name, at, len(list), err)
					}
				}
				_ = l.Close()
			}
			if !named && !strings.Contains(warned.String(), path.Base(name)) {
				t.Errorf("%s, byte %d of %d: not detected", name, at, info.Size)
			}
			kinds[path.Ext(name)]++
		}
	}
	if len(kinds) != 5 {
		t.Errorf("kinds of files: %v", kinds)
	}
}

// TestMissingFiles checks that all files except segments are rebuilt.
func TestMissingFiles(t *testing.T) {
	mem := vfstest.NewMem(0)
	o, _, all := filled(t, mem)
	full := openFresh(t, o)
	epochs := full.Epochs()
	for _, suffix := range []string{indexSuffix, abortedSuffix, snapshotSuffix, epochsName} {
		fs := mem.Clone()
		names, _ := fs.ReadDir(o.Dir)
		for _, name := range names {
			if strings.HasSuffix(name, suffix) && suffix != abortedSuffix {
				if err := fs.Remove(path.Join(o.Dir, name)); err != nil {
					t.Fatal(err)
				}
			}
		}
		o.FS = fs
		l := openFresh(t, o)
		if got := readAll(t, l, 0, 500); !bytes.Equal(got, all) {
			t.Errorf("without %s: content differs", suffix)
		}
		if list, err := l.AbortedTransactions(0, l.LogEnd()); err != nil || len(list) != 8 {
			t.Errorf("without %s: %d aborted transactions, %v", suffix, len(list), err)
		}
		if got := l.Epochs(); len(got) != len(epochs) || got[len(got)-1] != epochs[len(epochs)-1] {
			t.Errorf("without %s: epochs %v, want %v", suffix, got, epochs)
		}
		if l.producerCount() != 1 {
			t.Errorf("without %s: %d producers", suffix, l.producerCount())
		}
		if _, _, err := l.OffsetForTimestamp(300, l.LogEnd()); err != nil {
			t.Error(err)
		}
		verifyClean(t, l)
	}
}

// TestDiscover checks that without a checkpoint the log ends at the last valid batch.
func TestDiscover(t *testing.T) {
	mem := vfstest.NewMem(0)
	o, c, all := filled(t, mem)
	last := path.Join(o.Dir, fileName(c.Segment, dataSuffix))
	f, err := mem.OpenReadWrite(last)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.WriteAt(plain(5, 10, 1)[:80], c.Position); err != nil {
		t.Fatal(err)
	}
	o.Checkpoint = nil
	l, err := Open(o)
	if err != nil {
		t.Fatal(err)
	}
	if l.LogEnd() != c.EndOffset {
		t.Errorf("ends at %d, want %d", l.LogEnd(), c.EndOffset)
	}
	found := 0
	if err := l.Verify(context.Background(), func(*Corruption) { found++ }); err != nil || found != 1 {
		t.Errorf("%d faults, %v", found, err)
	}
	if err := l.FinishRecovery(); err != nil {
		t.Fatal(err)
	}
	if got := readAll(t, l, 0, 500); !bytes.Equal(got, all) {
		t.Error("content differs")
	}
	mustAppend(t, l, plain(5, 10, 1), 99)
	verifyClean(t, l)
}
