package histogram

import (
	"math/bits"
	"time"
)

// Histogram counts durations in buckets of at most 1.6% width, in 16 KiB. It is not safe for
// concurrent use: each goroutine has its own, merged at the end. The zero value is empty.
type Histogram struct {
	counts [64 << subBits]uint32
	n      int64
	max    time.Duration
}

const subBits = 6

// Add counts a duration.
func (h *Histogram) Add(d time.Duration) {
	h.counts[bucket(uint64(max(d, 0)))]++
	h.n++
	h.max = max(h.max, d)
}

// Merge adds all durations of other.
func (h *Histogram) Merge(other *Histogram) {
	for i, c := range other.counts {
		h.counts[i] += c
	}
	h.n += other.n
	h.max = max(h.max, other.max)
}

// Count returns the number of durations.
func (h *Histogram) Count() int64 { return h.n }

// Max returns the longest duration.
func (h *Histogram) Max() time.Duration { return h.max }

// Quantile returns the upper bound of the bucket with the q-quantile. The maximum is exact.
func (h *Histogram) Quantile(q float64) time.Duration {
	if h.n == 0 {
		return 0
	}
	rank := int64(q*float64(h.n-1)) + 1
	for i, c := range h.counts {
		if rank -= int64(c); rank <= 0 {
			return min(time.Duration(upper(i)), h.max)
		}
	}
	return h.max
}

// bucket returns the exponent and the subBits bits after the leading one as one number. Small
// values are their own bucket.
func bucket(v uint64) int {
	if v < 1<<subBits {
		return int(v)
	}
	shift := bits.Len64(v) - subBits - 1
	return (shift+1)<<subBits + int(v>>shift) - 1<<subBits
}

func upper(b int) uint64 {
	if b < 1<<subBits {
		return uint64(b)
	}
	shift := b>>subBits - 1
	return (uint64(b&(1<<subBits-1)|1<<subBits)+1)<<shift - 1
}
