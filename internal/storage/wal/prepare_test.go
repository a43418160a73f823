package wal

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/vfs"
	"chronik/internal/testing/vfstest"
)

// HasPrepared reports whether a part of the pending group is written. It is for package wal_test.
func HasPrepared(l *Log) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.filling != nil && l.mu.filling.prepared.file != nil
}

// withSpare returns a disk whose log has one preallocated file.
func withSpare(t *testing.T, size int) *vfstest.Mem {
	disk := vfstest.NewMem(0)
	if err := disk.MkdirAll("wal"); err != nil {
		t.Fatal(err)
	}
	f, err := disk.Create("wal/" + fileName(1))
	if err != nil {
		t.Fatal(err)
	}
	_, err = f.WriteAt(make([]byte, size), 0)
	if err = errors.Join(err, f.Sync(), f.Close(), disk.SyncDir("wal")); err != nil {
		t.Fatal(err)
	}
	return disk
}

// timedDisk lets writes take time by their size, and syncs a fixed time.
type timedDisk struct {
	vfs.FS
	perByte, perSync time.Duration
	dropped          *atomic.Int64
	sleep            func(time.Duration)
}

type timedFile struct {
	vfs.File
	disk timedDisk
}

func (d timedDisk) OpenReadWrite(name string) (vfs.File, error) {
	f, err := d.FS.OpenReadWrite(name)
	return timedFile{f, d}, err
}

func (f timedFile) WriteAt(b []byte, at int64) (int, error) {
	f.disk.sleep(time.Duration(len(b)) * f.disk.perByte)
	return f.File.WriteAt(b, at)
}

func (f timedFile) Datasync() error {
	f.disk.sleep(f.disk.perSync)
	return f.File.Datasync()
}

func (f timedFile) DropCache(at, length int64) error {
	f.disk.dropped.Add(length)
	return f.File.DropCache(at, length)
}

// flood submits numbered records of 8 KB from four goroutines, and checks them after a restart. It
// returns the time until they were durable, and the number of groups.
func flood(t *testing.T, disk timedDisk, total int, change func(*Options)) (time.Duration, int64) {
	const size, submitters = 8000, 4
	record := func(n int) []byte { return bytes.Repeat(fmt.Appendf(nil, "%8d", n), size/8) }
	l := open(t, disk, change)
	disk.dropped.Store(0)
	began, numbers := time.Now(), make([]int, total/size)
	var wait sync.WaitGroup
	for first := range submitters {
		wait.Go(func() {
			for n := first; n < len(numbers); n += submitters {
				lsn, err := l.Submit(&Entry{Body: record(n)})
				if err != nil {
					t.Error(err)
					return
				}
				numbers[lsn-1] = n
			}
		})
	}
	wait.Wait()
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	took, groups := time.Since(began), l.Stats().Groups
	l = open(t, disk.FS, change)
	defer l.Close()
	if !slices.EqualFunc(replay(t, l, 0), numbers, func(got string, n int) bool { return got == string(record(n)) }) {
		t.Error("the records differ after a restart")
	}
	return took, groups
}

// If a group's write takes as long as its sync, the two together take little more than one of them.
func TestWritesOverlapSyncs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const group, total = 256 << 10, 6 << 20
		disk := timedDisk{withSpare(t, 8<<20), time.Nanosecond, group * time.Nanosecond, new(atomic.Int64), time.Sleep}
		took, groups := flood(t, disk, total, func(o *Options) { o.FileSize, o.GroupBytesMax = 8<<20, group })
		serial := total*disk.perByte + time.Duration(groups)*disk.perSync
		if took > serial*6/10 {
			t.Errorf("%d groups took %v; their writes and syncs add up to %v", groups, took, serial)
		}
	})
}

func TestOnlyAFastDiskKeepsLargeGroupsCached(t *testing.T) {
	for perSync, kept := range map[time.Duration]bool{time.Millisecond: true, 30 * time.Millisecond: false} {
		synctest.Test(t, func(t *testing.T) {
			const total = 14 << 20
			disk := timedDisk{withSpare(t, 16<<20), 0, perSync, new(atomic.Int64), time.Sleep}
			flood(t, disk, total, func(o *Options) { o.FileSize, o.GroupBytesMax = 16<<20, 1<<20 })
			if dropped := disk.dropped.Load(); (dropped < total/4) != kept {
				t.Errorf("syncs of %v: %d of %d bytes were dropped", perSync, dropped, total)
			}
		})
	}
}

// behindASync returns a log whose first group is being synced until release is called.
func behindASync(t *testing.T, change func(*Options)) (l *Log, disk *vfstest.Mem, faulty *vfstest.Fault, release func()) {
	disk = withSpare(t, 64<<10)
	faulty = vfstest.NewFault(disk, clock.System{})
	l = open(t, faulty, change)
	if _, err := l.Append(t.Context(), []byte("durable")); err != nil {
		t.Fatal(err)
	}
	release = faulty.Add(vfstest.Rule{Op: vfstest.OpSync, Hang: true})
	submitHead(t, l, []byte("being synced"))
	return l, disk, faulty, release
}

func smallGroups(o *Options) { o.GroupBytesMax = 64 << 10 }

func submitHead(t *testing.T, l *Log, head []byte) {
	t.Helper()
	if _, err := l.Submit(&Entry{Head: head}); err != nil {
		t.Fatal(err)
	}
	synctest.Wait()
}

// Whichever pages of the two groups reach the disk, the log must not look damaged.
func TestPowerLossWithAPreparedGroup(t *testing.T) {
	for seed := range uint64(50) {
		synctest.Test(t, func(t *testing.T) {
			l, disk, _, release := behindASync(t, smallGroups)
			submitHead(t, l, bytes.Repeat([]byte("prepared"), 4000))
			if !HasPrepared(l) {
				t.Fatal("nothing is prepared")
			}
			after := disk.PowerLoss(rand.New(rand.NewPCG(seed, 0)))
			release()
			_ = l.Close() // its process is dead
			l = open(t, after, smallGroups)
			defer l.Close()
			if got := replay(t, l, 0); len(got) == 0 || len(got) > 2 || got[0] != "durable" {
				t.Errorf("seed %d: replayed %.20q", seed, got)
			}
		})
	}
}

func TestPreparingFails(t *testing.T) {
	for cause, fatal := range map[error]bool{syscall.ENOSPC: false, syscall.EIO: true} {
		synctest.Test(t, func(t *testing.T) {
			l, disk, faulty, release := behindASync(t, smallGroups)
			faulty.Add(vfstest.Rule{Op: vfstest.OpWrite, Times: 1, Err: cause, Short: 100})
			large := bytes.Repeat([]byte("prepared"), 4000)
			submitHead(t, l, large)
			release()
			if err := l.Close(); errors.Is(err, cause) != fatal {
				t.Fatalf("after %v, Close returned %v", cause, err)
			}
			l = open(t, disk, smallGroups)
			defer l.Close()
			if got := replay(t, l, 0); slices.Contains(got, string(large)) == fatal {
				t.Errorf("after %v, replayed %.20q", cause, got)
			}
		})
	}
}

// The group is written completely to the next file, and erased from the first.
func TestPreparedGroupOutgrowsItsFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, disk, _, release := behindASync(t, smallGroups)
		defer l.Close()
		l.files.mu.live[0].used = 0 // as in a file that this process has preallocated
		large := bytes.Repeat([]byte("prepared"), 4000)
		submitHead(t, l, large)
		submitHead(t, l, large)
		release()
		synctest.Wait()
		var got []string
		if _, err := Inspect(disk, "wal", 3, func(r Record) error { got = append(got, string(r.Data)); return nil }); err != nil {
			t.Fatal(err)
		}
		if !slices.Equal(got, []string{string(large), string(large)}) {
			t.Errorf("replayed %.20q", got)
		}
		l.Release(3)
		if first, err := vfs.ReadFile(disk, "wal/"+fileName(1)); err != nil || bytes.Contains(first, []byte("prepared")) {
			t.Errorf("the released file still has the group's records, or cannot be read: %v", err)
		}
	})
}
