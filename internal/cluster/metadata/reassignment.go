package metadata

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// Reassignment is a move of a partition's replicas that is not complete (KIP-455); it is immutable.
// While it lasts, the partition's Replicas are Target followed by the replicas of Original that
// leave.
type Reassignment struct {
	Original []kafka.BrokerID // the replicas before the move; a cancellation returns to them
	Target   []kafka.BrokerID // the replicas after the move
	// PlacedFrom is the partition's PlacedFrom before the move; a cancellation restores it.
	PlacedFrom []kafka.BrokerID
}

// Adding returns the replicas that the reassignment adds, in order of preference; nil for a nil
// Reassignment.
func (r *Reassignment) Adding() []kafka.BrokerID {
	if r == nil {
		return nil
	}
	return without(r.Target, r.Original)
}

// Removing returns the replicas that leave once the reassignment is complete, in order of
// preference; nil for a nil Reassignment.
func (r *Reassignment) Removing() []kafka.BrokerID {
	if r == nil {
		return nil
	}
	return without(r.Original, r.Target)
}

// Awaited returns the replicas that must be in sync before the reassignment is complete: those that
// it adds or, if the number of replicas falls, all that remain.
func (r *Reassignment) Awaited() []kafka.BrokerID {
	if len(r.Target) < len(r.Original) {
		return r.Target
	}
	return r.Adding()
}

// Equal reports whether r and other are the same move.
func (r *Reassignment) Equal(other *Reassignment) bool {
	if r == nil || other == nil {
		return r == other
	}
	return slices.Equal(r.Original, other.Original) && slices.Equal(r.Target, other.Target) && slices.Equal(r.PlacedFrom, other.PlacedFrom)
}

// without returns the brokers of a that are not in b.
func without(a, b []kafka.BrokerID) []kafka.BrokerID {
	var rest []kafka.BrokerID
	for _, id := range a {
		if !slices.Contains(b, id) {
			rest = append(rest, id)
		}
	}
	return rest
}

// Settled filters a list of brokers, such as Replicas or ISR, by removing those that a reassignment
// is adding. Only settled replicas count for min.insync.replicas. Otherwise a topic with one
// replica would refuse acks=all while it moves, and a new replica could hide the failure of an old
// one.
func (p *Partition) Settled(ids []kafka.BrokerID) []kafka.BrokerID {
	if p.Reassignment == nil {
		return ids
	}
	return without(ids, p.Reassignment.Adding())
}

// ReplicationFactor returns the number of replicas that the partition has when its reassignment is
// complete.
func (p *Partition) ReplicationFactor() int { return len(p.Target()) }

// UnderMinInsync reports whether the partition's in-sync set is too small to commit records with
// acks=all. Replicas that a reassignment adds do not count.
func (img *Image) UnderMinInsync(topic *Topic, p *Partition) bool {
	return len(p.Settled(p.ISR)) < img.MinInsyncReplicas(topic, len(p.Settled(p.Replicas)))
}

// DrainKey is the configuration key of a broker whose replicas are to move to other brokers.
const DrainKey = "broker.drain"

// Draining reports whether the broker's replicas are to move to other brokers. A draining broker
// gets no new replicas.
func (img *Image) Draining(id kafka.BrokerID) bool {
	value := img.Config(BrokerConfig(id))[DrainKey]
	return strings.EqualFold(strings.TrimSpace(value), "true")
}

// DrainToKey is the configuration key of a draining broker that names the broker that is to take
// over its replicas and its vote.
const DrainToKey = "broker.drain.to"

// DrainTo returns the broker that is to take the replicas and the vote of a draining broker where
// possible; kafka.NoLeader for any.
func (img *Image) DrainTo(id kafka.BrokerID) kafka.BrokerID {
	to, err := strconv.ParseInt(strings.TrimSpace(img.Config(BrokerConfig(id))[DrainToKey]), 10, 32)
	if err != nil || to < 0 {
		return kafka.NoLeader
	}
	return kafka.BrokerID(to)
}

// RebalanceKey is the cluster-wide broker configuration key that controls whether replicas move
// without a request.
const RebalanceKey = "rebalance.enable"

// MovesStopped reports whether an operator has stopped automatic moves at run time. The value that
// the brokers were started with does not count.
func (img *Image) MovesStopped() bool {
	value := img.Config(Resource{Type: BrokerResource})[RebalanceKey]
	return strings.EqualFold(strings.TrimSpace(value), "false")
}

// ReassignmentMessage returns the reassignment as records and snapshots hold it; nil for nil.
func ReassignmentMessage(r *Reassignment) *pb.Reassignment {
	if r == nil {
		return nil
	}
	return &pb.Reassignment{Original: BrokerNumbers(r.Original), Target: BrokerNumbers(r.Target), PlacedFrom: BrokerNumbers(r.PlacedFrom)}
}

func reassignmentOf(m *pb.Reassignment) *Reassignment {
	if len(m.GetTarget()) == 0 {
		return nil
	}
	return &Reassignment{Original: BrokerIDs(m.GetOriginal()), Target: BrokerIDs(m.GetTarget()), PlacedFrom: BrokerIDs(m.GetPlacedFrom())}
}

// Needs reports whether the broker is in the partition's in-sync set, and the set would be too
// small without it.
func (img *Image) Needs(topic *Topic, p *Partition, id kafka.BrokerID) bool {
	if !slices.Contains(p.ISR, id) {
		return false
	}
	after := *p
	after.ISR = without(p.ISR, []kafka.BrokerID{id})
	return len(after.ISR) == 0 || img.UnderMinInsync(topic, &after)
}

// PlacedLevel is the lowest cluster level at which the metadata record which replicas operators
// have placed.
const PlacedLevel compat.Level = 8

// Placed reports whether an operator has chosen the partition's replicas and their order. The
// controller then changes only replicas on brokers that drain, are lost or were removed.
func (p *Partition) Placed() bool { return len(p.PlacedFrom) > 0 }

// Target returns the replicas that the partition has when its reassignment is complete.
func (p *Partition) Target() []kafka.BrokerID {
	if p.Reassignment != nil {
		return p.Reassignment.Target
	}
	return p.Replicas
}

// Vacated returns the brokers from which an operator has moved the partition away.
func (p *Partition) Vacated() []kafka.BrokerID { return without(p.PlacedFrom, p.Target()) }

// EmptiedKey is the configuration key of a broker whose last replica an operator has moved away.
const EmptiedKey = "broker.emptied"

// Emptied reports whether the broker gets replicas only if no other broker can take them.
func (img *Image) Emptied(id kafka.BrokerID) bool {
	return strings.EqualFold(strings.TrimSpace(img.Config(BrokerConfig(id))[EmptiedKey]), "true")
}

// EmptiedAdvice returns a message suffix that names emptied brokers and explains how to release
// them; "" if there are none.
func EmptiedAdvice(ids ...kafka.BrokerID) string {
	var advice strings.Builder
	for _, id := range ids {
		fmt.Fprintf(&advice, "; an operator has emptied broker %d: to allow replicas there, run 'chronik cluster release --node %[1]d'", id)
	}
	return advice.String()
}

// Placement says what a [Reassign] means for [Partition.Placed].
type Placement int8

const (
	// KeepPlacement is for replicas that the cluster has chosen. A placed partition stays placed.
	KeepPlacement Placement = iota
	// Place is for replicas that an operator has chosen. It has no effect below PlacedLevel.
	Place
	// Release moves nothing, and lets the controller move the partition again. Replicas must be
	// empty and not nil, which older releases refuse.
	Release
)

// Releasing returns the change that releases a partition.
func Releasing(tp kafka.TopicPartition) Reassign {
	return Reassign{Partition: tp, Replicas: []kafka.BrokerID{}, Base: AnyPartitionEpoch, Placement: Release}
}
