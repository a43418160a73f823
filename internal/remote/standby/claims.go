package standby

import (
	"cmp"
	"math"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/remote/format"
)

// claims tracks, for each partition and leader epoch in ascending order, the time up to which the
// partition is published. The result does not depend on the order in which packs are read: all
// nodes must reach the same decisions, including one that has just started or polls less often.
type claims map[kafka.TopicPartition][]claim

// claim describes the period in which one leader has published a partition, as far as its packs
// show.
type claim struct {
	epoch kafka.LeaderEpoch
	first int64 // the time of the first of these packs, in milliseconds since 1970
	until int64 // records committed before this time are published; 0 if it is not known
}

// claimsMax is the number of most recent leader epochs that are tracked for a partition.
const claimsMax = 16

func (c claims) add(p *format.Pack) {
	for _, e := range p.Ends {
		list := c[e.Partition]
		i, found := slices.BinarySearchFunc(list, e.LeaderEpoch, func(x claim, epoch kafka.LeaderEpoch) int { return cmp.Compare(x.epoch, epoch) })
		if !found {
			list = slices.Insert(list, i, claim{epoch: e.LeaderEpoch, first: p.Written})
		}
		x := &list[i]
		x.first = min(x.first, p.Written)
		if e.End >= e.HighWatermark {
			x.until = max(x.until, p.Written-clocksMax.Milliseconds())
		}
		if len(list) > claimsMax {
			list = slices.Delete(list, 0, 1)
		}
		c[e.Partition] = list
	}
}

// until returns the time before which all of a partition's commits are published. A leader's packs
// count only up to its successor's first pack, because it may not have known that it was replaced.
func (c claims) until(id kafka.TopicPartition) int64 {
	until, next := int64(0), int64(math.MaxInt64)
	for _, x := range slices.Backward(c[id]) {
		until = max(until, min(x.until, next))
		next = min(next, x.first)
	}
	return until
}
