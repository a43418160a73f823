package schemas

import (
	"context"
	"math"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/replica"
	"chronik/internal/coord/coordinator"
)

// AcceptLoss calls coordinator.Runtime.AcceptLoss for _schemas. The lost records may have assigned
// IDs that clients have cached, so the registry skips all that they can have.
func (s *Service) AcceptLoss(ctx context.Context, p *replica.Partition, end kafka.Offset) error {
	s.Start()
	if at := s.place(); s.leads(at) { // watch may not have run yet
		s.runtime.Elect(0, at.epoch)
	}
	return s.runtime.AcceptLoss(ctx, p, end, coordinator.Settlement[*machine]{
		Settle: func(m *machine, next func() *coordinator.Tx) error {
			tx, kept := next(), m.mark
			kept.Floor = floorAfterLoss(m.highestID(), tx.First)
			return m.write(tx, markEntry(kept))
		},
	})
}

// floorAfterLoss returns an ID above those that a log with this end has assigned, given the highest
// one that is left. A record assigns at most one ID, so adding the end covers the lost records,
// even if they include an earlier result of this function. The step to the next multiple of idRoom
// covers imported IDs below it.
func floorAfterLoss(highest int32, end kafka.Offset) int32 {
	return int32(min((int64(highest)/idRoom+1)*idRoom+int64(end), math.MaxInt32))
}

// unsettledElection returns the leader epoch of an unclean election for whose lost records no IDs
// have been skipped yet; 0 if there is none. A machine skips them in its first record, so any
// record of that epoch or a later one proves that it has.
func (s *Service) unsettledElection() kafka.LeaderEpoch {
	topic := s.opts.Store.Image().Topic(metadata.SchemasTopic)
	if topic == nil {
		return 0
	}
	election := topic.Partitions.At(0).Past().Unclean
	if p, err := s.opts.Replicas.Partition(topic.TopicPartition(0)); err == nil && p.LastEpoch() >= election {
		return 0
	}
	return max(election, 0)
}

// floorAfterElection returns an ID above those of the records that an election may have lost, given
// the highest one that is left. The new leader's log may also lack the jump of an earlier election,
// so each epoch has a range of its own.
func floorAfterElection(highest int32, election kafka.LeaderEpoch) int32 {
	const idsPerEpoch = 1000
	return int32(min(int64(highest)+idRoom+int64(election)*idsPerEpoch, math.MaxInt32))
}

// raisesFloor reports whether entries skip IDs. They do after a loss, and a reader that has read
// the lost records before their damage must then start again to agree with the leader.
func (r *reader) raisesFloor(entries []entry) bool {
	return slices.ContainsFunc(entries, func(e entry) bool { return e.mark.Floor > r.state.mark.Floor })
}
