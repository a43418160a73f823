package kafkaapi

import "sync/atomic"

// produceProgress records the progress of Waits, which awaits the acknowledgements of a request one
// after the other.
type produceProgress struct {
	next    int    // index of the first append in produce.waits without a result
	awaited bool   // the partition awaits that append and will call Acknowledged
	wake    func() // the listener's callback, passed to Waits

	acknowledged atomic.Bool // set last by Acknowledged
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
