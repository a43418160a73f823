package bounds

import (
	"context"
	"math"
	"slices"

	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/peer"
)

// EpochQuery asks the leader of one leader epoch where an earlier epoch ends in its log.
type EpochQuery struct {
	ID      kafka.TopicPartition
	Earlier kafka.LeaderEpoch
	Current kafka.LeaderEpoch
}

// EpochEnds returns the offsets up to which the logs of the current leaders continue those of the
// earlier epochs. It leaves out the queries that no leader of their Current epoch has answered.
func (f *Finder) EpochEnds(ctx context.Context, queries []EpochQuery) map[EpochQuery]kafka.Offset {
	img, byLeader := f.o.Image(), map[kafka.BrokerID][]EpochQuery{}
	for _, q := range queries {
		if p := img.Partition(q.ID); p != nil && p.Leader != kafka.NoLeader {
			byLeader[p.Leader] = append(byLeader[p.Leader], q)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, 2*callTime)
	defer cancel()
	found := map[EpochQuery]kafka.Offset{}
	var mu contain.Mutex
	add := func(asked []EpochQuery, ends []kafka.Offset) {
		mu.Lock()
		defer mu.Unlock()
		for i, end := range ends[:min(len(ends), len(asked))] {
			if end >= 0 {
				found[asked[i]] = end
			}
		}
	}
	var calls contain.Group
	for leader, asked := range byLeader {
		calls.Go(func() {
			for some := range slices.Chunk(asked, callPartitions) {
				add(some, f.epochEndsAt(ctx, leader, some))
			}
		})
	}
	calls.Wait()
	return found
}

func (f *Finder) epochEndsAt(ctx context.Context, leader kafka.BrokerID, queries []EpochQuery) []kafka.Offset {
	if leader == f.o.Node || f.o.Peers == nil {
		return f.localEpochEnds(ctx, queries)
	}
	ends, err := epochEndsRPC.Call(ctx, f.o.Peers, leader, queries)
	if err != nil { // the caller asks again
		return nil
	}
	return ends
}

func (f *Finder) serveEpochEnds(ctx context.Context, _ peer.Identity, queries []EpochQuery) ([]kafka.Offset, error) {
	return f.localEpochEnds(ctx, queries), nil
}

// localEpochEnds returns NoOffset for the queries that this node cannot answer now. An answer may
// have to open a log, so it returns those that it has after callTime.
func (f *Finder) localEpochEnds(ctx context.Context, queries []EpochQuery) []kafka.Offset {
	ctx, cancel := context.WithTimeout(ctx, callTime)
	defer cancel()
	return lists.Map(queries, func(q EpochQuery) kafka.Offset {
		if ctx.Err() != nil {
			return kafka.NoOffset
		}
		end, err := f.o.EpochEnd(ctx, q)
		switch {
		case err != nil:
			return kafka.NoOffset
		case end < 0: // the log knows of no later epoch, so nothing contradicts the earlier one
			return math.MaxInt64
		}
		return end
	})
}

// Beyond reports whether an offset is certainly beyond the end of a partition's log. Only a node
// with a replica in sync can know that. It does not block.
func (f *Finder) Beyond(id kafka.TopicPartition, at kafka.Offset) bool {
	if _, ask := f.elsewhere(id); ask {
		return false
	}
	end, ok := f.o.LogEnd(id)
	return ok && at > end
}
