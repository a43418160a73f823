package decide

import (
	"cmp"
	"encoding/binary"
	"hash/fnv"
	"maps"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// place assigns the replicas of partitions first to first+count-1. Errors are Kafka's.
//
// It keeps no state: the starting broker follows from a hash of the topic ID, so that small topics
// spread, too. Each live broker is the preferred leader of every n-th partition. For the other
// replicas, live brokers come first, then brokers in the least-used racks. The order shifts with
// each round, so that the partitions of one leader have followers on all brokers.
func (s State) place(topic kafka.TopicID, first, count, replicationFactor int) ([][]kafka.BrokerID, error) {
	refuse := func(format string, args ...any) error {
		return kafka.ErrInvalidReplicationFactor.With("Unable to replicate the partition %d time(s): "+format,
			append([]any{replicationFactor}, args...)...)
	}
	ring := s.ring()
	if advice := metadata.CordonAdvice(s.cordoned()...); advice != "" {
		if len(ring) < replicationFactor {
			return nil, refuse("Only %d broker(s) take new replicas%s", len(ring), advice)
		}
		if ring[0].Fenced {
			return nil, refuse("All brokers that take new replicas are currently fenced%s", advice)
		}
	}
	if len(ring) < replicationFactor {
		return nil, refuse("The target replication factor of %d cannot be reached because only %d broker(s) are registered.",
			replicationFactor, len(ring))
	}
	if ring[0].Fenced {
		return nil, refuse("All brokers are currently fenced.")
	}
	best := 1 // number of brokers as good as the first; only these become preferred leaders
	for best < len(ring) && s.reluctance(ring[best]) == s.reluctance(ring[0]) {
		best++
	}
	h := fnv.New64a()
	h.Write(topic[:])
	start := int(binary.BigEndian.Uint64(h.Sum(nil)) >> 33)
	assignment := make([][]kafka.BrokerID, count)
	for i := range assignment {
		assignment[i] = s.replicasOf(ring, best, start, first+i, replicationFactor)
	}
	return assignment, nil
}

// ring returns the brokers that are not cordoned, live ones first, and neighbours in different
// racks where possible.
func (s State) ring() []*metadata.Broker {
	racks := map[string][]*metadata.Broker{}
	for b := range s.Image.Brokers() {
		if !s.Image.Cordoned(b.ID) {
			racks[b.Rack] = append(racks[b.Rack], b)
		}
	}
	var ring []*metadata.Broker
	names := slices.Sorted(maps.Keys(racks))
	for row, found := 0, true; found; row++ {
		found = false
		for _, name := range names {
			if row < len(racks[name]) {
				ring = append(ring, racks[name][row])
				found = true
			}
		}
	}
	slices.SortStableFunc(ring, func(a, b *metadata.Broker) int { return cmp.Compare(s.reluctance(a), s.reluctance(b)) })
	return ring
}

// reluctance ranks brokers for new partitions; lower is better. After healthy brokers come brokers
// that are slow or shutting down, then draining brokers, then fenced brokers, and last brokers that
// an operator has emptied.
func (s State) reluctance(b *metadata.Broker) int {
	switch {
	case s.spared(b.ID):
		return 4
	case b.Fenced:
		return 3
	case s.Image.Draining(b.ID):
		return 2
	case b.InControlledShutdown || b.Demoted:
		return 1
	}
	return 0
}

func (s State) replicasOf(ring []*metadata.Broker, live, start, partition, replicationFactor int) []kafka.BrokerID {
	leader := (start + partition) % live
	replicas := []kafka.BrokerID{ring[leader].ID}
	used := map[string]int{ring[leader].Rack: 1}
	// List the other brokers in this partition's order of preference.
	others := len(ring) - 1
	round := (start + partition) / live
	candidates := make([]*metadata.Broker, 0, others)
	for k := range others {
		candidates = append(candidates, ring[(leader+1+(round+k)%others)%len(ring)])
	}
	for len(replicas) < replicationFactor {
		best := slices.MinFunc(candidates, func(a, b *metadata.Broker) int {
			return cmp.Or(cmp.Compare(s.reluctance(a), s.reluctance(b)), cmp.Compare(used[a.Rack], used[b.Rack]))
		})
		replicas = append(replicas, best.ID)
		used[best.Rack]++
		candidates = slices.DeleteFunc(candidates, func(b *metadata.Broker) bool { return b == best })
	}
	return replicas
}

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
