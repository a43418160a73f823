//go:build integration

package chaos

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"
)

// slowdowns are the p99 latencies of changes in all rounds, as multiples of those without changes.
type slowdowns struct {
	names []string
	of    map[string][]float64
}

func (s *slowdowns) add(name string, slower float64) {
	if s.of == nil {
		s.of = map[string][]float64{}
	}
	if s.of[name] == nil {
		s.names = append(s.names, name)
	}
	s.of[name] = append(s.of[name], slower)
}

// judge compares the median of each change with a limit.
func (s *slowdowns) judge(t *testing.T, limit float64) {
	var table strings.Builder
	for _, name := range s.names {
		all := s.of[name]
		fmt.Fprintf(&table, "%-60s %.2f (%.2f-%.2f) times\n", name, median(all), slices.Min(all), slices.Max(all))
		if median(all) > limit {
			t.Errorf("%s: the p99 latency is %.2f times that without changes, want at most %.1f", name, median(all), limit)
		}
	}
	t.Log("\n" + table.String())
}

// totals returns all changes together, and all times without changes.
func (d *day) totals() (changes, calm *phase) {
	changes, calm = &phase{name: "all changes"}, &phase{name: "all times without changes"}
	for i := range d.phases {
		switch p := &d.phases[i]; {
		case i == 0 && d.released != "": // the earlier release is slower
		case p.name == calmPhase:
			merge(&calm.Interval, &p.Interval)
		default:
			merge(&changes.Interval, &p.Interval)
		}
	}
	return changes, calm
}

// missingCalm returns by how much the times without changes are shorter than the changes.
func (d *day) missingCalm() time.Duration {
	changes, calm := d.totals()
	return changes.Duration - calm.Duration
}

// report prints the latencies, and compares them in two ways:
//
//   - The p99 of all changes, with that of an equally long time without changes. That shows pauses.
//     A shorter time would often lack those of the machine.
//   - For each change, the p99 of its median second, with that of the times before and after it.
//     That shows a lasting slowdown, which the machine's pauses would hide. These times are near,
//     because the machine's speed drifts, and a fourth node takes processor time even while nothing
//     moves.
func (d *day) report(results *slowdowns) {
	changes, calm := d.totals()
	var table strings.Builder
	for i := range d.phases {
		p := &d.phases[i]
		p.write(&table, calm)
		for j := range p.restarts {
			p.restarts[j].write(&table, calm)
		}
		if p.name != calmPhase {
			around := d.phases[i+1].seconds
			if i > 1 || d.released == "" {
				around = slices.Concat(around, d.phases[i-1].seconds)
			}
			slower := float64(median(p.seconds)) / float64(max(median(around), 1))
			fmt.Fprintf(&table, "  its median second: p99 %v (%.2f times)\n", median(p.seconds).Round(10*time.Microsecond), slower)
			results.add(p.name+", median second", slower)
		}
	}
	calm.write(&table, calm)
	results.add(changes.name, changes.write(&table, calm))
	d.t.Log("\n" + table.String())
}

// median returns the higher one of an even number of values.
func median[T cmp.Ordered](values []T) T { return slices.Sorted(slices.Values(values))[len(values)/2] }

// write writes a line about the phase and returns its p99 latency as a multiple of the calm one.
func (p *phase) write(w io.Writer, calm *phase) (slower float64) {
	l, seconds := &p.Latency, max(p.Duration.Seconds(), 1e-3)
	p99 := l.Quantile(.99)
	slower = float64(p99) / float64(max(calm.Latency.Quantile(.99), 1))
	fmt.Fprintf(w, "%-42s %5.1f s  %5.1f MB/s  p50 %8v  p99 %8v (%.2f times)  max %8v  longest gap %v", p.name, seconds, float64(l.Count()*dayValueBytes)/1e6/seconds,
		l.Quantile(.5).Round(10*time.Microsecond), p99.Round(10*time.Microsecond), slower, l.Max().Round(time.Millisecond), p.Gap.Duration.Round(time.Millisecond))
	if p.stolen > 0 {
		fmt.Fprintf(w, "  steal %.0f%%", p.stolen*100)
	}
	fmt.Fprintln(w)
	return slower
}
