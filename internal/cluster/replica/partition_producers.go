package replica

import (
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/storage/log"
	"chronik/internal/storage/store"
)

// Order is what the caller of Append knows of the earlier batches of an idempotent producer. It
// matters only for a batch that skips sequence numbers.
type Order int8

const (
	OrderOldest  Order = iota // the producer has no earlier batch to resend, so a gap is real
	OrderUnknown              // this node has refused no earlier batch, but another node may have
	OrderBehind               // the producer may still resend an earlier batch that was refused
)

// checkOrder returns a retriable error for a batch that skips sequence numbers, if the producer may
// still fill the gap. The log would instead report the gap, which makes clients store records
// twice, or take the batch as the first of an unknown producer, which loses the earlier ones; see
// internal/node/kafka/kafkaapi/decision-sequence-gaps.md.
func (p *Partition) checkOrder(b record.Batch, order Order) error {
	if order == OrderOldest {
		return nil
	}
	l, err := p.disk.Log()
	if err != nil {
		return err
	}
	skips, last := l.Skips(b)
	if !skips || order == OrderUnknown && !p.mayHaveMissed(last) {
		return nil
	}
	return p.errEarly(b)
}

func (p *Partition) errEarly(b record.Batch) error {
	return kafka.ErrNotEnoughReplicas.With("producer %d sent sequence number %d to %s-%d, but an earlier batch may have been refused; "+
		"resend the unacknowledged batches in order", b.ProducerID(), b.BaseSequence(), p.topic, p.id.Partition)
}

// mayHaveMissed reports whether a producer may still retry a batch that it has sent to an earlier
// leader, or to this node before a restart. last is the leader epoch of its last batch in the log.
func (p *Partition) mayHaveMissed(last kafka.LeaderEpoch) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.leadsSince == 0 || last >= p.mu.leadsSince {
		return false
	}
	return p.node.clock.Now().Sub(p.mu.elected) < store.RetryWindow
}

// NoteRetry keeps a producer whose batch was refused from looking idle; see log.Log.NoteRetry. That
// matters on a follower too, which may lead by the time of the next attempt.
func (p *Partition) NoteRetry(id kafka.ProducerID) { p.disk.NoteRetry(id) }

// HasProducer reports whether the partition has state for a producer. The error is
// NOT_LEADER_OR_FOLLOWER if this node does not lead.
func (p *Partition) HasProducer(id kafka.ProducerID) (bool, error) {
	p.mu.Lock()
	leads := p.mu.role.leads()
	p.mu.Unlock()
	if !leads {
		return false, kafka.ErrNotLeaderOrFollower
	}
	l, err := p.disk.Log()
	if err != nil {
		return false, err
	}
	return l.HasProducer(id), nil
}

// BackdateFollower applies the leader's ages for the producers of the last append.
func (p *Partition) BackdateFollower(epoch kafka.LeaderEpoch, ages log.ProducerAges) error {
	if err := p.order(epoch); err != nil {
		return err
	}
	defer p.ordered.Free()
	p.disk.Backdate(ages)
	return nil
}
