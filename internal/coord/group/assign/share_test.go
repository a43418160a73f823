package assign

import (
	"math/rand/v2"
	"slices"
	"testing"

	"chronik/internal/base/kafka"
)

// shareAgain assigns, makes the result the members' targets, and returns how many partitions the
// members have lost.
func shareAgain(t *testing.T, in Input) (lost int) {
	t.Helper()
	for i, a := range Share(in) {
		for _, row := range in.Members[i].Target {
			for _, p := range row.Partitions {
				if !a.Has(row.Topic, p) {
					lost++
				}
			}
		}
		in.Members[i].Target = a
	}
	return lost
}

func readers(in Input, topic kafka.TopicID, partition int32) (n int) {
	for _, mb := range in.Members {
		if mb.Target.Has(topic, partition) {
			n++
		}
	}
	return n
}

func TestShareIsBalancedAndSticky(t *testing.T) {
	rng, ids := rand.New(rand.NewPCG(1, 2)), []kafka.TopicID{{1}, {2}}
	for range 100 {
		in := Input{Topics: []Topic{{ID: ids[0], Partitions: 1 + rng.IntN(9)}, {ID: ids[1], Partitions: rng.IntN(5)}}}
		for range 50 {
			joins := len(in.Members) < 2 || rng.IntN(3) > 0
			if at := rng.IntN(max(len(in.Members), 1)); joins {
				in.Members = slices.Insert(in.Members, at, Member{Topics: ids})
			} else {
				in.Members = slices.Delete(in.Members, at, at+1)
			}
			members, partitions := len(in.Members), in.Topics[0].Partitions+in.Topics[1].Partitions
			sharing := (members + partitions - 1) / partitions
			least := sharing * partitions / members
			if lost := shareAgain(t, in); joins && lost > least {
				t.Fatalf("member %d of %d partitions took %d partitions from others", members, partitions, lost)
			}
			for _, mb := range in.Members {
				if n := mb.Target.Len(); n < least || n > least+1 {
					t.Fatalf("one of %d members has %d of %d partitions", members, n, partitions)
				}
			}
			for _, topic := range in.Topics {
				for p := range int32(topic.Partitions) {
					if n := readers(in, topic.ID, p); n != sharing {
						t.Fatalf("one of %d partitions has %d of %d members", partitions, n, members)
					}
				}
			}
			if lost := shareAgain(t, in); lost > 0 {
				t.Fatalf("%d partitions moved without a change", lost)
			}
		}
	}
}

func TestShareWithDifferentSubscriptions(t *testing.T) {
	a, b := kafka.TopicID{1}, kafka.TopicID{2}
	in := Input{
		Topics: []Topic{{ID: a, Partitions: 1}, {ID: b, Partitions: 3}, {ID: kafka.TopicID{3}, Partitions: 1}},
		Members: []Member{
			{Topics: []kafka.TopicID{a}, Target: Assignment{{b, []int32{0}}}},
			{Topics: []kafka.TopicID{a, b}, Target: Assignment{{b, []int32{2, 7}}}},
			{Topics: []kafka.TopicID{b}},
			{},
		},
	}
	want := []Assignment{{{a, []int32{0}}}, {{a, []int32{0}}, {b, []int32{2}}}, {{b, []int32{0, 1}}}, nil}
	if got := Share(in); !slices.EqualFunc(got, want, Assignment.Equal) {
		t.Errorf("got %v, want %v", got, want)
	}
}
