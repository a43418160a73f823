package kafkaapi

import (
	"context"
	"maps"
	"slices"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// A client whose broker fails queries another broker for the new leader, often before the
// controller has elected a leader. A response that names the failed broker costs the client its
// connection timeout (10 s in franz-go and Java). Such responses therefore wait for the election.

const (
	// electionMillis bounds the wait of one request: the time of a lease, or of a controller's
	// election and the rest of a lease.
	electionMillis = 2500
	// electionPoll is the interval at which a broker that is reachable again is noticed.
	electionPoll = 50 * time.Millisecond
)

// unreachable reports whether another broker has disconnected or is silent.
func (h *Handlers) unreachable(id kafka.BrokerID) bool {
	return h.Unreachable != nil && id != h.NodeID && h.Unreachable(id)
}

// unreachableBrokers returns the unfenced brokers that are unreachable; nil for none.
func (h *Handlers) unreachableBrokers(img *metadata.Image) map[kafka.BrokerID]bool {
	var unreachable map[kafka.BrokerID]bool
	for b := range img.Brokers() {
		if !b.Fenced && h.unreachable(b.ID) {
			if unreachable == nil {
				unreachable = map[kafka.BrokerID]bool{}
			}
			unreachable[b.ID] = true
		}
	}
	return unreachable
}

// cutOff reports whether this node reaches no majority of the voters. It then learns of no
// election, and a client is better off asking another node soon.
func (h *Handlers) cutOff(img *metadata.Image) bool {
	lost := 0
	for _, voter := range img.Voters() {
		if h.unreachable(voter.ID) {
			lost++
		}
	}
	return lost > 0 && 2*lost >= len(img.Voters())
}

// lostFollowers returns the unreachable brokers if this node is cut off and its lease has ended;
// otherwise nil. The node can serve no request for a partition that has one of them in sync, and
// the majority has probably elected another leader. A client that was sent here would lose a
// request timeout before it asked another node.
func (h *Handlers) lostFollowers(img *metadata.Image) map[kafka.BrokerID]bool {
	if h.LeaseValid == nil || h.LeaseValid() || !h.cutOff(img) {
		return nil
	}
	return h.unreachableBrokers(img)
}

// awaitElection blocks for up to electionMillis while the response would name an unreachable
// broker.
func (h *Handlers) awaitElection(ctx context.Context, names func(img *metadata.Image, unreachable map[kafka.BrokerID]bool) bool) {
	img := h.Store.Image()
	unreachable := h.unreachableBrokers(img)
	if unreachable == nil || h.cutOff(img) || !names(img, unreachable) {
		return
	}
	ctx, cancel := h.within(ctx, electionMillis)
	defer cancel()
	for h.awaitImage(ctx, img.Offset()+1, electionPoll) {
		next := h.Store.Image()
		still := h.unreachableBrokers(next)
		if next == img && maps.Equal(still, unreachable) {
			continue // names is expensive: it may check every partition
		}
		if img, unreachable = next, still; unreachable == nil || !names(img, unreachable) {
			return
		}
	}
}

// awaitImage waits up to d until the image has reached the offset. It returns false if ctx ended.
func (h *Handlers) awaitImage(ctx context.Context, offset metadata.Offset, d time.Duration) bool {
	wait, cancel := context.WithCancel(ctx)
	defer cancel()
	defer h.Clock.AfterFunc(d, cancel).Stop()
	err := h.Store.WaitApplied(wait, offset)
	return ctx.Err() == nil && (err == nil || wait.Err() != nil)
}

// ledBy reports whether one of the brokers leads a partition of the topic.
func ledBy(topic *metadata.Topic, brokers map[kafka.BrokerID]bool) bool {
	if topic == nil {
		return false
	}
	for p := range topic.Partitions.All() {
		if brokers[p.Leader] {
			return true
		}
	}
	return false
}

// anyLedBy is ledBy for the named topics, or for all.
func anyLedBy(img *metadata.Image, all bool, names []string, brokers map[kafka.BrokerID]bool) bool {
	if all {
		for topic := range img.Topics() {
			if ledBy(topic, brokers) {
				return true
			}
		}
		return false
	}
	return slices.ContainsFunc(names, func(name string) bool { return ledBy(img.Topic(name), brokers) })
}
