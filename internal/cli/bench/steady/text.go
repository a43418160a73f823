package steady

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"text/tabwriter"

	"chronik/internal/base/lists"
	"chronik/internal/cli/bench"
)

// WriteText prints the result of one run, with a line for each node.
func (r *Result) WriteText(w io.Writer) error {
	var b strings.Builder
	seconds, stored := r.Elapsed.Seconds(), float64(r.StoredBytes)
	verdict := "sustained"
	if !r.KeptUp() {
		verdict = fmt.Sprintf("NOT sustained (%s/s arrived)", Thousands(r.Achieved))
	}
	fmt.Fprintf(&b, "%s records/s for %.1f s: %s; %s records verified, %.1f MB stored on each node\n",
		Thousands(float64(r.Rate)), seconds, verdict, Thousands(float64(r.Records)), stored/1e6)
	fmt.Fprintf(&b, "delay: median %s, p99 %s, max %s\n\n", bench.Short(r.P50), bench.Short(r.P99), bench.Short(r.Max))
	t := tabwriter.NewWriter(&b, 0, 8, 2, ' ', 0)
	fmt.Fprintln(t, "NODE\tCPU\tµS/RECORD\tMB/S\tBYTES/STORED BYTE\tWRITES/S\tWRITES/STORED MB\tFILES CHANGED")
	for i, n := range r.Nodes {
		files := lists.Map(slices.Sorted(maps.Keys(n.Files)), func(kind string) string {
			return fmt.Sprintf("%d %s", n.Files[kind], kind)
		})
		fmt.Fprintf(t, "%d\t%.2f s\t%.1f\t%.1f\t%.2f\t%s\t%s\t%s\n", i+1, n.CPU.Seconds(),
			n.CPU.Seconds()*1e6/float64(r.Records), float64(n.Bytes)/1e6/seconds, float64(n.Bytes)/stored,
			r.ofWrites("%.0f", float64(n.Writes)/seconds), r.ofWrites("%.1f", float64(n.Writes)*1e6/stored),
			strings.Join(files, ", "))
	}
	_ = t.Flush() // a Builder does not fail
	sum := r.Total()
	fmt.Fprintf(&b, "\nall nodes wrote %.1f MB in %s writes; the disk got %.1f MB in %d, merged and with other programs'\n",
		float64(sum.Bytes)/1e6, r.ofWrites("%.0f", float64(sum.Writes)), float64(r.Device.Bytes)/1e6, r.Device.Writes)
	if r.WALDevice.Writes > 0 {
		fmt.Fprintf(&b, "the WAL disk got %.1f MB in %d writes\n", float64(r.WALDevice.Bytes)/1e6, r.WALDevice.Writes)
	}
	if r.AloneOnDisk() {
		fmt.Fprintf(&b, "%.1f MB of the nodes' bytes are background writes of the kernel\n", float64(r.Background.Bytes)/1e6)
	} else {
		fmt.Fprintf(&b, "other programs wrote %.1f MB, so background writes of the kernel are NOT counted\n", float64(r.ForeignBytes)/1e6)
	}
	fmt.Fprintf(&b, "CPU time of the clients %.2f s; other programs and steal took %.0f%% of the machine\n",
		r.ClientCPU.Seconds(), 100*r.Share(r.Foreign+r.Steal))
	if r.IdleShare != nil {
		fmt.Fprintf(&b, "%.0f%% of the machine's CPU time was idle\n", 100**r.IdleShare)
	}
	fmt.Fprintf(&b, "counted by %s\n", r.Counter.Explain())
	_, err := io.WriteString(w, b.String())
	return err
}

// ofWrites formats a figure that needs the number of writes.
func (r *Result) ofWrites(format string, v float64) string {
	if r.Counter == ProcIO {
		return "unknown"
	}
	return fmt.Sprintf(format, v)
}

// Thousands rounds a number, and separates its thousands by commas.
func Thousands(v float64) string {
	s := fmt.Sprintf("%.0f", v)
	for i := len(s) - 3; i > 0; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}
