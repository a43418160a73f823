package store

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/storage/log"
	"chronik/internal/testing/vfstest"
)

// idempotent returns a batch of a producer.
func idempotent(producer kafka.ProducerID, sequence int32) []byte {
	b := record.NewBuilder()
	b.ProducerID, b.ProducerEpoch, b.BaseSequence = producer, 0, sequence
	b.Add(1000, nil, fmt.Appendf(nil, "%d of %d", sequence, producer))
	return b.Build()
}

// leadersState returns the reset state of a log with offsets 0 to 21 in two epochs, whose log start
// is 20. Producer 7 wrote its last record at offset 4, producer 8 wrote before and after the log
// start.
func leadersState(t *testing.T) log.ResetState {
	t.Helper()
	s := openStore(t, vfstest.NewMem(0), nil)
	defer s.Close()
	p := create(t, s, 1)
	sequence := map[kafka.ProducerID]int32{}
	for i := range 22 {
		producer := kafka.ProducerID(8)
		if i < 5 {
			producer = 7
		}
		if _, err := p.Append(idempotent(producer, sequence[producer]), kafka.LeaderEpoch(i/12), record.FromClient); err != nil {
			t.Fatal(err)
		}
		sequence[producer]++
	}
	waitDurable(t, p)
	p.SetHighWatermark(22)
	if err := p.SetLogStart(background, 20); err != nil {
		t.Fatal(err)
	}
	b, err := logOf(p).ResetState()
	if err != nil {
		t.Fatal(err)
	}
	if want := []kafka.EpochOffset{{Epoch: 1, Offset: 12}}; b.Offset != 20 || !slices.Equal(b.Epochs, want) || len(b.Producers) == 0 {
		t.Fatalf("offset %d, epochs %v, %d bytes of producers", b.Offset, b.Epochs, len(b.Producers))
	}
	return b
}

// began checks that a partition has the state of a reset with leadersState.
func began(t *testing.T, p *Partition, context string) {
	t.Helper()
	if p.LogStart() != 20 || p.LogEnd() != 20 || p.DurableEnd() != 20 {
		t.Errorf("%s: offsets %d to %d, durable %d", context, p.LogStart(), p.LogEnd(), p.DurableEnd())
	}
	if e := logOf(p).EpochForOffset(19); e != 1 || p.LastRecordEpoch() != kafka.NoLeaderEpoch {
		t.Errorf("%s: epoch %d before the log start, last record in epoch %d", context, e, p.LastRecordEpoch())
	}
	for _, test := range []struct {
		producer kafka.ProducerID
		sequence int32
		at       kafka.Offset
	}{{7, 4, 4}, {7, 0, 0}, {8, 14, 19}} {
		r, err := p.Append(idempotent(test.producer, test.sequence), 1, record.FromClient)
		if err != nil || !r.Duplicate || r.BaseOffset != test.at {
			t.Errorf("%s: repeated batch %d of producer %d: %+v, %v", context, test.sequence, test.producer, r, err)
		}
	}
	if _, err := p.Append(idempotent(8, 16), 1, record.FromClient); !errors.Is(err, kafka.ErrOutOfOrderSequenceNumber) {
		t.Errorf("%s: batch after a sequence gap: %v", context, err)
	}
}

// A reset durably restores the leader's epochs and producers.
func TestResetRestoresState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := leadersState(t)
		for _, how := range []string{"running", "close", "kill", "power", "checkpoint and kill", "checkpoint and power", "checkpoint twice and power"} {
			fs := vfstest.NewMem(0)
			s := openStore(t, fs, func(o *testOptions) { o.NoBackground = true })
			p := create(t, s, 2)
			for i := range 40 {
				produce(t, p, 0, 1000, fmt.Sprint(i))
			}
			waitDurable(t, p)
			if err := s.Checkpoint(); err != nil {
				t.Fatal(err)
			}
			if err := p.Reset(background, b); err != nil {
				t.Fatal(err)
			}
			crash := func(power bool) {
				if power {
					fs = fs.PowerLoss(rand.New(rand.NewPCG(2, 2)))
				} else {
					fs = fs.Kill()
				}
				s.Close()
			}
			checkpoint := func() {
				if err := s.Checkpoint(); err != nil {
					t.Fatal(err)
				}
			}
			switch how {
			case "close":
				if err := s.Close(); err != nil {
					t.Fatal(err)
				}
			case "kill", "power":
				crash(how == "power")
			case "checkpoint and kill", "checkpoint and power":
				checkpoint()
				crash(how == "checkpoint and power")
			case "checkpoint twice and power":
				checkpoint()
				produce(t, create(t, s, 3), 0, 10, "other")
				waitDurable(t, s.Partition(id(3)))
				checkpoint()
				crash(true)
			}
			if how != "running" {
				s = openStore(t, fs, nil)
			}
			began(t, s.Partition(id(2)), how)
			s.Close()
		}
	})
}

// The process dies at every disk operation in turn, with or without a power loss. The partition is
// either unchanged or completely reset, and always reset if the call had returned.
func TestCrashDuringReset(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := leadersState(t)
		seen := map[bool]int{}
		for n := int64(1); ; n++ {
			fs := vfstest.NewMem(0)
			s := openStore(t, fs, func(o *testOptions) { o.NoBackground = true })
			p := create(t, s, 2)
			for i := range 40 {
				produce(t, p, 0, 1000, fmt.Sprint(i))
			}
			waitDurable(t, p)
			fs.KillAfter(n, rand.New(rand.NewPCG(uint64(n), 3)))
			err := p.Reset(background, b)
			if err == nil {
				_ = s.Checkpoint()
			}
			select {
			case <-fs.Died():
			default:
				s.Close()
				if seen[true] < 5 || seen[false] < 1 {
					t.Errorf("%[2]d of %[1]d crashes came after the reset", n, seen[true])
				}
				return
			}
			if n%2 == 0 {
				fs = fs.PowerLoss(rand.New(rand.NewPCG(uint64(n), 4)))
			} else {
				fs = fs.Kill()
			}
			s.Close()
			s = openStore(t, fs, nil)
			p = s.Partition(id(2))
			done := p.LogEnd() == 20
			seen[done]++
			switch {
			case done:
				began(t, p, fmt.Sprint("crash at operation ", n))
			case err == nil:
				t.Errorf("crash at operation %d: the reset had returned, but there are offsets %d to %d", n, p.LogStart(), p.LogEnd())
			case p.LogEnd() != 40 || len(content(t, p)) != 40:
				t.Errorf("crash at operation %d: neither reset nor unchanged: offsets %d to %d", n, p.LogStart(), p.LogEnd())
			}
			s.Close()
		}
	})
}

func TestInvalidResetStateIsRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		good := leadersState(t)
		s := openStore(t, vfstest.NewMem(0), nil)
		defer s.Close()
		p := create(t, s, 1)
		produce(t, p, 3, 10, "kept")
		for name, change := range map[string]func(*log.ResetState){
			"a flipped bit":             func(b *log.ResetState) { b.Producers = bytes.Clone(b.Producers); b.Producers[40] ^= 4 },
			"cut short":                 func(b *log.ResetState) { b.Producers = b.Producers[:len(b.Producers)-9] },
			"of another offset":         func(b *log.ResetState) { b.Offset++ },
			"an epoch after the offset": func(b *log.ResetState) { b.Epochs = []kafka.EpochOffset{{Epoch: 1, Offset: 21}} },
			"epochs out of order":       func(b *log.ResetState) { b.Epochs = []kafka.EpochOffset{{Epoch: 2, Offset: 3}, {Epoch: 1, Offset: 9}} },
			"offsets out of order":      func(b *log.ResetState) { b.Epochs = []kafka.EpochOffset{{Epoch: 1, Offset: 9}, {Epoch: 2, Offset: 9}} },
		} {
			b := good
			change(&b)
			if err := p.Reset(background, b); !errors.Is(err, kafka.ErrCorruptMessage) || p.LogEnd() != 1 {
				t.Errorf("%s: %v, the log ends at %d", name, err, p.LogEnd())
			}
		}
	})
}

// Once a partition follows, appends of older epochs are rejected, including one that is already
// waiting. Once it leads, appends of earlier epochs are rejected.
func TestFollowFencesAppends(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openStore(t, vfstest.NewMem(0), nil)
		defer s.Close()
		p := create(t, s, 1)
		if err := p.StartEpoch(background, 4); err != nil {
			t.Fatal(err)
		}
		produce(t, p, 4, 10, "a")
		p.Follow(5)
		if _, err := p.Append(batch(10, "late"), 4, record.FromClient); !errors.Is(err, log.ErrNotAtEnd) {
			t.Errorf("append in epoch 4: %v", err)
		}
		if err := p.StartEpoch(background, 4); !errors.Is(err, log.ErrNotAtEnd) {
			t.Errorf("restart of epoch 4: %v", err)
		}
		if err := p.StartEpoch(background, 6); err != nil {
			t.Error(err)
		}
		if _, err := p.Append(batch(10, "late"), 5, record.FromClient); !errors.Is(err, log.ErrNotAtEnd) {
			t.Errorf("append in epoch 5: %v", err)
		}
		produce(t, p, 6, 10, "b")
		if got := fmt.Sprint(content(t, p)); got != "[a b]" {
			t.Errorf("content is %s", got)
		}
	})
}

// A local epoch without records is replaced by a leader's records of an older epoch, also after a
// crash.
func TestEpochWithoutRecordsIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, power := range []bool{false, true} {
			for _, empty := range []bool{false, true} {
				fs := vfstest.NewMem(0)
				s := openStore(t, fs, nil)
				p := create(t, s, 1)
				if !empty {
					produce(t, p, 1, 10, "a")
				}
				if err := p.StartEpoch(background, 5); err != nil {
					t.Fatal(err)
				}
				p.Follow(6)
				b := record.Batch(batch(10, "b"))
				b.SetBaseOffset(p.LogEnd())
				b.SetLeaderEpoch(3)
				if _, err := p.AppendReplicated(b, false); !errors.Is(err, log.ErrNotAtEnd) {
					t.Fatalf("append in an older epoch: %v", err)
				}
				if err := p.Truncate(background, p.LogEnd()); err != nil {
					t.Fatal(err)
				}
				if _, err := p.AppendReplicated(b, false); err != nil {
					t.Fatalf("empty %v: %v", empty, err)
				}
				waitDurable(t, p)
				if power {
					fs = fs.PowerLoss(rand.New(rand.NewPCG(1, 5)))
				} else {
					fs = fs.Kill()
				}
				s.Close()
				s = openStore(t, fs, nil)
				p = s.Partition(id(1))
				if want := map[bool]string{true: "[b]", false: "[a b]"}[empty]; fmt.Sprint(content(t, p)) != want || p.LastRecordEpoch() != 3 {
					t.Errorf("power %v: %v of epoch %d, want %s", power, content(t, p), p.LastRecordEpoch(), want)
				}
				s.Close()
			}
		}
	})
}

// A damaged partition is truncated below the damage and accepts its leader's records again.
func TestTruncateBelowDamage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, at := range []int64{3, 300, 5000, 25_000} {
			for _, active := range []bool{false, true} {
				fs, lines := vfstest.NewMem(0), &bytes.Buffer{}
				s := scrubbed(t, fs, lines)
				p := create(t, s, 1)
				var want []string
				for i := range 150 {
					produce(t, p, 0, 1000, fmt.Sprint("a", i))
					want = append(want, fmt.Sprint("a", i))
				}
				waitDurable(t, p)
				whole, _, err := readCopy(p, nil, 0, 1<<30, p.LogEnd(), true)
				for next := kafka.Offset(0); err == nil; { // a read ends at the end of a segment
					b, rest, _ := record.Next(whole)
					for ; len(rest) > 0; b, rest, _ = record.Next(rest) {
					}
					if next = b.NextOffset(); next >= p.LogEnd() {
						break
					}
					whole, _, err = readCopy(p, whole, next, 1<<30, p.LogEnd(), true)
				}
				if err != nil {
					t.Fatal(err)
				}
				if err := s.Checkpoint(); err != nil {
					t.Fatal(err)
				}
				if err := fs.Corrupt(scrubFile(t, fs, p, active), at, 4); err != nil {
					t.Fatal(err)
				}
				told := false
				p.OnDamaged(func() { told = true })
				if err := p.Scrub(); err != nil {
					t.Fatal(err)
				}
				damage := p.Damaged()
				if !told || len(damage) != 1 {
					t.Fatalf("%v reports of %v", told, damage)
				}
				if err := p.Truncate(background, damage[0].First); err != nil {
					t.Fatalf("byte %d, active %v: %v", at, active, err)
				}
				if len(p.Damaged()) != 0 || p.LogEnd() > damage[0].First {
					t.Fatalf("truncated below %+v: %v damaged ranges remain, the log ends at %d", damage[0], len(p.Damaged()), p.LogEnd())
				}
				for rest := whole; len(rest) > 0; {
					b, more, err := record.Next(rest)
					if err != nil {
						t.Fatal(err)
					}
					if b.BaseOffset() >= p.LogEnd() {
						if _, err := p.AppendReplicated(b, false); err != nil {
							t.Fatal(err)
						}
					}
					rest = more
				}
				waitDurable(t, p)
				if got := content(t, p); !slices.Equal(got, want) {
					t.Errorf("byte %d, active %v: %d of %d values", at, active, len(got), len(want))
				}
				fs = fs.PowerLoss(rand.New(rand.NewPCG(1, 6)))
				s.Close()
				s = scrubbed(t, fs, lines)
				if got := content(t, s.Partition(id(1))); !slices.Equal(got, want) {
					t.Errorf("byte %d, active %v: after a power loss %d of %d values", at, active, len(got), len(want))
				}
				s.Close()
			}
		}
	})
}

// Retention does not apply to a follower: its log start follows the leader's.
func TestRetentionSkipsFollowers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openStore(t, vfstest.NewMem(0), func(o *testOptions) {
			o.NoBackground = true
			o.Config.Topic.RetentionMillis = 1
		})
		defer s.Close()
		p := create(t, s, 1)
		for i := range 30 {
			produce(t, p, 0, 10<<10, fmt.Sprint(i))
		}
		waitDurable(t, p)
		p.SetHighWatermark(30)
		p.Follow(1)
		time.Sleep(2 * time.Millisecond)
		s.ApplyRetention()
		if start := p.LogStart(); start != 0 {
			t.Errorf("the log start of a follower moved to %d", start)
		}
		if err := p.StartEpoch(background, 2); err != nil {
			t.Fatal(err)
		}
		s.ApplyRetention()
		if start := p.LogStart(); start == 0 {
			t.Error("a leader keeps expired records")
		}
	})
}

// A follower forgets silent producers, too: otherwise it would remember all that ever wrote to the
// partition.
func TestFollowersForgetProducers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openStore(t, vfstest.NewMem(0), func(o *testOptions) {
			o.NoBackground = true
			o.Config.ProducerIDExpiration = time.Millisecond
		})
		defer s.Close()
		p := create(t, s, 1)
		if _, err := p.Append(idempotent(7, 0), 0, record.FromClient); err != nil {
			t.Fatal(err)
		}
		p.Follow(1)
		time.Sleep(2 * time.Millisecond)
		s.ApplyRetention()
		if states := logOf(p).ProducerStates(); len(states) != 0 {
			t.Errorf("a follower remembers %+v", states)
		}
	})
}
