package survivors

import (
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/coord/coordinator"
	"chronik/internal/remote/restore"
)

// backupOffsets returns the offsets in the bucket of the groups whose partition of
// __consumer_offsets may lack them. A replica that is not behind has reached the end that the
// coordinator reported together with the offsets.
func backupOffsets(remains *restore.Remains, partitions []Partition) (offsets []GroupOffset) {
	kept := map[int32]bool{}
	for _, p := range partitions {
		if p.Topic == kafka.OffsetsTopic {
			kept[p.Partition] = !p.Damaged && slices.Contains([]Replica{InSync, Unsynced}, p.Replica)
		}
	}
	for group, saved := range remains.Groups() {
		if len(kept) > 0 && kept[coordinator.PartitionFor(group, len(kept))] {
			continue
		}
		for _, o := range saved {
			offsets = append(offsets, GroupOffset{Group: group, Topic: o.Topic, Partition: o.Partition, Offset: o.Offset})
		}
	}
	return offsets
}
