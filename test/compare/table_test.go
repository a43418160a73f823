//go:build integration && linux

package compare

import (
	"flag"
	"fmt"
	"math"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"chronik/internal/base/lists"
	"chronik/internal/cli/bench"
)

var (
	only   = flag.String("only", "", "measure only the rows whose name matches this regular expression")
	rounds = flag.Int("rounds", 3, "the number of measured rounds of each row and product")
	scale  = flag.Float64("scale", 1, "a factor for the amounts of data and the numbers of clients; 0.02 is enough to try the suite")
)

// scaled applies -scale to a size.
func scaled(n int) int { return max(1, int(float64(n)**scale)) }

// selected returns the rows that -only names. It skips the test unless the suite was requested.
func selected[R any](t *testing.T, rows []R, name func(R) string) []R {
	if os.Getenv("CHRONIK_COMPARE") == "" {
		t.Skip("runs with CHRONIK_COMPARE=1 (make compare)")
	}
	pattern, err := regexp.Compile(*only)
	if err != nil {
		t.Fatalf("-only: %v", err)
	}
	if *rounds < 1 || *scale <= 0 {
		t.Fatal("-rounds and -scale must be positive")
	}
	rows = slices.DeleteFunc(slices.Clone(rows), func(r R) bool { return !pattern.MatchString(name(r)) })
	if len(rows) == 0 {
		t.Skipf("no row matches -only %q", *only)
	}
	return rows
}

// result is what a round has measured.
type result struct {
	operations int
	took       time.Duration
	cpu        time.Duration // of the brokers, without their JIT compilers
	compiling  time.Duration

	p50, p99 time.Duration // only in rounds that measure latency

	// Only in rounds that end with a sync.
	bytes   int64         // of the stored batches
	written int64         // to the disk; 0 if that is unknown
	syncing time.Duration // after took
}

// timed measures work, which returns the number of its operations.
func (s *side) timed(work func() (operations int)) (r result) {
	total, compilers := bench.CPUOf(s.pids())
	began := time.Now()
	r.operations = work()
	r.took = time.Since(began)
	r.cpu, r.compiling = bench.CPUSince(s.pids(), total, compilers)
	return r
}

func (r result) rate() float64 { return float64(r.operations) / r.took.Seconds() }

// compilingShare returns the compilers' part of the brokers' CPU time.
func (r result) compilingShare() float64 {
	return float64(r.compiling) / float64(max(1, r.cpu+r.compiling))
}

// measure is the figure by which a row compares the products.
type measure struct {
	unit    string
	of      func(result) float64
	lowWins bool
}

func perSecond(operations string) measure { return measure{unit: operations + "/s", of: result.rate} }

var (
	p50Millis = measure{"ms", func(r result) float64 { return r.p50.Seconds() * 1e3 }, true}
	p99Millis = measure{"ms", func(r result) float64 { return r.p99.Seconds() * 1e3 }, true}
	seconds   = measure{"s", func(r result) float64 { return r.took.Seconds() }, true}
)

// table collects rows in Markdown. Its ratios are those of the medians.
type table struct {
	cpuUnit time.Duration
	text    strings.Builder
}

func newTable(cpuTitle string, cpuUnit time.Duration) *table {
	t := &table{cpuUnit: cpuUnit}
	t.text.WriteString(tableHead("workload", "results", "speed ratio", cpuTitle, "CPU ratio", "Kafka's JIT, %"))
	return t
}

// add adds a row. Its speed ratios are above 1 if chronik is faster, whatever the measure.
func (t *table) add(name string, m measure, c comparison) {
	cpu := func(r result) float64 { return float64(r.cpu) / float64(t.cpuUnit) / float64(r.operations) }
	speed := m.of
	if m.lowWins {
		speed = func(r result) float64 { return 1 / m.of(r) }
	}
	jit := fmt.Sprintf("%.0f", 100*median(c[1], result.compilingShare))
	t.text.WriteString(tableRow(name, c.figures(m.of)+" "+m.unit, c.ratios(speed), c.figures(cpu), c.ratios(cpu), jit))
}

func tableRow(cells ...string) string { return "| " + strings.Join(cells, " | ") + " |\n" }

func tableHead(titles ...string) string {
	return tableRow(titles...) + tableRow(slices.Repeat([]string{"---"}, len(titles))...)
}

// comparison has the rounds of chronik, of Apache Kafka, and perhaps of Apache Kafka with fsync.
type comparison [][]result

// figures formats the median of each system.
func (c comparison) figures(of func(result) float64) string {
	return strings.Join(lists.Map(c, func(rounds []result) string { return figure(median(rounds, of)) }), " / ")
}

// ratios formats chronik's median divided by that of each other system.
func (c comparison) ratios(of func(result) float64) string {
	ratio := func(rounds []result) string { return fmt.Sprintf("%.2f", median(c[0], of)/median(rounds, of)) }
	return strings.Join(lists.Map(c[1:], ratio), " / ")
}

func (t *table) print() {
	fmt.Printf("\nMedians of %d rounds, at scale %v:\n\n%s\n", *rounds, *scale, &t.text)
}

func median(results []result, of func(result) float64) float64 {
	var all []float64
	for _, r := range results {
		all = append(all, of(r))
	}
	slices.Sort(all)
	return (all[(len(all)-1)/2] + all[len(all)/2]) / 2
}

// figure formats three significant digits, with commas between the thousands.
func figure(x float64) string {
	if x <= 0 {
		return "0"
	}
	decimals := 2 - int(math.Floor(math.Log10(x)))
	if decimals > 0 {
		return strconv.FormatFloat(x, 'f', decimals, 64)
	}
	step := math.Pow10(-decimals)
	digits := strconv.FormatFloat(math.Round(x/step)*step, 'f', 0, 64)
	for at := len(digits) - 3; at > 0; at -= 3 {
		digits = digits[:at] + "," + digits[at:]
	}
	return digits
}

func TestRowOfTable(t *testing.T) {
	round := func(operations int, p99, compiling time.Duration) result {
		return result{operations: operations, took: time.Second, cpu: 3 * time.Second, compiling: compiling, p99: p99}
	}
	chronik := []result{round(9_000_000, time.Second, 0), round(1_234_567, 2*time.Millisecond, 0), round(5, 0, 0)}
	kafka := []result{round(600_000, 8*time.Millisecond, time.Second)}
	fsync := []result{round(100_000, 20*time.Millisecond, 0)}
	table := newTable("CPU", time.Microsecond)
	table.add("rate", perSecond("records"), comparison{chronik, kafka})
	table.add("latency", p99Millis, comparison{chronik, kafka, fsync})
	const want = "| rate | 1,230,000 / 600,000 records/s | 2.06 | 2.43 / 5.00 | 0.49 | 25 |\n" +
		"| latency | 2.00 / 8.00 / 20.0 ms | 4.00 / 10.00 | 2.43 / 5.00 / 30.0 | 0.49 / 0.08 | 25 |\n"
	if got := table.text.String(); !strings.HasSuffix(got, want) {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}
