package recall

import (
	"chronik/internal/base/erased"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/format"
)

// DropErased drops the cached parts that may have records of a pending erasure, or deleted ones,
// which its search could not read. Call it until the erasure is complete: a fetch can download the
// records again as long as their object exists.
func (r *Reader) DropErased(img *metadata.Image, e *metadata.Erasure) {
	offsets := map[kafka.TopicPartition]erased.List{}
	for _, p := range e.Partitions {
		l := p.Offsets.List()
		offsets[p.Partition] = offsets[p.Partition].With(l)
		if topic := img.TopicOrRestorable(p.Partition.Topic); topic != nil {
			for _, s := range topic.Shares { // a fork reads the objects of its sources
				source := kafka.TopicPartition{Topic: s.Topic, Partition: p.Partition.Partition}
				offsets[source] = offsets[source].With(l)
			}
		}
	}
	for _, p := range r.cache.parts.values() {
		name, _ := format.ParseKey(p.key.object)
		id, start := name.Partition, name.Start
		if len(p.places) > 0 {
			start = p.places[0].offset
		}
		deleted := img.TopicByID(id.Topic) == nil || start < img.TierOf(id).Start
		// A newer part is in use, by a fork, and would only be downloaded again.
		if offsets[id].Overlaps(start, p.end) || deleted && !p.since.After(e.Time) {
			r.cache.drop(p)
		}
	}
}
