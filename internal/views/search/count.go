package search

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"
	"unicode/utf8"

	"chronik/internal/base/human"
	"chronik/internal/views/search/query"
)

// IntervalsMax is the number of intervals that all groups of a count may have together.
const IntervalsMax = 100_000

// Counts is the result of a count.
type Counts struct {
	Totals
	// Groups are the largest groups, the largest first. Without a field, all records are one group.
	Groups   []Group
	Distinct int64 // the number of all groups
	Hints    []string
	Time     time.Duration

	Undecodable int64 // the searched records that could not be decoded into fields
}

// Group counts the records that have one value in a field.
type Group struct {
	Value     []byte // nil for the records without the field
	Cut       bool   // Value is the first GroupValueMax bytes
	Count     int64
	Intervals []Interval // those with records, the oldest first
}

// Interval counts the records of a span of time.
type Interval struct {
	Start int64 // milliseconds since 1970; -1 for the records without a timestamp
	Count int64
}

// Count counts all matching records of one topic, by the values of a field unless groupBy is empty,
// and over time unless interval is 0. a.Limit is the number of groups to return. Apart from the
// errors of Search, it returns an *[IncompleteError] and [ErrIntervals].
func (s *Service) Count(ctx context.Context, a *Search, groupBy string, interval time.Duration) (*Counts, error) {
	q, err := query.Parse(a.Query, a.Decoders)
	if err != nil {
		return nil, err
	}
	ctx, leave, err := s.admit(ctx)
	if err != nil {
		return nil, err
	}
	defer leave()
	out := &Counts{}
	ask := Tally{GroupBy: groupBy, Interval: interval.Milliseconds()}
	for r := s.newRunning(a); ; r = r.again() {
		p := &pass{Tally: ask, memory: s.tableBytes}
		rows, err := p.run(ctx, r)
		if err != nil {
			return nil, err
		}
		if ask.From == nil {
			out.Totals = p.totals
			out.Hints = slices.Concat(q.HintsAfter(p.totals.Records > 0), r.heldHints(), p.totals.hints(groupBy))
			out.Undecodable = max(r.undecodable(), p.totals.Undecoded)
			if out.Undecodable > p.totals.Undecoded { // otherwise the hint about groups has the number
				out.Hints = append(out.Hints, undecodableHints(out.Undecodable)...)
			}
		}
		if err := out.keepLargest(rows, a.Limit, interval > 0); err != nil {
			return nil, err
		}
		if ask.From = p.Before; ask.From == nil {
			out.Time = s.o.Clock.Now().Sub(r.start)
			return out, nil
		}
	}
}

// again returns a search of the same records as r, within the same time limit.
func (r *running) again() *running {
	next := r.s.newRunning(&r.Search)
	next.start = r.start
	for i, p := range next.parts {
		p.left.To = r.parts[i].to
	}
	return next
}

func (t *Totals) hints(groupBy string) (hints []string) {
	if groupBy != "" && t.Records > 0 && t.Without == t.Records {
		hints = append(hints, fmt.Sprintf("no matching record has a value in %q; for an object, name one of its fields, as in order.customer", groupBy))
	}
	if t.Undecoded > 0 {
		hints = append(hints, fmt.Sprintf("the group (none) includes %s that could not be decoded into fields: %s",
			human.Count(t.Undecoded, "record"), undecodableCauses))
	}
	if t.Guessed {
		hints = append(hints, "the type of binary values is guessed")
	}
	return hints
}

// valueOf returns the value in the name of a row. A text that was cut stays valid UTF-8.
func valueOf(name string) (value []byte, cut bool) {
	value = []byte(name[1:])
	if len(value) <= GroupValueMax {
		return value, false
	}
	for n := GroupValueMax; n > GroupValueMax-utf8.UTFMax; n-- {
		if utf8.Valid(value[:n]) {
			return value[:n], true
		}
	}
	return value[:GroupValueMax], true
}

// keepLargest adds the groups of a pass. Groups of equal size stay in the order of their values.
func (c *Counts) keepLargest(rows []row, limit int, overTime bool) error {
	smallest := int64(0) // a group must be larger to be kept
	trim := func() {
		slices.SortStableFunc(c.Groups, func(a, b Group) int { return cmp.Compare(b.Count, a.Count) })
		if len(c.Groups) >= limit {
			c.Groups = c.Groups[:limit]
			smallest = c.Groups[limit-1].Count
		}
	}
	for same := range byName(rows) {
		c.Distinct++
		var g Group
		for _, r := range same {
			g.Count += r.count
			if overTime {
				g.Intervals = append(g.Intervals, Interval{r.slot(), r.count})
			}
		}
		if g.Count <= smallest {
			continue
		}
		if name := same[0].name(); name != "" {
			g.Value, g.Cut = valueOf(name)
		}
		if c.Groups = append(c.Groups, g); len(c.Groups) >= 2*limit {
			trim()
		}
	}
	trim()
	intervals := 0
	for _, g := range c.Groups {
		intervals += len(g.Intervals)
	}
	if intervals > IntervalsMax {
		return fmt.Errorf("%w (the limit is %d)", ErrIntervals, IntervalsMax)
	}
	return nil
}
