package decide

import (
	"fmt"
	"slices"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// congestionPatience lets the other brokers report their congested links before one end is blamed.
const congestionPatience = 2 * time.Second

// congestion finds a broker with too little bandwidth: it is an end of all congested links. If
// there is only one, the receiver is to blame, because the sender's other followers keep up.
//
// The broker is reported as overloaded, but not demoted. Nothing shows that the other links could
// carry more: on equal, saturated links the queue would only follow the work.
func congestion(img *metadata.Image, b *metadata.Broker, p *process, others []*process) symptom {
	var ends []kafka.BrokerID
	receives := false
	for _, other := range others {
		id := other.last.Broker
		elsewhere := func(from kafka.BrokerID) bool {
			return from != b.ID && img.Broker(from) != nil && !img.Broker(from).Demoted
		}
		switch {
		case img.Broker(id).Demoted: // commits do not wait for it
		case slices.ContainsFunc(other.last.Congested, elsewhere):
			return symptom{}
		case slices.Contains(p.last.Congested, id):
			ends = append(ends, id)
			receives = !slices.Contains(other.last.Congested, b.ID) || b.ID > id || b.Demoted
		case slices.Contains(other.last.Congested, b.ID):
			ends = append(ends, id)
		}
	}
	if len(ends) == 0 || len(ends) == 1 && !receives {
		return symptom{}
	}
	if !b.Demoted && catchesUp(img, b.ID) { // that fills any link
		return symptom{}
	}
	return symptom{
		fault: metadata.FaultBandwidth, patience: congestionPatience, doubtful: true, overloaded: true,
		text: fmt.Sprintf("its network is slow: records queue up on its links to brokers %v", ends),
	}
}

// catchesUp reports whether one of the broker's replicas has a leader, and is not in its ISR.
func catchesUp(img *metadata.Image, id kafka.BrokerID) bool {
	for _, p := range img.Partitions() {
		if p.Leader != kafka.NoLeader && slices.Contains(p.Replicas, id) && !slices.Contains(p.ISR, id) {
			return true
		}
	}
	return false
}
