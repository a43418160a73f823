package rebalance

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

// shape describes a cluster whose replicas are all on its first brokers.
type shape struct {
	racks                        string // a letter for each broker
	old                          int    // brokers that have replicas
	topics, partitions, replicas int
	anyRack                      bool // replicas may share a rack although there are others
	disks                        bool
}

func (s shape) cluster(t *testing.T, rng *rand.Rand) Cluster {
	var topics, brokers strings.Builder
	used := make([]int, len(s.racks))
	for n := range s.topics {
		bytes := 1 + rng.IntN(1000)
		var assignment []string
		for range s.partitions {
			var ids []string
			racks := ""
			for _, id := range rng.Perm(s.old) {
				if rack := s.racks[id : id+1]; len(ids) < s.replicas && (s.anyRack || !strings.Contains(racks, rack)) {
					ids, racks = append(ids, fmt.Sprint(id)), racks+rack
					used[id] += bytes
				}
			}
			assignment = append(assignment, strings.Join(ids, ","))
		}
		fmt.Fprintf(&topics, "topic t%d assignment=%s bytes=%d\n", n, strings.Join(assignment, ";"), bytes)
	}
	for id, rack := range s.racks {
		fmt.Fprintf(&brokers, "broker %d rack=%c", id, rack)
		if s.disks {
			fmt.Fprintf(&brokers, " disk=%d/%d", (1000+slices.Max(used))*(110+rng.IntN(200))/100, used[id])
		}
		brokers.WriteString("\n")
	}
	return parseCluster(t, brokers.String()+topics.String())
}

func randomShape(rng *rand.Rand) shape {
	s := shape{topics: 1 + rng.IntN(12), partitions: 1 + rng.IntN(12), replicas: 1 + rng.IntN(3), anyRack: rng.IntN(2) == 0}
	racks := 2 + rng.IntN(3)
	for range 4 + rng.IntN(6) {
		s.racks += string(rune('a' + rng.IntN(racks)))
	}
	s.old = 3 + rng.IntN(len(s.racks)-2)
	return s
}

// TestBrokersOfARackAreEven: no rack is lost by a move within one, so nothing excuses a difference
// there.
func TestBrokersOfARackAreEven(t *testing.T) {
	for seed := range uint64(300) {
		rng := rand.New(rand.NewPCG(seed, 2))
		s := randomShape(rng)
		c := s.cluster(t, rng)
		plan := Make(c)
		checkPlan(t, c, plan)
		p := newPlanner(after(c, plan))
		mean := 0
		for _, b := range p.brokers {
			mean += b.replicas
		}
		mean /= len(p.brokers)
		for _, part := range p.partitions {
			if have := p.racksOf(part, nil, nil); have < min(len(part.to), p.racks) {
				t.Errorf("%s/%d is in %d racks", part.topic.Name, part.index, have)
			}
			for _, a := range p.brokers {
				for _, b := range p.brokers {
					if a.rack == b.rack && (part.spread[a.index]-part.spread[b.index] > spreadMin || uneven(a.replicas, b.replicas, mean, spreadPercent, spreadMin)) {
						t.Fatalf("seed %d, %+v: brokers %d and %d have %d and %d replicas, of %s %d and %d", seed, s, a.id, b.id, a.replicas, b.replicas,
							part.topic.Name, part.spread[a.index], part.spread[b.index])
					}
				}
			}
		}
		if t.Failed() {
			t.Fatalf("seed %d, %+v", seed, s)
		}
	}
}

// TestPlansConverge carries out a few moves of each plan, as the balancer does, until none is left.
// The cluster never returns to an earlier state.
func TestPlansConverge(t *testing.T) {
	for seed := range uint64(200) {
		rng := rand.New(rand.NewPCG(seed, 3))
		s := randomShape(rng)
		s.disks = seed%2 == 0
		c := s.cluster(t, rng)
		seen := map[string]bool{}
		for plan := Make(c); len(plan.Moves) > 0; plan = Make(c) {
			state := fmt.Sprint(plan.Moves)
			if seen[state] || len(seen) > 3*s.topics*s.partitions {
				t.Fatalf("seed %d, %+v: after %d plans, there are still the moves %s", seed, s, len(seen), state)
			}
			seen[state] = true
			moves, disks := plan.Moves[:min(5, len(plan.Moves))], c.Disks
			c = after(c, Plan{Moves: moves})
			for _, m := range moves {
				for id, disk := range disks {
					if slices.Contains(m.From, id) {
						disk.Used -= c.Sizes[m.Partition]
					}
					if slices.Contains(m.To, id) {
						disk.Used += c.Sizes[m.Partition]
					}
					disks[id] = disk
				}
			}
			c.Disks = disks
		}
	}
}

// TestOneBrokerIsOffTheMean: with many small topics, only the goals for all of them together act.
func TestOneBrokerIsOffTheMean(t *testing.T) {
	for _, counts := range [][]int{{105, 105, 105, 85}, {115, 95, 95, 95}} {
		input := "broker 1\nbroker 2\nbroker 3\nbroker 4"
		for i, n := range counts {
			for j := range n {
				input += fmt.Sprintf("\ntopic t%d-%d assignment=%d", i, j, i+1)
			}
		}
		for _, b := range Make(parseCluster(t, input)).Brokers {
			if b.Replicas < 100-settledPercent || b.Replicas > 100+settledPercent {
				t.Errorf("%v: broker %d gets %d replicas", counts, b.ID, b.Replicas)
			}
		}
	}
}
