//go:build integration && !race

package nodes

import (
	"strings"
	"sync"
	"testing"
	"time"

	"chronik/internal/testing/nodetest"
)

// Each of three nodes leads 32 MiB/s, on fake time.
func TestTransitCosts(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		z := startZones(t, 12, func(n *nodetest.Node) { n.Deps.RelayMinBytes = 0 })
		const size, every = 64 << 10, time.Second / 1536
		var puts, gets int64
		var counting sync.WaitGroup
		counting.Go(func() { // the load's first and last objects are not full
			const window = 3 * time.Second
			time.Sleep(time.Second)
			puts, gets = z.store.puts.Load(), z.store.gets.Load()
			time.Sleep(window)
			perGiB := func(n int64) int64 { return n << 30 / int64(size*(window/every)) }
			puts, gets = perGiB(z.store.puts.Load()-puts), perGiB(z.store.gets.Load()-gets)
		})
		l := z.produce("far", 49, size, every, 4*time.Second)
		counting.Wait()
		t.Logf("%.4f bytes between racks for each byte; %d PUTs and %d GETs for each GiB; %+v", l.share(), puts, gets, l)
		if l.share() > 0.01 || puts > 140 || gets > 280 || l.median > putTime+getTime+150*time.Millisecond {
			t.Error("a figure misses its target")
		}

		var beside sync.WaitGroup
		beside.Go(func() { z.produce("far", 49, size, every, time.Second) })
		if near := z.produce("near", 1, 1000, 10*time.Millisecond, time.Second); near.median >= getTime {
			t.Errorf("another topic waits for the bucket: %+v", near)
		}
		beside.Wait()
	})
}

// Each upload succeeds, but together they carry less than the producer writes.
func TestTransitWithASlowBucket(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		z := startZones(t, 1, func(n *nodetest.Node) { n.Config.Memory = 256 << 20 })
		z.store.slower.Store(int64(1700 * time.Millisecond))
		z.acksOne(512<<10, 50*time.Millisecond, 25*time.Second)
		n := z.Nodes[z.leader()]
		for _, change := range n.Image().Partition(n.Partition(t, "far").ID()).History {
			if len(change.ISR) < 3 {
				t.Errorf("the in-sync set was %v: %s", change.ISR, change.Reason)
			}
		}
		if !strings.Contains(n.Log.String(), "slower than the producers") {
			t.Error("the leader does not log the cause")
		}
	})
}
