package share

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/storage/log"
	"chronik/internal/testing/txntest"
)

func TestAcquireModes(t *testing.T) {
	withRig(t, func(r *rig) {
		a, b := r.client("a"), r.client("b")
		r.produce(10, 10, 10, 10, 10)
		r.equal(a.fetch(11), "0-19#1")
		b.limits.Exact = true
		r.equal(b.fetch(3), "20-22#1")
		a.limits.BatchSize = 10
		r.equal(a.fetch(100), "23-39#1 40-49#1")
	})
}

func TestLatestIsCommittedBeforeTheFirstDelivery(t *testing.T) {
	withRig(t, func(r *rig) {
		a := r.client("a")
		r.rules.ResetEarliest = false
		r.produce(5)
		r.equal(a.fetch(10), "")
		r.produce(5)
		r.elect()
		r.equal(a.fetch(10), "5-9#1")
	})
}

func TestResetByDuration(t *testing.T) {
	withRig(t, func(r *rig) {
		a := r.client("a")
		r.rules.ResetEarliest, r.rules.ResetByDuration, r.rules.ResetDuration = false, true, time.Minute
		r.produce(5)
		time.Sleep(time.Hour)
		r.produce(5)
		r.equal(a.fetch(10), "5-9#1")
	})
}

// KAFKA-19954, KAFKA-18494
func TestLoadWithinABatchAndWithHoles(t *testing.T) {
	withRig(t, func(r *rig) {
		a, b := r.client("a"), r.client("b")
		r.produce(10)
		r.equal(a.fetch(10), "0-9#1")
		r.is(a.ack(0, 2, accept), nil)
		r.is(a.ack(5, 7, accept, release, reject), nil)
		r.elect()
		r.equal(b.fetch(10), "3-4#1 6-6#2 8-9#1")
		r.is(a.ack(3, 3, accept), kafka.ErrInvalidRecordState)
		b.all(accept)
		r.equal(r.state(), State{End: 10, Dead: 1})
	})
}

// KAFKA-17351
func TestReleasedBatchIsCompactedAway(t *testing.T) {
	withRig(t, func(r *rig) {
		a := r.client("a")
		r.produce(5, 5, 5)
		a.fetch(15)
		a.all(release)
		r.set(func() { r.batches = r.batches[1:2] })
		r.equal(a.fetch(15), "5-9#2")
		a.all(accept)
		r.equal(r.state(), State{End: 15})
	})
}

// KAFKA-19808
func TestSmallReadOfAFullWindow(t *testing.T) {
	withRig(t, func(r *rig) {
		a := r.client("a")
		r.produce(50, 50, 50)
		r.equal(a.fetch(500), "0-99#1")
		a.all(release)
		a.limits.MaxBytes = 1
		r.equal(a.fetch(500), "0-49#2")
		r.equal(a.fetch(500), "50-99#2")
		r.equal(a.fetch(500), "")
	})
}

// KAFKA-19227
func TestOpeningWindowWakesFetches(t *testing.T) {
	withRig(t, func(r *rig) {
		a, b := r.client("a"), r.client("b")
		r.produce(100, 10)
		a.fetch(500)
		r.is(a.ack(1, 99, accept), nil)
		result := b.waits(10)
		s := r.status()
		r.equal([]any{s.Full, s.Locked, s.Oldest.Offset, s.Oldest.Member}, "[locks 1 0 a]")
		time.Sleep(time.Second)
		r.is(a.ack(0, 0, accept), nil)
		r.equal(result(), "100-109#1 after 1s")
	})
}

// KAFKA-19567
func TestNewLeaderWakesFetches(t *testing.T) {
	withRig(t, func(r *rig) {
		a := r.client("a")
		result := a.waits(10)
		r.elect()
		r.equal(result(), "error 6 after 0s")
	})
}

// KAFKA-17541
func TestOneBadRecordIsIsolated(t *testing.T) {
	withRig(t, func(r *rig) {
		a := r.client("a")
		r.produce(16)
		for _, want := range []string{"0-15#1", "0-15#2", "0-15#3", "0-7#4", "0-0#5"} {
			r.equal(a.fetch(100), want)
			a.all(release)
		}
		for a.fetch(100) != "" {
			a.all(accept)
		}
		r.equal(r.state(), State{End: 16, Dead: 1})
	})
}

func TestMinBytes(t *testing.T) {
	withRig(t, func(r *rig) {
		a := r.client("a")
		a.limits.MinBytes = 500
		r.produce(1)
		result := a.waits(100)
		time.Sleep(time.Second)
		r.produce(50)
		r.equal(result(), "0-50#1 after 1s")
		a.all(accept)
		r.produce(1)
		r.equal(a.waits(100)(), "51-51#1 after 1h0m0s")
	})
}

func TestRetentionMovesTheStart(t *testing.T) {
	withRig(t, func(r *rig) {
		a, b := r.client("a"), r.client("b")
		r.produce(5, 5, 5)
		a.fetch(5)
		r.is(a.ack(0, 1, release), nil)
		r.set(func() { r.start = 12 })
		r.equal(b.fetch(5), "12-14#1")
		r.is(a.ack(2, 4, accept), nil)
		r.equal(r.state().Start(), 12)
		r.equal(r.service.Stats().Removed, 9)
		r.equal(r.state().Dead, 9)
	})
}

func TestDeletedRecordsAreCountedWithoutMembers(t *testing.T) {
	withRig(t, func(r *rig) {
		r.stored = State{End: 5, Runs: []Run{{First: 1, End: 3}}}.AppendTo(nil)
		r.produce(5, 5)
		r.set(func() { r.start = 8 })
		for range 2 {
			r.service.Resume(testKey)
			r.equal(r.state(), State{End: 8, Dead: 5})
		}
		r.equal(r.service.Stats().Partitions, 0)
		r.equal(r.service.Losses()[0].Offsets, 5)
		time.Sleep(LossesKept)
		r.equal(len(r.service.Losses()), 0)
	})
}

func TestGroupLimitsDeliveries(t *testing.T) {
	withRig(t, func(r *rig) {
		a := r.client("a")
		r.produce(40)
		r.equal(a.fetch(1), "0-39#1")
		time.Sleep(r.rules.LockDuration)
		r.equal(r.status().Overrun, 40)

		r.set(func() { r.rules.MaxRecords = 3 })
		r.equal(a.fetch(1), "0-0#2")
		time.Sleep(r.rules.LockDuration)
		r.equal(r.status().Overrun, 0) // a limit does not help a single record
		r.is(a.ack(0, 0, accept), kafka.ErrInvalidRecordState)
		r.equal(a.fetch(1), "0-0#3")
		r.equal(a.fetch(500), "1-3#2")
	})
}

func TestStateBeyondTheLog(t *testing.T) {
	withRig(t, func(r *rig) {
		a := r.client("a")
		r.stored = State{End: 50, Runs: []Run{{First: 3, End: 20}}}.AppendTo(nil)
		r.produce(5)
		r.equal(a.fetch(10), "3-4#1")
		r.equal(r.state().End, 5)
	})
}

func TestMarkersAndAbortedRecords(t *testing.T) {
	for id := range kafka.ProducerID(len(txntest.Kinds)) {
		withRig(t, func(r *rig) {
			a := r.client("a")
			r.rules.ReadCommitted = true
			var producers txntest.Batches
			for _, end := range []record.ControlType{record.ControlCommit, record.ControlAbort, record.ControlCommit} {
				batch := record.NewBuilder()
				producers.Join(batch, id)
				batch.Add(0, nil, nil)
				r.append(batch.Build())
				r.append(producers.End(id, end, 0))
			}
			r.aborted = []log.AbortedTransaction{{ProducerID: id, FirstOffset: 2, LastOffset: 3}}
			r.equal(a.fetch(10), "0-0#1 4-4#1")
			r.is(a.ack(0, 5, accept, gap, gap, gap, accept, gap), nil)
			r.equal(r.state(), State{End: 6})
		})
	}
}

func TestResetBesideAStraySession(t *testing.T) {
	withRig(t, func(r *rig) {
		a, b := r.client("a"), r.client("b")
		r.produce(5)
		a.fetch(5)
		a.all(accept)
		r.set(func() { r.id, r.stored = r.id+1, State{End: 2}.AppendTo(nil) })
		r.equal(b.fetch(5), "2-4#1")
	})
}

func TestErrorsOfCoordinatorsAreNotPassedOn(t *testing.T) {
	withRig(t, func(r *rig) {
		a := r.client("a")
		r.produce(5)
		r.storeErr = kafka.ErrNotCoordinator
		r.equal(a.fetch(5), "")
		r.set(func() { r.storeErr = nil })
		r.equal(a.fetch(5), "0-4#1")
	})
}

func (r *rig) transactional() {
	b := record.NewBuilder()
	b.Transactional, b.ProducerID = true, 7
	b.Add(0, nil, nil)
	r.append(b.Build())
}

func TestAbortedReads(t *testing.T) {
	withRig(t, func(r *rig) {
		r.rules.ReadCommitted = true
		for range 2000 {
			r.transactional()
		}
		r.aborted = []log.AbortedTransaction{{ProducerID: 7, LastOffset: 1999}}
		r.produce(1)
		r.equal(r.client("a").fetch(1), "2000-2000#1")
		if r.reads > 30 {
			t.Errorf("%d reads of a log that fits in one", r.reads)
		}
	})
}

func TestCopyUnderARunningMember(t *testing.T) {
	withRig(t, func(r *rig) {
		a := r.client("a")
		r.rules.ResetEarliest, a.limits.MaxWait = false, 500*time.Millisecond
		r.produce(5)
		a.fetch(5)
		r.set(func() { r.id, r.stored = r.id+1, State{End: 2}.AppendTo(nil) }) // CopyShares
		for range 7200 {
			if a.fetch(5) == "2-4#1" {
				return
			}
		}
		t.Error("nothing for an hour")
	})
}

func TestRecordsBehindAFailingBucket(t *testing.T) {
	for failure, empty := range map[error]string{nil: "", kafka.ErrKafkaStorageError: "error 56"} {
		withRig(t, func(r *rig) {
			a := r.client("a")
			r.produce(2)
			a.fetch(5)
			a.all(release)
			r.produce(3)
			r.set(func() { r.local, r.bucketErr = 2, failure })
			r.equal(a.fetch(5), "2-4#1")
			r.equal(r.status().Unreadable, false)
			time.Sleep(unreadableAfter)
			r.equal(a.fetch(5), empty)
			r.equal(r.status().Unreadable, true)
			r.set(func() { r.local = 0 })
			r.equal(a.fetch(5), "0-1#2")
			r.equal(r.status().Unreadable, false)
		})
	}
}

func TestDueRecordsBehindAFailingBucket(t *testing.T) {
	withRig(t, func(r *rig) {
		a := r.client("a")
		r.rules.NotBeforeHeader = "at"
		for range 300 {
			r.send(slices.Repeat([]string{in(time.Minute)}, 10)...)
		}
		r.equal(a.fetch(10), "")
		time.Sleep(2 * time.Minute)
		r.set(func() { r.local = 10 })
		r.equal(a.fetch(10), "10-19#1")
		r.set(func() { r.local = 0 })
		r.equal(a.fetch(10), "0-9#1")
	})
}

func TestDeliveryNeedsARecentWrite(t *testing.T) {
	withRig(t, func(r *rig) {
		var writes atomic.Int32
		r.onWrite(func([]Write) error { writes.Add(1); time.Sleep(2 * loadWait); return nil })
		a := r.client("a")
		r.equal(a.fetch(1), "")
		time.Sleep(time.Second)
		r.equal(a.fetch(1), "")
		r.equal(writes.Load(), 0)
		r.produce(1)
		r.equal(a.fetch(1), "0-0#1")
		r.equal(writes.Load(), 1)

		r.produce(1) // the write of an acknowledgement serves its request
		r.is(a.call(&Fetch{MaxRecords: 1, MaxBytes: 1000}, Acknowledgement{0, 0, []int8{accept}}), nil)
		r.equal(a.last.Acquired, []Acquired{{1, 1, 1}})
		r.equal(writes.Load(), 2)

		result := a.waits(1)
		r.set(func() { r.id++ }) // a successor has loaded the state
		r.produce(1)
		r.equal(result(), "error 6 after 2s")
	})
}

func TestNewLeaderOutwaitsItsPredecessor(t *testing.T) {
	withRig(t, func(r *rig) {
		r.produce(1)
		r.elect()
		r.equal(r.client("a").waits(1)(), fmt.Sprint("0-0#1 after ", confirmedFor))
	})
}
