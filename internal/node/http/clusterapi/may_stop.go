package clusterapi

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
	"chronik/internal/node/observe/health"
)

// mayStopBarrier limits how long a node waits for a controller before the node refuses to answer.
const mayStopBarrier = 3 * time.Second

// getMayStop reports whether a node can be stopped safely. It needs a controller, because an
// isolated node does not know which other nodes are running.
func (a *API) getMayStop(r *web.Request) (any, error) {
	if err := a.checkCurrent(r.Context()); err != nil {
		return nil, web.Errorf(http.StatusServiceUnavailable, "%w", err)
	}
	img := a.Metadata.Image()
	id, err := web.FindNode(img, r.PathValue("node"))
	if err != nil {
		return nil, web.WithoutCode(err)
	}
	voters, _ := web.Quorum(img, a.NodeID)
	standby := a.fitness(r.Context(), func(b *metadata.Broker) bool { return b.Demoted && !b.InControlledShutdown && b.ID != id })
	reasons := mayNotStop(img, voters, id, standby)
	// A demoted node that still cannot serve interrupts no partition by stopping. Only the node
	// knows that: it stays demoted for a while after it has recovered.
	if b := img.Broker(id); len(reasons) > 0 && b != nil && b.Demoted && a.askSymptoms(r, id) != "" {
		reasons = quorumNeeds(img, voters, id)
	}
	if slices.Contains(voters, id) {
		left := votersLeft(img, voters, id)
		told := a.fitness(r.Context(), func(b *metadata.Broker) bool { return slices.Contains(left, b.ID) })
		reasons = append(reasons, quorumApart(left, len(voters), told)...)
	}
	if len(reasons) > 0 {
		reasons = append(reasons, otherSickNodes(img, id)...)
	}
	return api.MayStopView{MayStop: len(reasons) == 0, Reasons: api.OrEmpty(reasons)}, nil
}

// mayNotStop returns the reasons against stopping a broker: the cluster would lose its quorum, a
// leader, or in-sync replicas for acks=all. A broker that was stopped before must have recovered.
// standby has the fitness of the other demoted brokers.
func mayNotStop(img *metadata.Image, voters []kafka.BrokerID, id kafka.BrokerID, standby map[kafka.BrokerID]health.Fitness) (reasons []string) {
	reasons = quorumNeeds(img, voters, id)
	demoted := img.Broker(id) != nil && img.Broker(id).Demoted
	unavailable, examples := 0, []string{}
	recovering := map[kafka.BrokerID]int{}
	for topic := range img.Topics() {
		for p := range topic.Partitions.All() {
			if !slices.Contains(p.ISR, id) || demoted && replaceable(img, topic, p) {
				continue
			}
			for _, other := range p.Settled(p.Replicas) {
				if b := img.Broker(other); b != nil && (b.Fenced || !b.Demoted) && !slices.Contains(p.ISR, other) {
					recovering[other]++
				}
			}
			if !img.Needs(topic, withStandby(p, standby), id) {
				continue
			}
			if unavailable++; len(examples) < 3 {
				examples = append(examples, fmt.Sprintf("%s/%d (in sync: %v)", topic.Name, p.Index, p.ISR))
			}
		}
	}
	if unavailable > 0 {
		reasons = append(reasons, fmt.Sprintf("%d partitions would have too few in-sync replicas, for example %s", unavailable, strings.Join(examples, ", ")))
	}
	for _, other := range slices.Sorted(maps.Keys(recovering)) {
		reasons = append(reasons, fmt.Sprintf("node %d has not recovered: %d of its replicas are not in sync yet", other, recovering[other]))
	}
	return reasons
}

// withStandby returns p with the demoted replicas in its ISR that keep up, and so join it as soon
// as they are needed. They need a leader to join, so the only member of an ISR has no standby.
func withStandby(p *metadata.Partition, standby map[kafka.BrokerID]health.Fitness) *metadata.Partition {
	if len(standby) == 0 || len(p.ISR) < 2 {
		return p
	}
	with := *p
	with.ISR = lists.Filter(p.Replicas, func(id kafka.BrokerID) bool { return slices.Contains(p.ISR, id) || standby[id].KeepsUp })
	return &with
}

// checkCurrent returns an error unless the controller confirms this node's metadata.
func (a *API) checkCurrent(ctx context.Context) error {
	switch {
	case a.Kafka == nil:
		return fmt.Errorf("node %d is starting, so its view of the cluster may be stale", a.NodeID)
	case a.Vitals().Stale:
		return fmt.Errorf("node %d cannot tell: %s", a.NodeID, a.OwnSymptoms())
	}
	ctx, cancel := context.WithTimeout(ctx, mayStopBarrier)
	defer cancel()
	if err := a.Kafka.Store.Barrier(ctx); err != nil {
		return fmt.Errorf("node %d reaches no controller, so its view of the cluster may be stale: %w", a.NodeID, err)
	}
	return nil
}

// quorumNeeds returns a reason if there would be no majority without the broker.
func quorumNeeds(img *metadata.Image, voters []kafka.BrokerID, id kafka.BrokerID) (reasons []string) {
	left := len(votersLeft(img, voters, id))
	if slices.Contains(voters, id) && left <= len(voters)/2 {
		reasons = append(reasons, fmt.Sprintf("%d of %d voters would be left, which is no majority", left, len(voters)))
	}
	return reasons
}

// votersLeft returns the voters that the quorum can rely on without the broker.
func votersLeft(img *metadata.Image, voters []kafka.BrokerID, id kafka.BrokerID) []kafka.BrokerID {
	return lists.Filter(voters, func(v kafka.BrokerID) bool { return v != id && votes(img, img.Broker(v)) })
}

// quorumApart returns a reason if enough voters would be left, but none of them reaches a majority.
// The metadata do not show that: two followers need no connection until they have to elect.
func quorumApart(left []kafka.BrokerID, voters int, told map[kafka.BrokerID]health.Fitness) []string {
	var pairs []string
	for _, v := range left {
		reached := 0 // including itself
		for _, other := range left {
			switch {
			case !slices.Contains(told[v].Apart, other) && !slices.Contains(told[other].Apart, v):
				reached++
			case v < other:
				pairs = append(pairs, fmt.Sprintf("nodes %d and %d do not reach each other", v, other))
			}
		}
		if reached > voters/2 {
			return nil
		}
	}
	if len(left) <= voters/2 { // quorumNeeds says so
		return nil
	}
	return []string{"the voters that would be left could elect no controller: " + strings.Join(pairs, ", ")}
}

// votes reports whether the quorum can rely on a voter. A node that is slow, or whose disk is
// nearly full, still stores metadata.
func votes(img *metadata.Image, b *metadata.Broker) bool {
	if b == nil || b.Fenced || b.InControlledShutdown || img.LostVote(b) {
		return false
	}
	return b.Fault == metadata.NoFault || health.OnlySlows(b.Fault)
}

// replaceable reports whether a partition refuses acks=all already, and a healthy replica outside
// its ISR can take over with all committed records.
func replaceable(img *metadata.Image, topic *metadata.Topic, p *metadata.Partition) bool {
	return img.UnderMinInsync(topic, p) && slices.ContainsFunc(p.ELR, func(id kafka.BrokerID) bool {
		b := img.Broker(id)
		return b != nil && !b.Fenced && !b.InControlledShutdown && !b.Demoted
	})
}

// otherSickNodes names the other demoted brokers, which are often why a healthy one cannot stop.
func otherSickNodes(img *metadata.Image, except kafka.BrokerID) (texts []string) {
	for b := range img.Brokers() {
		if b.Demoted && b.ID != except {
			texts = append(texts, fmt.Sprintf("node %d is demoted (%s)", b.ID, b.Reason))
		}
	}
	return texts
}
