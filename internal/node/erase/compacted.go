package erase

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/erasure"
	"chronik/internal/views/search"
)

// In a compacted topic, a key's latest record is its state. Suppose that order 7 has the values
// "placed" and "shipped to Ada", and only the second one matches. Without it, the order would seem
// to be placed again, so the plan also takes the key's earlier records. And consumers that have
// read the second value would keep it, so the key gets a tombstone.

// requestBytes is about the size of the keys in one request to a leader.
const requestBytes = 1 << 20

func (f *finder) findHistories(ctx context.Context) error {
	for _, meta := range sourcesFirst(f.img) {
		if f.topics[meta.Name] == nil && len(meta.Shares) == 0 {
			continue
		}
		if t := f.topicOf(meta); t.compacted {
			if err := f.settle(ctx, t); err != nil {
				return err
			}
		}
	}
	return nil
}

// settle completes the plan for a compacted topic.
func (f *finder) settle(ctx context.Context, t *topic) error {
	if err := f.findInherited(ctx, t); err != nil {
		return err
	}
	others, err := f.readHistories(ctx, t)
	if err != nil {
		return err
	}
	for i := range t.parts {
		p := &t.parts[i]
		if len(p.missing) > 0 && len(p.records) > 0 { // the latest record of a key may be among them
			id := t.TopicPartition(int32(i))
			return incomplete([]search.Selected{{Topic: t.Name, ID: id, Missing: p.missing}})
		}
		p.settleKeys(others[int32(i)])
	}
	return nil
}

// readHistories returns the records of the keys of which only some records have been found.
func (f *finder) readHistories(ctx context.Context, t *topic) (map[int32][]search.Match, error) {
	keys := map[string]bool{}
	ends := map[int32]kafka.Offset{}
	for i := range t.parts {
		for _, r := range t.parts[i].records {
			if r.hasState() && (!r.ByKey || r.cause != matched) {
				keys[string(r.Key)] = true
				ends[int32(i)] = t.parts[i].end
			}
		}
	}
	histories := map[int32][]search.Match{}
	sorted := lists.Map(slices.Sorted(maps.Keys(keys)), func(key string) []byte { return append([]byte{}, key...) })
	for _, some := range inRequests(sorted, func(key []byte) int { return len(key) }) {
		a := f.search(t)
		a.Limit = math.MaxInt // the later records of a key stay, so only their memory is limited
		all, err := f.s.o.Search.SelectHistories(ctx, a, some, ends)
		if err = cmp.Or(err, incomplete(all)); err != nil {
			return nil, err
		}
		for _, p := range all {
			part := &t.parts[p.ID.Partition]
			part.compacted = max(part.compacted, p.Compacted)
			histories[p.ID.Partition] = append(histories[p.ID.Partition], p.Matches...)
		}
	}
	return histories, nil
}

// inRequests splits a list into parts of about requestBytes.
func inRequests[T any](all []T, size func(T) int) (parts [][]T) {
	const overhead = 32
	for len(all) > 0 {
		n := 0
		for bytes := 0; n < len(all) && bytes < requestBytes; n++ {
			bytes += size(all[n]) + overhead
		}
		parts = append(parts, all[:n])
		all = all[n:]
	}
	return parts
}

// hasState reports whether a record is, or was, the state of a key in the log.
func (r *found) hasState() bool { return r.Key != nil && !r.Aborted && r.cause != onlyInTable }

// settleKeys adds the earlier records and the tombstones of the keys that have been found. others
// has those records of these keys that the partition may lack.
func (p *partition) settleKeys(others []search.Match) {
	last := map[string]found{} // the last record of each key that is erased
	for _, r := range p.records {
		if before, known := last[string(r.Key)]; r.hasState() && (!known || r.Offset > before.Offset) {
			last[string(r.Key)] = r
		}
	}
	replaced := map[string]bool{}
	for _, m := range others {
		r, erased := last[string(m.Key)]
		switch {
		case !erased:
		case m.Offset < r.Offset:
			m.Sample = nil // it is not decoded
			p.add(m, earlier)
		case m.Offset > r.Offset && !m.Aborted:
			replaced[string(m.Key)] = true
		}
	}
	for _, key := range slices.Sorted(maps.Keys(last)) {
		switch r := last[key]; {
		case replaced[key]:
		case r.Deletes && r.cause == named: // the user wants the key itself gone
			p.endsKey = true
		case r.Deletes && !r.Annotated: // a new tombstone would be the same
			delete(p.records, r.Offset)
			p.kept++
		default:
			p.tombstones = append(p.tombstones, tombstone{Key: r.Key, Schema: r.KeySchema, after: r.Offset})
		}
	}
}

// noteCompacted tells the other replicas of a topic, and a standby, how far they have to compact.
func (t *topic) noteCompacted(state map[string]string) {
	for i, p := range t.parts {
		if t.compacted && p.compacted > 0 && (t.searched || p.endsKey) {
			c := erasure.Compacted{Partition: t.TopicPartition(int32(i)), Below: p.compacted, First: p.endsKey}
			c.AddTo(state)
		}
	}
}
