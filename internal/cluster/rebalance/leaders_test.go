package rebalance

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"chronik/internal/base/kafka"
	"chronik/internal/testing/testkit"
)

// TestTopicLeadersAreAsEvenAsPossible compares plans with the best of all orders of the replicas.
func TestTopicLeadersAreAsEvenAsPossible(t *testing.T) {
	for seed := range testkit.Seeds(t, 300, 100) {
		rng := rand.New(rand.NewPCG(seed, 0))
		brokers, partitions := 3+rng.IntN(3), 2+rng.IntN(7)
		var input strings.Builder
		for id := range brokers {
			fmt.Fprintf(&input, "broker %d\n", id)
		}
		var assignment []string
		for range partitions {
			ids := rng.Perm(brokers)
			assignment = append(assignment, fmt.Sprintf("%d,%d", ids[0], ids[1]))
		}
		fmt.Fprintf(&input, "topic orders assignment=%s\n", strings.Join(assignment, ";"))
		c := parseCluster(t, input.String())
		plan := Make(c)
		checkPlan(t, c, plan)
		final := after(c, plan).Image.Topic("orders")
		var replicas [][]kafka.BrokerID
		now := make([]int, brokers)
		for p := range final.Partitions.All() {
			replicas = append(replicas, p.Replicas)
			now[p.Replicas[0]]++
		}
		if got, want := squares(now), evenest(replicas, make([]int, brokers)); got != want {
			t.Errorf("seed %d: leaders %v of replicas %v are not as even as possible", seed, now, replicas)
		}
	}
}

// squares is the least for the most equal numbers with a given sum.
func squares(numbers []int) (sum int) {
	for _, n := range numbers {
		sum += n * n
	}
	return sum
}

func evenest(replicas [][]kafka.BrokerID, leads []int) int {
	if len(replicas) == 0 {
		return squares(leads)
	}
	best := 1 << 30
	for _, id := range replicas[0] {
		leads[id]++
		best = min(best, evenest(replicas[1:], leads))
		leads[id]--
	}
	return best
}
