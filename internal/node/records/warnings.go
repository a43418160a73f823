package records

import (
	"context"
	"fmt"
	"slices"
	"time"

	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/node/records/export"
)

const (
	namedMax = 5 // the partitions that a warning names
	// The search for records out of order ends after probeMax, or about probeBytes.
	probeMax   = 2 * time.Second
	probeBytes = 16 << 20
)

// Warnings says why the pages of a range have fewer records than its bounds suggest. It leaves out
// the partitions that cannot be read, because the read itself reports them. It does not change g or
// r.
func (r *Reader) Warnings(ctx context.Context, g Range) []string {
	all, cut := r.heldBack(ctx, g)
	if p := r.alike().findDisorder(ctx, cut, g.Until); p != nil {
		all = append(all, fmt.Sprintf("%s/%d: the range ends at offset %d because of its end time, but older records follow it; "+
			"a search compares every record's timestamp", r.topic.Name, p.Partition, p.to))
	}
	return all
}

// WarningsBefore is like Warnings, for a range that Each is about to read.
func (r *Reader) WarningsBefore(ctx context.Context, g Range) []string {
	horizon, ok := r.timesOf(&g).Horizon()
	if g.Until = horizon; !ok {
		g.Until = NoTime
	}
	all, _ := r.heldBack(ctx, g)
	return all
}

// WarningsAfter says if Each has stopped at damaged records, or before records that are older than
// the end of its range.
func (r *Reader) WarningsAfter(ctx context.Context, g Range) (all []string) {
	for _, p := range r.damaged[:min(len(r.damaged), namedMax)] {
		all = append(all, export.StoppedAtDamage(r.topic.Name, p.Partition, int64(p.from)))
	}
	for _, p := range r.stopped {
		p.to = p.from
	}
	p := r.alike().findDisorder(ctx, r.stopped, g.Until)
	if p == nil {
		return all
	}
	return append(all, fmt.Sprintf("%s/%d: stopped at offset %d, a day past until, but older records follow it; "+
		"read_to_end=true finds them all", r.topic.Name, p.Partition, p.to))
}

// alike returns a new reader that sees the same records.
func (r *Reader) alike() *Reader {
	other := r.Reader(r.topic)
	other.Uncommitted = r.Uncommitted
	return other
}

// heldBack warns of open transactions in a range. It also returns the partitions in which the
// range's end time leaves out records.
func (r *Reader) heldBack(ctx context.Context, g Range) (all []string, cut []*part) {
	// List the end offsets before the last stable offsets. A stable offset below the end then means
	// an open transaction, not new records.
	parts := r.survey(ctx, g)
	known := slices.DeleteFunc(slices.Clone(parts), func(p *part) bool { return p.err != nil })
	r.alike().list(ctx, known, latest, func(p *part, o kafka.Offset) { p.end = min(p.end, o) })

	var held []string
	for i, p := range parts {
		if p.err != nil {
			continue
		}
		if max(p.from, p.end) < p.to {
			held = append(held, fmt.Sprintf("%s/%d from offset %d on", r.topic.Name, p.Partition, p.end))
		}
		if g.Until != NoTime && g.Spans[i].To == Open && p.to < p.end {
			cut = append(cut, p)
		}
	}
	if len(held) > 0 {
		all = append(all, "an open transaction holds back the records of "+human.List(held, namedMax)+"; to include them, read uncommitted records")
	}
	return all, cut
}

// survey resolves the spans of a range as if all transactions were committed. It returns nil if the
// topic cannot be read.
func (r *Reader) survey(ctx context.Context, g Range) []*part {
	whole := r.Reader(r.topic)
	whole.Uncommitted = true
	g.Spans = slices.Clone(g.Spans)
	g.All = false
	parts, _ := whole.resolve(ctx, &g, true)
	return parts
}

// findDisorder returns a partition in which a record older than until follows a newer one, as after
// the import of a file that has the newest row first. It reads only the records right after the
// range, and the last one.
func (r *Reader) findDisorder(ctx context.Context, cut []*part, until int64) *part {
	ctx, cancel := context.WithTimeout(ctx, probeMax)
	defer cancel()
	s := &scanner{Reader: r}
	for _, p := range cut {
		rest := &part{Span: &Span{Partition: p.Partition}, from: p.to, to: p.end}
		ended, older := false, false
		visit := func(v *record.View) bool {
			older = ended && v.Timestamp < until
			ended = ended || v.Timestamp >= until
			return !older
		}
		_, err := s.step(ctx, rest, min(max(probeBytes/len(cut), fetchMin), fetchMax), visit)
		if err == nil && !older {
			_ = s.backward(ctx, rest, func(v *record.View) bool { // a failed look only costs the warning
				visit(v)
				return false
			})
		}
		if older {
			return p
		}
	}
	return nil
}

// Outside says in which partitions a range starts at an offset that the log does not have.
func (r *Reader) Outside(ctx context.Context, g Range) (all []string) {
	if !slices.ContainsFunc(g.Spans, func(s Span) bool { return s.From >= 0 }) {
		return nil
	}
	var outside []string
	for i, p := range r.survey(ctx, g) {
		switch s := g.Spans[i]; {
		case p.err != nil || s.From < 0:
		case s.From < p.start:
			outside = append(outside, fmt.Sprintf("%s/%d starts at offset %d, because the earlier records were deleted", r.topic.Name, p.Partition, p.start))
		case s.From > p.end:
			outside = append(outside, fmt.Sprintf("%s/%d ends at offset %d, before the range starts", r.topic.Name, p.Partition, p.end))
		}
	}
	if outside == nil {
		return nil
	}
	return []string{human.List(outside, namedMax)}
}
