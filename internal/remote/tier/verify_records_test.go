package tier

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"chronik/internal/base/erased"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/remote/format"
	"chronik/internal/storage/log"
)

func TestCompleteness(t *testing.T) {
	b := record.NewBuilder()
	b.ProducerID, b.ProducerEpoch, b.BaseSequence, b.Transactional = 7, 0, 0, true
	b.Add(1000, nil, []byte("v"))
	batches := [][]byte{b.Build(), record.AppendEndTransaction(nil, 7, 0, record.EndTransaction{Type: record.ControlAbort}, 1000)}
	record.Batch(batches[1]).SetBaseOffset(1)
	aborted := []log.AbortedTransaction{{ProducerID: 7, LastOffset: 1}}
	for _, c := range []struct {
		batches   [][]byte
		aborted   []log.AbortedTransaction
		compacted bool
		want      string
	}{
		{batches, aborted, false, "<nil>"},
		{batches, nil, false, "offsets 0 to 1 was aborted"},
		{batches[1:], nil, false, "no records at the offsets 0 to 0"},
		{batches[:1], aborted, false, "no records at the offsets 1 to 1"},
		{batches[1:], nil, true, "<nil>"},
	} {
		s := &format.Segment{Aborted: c.aborted}
		s.End = 2
		whole := completeness{s: s, compacted: c.compacted, open: map[kafka.ProducerID]kafka.Offset{}}
		err := whole.add(slices.Concat(c.batches...))
		if err == nil {
			err = whole.end()
		}
		if !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%d batches, aborted %v: %v, want %q", len(c.batches), c.aborted, err, c.want)
		}
	}
}

// A batch without records shows that the topic was compacted, unless they were erased.
func TestHoleBesideErasedRecord(t *testing.T) {
	b := record.NewBuilder()
	b.LeaderEpoch = 0
	b.Add(1000, nil, []byte("v"))
	for _, l := range []erased.List{{}, erased.ListOf(erased.Range{End: 1})} {
		s := &format.Segment{}
		s.End = 2
		whole := completeness{s: s, erased: l}
		if err := whole.add(record.AppendEmpty(nil, b.Build())); err != nil || (whole.end() == nil) != l.Empty() {
			t.Errorf("with %d erased offsets: %v, %v", l.Count(), err, whole.end())
		}
	}
}

// Only a batch that lacks its last record shows that a deduplicated topic was once compacted.
func TestShortenedBatchExcusesNoHole(t *testing.T) {
	var codecs record.Codecs
	b := record.NewBuilder()
	for range 3 {
		b.Add(1000, nil, []byte("v"))
	}
	for dropped, wantHole := range map[kafka.Offset]bool{1: true, 2: false} {
		keep := &record.Keep{Record: func(e *record.Entry) bool { return e.Offset != dropped }, Horizon: record.NoTimestamp}
		batch, _, err := (&record.Filter{Codecs: &codecs}).Apply(nil, b.Build(), keep)
		whole := completeness{s: &format.Segment{}, shortened: true}
		if whole.s.End = 5; err != nil || whole.add(batch) != nil {
			t.Fatal("cannot read the batch")
		}
		if err := whole.end(); (err != nil) != wantHole {
			t.Errorf("without the record at offset %d: %v", dropped, err)
		}
	}
}
