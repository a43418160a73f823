package reclaim

import (
	"cmp"
	"maps"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/storage/log"
)

// Forecast is what a new log start does for the disk.
type Forecast struct {
	Freed int64 `json:"freed"`
	Stuck int64 `json:"stuck,omitempty"` // stays in use, because there is no room for the rewrite
	Late  bool  `json:"late,omitempty"`  // even a short disk does not hurry with the rewrite
}

// Foresee returns what new starts would free. It leaves out the logs that it cannot read.
// Like freeHeads, it deletes whole segments, and then rewrites the others, the smallest first.
func (rl *Relief) Foresee(
	starts map[kafka.TopicPartition]kafka.Offset, find func(kafka.TopicPartition) Partition,
) map[kafka.TopicPartition]Forecast {
	splits, room := map[kafka.TopicPartition]log.Split{}, rl.space.RewriteRoom()
	for id, start := range starts {
		p := find(id)
		if p == nil {
			continue
		}
		l, err := p.Open()
		if err != nil {
			continue
		}
		if split, err := l.SplitAt(max(start, l.LogStart())); err == nil {
			splits[id] = split
			room += split.Whole
		}
	}
	smaller := func(a, b kafka.TopicPartition) int {
		return cmp.Or(cmp.Compare(splits[a].Kept, splits[b].Kept), a.Compare(b))
	}
	forecasts := map[kafka.TopicPartition]Forecast{}
	for _, id := range slices.SortedFunc(maps.Keys(splits), smaller) {
		split := splits[id]
		switch {
		case split.Kept > max(room, 0):
			forecasts[id] = Forecast{Freed: split.Whole, Stuck: split.Deleted}
		case worthRewriting(split):
			forecasts[id] = Forecast{Freed: split.Whole + split.Deleted}
			room += split.Deleted
		default:
			forecasts[id] = Forecast{Freed: split.Whole + split.Deleted, Late: split.Deleted >= rewriteBytesMin}
		}
	}
	return forecasts
}
