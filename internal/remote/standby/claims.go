package standby

import (
	"cmp"
	"math"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/remote/format"
)

// claims say up to which times partitions are published, in ascending order of the leader epochs.
// They do not depend on the order in which the packs were read, nor on which of them is the newest:
// all nodes have to decide alike, including a node that has just started, or that looks less often.
type claims map[kafka.TopicPartition][]claim

// claim sums up the packs of one leader for a partition.
type claim struct {
	epoch kafka.LeaderEpoch
	first int64 // the time of the first of these packs, in milliseconds since 1970
	until int64 // records committed before this time are published; 0 if it is not known
}

// claimsMax limits the leaders of a partition that count.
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

// until returns the time before which everything that was committed in a partition is published. A
// leader that does not know its successor yet cannot vouch for the time after the successor began.
func (c claims) until(id kafka.TopicPartition) int64 {
	until, next := int64(0), int64(math.MaxInt64)
	for _, x := range slices.Backward(c[id]) {
		until = max(until, min(x.until, next))
		next = min(next, x.first)
	}
	return until
}
