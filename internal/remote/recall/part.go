package recall

import (
	"strconv"

	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
)

// part is the unit in which an object is verified, cached and sent: as many whole intervals as fit
// into partBytes. Parts are small so that they stay in the CPU cache. The unit of a download is a
// span of about 8 parts.
type part struct {
	object      *format.Object
	segment     *format.Segment
	first, last int // intervals
	end         int // the last interval of the span
}

// partBytes is the size of a part, unless one interval is larger.
const partBytes = 1 << 20

// partOf returns the part with an interval. A span consists of the intervals that begin in the same
// upload part (bucket.PartSize) of the object.
func partOf(o *format.Object, s *format.Segment, interval int) part {
	first, end := interval, interval
	n := s.Intervals[interval].Position / bucket.PartSize
	for first > 0 && s.Intervals[first-1].Position/bucket.PartSize == n {
		first--
	}
	for end+1 < len(s.Intervals) && s.Intervals[end+1].Position/bucket.PartSize == n {
		end++
	}
	p := startPart(o, s, first, end)
	for p.last < interval {
		p = startPart(o, s, p.last+1, end)
	}
	return p
}

func startPart(o *format.Object, s *format.Segment, first, end int) part {
	p := part{o, s, first, first, end}
	for p.last < end && s.Intervals[p.last+1].End()-p.position() <= partBytes {
		p.last++
	}
	return p
}

// next returns the following part of the span; false at its end.
func (p part) next() (part, bool) {
	if p.last == p.end {
		return part{}, false
	}
	return startPart(p.object, p.segment, p.last+1, p.end), true
}

// nextSpan returns the first part of the object's next span; false at the object's end.
func (p part) nextSpan() (part, bool) {
	if p.end+1 == len(p.segment.Intervals) {
		return part{}, false
	}
	return partOf(p.object, p.segment, p.end+1), true
}

func (p part) position() int64 { return p.segment.Intervals[p.first].Position }

func (p part) length() int64 { return p.segment.Intervals[p.last].End() - p.position() }

// rest returns the number of bytes up to the end of the span.
func (p part) rest() int64 { return p.segment.Intervals[p.end].End() - p.position() }

// partKey identifies a part. The key of an object contains the topic's ID and a UUID, so no other
// topic or object ever has it.
type partKey struct {
	object   string
	position int64
}

func (p part) key() partKey { return partKey{p.object.Key, p.position()} }

// span returns the name of the download. It is the same for all parts of a span, so that none of
// them is downloaded twice at a time.
func (p part) span() string {
	return p.object.Key + "@" + strconv.FormatInt(p.position()/bucket.PartSize, 10)
}
