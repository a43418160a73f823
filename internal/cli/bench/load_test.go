package bench

import (
	"errors"
	"testing"
	"testing/synctest"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
)

// A gap is an error unless the topic is compacted. Repeated and reordered offsets and invalid
// batches are always errors.
func TestFollows(t *testing.T) {
	b := record.NewBuilder()
	b.Add(1, []byte("k"), []byte("v"))
	batch := record.Batch(b.Build())
	for _, c := range []struct {
		base int64
		gaps bool
		ok   bool
	}{{10, false, true}, {11, false, false}, {9, false, false}, {10, true, true}, {99, true, true}, {9, true, false}} {
		batch.SetBaseOffset(kafka.Offset(c.base))
		if err := follows(batch, 10, c.gaps); (err == nil) != c.ok {
			t.Errorf("%+v: %v", c, err)
		}
	}
	batch.SetBaseOffset(10)
	batch[len(batch)-1] ^= 1
	if err := follows(batch, 10, true); err == nil {
		t.Error("an invalid batch is accepted")
	}
}

func TestFailedWorkerEndsTheLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		failure := errors.New("failed")
		_, err := Drive(t.Context(), &Options{Connections: 1, Duration: unlimited}, "", 1, func(*Worker) error { return failure })
		if !errors.Is(err, failure) {
			t.Error(err)
		}
	})
}
