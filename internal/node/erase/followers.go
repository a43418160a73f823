package erase

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/views/search"
)

// Replicas compact at their own times. Suppose that only the leader has compacted a customer's
// value away, and the topic's policy then changes to delete. The followers keep the value, and
// serve it after an election. They must not compact any more, so they are searched themselves.

// findOnFollowers searches the ranges that the leaders have compacted under an earlier policy.
func (f *finder) findOnFollowers(ctx context.Context, sel *search.Selection, onLeaders []search.Selected) error {
	ends := map[kafka.BrokerID]map[kafka.TopicPartition]kafka.Offset{}
	for _, selected := range onLeaders {
		t := f.topics[selected.Topic]
		replicas := t.Partitions.At(selected.ID.Partition).Replicas
		if t.compacted || len(replicas) == 1 || selected.Compacted <= max(selected.Start, 0) {
			continue
		}
		for _, node := range replicas { // with the leader, which may have changed during the search
			if ends[node] == nil {
				ends[node] = map[kafka.TopicPartition]kafka.Offset{}
			}
			ends[node][selected.ID] = selected.Compacted
		}
	}
	for _, node := range slices.Sorted(maps.Keys(ends)) {
		all, err := f.s.o.Search.SelectOn(ctx, node, f.search(f.searchedTopics()...), sel, ends[node])
		if err != nil {
			return err
		}
		for i := range all {
			f.takeFrom(node, &all[i])
		}
	}
	return nil
}

func (f *finder) takeFrom(node kafka.BrokerID, selected *search.Selected) {
	p := &f.topics[selected.Topic].parts[selected.ID.Partition]
	for _, m := range selected.Matches {
		m.Undecodable = false // only the leader's records were counted
		p.add(m, matched)
		f.noteSelectors(&m)
	}
	if len(selected.Missing) > 0 {
		m := selected.Missing[0]
		what := fmt.Sprintf("the older values of %s/%d on node %d", selected.Topic, selected.ID.Partition, node)
		f.gaps = append(f.gaps, Gap{What: what, Reason: m.Reason, Failure: m.Failure})
	}
}
