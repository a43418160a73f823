package intake

import (
	"testing"
	"time"
)

// A follower that leaves the ISR can fail the waiting requests after their append.
func TestSlowFollowerStaysInSync(t *testing.T) {
	for _, lagMax := range []time.Duration{10 * time.Second, 6 * time.Second} {
		run(t, 200e6, func(t *testing.T, w *world) {
			w.gate.LagMax = lagMax
			follower := &device{bit: 2, rate: 4e6, latency: 1500 * time.Millisecond}
			p := w.start(&producer{to: w.partitions(8, follower), batchBytes: 500_000})
			rate := rateOf(p, 5*time.Minute)
			if took := time.Duration(p.took.Load()); took >= lagMax || rate < follower.rate/2 {
				t.Errorf("with a limit of %v, appends take up to %v, at %.0f bytes/s", lagMax, took, rate)
			}
		})
	}
}

func TestShortTimeoutDoesNotSlowOthersDown(t *testing.T) {
	var rates [2]float64
	for hasty := range rates {
		run(t, 20e6, func(t *testing.T, w *world) {
			w.disk.latency = 2 * time.Second
			to := w.partitions(8)
			p := w.start(&producer{to: to, batchBytes: 500_000})
			if hasty == 1 {
				w.start(&producer{to: to, batchBytes: 100_000, timeout: 1500 * time.Millisecond, pause: time.Second})
			}
			time.Sleep(time.Minute)
			rates[hasty] = rateOf(p, 2*time.Minute)
		})
	}
	if rates[1] < rates[0]*0.9 {
		t.Errorf("%.0f bytes/s beside a producer with a short timeout, %.0f without", rates[1], rates[0])
	}
}

func TestPartOfTheWindow(t *testing.T) {
	const s = time.Second
	for _, c := range []struct {
		client Client
		want   float64
	}{
		{Client{Timeout: 30 * s}, 1},
		{Client{Timeout: 30 * s, Delayed: 18 * s}, 0.5},
		{Client{Timeout: 30 * s, Delayed: 40 * s}, 0},
		{Client{Timeout: 5 * s}, 0.5},
		{Client{Timeout: 10 * s, Franz: true}, 1},
		{Client{Timeout: 900 * s, Librdkafka: true}, 1},
	} {
		g := New(&events{})
		pass := &Pass{Timeout: c.client.Timeout, needs: 1}
		pass.Expect(c.client, g.mu.updated)
		if got := g.windowPartLocked(pass); got != c.want {
			t.Errorf("%+v gets %v of the window, want %v", c.client, got, c.want)
		}
	}
}

// The first sync of a stall is still running, so nothing is known about it.
func TestBatchesThatAStallCannotDuplicateGoOn(t *testing.T) {
	for _, b := range []Batch{{}, {Early: true}, {Idempotent: true}} {
		run(t, 20e6, func(t *testing.T, w *world) {
			to := w.partitions(1)[0]
			to.stuck = true
			b.Partition, b.Bytes = to, 1_000_000
			admit := func() (batches int) {
				for ; ; batches++ {
					pass := Pass{Gate: w.gate, Place: new(Place), Timeout: 30 * time.Second, Bytes: int64(b.Bytes)}
					if !pass.Enter(b) {
						return batches
					}
					pass.Appended(b, 0, 1)
				}
			}
			admit()
			time.Sleep(overdueFrom + time.Second)
			got := admit()
			if want := b.Early || b.Idempotent; got >= 20 != want || got*b.Bytes > windowMax {
				t.Errorf("early %v, idempotent %v: %d more batches are admitted", b.Early, b.Idempotent, got)
			}
			to.w.Lock()
			defer to.w.Unlock()
			to.deposed = true
		})
	}
}
