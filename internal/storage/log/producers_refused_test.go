package log

import (
	"errors"
	"testing"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/testing/vfstest"
)

type setClock struct {
	clock.System
	now time.Time
}

func (c *setClock) Now() time.Time { return c.now }

// TestRefusedBatchIsNotOvertaken checks that a producer without state here begins with the batch
// that was refused first.
func TestRefusedBatchIsNotOvertaken(t *testing.T) {
	o := options(vfstest.NewMem(0), Config{})
	at := &setClock{now: time.Unix(1_000_000, 0)}
	o.Clock = at
	l := openFresh(t, o)
	refuse := func(id kafka.ProducerID, epoch kafka.ProducerEpoch, sequence int32) {
		b := record.NewBuilder()
		b.ProducerID, b.ProducerEpoch, b.BaseSequence = id, epoch, sequence
		b.Add(1, nil, nil)
		l.NoteRefused(b.Build())
	}
	check := func(id kafka.ProducerID, epoch kafka.ProducerEpoch, sequence int32, want *kafka.Error) {
		t.Helper()
		if _, err := produce(l, id, epoch, sequence, false); want == nil && err != nil || want != nil && !errors.Is(err, want) {
			t.Fatalf("producer %d, epoch %d, sequence number %d: %v, want %v", id, epoch, sequence, err, want)
		}
	}
	refuse(1, 0, 41)
	refuse(1, 0, 40)
	refuse(1, 0, 42)
	check(1, 0, 41, kafka.ErrOutOfOrderSequenceNumber)
	check(1, 0, 40, nil)
	check(1, 0, 41, nil)
	refuse(1, 0, 42) // the state shows the order
	check(1, 0, 42, nil)
	if len(l.mu.refused) != 0 {
		t.Errorf("%d refused batches of a known producer", len(l.mu.refused))
	}

	refuse(2, 0, 0)
	check(2, 1, 5, nil) // another epoch
	refuse(3, 0, 0)
	at.now = at.now.Add(refusedKept + time.Second)
	check(3, 0, 1, nil) // the producer has given up the batch
	for id := range kafka.ProducerID(2 * refusedMax) {
		refuse(100+id, 0, 0)
		at.now = at.now.Add(refusedKept / refusedMax * 2)
	}
	if n := len(l.mu.refused); n > refusedMax {
		t.Errorf("%d refused batches are kept", n)
	}
}

// After a restore, a producer of the lost cluster may skip sequence numbers, but only once.
func TestSequencesAfterARestore(t *testing.T) {
	const restored, own = 1000, 9
	o := options(vfstest.NewMem(0), Config{})
	o.LostBetween = func(id kafka.ProducerID, earlier, later kafka.LeaderEpoch) bool {
		return id != own && later-earlier >= restored
	}
	l := openFresh(t, o)
	batch := func(id kafka.ProducerID, epoch kafka.ProducerEpoch, sequence int32) []byte {
		b := record.NewBuilder()
		b.ProducerID, b.ProducerEpoch = id, epoch
		b.BaseSequence = sequence
		b.Add(1, nil, nil)
		return b.Build()
	}
	for _, id := range []kafka.ProducerID{1, 2, 3, own} {
		if _, err := produce(l, id, 1, 9, false); err != nil {
			t.Fatal(err)
		}
	}
	l.NoteRefused(batch(3, 1, 20))
	for _, c := range []struct {
		what     string
		batch    []byte
		appended kafka.Offset
		want     error
	}{
		{"a retry", batch(1, 1, 9), 0, nil},
		{"an old batch", batch(1, 1, 3), 0, kafka.ErrOutOfOrderSequenceNumber},
		{"an old epoch", batch(1, 0, 20), 0, kafka.ErrInvalidProducerEpoch},
		{"the first gap", batch(1, 1, 20), 1, nil},
		{"its retry", batch(1, 1, 20), 0, nil},
		{"a second gap", batch(1, 1, 30), 0, kafka.ErrOutOfOrderSequenceNumber},
		{"an epoch whose start is lost", batch(2, 2, 5), 1, nil},
		{"the successor of a refused batch", batch(3, 1, 21), 0, kafka.ErrOutOfOrderSequenceNumber},
		{"the refused batch", batch(3, 1, 20), 1, nil},
		{"a gap of this cluster's producer", batch(own, 1, 20), 0, kafka.ErrOutOfOrderSequenceNumber},
	} {
		before := l.LogEnd()
		if _, err := l.Append(c.batch, restored, record.FromClient); !errors.Is(err, c.want) || l.LogEnd()-before != c.appended {
			t.Errorf("%s: %d records appended, %v; want %d, %v", c.what, l.LogEnd()-before, err, c.appended, c.want)
		}
	}
}
