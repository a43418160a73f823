package log

import (
	"testing"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/testing/vfstest"
)

// TestProducersAt: the state at the start of a segment is the one that the producers had there,
// although they went on.
func TestProducersAt(t *testing.T) {
	l := openFresh(t, options(vfstest.NewMem(0), Config{SegmentBytes: 3000}))
	sequence := int32(0)
	produce := func() {
		b := record.NewBuilder()
		b.ProducerID, b.ProducerEpoch, b.BaseSequence = 5, 1, sequence
		b.Add(1, nil, make([]byte, 100))
		mustAppend(t, l, b.Build(), 0)
		sequence++
	}
	for l.Segments() < 2 {
		produce()
	}
	s, ok, err := l.SealedFrom(0)
	if err != nil || !ok {
		t.Fatal("no closed segment", err)
	}
	if _, ok, _ := l.SealedFrom(s.End); ok {
		t.Error("the active segment is not closed")
	}
	for range 2 * duplicateWindow {
		produce()
	}
	for _, synced := range []bool{false, true} {
		if synced {
			if _, err := l.Sync(); err != nil {
				t.Fatal(err)
			}
		}
		b, err := l.ProducersAt(s.End)
		if err != nil {
			t.Fatal(err)
		}
		state, _, err := decodeProducers(b, s.End)
		if err != nil {
			t.Fatal(err)
		}
		p := state.get(5)
		if p.count != duplicateWindow || kafka.Offset(p.lastSequence()) != s.End-1 {
			t.Errorf("synced %v: the last sequence number at offset %d is %d, with %d batches", synced, s.End, p.lastSequence(), p.count)
		}
	}
}
