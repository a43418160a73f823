package chaos

import (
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

// judge compares the median of each change with a limit; of an even number of rounds the higher one. One pause of the machine decides the p99 of a round.
func (s *slowdowns) judge(t *testing.T, limit float64) {
	var table strings.Builder
	for _, name := range s.names {
		all := slices.Sorted(slices.Values(s.of[name]))
		median := all[len(all)/2]
		fmt.Fprintf(&table, "%-42s %.2f (%.2f-%.2f) times\n", name, median, all[0], all[len(all)-1])
		if median > limit {
			t.Errorf("%s: the p99 latency is %.2f times that without changes, want at most %.1f", name, median, limit)
		}
	}
	t.Log("\n" + table.String())
}

// report prints the latencies, and compares those of the changes with those without.
func (d *day) report(results *slowdowns) {
	changes, calm := phase{name: "all changes"}, phase{name: "all times without changes"}
	for i := range d.phases {
		switch p := &d.phases[i]; {
		case i == 0 && d.released != "": // the earlier release is slower
		case p.name == calmPhase:
			calm.Merge(&p.Interval)
		default:
			changes.Merge(&p.Interval)
		}
	}
	var table strings.Builder
	for i := range d.phases {
		p := &d.phases[i]
		if p.name == calmPhase {
			p.write(&table, &calm)
			continue
		}
		var around phase
		around.Merge(&d.phases[i-1].Interval)
		around.Merge(&d.phases[i+1].Interval)
		results.add(p.name, p.write(&table, &around))
		for j := range p.restarts {
			p.restarts[j].write(&table, &around)
		}
	}
	calm.write(&table, &calm)
	results.add(changes.name, changes.write(&table, &calm))
	d.t.Log("\n" + table.String())
}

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
