package metadata

import (
	"fmt"
	"strings"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
)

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
