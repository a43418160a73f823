package kafkaapi

import (
	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/replica"
	"chronik/internal/storage/log"
)

// When the store cannot evict enough idle producers, new ones are refused in stages, so that
// running applications notice last. The stages are percentages of the budget.
//
// A producer is refused at its first batch. Its ID takes no memory, and InitProducerId has no good
// way to refuse: the response has no message, and Java repeats the request forever, without a log
// line and without expiring the records that wait.
const (
	refuseCreators = 100 // new producers of the applications that cause the growth
	refuseNew      = 150 // all producers that have not written on their connection
	refuseRunning  = 200 // every producer's first batch in a partition
)

// connProducer is what a connection remembers of the producer that uses it.
type connProducer struct {
	contain.Mutex
	running  kafka.ProducerID // the last producer that was admitted, if admitted is set
	admitted bool
}

// limitsProducers reports whether the budget applies to a request. The node's own producers, as for
// HTTP, reuse their IDs.
func (h *Handlers) limitsProducers(r *Request) bool {
	return h.Producers != nil && r.Conn != nil && r.Conn.Login != nil
}

// admitProducer returns a retriable error if a batch would add a producer to a partition, and there
// is no room for it. A producer that continues its sequence after an eviction is always admitted.
func (p *produce) admitProducer(partition *replica.Partition, b record.Batch, order replica.Order) error {
	if p.checks || !p.h.limitsProducers(p.r) || !idempotent(b) {
		return nil
	}
	conn := &p.r.Conn.producer
	if b.BaseSequence() != 0 {
		if order != replica.OrderBehind { // otherwise its first batch may have been refused
			conn.admit(b.ProducerID())
		}
		return nil
	}
	known, err := partition.HasProducer(b.ProducerID())
	if err != nil {
		return nil // the append reports the error, with the details that clients expect
	}
	if known { // since KIP-890, each transaction of a running producer begins with sequence number 0
		conn.admit(b.ProducerID())
		return nil
	}
	full := p.h.Producers.IsFull(p.r.sender, refuseCreators, refuseNew)
	if conn.runs(b.ProducerID()) {
		full = p.h.Producers.IsFull(p.r.sender, refuseRunning, refuseRunning)
	}
	if full {
		return kafka.ErrNotEnoughReplicas.With("%v", p.h.Producers.Refuse(p.r.sender))
	}
	p.h.Producers.Note(p.r.sender, log.ProducerBytes)
	conn.admit(b.ProducerID())
	return nil
}

// runs reports whether a producer has written on this connection.
func (c *connProducer) runs(id kafka.ProducerID) bool {
	c.Lock()
	defer c.Unlock()
	return c.admitted && c.running == id
}

func (c *connProducer) admit(id kafka.ProducerID) {
	c.Lock()
	defer c.Unlock()
	c.running = id
	c.admitted = true
}
