package decide

import (
	"cmp"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// placeEvenly is like place, but also gives the brokers equal numbers of the topic's replicas, as
// far as racks allow. The topic's existing partitions count too.
//
// place looks at one partition at a time, so its followers can pile up on some brokers. These then
// hand followers on to brokers with fewer replicas. Leaders stay, and no partition gets a worse
// spread over racks. Working on one round of partitions at a time keeps the search small.
func (s State) placeEvenly(topic kafka.TopicID, first, count, replicationFactor int) ([][]kafka.BrokerID, error) {
	assignment, err := s.place(topic, first, count, replicationFactor)
	if err != nil {
		return nil, err
	}
	loads := loads{byID: map[kafka.BrokerID]*load{}}
	ring := s.ring()
	// Begin at the first leader, so that ties do not favour the same brokers in every topic.
	start := slices.IndexFunc(ring, func(b *metadata.Broker) bool { return count == 0 || b.ID == assignment[0][0] })
	for _, b := range slices.Concat(ring[start:], ring[:start]) {
		loads.byID[b.ID] = &load{Broker: b, reluctance: s.reluctance(b)}
		loads.all = append(loads.all, loads.byID[b.ID])
	}
	if existing := s.Image.TopicByID(topic); existing != nil {
		for p := range existing.Partitions.All() {
			loads.add(p.Target())
		}
	}
	for round := range slices.Chunk(assignment, len(ring)) {
		loads.even(round)
	}
	return assignment, nil
}

// load is a broker's share of one topic.
type load struct {
	*metadata.Broker
	reluctance int
	replicas   int
}

// loads are those of the brokers that take new replicas.
type loads struct {
	all  []*load
	byID map[kafka.BrokerID]*load
}

func (l loads) add(replicas []kafka.BrokerID) {
	for _, id := range replicas {
		if b := l.byID[id]; b != nil {
			b.replicas++
		}
	}
}

// even adds partitions, and changes their followers until no broker can be relieved.
func (l loads) even(partitions [][]kafka.BrokerID) {
	for _, replicas := range partitions {
		l.add(replicas)
	}
	byReplicas := func(a, b *load) int { return cmp.Compare(a.replicas, b.replicas) }
	for open := slices.Clone(l.all); len(open) > 0; {
		fullest := slices.MaxFunc(open, byReplicas)
		if fullest.replicas-slices.MinFunc(open, byReplicas).replicas < 2 {
			return
		}
		stuck := l.relieve(fullest, open, partitions)
		open = slices.DeleteFunc(open, func(b *load) bool { return slices.Contains(stuck, b) })
	}
}

// handover is a follower that a broker can give to another one.
type handover struct {
	from *load
	slot *kafka.BrokerID // in the partition's list of replicas
}

// relieve moves one replica from a broker to one in open that has at least two fewer. That may take
// a chain: A gives a follower to B, which gives another one to C. A breadth-first search finds the
// shortest. If there is none, relieve returns the brokers that it reached, which are all stuck.
func (l loads) relieve(fullest *load, open []*load, partitions [][]kafka.BrokerID) (stuck []*load) {
	reached := []*load{fullest}
	via := map[*load]handover{fullest: {}}
	for i := 0; i < len(reached); i++ {
		from := reached[i]
		for _, replicas := range partitions {
			at := slices.Index(replicas, from.ID)
			if at < 1 { // not a follower
				continue
			}
			for _, to := range open {
				if _, seen := via[to]; seen || !l.mayReplace(replicas, from, to) {
					continue
				}
				via[to] = handover{from, &replicas[at]}
				reached = append(reached, to)
				if fullest.replicas-to.replicas < 2 {
					continue
				}
				for b := to; b != fullest; b = via[b].from {
					*via[b].slot = b.ID
				}
				fullest.replicas--
				to.replicas++
				return nil
			}
		}
	}
	return reached
}

// mayReplace reports whether a partition is placed at least as well with to as with from.
func (l loads) mayReplace(replicas []kafka.BrokerID, from, to *load) bool {
	if to.reluctance != from.reluctance || slices.Contains(replicas, to.ID) {
		return false
	}
	inRack := func(rack string) (n int) {
		for _, id := range replicas {
			if l.byID[id].Rack == rack {
				n++
			}
		}
		return n
	}
	return to.Rack == from.Rack || inRack(to.Rack) < inRack(from.Rack)
}
