package dedup

import (
	"maps"
	"math"
	"slices"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
)

// Producers remembers the idempotent producers of a partition that have sent duplicates to its
// present leader. The zero value is empty. It is not safe for concurrent use.
//
// Suppose that the log has a producer's sequence numbers up to 9, and its batch 10 to 14 is
// dropped. The log then expects 10, but the producer sends 15. And if the response is lost, the
// retry must get the same answer, even after the IDs have left the window.
type Producers struct {
	byID map[kafka.ProducerID]*Producer
	// Incomplete means that a producer was forgotten, so any producer may be ahead of the log.
	Incomplete bool
}

// Producer is a producer's state at the leader.
type Producer struct {
	Epoch   kafka.ProducerEpoch
	Next    int32    // the sequence number of its next batch
	answers []answer // for its last batches with duplicates, oldest first
	used    time.Time
}

type answer struct {
	first, last int32 // the sequence numbers of the batch as it was sent
	Outcome
}

// Outcome is what has become of a batch.
type Outcome struct {
	// Base is the offset to which a client adds a record's index; NoOffset if nothing was stored.
	Base kafka.Offset
	// End is the offset up to which the log must be acknowledged, for the originals too.
	End        kafka.Offset
	AppendTime int64
	Dropped    Dropped
}

const (
	answersKept  = 5 // the batches that a producer may have in flight
	producersMax = 1024
)

// Get returns a producer's state, or nil if the log knows all about it.
func (s *Producers) Get(id kafka.ProducerID) *Producer { return s.byID[id] }

// Len returns the number of producers.
func (s *Producers) Len() int { return len(s.byID) }

// Answer returns the outcome of a batch that its producer sends again.
func (p *Producer) Answer(b record.Batch, now time.Time) (Outcome, bool) {
	i := slices.IndexFunc(p.answers, func(a answer) bool {
		return a.first == b.BaseSequence() && a.last == b.LastSequence()
	})
	if i < 0 || p.Epoch != b.ProducerEpoch() {
		return Outcome{}, false
	}
	p.used = now
	return p.answers[i].Outcome, true
}

// Note records the outcome of a producer's newest batch.
func (s *Producers) Note(b record.Batch, o Outcome, now time.Time) {
	p := s.byID[b.ProducerID()]
	if p == nil && o.Dropped.Count == 0 {
		return
	}
	if p == nil {
		p = s.add(b.ProducerID())
	}
	if p.Epoch != b.ProducerEpoch() {
		p.Epoch, p.answers = b.ProducerEpoch(), nil
	}
	p.Next, p.used = record.AddSequence(b.LastSequence(), 1), now
	// Sequence numbers wrap around, and a new batch must not get the answer of an old one.
	p.answers = slices.DeleteFunc(p.answers, func(a answer) bool {
		return record.SubSequence(p.Next, a.first) > math.MaxInt32/2
	})
	if o.Dropped.Count == 0 {
		return
	}
	if len(p.answers) == answersKept {
		p.answers = slices.Delete(p.answers, 0, 1)
	}
	p.answers = append(p.answers, answer{b.BaseSequence(), b.LastSequence(), o})
}

func (s *Producers) add(id kafka.ProducerID) *Producer {
	if len(s.byID) >= producersMax {
		var times []time.Time
		for _, p := range s.byID {
			times = append(times, p.used)
		}
		slices.SortFunc(times, time.Time.Compare)
		s.Forget(times[len(times)/2])
	}
	if s.byID == nil {
		s.byID = map[kafka.ProducerID]*Producer{}
	}
	s.byID[id] = &Producer{}
	return s.byID[id]
}

// Forget drops the producers that have sent nothing after a time.
func (s *Producers) Forget(idleSince time.Time) {
	before := len(s.byID)
	maps.DeleteFunc(s.byID, func(_ kafka.ProducerID, p *Producer) bool { return !p.used.After(idleSince) })
	s.Incomplete = s.Incomplete || len(s.byID) < before
	if len(s.byID) == 0 {
		s.byID = nil
	}
}
