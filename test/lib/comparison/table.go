package comparison

import (
	"fmt"
	"io"
	"math"
	"slices"
	"strings"

	"chronik/internal/base/lists"
	"chronik/internal/cli/bench/steady"
)

// WriteMarkdown prints the published rows of a number of nodes with their conditions, the rows that
// are not published, and the verdicts on the targets.
func (r *Results) WriteMarkdown(w io.Writer, nodes int) error {
	var b strings.Builder
	rows := lists.Filter(r.Rows, func(row Row) bool { return row.Nodes == nodes })
	for _, setup := range setupsOf(rows) {
		published := lists.Filter(rows, func(row Row) bool { return row.Setup == setup && row.flaw() == "" })
		if len(published) > 0 {
			b.WriteString(strings.Join(setup.conditions(), "\n") + "\n")
			writeTables(&b, setup, published)
		}
	}
	if withheld := lists.Filter(rows, func(row Row) bool { return row.flaw() != "" }); len(withheld) > 0 {
		b.WriteString("| not published | reason |\n| --- | --- |\n")
		for _, row := range withheld {
			fmt.Fprintf(&b, "| %s | %s |\n", row.Key, row.flaw())
		}
		b.WriteString("\n")
	}
	b.WriteString("| target | bound | worst | verdict |\n| --- | --- | --- | --- |\n")
	for _, v := range judge(rows) {
		b.WriteString(v.line())
	}
	_, err := io.WriteString(w, b.String())
	return err
}

func setupsOf(rows []Row) (setups []Setup) {
	for _, row := range rows {
		if !slices.Contains(setups, row.Setup) {
			setups = append(setups, row.Setup)
		}
	}
	return setups
}

// conditions returns sentences that a reader of the figures needs. The plot has the first three.
func (s Setup) conditions() []string {
	limited := "The limited disk is counted, not enforced: a rate is sustained only if each node's writes fit 125 MB/s and 3,000/s."
	if s.enforced() {
		limited = "The limited disk is cgroup's io.max, with 125 MB/s and 3,000 writes/s for each node; the counted writes must fit, too."
	} else if s.Counter == steady.ProcIO {
		limited = "The limited disk was not measured."
	}
	durability := "chronik syncs each record to the disk before it acknowledges the record"
	if s.Sync != "" && s.Sync != "commit" {
		durability = "With sync=" + s.Sync + ", chronik acknowledges records before it syncs them"
	}
	if s.Peer != "" {
		durability += "; " + s.Peer + " keeps its own default"
	}
	return []string{
		"Records of 1 KiB to all partitions in turn; franz-go with acks=all and a linger of 1 ms; delay from each record's due time.",
		durability + ".",
		fmt.Sprintf("The clients and all nodes share %s. Other programs took at most %.0f%% of the CPU time, and steal %.0f%%.",
			s.Machine, 100*s.MaxForeign, 100*max(maxSteal, s.MaxForeign)),
		fmt.Sprintf("Build %s. Fixed rates: %d × %v; sustained rates: %v.", s.Build, s.Rounds, s.Duration, s.Sustain),
		"Writes are counted by " + s.Counter.Explain() + ".",
		limited,
	}
}

// column is a figure of each product, and perhaps their ratio.
type column struct {
	title  string
	figure func(*Result) float64
	ratio  bool
}

func writeTables(b *strings.Builder, s Setup, rows []Row) {
	if s.Peer != "" {
		fmt.Fprintf(b, "Cells have chronik / %s, and their ratio in parentheses. ", s.Peer)
	}
	b.WriteString("A dash is a rate that was not sustained.\n\n")
	for _, fixed := range []bool{true, false} {
		columns := []column{
			{"median, ms", (*Result).medianMillis, fixed}, {"p99, ms", (*Result).p99Millis, false},
			{"CPU, µs/record", (*Result).cpuMicros, fixed}, {"bytes per stored byte", (*Result).bytesPerStoredByte, false},
		}
		if s.WALDisk != "" {
			columns = append(columns, column{"the same on the WAL disk", (*Result).walBytesPerStoredByte, false})
		}
		if s.Counter != steady.ProcIO {
			columns = append(columns, column{"writes per stored MB", (*Result).writesPerStoredMB, false},
				column{"% of the limited disk", func(r *Result) float64 { return 100 * r.diskLoad() }, false})
		}
		columns = append(columns, column{"idle CPU, %", (*Result).idlePercent, false})
		if !fixed {
			columns = slices.Insert(columns, 0, column{"records/s", (*Result).perSecond, true})
		}
		writeTable(b, columns, lists.Filter(rows, func(r Row) bool { return r.Rate > 0 == fixed }))
	}
}

func writeTable(b *strings.Builder, columns []column, rows []Row) {
	if len(rows) == 0 {
		return
	}
	titles := lists.Map(columns, func(c column) string { return c.title })
	fmt.Fprintf(b, "| row | %s |\n| --- |%s\n", strings.Join(titles, " | "), strings.Repeat(" --- |", len(columns)))
	for _, row := range rows {
		name := row.Key.String()
		for i, side := range row.Sides {
			if row.Rate == 0 && side.Sustained && side.Failed == 0 {
				name += "; the disk's space ended the search of " + row.Setup.products()[i]
			}
		}
		fmt.Fprintf(b, "| %s | %s |\n", name, strings.Join(lists.Map(columns, row.cell), " | "))
	}
	b.WriteString("\n")
}

func (r Row) cell(c column) string {
	cell := strings.Join(lists.Map(r.Sides, func(s Side) string {
		if !s.Sustained {
			return "-"
		}
		return digits(c.figure(s.Run))
	}), " / ")
	if ratio, ok := r.ratio(c.figure, c.ratio); ok {
		cell += fmt.Sprintf(" (%.2f)", ratio)
	}
	return cell
}

// digits formats a number with at least three digits.
func digits(v float64) string {
	switch {
	case math.IsNaN(v):
		return "unknown"
	case v < 10:
		return fmt.Sprintf("%.2f", v)
	case v < 100:
		return fmt.Sprintf("%.1f", v)
	}
	return steady.Thousands(v)
}

func (v Verdict) line() string {
	worst, verdict := fmt.Sprintf("%.2f", v.Worst), fmt.Sprintf("met in %d of %d rows", v.Rows, v.Rows)
	if v.Rows == 0 {
		worst, verdict = "", "not judged: no such row"
	} else if len(v.Missed) > 0 {
		verdict = fmt.Sprintf("**missed** in %d of %d rows: %s", len(v.Missed), v.Rows, strings.Join(v.Missed, "; "))
	}
	if v.Withheld > 0 {
		verdict += fmt.Sprintf("; %d not published", v.Withheld)
	}
	return fmt.Sprintf("| %s | %s | %s | %s |\n", v.Target, v.Bound, worst, verdict)
}
