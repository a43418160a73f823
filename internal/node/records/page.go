package records

import (
	"cmp"
	"container/heap"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/wall"
	"chronik/internal/node/http/api"
)

// scannersMax is the number of partitions that a page reads at the same time.
const scannersMax = 8

// Limits bound the number of records and bytes in a page. The deadline of the context is a third
// limit.
type Limits struct {
	Records int
	Bytes   int // a page has at least one record, whatever its size
}

// Page reads the next records of a range, and removes them from it. Records of different partitions
// are in the order of their timestamps; those of one partition always keep the order of their
// offsets. Page fails only if no partition can be read.
func (r *Reader) Page(ctx context.Context, g *Range, limits Limits) (*api.RecordsView, error) {
	atTop, began := g.Newest && g.open(), wall.Now(r.o.Clock)
	parts, err := r.resolve(ctx, g, true)
	if err != nil {
		return nil, err
	}
	view := &api.RecordsView{Records: []api.Record{}, Partitions: make([]api.PartitionRead, len(parts))}
	for i, p := range parts {
		view.Partitions[i] = api.PartitionRead{Partition: p.Partition, From: p.from, To: p.to}
	}
	if atTop {
		view.Newer = after(parts, g.All, began).Cursor(r.topic.ID)
	}
	best := &selection{limits: limits}
	r.collect(ctx, parts, g.Newest, best)
	slices.SortFunc(best.kept, func(a, b *candidate) int { return a.compare(b.rank) })
	for _, c := range best.kept {
		view.Records = append(view.Records, c.record)
	}
	view.Limit = best.limit
	failed := 0
	for i, p := range parts {
		if fatal(p.err) {
			return nil, p.err
		}
		if p.err != nil && ctx.Err() != nil && p.from >= 0 {
			if view.Limit = "time"; errors.Is(p.err, ctx.Err()) {
				p.err = nil
			}
		}
		if p.settle(&view.Partitions[i], g.Newest, best.left); p.err != nil {
			failed++
		}
		view.More = view.More || p.err != nil || p.from < p.to
	}
	if failed == len(parts) && len(view.Records) == 0 {
		return nil, unreadable(view.Gaps(), parts[0].err)
	}
	if view.More || !g.Newest {
		view.Next = g.Cursor(r.topic.ID)
	}
	return view, nil
}

// unreadable returns the error of a page for which no partition could be read. It wraps first, the
// error of the first gap, and names the other causes, so that one partition is not blamed for all.
func unreadable(gaps []api.Gap, first error) error {
	err := fmt.Errorf("%s: %w", gaps[0].Names(), first)
	if len(gaps) == 1 && len(gaps[0].Partitions) == 1 {
		return err
	}
	for _, gap := range gaps[1:min(len(gaps), namedMax)] {
		err = fmt.Errorf("%w; %s: %s", err, gap.Names(), gap.Why)
	}
	return fmt.Errorf("no partition can be read: %w", err)
}

// after returns the range of the records that will be appended after the current end offsets of
// parts, which were asked for at a time.
func after(parts []*part, all bool, asked time.Time) *Range {
	g := &Range{All: all, Since: NoTime, Until: NoTime}
	for _, p := range parts {
		span := Span{p.Partition, p.end, Open}
		if p.end < 0 {
			span.From = AtEnd
			g.Since = asked.UnixMilli()
		}
		g.Spans = append(g.Spans, span)
	}
	return g
}

// collect offers the records of each partition to best, which keeps those of the page. The scan of
// a partition ends at the first record that best refuses.
func (r *Reader) collect(ctx context.Context, parts []*part, newest bool, best *selection) {
	var taken atomic.Int64
	var scanners contain.Group
	for range min(scannersMax, len(parts)) {
		scanners.Go(func() {
			s := &scanner{Reader: r}
			scan, sign := s.forward, int64(1)
			if newest {
				scan, sign = s.backward, -1
			}
			for i := taken.Add(1) - 1; i < int64(len(parts)); i = taken.Add(1) - 1 {
				p := parts[i]
				if p.err != nil {
					continue
				}
				at := rank{time: math.MinInt64, partition: p.Partition}
				p.err = r.copying(ctx, func(mayCopy visitor) error {
					return scan(ctx, p, func(v *record.View) bool {
						at.time, at.offset = max(at.time, sign*v.Timestamp), sign*int64(v.Offset)
						if !best.wants(at) || !mayCopy(v) {
							return false
						}
						described, size, ok := r.describe(ctx, p.Partition, v)
						if ok {
							described.TransactionState = s.state
							best.add(&candidate{rank: at, record: described, size: size})
						}
						return ok
					})
				})
			}
		})
	}
	scanners.Wait()
}

// settle sets where the next page continues in the partition. A scan may read more records than the
// page takes; left has the first such offset of each partition, which the next page reads again.
// settle also fills in read, the partition's summary in the response.
func (p *part) settle(read *api.PartitionRead, newest bool, left map[int32]kafka.Offset) {
	read.Start, read.End, read.Deleted = p.start, p.end, p.deleted
	if p.err != nil {
		read.Error = p.err.Error()
	}
	if p.from < 0 {
		return
	}
	first, isLeft := left[p.Partition]
	if newest {
		if isLeft {
			p.to = first + 1
		}
		read.From, p.To = p.to, p.to
		return
	}
	if isLeft {
		p.from = first
	}
	read.To, p.From = p.from, p.from
}

// rank is the position of a record in a page; the lowest comes first.
//
// A page must merge partitions by timestamp but keep each in offset order, and timestamps can go
// backwards. So time is the highest timestamp seen so far in the partition: records with the
// timestamps 10, 30 and 20 rank as 10, 30 and 30. Ranks thus rise along each partition, and keeping
// the lowest ones gives the same page as a merge, without holding a batch of every partition in
// memory. In a backward scan, time and offset are negated.
type rank struct {
	time      int64
	partition int32
	offset    int64
}

func (a rank) compare(b rank) int {
	return cmp.Or(cmp.Compare(a.time, b.time), cmp.Compare(a.partition, b.partition), cmp.Compare(a.offset, b.offset))
}

type candidate struct {
	rank
	record api.Record
	size   int
}

// selection keeps the records that come first in page order (see rank), as many as fit into a page.
type selection struct {
	limits Limits

	mu    sync.Mutex
	kept  candidates
	bytes int
	bar   *rank                  // the first position that did not fit in the page; later ones are dropped too
	left  map[int32]kafka.Offset // the offset of each partition's first record that did not fit
	limit string
}

func (s *selection) wants(r rank) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.bar == nil || r.compare(*s.bar) < 0
}

func (s *selection) add(c *candidate) {
	s.mu.Lock()
	defer s.mu.Unlock()
	// Another partition's scan may have filled the page since the caller's call of wants.
	if s.bar != nil && c.compare(*s.bar) > 0 {
		if _, earlier := s.left[c.partition]; !earlier {
			s.left[c.partition] = c.record.Offset
		}
		return
	}
	heap.Push(&s.kept, c)
	for s.bytes += c.size; len(s.kept) > s.limits.Records || len(s.kept) > 1 && s.bytes > s.limits.Bytes; {
		if s.limit = "bytes"; len(s.kept) > s.limits.Records {
			s.limit = "count"
		}
		dropped := heap.Pop(&s.kept).(*candidate)
		if s.left == nil {
			s.left = map[int32]kafka.Offset{}
		}
		s.bytes, s.bar, s.left[dropped.partition] = s.bytes-dropped.size, new(dropped.rank), dropped.record.Offset
	}
}

// candidates is a heap of the records for a page. The one that would come last in the page is on
// top.
type candidates []*candidate

func (h candidates) Len() int           { return len(h) }
func (h candidates) Less(i, j int) bool { return h[i].compare(h[j].rank) > 0 }
func (h candidates) Swap(i, j int)      { h[i], h[j] = h[j], h[i] }
func (h *candidates) Push(c any)        { *h = append(*h, c.(*candidate)) }

func (h *candidates) Pop() any {
	last := len(*h) - 1
	c := (*h)[last]
	(*h)[last], *h = nil, (*h)[:last]
	return c
}
