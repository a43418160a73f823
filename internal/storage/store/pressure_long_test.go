//go:build integration

package store

import (
	"slices"
	"testing"
	"testing/synctest"

	"chronik/internal/base/vfs"
)

// Files of the write-ahead log that are not reused are as large as segments, and are freed like
// them.
func TestWALFilesAreFreedInSteps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const fileSize = 5 << 20
		fs := stuckTruncations{vfs.OS{}, make(chan struct{})}
		s := openStore(t, fs, func(o *testOptions) {
			o.Dir, o.NoBackground = t.TempDir(), true
			o.Config.WALFileBytes, o.Config.WALMaxBytes, o.Config.WALReferenceMinBytes, o.Config.Topic.SegmentBytes = fileSize, 6*fileSize, 1<<30, 1<<30
		})
		defer func() { _ = s.Close() }()
		defer close(fs.release)
		p := create(t, s, 1)
		for _, files := range append([]int64{5}, slices.Repeat([]int64{1}, 16)...) { // some time after the burst, fewer are kept
			for until := s.wal.Stats().Files + files; s.wal.Stats().Files < until; {
				produce(t, p, 0, 500_000, "record")
				waitDurable(t, p)
			}
			if err := s.Checkpoint(); err != nil {
				t.Fatal(err)
			}
		}
		if s.files.Freeing() == 0 {
			t.Error("no file is being freed")
		}
	})
}
