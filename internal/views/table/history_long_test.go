//go:build integration

package table

import (
	"errors"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/remote/bucket"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/testkit"
	"chronik/internal/views/table/iceberg"
)

// TestMaintenance commits every hour for six days. Small files are merged, and files that no
// snapshot names are deleted after days.
func TestMaintenance(t *testing.T) {
	bubble(t, func(t *testing.T) {
		h := &history{rng: rand.New(rand.NewPCG(1, 0)), bucket: buckettest.NewMem(clock.System{}, 1)}
		h.cluster = newCluster(t, h.bucket, 3, map[string]string{"chronik.table.interval.ms": "3600000"})
		ctx := testkit.Context(t, 1000*time.Hour)
		dir := h.directory()
		orphan := dir + "/data/of-a-lost-commit.parquet"
		if err := h.bucket.Create(ctx, orphan, strings.NewReader("x"), 1); err != nil {
			t.Fatal(err)
		}
		h.start(1)
		time.Sleep(30 * time.Minute) // so that each commit has the records of one hour
		for hour := range 144 {
			h.produceSome()
			time.Sleep(time.Hour)
			if _, err := h.bucket.Stat(ctx, orphan); hour < 71 && err != nil {
				t.Fatalf("after %d hours: %v", hour, err)
			}
		}
		h.kill(1)
		h.check(t)
		if _, err := h.bucket.Stat(ctx, orphan); !errors.Is(err, bucket.ErrNotFound) {
			t.Errorf("the file of a lost commit: %v", err)
		}
		last, err := iceberg.Load(ctx, h.bucket, dir)
		if err != nil {
			t.Fatal(err)
		}
		if files := last.Meta.Total("total-data-files"); files > 40 {
			t.Errorf("%d files after 144 commits", files)
		}
		if n := len(last.Meta.Snapshots); n < 90 || n > 130 {
			t.Errorf("%d snapshots, want one of each hour for 5 days", n)
		}
		objects := 0
		for _, err := range h.bucket.List(ctx, dir+"/", "") {
			if err != nil {
				t.Fatal(err)
			}
			objects++
		}
		if objects > 900 {
			t.Errorf("%d objects in the bucket", objects)
		}

		// The position of the table is not that of a snapshot, which expires (redpanda#25038).
		for p := range int32(3) {
			h.lead(p, 2)
		}
		time.Sleep(10 * 24 * time.Hour)
		h.start(2)
		time.Sleep(48 * time.Hour)
		h.produceSome()
		time.Sleep(2 * time.Hour)
		h.kill(2)
		h.checkStamps(t)
	})
}
