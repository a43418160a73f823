package bench

import (
	"cmp"
	"context"
	"fmt"
	"time"
)

// A Java virtual machine compiles the code that it runs often, and three such machines on two cores
// need more than a minute for that. If the peer's compilers are visible, each row begins with
// rounds that do not count, until the compilers are idle.
const (
	compilerIdle = 0.05             // of the brokers' CPU time
	compileFirst = 5 * time.Minute  // the limit for the first row, which meets a cold process
	compileMost  = 20 * time.Second // the limit for each further row
)

// Otherwise the peer runs each kind of request until its rate has stopped rising.
const (
	warmFirst = 90 * time.Second // the least time for the first kind, which meets a cold process
	warmLeast = 30 * time.Second // the least time for each further kind
	warmMost  = 10 * time.Minute
	warmRise  = 1.03 // a smaller gain is noise
)

// warmer remembers the kinds of requests that another product has been warmed for.
type warmer struct {
	now    func() time.Time
	warmed map[string]bool
}

// warm repeats a workload until its rate has stopped rising. A workload of a kind that was warmed
// before runs once.
func (w *warmer) warm(ctx context.Context, kind string, rate func(context.Context) (float64, error)) error {
	least := warmLeast
	if len(w.warmed) == 0 {
		least = warmFirst
	}
	var rates []float64
	for began := w.now(); ; {
		r, err := rate(ctx)
		if err != nil {
			return err
		}
		rates = append(rates, r)
		switch took := w.now().Sub(began); {
		case w.warmed[kind], took >= least && !rising(rates) && !rising(rates[:len(rates)-1]):
			w.warmed[kind] = true
			return nil
		case took >= warmMost:
			return fmt.Errorf("the rate of the other broker still rises after %v (%.0f); measure on an idle machine", warmMost, rates)
		}
	}
}

// rising reports whether the last third of the rates is above the middle third, or there are too
// few rates to tell.
func rising(rates []float64) bool {
	third := len(rates) / 3
	if third < 2 {
		return true
	}
	last := len(rates) - third
	return median(rates[last:]) > warmRise*median(rates[last-third:last])
}

// compile repeats a workload until the compilers are idle, in two rounds in a row if they were
// busy. The row says so if they still work after the limit.
func (w *warmer) compile(ctx context.Context, kind string, share func(context.Context) (float64, error)) error {
	most := compileMost
	if len(w.warmed) == 0 {
		most = compileFirst
	}
	w.warmed[kind] = true
	for began, needed := w.now(), 1; needed > 0 && w.now().Sub(began) < most; {
		busy, err := share(ctx)
		if err != nil {
			return err
		}
		if needed--; busy > compilerIdle {
			needed = 2
		}
	}
	return nil
}

func compilerShare(r *Report) float64 {
	return float64(r.compiling) / float64(max(r.compiling+r.BrokerCPU, 1))
}

// warmPeer warms the other product for the workload of a row.
func (s *suite) warmPeer(ctx context.Context, r row) error {
	warm, figure := s.warmer.warm, r.figure
	if _, compilers := CPUOf(s.peer.pids); compilers > 0 {
		warm, figure = s.warmer.compile, compilerShare
	}
	return warm(ctx, r.kind, func(ctx context.Context) (float64, error) {
		report, err := r.b(ctx)
		if err = cmp.Or(err, ctx.Err()); err != nil {
			return 0, err
		}
		note(s.Progress, "%s: warming, %.0f %s, %.0f%% of the CPU time in compilers",
			r.name, r.figure(report), r.unit, 100*compilerShare(report))
		return figure(report), nil
	})
}
