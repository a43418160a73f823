package health

import (
	"fmt"
	"time"

	"chronik/internal/base/human"
	"chronik/internal/node/http/api"
)

// growthTime is how long the controller gets to extend internal topics after a broker has come up.
const growthTime = 30 * time.Second

// fewInternalReplicas returns a problem for each internal topic that has fewer replicas than it
// should have, although there are brokers for more.
func (f *Facts) fewInternalReplicas() (problems []api.HealthProblem) {
	brokers := f.Image.BrokerCount()
	growing := f.growing()
	for _, t := range f.Image.InternalTopics() {
		want := min(f.Internal.Of(t.Name, brokers), brokers)
		fewest := want
		for p := range t.Partitions.All() {
			if p.Placed() || !growing {
				fewest = min(fewest, p.ReplicationFactor())
			}
		}
		if fewest == want {
			continue
		}
		problems = append(problems, api.HealthProblem{
			Kind: "internal_topic_replicas", Severity: api.HealthWarning,
			Summary: fmt.Sprintf("The internal topic %s has %s instead of %d", t.Name, human.Count(fewest, "replica"), want),
			Why: "The controller adds no replicas to partitions that an operator has placed, while rebalance.enable is false, " +
				"or on nodes that are down, draining or cordoned.",
			Next:    "Add replicas. Until then, the loss of one node can stop the groups, transactions or schemas in this topic.",
			Command: fmt.Sprintf("chronik topic alter %s --replicas %d", t.Name, want),
		})
	}
	return problems
}

// growing reports whether the controller may be about to add replicas by itself.
func (f *Facts) growing() bool {
	for b := range f.Image.Brokers() {
		if !b.Fenced && f.Now.Sub(b.Since) < growthTime {
			return !f.Image.MovesStopped()
		}
	}
	return false
}
