package vfs

import (
	"testing"
	"time"
)

func TestParseDiskCounts(t *testing.T) {
	const old = "  1 2 30 4 5 6 70 8 9 1000 11"
	withoutFlushes := DiskCounts{ReadBytes: 30 * 512, WrittenBytes: 70 * 512, Writes: 5, Busy: time.Second}
	whole := withoutFlushes
	whole.Flushing = 170 * time.Millisecond
	for stat, want := range map[string]DiskCounts{"": {}, old + "\n": withoutFlushes, old + " 12 13 14 15 16 170\n": whole} {
		if got := parseDiskCounts(stat); got != want {
			t.Errorf("%q is %+v, want %+v", stat, got, want)
		}
	}
}
