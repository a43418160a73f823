package plot

import (
	"bytes"
	"fmt"
	"html"
	"strings"
)

// style has an opaque background in both schemes, because an image follows the scheme of the
// reader's system, which may not be that of the page.
const style = `<style>
.back{fill:#fff} text{fill:#1f2328} .grid{stroke:#d8dee4}
.line0{stroke:#0969da} .dot0{fill:#0969da} .line1{stroke:#bc4c00} .dot1{fill:#bc4c00}
.line2{stroke:#57606a} .dot2{fill:#57606a}
@media (prefers-color-scheme:dark){
.back{fill:#0d1117} text{fill:#e6edf3} .grid{stroke:#30363d}
.line0{stroke:#58a6ff} .dot0{fill:#58a6ff} .line1{stroke:#f0883e} .dot1{fill:#f0883e}
.line2{stroke:#9198a1} .dot2{fill:#9198a1}}
</style>
`

// Attributes for [Canvas.Text] and [Canvas.Curve].
const (
	Middle  = `text-anchor="middle"`
	End     = `text-anchor="end"`
	Heading = Middle + ` font-weight="bold"`
	Small   = `font-size="11"`
	Solid   = `stroke-width="2"`
	Dashed  = `stroke-width="1.2" stroke-dasharray="5 4"`
)

// Point is a position in the image.
type Point struct{ X, Y float64 }

// Canvas is an image that compares up to three systems, which are numbered from 0.
type Canvas struct{ svg bytes.Buffer }

// New returns a canvas with a title, and below it a legend of the systems.
func New(width, height int, title string, systems []string) *Canvas {
	c := &Canvas{}
	fmt.Fprintf(&c.svg, `<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" viewBox="0 0 %[1]d %[2]d"`+
		` font-family="sans-serif" font-size="12">`+"\n%[3]s", width, height, style)
	fmt.Fprintf(&c.svg, `<rect class="back" width="%d" height="%d"/>`+"\n", width, height)
	c.Text(12, 24, `font-size="15" font-weight="bold"`, title)
	x := 18.
	for i, name := range systems {
		c.Marker(i, x, 44, 4)
		c.Text(x+10, 48, "", name)
		x += float64(40 + 7*len(name))
	}
	return c
}

// Text writes s, which may contain any characters.
func (c *Canvas) Text(x, y float64, attributes, s string) {
	fmt.Fprintf(&c.svg, `<text x="%.1f" y="%.1f" %s>%s</text>`+"\n", x, y, attributes, html.EscapeString(s))
}

// Marker draws a circle for the first system, and a square for the others.
func (c *Canvas) Marker(system int, x, y, radius float64) {
	rounding := 0.
	if system == 0 {
		rounding = radius
	}
	fmt.Fprintf(&c.svg, `<rect class="dot%d" x="%.1f" y="%.1f" width="%.1f" height="%.1[4]f" rx="%.1f"/>`+"\n",
		system, x-radius, y-radius, 2*radius, rounding)
}

// Grid outlines a rectangle, which is a line if its width or height is 0.
func (c *Canvas) Grid(x, y, width, height float64) {
	fmt.Fprintf(&c.svg, `<path class="grid" fill="none" d="M%.1f %.1fh%.1fv%.1fH%.1[1]fz"/>`+"\n", x, y, width, height)
}

// Curve joins points in a system's colour.
func (c *Canvas) Curve(system int, attributes string, points []Point) {
	var pairs []string
	for _, p := range points {
		pairs = append(pairs, fmt.Sprintf("%.1f,%.1f", p.X, p.Y))
	}
	fmt.Fprintf(&c.svg, `<polyline class="line%d" fill="none" %s points="%s"/>`+"\n",
		system, attributes, strings.Join(pairs, " "))
}

// Finish returns the image.
func (c *Canvas) Finish() []byte {
	c.svg.WriteString("</svg>\n")
	return c.svg.Bytes()
}
