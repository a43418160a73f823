package nodes

import (
	"context"
	"fmt"
	"iter"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/remote/bucket"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/nodetest"
)

// packListings is a bucket that counts how often its packs are listed.
type packListings struct {
	bucket.Bucket
	count atomic.Int64
}

func (b *packListings) List(ctx context.Context, prefix, after string) iter.Seq2[bucket.Object, error] {
	if strings.Contains(prefix, "/packs/") {
		b.count.Add(1)
	}
	return b.Bucket.List(ctx, prefix, after)
}

// A search reads the index of every pack, of which an hour has thousands.
func TestEndingBackupsShareTheirSearchesOfPacks(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		const topics = 200
		objects := buckettest.NewMem(clock.System{}, 0)
		cfg := nodetest.Load(t, nodetest.Dir(t), "bucket=file:///bucket", "backup.enable=true", "backup.keep.ms=3600000")
		n, listings := nodetest.NewNode(t, cfg, nodetest.Disk(t)), &packListings{Bucket: objects}
		n.Deps.Bucket = listings
		n.Config.Memory = 256 << 20 // a search is then for fewer partitions
		c := copyingOn(t, objects, n)
		for i := range topics {
			c.create(fmt.Sprint("t", i))
		}
		time.Sleep(20 * time.Second)
		before := listings.count.Load()
		c.turn(false)
		time.Sleep(20 * time.Second)
		if c.Image().EndsBackups() {
			t.Fatal("not all backups have ended")
		}
		if got := listings.count.Load() - before; got == 0 || got > topics/5 {
			t.Errorf("%d topics took %d listings of the packs", topics, got)
		}
	})
}
