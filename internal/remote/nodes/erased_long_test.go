//go:build integration

package nodes

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"chronik/internal/cluster/metadata"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// Nodes stop and the bucket fails while records are written and erased, tiered or in a backup.
func TestErasureHistoriesInBucket(t *testing.T) {
	for seed := range testkit.Seeds(t, 4, 1) {
		nodetest.Sub(t, fmt.Sprint("seed ", seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 0))
			cluster := nodetest.StoppedCluster(t, 3, append([]string{"bucket=file:///bucket", withoutUndo,
				fmt.Sprint("backup.enable=", seed%4 == 0)}, slowly...)...)
			cluster.StartAll()
			c := &copying{Node: cluster.Nodes[0], t: t, ctx: t.Context(), bucket: cluster.Bucket.(*buckettest.Mem)}
			keys := map[string]*string{metadata.RemoteStorageKey: new(fmt.Sprint(seed%4 != 0)), "segment.ms": new("2000")}
			if seed%2 == 1 {
				keys["local.retention.ms"] = new("1")
			}
			_, err := kadm.NewClient(cluster.Client()).CreateTopic(c.ctx, 1, 3, keys, "orders")
			c.must(err)
			var gone []int
			for end := 3; end <= 24; end += 3 {
				c.customers("orders", end-3, end)
				time.Sleep(time.Duration(rng.Int64N(int64(30 * time.Second))))
				gone = append(gone, rng.IntN(end-1))
				c.erase("orders", gone[len(gone)-1])
				c.bucket.SetFaults(buckettest.Faults{TimeoutAfter: 5 * time.Second, Lost: 0.2 * rng.Float64(), Half: 0.1})
				time.Sleep(time.Duration(rng.Int64N(int64(30 * time.Second))))
				c.bucket.SetFaults(buckettest.Faults{})
				stopped := rng.IntN(3)
				cluster.Stop(stopped)
				time.Sleep(time.Duration(rng.Int64N(int64(20 * time.Second))))
				cluster.Start(stopped)
				cluster.AwaitFullISR("orders")
				c.Node = cluster.Nodes[0]
			}
			for i := range gone {
				c.awaitErased(metadata.ErasureID(i+1), 2*time.Hour, gone[i])
			}
			c.wantCustomers("orders", 0, 24, gone...)
		})
	}
}
