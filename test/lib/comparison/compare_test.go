package comparison

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/lists"
	"chronik/internal/cli/bench/steady"
)

// model is a product whose runs are computed.
type model struct {
	burst, capacity float64 // records per second in a probe, and in a longer run
	amplification   float64
	delay           time.Duration
}

func (m model) run(l steady.Load) *Result {
	rate, capacity := float64(l.Rate), m.capacity
	if l.Duration == probeDuration {
		capacity = m.burst
	}
	r := &Result{Load: l, Usage: steady.Usage{Counter: steady.CgroupV1, Capacity: 2 * l.Duration}}
	r.Delays = steady.Delays{Elapsed: l.Duration, Achieved: min(rate, capacity), Stopped: rate > capacity, P50: m.delay, P99: 4 * m.delay}
	r.Records = int64(r.Achieved * l.Duration.Seconds())
	r.StoredBytes = r.Records * 1000
	written := steady.Written{Bytes: int64(float64(r.StoredBytes) * m.amplification), Writes: r.Records / 100}
	r.Nodes = []steady.NodeUsage{{CPU: time.Duration(r.Records) * m.delay / 1000, Written: written}}
	return r
}

// trial is a comparison of two models, which records its runs.
type trial struct {
	Comparison
	models  [2]model
	disturb func(product int, l steady.Load, r *Result) // may be nil
	runs    []call
}

type call struct {
	product int
	steady.Load
}

func newTrial(only ...string) *trial {
	t := &trial{models: [2]model{{110_000, 100_000, 2, 5 * time.Millisecond}, {120_000, 80_000, 1, 20 * time.Millisecond}}}
	setup := Setup{Build: "b", Peer: "K", Counter: steady.CgroupV1, Duration: 10 * time.Second, Sustain: time.Minute, Rounds: 1, MaxForeign: 0.05}
	t.Comparison = Comparison{
		Plan:  Plan{Setup: setup, Nodes: 3, Partitions: []int{16}, Rates: []int{2000, 20_000}, Only: only},
		Space: 100e9, Results: &Results{}, Saved: func() error { return nil }, Note: func(string, ...any) {},
		Measure: func(_ context.Context, product int, _ Key, l steady.Load) (*Result, error) {
			t.runs = append(t.runs, call{product, l})
			r := t.models[product].run(l)
			if t.disturb != nil {
				t.disturb(product, l, r)
			}
			return r, nil
		},
	}
	return t
}

// run runs the comparison on fake time, and returns its output.
func (tr *trial) run(t *testing.T) string {
	t.Helper()
	tr.runs = nil
	synctest.Test(t, func(t *testing.T) {
		c := tr.Comparison
		c.Measure = func(ctx context.Context, product int, k Key, l steady.Load) (*Result, error) {
			time.Sleep(l.Warmup + l.Duration)
			return tr.Measure(ctx, product, k, l)
		}
		if err := c.Run(t.Context()); err != nil {
			t.Fatal(err)
		}
	})
	var out strings.Builder
	if err := tr.Results.WriteMarkdown(&out, 3); err != nil {
		t.Fatal(err)
	}
	return out.String()
}

// count returns the number of runs of a product with a duration.
func (tr *trial) count(product int, d time.Duration) (n int) {
	for _, c := range tr.runs {
		if c.product == product && c.Duration == d {
			n++
		}
	}
	return n
}

func wantAll(t *testing.T, got string, wants ...string) {
	t.Helper()
	for _, want := range wants {
		if !strings.Contains(got, want) {
			t.Errorf("missing %q in:\n%s", want, got)
		}
	}
}

func TestSearchFindsTheSustainedRate(t *testing.T) {
	for name, c := range map[string]struct {
		model
		limited     bool
		first, want float64
		longRuns    int
	}{
		"probes are right":       {model{burst: 100_000, capacity: 100_000}, false, 500_000, 100_000, 1},
		"a cache absorbs probes": {model{burst: 300_000, capacity: 100_000}, false, 500_000, 100_000, 6},
		"a low first estimate":   {model{burst: 100_000, capacity: 100_000}, false, 40_000, 100_000, 1},
		"bytes must fit":         {model{burst: 100_000, capacity: 100_000, amplification: 2.5}, true, 500_000, 50_000, 1},
		"writes must fit":        {model{burst: 450_000, capacity: 450_000, amplification: 0.1}, true, 500_000, 300_000, 1},
	} {
		longRuns := 0
		s := &search{limited: c.limited, most: 500_000, duration: time.Minute}
		s.try = func(rate int, d time.Duration) (*Result, string, error) {
			if d == time.Minute {
				longRuns++
			}
			return c.run(steady.Load{Rate: rate, Duration: d}), "", nil
		}
		side, err := s.run(c.first)
		if err != nil || !side.Sustained || side.Run.Duration != time.Minute {
			t.Fatalf("%s: %+v, %v", name, side, err)
		}
		if got := side.Run.perSecond(); got > c.want || got < 0.89*c.want || float64(side.Failed) <= c.want || longRuns > c.longRuns {
			t.Errorf("%s: %v/s after %d long runs, failed at %d; want nearly %v", name, got, longRuns, side.Failed, c.want)
		}
	}
}

func TestSearchAtItsBounds(t *testing.T) {
	tr := newTrial("sustained")
	tr.Hasty, tr.Space = true, 10e9
	tr.models[0] = model{burst: 20, capacity: 20, amplification: 1}
	wantAll(t, tr.run(t), "sustained; the disk's space ended the search of K | - / 50,500 |", "| 0.00 | **missed** in 2 of 2 rows")
	for _, c := range tr.runs {
		if c.Bytes(3) > tr.Space {
			t.Errorf("%+v does not fit on the disk", c)
		}
	}
}

func TestLimitedDiskIsCounted(t *testing.T) {
	tr := newTrial("sustained")
	wantAll(t, tr.run(t), "counted, not enforced")
	free, limited := tr.Results.Rows[0], tr.Results.Rows[1]
	if rate := limited.Sides[0].Run.Rate; rate > 62_500 || rate < 56_000 {
		t.Errorf("a product that writes twice sustains %d/s on the limited disk", rate)
	}
	if limited.Sides[1].Run != free.Sides[1].Run {
		t.Error("a run that fits the limited disk was measured again")
	}
}

func TestEnforcedDiskHasItsOwnRuns(t *testing.T) {
	tr := newTrial()
	tr.Counter = steady.CgroupV2
	wantAll(t, tr.run(t), "io.max", "| 3 nodes, 16 partitions, 2,000/s, limited disk |")
	if rows := tr.Results.Rows; len(rows) != 6 || rows[3].Sides[1].Run == rows[0].Sides[1].Run {
		t.Errorf("%+v", rows)
	}
}

func TestRulesForPublishing(t *testing.T) {
	for want, disturb := range map[string]func(*Result){
		"":                                  func(r *Result) { r.Nodes[0].Compiling, r.Steal = r.Nodes[0].CPU/10, r.Capacity/8 },
		"K: its compilers took 11%":         func(r *Result) { r.Nodes[0].Compiling = r.Nodes[0].CPU / 8 },
		"K: other programs took 6.2%":       func(r *Result) { r.Foreign = r.Capacity / 16 },
		"machine's CPU time, and steal 20.": func(r *Result) { r.Foreign, r.Steal = r.Capacity/50, r.Capacity/5 },
		"K: other programs wrote 30.0 MB":   func(r *Result) { r.ForeignBytes = 30e6 },
	} {
		tr := newTrial("2,000/s")
		tr.disturb = func(product int, _ steady.Load, r *Result) {
			if product == 1 {
				disturb(r)
			}
		}
		out := tr.run(t)
		inTable, plotted, runs := strings.Contains(out, "2,000/s | 5.00 / 20.0 (0.25) |"), tr.Results.Plot() != nil, tr.count(1, tr.Duration)
		if published := want == ""; inTable != published || plotted != published || (runs == 1) != published {
			t.Errorf("%q: in the table %t, plotted %t, after %d runs:\n%s", want, inTable, plotted, runs, out)
		}
		if want != "" {
			wantAll(t, out, want, "not judged: no such row; 1 not published")
		}
	}
}

func TestDisturbedRunIsRepeated(t *testing.T) {
	tr := newTrial("2,000/s")
	tr.disturb = func(product int, l steady.Load, r *Result) {
		if product == 0 && tr.count(0, tr.Duration) == 1 {
			r.Foreign, r.P50 = r.Capacity, time.Second
		}
	}
	wantAll(t, tr.run(t), "2,000/s | 5.00 / 20.0 (0.25) |")
}

func TestDisturbedFailureWithholdsALowerRate(t *testing.T) {
	tr := newTrial("sustained")
	tr.disturb = func(product int, l steady.Load, r *Result) {
		if product == 1 && l.Rate > 50_000 {
			r.Foreign, r.Stopped = r.Capacity/2, true
		}
	}
	wantAll(t, tr.run(t), "| 3 nodes, 16 partitions, sustained | K: other programs took 50.0%")
	if side := tr.Results.Rows[0].Sides[1]; !side.Sustained || side.Run.Rate < 44_000 || side.Run.Foreign > 0 {
		t.Errorf("want an undisturbed run at nearly 50,000/s: %+v", side)
	}
}

func TestWarmUpWaitsForTheCompilers(t *testing.T) {
	tr := newTrial("2,000/s")
	tr.disturb = func(product int, _ steady.Load, r *Result) {
		if n := len(tr.runs); product == 1 && n <= 30 && n != 10 {
			r.Nodes[0].Compiling = r.Nodes[0].CPU
		}
	}
	wantAll(t, tr.run(t), "(0.25)")
	if got := tr.count(1, probeDuration); got != 32 {
		t.Errorf("%d runs to warm up, want 32", got)
	}
	tr.Results = &Results{}
	tr.disturb = func(product int, _ steady.Load, r *Result) {
		r.Nodes[0].Compiling = r.Nodes[0].CPU * time.Duration(product)
	}
	wantAll(t, tr.run(t), "K: its compilers took 50%")
	if got := time.Duration(tr.count(1, probeDuration)) * probeDuration; got != warmFirst {
		t.Errorf("compilers that never end were awaited for %v", got)
	}
}

func TestWithheldRowIsMeasuredAgainAtTheEnd(t *testing.T) {
	tr := newTrial("/s")
	late := false
	tr.disturb = func(_ int, l steady.Load, r *Result) {
		if late = late || l.Duration > tr.Duration && l.Rate == targetRate; !late && l.Duration == tr.Duration {
			r.Foreign = r.Capacity
		}
	}
	if out := tr.run(t); strings.Contains(out, "not published") || len(tr.Results.Rows) != 2 {
		t.Error(out)
	}
}

func TestProductsAlternate(t *testing.T) {
	tr := newTrial("2,000/s")
	tr.Hasty, tr.Rounds = true, 3
	tr.disturb = func(_ int, _ steady.Load, r *Result) { r.P50 = time.Duration(len(tr.runs)) * time.Millisecond }
	wantAll(t, tr.run(t), "2,000/s | 4.00 / 3.00 (1.33) |")
	if !slices.EqualFunc(tr.runs, []int{0, 1, 1, 0, 0, 1}, func(c call, product int) bool { return c.product == product }) {
		t.Errorf("%+v", tr.runs)
	}
}

func TestRunIsContinued(t *testing.T) {
	file := filepath.Join(t.TempDir(), "results.json")
	resume := func() *trial {
		tr := newTrial("/s")
		var err error
		if tr.Results, err = ReadResults(file); err != nil {
			t.Fatal(err)
		}
		tr.Hasty, tr.Saved = true, func() error { return tr.Results.Save(file) }
		return tr
	}
	tr, broken := resume(), errors.New("broken")
	measure := tr.Measure
	tr.Measure = func(ctx context.Context, product int, k Key, l steady.Load) (*Result, error) {
		if len(tr.runs) == 3 {
			return nil, broken
		}
		return measure(ctx, product, k, l)
	}
	synctest.Test(t, func(t *testing.T) {
		if err := tr.Run(t.Context()); !errors.Is(err, broken) {
			t.Errorf("got %v", err)
		}
	})
	for _, step := range []struct {
		name, build string
		foreign     time.Duration
		runs        int
	}{{"the missing row", "b", time.Hour, 2}, {"the flawed row", "b", 0, 2}, {"nothing", "b", 0, 0}, {"another build", "c", 0, 4}} {
		tr = resume()
		tr.Build, tr.disturb = step.build, func(_ int, _ steady.Load, r *Result) { r.Foreign = step.foreign }
		if tr.run(t); len(tr.runs) != step.runs || len(tr.Results.Rows) != 2 {
			t.Errorf("%s: runs %+v, %d rows", step.name, tr.runs, len(tr.Results.Rows))
		}
	}
}

func TestOtherFileIsNotContinued(t *testing.T) {
	file := filepath.Join(t.TempDir(), "other.json")
	for _, content := range []string{"text", `{"name": "x"}`, `{"rows": [{"rate": 1, "sides": [{}]}]}`} {
		if err := os.WriteFile(file, []byte(content), 0o644); err != nil {
			t.Fatal(err)
		}
		if _, err := ReadResults(file); err == nil || !strings.Contains(err.Error(), "name another file") {
			t.Errorf("%s: %v", content, err)
		}
	}
}

func TestDisturbedRunKeepsThePublishedRow(t *testing.T) {
	tr := newTrial("2,000/s")
	tr.Hasty = true
	for _, step := range []struct {
		disk    string
		foreign time.Duration
		want    []string // the disks of the rows
	}{{"a", 0, []string{"a"}}, {"b", time.Hour, []string{"a", "b"}}, {"c", time.Hour, []string{"a", "c"}}, {"d", 0, []string{"d"}}} {
		tr.Disk, tr.disturb = step.disk, func(_ int, _ steady.Load, r *Result) { r.Foreign = step.foreign }
		tr.run(t)
		if got := lists.Map(tr.Results.Rows, func(r Row) string { return r.Setup.Disk }); !slices.Equal(got, step.want) {
			t.Errorf("after a run on disk %s, the rows are of %q, want %q", step.disk, got, step.want)
		}
	}
}
