package decide

import (
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// cordoned returns the registered brokers that get no new replicas (KIP-1066), sorted.
func (s State) cordoned() (ids []kafka.BrokerID) {
	for b := range s.Image.Brokers() {
		if s.Image.Cordoned(b.ID) {
			ids = append(ids, b.ID)
		}
	}
	return ids
}

// checkCordons refuses replicas on cordoned brokers, except replicas that the partition has
// already.
func (s State) checkCordons(replicas, has []kafka.BrokerID) error {
	closed := slices.DeleteFunc(slices.Clone(replicas), func(id kafka.BrokerID) bool { return !s.Image.Cordoned(id) || slices.Contains(has, id) })
	if len(closed) == 0 {
		return nil
	}
	return kafka.ErrInvalidReplicaAssignment.With("The manual partition assignment adds a replica to a cordoned broker: choose another one%s",
		metadata.CordonAdvice(closed...))
}
