package decide

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
)

// Records that queue up on the links of a broker do not show whether its network is narrow, or as
// wide as all others and full. What the others carry does not tell either, because acks=all holds
// them to its pace. So the controller asks them to test the speed of the links between them.
//
// Suppose that broker 1 moves 0.5 MB/s and its links are congested. If brokers 2 and 3 can send
// each other 80 MB/s, they will lead better, and broker 1 is demoted. If they reach only 0.5 MB/s,
// the queue would follow the work, and broker 1 is reported as overloaded.

const (
	// congestionPatience lets the other brokers report their links before one end is blamed.
	congestionPatience = time.Second
	// Another link is wider if it can carry wideFactor times what the congested broker moves.
	wideFactor = 3
	// queueMemory is how long a link counts as full after a report. It outlasts the connection that
	// reports it, which may break for that very reason.
	queueMemory = 30 * time.Second
)

// congestion finds a broker with too little bandwidth: it is an end of all congested links. If
// there is only one, the receiver is to blame, provided that the sender has bandwidth to spare.
func congestion(img *metadata.Image, b *metadata.Broker, p *process, others []*process) symptom {
	var ends []*process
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
			ends = append(ends, other)
			receives = !slices.Contains(other.last.Congested, b.ID) || b.ID > id || b.Demoted
		case slices.Contains(other.last.Congested, b.ID):
			ends = append(ends, other)
		}
	}
	if len(ends) == 0 || len(ends) == 1 && !receives {
		return symptom{}
	}
	if !b.Demoted && p.loaded(metadata.FaultBandwidth) && catchesUp(img, b.ID) { // that fills any link
		return symptom{}
	}
	traffic := p.last.Usage.NetworkBytesPerSecond // 0 if the broker's release does not report it
	wide := func(other *process) bool { return traffic > 0 && other.last.TestedBytesPerSecond > wideFactor*traffic }
	// A demoted broker stays so while its queues last, without further tests.
	own := b.Demoted || most(others, wide) && (len(ends) > 1 || wide(ends[0]))
	ids := lists.Map(ends, func(end *process) kafka.BrokerID { return end.last.Broker })
	return symptom{
		fault: metadata.FaultBandwidth, patience: congestionPatience, doubtful: true, own: own, overloaded: !own,
		text: fmt.Sprintf("its network is slow: records queue up on its links to brokers %v", ids),
	}
}

// speedTest returns the test that a broker should make while another one is congested: that of its
// link to the next healthy broker, in the order of their IDs.
func speedTest(img *metadata.Image, b *metadata.Broker, p *process, others []*process) metadata.SpeedTest {
	if p.congested || !slices.ContainsFunc(others, func(other *process) bool { return other.congested }) {
		return metadata.SpeedTest{}
	}
	healthy := lists.Filter(others, func(other *process) bool { return !other.congested && !img.Broker(other.last.Broker).Demoted })
	if len(healthy) == 0 {
		return metadata.SpeedTest{}
	}
	next := max(0, slices.IndexFunc(healthy, func(other *process) bool { return other.last.Broker > b.ID }))
	return metadata.SpeedTest{Wanted: true, To: healthy[next].last.Broker}
}

// queues has, for each sender, when a broker last reported that its records queue up.
type queues map[kafka.BrokerID]time.Time

func (q *queues) note(now time.Time, senders []kafka.BrokerID) {
	maps.DeleteFunc(*q, func(_ kafka.BrokerID, at time.Time) bool { return now.Sub(at) > queueMemory })
	for _, id := range senders {
		if *q == nil {
			*q = queues{}
		}
		(*q)[id] = now
	}
}

// saturated reports whether a link of the broker has been full, and no single broker is an end of
// all full links. Such links lose packets, so that each of them seems broken now and then.
func saturated(now time.Time, img *metadata.Image, id kafka.BrokerID, brokers []*process) bool {
	serves := func(id kafka.BrokerID) bool { return img.Broker(id) != nil && !img.Broker(id).Demoted }
	full := 0
	ends := map[kafka.BrokerID]int{}
	for _, p := range brokers {
		for sender, at := range p.queues {
			if now.Sub(at) <= queueMemory && serves(sender) && serves(p.last.Broker) {
				full++
				ends[sender]++
				ends[p.last.Broker]++
			}
		}
	}
	return ends[id] > 0 && slices.Max(slices.Collect(maps.Values(ends))) < full
}

// saturated is like the function, but counts the reports of silent brokers, too.
func (v *Liveness) saturated(now time.Time, img *metadata.Image, id kafka.BrokerID) bool {
	return saturated(now, img, id, slices.Collect(maps.Values(v.brokers)))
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
