package wal

import (
	"bytes"
	"path"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/testing/vfstest"
)

// Spare files are written hardly faster than the log, because group commits wait for the same disk,
// and yet they are ready in time.
func TestSparesKeepPace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const fileSize, perStep, steps = 16 << 20, 8, 30
		fs := vfstest.NewMem(0)
		l := open(t, fs, func(o *Options) { o.FileSize = fileSize })
		defer l.Close()
		record := bytes.Repeat([]byte{1}, 250_000)
		for step, before := 0, int64(0); step < steps; step++ {
			for range perStep {
				if _, err := l.Append(t.Context(), record); err != nil {
					t.Fatal(err)
				}
				time.Sleep(zeroPauseMax / 2)
			}
			zeros, growing := preallocated(t, l)
			if logged := int64(perStep * len(record)); zeros-before > logged*3/2 {
				t.Fatalf("step %d: %d bytes of zeros were written with %d of records", step, zeros-before, logged)
			}
			if growing > 1 {
				t.Fatalf("step %d: no spare file was ready", step)
			}
			before = zeros
		}
		if n := l.Stats().Files; n < 4 {
			t.Errorf("the log used %d files, want at least 4", n)
		}
	})
}

// A commit does not wait behind all the zeros that a quiet log has had time to write.
func TestZerosWaitForASlowDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const fileSize, bytesPerSecond = 32 << 20, 1 << 20
		l := open(t, vfstest.NewLimited(vfstest.NewMem(0), bytesPerSecond), func(o *Options) { o.FileSize = fileSize })
		defer l.Close()
		commitBodies(t, l, 5, bulkBytes/2) // they begin a spare
		const most = 2 * zerosQueued * time.Second / bytesPerSecond
		for range 40 {
			time.Sleep(time.Second)
			began := time.Now()
			commitBodies(t, l, 1, 100)
			if took := time.Since(began); took > most {
				t.Fatalf("a commit took %v, want at most %v", took, most)
			}
		}
		if zeros, growing := preallocated(t, l); zeros < fileSize || growing > 1 {
			t.Errorf("%d bytes of zeros and %d growing files, want a whole spare", zeros, growing)
		}
	})
}

// preallocated returns the bytes in all files that do not grow, and the number of those that do.
func preallocated(t *testing.T, l *Log) (size int64, growing int) {
	t.Helper()
	names, err := l.o.FS.ReadDir(l.o.Dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range names {
		info, err := l.o.FS.Stat(path.Join(l.o.Dir, name))
		if err != nil {
			t.Fatal(err)
		}
		size += info.Size
	}
	l.files.mu.Lock()
	defer l.files.mu.Unlock()
	for _, f := range l.files.mu.live {
		if f.growing {
			size -= f.position
			growing++
		}
	}
	return size, growing
}
