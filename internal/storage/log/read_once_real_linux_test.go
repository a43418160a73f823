//go:build integration

package log

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"chronik/internal/base/kafka"
	"chronik/internal/base/vfs"
)

// A copy of a log adds little to the page cache. A single ordinary read for each part would bring
// in all of it, by read-ahead.
func TestReadCopyBypassesCache(t *testing.T) {
	const size, part = 16 << 20, 400 << 10
	for _, batchBytes := range []int{4300, part + 4300} {
		o := options(vfs.OS{}, Config{SegmentBytes: 2 * size})
		o.Dir = filepath.Join(t.TempDir(), "p")
		l := openFresh(t, o)
		for range size / batchBytes {
			mustAppend(t, l, plain(1, batchBytes, 1), 0)
		}
		f, err := os.Open(l.mu.segments[0].data.path)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = f.Close() }()
		cached := func() int64 {
			var stat unix.Cachestat_t
			if err := unix.Cachestat(uint(f.Fd()), &unix.CachestatRange{}, &stat, 0); err != nil {
				t.Skip("cachestat:", err)
			}
			return int64(stat.Cache) * int64(os.Getpagesize())
		}
		_, err = unix.Preadv2(int(f.Fd()), [][]byte{{0}}, 0, unix.RWF_DONTCACHE)
		if err != nil || f.Sync() != nil || unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED) != nil || cached() > 0 {
			t.Skip("this file system cannot bypass the page cache:", err)
		}
		var b []byte
		for at := kafka.Offset(0); at < l.LogEnd(); {
			if b, at, err = l.ReadCopy(b[:0], at, part, l.LogEnd(), true); err != nil {
				t.Fatal(err)
			}
		}
		if n := cached(); n > size/2 {
			t.Errorf("batches of %d bytes: %d of %d bytes are cached", batchBytes, n, size)
		}
	}
}
