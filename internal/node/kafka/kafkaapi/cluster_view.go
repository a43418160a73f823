package kafkaapi

import (
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// Authorized operations as bit sets (KIP-430; bit n is Kafka's AclOperation n). Without
// authorization every operation that Kafka supports is allowed: on topics read, write, create,
// delete, alter, describe, describe and alter configs; on the cluster create, alter, describe,
// cluster action, describe and alter configs, idempotent write.
const (
	topicOperations   int32 = 1<<3 | 1<<4 | 1<<5 | 1<<6 | 1<<7 | 1<<8 | 1<<10 | 1<<11
	clusterOperations int32 = 1<<5 | 1<<7 | 1<<8 | 1<<9 | 1<<10 | 1<<11 | 1<<12
	notRequested      int32 = -1 << 31
)

// view is the cluster as seen by one connection: the metadata, and each broker's address for the
// connection's listener.
type view struct {
	img      *metadata.Image
	listener string
	local    Address // the address that the client dialled

	// originals are the result of Handlers.Originals. A client that learned their addresses would
	// use the wrong cluster.
	originals []kafka.BrokerID

	// vouched is Handlers.vouched while this node is stale, else nil. It is set only for Metadata
	// responses.
	vouched func(*metadata.Topic, int32) bool
}

func (h *Handlers) view(conn *Conn) view {
	v := view{img: h.Store.Image(), listener: "tcp"}
	if h.Originals != nil {
		v.originals = h.Originals()
	}
	if conn != nil {
		v.local = conn.Local
		for i, l := range h.Static.Kafka {
			if i == 0 || l.Given == conn.Listener { // requests over HTTP see the first listener
				v.listener = l.Name
			}
		}
	}
	return v
}

// broker returns a broker that clients may know; nil if there is none with the ID.
func (v *view) broker(id kafka.BrokerID) *metadata.Broker {
	if slices.Contains(v.originals, id) {
		return nil
	}
	return v.img.Broker(id)
}

// address returns the broker's address for the client. ok is false if the broker is unknown or has
// no such listener.
func (v *view) address(id kafka.BrokerID) (addr Address, rack string, ok bool) {
	b := v.broker(id)
	if b == nil {
		return Address{}, "", false
	}
	for _, e := range v.img.Advertised(b) {
		if e.Listener != v.listener {
			continue
		}
		if e.Host == "" {
			return v.local, b.Rack, true
		}
		return Address{Host: e.Host, Port: e.Port}, b.Rack, true
	}
	return Address{}, "", false
}

// alive reports whether the broker is unfenced and has this listener.
func (v *view) alive(id kafka.BrokerID) bool {
	b := v.broker(id)
	return b != nil && !b.Fenced && slices.ContainsFunc(b.Endpoints, func(e metadata.Endpoint) bool { return e.Listener == v.listener })
}

// controller returns the broker to send administrative requests to. Any broker accepts such
// requests, so the result is this broker if the controller is unknown or unreachable.
func (h *Handlers) controller(v *view) int32 {
	if id := h.Store.Controller(); id != kafka.NoLeader && v.alive(id) && !h.unreachable(id) {
		return int32(id)
	}
	if v.alive(h.NodeID) {
		return int32(h.NodeID)
	}
	for b := range v.img.Brokers() {
		if v.alive(b.ID) {
			return int32(b.ID)
		}
	}
	return -1
}

// offline returns the replicas that are not alive.
func (v *view) offline(replicas []kafka.BrokerID) []int32 {
	offline := []int32{}
	for _, id := range replicas {
		if !v.alive(id) {
			offline = append(offline, int32(id))
		}
	}
	return offline
}

// brokerIDs converts IDs for a response. The result is never nil, which would be sent as null.
func brokerIDs(ids []kafka.BrokerID) []int32 {
	if len(ids) == 0 {
		return []int32{}
	}
	return metadata.BrokerNumbers(ids)
}

// brokersOf converts the broker IDs of a request. The result is never nil, because nil means "not
// given" in the controller's commands.
func brokersOf(numbers []int32) []kafka.BrokerID {
	return append([]kafka.BrokerID{}, metadata.BrokerIDs(numbers)...)
}

// leaderHint is a partition's leader, for a client that sent a request to another node or with an
// old epoch (KIP-951).
type leaderHint struct {
	node  nodeEndpoint
	epoch kafka.LeaderEpoch
}

// leaderHint returns the partition's leader. ok is false if the leader is uncertain. A client
// retries at once on a hint, so this node names itself only after it has taken over.
func (h *Handlers) leaderHint(conn *Conn, topic string, partition int32) (leaderHint, bool) {
	image := h.Store.Image()
	t := image.Topic(topic)
	if t == nil {
		return leaderHint{}, false
	}
	p := t.Partitions.At(partition)
	if p == nil || p.Leader == kafka.NoLeader || h.unreachable(p.Leader) || h.stale() {
		return leaderHint{}, false
	}
	if p.Leader == h.NodeID {
		local, err := h.Replicas.Partition(kafka.TopicPartition{Topic: t.ID, Partition: partition})
		if err != nil {
			return leaderHint{}, false
		}
		if _, epoch, led := local.Leader(); !led || epoch != p.LeaderEpoch || !h.Replicas.LeaseValid() {
			return leaderHint{}, false
		}
	}
	node, ok := h.endpointOf(conn, p.Leader)
	return leaderHint{node, p.LeaderEpoch}, ok
}

// addNode adds an endpoint unless it is present.
func addNode(nodes []nodeEndpoint, n nodeEndpoint) []nodeEndpoint {
	if slices.ContainsFunc(nodes, func(o nodeEndpoint) bool { return o.id == n.id }) {
		return nodes
	}
	return append(nodes, n)
}

// endpointOf returns the broker's endpoint for the client. ok is false if the broker is not alive.
func (h *Handlers) endpointOf(conn *Conn, id kafka.BrokerID) (nodeEndpoint, bool) {
	v := h.view(conn)
	addr, rack, ok := v.address(id)
	ok = ok && v.alive(id)
	return nodeEndpoint{id: id, host: addr.Host, port: addr.Port, rack: orNull(rack)}, ok
}
