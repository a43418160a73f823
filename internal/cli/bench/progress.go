package bench

import (
	"context"
	"fmt"
	"io"
	"sync/atomic"
	"time"
)

// meter counts the work of all workers.
type meter struct {
	records, bytes, errors atomic.Int64
	first                  atomic.Pointer[string] // the first error
}

func (m *meter) fail(err error) {
	m.errors.Add(1)
	s := err.Error()
	m.first.CompareAndSwap(nil, &s)
}

// progress updates a line every second until ctx ends.
func progress(ctx context.Context, w io.Writer, what string, m *meter) {
	if w == nil {
		return
	}
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	last, began := int64(0), time.Now()
	for {
		select {
		case <-ctx.Done():
			note(w, "")
			return
		case <-tick.C:
			n := m.records.Load()
			note(w, "%s: %d s, %d records/s, %d errors", what, int(time.Since(began).Seconds()), n-last, m.errors.Load())
			last = n
		}
	}
}

// phases signals the phases of a workload to its workers: measuring is set after the warm-up, stop
// at the end.
type phases struct {
	measuring, stop atomic.Bool
	began           time.Time
	pids            []int         // of the brokers
	cpu, compiling  time.Duration // their CPU time during the measurement, without and of JIT compilers
}

// run runs the phases and returns the duration of the measurement.
func (p *phases) run(ctx context.Context, warmup, duration time.Duration, enough func() bool) time.Duration {
	wait(ctx, warmup, nil)
	totalBefore, compilersBefore := CPUOf(p.pids)
	p.began = time.Now()
	p.measuring.Store(true)
	wait(ctx, duration, enough)
	p.measuring.Store(false)
	elapsed := time.Since(p.began)
	p.cpu, p.compiling = CPUSince(p.pids, totalBefore, compilersBefore)
	p.stop.Store(true)
	return elapsed
}

func wait(ctx context.Context, d time.Duration, enough func() bool) {
	end := time.Now().Add(d)
	for ctx.Err() == nil && time.Now().Before(end) && (enough == nil || !enough()) {
		time.Sleep(min(time.Until(end), 10*time.Millisecond))
	}
}

// note replaces the progress line of w, which may be nil.
func note(w io.Writer, format string, args ...any) {
	if w != nil {
		_, _ = fmt.Fprintf(w, "\r\x1b[K"+format, args...)
	}
}
