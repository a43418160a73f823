package history

import (
	"slices"
	"sort"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// Ranges is a set of offsets: ascending ranges that do not touch. No method changes its receiver.
type Ranges []metadata.OffsetRange

// With returns the set with the offsets in [start, end).
func (r Ranges) With(start, end kafka.Offset) Ranges {
	if start >= end {
		return r
	}
	first := sort.Search(len(r), func(i int) bool { return r[i].End >= start })
	after := sort.Search(len(r), func(i int) bool { return r[i].Start > end })
	if first < after {
		start = min(start, r[first].Start)
		end = max(end, r[after-1].End)
	}
	return slices.Concat(r[:first], Ranges{{Start: start, End: end}}, r[after:])
}

// Within returns the part of the set in [start, end).
func (r Ranges) Within(start, end kafka.Offset) (part Ranges) {
	for _, x := range r {
		if x := (metadata.OffsetRange{Start: max(x.Start, start), End: min(x.End, end)}); x.Start < x.End {
			part = append(part, x)
		}
	}
	return part
}

// Without returns the offsets that other lacks.
func (r Ranges) Without(other Ranges) (rest Ranges) {
	var at kafka.Offset
	for _, x := range other {
		rest = append(rest, r.Within(at, x.Start)...)
		at = x.End
	}
	return append(rest, r.Within(at, noEnd)...)
}

// Reach returns the first offset from at on that the set lacks.
func (r Ranges) Reach(at kafka.Offset) kafka.Offset {
	for _, x := range r {
		if x.Start <= at && at < x.End {
			return x.End
		}
	}
	return at
}

// Next returns the first offset of the set from at on; the largest offset if there is none.
func (r Ranges) Next(at kafka.Offset) kafka.Offset {
	if i := slices.IndexFunc(r, func(x metadata.OffsetRange) bool { return x.End > at }); i >= 0 {
		return max(at, r[i].Start)
	}
	return noEnd
}

func (r Ranges) union(other Ranges) Ranges {
	for _, x := range other {
		r = r.With(x.Start, x.End)
	}
	return r
}
