package stretch

import (
	"cmp"
	"math"
	"slices"
	"sort"

	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/node/records/export"
)

const (
	// spanBytes is the size at which a span ends. A question reads the spans again whose bounds
	// overlap its range.
	spanBytes = 16 << 20
	spansMax  = 1 << 15 // of all partitions: 1.5 MiB, for 512 GiB of batches
)

// bounds are the lowest and the highest of some timestamps.
type bounds struct{ lowest, highest int64 }

var (
	noRecords = bounds{math.MaxInt64, math.MinInt64}
	anyTime   = bounds{math.MinInt64, math.MaxInt64}
)

func (b bounds) with(other bounds) bounds {
	return bounds{min(b.lowest, other.lowest), max(b.highest, other.highest)}
}

func (b bounds) overlap(t export.Times) bool {
	return b.highest >= t.Since && t.Has(max(b.lowest, t.Since))
}

// span describes the records with offsets in [from, to). Compaction and retention only remove
// records, so its bounds stay valid.
type span struct {
	from, to kafka.Offset
	bounds
	bytes int
	last  int64 // the lowest timestamp of its last batch with records; 0 without one
}

// history identifies a partition's committed records. Other records can get their offsets only
// under another leader, or after a truncation, as on a standby.
type history struct {
	id         kafka.TopicPartition
	epoch      kafka.LeaderEpoch
	generation uint64
}

// cache has the spans that have been read. Those of past histories stay until it is full.
type cache struct {
	mu struct {
		contain.Mutex
		spans map[history][]span // sorted, without overlaps
		count int
	}
}

// at returns the span that has an offset. If there is none, s.to is the end of the gap.
func (c *cache) at(h history, offset kafka.Offset) (s span, known bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	spans := c.mu.spans[h]
	switch i := firstAfter(spans, offset); {
	case i == len(spans):
		return span{to: math.MaxInt64}, false
	case spans[i].from > offset:
		return span{to: spans[i].from}, false
	default:
		return spans[i], true
	}
}

// firstAfter returns the index of the first span that ends after an offset.
func firstAfter(spans []span, offset kafka.Offset) int {
	return sort.Search(len(spans), func(i int) bool { return spans[i].to > offset })
}

func (c *cache) add(h history, s span) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.spans == nil || c.mu.count == spansMax {
		c.mu.spans, c.mu.count = map[history][]span{}, 0
	}
	spans := c.mu.spans[h]
	switch i := firstAfter(spans, s.from); {
	case i < len(spans) && spans[i].from < s.to: // another question has read these offsets meanwhile
	case i > 0 && spans[i-1].to == s.from && spans[i-1].bytes < spanBytes:
		last := &spans[i-1]
		*last = span{last.from, s.to, last.with(s.bounds), last.bytes + s.bytes, cmp.Or(s.last, last.last)}
	default:
		c.mu.spans[h] = slices.Insert(spans, i, s)
		c.mu.count++
	}
}
