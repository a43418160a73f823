package bounds

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/peer"
)

// Span is a range of offsets of a partition, below its high watermark.
type Span struct {
	ID       kafka.TopicPartition
	From, To kafka.Offset
}

// Skipped returns how many offsets of each span are not lag; see Tally. The time spent and the
// bytes read are limited. The shortest spans are counted first, and the counts of other spans may
// be too low.
func (f *Finder) Skipped(ctx context.Context, spans []Span) map[Span]int64 {
	return f.atReplicas(ctx, spans, f.skippedOn)
}

// atReplicas computes a number for each span, on a node that has an in-sync replica of its
// partition. on queries one node, and returns the numbers for a prefix of the spans.
func (f *Finder) atReplicas(
	ctx context.Context, spans []Span, on func(context.Context, kafka.BrokerID, []Span) []int64,
) map[Span]int64 {
	byNode := map[kafka.BrokerID][]Span{}
	for _, s := range shortestFirst(spans) {
		node, ask := f.elsewhere(s.ID)
		if !ask {
			node = f.o.Node
		}
		if node != kafka.NoLeader && (!ask || len(byNode[node]) < callPartitions) {
			byNode[node] = append(byNode[node], s)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, callTime)
	defer cancel()
	all := map[Span]int64{}
	answers := peer.AskAll(byNode, func(node kafka.BrokerID, spans []Span) []int64 { return on(ctx, node, spans) })
	for node, numbers := range answers {
		for i, n := range numbers {
			all[byNode[node][i]] = n
		}
	}
	return all
}

// shortestFirst returns the distinct non-empty spans, sorted by length.
func shortestFirst(spans []Span) []Span {
	different := map[Span]bool{}
	for _, s := range spans {
		if s.From < s.To {
			different[s] = true
		}
	}
	return slices.SortedFunc(maps.Keys(different), func(a, b Span) int { return cmp.Compare(a.To-a.From, b.To-b.From) })
}

// skippedOn asks a node for the skipped offsets of spans. The result may cover only a prefix of
// them, and is empty if the node does not respond.
func (f *Finder) skippedOn(ctx context.Context, node kafka.BrokerID, spans []Span) []int64 {
	if node == f.o.Node {
		return f.count(ctx, spans)
	}
	counts, err := skippedRPC.Call(ctx, f.o.Peers, node, spans)
	if err != nil && ctx.Err() == nil {
		return f.o.SkippedOnOlder(ctx, node, spans)
	}
	if err != nil || len(counts) != len(spans) {
		return nil
	}
	return counts
}
