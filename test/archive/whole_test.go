//go:build integration

package archive

import (
	"errors"
	"io/fs"
	"math"
	"path/filepath"
	"testing"
	"time"

	"chronik/internal/base/vfs"
	"chronik/internal/testing/testkit"
)

// TestWholeHistory compares the rate of a consumer of -size GB with that of plain downloads of
// whole objects. Unlike in TestRates, the store reads them from its disk, as it does if the history
// is larger than its memory.
func TestWholeHistory(t *testing.T) {
	if *gigabytes == 0 {
		t.Skip("run it with `make archive`")
	}
	ctx := testkit.Context(t, 2*time.Hour)
	h := filled(ctx, t, *gigabytes, topic)
	var m measurements
	var toWhole []float64
	for range *rounds {
		h.evict()
		whole := m.add(h, "downloads of whole objects", func() (int64, time.Duration, error) { return h.download(ctx, partitions, math.MaxInt64) })
		h.evict()
		consumer := m.add(h, "consumer of the history", func() (int64, time.Duration, error) { return h.consume(ctx, topic, partitions) })
		toWhole = append(toWhole, consumer/whole)
	}
	h.row("store that reads from its disk", "%.0f GB, %d connections", *gigabytes, partitions)
	m.rows(h)
	h.target("  history to whole objects", toWhole, "at least", rateMin, median(toWhole) >= rateMin)
	h.row("  memory of the node", "up to %d MB, want at most %d", memory(h.cluster.Members[0])>>20, memoryMax>>20)
	t.Log("\n" + h.table.String())
}

// evict removes the store's files from the page cache.
func (h *history) evict() {
	err := filepath.WalkDir(h.store.Dir, func(name string, e fs.DirEntry, err error) error {
		if err == nil && e.Type().IsRegular() {
			err = evictFile(name)
		}
		if errors.Is(err, fs.ErrNotExist) { // the store is running
			return nil
		}
		return err
	})
	if err != nil {
		h.t.Fatal(err)
	}
}

func evictFile(name string) error {
	f, err := vfs.OS{}.Open(name)
	if err != nil {
		return err
	}
	size, err := f.Size()
	return errors.Join(err, f.Sync(), f.DropCache(0, size), f.Close())
}
