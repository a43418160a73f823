package kafkaapi

import (
	"strings"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/wire"
)

// produceProgress is the state of [produce.Waits], which awaits the acknowledgements of a Produce
// request's appends one after the other.
type produceProgress struct {
	next    int    // index of the first append in produce.waits without a result
	awaited bool   // the append at index next is awaited; its partition will call Acknowledged
	wake    func() // the listener's callback, passed to Waits

	acknowledged atomic.Bool // set as the last step of Acknowledged
	err          error
}

// Waits implements Pending.
func (p *produce) Waits(wake func()) bool {
	at := &p.wait
	for ; at.next < len(p.waits); at.next++ {
		w := &p.waits[at.next]
		if !at.awaited {
			at.awaited, at.wake = true, wake
			at.acknowledged.Store(false)
			waits, err := w.partition.Await(w.acks, w.appended, p.deadline, p)
			if waits {
				return true
			}
			w.err = err
		} else if at.acknowledged.Load() {
			w.err = w.partition.Confirm(w.acks, at.err)
		} else {
			return true
		}
		at.awaited = false
	}
	return false
}

// Acknowledged implements replica.Acknowledged.
func (p *produce) Acknowledged(err error) {
	wake := p.wait.wake
	p.wait.err = err
	p.wait.acknowledged.Store(true)
	wake()
}

// Cancel implements Pending.
func (p *produce) Cancel() bool {
	w := &p.waits[p.wait.next]
	if !w.partition.Withdraw(w.acks, p) {
		return false
	}
	p.wait.awaited = false
	return true
}

// A decoded Produce request points into its frame, the buffer that it was read into. A large
// request releases the frame right after its appends, without waiting for the acknowledgement. All
// requests of a connection can then reuse one buffer, which stays in the CPU cache.

// copyNamesOfBulk reports whether the request is large, and if so copies its strings out of the
// buffer that it was read into. Call it before the appends, because the audit log and the response
// keep the strings.
func (p *produce) copyNamesOfBulk() bool {
	if p.recordBytes() <= wire.SmallFrame {
		return false
	}
	if id := p.req.TransactionID; id != nil {
		p.req.TransactionID = new(strings.Clone(*id))
	}
	for i := range p.req.Topics {
		p.req.Topics[i].Topic = strings.Clone(p.req.Topics[i].Topic)
	}
	return true
}

// dropRecords removes the last pointers into the buffer that the request was read into, which would
// keep it in memory.
func (p *produce) dropRecords() {
	p.req.UnknownTags = kmsg.Tags{}
	for i := range p.req.Topics {
		t := &p.req.Topics[i]
		t.UnknownTags = kmsg.Tags{}
		for j := range t.Partitions {
			t.Partitions[j].Records, t.Partitions[j].UnknownTags = nil, kmsg.Tags{}
		}
	}
	p.r.Stored = true
}
