package traffic

import (
	"strings"

	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
)

// delayedMax is the number of writers of a topic for which [Meter.Delayed] counts.
const delayedMax = 100

// delayedBatches counts the batches of a topic that waited for the bucket since the last sample.
type delayedBatches struct {
	mu         contain.Mutex
	byProducer map[Producer]*Batches
}

func (d *delayedBatches) take() map[Producer]*Batches {
	d.mu.Lock()
	defer d.mu.Unlock()
	taken := d.byProducer
	d.byProducer = nil
	return taken
}

// Producer stands for the producers with one client ID and principal.
type Producer struct{ Client, Principal string }

// Batches counts the batches of a producer.
type Batches struct {
	Count, Bytes int64
	Held         int64 // those that the producer has held back until an earlier one was acknowledged
}

// Delayed counts a batch whose acknowledgement waits for the bucket. m may be nil.
func (m *Meter) Delayed(w Writer, bytes int64, held bool) {
	if m == nil {
		return
	}
	d := &m.Of(w.Topic).delayed
	client := w.Client[:min(len(w.Client), clientMax)]
	d.mu.Lock()
	defer d.mu.Unlock()
	b := d.byProducer[Producer{client, w.Principal}]
	if b == nil {
		if len(d.byProducer) == delayedMax {
			return
		}
		if b = new(Batches); d.byProducer == nil {
			d.byProducer = map[Producer]*Batches{}
		}
		d.byProducer[Producer{strings.Clone(client), strings.Clone(w.Principal)}] = b
	}
	if b.Count, b.Bytes = b.Count+1, b.Bytes+bytes; held {
		b.Held++
	}
}

// Racks is what a node has counted for one topic in the last minute.
type Racks struct {
	In, Out float64        // all bytes from and to clients, per second
	Ways    [kinds]float64 // per second
	Delayed map[Producer]Batches
}

// Racks returns the topics with traffic.
func (r TopicRates) Racks() map[kafka.TopicID]*Racks {
	all := map[kafka.TopicID]*Racks{}
	for _, step := range r.steps {
		for topic, counts := range step.topics {
			if all[topic] == nil {
				all[topic] = &Racks{}
			}
			all[topic].add(counts, r.seconds)
		}
	}
	return all
}

// RacksOf returns the counts of one topic.
func (r TopicRates) RacksOf(topic kafka.TopicID) *Racks {
	sum := &Racks{}
	for _, step := range r.steps {
		if counts := step.topics[topic]; counts != nil {
			sum.add(counts, r.seconds)
		}
	}
	return sum
}

func (sum *Racks) add(c *stepCounts, seconds float64) {
	sum.In += float64(c.Counts[BytesIn]) / seconds
	sum.Out += float64(c.Counts[BytesOut]) / seconds
	for k, n := range c.Counts {
		sum.Ways[k] += float64(n) / seconds
	}
	for p, b := range c.delayed {
		if sum.Delayed == nil {
			sum.Delayed = map[Producer]Batches{}
		}
		have := sum.Delayed[p]
		sum.Delayed[p] = Batches{Count: have.Count + b.Count, Bytes: have.Bytes + b.Bytes, Held: have.Held + b.Held}
	}
}
