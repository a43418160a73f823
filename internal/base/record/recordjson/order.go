package recordjson

import (
	"cmp"
	"slices"
	"strconv"
)

// Origin is where a record was read. Each part is as the input has written it, and may be missing.
type Origin struct {
	topic, partition string
	offset           int64
}

// Origin returns where the record was read.
func (j *Input) Origin() Origin {
	offset, _ := strconv.ParseInt(string(j.Offset), 10, 64) // the field may hold anything
	return Origin{string(j.Topic), string(j.Partition.RawMessage), offset}
}

// OldestFirst returns the order in which to produce records that have the mark NewestFirst, as
// indexes into origins. That is the reverse order, so that each key ends at its latest value.
// Within a partition the offsets decide, because the lines may have been sorted or reversed since.
func OldestFirst(origins []Origin) []int {
	order := make([]int, len(origins))
	partitions := map[Origin][]int{} // the records of each partition, in the order to produce them
	partitionOf := func(i int) Origin { return Origin{topic: origins[i].topic, partition: origins[i].partition} }
	for at := range order {
		i := len(order) - 1 - at
		order[at] = i
		partitions[partitionOf(i)] = append(partitions[partitionOf(i)], i)
	}
	for _, records := range partitions {
		slices.SortStableFunc(records, func(a, b int) int { return cmp.Compare(origins[a].offset, origins[b].offset) })
	}
	for at, i := range order {
		records := partitions[partitionOf(i)]
		order[at] = records[0]
		partitions[partitionOf(i)] = records[1:]
	}
	return order
}
