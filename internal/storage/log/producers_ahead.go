package log

import (
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
)

// A leader that drops duplicates acknowledges sequence numbers which never reach the log, so a
// producer can be ahead of its state here. Such a leader judges the sequence numbers itself, from
// Sequences, and appends with the origin record.FromClientAhead.

// Sequences is what a log knows of the sequence numbers of a batch's producer.
type Sequences struct {
	Anywhere bool              // the log has no state for the producer, and takes any sequence number
	Fenced   bool              // it has a newer producer epoch than the batch
	Next     int32             // the sequence number that it expects in the batch's producer epoch
	LastLed  kafka.LeaderEpoch // of the producer's last batch; NoLeaderEpoch if the log remembers none
	Recent   [duplicateWindow]StoredBatch
	Retained int // the number of Recent: the last batches of the batch's producer epoch, oldest first
}

// StoredBatch is one of a producer's last batches.
type StoredBatch struct {
	FirstSequence, LastSequence int32
	BaseOffset                  kafka.Offset
	MaxTimestamp                int64
}

// Sequences returns the state against which a leader in epoch would check b.
func (l *Log) Sequences(b record.Batch, epoch kafka.LeaderEpoch) Sequences {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.producers.enter(epoch)
	s := Sequences{LastLed: kafka.NoLeaderEpoch}
	p := l.mu.producers.byID[b.ProducerID()]
	if p == nil {
		check := l.mu.checks[b.ProducerID()]
		s.Anywhere = !b.Transactional() || check == nil || !check.v2 // see checkBegins
		return s
	}
	s.Fenced = b.ProducerEpoch() < p.epoch
	if p.count > 0 {
		s.LastLed = l.mu.epochs.at(p.batches[p.count-1].lastOffset)
	}
	if p.count == 0 || b.ProducerEpoch() != p.epoch {
		return s
	}
	s.Next, s.Retained = record.AddSequence(p.lastSequence(), 1), int(p.count)
	for i, d := range p.batches[:p.count] {
		s.Recent[i] = StoredBatch{d.firstSequence(), d.lastSequence, d.firstOffset(), d.timestamp}
	}
	return s
}

// CheckAhead returns the error that Append would return for the producer of a batch
// FromClientAhead. It is for a batch that is acknowledged without being stored.
func (l *Log) CheckAhead(b record.Batch) error {
	l.mu.Lock()
	p := l.mu.producers.get(b.ProducerID())
	l.mu.Unlock()
	return p.check(l, b, nil, record.FromClientAhead)
}

// InTransaction reports whether a producer has an open transaction in the log.
func (l *Log) InTransaction(id kafka.ProducerID) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	p := l.mu.producers.byID[id]
	return p != nil && p.txnFirst != kafka.NoOffset
}

// isAhead reports whether a batch may skip sequence numbers because of its origin.
func (p *producer) isAhead(b record.Batch, origin record.Origin) bool {
	if origin != record.FromClientAhead {
		return false
	}
	return p.count == 0 || b.ProducerEpoch() != p.epoch || SequenceBefore(p.lastSequence(), b.BaseSequence())
}
