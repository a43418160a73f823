package traffic

import (
	"strings"
	"sync"
	"sync/atomic"

	"chronik/internal/base/kafka"
)

// Way is a kind of traffic that concerns racks.
type Way int

const (
	Replicated Way = iota // to followers in other racks, over the network
	Relayed               // the same, through the bucket
	ReadNear              // by consumers that name this node's rack
	ReadFar               // by consumers that name another rack
	ReadHTTP              // by nodes, for the console and the HTTP API, where client.rack does not apply
	ways
)

// delayedMax is the number of writers of a topic for which [Meter.Delayed] counts.
const delayedMax = 100

type rackCounts struct {
	bytes [ways]atomic.Int64

	mu      sync.Mutex
	delayed map[Producer]*Batches
}

// Producer stands for the producers with one client ID and principal.
type Producer struct{ Client, Principal string }

// Batches counts the batches of a producer.
type Batches struct {
	Count, Bytes int64
	Held         int64 // those that the producer has held back until an earlier one was acknowledged
}

// Add counts bytes of a topic. m may be nil.
func (m *Meter) Add(topic kafka.TopicID, w Way, bytes int64) {
	if m == nil {
		return
	}
	if c := m.countsOf(topic); c != nil {
		c.racks.bytes[w].Add(bytes)
	}
}

// Delayed counts a batch whose acknowledgement waits for the bucket. m may be nil.
func (m *Meter) Delayed(w Writer, bytes int64, held bool) {
	if m == nil {
		return
	}
	counts := m.countsOf(w.Topic)
	if counts == nil {
		return
	}
	c, client := &counts.racks, w.Client[:min(len(w.Client), clientMax)]
	c.mu.Lock()
	defer c.mu.Unlock()
	b := c.delayed[Producer{client, w.Principal}]
	if b == nil {
		if len(c.delayed) == delayedMax {
			return
		}
		if b = new(Batches); c.delayed == nil {
			c.delayed = map[Producer]*Batches{}
		}
		c.delayed[Producer{strings.Clone(client), strings.Clone(w.Principal)}] = b
	}
	if b.Count, b.Bytes = b.Count+1, b.Bytes+bytes; held {
		b.Held++
	}
}

// Racks is what a node has counted for one topic in the last minute.
type Racks struct {
	In, Out float64       // all bytes from and to clients, per second
	Ways    [ways]float64 // bytes per second
	Delayed map[Producer]Batches
}

// Racks returns the topics with traffic.
func (r TopicRates) Racks() map[kafka.TopicID]*Racks {
	all := map[kafka.TopicID]*Racks{}
	for _, step := range r.steps {
		for key, counts := range step.topics.Range {
			topic := key.(kafka.TopicID)
			if all[topic] == nil {
				all[topic] = &Racks{}
			}
			all[topic].add(counts.(*topicCounts), r.seconds)
		}
	}
	return all
}

// RacksOf returns the counts of one topic.
func (r TopicRates) RacksOf(topic kafka.TopicID) *Racks {
	sum := &Racks{}
	for _, step := range r.steps {
		if counts, ok := step.topics.Load(topic); ok {
			sum.add(counts.(*topicCounts), r.seconds)
		}
	}
	return sum
}

func (sum *Racks) add(c *topicCounts, seconds float64) {
	sum.In, sum.Out = sum.In+float64(c.bytesIn.Load())/seconds, sum.Out+float64(c.bytesOut.Load())/seconds
	for w := range ways {
		sum.Ways[w] += float64(c.racks.bytes[w].Load()) / seconds
	}
	c.racks.mu.Lock()
	defer c.racks.mu.Unlock()
	for p, b := range c.racks.delayed {
		if sum.Delayed == nil {
			sum.Delayed = map[Producer]Batches{}
		}
		have := sum.Delayed[p]
		sum.Delayed[p] = Batches{Count: have.Count + b.Count, Bytes: have.Bytes + b.Bytes, Held: have.Held + b.Held}
	}
}
