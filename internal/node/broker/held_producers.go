package broker

import (
	"fmt"
	"strings"

	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/node/http/web"
	"chronik/internal/node/kafka/intake"
	"chronik/internal/node/observe/health"
	"chronik/internal/node/observe/metrics"
)

// followerBit returns a follower's bit in the results of replica.Partition.Lacking.
func followerBit(id kafka.BrokerID) intake.Replicas { return 2 << (uint32(id) % 63) }

func (b *Broker) replicaSlowdowns() (all []metrics.ReplicaSlowdown) {
	slowdowns := b.handlers.Intake.Slowdowns()
	all = append(all, metrics.ReplicaSlowdown{Slowdown: slowdowns[0], Broker: b.id})
	for other := range b.controller.Image().Brokers() {
		for _, h := range slowdowns[1:] {
			if other.ID != b.id && h.Replica == followerBit(other.ID) {
				all = append(all, metrics.ReplicaSlowdown{Slowdown: h, Broker: other.ID, Follower: true})
			}
		}
	}
	return all
}

// checkIntake reports the disk and the followers that producers keep waiting for.
func (b *Broker) checkIntake(_ *web.Request, problems *health.Builder) {
	finding := health.Finding{Kind: &health.ProducersHeld}
	var causes []string
	for _, h := range b.replicaSlowdowns() {
		if h.Since.IsZero() {
			continue
		}
		if finding.Since.IsZero() || h.Since.Before(finding.Since) {
			finding.Since = h.Since
		}
		what := "its disk"
		if h.Follower {
			what = fmt.Sprintf("its follower on node %d", h.Broker)
		}
		cause := fmt.Sprintf("they wait for %s, where a write takes %s", what, human.Seconds(h.Latency.Seconds()))
		if h.Refused > 0 {
			cause += fmt.Sprintf(" (batches refused since the node started: %s)", human.Number(h.Refused))
		}
		causes = append(causes, cause)
	}
	if causes != nil {
		finding.Why = strings.Join(causes, "; ")
		problems.Add(finding)
	}
}

// followedBytes returns how much this node has received as a follower.
func (b *Broker) followedBytes() int64 {
	if b.streams == nil {
		return 0
	}
	return b.streams.BytesReceived()
}
