package nodes

import (
	"errors"
	"math"
	"strings"
	"testing"
	"time"

	"chronik/internal/remote/ownership"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// A cluster from which another one was restored by mistake says so. Once that one has stopped, it
// can take its directory back, with the records that it has acknowledged meanwhile.
func TestTakeBackAfterRestore(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		d := newDoomed(t)
		nodetest.CreateTiered(t, d.client, "orders", 1)
		d.upload("orders", 0, 10)
		d.must(d.Backups.SaveAll(d.ctx))
		mistaken, _, _ := d.successor()
		mistaken.upload("orders", 100, 130)
		mistaken.awaitSaved()
		mistaken.must(mistaken.Backups.SaveAll(d.ctx))

		if err := d.Backups.Confirm(d.ctx); !errors.Is(err, ownership.ErrFenced) {
			t.Fatalf("after the restore: %v", err)
		}
		if problems := d.BucketProblems(); len(problems) != 1 || !strings.Contains(problems[0], "chronik tier claim") {
			t.Errorf("problems %q, want one with the next step", problems)
		}
		nodetest.ProduceAll(t, d.client, "orders", 10, 20)
		if err := d.Backups.Claim(d.ctx, false); err == nil || !strings.Contains(err.Error(), "stop its nodes") {
			t.Fatalf("claim while the other cluster runs: %v", err)
		}
		mistaken.kill()
		often := *d.Live.Load()
		often.BackupInterval = 100 * time.Millisecond
		d.Live.Advance(math.MaxInt64, &often)
		testkit.Eventually(t, "the claim", func() bool { return d.Backups.Claim(d.ctx, false) == nil })
		if problems := d.BucketProblems(); len(problems) > 0 {
			t.Errorf("problems after the claim: %q", problems)
		}
		d.upload("orders", 20, 25)
		d.must(d.Backups.SaveAll(d.ctx))
		d.kill()

		next, _, result := d.successor()
		defer next.kill()
		if next.wantRecords("orders", 25); len(result.Lost) > 0 {
			t.Errorf("lost: %s", lostOf(result))
		}
	})
}
