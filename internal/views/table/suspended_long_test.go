//go:build integration

package table

import (
	"context"
	"io"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/remote/bucket"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/clustertest"
	"chronik/internal/testing/testkit"
	"chronik/internal/views/table/iceberg"
)

// TestSuspendedInCommit: a coordinator is suspended for days while it commits. When it continues,
// the version that it creates has been deleted as an old one. It must not take that for the last
// version, and the files of others for unneeded ones.
func TestSuspendedInCommit(t *testing.T) {
	bubble(t, func(t *testing.T) {
		h := &history{rng: rand.New(rand.NewPCG(3, 0)), bucket: buckettest.NewMem(clock.System{}, 3)}
		h.cluster = newCluster(t, h.bucket, 3, map[string]string{"chronik.table.interval.ms": "1800000"})
		slow := &slowCommit{Bucket: h.bucket}
		frozen := *h.cluster
		frozen.meta = clustertest.NewMetadata(h.meta.Image()) // it does not learn that it was replaced
		frozen.view = func(kafka.BrokerID) bucket.Bucket { return slow }
		suspended := frozen.start(1)
		h.produceSome()
		time.Sleep(80 * time.Minute)
		slow.next.Store(true)
		h.produceSome()
		time.Sleep(80 * time.Minute)
		if slow.next.Load() {
			t.Fatal("the coordinator does not commit")
		}
		for p := range int32(3) {
			h.lead(p, 2)
		}
		h.start(2)
		rows, ctx := int64(0), testkit.Context(t, 1000*time.Hour)
		for i := range 6 * 24 * 6 { // one day longer than the commit takes
			if i%3 == 0 {
				h.produceSome()
			}
			time.Sleep(10 * time.Minute)
			last, err := iceberg.LoadHinted(ctx, h.bucket, h.directory())
			if err != nil {
				t.Fatal(err)
			}
			if n := last.Meta.Total("total-records"); n < rows {
				t.Errorf("after %d minutes, readers find version %d with %d rows instead of %d", 10*i, last.Version, n, rows)
				break
			} else {
				rows = n
			}
		}
		time.Sleep(2 * time.Hour)
		suspended.stop()
		h.kill(2)
		h.checkStamps(t)
	})
}

// slowCommit is a bucket to which the next commit takes five days.
type slowCommit struct {
	bucket.Bucket
	next atomic.Bool
}

func (s *slowCommit) Create(ctx context.Context, key string, content io.Reader, size int64) error {
	if strings.Contains(key, "/metadata/v") && s.next.CompareAndSwap(true, false) {
		time.Sleep(5 * 24 * time.Hour)
		ctx = context.WithoutCancel(ctx)
	}
	return s.Bucket.Create(ctx, key, content, size)
}
