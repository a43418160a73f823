package erased

import (
	"cmp"
	"iter"
	"math"
	"slices"
	"sort"

	"chronik/internal/base/kafka"
)

// Range names the records from offset From up to End whose batches have a leader epoch.
type Range struct {
	From, End kafka.Offset
	Epoch     kafka.LeaderEpoch
	// OrEarlier includes all earlier epochs. It is for records that only a table still shows, which
	// does not know their epochs.
	OrEarlier bool
}

// AnyEpoch stands for an unknown epoch in a request; see List.AsOf.
const AnyEpoch kafka.LeaderEpoch = -1

// group is the first part of the order of ranges. The ranges of one group never overlap.
func (r Range) group() int64 {
	if r.OrEarlier {
		return 1<<32 + int64(r.Epoch)
	}
	return int64(r.Epoch)
}

func compare(a, b Range) int {
	return cmp.Or(cmp.Compare(a.group(), b.group()), cmp.Compare(a.From, b.From))
}

// List is an immutable set of ranges. The zero value is empty.
//
// The ranges are sorted by group and offset, and stored in chunks. A change copies only the chunks
// that it affects, so that the many images which a node holds share a long list.
type List struct{ chunks []*chunk }

// chunk has ranges of one group.
type chunk struct {
	epoch     kafka.LeaderEpoch
	orEarlier bool
	spans     [][2]kafka.Offset // From and End; never empty
}

const chunkRanges = 512

func (c *chunk) at(i int) Range { return Range{c.spans[i][0], c.spans[i][1], c.epoch, c.orEarlier} }

func (c *chunk) all(yield func(Range) bool) {
	for i := 0; i < len(c.spans) && yield(c.at(i)); i++ {
	}
}

// ListOf returns the list of some ranges, which may overlap and be in any order.
func ListOf(ranges ...Range) List {
	var b builder
	for _, r := range slices.SortedFunc(slices.Values(ranges), compare) {
		b.add(r)
	}
	return b.list()
}

// Empty reports whether the list has no range.
func (l List) Empty() bool { return len(l.chunks) == 0 }

// Len returns the number of ranges.
func (l List) Len() (n int) {
	for _, chunk := range l.chunks {
		n += len(chunk.spans)
	}
	return n
}

// Count returns the number of offsets, or math.MaxInt64 if there are more.
func (l List) Count() (n int64) {
	for r := range l.All() {
		n += min(int64(r.End-r.From), math.MaxInt64-n)
	}
	return n
}

// All yields the ranges by epoch, then by offset.
func (l List) All() iter.Seq[Range] {
	return func(yield func(Range) bool) {
		for _, chunk := range l.chunks {
			for r := range chunk.all {
				if !yield(r) {
					return
				}
			}
		}
	}
}

// Same reports, in constant time, whether two lists are one version. Equal copies are not.
func (l List) Same(other List) bool {
	return len(l.chunks) == len(other.chunks) && (l.Empty() || &l.chunks[0] == &other.chunks[0])
}

// Equal reports whether two lists have the same ranges.
func (l List) Equal(other List) bool { return l.Covers(other) && other.Covers(l) }

// Covers reports whether With(other) would add nothing.
func (l List) Covers(other List) bool {
	if l.Same(other) {
		return true
	}
	for r := range other.All() {
		own, ok := l.first(r.group(), r.From)
		if !ok || own.group() != r.group() || own.From > r.From || own.End < r.End {
			return false
		}
	}
	return true
}

// With returns the union of two lists.
func (l List) With(other List) List {
	if l.Empty() {
		return other
	}
	if l.Covers(other) {
		return l
	}
	added := slices.Collect(other.All())
	var b builder
	for i, chunk := range l.chunks {
		n := len(added)
		if i+1 < len(l.chunks) {
			n, _ = slices.BinarySearchFunc(added, l.chunks[i+1].at(0), compare)
		}
		if n == 0 && !b.joins(chunk.at(0)) {
			b.share(chunk)
			continue
		}
		merged := append(slices.Collect(chunk.all), added[:n]...)
		slices.SortFunc(merged, compare)
		for _, r := range merged {
			b.add(r)
		}
		added = added[n:]
	}
	return b.list()
}

// Clip returns the part of the list from an offset up to end.
func (l List) Clip(from, end kafka.Offset) List {
	var b builder
	for r := range l.Within(from, end) {
		b.add(r)
	}
	return b.list()
}

// AsOf returns the list in which each range with AnyEpoch stands for an epoch and all earlier ones.
// So it never takes a record that a later leader writes at the same offset.
func (l List) AsOf(epoch kafka.LeaderEpoch) List {
	ranges := slices.Collect(l.All())
	for i, r := range ranges {
		if r.Epoch == AnyEpoch {
			ranges[i].Epoch = epoch
			ranges[i].OrEarlier = true
		}
	}
	return ListOf(ranges...)
}

// Within yields the parts of the ranges that lie from an offset up to end, in the order of All.
func (l List) Within(from, end kafka.Offset) iter.Seq[Range] {
	return func(yield func(Range) bool) { l.visit(math.MinInt64, math.MaxInt64, from, end, yield) }
}

// Of is like Within, but yields only what applies to the batches of an epoch.
func (l List) Of(epoch kafka.LeaderEpoch, from, end kafka.Offset) iter.Seq[Range] {
	return func(yield func(Range) bool) { l.visitEpoch(epoch, from, end, yield) }
}

// Overlaps reports whether an offset from from up to end is listed, in any epoch.
func (l List) Overlaps(from, end kafka.Offset) bool {
	return !l.visit(math.MinInt64, math.MaxInt64, from, end, stop)
}

// Has reports whether the record at an offset, in a batch of that epoch, is listed.
func (l List) Has(epoch kafka.LeaderEpoch, offset kafka.Offset) bool {
	return !l.visitEpoch(epoch, offset, offset+1, stop)
}

func stop(Range) bool { return false }

func (l List) visitEpoch(epoch kafka.LeaderEpoch, from, end kafka.Offset, yield func(Range) bool) bool {
	exact, orEarlier := Range{Epoch: epoch}.group(), Range{Epoch: epoch, OrEarlier: true}.group()
	return l.visit(exact, exact, from, end, yield) && l.visit(orEarlier, math.MaxInt64, from, end, yield)
}

// visit passes the parts of the ranges of some groups to yield. It returns false if yield has.
func (l List) visit(group, lastGroup int64, from, end kafka.Offset, yield func(Range) bool) bool {
	for at := from; from < end; {
		r, ok := l.first(group, at)
		switch {
		case !ok || r.group() > lastGroup:
			return true
		case r.group() > group:
			group, at = r.group(), from
		case r.From >= end:
			group, at = group+1, from
		default:
			at = r.End
			r.From, r.End = max(r.From, from), min(r.End, end)
			if !yield(r) {
				return false
			}
		}
	}
	return true
}

// first returns the first range of a group that ends after an offset, or else the first of a later
// group.
func (l List) first(group int64, offset kafka.Offset) (Range, bool) {
	follows := func(r Range) bool { return r.group() > group || r.group() == group && r.End > offset }
	i := sort.Search(len(l.chunks), func(i int) bool { return follows(l.chunks[i].at(len(l.chunks[i].spans) - 1)) })
	if i == len(l.chunks) {
		return Range{}, false
	}
	chunk := l.chunks[i]
	return chunk.at(sort.Search(len(chunk.spans), func(j int) bool { return follows(chunk.at(j)) })), true
}

// builder makes a list from ranges in their order.
type builder struct {
	chunks []*chunk
	open   []Range // of one group, and in no chunk yet
}

// joins reports whether r overlaps or continues the last range.
func (b *builder) joins(r Range) bool {
	n := len(b.open)
	return n > 0 && b.open[n-1].group() == r.group() && b.open[n-1].End >= r.From
}

func (b *builder) add(r Range) {
	switch {
	case r.From >= r.End:
	case b.joins(r):
		last := &b.open[len(b.open)-1]
		last.End = max(last.End, r.End)
	default:
		if len(b.open) > 0 && b.open[0].group() != r.group() {
			b.flush()
		}
		b.open = append(b.open, r)
	}
}

// share adds a chunk of another list.
func (b *builder) share(c *chunk) {
	b.flush()
	b.chunks = append(b.chunks, c)
}

// flush makes chunks of equal size, so that one more range never splits off a tiny one.
func (b *builder) flush() {
	if n := len(b.open); n > 0 {
		parts := (n + chunkRanges - 1) / chunkRanges
		for ranges := range slices.Chunk(b.open, (n+parts-1)/parts) {
			c := &chunk{ranges[0].Epoch, ranges[0].OrEarlier, make([][2]kafka.Offset, len(ranges))}
			for i, r := range ranges {
				c.spans[i] = [2]kafka.Offset{r.From, r.End}
			}
			b.chunks = append(b.chunks, c)
		}
	}
	b.open = b.open[:0]
}

func (b *builder) list() List {
	b.flush()
	return List{slices.Clone(b.chunks)} // without spare capacity
}
