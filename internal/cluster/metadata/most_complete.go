package metadata

import (
	"cmp"
	"math"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// This file compares reported logs. If one log continues another, it is the more complete one. If
// they diverge, the one that was in sync later is: it may have lost committed records since, but it
// cannot have other records at their offsets.
//
// KIP-966 ranks logs by the last record's epoch instead, which can lose committed records. Suppose
// that broker 1 writes offset 90 in epoch 4, and broker 2 writes another offset 90 in epoch 5.
// Broker 1 leads again in epoch 6, commits its record together with broker 3, and loses its disk.
// Broker 2 has the highest epoch, but broker 3 must win. Their logs do not show that; the order in
// which they left the ISR does.
//
// Among the replicas that were in sync at the last commit, the last epoch does decide. They differ
// only in uncommitted records, unless one is an older copy from before a truncation, and that one
// has the lower epoch.

// MostComplete returns those of the replicas that have reported the most complete log.
func (img *Image) MostComplete(p *Partition, replicas []kafka.BrokerID) []kafka.BrokerID {
	var reports []LogReport
	for _, id := range replicas {
		if r, ok := img.report(p, id); ok {
			reports = append(reports, r)
		}
	}
	return p.MostComplete(reports)
}

// MostComplete returns the brokers of the reports with the most complete log, in their order. A log
// that retention has emptied has no epoch. All its offsets were committed, so it wins if it ends
// later than the best of the others, unless that one has used the offsets again.
func (p *Partition) MostComplete(reports []LogReport) []kafka.BrokerID {
	best := kafka.EpochOffset{Epoch: kafka.NoLeaderEpoch}
	emptied := best
	latestFirst := func(a, b LogReport) int {
		return cmp.Or(p.lastAgreed(b).compare(p.lastAgreed(a)), cmp.Compare(b.End.Epoch, a.End.Epoch))
	}
	for _, r := range slices.SortedStableFunc(slices.Values(reports), latestFirst) {
		if r.End.Epoch != kafka.NoLeaderEpoch && r.continues(best) {
			best = r.End
		}
	}
	for _, r := range reports {
		if r.End.Epoch == kafka.NoLeaderEpoch && !p.emptiedBefore(r, best.Epoch) {
			emptied.Offset = max(emptied.Offset, r.End.Offset)
		}
	}
	if emptied.Offset > best.Offset {
		best = emptied
	}
	winners := lists.Filter(reports, func(r LogReport) bool { return r.End == best })
	return lists.Map(winners, func(r LogReport) kafka.BrokerID { return r.Broker })
}

// emptiedBefore reports whether an empty log may belong to a history that an election has lost,
// and the records of an epoch to the history since. Suppose that broker 1 is emptied at offset 100,
// and broker 2 is elected uncleanly and commits the offsets 0 to 59. Broker 1 has deleted other
// records than these, so it does not continue that log.
func (p *Partition) emptiedBefore(empty LogReport, epoch kafka.LeaderEpoch) bool {
	_, suspect := p.Suspect(empty.Broker)
	return suspect && p.lastAgreed(empty).leaderEpoch < epoch
}

// ContainsLogs reports whether a replica's reported log has the last record of each of the others.
// A log without records contradicts none.
func (img *Image) ContainsLogs(p *Partition, id kafka.BrokerID, others []kafka.BrokerID) bool {
	own, _ := img.report(p, id)
	for _, other := range others {
		r, reported := img.report(p, other)
		if !reported || min(r.End.Epoch, own.End.Epoch) == kafka.NoLeaderEpoch {
			continue
		}
		if r.End != own.End && !own.continues(r.End) {
			return false
		}
	}
	return true
}

// continues reports whether the log has another log's last record, and more. If the report does not
// reach back to that record, only the order of the epochs can show a divergence.
func (r LogReport) continues(other kafka.EpochOffset) bool {
	if r.End.Offset <= other.Offset {
		return false
	}
	for _, e := range slices.Backward(r.Epochs) {
		if e.Offset < other.Offset {
			return e.Epoch == other.Epoch
		}
	}
	return r.End.Epoch >= other.Epoch
}

// lastAgreed returns until when a log is known not to contradict a committed record. A log that
// ends with a record of some epoch is a prefix of that leader's log. So it agrees for that whole
// epoch, even if the replica was still catching up.
func (p *Partition) lastAgreed(r LogReport) lastInSync {
	byRecord := lastInSync{broker: r.Broker, leaderEpoch: r.End.Epoch, partitionEpoch: math.MaxInt32}
	byISR, ok := p.lastInSync(r.Broker)
	if slices.Contains(p.ELR, r.Broker) || slices.Contains(p.LastKnownELR, r.Broker) { // nothing was committed since it left
		byISR, ok = lastInSync{broker: r.Broker, leaderEpoch: p.LeaderEpoch, partitionEpoch: p.PartitionEpoch}, true
	}
	if ok && byISR.compare(byRecord) > 0 {
		return byISR
	}
	return byRecord
}

// lastInSync has the partition's last epochs in which a replica was in the ISR.
type lastInSync struct {
	broker         kafka.BrokerID
	leaderEpoch    kafka.LeaderEpoch
	partitionEpoch kafka.PartitionEpoch
}

func (l lastInSync) compare(other lastInSync) int {
	return cmp.Or(cmp.Compare(l.leaderEpoch, other.leaderEpoch), cmp.Compare(l.partitionEpoch, other.partitionEpoch))
}

func (p *Partition) lastInSync(id kafka.BrokerID) (lastInSync, bool) {
	if slices.Contains(p.ISR, id) {
		return lastInSync{broker: id, leaderEpoch: p.LeaderEpoch, partitionEpoch: p.PartitionEpoch}, true
	}
	for _, l := range p.leftISR {
		if l.broker == id {
			return l, true
		}
	}
	return lastInSync{}, false
}

// leftISR returns Partition.leftISR after a change. Partition.History is too short to derive it.
func leftISR(old, next *Partition) (left []lastInSync) {
	for _, id := range next.Replicas {
		if l, ok := old.lastInSync(id); ok && !slices.Contains(next.ISR, id) {
			left = append(left, l)
		}
	}
	return left
}

func (l lastInSync) message() *pb.LastInSync {
	return &pb.LastInSync{Broker: int32(l.broker), LeaderEpoch: int32(l.leaderEpoch), PartitionEpoch: int32(l.partitionEpoch)}
}

func lastInSyncOf(m *pb.LastInSync) lastInSync {
	return lastInSync{
		broker:         kafka.BrokerID(m.GetBroker()),
		leaderEpoch:    kafka.LeaderEpoch(m.GetLeaderEpoch()),
		partitionEpoch: kafka.PartitionEpoch(m.GetPartitionEpoch()),
	}
}
