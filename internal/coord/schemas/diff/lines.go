package diff

import (
	"fmt"
	"slices"
	"strings"

	"github.com/pmezard/go-difflib/difflib"
)

const (
	contextLines = 3
	// pairsMax limits the pairs of lines that difflib compares, whose time grows at least with the
	// product of the lengths.
	pairsMax = 100_000
)

// line is a line of a difference. mark is ' ', '-' or '+'.
type line struct {
	mark byte
	text string
}

// compare returns all lines of two texts with their marks, in O(n log n) time.
//
// Lines that occur once in each text, such as the names of fields, cut the texts into short gaps.
// difflib compares the gaps until pairsMax is used up. The remaining gaps appear as replaced,
// except for their equal first and last lines: the difference is longer then, but still correct.
func compare(a, b []string) (lines []line) {
	add := func(mark byte, texts []string) {
		for _, text := range texts {
			lines = append(lines, line{mark, text})
		}
	}
	pairs, from := pairsMax, [2]int{}
	for _, to := range append(anchors(a, b), [2]int{len(a), len(b)}) {
		x, y := a[from[0]:to[0]], b[from[1]:to[1]] // they begin with the previous anchor
		from = to
		for len(x) > 0 && len(y) > 0 && x[0] == y[0] {
			add(' ', x[:1])
			x, y = x[1:], y[1:]
		}
		end := 0
		for end < min(len(x), len(y)) && x[len(x)-1-end] == y[len(y)-1-end] {
			end++
		}
		edits := []difflib.OpCode{{Tag: 'r', I2: len(x) - end, J2: len(y) - end}}
		if cost := (len(x) - end) * (len(y) - end); cost > 0 && cost <= pairs {
			pairs -= cost
			edits = difflib.NewMatcher(x[:len(x)-end], y[:len(y)-end]).GetOpCodes()
		}
		for _, e := range edits {
			if e.Tag == 'e' {
				add(' ', x[e.I1:e.I2])
			} else {
				add('-', x[e.I1:e.I2])
				add('+', y[e.J1:e.J2])
			}
		}
		add(' ', x[len(x)-end:])
	}
	return lines
}

// anchors returns the indexes in a and b of a longest common sequence of the lines that occur once
// in each.
func anchors(a, b []string) [][2]int {
	type occurrences struct{ inA, inB, indexB int }
	found := map[string]occurrences{}
	for _, text := range a {
		found[text] = occurrences{inA: found[text].inA + 1}
	}
	for j, text := range b {
		found[text] = occurrences{found[text].inA, found[text].inB + 1, j}
	}
	type anchor struct {
		at       [2]int
		previous *anchor
	}
	var ends []*anchor // ends[k] is the earliest end in b of a sequence of k+1 lines
	for i, text := range a {
		if o := found[text]; o.inA == 1 && o.inB == 1 {
			next := &anchor{at: [2]int{i, o.indexB}}
			k, _ := slices.BinarySearchFunc(ends, o.indexB, func(e *anchor, j int) int { return e.at[1] - j })
			if k > 0 {
				next.previous = ends[k-1]
			}
			ends = slices.Replace(ends, k, min(k+1, len(ends)), next)
		}
	}
	all := make([][2]int, len(ends))
	for k := len(ends) - 1; k >= 0; k-- {
		if all[k] = ends[k].at; k > 0 {
			ends[k-1] = ends[k].previous
		}
	}
	return all
}

// hunks returns the changed lines with their context, in the unified format.
func hunks(lines []line) string {
	shown := make([]bool, len(lines)+1)
	for i, l := range lines {
		for j := max(0, i-contextLines); l.mark != ' ' && j < min(len(lines), i+contextLines+1); j++ {
			shown[j] = true
		}
	}
	var out, hunk strings.Builder
	var start, at [2]int // lines of each text before the hunk, and before the current line
	for i, l := range lines {
		if !shown[i] {
			at[0], at[1] = at[0]+1, at[1]+1
			start = at
			continue
		}
		hunk.WriteByte(l.mark)
		hunk.WriteString(l.text)
		if l.mark != '+' {
			at[0]++
		}
		if l.mark != '-' {
			at[1]++
		}
		if !shown[i+1] {
			fmt.Fprintf(&out, "@@ -%s +%s @@\n%s", span(start[0], at[0]), span(start[1], at[1]), &hunk)
			hunk.Reset()
		}
	}
	return out.String()
}

// span names the lines from one index up to another in the head of a hunk.
func span(from, to int) string {
	if to == from+1 {
		return fmt.Sprint(to)
	}
	return fmt.Sprintf("%d,%d", min(from+1, to), to-from)
}
