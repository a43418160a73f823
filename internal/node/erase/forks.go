package erase

import (
	"cmp"
	"context"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/views/search"
)

// A fork loses the records that it has from an erased topic, whether it was searched or not. If it
// was restored from a compacted topic, one of them may be the latest of its key there, although the
// source has a newer one. So the fork needs earlier records and tombstones of its own.

// sourcesFirst returns all topics, each after those from which it has taken records.
func sourcesFirst(img *metadata.Image) (all []*metadata.Topic) {
	seen := map[kafka.TopicID]bool{}
	var visit func(*metadata.Topic)
	visit = func(t *metadata.Topic) {
		if t == nil || seen[t.ID] {
			return
		}
		seen[t.ID] = true
		visit(img.TopicByID(t.ForkOf))
		for _, s := range t.Shares {
			visit(img.TopicByID(s.Topic))
		}
		all = append(all, t)
	}
	for t := range img.Topics() {
		visit(t)
	}
	return all
}

// findInherited adds the records that a compacted topic loses because its sources do.
func (f *finder) findInherited(ctx context.Context, t *topic) error {
	if len(t.Shares) == 0 {
		return nil
	}
	lost := f.img.WithInherited(f.offsetsBeside(t))
	offsets := map[int32][]kafka.Offset{}
	for i := range int32(len(t.parts)) {
		for r := range lost[t.TopicPartition(i)].All() {
			for offset := r.From; offset < r.End; offset++ {
				offsets[i] = append(offsets[i], offset)
			}
		}
	}
	if len(offsets) == 0 {
		return nil
	}
	all, err := f.readAt(ctx, t, &search.Selection{Keyed: keyed(t)}, offsets)
	if err = cmp.Or(err, incomplete(all)); err != nil {
		return err
	}
	f.topics[t.Name] = t
	names := map[position]bool{}
	for _, r := range f.Records {
		names[position{r.Partition, r.Offset}] = true
	}
	for _, selected := range all {
		p := &t.parts[selected.ID.Partition]
		p.end = max(p.end, selected.End)
		p.compacted = max(p.compacted, selected.Compacted)
		for _, m := range selected.Matches {
			if lost[selected.ID].Has(m.Epoch, m.Offset) {
				p.inherit(m, names[position{selected.ID.Partition, m.Offset}])
			}
		}
	}
	return nil
}

// inherit adds a record that the partition loses with its source.
func (p *partition) inherit(m search.Match, isNamed bool) {
	m.Sample = nil // the user may lack READ here
	if m.Deletes {
		delete(p.records, m.Offset) // it cannot stay, as a tombstone that only matches would
	}
	if isNamed {
		p.add(m, named)
	} else {
		p.add(m, inherited)
	}
}

// offsetsBeside returns what the other topics lose so far.
func (f *finder) offsetsBeside(t *topic) (all []metadata.ErasedPartition) {
	for _, other := range f.sorted() {
		for i := range other.parts {
			if p := &other.parts[i]; other != t && len(p.records) > 0 {
				id := other.TopicPartition(int32(i))
				all = append(all, metadata.ErasedPartition{Partition: id, Offsets: p.offsets().Pack()})
			}
		}
	}
	return all
}
