package store

import (
	"testing"
	"testing/synctest"

	"chronik/internal/base/kafka"
	"chronik/internal/testing/vfstest"
)

// The last epoch with records is known without opening the log, also after a leader has started an
// epoch without records.
func TestLastRecordEpochWithoutOpening(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := vfstest.NewMem(0)
		s := openStore(t, mem, nil)
		p := create(t, s, 1)
		for epoch := range kafka.LeaderEpoch(3) {
			if err := p.StartEpoch(background, epoch); err != nil {
				t.Fatal(err)
			}
			if epoch < 2 {
				produce(t, p, epoch, 10, "a")
			}
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		s = openStore(t, mem, nil)
		defer func() { _ = s.Close() }()
		p = s.Partition(id(1))
		if got := p.LastRecordEpoch(); got != 1 || p.log.Load() != nil {
			t.Fatalf("the last record has epoch %d, want 1; the log is open: %v", got, p.log.Load() != nil)
		}
		if err := p.StartEpoch(background, 3); err != nil {
			t.Fatal(err)
		}
		if got := p.LastRecordEpoch(); got != 1 || p.log.Load() != nil {
			t.Fatalf("after another epoch the last record has epoch %d, want 1; the log is open: %v", got, p.log.Load() != nil)
		}
		if err := mem.Remove("data/partitions/" + id(1).String() + "/leader-epochs"); err != nil {
			t.Fatal(err)
		}
		if got := p.LastRecordEpoch(); got != 1 || p.log.Load() == nil {
			t.Fatalf("without the file, the last record has epoch %d, want 1; the log is open: %v", got, p.log.Load() != nil)
		}
	})
}

// The size of a log with several segments is known without opening it.
func TestSizeWithoutOpening(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := vfstest.NewMem(0)
		s := openStore(t, mem, nil)
		p := create(t, s, 1)
		for range 200 {
			produce(t, p, 0, 1000, "a")
		}
		waitDurable(t, p)
		p.SetHighWatermark(p.LogEnd())
		if err := p.SetLogStart(background, 90); err != nil {
			t.Fatal(err)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		s = openStore(t, mem, nil)
		defer func() { _ = s.Close() }()
		p = s.Partition(id(1))
		size, err := p.Bytes()
		if err != nil || p.log.Load() != nil {
			t.Errorf("size: %v; the log is open: %v", err, p.log.Load() != nil)
		}
		cached := p.closedBytes.Load()
		if again, err := p.Bytes(); again != size || err != nil || cached == 0 {
			t.Errorf("the second time: %d bytes of which %d are cached, want %d (%v)", again, cached, size, err)
		}
		if want := logOf(p).Size(); size != want || want < 110_000 {
			t.Errorf("the closed log has %d bytes, the open one %d", size, want)
		}
	})
}
