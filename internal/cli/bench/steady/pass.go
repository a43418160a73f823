package steady

import (
	"context"
	"sync/atomic"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/histogram"
)

// The bounds of a sustained rate.
const (
	maxBacklog  = 3 * time.Second        // at any time; a larger backlog ends the run
	maxEndDelay = 500 * time.Millisecond // for the median of the last tenth of the records
)

// burstRecords is how many overdue records are sent between two checks of the backlog.
const burstRecords = 256

// pass is a series of records at a fixed rate. Records are numbered across the passes of a run.
type pass struct {
	began        time.Time
	rate         int64 // records per second
	first, count int64

	// The consumer writes the histograms before it adds to arrived. Others read them only after
	// all records have arrived.
	delays, endDelays histogram.Histogram
	arrived           atomic.Int64
}

func newPass(first, rate, count int64) *pass {
	return &pass{began: time.Now(), rate: rate, first: first, count: count}
}

// recordsIn returns the number of records of a pass, which is at least 1.
func recordsIn(d time.Duration, rate int) int64 { return max(1, int64(d.Seconds()*float64(rate))) }

// due returns the time after p.began at which the record with this index in the pass is due.
func (p *pass) due(i int64) time.Duration {
	return time.Duration(i/p.rate)*time.Second + time.Duration(i%p.rate*int64(time.Second)/p.rate)
}

// send calls produce with the number of each record, at its due time or as soon as possible after
// it. It returns the number of records sent, which is less than p.count if ctx has ended or the
// backlog has exceeded its limit.
func (p *pass) send(ctx context.Context, limit time.Duration, produce func(n int64)) (sent int64) {
	for sent < p.count && ctx.Err() == nil {
		now := time.Since(p.began)
		if wait := p.due(sent) - now; wait > 0 {
			_ = clock.Pause(ctx, wait) // the loop checks ctx
			continue
		}
		if now-p.due(p.arrived.Load()) > limit {
			break
		}
		for end := min(p.count, sent+burstRecords); sent < end && p.due(sent) <= now; sent++ {
			produce(p.first + sent)
		}
	}
	return sent
}

// measure counts the delay of record n, which has reached the consumer at the given time after
// p.began.
func (p *pass) measure(n int64, at time.Duration) {
	i := n - p.first
	delay := at - p.due(i)
	p.delays.Add(delay)
	if i >= p.count-(p.count+9)/10 {
		p.endDelays.Add(delay)
	}
}

// run sends the records, waits until all that were sent have arrived, and returns their delays.
func (p *pass) run(ctx context.Context, limit time.Duration, produce func(n int64)) (Delays, error) {
	sent := p.send(ctx, limit, produce)
	d := Delays{Records: sent, Stopped: sent < p.count}
	d.Achieved = float64(p.arrived.Load()) / max(time.Since(p.began), p.due(1), 1).Seconds()
	for p.arrived.Load() < sent && ctx.Err() == nil {
		_ = clock.Pause(ctx, 2*time.Millisecond) // the loop checks ctx
	}
	if ctx.Err() != nil {
		return Delays{}, context.Cause(ctx)
	}
	d.Elapsed = max(time.Since(p.began), p.due(sent))
	d.P50, d.P99, d.Max = p.delays.Quantile(.5), p.delays.Quantile(.99), p.delays.Max()
	d.EndP50 = p.endDelays.Quantile(.5)
	return d, nil
}

// Delays describe the time from the due time of records to their arrival at the consumer.
type Delays struct {
	Records  int64         `json:"records"`
	Elapsed  time.Duration `json:"elapsed_ns"`          // until the last record arrived
	Stopped  bool          `json:"stopped"`             // early, because the backlog was too large
	Achieved float64       `json:"achieved_per_second"` // records consumed until the last one was sent
	P50      time.Duration `json:"p50_ns"`
	P99      time.Duration `json:"p99_ns"`
	Max      time.Duration `json:"max_ns"`
	EndP50   time.Duration `json:"end_p50_ns"` // of the last tenth of the records
}

// KeptUp reports whether the backlog was bounded, and small at the end.
func (d Delays) KeptUp() bool { return !d.Stopped && d.P99 <= maxBacklog && d.EndP50 <= maxEndDelay }
