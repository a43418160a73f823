//go:build integration

package replica

import (
	"context"
	"sync"
	"testing"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
)

func TestAcknowledgingAllocatesNothing(t *testing.T) {
	p, d := newTestPartition(t, 1)
	apply(t, p, leading(0, 0, 1))
	var start, done sync.WaitGroup
	wait := make(chan Appended)
	go func() {
		for a := range wait {
			start.Done()
			_ = p.Wait(context.Background(), AcksAll, a, time.Now().Add(time.Minute))
			done.Done()
		}
	}()
	defer close(wait)
	b := batch(1)
	allocs := testing.AllocsPerRun(200, func() {
		res, _ := d.Append(b, 0, record.FromClient)
		start.Add(1)
		done.Add(1)
		wait <- Appended{EndOffset: res.EndOffset()}
		start.Wait()
		d.sync(res.EndOffset())
		done.Wait()
	})
	if allocs > 0 {
		t.Fatalf("%.1f allocations per acknowledgement", allocs)
	}
}

// Appending to a partition with one replica does not allocate.
func TestAppendingAllocatesNothing(t *testing.T) {
	p, d := newTestPartition(t, 1)
	apply(t, p, leading(0, 0, 1))
	b := batch(1)
	if allocs := testing.AllocsPerRun(200, func() {
		a, err := p.Append(AppendRequest{Batches: b, Acks: AcksAll, LeaderEpoch: kafka.NoLeaderEpoch, Origin: record.FromCoordinator})
		if err != nil {
			t.Fatal(err)
		}
		d.sync(a.EndOffset)
	}); allocs > 0 {
		t.Fatalf("%.1f allocations per append", allocs)
	}
}
