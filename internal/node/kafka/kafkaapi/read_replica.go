package kafkaapi

import (
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/replica"
)

// Consumers read from a replica in their rack (KIP-392) if brokers have racks. The replica is
// chosen as by Apache Kafka's rack-aware selector: the leader if it is in the client's rack;
// otherwise the in-sync replica in that rack with the highest log end offset, if it has the
// requested offset; otherwise the leader. Kafka disables this unless replica.selector.class is set.

// readReplicas chooses the follower that a consumer should read from (KIP-392), for one Fetch
// request. The zero value chooses none.
type readReplicas struct {
	view view
	rack string // the client's rack; empty to read from the leader
	room []replica.ReadReplica
}

// readReplicas returns a selection for consumers whose rack differs from this node's rack.
func (h *Handlers) readReplicas(conn *Conn, r *fetchRequest) readReplicas {
	if r.rack == "" || r.replicaID >= 0 {
		return readReplicas{}
	}
	v := h.view(conn)
	if own := v.img.Broker(h.NodeID); own != nil && own.Rack == r.rack {
		return readReplicas{}
	}
	return readReplicas{view: v, rack: r.rack}
}

// choose returns the replica to read from instead of this node, the leader. NoLeader means this
// node.
func (r *readReplicas) choose(e *fetchEntry) kafka.BrokerID {
	if r.rack == "" {
		return kafka.NoLeader
	}
	r.room = e.partition.ReadReplicas(r.room[:0], e.from)
	best := replica.ReadReplica{Broker: kafka.NoLeader}
	for _, c := range r.room {
		if !r.view.alive(c.Broker) || r.view.img.Broker(c.Broker).Rack != r.rack {
			continue
		}
		if best.Broker == kafka.NoLeader || c.LogEnd > best.LogEnd {
			best = c
		}
	}
	return best.Broker
}

// redirect makes the response name the closer replica instead of returning records. The offsets in
// the response are the leader's.
func (f *fetch) redirect(e *fetchEntry, id kafka.BrokerID) {
	s, err := e.partition.Snapshot(e.currentLeaderEpoch)
	if err != nil {
		e.fail(err)
		return
	}
	e.highWatermark, e.lastStable, e.logStart = s.HighWatermark, s.LastStable, s.LogStart
	e.withAborted = f.req.isolation == replica.ReadCommitted
	e.readReplica = id
}

// sendBack adds the leader as the preferred replica to a follower's NOT_LEADER_OR_FOLLOWER. Java
// returns to the leader on that error. franz-go does so only for a new leader epoch, or after 30
// minutes, and librdkafka 2.0, which sends no epoch, after 5. Both read the preferred replica
// before the error. A client with another epoch needs new metadata instead.
func (f *fetch) sendBack(e *fetchEntry) {
	leader, epoch, _ := e.partition.Leader()
	agrees := e.currentLeaderEpoch == epoch || e.currentLeaderEpoch == kafka.NoLeaderEpoch
	if f.req.rack != "" && leader != f.h.NodeID && agrees {
		e.readReplica = leader
		f.sendsBack = true
	}
}

// sendBackPause delays a response that sends a consumer back. The leader refers it to this node
// again until both have the same view of the ISR, and clients follow a referral at once.
const sendBackPause = 20 * time.Millisecond
