package log

import (
	"sort"

	"chronik/internal/base/kafka"
)

// A segment from before a compaction is valid in itself, but may have values whose tombstones are
// gone by now. The list of segments shows its age.
//
// Suppose that compaction has merged the segments 0 and 20 into one that ends at offset 45, and
// that a backup of the two is put back. Copying only the missing offsets from another replica would
// bring deleted keys back. But the list has one segment from 0 to 45, and compaction never splits a
// segment. So both count as damaged, and are copied too.
//
// If segment 0 comes back alone, it looks like the listed one without its end. It counts as that
// only if it ends inside a batch. If the list is lost or just as old, the index of the newer
// segment still describes more than the copy has.

// covering returns the entry whose offsets include the given one.
func (list *segmentList) covering(offset kafka.Offset) (listed, bool) {
	i := sort.Search(len(list.segments), func(i int) bool { return list.segments[i].reach > offset })
	if i == len(list.segments) || list.segments[i].base > offset {
		return listed{}, false
	}
	return list.segments[i], true
}

// precedesHole reports whether the list expects a segment between the one at base and the offset
// next, where the files have none.
func (list *segmentList) precedesHole(base, next kafka.Offset) bool {
	i := sort.Search(len(list.segments), func(i int) bool { return list.segments[i].base > base })
	if i == len(list.segments) {
		return list.below < next
	}
	return list.segments[i].base < next
}

// replacedBy returns the entry of the segment that has replaced s, if there is one. gap has the
// offsets between the last batch of s and the next segment. torn says that s ends inside a batch,
// and short that it is torn or that its index describes more.
func (v *survey) replacedBy(s *segment, gap offsets, short, torn bool) (listed, bool) {
	e, covered := v.list.covering(s.base)
	switch {
	case !v.l.mu.cleaner.gaps || s.size == 0:
		return e, false
	case covered && (e.base < s.base || gap.to < e.reach):
		return e, true
	case covered && gap.from < e.reach: // the size proves nothing: compaction can enlarge a segment
		return e, e.size < 0 || !torn
	}
	return listed{reach: gap.from + 1}, short && !torn
}

// distrustReplaced marks a replaced segment as damaged. The list keeps the evidence until the
// segment is repaired.
func (l *Log) distrustReplaced(s *segment, by listed) error {
	s.replacedBy = &listed{base: s.base, reach: by.reach, size: -1}
	s.index, s.short = indexState{}, false // an index that was fitted to the copy would vouch for it
	return l.distrust(s, SegmentName(s.base)+" is an old copy, from before a compaction")
}
