package sim

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
)

// zones reports whether the nodes are in three racks, and replicate all topics through the bucket.
// That is so for a fifth of the seeds of every scenario, which choose their own variants by other
// remainders.
func (p *plan) zones() bool { return p.seed%5 == 2 && !p.direct }

// bucketTime returns what the bucket may add in scenarios that otherwise have none: to a record
// whose upload or download fails, and to a stop, which waits for such records and saves a backup.
func (p *plan) bucketTime() time.Duration {
	if !p.zones() {
		return 0
	}
	return 3 * time.Second
}

// zoneKeys returns the configuration of the nodes if they are in zones.
func (p *plan) zoneKeys() []string {
	keys := []string{"replication.via=bucket"}
	if bucket := "bucket=file:///bucket"; !slices.Contains(p.set, bucket) {
		keys = append(keys, bucket)
	}
	return keys
}

// switchWay changes the cluster's default between network and bucket during the faults.
func (c *cluster) switchWay() {
	client, rng := c.client(), rand.New(rand.NewPCG(c.plan.seed, 0x7a6f6e))
	defer client.Close()
	for _, via := range []string{"network", "bucket", "network", "bucket"} {
		time.Sleep(between(rng, 0, c.plan.duration/4))
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		results, err := kadm.NewClient(client).AlterBrokerConfigs(ctx, []kadm.AlterConfig{{Name: "replication.via", Value: &via}})
		cancel()
		c.trace.note("operator: replication.via=%s: %v, %v", via, results, err) // a fault may prevent it
	}
}
