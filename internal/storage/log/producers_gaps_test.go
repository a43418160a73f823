package log

import (
	"errors"
	"math"
	"testing"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/testing/vfstest"
)

func TestSkips(t *testing.T) {
	const leaderEpoch, known, wraps, unknown = 4, 1, 2, 3
	l := openFresh(t, options(vfstest.NewMem(0), Config{}))
	batch := func(id kafka.ProducerID, epoch kafka.ProducerEpoch, sequence int32) record.Batch {
		b := record.NewBuilder()
		b.ProducerID, b.ProducerEpoch, b.BaseSequence = id, epoch, sequence
		b.Add(1, nil, nil)
		return b.Build()
	}
	for _, b := range []record.Batch{batch(known, 1, 9), batch(wraps, 1, math.MaxInt32-1)} {
		if _, err := l.Append(b, leaderEpoch, record.FromClient); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct {
		what  string
		batch record.Batch
		skips bool
		last  kafka.LeaderEpoch
	}{
		{"the next batch", batch(known, 1, 10), false, kafka.NoLeaderEpoch},
		{"a retry", batch(known, 1, 9), false, kafka.NoLeaderEpoch},
		{"a gap", batch(known, 1, 11), true, leaderEpoch},
		{"a fenced epoch", batch(known, 0, 11), false, kafka.NoLeaderEpoch},
		{"a new epoch", batch(known, 2, 0), false, kafka.NoLeaderEpoch},
		{"a gap in a new epoch", batch(known, 2, 10), true, leaderEpoch},
		{"the last sequence number", batch(wraps, 1, math.MaxInt32), false, kafka.NoLeaderEpoch},
		{"a gap at the last sequence number", batch(wraps, 1, 0), true, leaderEpoch},
		{"a first batch", batch(unknown, 0, 0), false, kafka.NoLeaderEpoch},
		{"a second batch", batch(unknown, 0, 1), true, kafka.NoLeaderEpoch},
	} {
		if skips, last := l.Skips(c.batch); skips != c.skips || last != c.last {
			t.Errorf("%s: %t after leader epoch %d, want %t and %d", c.what, skips, last, c.skips, c.last)
		}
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
	for _, id := range []kafka.ProducerID{1, 2, own} {
		if _, err := produce(l, id, 1, 9, false); err != nil {
			t.Fatal(err)
		}
	}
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
		{"a gap of this cluster's producer", batch(own, 1, 20), 0, kafka.ErrOutOfOrderSequenceNumber},
	} {
		before := l.LogEnd()
		if _, err := l.Append(c.batch, restored, record.FromClient); !errors.Is(err, c.want) || l.LogEnd()-before != c.appended {
			t.Errorf("%s: %d records appended, %v; want %d, %v", c.what, l.LogEnd()-before, err, c.appended, c.want)
		}
	}
}
