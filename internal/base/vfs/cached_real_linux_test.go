//go:build integration

package vfs

import (
	"errors"
	"path/filepath"
	"testing"
)

// TestCached uses a hole as the page that is not cached: no file system has to drop one for that.
func TestCached(t *testing.T) {
	f, err := OS{}.Create(filepath.Join(t.TempDir(), "file"))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = f.Close() }()
	const written, hole = 5<<20 + 100, 64 << 20 // more pages than one call of mincore takes
	_, err = f.WriteAt(make([]byte, written), 0)
	if err = errors.Join(err, f.Truncate(hole+1)); err != nil {
		t.Fatal(err)
	}
	if !f.Cached(0, 1) {
		t.Skip("this file system does not use the page cache")
	}
	for _, c := range []struct {
		offset, length int64
		want           bool
	}{{0, written, true}, {osPageSize - 1, 2, true}, {1, hole, false}, {hole, 1, false}} {
		first := c.offset / osPageSize
		byMincore := resident(int(f.OSFile().Fd()), first, (c.offset+c.length-1)/osPageSize-first+1)
		if got := f.Cached(c.offset, c.length); got != c.want || byMincore != c.want {
			t.Errorf("%d bytes at %d: cached %t, by mincore %t", c.length, c.offset, got, byMincore)
		}
	}
}
