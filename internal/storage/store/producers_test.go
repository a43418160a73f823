package store

import (
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/budget"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/storage/log"
	"chronik/internal/testing/vfstest"
)

// writeOnce lets the producers in [from, to) write one batch each, a millisecond apart.
func writeOnce(t *testing.T, p *Partition, from, to kafka.ProducerID) {
	t.Helper()
	for id := from; id < to; id++ {
		if _, err := p.Append(idempotent(id, 0), 0, record.FromClient); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Millisecond)
	}
}

func TestExpiredProducersStayExpiredAfterARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hourly := func(o *testOptions) { o.Config.ProducerIDExpiration = time.Hour }
		fs := vfstest.NewMem(0)
		s := openStore(t, fs, hourly)
		p := create(t, s, 1)
		writeOnce(t, p, 0, 3)
		time.Sleep(50 * time.Minute)
		writeOnce(t, p, 3, 4)
		time.Sleep(21 * time.Minute)
		fs = fs.PowerLoss(rand.New(rand.NewPCG(1, 1)))
		_ = s.Close() // its disk is gone

		s = openStore(t, fs, hourly)
		p = s.Partition(id(1))
		if states := logOf(p).ProducerStates(); len(states) != 1 {
			t.Errorf("after a power loss: %+v, want only producer 3", states)
		}
		if r, err := p.Append(idempotent(3, 0), 0, record.FromClient); err != nil || !r.Duplicate {
			t.Errorf("the retry of a live producer with old timestamps: %+v, %v", r, err)
		}
		writeOnce(t, p, 10, 30)
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}

		time.Sleep(time.Hour)
		s = openStore(t, fs, hourly)
		defer s.Close()
		if states := logOf(s.Partition(id(1))).ProducerStates(); len(states) != 0 {
			t.Errorf("%d producers have outlived their expiry in a stopped node", len(states))
		}
	})
}

// storeFor100 returns a running store with a budget of 100 producers.
func storeFor100(t *testing.T) *Store {
	s := openStore(t, vfstest.NewMem(0), func(o *testOptions) { o.NoBackground = true })
	s.producers.Budget = budget.New(budget.Kind{}, 100*log.ProducerBytes)
	s.producers.evictAt.Store(s.producers.Percent(evictTo + evictStep))
	go s.Run(background)
	return s
}

func TestTheLongestIdleProducersAreEvicted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := storeFor100(t)
		defer s.Close()
		uncommitted := create(t, s, 1)
		older := create(t, s, 2)
		newer := create(t, s, 3)
		writeOnce(t, uncommitted, 0, 10)
		writeOnce(t, older, 0, 100)
		writeOnce(t, newer, 0, 100)
		older.SetHighWatermark(100)
		newer.SetHighWatermark(100)
		time.Sleep(RetryWindow - time.Second)
		if got := s.producers.Status(); got.Items != 210 {
			t.Fatalf("producers that may still retry were evicted: %+v", got)
		}
		time.Sleep(time.Minute)
		if got := s.producers.Status(); got.Items != 80 || got.Evicted != 130 {
			t.Errorf("after the retry window: %+v", got)
		}
		if !logOf(uncommitted).HasProducer(0) || logOf(newer).HasProducer(29) || !logOf(newer).HasProducer(30) {
			t.Error("the wrong producers were evicted")
		}
		if _, err := older.Append(idempotent(0, 1), 0, record.FromClient); err != nil {
			t.Errorf("an evicted producer continues: %v", err)
		}
	})
}

func TestProducersOfFollowersAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := storeFor100(t)
		defer s.Close()
		led := create(t, s, 1)
		writeOnce(t, led, 0, 10)
		followed := create(t, s, 2)
		followed.Follow(0)
		for id := range kafka.ProducerID(500) {
			b := record.Batch(idempotent(id, 0))
			b.SetBaseOffset(kafka.Offset(id))
			b.SetLeaderEpoch(0)
			if _, err := followed.AppendReplicated(b, false); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Millisecond)
			if got := s.producers.Status(); got.Items > 10+copiedMost+evictStep {
				t.Fatalf("%+v", got)
			}
		}
		if !logOf(led).HasProducer(0) || !logOf(followed).HasProducer(500-copiedMost) {
			t.Error("the wrong producers were evicted")
		}
	})
}

func TestRetryingProducersAreNotEvicted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := storeFor100(t)
		defer s.Close()
		p := create(t, s, 1)
		writeOnce(t, p, 0, 100)
		time.Sleep(2 * RetryWindow) // nothing is committed
		writeOnce(t, p, 0, 1)
		p.NoteRetry(1)
		p.SetHighWatermark(100)
		time.Sleep(time.Minute)
		if logOf(p).HasProducer(2) {
			t.Error("an idle producer was not evicted")
		}
		writeOnce(t, p, 0, 2)
		if end := p.LogEnd(); end != 100 {
			t.Errorf("%d retries were stored again", end-100)
		}
	})
}
