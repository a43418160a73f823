package kafkaapi

import (
	"time"

	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/replica"
	"chronik/internal/node/observe/traffic"
)

const (
	// A response that takes delayedMin or longer counts as delayed by the bucket.
	delayedMin = 25 * time.Millisecond
	// A request that follows such a response within a tenth of its delay has been waiting for it in
	// the client. The lower bound leaves time for the default linger.ms of 5.
	heldMin, heldMax = 10 * time.Millisecond, 25 * time.Millisecond
)

// count reports an append to the traffic meter.
//
// A producer that replication through the bucket slows down is recognized by the time of its
// requests. Acknowledgements come in bursts, 25 or 250 ms apart. A producer with room for more
// requests sends them at any time, so few follow a burst directly. One that has five requests in
// flight, or waits for each record, sends only then.
func (p *produce) count(topic *metadata.Topic, a *replica.Appended, bytes int, relayed bool) {
	c := p.r.Conn
	if c == nil || a.Duplicate {
		return
	}
	writer := traffic.Writer{Topic: topic.ID, Client: p.r.ClientID, Principal: c.Principal, Host: c.Remote}
	p.h.Traffic.Wrote(writer, int64(a.EndOffset-a.BaseOffset), int64(bytes), p.received)
	if relayed {
		p.relayed = true
		p.h.Traffic.Delayed(writer, int64(bytes), p.received.UnixNano() < c.heldBefore.Load())
	}
}

// noteDelay remembers the time of a response that has waited for the bucket.
func (p *produce) noteDelay() {
	now := p.h.Clock.Now()
	if delay := now.Sub(p.received); delay >= delayedMin {
		p.r.Conn.heldBefore.Store(now.Add(min(max(delay/10, heldMin), heldMax)).UnixNano())
	}
}

// count reports the records of a response to the traffic meter.
func (f *fetch) count(e *fetchEntry) {
	topic := e.partition.ID().Topic
	f.h.Traffic.Read(topic, int64(e.next-e.from), int64(e.size))
	switch {
	case f.h.Traffic == nil:
	case f.tellsPending: // only the nodes' own calls set it
		f.h.Traffic.Add(topic, traffic.ReadHTTP, int64(e.size))
	case f.req.rack == "":
	case f.req.rack == f.h.Static.Rack:
		f.h.Traffic.Add(topic, traffic.ReadNear, int64(e.size))
	default:
		f.h.Traffic.Add(topic, traffic.ReadFar, int64(e.size))
	}
}
