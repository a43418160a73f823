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
