package httpapi

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/http/api"
)

// mayStopBarrier limits how long a node waits for a controller before the node refuses to answer.
const mayStopBarrier = 3 * time.Second

// getMayStop needs a controller: an isolated node does not know which other nodes are running.
func getMayStop(c *Components, r *http.Request) (any, int, error) {
	if c.API != nil {
		ctx, cancel := context.WithTimeout(r.Context(), mayStopBarrier)
		defer cancel()
		if err := c.API.Store.Barrier(ctx); err != nil {
			return nil, http.StatusServiceUnavailable, fmt.Errorf(
				"node %d does not know the state of the cluster, because it reaches no controller: %w", c.NodeID, err)
		}
	}
	img := c.Metadata.Image()
	id, err := brokerNamed(img, r.PathValue("node"))
	if err != nil {
		return nil, http.StatusNotFound, err
	}
	voters, _ := quorum(img, c.NodeID)
	reasons := mayNotStop(img, voters, id)
	return api.MayStopView{MayStop: len(reasons) == 0, Reasons: orEmpty(reasons)}, 0, nil
}

// mayNotStop returns what the cluster would lack without the broker: a quorum, a leader, or in-sync
// replicas for acks=all. A broker that was stopped before must have recovered.
func mayNotStop(img *metadata.Image, voters []kafka.BrokerID, id kafka.BrokerID) (reasons []string) {
	left := 0
	for _, v := range voters {
		if b := img.Broker(v); v != id && b != nil && !b.Fenced && !b.InControlledShutdown && !img.LostVote(b) {
			left++
		}
	}
	if slices.Contains(voters, id) && left <= len(voters)/2 {
		reasons = append(reasons, fmt.Sprintf("%d of %d voters would be left, which is no majority", left, len(voters)))
	}
	unavailable, examples := 0, []string{}
	recovering := map[kafka.BrokerID]int{}
	for topic := range img.Topics() {
		for p := range topic.Partitions.All() {
			if !slices.Contains(p.ISR, id) {
				continue
			}
			for _, other := range p.Settled(p.Replicas) {
				if b := img.Broker(other); b != nil && (b.Fenced || !b.Slow) && !slices.Contains(p.ISR, other) {
					recovering[other]++
				}
			}
			if !img.Needs(topic, p, id) {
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
