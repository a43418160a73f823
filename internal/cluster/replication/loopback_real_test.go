//go:build integration

package replication

import (
	"context"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"chronik/internal/base/kafka"
)

func init() { allSeeds = true }

// Real files and sockets: leaders move and connections are reset while producers run. In the end
// the replicas are equal.
func TestLoopback(t *testing.T) {
	defer goleak.VerifyNone(t)
	c := newSocketCluster(t, 3, Options{Limits: Limits{PartitionWindow: 100_000, CatchUpBytes: 200_000, FrameBytes: 20_000}})
	const partitions = 8
	c.meta.createTopic(realID(0).Topic, "orders", partitions, []int32{1, 2, 3}, nil)
	c.start()
	ctx, cancel := context.WithCancel(context.Background())
	var acked [partitions]int
	var done sync.WaitGroup
	for i := range partitions {
		done.Go(func() {
			for n := 0; n < 200 || ctx.Err() == nil; n++ {
				_, p := c.waitLeader(realID(i))
				if _, err := produce(context.Background(), p, payload(5, 200, "x")); err == nil {
					acked[i]++
				}
			}
		})
	}
	for i := range 30 {
		time.Sleep(10 * time.Millisecond)
		c.meta.elect(realID(i%partitions), kafka.BrokerID(i%3+1))
		if i%5 == 0 {
			for _, o := range c.nodes[kafka.BrokerID(i%3+1)].streams.outbounds() {
				_ = o.conn.Close()
			}
		}
	}
	cancel()
	done.Wait()
	for i := range partitions {
		c.converge(realID(i))
		if acked[i] == 0 {
			t.Errorf("partition %d: nothing was acknowledged", i)
		}
	}
	c.stop()
}

// The leader sends large batches with sendfile.
func TestLeaderDoesNotReadLargeBatches(t *testing.T) {
	c := newSocketCluster(t, 3, Options{})
	segments := cacheSegments(c)
	defer c.stop()
	_, p := startFollowed(c)
	const batches = 20
	for range batches {
		if _, err := produce(context.Background(), p, payload(1, largeRecord, "x")); err != nil {
			t.Fatal(err)
		}
	}
	// Copies would be 40 batches. A few are read if a stalled machine makes a follower reconnect.
	if read := segments.read.Load(); read > 4*largeRecord {
		t.Errorf("%d bytes were read for %d batches", read, batches)
	}
	c.converge(realID(0))
}
