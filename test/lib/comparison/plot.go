package comparison

import (
	"fmt"
	"math"
	"slices"

	"chronik/internal/base/human"
	"chronik/internal/base/lists"
	"chronik/internal/cli/bench/steady"
	"chronik/test/lib/plot"
)

// Sizes of the plot, in pixels.
const (
	plotWidth   = 860
	plotHeight  = 420
	panelsLeft  = 66
	panelGap    = 22
	panelTop    = 84
	panelHeight = 230
)

// Plot returns an SVG image of the delay over the rate, with a panel for each number of partitions.
// It shows the published rows of the largest cluster on the unlimited disk that have the setup of
// the newest one. It returns nil if there are none.
func (r *Results) Plot() []byte {
	rows := lists.Filter(r.Rows, func(row Row) bool {
		return !row.Limited && row.flaw() == "" && slices.ContainsFunc(row.Sides, func(s Side) bool { return s.Sustained })
	})
	if len(rows) == 0 {
		return nil
	}
	rows = lists.Filter(rows, func(row Row) bool { return row.Nodes == rows[0].Nodes }) // sorted by Results.put
	setup := slices.MaxFunc(rows, func(a, b Row) int { return a.At.Compare(b.At) }).Setup
	rows = lists.Filter(rows, func(row Row) bool { return row.Setup == setup })
	p := newCanvas(rows)
	title := fmt.Sprintf("Delay from producer to consumer, %s (lower is better)", human.Count(rows[0].Nodes, "node"))
	p.Canvas = plot.New(plotWidth, plotHeight, title, setup.products())
	p.Text(plotWidth-12, 48, plot.End,
		fmt.Sprintf("solid: median; dashed: p99; large mark: the highest rate sustained for %.0f s", setup.Sustain.Seconds()))
	partitions := lists.Set(lists.Map(rows, func(row Row) int { return row.Partitions }))
	p.width = float64(plotWidth-panelsLeft)/float64(len(partitions)) - panelGap
	for i, n := range partitions {
		p.left = panelsLeft + float64(i)*(p.width+panelGap)
		p.axes(n, i == 0)
		for product := range setup.products() {
			p.curves(product, lists.Filter(rows, func(row Row) bool { return row.Partitions == n }))
		}
	}
	for i, line := range setup.conditions()[:3] {
		p.Text(12, float64(panelTop+panelHeight+62+16*i), plot.Small, line)
	}
	return p.Finish()
}

// canvas draws panels with the same logarithmic axes.
type canvas struct {
	*plot.Canvas
	rates, millis [2]float64 // the ends of the axes
	left, width   float64    // of the current panel
}

func newCanvas(rows []Row) *canvas {
	var rates, millis []float64
	for _, row := range rows {
		for _, s := range row.Sides {
			if s.Sustained {
				rates, millis = append(rates, s.Run.perSecond()), append(millis, s.Run.medianMillis(), s.Run.p99Millis())
			}
		}
	}
	least := math.Pow(10, math.Floor(math.Log10(max(slices.Min(millis), 0.1))))
	return &canvas{
		rates:  [2]float64{slices.Min(rates) / 1.4, slices.Max(rates) * 1.4},
		millis: [2]float64{least, max(10*least, 1.3*slices.Max(millis))},
	}
}

// position returns where a value is between the ends of a logarithmic axis, from 0 to 1.
func position(v float64, ends [2]float64) float64 {
	return math.Log(max(v, ends[0])/ends[0]) / math.Log(ends[1]/ends[0])
}

func (p *canvas) x(rate float64) float64 { return p.left + p.width*position(rate, p.rates) }

func (p *canvas) y(millis float64) float64 {
	return panelTop + panelHeight*(1-position(millis, p.millis))
}

func (p *canvas) axes(partitions int, labelled bool) {
	p.Text(p.left+p.width/2, panelTop-8, plot.Heading, steady.Thousands(float64(partitions))+" partitions")
	p.Text(p.left+p.width/2, panelTop+panelHeight+34, plot.Middle, "thousand records per second")
	p.Grid(p.left, panelTop, p.width, panelHeight)
	for ms := p.millis[0]; ms < p.millis[1]; ms *= 10 {
		p.Grid(p.left, p.y(ms), p.width, 0)
		if labelled {
			p.Text(p.left-6, p.y(ms)+4, plot.End, fmt.Sprintf("%g ms", ms))
		}
	}
	for decade := 100.; decade < p.rates[1]; decade *= 10 {
		for _, rate := range []float64{decade, 2 * decade, 5 * decade} {
			if rate > p.rates[0] && rate < p.rates[1] {
				p.Grid(p.x(rate), panelTop, 0, panelHeight)
				p.Text(p.x(rate), panelTop+panelHeight+16, plot.Middle, fmt.Sprintf("%g", rate/1000))
			}
		}
	}
}

func (p *canvas) curves(product int, rows []Row) {
	rows = lists.Filter(rows, func(r Row) bool { return r.Sides[product].Sustained })
	slices.SortFunc(rows, func(a, b Row) int { return a.Sides[product].Run.Rate - b.Sides[product].Run.Rate })
	var medians, tails []plot.Point
	for _, row := range rows {
		r, radius := row.Sides[product].Run, 3.
		if row.Rate == 0 {
			radius = 5.5
		}
		x := p.x(r.perSecond())
		p.Marker(product, x, p.y(r.medianMillis()), radius)
		p.Marker(product, x, p.y(r.p99Millis()), 1.5)
		medians = append(medians, plot.Point{X: x, Y: p.y(r.medianMillis())})
		tails = append(tails, plot.Point{X: x, Y: p.y(r.p99Millis())})
	}
	p.Curve(product, plot.Solid, medians)
	p.Curve(product, plot.Dashed, tails)
}
