package nodes

import (
	"context"
	"errors"
	"io"
	"iter"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/ownership"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// mount is a bucket that is replaced by an empty one just before the first upload after fails is
// set.
type mount struct {
	*buckettest.Mem
	empty           *buckettest.Mem
	fails, vanished atomic.Bool
}

func (m *mount) now() *buckettest.Mem {
	if m.vanished.Load() {
		return m.empty
	}
	return m.Mem
}

func (m *mount) Create(ctx context.Context, key string, content io.Reader, size int64) error {
	if strings.HasSuffix(key, ".segment") && m.fails.Swap(false) {
		m.vanished.Store(true)
	}
	return m.now().Create(ctx, key, content, size)
}

func (m *mount) ReadAt(ctx context.Context, key string, p []byte, offset int64) (int, error) {
	return m.now().ReadAt(ctx, key, p, offset)
}

func (m *mount) Stat(ctx context.Context, key string) (bucket.Object, error) {
	return m.now().Stat(ctx, key)
}

func (m *mount) List(ctx context.Context, prefix, after string) iter.Seq2[bucket.Object, error] {
	return m.now().List(ctx, prefix, after)
}

// An upload to the empty directory below a vanished mount is not committed, and is repeated later.
func TestMountVanishesDuringUpload(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		m := &mount{Mem: buckettest.NewMem(clock.System{}, 1), empty: buckettest.NewMem(clock.System{}, 2)}
		d := &doomed{t: t, ctx: testkit.Context(t, time.Minute), store: m.Mem, Node: startOn(t, m, "remote.log.manager.task.interval.ms=100")}
		d.client = d.Node.Client(t)
		defer d.kill()
		nodetest.CreateTiered(t, d.client, "orders", 1)
		d.upload("orders", 0, 10)

		m.fails.Store(true)
		nodetest.ProduceAll(t, d.client, "orders", 10, 20)
		id := d.Image().Topic("orders").TopicPartition(0)
		err := d.Uploads.FlushPartition(d.ctx, id)
		if end := d.Image().Partition(id).Tier.End; err == nil || end != 10 || !errors.Is(d.Backups.Problem(), ownership.ErrIncomplete) {
			t.Fatalf("flush: %v; the tier ends at %d; problem: %v", err, end, d.Backups.Problem())
		}

		m.vanished.Store(false)
		d.must(d.Backups.Confirm(d.ctx))
		d.must(d.Uploads.FlushPartition(d.ctx, id))
		if segments := d.segments("orders"); len(segments) != 2 {
			t.Errorf("the bucket has %q, want two objects", segments)
		}
	})
}
