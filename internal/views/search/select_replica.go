package search

import (
	"context"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/replica"
)

// SelectOn is like Select, but reads the files of one node, which need not lead. It searches the
// partitions in ends, up to those offsets.
func (s *Service) SelectOn(
	ctx context.Context, node kafka.BrokerID, a *Search, sel *Selection, ends map[kafka.TopicPartition]kafka.Offset,
) ([]Selected, error) {
	r := s.newRunning(a)
	r.Query = s.queryOf(sel, a.Decoders)
	r.replica = &node
	r.parts = slices.DeleteFunc(r.parts, func(p *partition) bool { return ends[p.left.id()] <= 0 })
	for _, p := range r.parts {
		p.left.To = ends[p.left.id()]
	}
	return r.selectAll(ctx, sel)
}

// ownLog is the part of a log that is in a replica's files, on a leader or a follower.
type ownLog struct{ anyLog }

// anyLog lets ownLog embed a Log, which has a method of that name.
type anyLog = Log

func (l ownLog) Fetch(r replica.FetchRequest) (replica.FetchResult, error) {
	r.AnyReplica = true
	return l.anyLog.Fetch(r)
}

// Snapshot takes the offsets from a fetch of no bytes, which a follower answers too.
func (l ownLog) Snapshot(epoch kafka.LeaderEpoch) (replica.Snapshot, error) {
	res, err := l.Fetch(replica.FetchRequest{
		From: l.LogStart(), Isolation: replica.ReadCommitted, LeaderEpoch: epoch, LastFetchedEpoch: kafka.NoLeaderEpoch,
	})
	res.LogStart = max(res.LogStart, res.LocalStart)
	return res.Snapshot, err
}
