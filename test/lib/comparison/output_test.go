package comparison

import (
	"encoding/xml"
	"io"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"chronik/internal/cli/bench/steady"
)

func TestTargetsAreJudged(t *testing.T) {
	tr := newTrial()
	tr.Partitions, tr.Rates = []int{16, 1000}, []int{2000, 20_000, 90_000}
	tr.models[0].amplification, tr.models[0].delay = 1.4, 8*time.Millisecond
	tr.disturb = func(_ int, l steady.Load, r *Result) {
		if l.Rate == 20_000 {
			r.Nodes[0].Files, r.Nodes[0].Beside = map[string]int{steady.CheckpointName: 1, steady.SegmentSuffix: 17}, 2000
		}
	}
	wantAll(t, tr.run(t),
		"| 3 nodes, 16 partitions, 90,000/s | 8.00 / - | 32.0 / - | 8.00 / - | 1.40 / - | 10.0 / - | 101 / - |",
		"over 16 partitions | at most 1.5 | 1.40 | met in 1 of 1 rows |",
		"100 or more partitions | at most 1.2 | 1.40 | **missed** in 2 of 2 rows: 3 nodes, 1,000 partitions, sustained: 1.40; ",
		"sustained rate, three nodes | at least 1 | 1.", "| met in 4 of 4 rows |\n| ratio of the median",
		"three nodes | at most 0.33 | 0.40 | **missed** in 4 of 4 rows", // the other product does not sustain 90,000/s
		"one node | at most 1 |  | not judged",
		"CPU time at fixed rates | at most 0.5 | 0.40 | met in 4 of 4 rows",
		"beside the segments | at most 0 | 2.00 | **missed** in 1 of 1 rows", // one of 16 segments has ended
	)
}

// A saturated machine must not look like a result that was saved without its idle share.
func TestSavedRowsShowIdleCPU(t *testing.T) {
	tr := newTrial("2,000/s", "sustained$")
	tr.disturb = func(product int, l steady.Load, r *Result) {
		if l.Rate == 2000 {
			r.IdleShare = new([]float64{0.4, 0}[product])
		}
	}
	tr.run(t)
	file := filepath.Join(t.TempDir(), "results.json")
	if err := tr.Results.Save(file); err != nil {
		t.Fatal(err)
	}
	saved, err := ReadResults(file)
	if err != nil {
		t.Fatal(err)
	}
	tr.Results = saved
	wantAll(t, tr.run(t), "| idle CPU, % |\n", "| 40.0 / 0.00 |\n", "| unknown / unknown |\n")
	if len(tr.runs) > 0 || len(saved.Rows) != 2 {
		t.Errorf("%d new runs and %d rows, want only the 2 saved rows", len(tr.runs), len(saved.Rows))
	}
}

func TestDurabilityAndWALDiskAreShown(t *testing.T) {
	tr := newTrial("2,000/s")
	tr.Sync = "interval"
	tr.WALDisk = "7:0"
	tr.disturb = func(product int, _ steady.Load, r *Result) {
		if product == 0 {
			r.WALDevice.Bytes = r.StoredBytes * 5 / 4
		}
	}
	wantAll(t, tr.run(t), "With sync=interval, chronik acknowledges records before", "| 2.00 / 1.00 | 1.25 / 0.00 |")
}

func TestPlot(t *testing.T) {
	tr := newTrial()
	tr.Peer, tr.Machine, tr.Partitions = "A & <B>", "2 cores", []int{16, 100, 1000}
	tr.run(t)
	tr.Nodes = 1
	tr.run(t)
	svg := string(tr.Results.Plot())
	wantAll(t, svg, "3 nodes", ">A &amp; &lt;B&gt;<", ">1,000 partitions<", "share 2 cores", "prefers-color-scheme:dark")
	curves := 0
	for d := xml.NewDecoder(strings.NewReader(svg)); ; {
		token, err := d.Token()
		if err == io.EOF {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		if e, ok := token.(xml.StartElement); ok && e.Name.Local == "polyline" {
			if curves++; len(strings.Fields(e.Attr[len(e.Attr)-1].Value)) != 3 {
				t.Errorf("want two fixed rates and the sustained one: %v", e.Attr)
			}
		}
	}
	if curves != 12 || strings.Contains(svg, "NaN") || strings.Contains(svg, "%!") {
		t.Errorf("%d curves, want 12:\n%s", curves, svg)
	}
}
