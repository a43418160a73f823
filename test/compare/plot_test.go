//go:build integration && linux

package compare

import (
	"encoding/xml"
	"fmt"
	"math"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"chronik/internal/base/lists"
	"chronik/test/lib/plot"
)

// Sizes of the plot, in pixels.
const (
	plotWidth   = 860
	plotHeight  = 384
	panelsLeft  = 76
	panelGap    = 22
	panelTop    = 84
	panelHeight = 230
	panelMargin = 24 // between a panel's edge and its outermost points
)

// panel has a logarithmic axis of partitions, and a linear one of throughput that starts at 0.
type panel struct {
	*plot.Canvas
	left, width float64
	counts      []int   // of partitions, sorted
	step, top   float64 // in MB/s
}

// plotPartitions draws throughput over the number of partitions, with a panel for each batch size.
func plotPartitions(cells []cell) []byte {
	p := panel{
		Canvas: plot.New(plotWidth, plotHeight, "Throughput of one node by number of partitions (higher is better)",
			[]string{chronikName + " (fsync)", kafkaName + " (no fsync)", fsyncName}),
		counts: lists.Set(lists.Map(cells, func(c cell) int { return c.partitions })),
	}
	few, many := connectionCounts[0], connectionCounts[1]
	p.Text(plotWidth-12, 48, plot.End, fmt.Sprintf("solid: %d connections; dashed: %d", many, few))
	p.Text(12, plotHeight-12, plot.Small, fmt.Sprintf("Medians of %d alternating rounds of %v, with acks=all. "+
		"The broker, the producers and a consumer share %d cores.", *rounds, *wideTime, runtime.NumCPU()))
	p.fit(cells)
	sizes := slices.Compact(lists.Map(cells, func(c cell) int { return c.batchKB }))
	p.width = float64(plotWidth-panelsLeft)/float64(len(sizes)) - panelGap
	for i, size := range sizes {
		p.left = panelsLeft + float64(i)*(p.width+panelGap)
		p.axes(fmt.Sprintf("batches of %d KB", size), i == 0)
		with := func(connections int) []cell {
			return lists.Filter(cells, func(c cell) bool { return c.batchKB == size && c.connections == connections })
		}
		p.curves(with(few), plot.Dashed, 2)
		p.curves(with(many), plot.Solid, 3.5)
	}
	return p.Finish()
}

// fit chooses an axis of throughput with at most six round steps.
func (p *panel) fit(cells []cell) {
	highest := 1.
	for _, c := range cells {
		for _, rounds := range c.comparison {
			highest = max(highest, median(rounds, throughput.of))
		}
	}
	decade := math.Pow(10, math.Floor(math.Log10(highest/6)))
	for _, factor := range []float64{10, 5, 2} {
		if highest <= 6*factor*decade {
			p.step = factor * decade
		}
	}
	p.top = p.step * math.Ceil(highest/p.step)
}

func (p *panel) x(partitions int) float64 {
	if len(p.counts) == 1 {
		return p.left + p.width/2
	}
	least, most := float64(p.counts[0]), float64(slices.Max(p.counts))
	return p.left + panelMargin + (p.width-2*panelMargin)*math.Log(float64(partitions)/least)/math.Log(most/least)
}

func (p *panel) y(rate float64) float64 { return panelTop + panelHeight*(1-rate/p.top) }

func (p *panel) axes(title string, labelled bool) {
	p.Text(p.left+p.width/2, panelTop-8, plot.Heading, title)
	p.Text(p.left+p.width/2, panelTop+panelHeight+34, plot.Middle, "partitions")
	p.Grid(p.left, panelTop, p.width, panelHeight)
	for rate := 0.; rate <= p.top; rate += p.step {
		p.Grid(p.left, p.y(rate), p.width, 0)
		if labelled {
			p.Text(p.left-6, p.y(rate)+4, plot.End, fmt.Sprintf("%.4g MB/s", rate))
		}
	}
	for _, n := range p.counts {
		p.Text(p.x(n), panelTop+panelHeight+16, plot.Middle, whole(n))
	}
}

func (p *panel) curves(cells []cell, stroke string, radius float64) {
	for system := range cells[0].comparison {
		var points []plot.Point
		for _, c := range cells {
			point := plot.Point{X: p.x(c.partitions), Y: p.y(median(c.comparison[system], throughput.of))}
			p.Marker(system, point.X, point.Y, radius)
			points = append(points, point)
		}
		p.Curve(system, stroke, points)
	}
}

func TestTableAndPlotOfPartitions(t *testing.T) {
	round := func(megabytes int64) []result {
		return []result{{bytes: megabytes * 1e6, written: 2e6 * megabytes, took: time.Second, syncing: time.Second,
			cpu: time.Second}}
	}
	var cells []cell
	for _, connections := range connectionCounts {
		cells = append(cells,
			cell{shape{16, 10}, connections, comparison{round(250), round(500), round(50)}},
			cell{shape{16, 1000}, connections, comparison{round(100), round(400), round(25)}})
	}
	const row = "| 16 KB | 1,000 | 32 | 100 / 400 / 25.0 | 0.25 / 4.00 | 50.0 / 200 / 12.5 | 10.0 / 2.50 / 40.0 " +
		"| 2.00 / 2.00 / 2.00 | 0 |\n"
	if got := partitionsTable(cells); !strings.HasSuffix(got, row) {
		t.Errorf("got\n%swant\n%s", got, row)
	}

	var image struct {
		Curves []struct {
			Points string `xml:"points,attr"`
		} `xml:"polyline"`
	}
	if err := xml.Unmarshal(plotPartitions(cells), &image); err != nil {
		t.Fatal(err)
	}
	// The axis ends at 500 MB/s, so chronik's 250 are halfway up the panel, and its 100 a fifth.
	const chronik = "100.0,199.0 814.0,268.0"
	if len(image.Curves) != 6 || image.Curves[0].Points != chronik {
		t.Errorf("got the curves %v, want six that start with %s", image.Curves, chronik)
	}
}
