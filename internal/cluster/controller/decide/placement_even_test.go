package decide

import (
	"slices"
	"testing"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
)

// With racks of equal size, the brokers' numbers of a topic's replicas and leaders differ by at
// most one, and each partition spans as many racks as it can.
func TestPlacementIsEven(t *testing.T) {
	for racks := 1; racks <= 4; racks++ {
		for brokers := racks; brokers <= 12; brokers += racks {
			s := placed(even(brokers, racks))
			for factor := 1; factor <= min(brokers, 5); factor++ {
				for partitions := 1; partitions <= 3*brokers; partitions++ {
					for seed := range byte(4) {
						assignment, err := s.placeEvenly(kafka.TopicID{seed, byte(partitions)}, 0, partitions, factor)
						if err != nil {
							t.Fatal(err)
						}
						if fault := unevenness(s, assignment, racks); fault != "" {
							t.Fatalf("%d brokers in %d racks: %s: %v", brokers, racks, fault, assignment)
						}
					}
				}
			}
		}
	}
}

func unevenness(s State, assignment [][]kafka.BrokerID, racks int) string {
	leaders := make([]int, s.Image.BrokerCount())
	replicas := make([]int, s.Image.BrokerCount())
	for _, ids := range assignment {
		leaders[ids[0]]++
		for _, id := range ids {
			replicas[id]++
		}
		used := lists.Set(lists.Map(ids, func(id kafka.BrokerID) string { return s.Image.Broker(id).Rack }))
		if len(used) != min(racks, len(ids)) || len(lists.Set(ids)) != len(ids) {
			return "replicas share a rack or a broker"
		}
	}
	switch {
	case slices.Max(leaders)-slices.Min(leaders) > 1:
		return "uneven leaders"
	case slices.Max(replicas)-slices.Min(replicas) > 1:
		return "uneven replicas"
	}
	return ""
}

// A rack with one broker gets a replica of every partition, which no search can even out.
func BenchmarkPlacementInUnequalRacks(b *testing.B) {
	s := placed(append(even(99, 2), "small"))
	for b.Loop() {
		if _, err := s.placeEvenly(kafka.TopicID{1}, 0, 10_000, 3); err != nil {
			b.Fatal(err)
		}
	}
}
