// Package plot draws the SVG images of the benchmarks, so that all have the same colours and marks.
// The caller lays out its axes; all positions are pixels from the top left corner.
package plot
