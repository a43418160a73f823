package bounds

import (
	"cmp"
	"context"
	"encoding/binary"
	"maps"
	"slices"
	"sync"

	"chronik/internal/base/kafka"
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
	var mu sync.Mutex
	var calls sync.WaitGroup
	for node, spans := range byNode {
		calls.Go(func() {
			counts := f.skippedOn(ctx, node, spans)
			mu.Lock()
			defer mu.Unlock()
			for i, n := range counts {
				all[spans[i]] = n
			}
		})
	}
	calls.Wait()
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

// skippedOn returns the counts for the first spans, none if the node does not respond.
func (f *Finder) skippedOn(ctx context.Context, node kafka.BrokerID, spans []Span) []int64 {
	if node == f.o.Node {
		return f.count(ctx, spans)
	}
	response, err := f.o.CallSkipped(ctx, node, encodeSpans(spans))
	if err != nil && ctx.Err() == nil {
		return f.o.SkippedOnOlder(ctx, node, spans)
	}
	if err != nil || len(response) != 8*len(spans) {
		return nil
	}
	counts := make([]int64, len(spans))
	for i := range counts {
		counts[i] = int64(binary.LittleEndian.Uint64(response[8*i:]))
	}
	return counts
}

const spanSize = requestSize + 8 + 8

func encodeSpans(spans []Span) []byte {
	le, b := binary.LittleEndian, make([]byte, 0, len(spans)*spanSize)
	for _, s := range spans {
		b = le.AppendUint64(le.AppendUint64(appendPartition(b, s.ID), uint64(s.From)), uint64(s.To))
	}
	return b
}

// HandleSkipped responds to another node's call of Skipped.
func (f *Finder) HandleSkipped(ctx context.Context, request []byte) ([]byte, error) {
	if len(request)%spanSize != 0 {
		return nil, kafka.ErrInvalidRequest.With("a request for skipped offsets has %d bytes", len(request))
	}
	le := binary.LittleEndian
	var spans []Span
	for one := range slices.Chunk(request, spanSize) {
		spans = append(spans, Span{partitionOf(one), kafka.Offset(le.Uint64(one[requestSize:])), kafka.Offset(le.Uint64(one[requestSize+8:]))})
	}
	var response []byte
	for _, n := range f.count(ctx, spans) {
		response = le.AppendUint64(response, uint64(n))
	}
	return response, nil
}
