package survivors_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// The seed picks nodes that crash and return, the moment at which all fail, and the survivors. A
// producer runs until then. Each record that was acknowledged below the end that the report names
// must be at its offset, and none may be missing where the report says so.
func TestHistories(t *testing.T) {
	t.Parallel()
	for seed := range testkit.Seeds(t, 5, 2) {
		nodetest.Sub(t, fmt.Sprint("seed ", seed), func(t *testing.T) { runHistory(t, rand.New(rand.NewPCG(seed, 0))) })
	}
}

func runHistory(t *testing.T, rng *rand.Rand) {
	size := 3 + rng.IntN(3)
	c := stoppedCluster(t, size)
	c.StartAll()
	c.create("orders", []int32{1, 2, 3})
	acknowledged := map[int64]string{}
	producer := c.Client(kgo.DefaultProduceTopic("orders"))
	stop := testkit.Run(t, func(ctx context.Context) {
		for i := 0; ctx.Err() == nil; i++ {
			if r, err := producer.ProduceSync(ctx, kgo.StringRecord(fmt.Sprint(i))).First(); err == nil {
				acknowledged[r.Offset] = string(r.Value)
			}
			time.Sleep(20 * time.Millisecond)
		}
	})
	pause := func() { time.Sleep(time.Duration(rng.Int64N(int64(time.Second)))) }
	order := rng.Perm(size)
	for i := range order {
		order[i]++
	}
	for range rng.IntN(4) {
		id := order[rng.IntN(size)]
		pause()
		c.crash(id)
		pause()
		c.start(id)
	}
	// The first survivor stays up until the end, so the report knows the last ISR.
	early := 1 + rng.IntN(size-1)
	pause()
	c.crash(order[early])
	pause()
	c.crash(slices.Concat(order[:early], order[early+1:])...)
	producer.Close()
	stop()

	left := order[:1+rng.IntN(size/2)]
	listed := wantListed(t, c.recover(left...), "orders", "")
	c.start(left...)
	c.replace(order[len(left):]...)
	c.awaitWhole(left[0])
	c.crash(left[0])
	consumer := c.Client(kgo.ConsumeTopics("orders"))
	ctx := c.ctx()
	stored := map[int64]string{}
	for len(stored) < int(listed.End) {
		consumer.PollFetches(ctx).EachRecord(func(r *kgo.Record) { stored[r.Offset] = string(r.Value) })
		c.must(ctx.Err())
	}
	for offset, value := range acknowledged {
		if (listed.Whole() || offset < int64(listed.End)) && stored[offset] != value {
			t.Fatalf("offset %d has %q, want %q; the report said %+v", offset, stored[offset], value, listed)
		}
	}
}
