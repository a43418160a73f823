package tier

import (
	"bytes"
	"context"
	"math"
	"testing"
	"testing/synctest"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
	"chronik/internal/testing/buckettest"
)

// measuredReads notes the size of the largest read from a bucket.
type measuredReads struct {
	bucket.Bucket
	largest int
}

func (b *measuredReads) ReadAt(ctx context.Context, key string, p []byte, offset int64) (int, error) {
	b.largest = max(b.largest, len(p))
	return b.Bucket.ReadAt(ctx, key, p, offset)
}

// A fork reads the objects of many partitions at once, so a small node reads less of each.
func TestForkReadsFitTheMemoryLimit(t *testing.T) { synctest.Test(t, readOnSmallNode) }

func readOnSmallNode(t *testing.T) {
	const n = 64
	run, r := &batchRun{}, format.Range{End: n}
	for i := range kafka.Offset(n) {
		b := record.NewBuilder()
		b.BaseOffset = i
		b.Add(1000, nil, make([]byte, 128<<10))
		run.batches = append(run.batches, b.Build())
		r.Bytes += int64(len(run.batches[i]))
	}
	w, err := format.NewWriter(run, r)
	if err != nil {
		t.Fatal(err)
	}
	var content bytes.Buffer
	if _, err := content.ReadFrom(w); err != nil {
		t.Fatal(err)
	}
	store := &measuredReads{Bucket: buckettest.NewMem(clock.System{}, 1)}
	if err := bucket.Write(t.Context(), store, "object", content.Bytes()); err != nil {
		t.Fatal(err)
	}
	c := config.Default()
	c.Memory = 256 << 20
	p := forkedPartition{m: &Manager{o: ManagerOptions{Bucket: store, Config: config.NewLive(c)}}}
	read := 0
	for _, err := range p.batches(t.Context(), new(w.Object("object")), math.MinInt64) {
		if read++; err != nil {
			t.Fatal(err)
		}
	}
	if read != n || store.largest > 2<<20 {
		t.Errorf("%d batches, in reads of up to %d bytes", read, store.largest)
	}
}
