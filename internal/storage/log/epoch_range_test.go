package log

import (
	"testing"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
)

// Followers and recovery forget the producers of an epoch range once, also across a snapshot.
func TestProducersEndWithTheirEpochRange(t *testing.T) {
	var s producers
	apply := func(id kafka.ProducerID, epoch kafka.LeaderEpoch) {
		b := record.NewBuilder()
		b.BaseOffset, b.LeaderEpoch, b.ProducerID, b.ProducerEpoch, b.BaseSequence = s.end, epoch, id, 0, 0
		b.Add(0, nil, nil)
		s.apply(b.Build(), nil, 0)
		var err error
		if s, _, err = decodeProducers(s.encode(s.end, 0), s.end); err != nil {
			t.Fatal(err)
		}
	}
	apply(1, 0)
	apply(2, kafka.EpochRangeSize-1)
	if len(s.byID) != 2 {
		t.Fatalf("%d producers in the first range, want 2", len(s.byID))
	}
	apply(3, kafka.EpochRangeSize)
	apply(4, kafka.EpochRangeSize+1)
	if len(s.byID) != 2 || s.byID[3] == nil || s.byID[4] == nil {
		t.Errorf("producers in the second range: %v, want 3 and 4", s.byID)
	}
}
