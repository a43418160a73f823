package dedup

import (
	"math"
	"testing"
	"time"

	"chronik/internal/base/record"
)

// A batch that got the answer of an older one with its sequence numbers would be lost.
func TestAnswerEndsBeforeSequenceNumbersWrapAround(t *testing.T) {
	batch := func(sequence int32) record.Batch {
		b := record.NewBuilder()
		b.ProducerID, b.ProducerEpoch, b.BaseSequence = 7, 0, sequence
		b.Add(0, nil, nil)
		return b.Build()
	}
	var s Producers
	var now time.Time
	s.Note(batch(0), Outcome{Dropped: Dropped{Count: 1, Of: 1}}, now)
	s.Note(batch(1), Outcome{}, now)
	if _, found := s.Get(7).Answer(batch(0), now); !found {
		t.Error("a retry gets no answer")
	}
	s.Note(batch(math.MaxInt32/4*3), Outcome{}, now)
	s.Note(batch(math.MaxInt32), Outcome{}, now)
	if _, found := s.Get(7).Answer(batch(0), now); found {
		t.Error("a new batch gets the answer of an old one")
	}
}
