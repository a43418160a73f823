package history

import (
	"math"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/remote/format"
)

const noEnd = kafka.Offset(math.MaxInt64)

// Lineage says where the last leader epochs of one log begin (KIP-101). It says nothing about the
// records before its first entry, whose epoch may have begun earlier.
type Lineage = format.Epochs

// Since returns the part of a lineage that describes the record before an offset, and later ones.
func Since(l Lineage, offset kafka.Offset) Lineage {
	for len(l) > 1 && l[1].Offset < offset {
		l = l[1:]
	}
	return l
}

// OfObjects returns the lineage of consecutive segment objects.
func OfObjects(objects []format.Object) (l Lineage) {
	for i := range objects {
		for _, e := range objects[i].Epochs {
			if e.Epoch > lastEpoch(l) {
				l = append(l, e)
			}
		}
	}
	return l
}

func lastEpoch(l Lineage) kafka.LeaderEpoch { return l.EpochForOffset(noEnd) }

// EndOf returns the offset from which a log has later epochs than the given one.
func EndOf(l Lineage, epoch kafka.LeaderEpoch) kafka.Offset {
	if i := slices.IndexFunc(l, func(e kafka.EpochOffset) bool { return e.Epoch > epoch }); i >= 0 {
		return l[i].Offset
	}
	return noEnd
}

func indexOf(l Lineage, epoch kafka.LeaderEpoch) int {
	return slices.IndexFunc(l, func(e kafka.EpochOffset) bool { return e.Epoch == epoch })
}

// CommonEnd returns where two logs part: at the earlier end of the last epoch that both have. If
// the lineages do not reach back to such an epoch, it is the offset by which the logs have parted.
func CommonEnd(a, b Lineage) kafka.Offset {
	if len(a) == 0 || len(b) == 0 {
		return noEnd
	}
	shared := max(a[0].Epoch, b[0].Epoch) - 1
	for _, e := range a {
		if indexOf(b, e.Epoch) >= 0 {
			shared = e.Epoch
		}
	}
	return min(EndOf(a, shared), EndOf(b, shared))
}

// deepen returns l with the earlier epochs of another log, if that has the first epoch of l. Two
// logs with the same epoch agree before it.
func deepen(l, other Lineage) Lineage {
	if len(l) == 0 {
		return l
	}
	i := indexOf(other, l[0].Epoch)
	if i < 0 || other[0].Offset >= l[0].Offset {
		return l
	}
	first := kafka.EpochOffset{Epoch: l[0].Epoch, Offset: min(l[0].Offset, other[i].Offset)}
	return slices.Concat(other[:i].EpochsIn(0, first.Offset), Lineage{first}, l[1:])
}
