package comparison

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"chronik/internal/base/lists"
	"chronik/internal/cli/bench"
	"chronik/internal/cli/bench/steady"
)

// Plan says which rows to measure.
type Plan struct {
	Setup
	Nodes      int
	Partitions []int
	Rates      []int
	Only       []string // if not empty, only rows whose name contains one of these texts
	Hasty      bool     // neither warm up nor repeat runs
}

// Keys returns the rows in the order of their measurement.
func (p *Plan) Keys() (keys []Key) {
	for _, partitions := range p.Partitions {
		for _, limited := range []bool{false, true} {
			if limited && p.Counter == steady.ProcIO {
				continue
			}
			rates := []int{0}
			if !limited || p.enforced() { // otherwise the runs would be the same, and are only judged again
				rates = append(slices.Clone(p.Rates), 0)
			}
			for _, rate := range rates {
				keys = append(keys, Key{p.Nodes, partitions, limited, rate})
			}
		}
	}
	return lists.Filter(keys, func(k Key) bool {
		matches := func(text string) bool { return Matches(k.String(), text) }
		return len(p.Only) == 0 || slices.ContainsFunc(p.Only, matches)
	})
}

// Matches reports whether the name of a row contains a text, in which $ stands for the name's end.
func Matches(name, text string) bool { return strings.Contains(name+"$", text) }

// Comparison measures the rows of a plan.
type Comparison struct {
	Plan
	Space   int64 // bytes that the records of a run may take on the disk
	Results *Results
	// Measure runs a load on product 0, chronik, or 1, with the partitions and the disk of k.
	Measure func(ctx context.Context, product int, k Key, l steady.Load) (*Result, error)
	Saved   func() error // called after each new row
	Note    func(format string, args ...any)

	warmed int // the number of partitions that the products were last warmed up with
	turns  int // counts the alternations, so that the products take turns to begin
}

// The limits of the warm-up of the other product's JIT compilers.
const (
	warmFirst = 8 * time.Minute // three cold brokers on two cores need about five minutes
	warmAgain = 90 * time.Second
	warmShare = 0.7 * maxCompiling // lower than the rule, so that few runs need to be repeated
)

// repeats is how often a run that cannot be published is repeated.
const repeats = 2

// Run measures each row that the results lack, or have with a flaw or from another setup. Rows with
// a flaw get a second turn at the end, when the other product's compilers have had more time.
func (c *Comparison) Run(ctx context.Context) error {
	if err := c.measure(ctx, c.Keys()); err != nil || c.Hasty {
		return err
	}
	return c.measure(ctx, lists.Filter(c.Keys(), func(k Key) bool { return c.Results.find(k, c.Setup).flaw() != "" }))
}

func (c *Comparison) measure(ctx context.Context, keys []Key) error {
	for _, k := range keys {
		if old := c.Results.find(k, c.Setup); old != nil && old.flaw() == "" {
			c.Note("%s: kept from %s", k, old.At.Format(time.DateTime))
			continue
		}
		if err := c.warm(ctx, k); err != nil {
			return fmt.Errorf("warm up for %s: %w", k, err)
		}
		measure := c.fixed
		if k.Rate == 0 {
			measure = c.highest
		}
		sides, err := measure(ctx, k)
		if err != nil {
			return fmt.Errorf("%s: %w", k, err)
		}
		c.Results.put(Row{Key: k, Setup: c.Setup, At: time.Now().UTC(), Sides: sides})
		if err := c.Saved(); err != nil {
			return err
		}
	}
	return nil
}

// warm prepares the products for a number of partitions. chronik creates its WAL files and passes a
// checkpoint. The other product runs until its compilers are nearly idle at two rates in a row.
func (c *Comparison) warm(ctx context.Context, k Key) error {
	if c.Hasty || c.warmed == k.Partitions {
		return nil
	}
	limit := warmAgain
	if c.warmed == 0 {
		limit = warmFirst
	}
	c.warmed, k.Limited = k.Partitions, false
	rates := [2]int{targetRate, 2000}
	for i, idle, began := 0, 0, time.Now(); c.Peer != "" && idle < len(rates) && time.Since(began) < limit; i++ {
		r, err := c.once(ctx, 1, k, steady.Load{Rate: rates[i%len(rates)], Duration: probeDuration}, "warm-up")
		if err != nil {
			return err
		}
		if idle++; r.compilingShare() > warmShare {
			idle = 0
		}
	}
	_, err := c.once(ctx, 0, k, steady.Load{Rate: 2 * targetRate, Duration: 3 * probeDuration}, "warm-up")
	return err
}

// once measures one run, and notes its result.
func (c *Comparison) once(ctx context.Context, product int, k Key, l steady.Load, purpose string) (*Result, error) {
	r, err := c.Measure(ctx, product, k, l)
	if err != nil {
		return nil, err
	}
	outcome := fmt.Sprintf("median %s, p99 %s, %.2f bytes per stored byte",
		bench.Short(r.P50), bench.Short(r.P99), r.bytesPerStoredByte())
	if !r.sustained(k.Limited) {
		outcome = fmt.Sprintf("not sustained (%s/s arrived, %.0f%% of the limited disk)",
			steady.Thousands(r.Achieved), 100*r.diskLoad())
	}
	if r.IdleShare != nil {
		outcome += fmt.Sprintf(", %.0f%% idle CPU", r.idlePercent())
	}
	if flaw := r.flaw(c.MaxForeign); flaw != "" {
		outcome += "; " + flaw
	}
	c.Note("%s: %s, %s/s for %v: %s",
		purpose, c.products()[product], steady.Thousands(float64(l.Rate)), l.Duration, outcome)
	return r, nil
}

// clean measures a run, and repeats it while it has a flaw. A probe that passes despite its flaw
// has served its purpose.
func (c *Comparison) clean(ctx context.Context, product int, k Key, l steady.Load,
	probe bool) (*Result, string, error) {
	for i := 0; ; i++ {
		r, err := c.once(ctx, product, k, l, k.String())
		if err != nil {
			return nil, "", err
		}
		if flaw := r.flaw(c.MaxForeign); flaw == "" || c.Hasty || i == repeats || probe && r.sustained(k.Limited) {
			return r, flaw, nil
		}
	}
}

// order returns the products in the order of their next turn.
func (c *Comparison) order() []int {
	if c.turns++; c.Peer == "" {
		return []int{0}
	}
	return []int{1 - c.turns%2, c.turns % 2}
}

// fixed measures a fixed rate. Of several rounds, the one with the middle median delay counts.
func (c *Comparison) fixed(ctx context.Context, k Key) (sides []Side, err error) {
	l := steady.Load{Rate: k.Rate, Warmup: c.Duration / 10, Duration: c.Duration}
	if k.Rate == targetRate {
		l.Duration *= 3 // its bytes have a target, so it spans at least two checkpoints
	}
	rounds := make([][]Side, len(c.products()))
	for range c.Rounds {
		for _, product := range c.order() {
			r, flaw, err := c.clean(ctx, product, k, l, false)
			if err != nil {
				return nil, err
			}
			rounds[product] = append(rounds[product], Side{Run: r, Sustained: r.sustained(k.Limited), Flaw: flaw})
		}
	}
	return lists.Map(rounds, func(all []Side) Side {
		slices.SortFunc(all, func(a, b Side) int { return cmp.Compare(a.Run.P50, b.Run.P50) })
		side := all[len(all)/2]
		for _, other := range all {
			side.Flaw = cmp.Or(side.Flaw, other.Flaw)
		}
		return side
	}), nil
}

// highest searches the highest sustained rate of each product.
func (c *Comparison) highest(ctx context.Context, k Key) (sides []Side, err error) {
	sides = make([]Side, len(c.products()))
	recordBytes := steady.Load{Rate: 1, Duration: time.Second}.Bytes(k.Nodes)
	most := float64(c.Space) / float64(recordBytes) / max(c.Sustain, probeDuration).Seconds()
	unlimited := c.Results.find(Key{Nodes: k.Nodes, Partitions: k.Partitions}, c.Setup)
	for _, product := range c.order() {
		first := most // saturates the brokers, which gives the first estimate
		if k.Limited && unlimited != nil && unlimited.Sides[product].Sustained {
			side := unlimited.Sides[product]
			if !c.enforced() && side.Flaw == "" && side.Run.sustained(true) {
				sides[product] = side
				continue
			}
			first = margin * side.Run.capacity(true)
		}
		s := &search{limited: k.Limited, most: int(most), duration: c.Sustain}
		s.try = func(rate int, d time.Duration) (*Result, string, error) {
			return c.clean(ctx, product, k, steady.Load{Rate: rate, Duration: d}, d != c.Sustain)
		}
		if sides[product], err = s.run(first); err != nil {
			return nil, err
		}
	}
	return sides, nil
}
