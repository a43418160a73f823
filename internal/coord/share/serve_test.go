package share

import (
	"context"
	"math"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"chronik/internal/base/kafka"
)

func TestAcknowledgementsAreAllOrNothing(t *testing.T) {
	withRig(t, func(r *rig) {
		a, b := r.client("a"), r.client("b")
		r.produce(5, 5)
		a.fetch(5)
		b.fetch(5)
		r.is(a.ack(0, 5, accept), kafka.ErrInvalidRecordState)
		for _, invalid := range [][]Acknowledgement{
			{{1, 0, []int8{accept}}}, {{0, 0, nil}}, {{0, 2, []int8{accept, accept}}}, {{0, 0, []int8{5}}},
			{{0, 1, []int8{accept}}, {1, 2, []int8{accept}}}, {{0, math.MaxInt64, []int8{accept}}}, {{-1, 0, []int8{accept}}},
		} {
			r.is(a.call(nil, invalid...), kafka.ErrInvalidRequest)
		}
		r.equal(r.status().Locked, 10)
		r.is(a.ack(0, 4, accept), nil)
		r.is(a.ack(0, 4, release), nil) // below the start
		r.equal(a.fetch(5), "")
	})
}

// KAFKA-19476
func TestExpiryLeavesAcceptedAndRenewedRecords(t *testing.T) {
	withRig(t, func(r *rig) {
		a, b := r.client("a"), r.client("b")
		r.produce(3)
		a.fetch(3)
		result := b.waits(3)
		time.Sleep(20 * time.Second)
		r.is(a.ack(1, 2, accept, renew), nil)
		r.equal(result(), "0-0#2 after 30s")
		r.equal(b.waits(3)(), "2-2#2 after 20s")
		r.set(func() { r.rules.Renew = false })
		r.is(b.ack(2, 2, renew), kafka.ErrInvalidRecordState)
	})
}

// KAFKA-18084
func TestFailedWriteIsRepeatedAndNotUndone(t *testing.T) {
	withRig(t, func(r *rig) {
		a, b := r.client("a"), r.client("b")
		b.fetch(1)
		r.produce(2)
		a.fetch(2)
		r.set(func() { r.storeErr = kafka.ErrNotCoordinator })
		r.is(a.ack(0, 1, accept, release), kafka.ErrRequestTimedOut)
		r.equal(b.fetch(2), "")
		r.is(a.ack(0, 0, accept), kafka.ErrRequestTimedOut)
		r.set(func() { r.storeErr = nil })
		r.equal(b.fetch(2), "1-1#2")
		r.equal(r.state().Start(), 1)
	})
}

// KAFKA-18084
func TestLockDuringAWriteExpires(t *testing.T) {
	withRig(t, func(r *rig) {
		a, b := r.client("a"), r.client("b")
		b.fetch(1)
		r.produce(1, 1)
		a.fetch(1)
		r.set(func() { r.storeErr = kafka.ErrNotCoordinator })
		a.acceptUnanswered(0)
		r.equal(b.fetch(1), "1-1#1")
		r.set(func() { r.storeErr = nil })
		r.equal(a.waits(1)(), "1-1#2 after 30s")
	})
}

// KAFKA-17796
func TestFencedLeaderDropsItsWindow(t *testing.T) {
	withRig(t, func(r *rig) {
		a := r.client("a")
		r.produce(2)
		a.fetch(2)
		r.set(func() { r.id++ })
		r.is(a.ack(0, 1, accept), kafka.ErrNotLeaderOrFollower)
		r.equal(r.service.Stats().Partitions, 0)
	})
}

// KAFKA-19953
func TestEndOfASessionReleasesInterleavedLocks(t *testing.T) {
	withRig(t, func(r *rig) {
		a, b := r.client("a"), r.client("b")
		r.produce(4)
		a.limits.Exact, b.limits.Exact = true, true
		r.equal([]string{a.fetch(1), b.fetch(1), a.fetch(1), b.fetch(1)}, "[0-0#1 1-1#1 2-2#1 3-3#1]")
		a.disconnect()
		r.equal(b.fetch(4), "0-0#2 2-2#2")
		b.session = FinalEpoch
		r.is(b.ack(0, 2, accept), nil)
		r.equal(r.state().Runs, []Run{{First: 3, End: 4, Deliveries: 1}})
		r.equal([]int{len(r.service.mu.queues), r.service.mu.sessions, r.service.mu.entries}, "[0 0 0]")
	})
}

// KAFKA-19950
func TestOldConnectionClosesLate(t *testing.T) {
	withRig(t, func(r *rig) {
		a, b := r.client("a"), r.client("b")
		r.produce(2)
		a.fetch(2)
		result := a.waits(2)
		again := r.client("a")
		r.equal(again.fetch(2), "")
		r.equal(result(), " after 0s")
		a.disconnect()
		r.equal(b.fetch(2), "")
		r.is(again.ack(0, 1, accept), nil)
	})
}

func TestSessionEpochs(t *testing.T) {
	withRig(t, func(r *rig) {
		a, b := r.client("a"), r.client("b")
		r.rules.MaxSessions = 1
		r.is(a.call(nil), kafka.ErrInvalidShareSessionEpoch)
		r.is(a.call(&Fetch{}, Acknowledgement{}), kafka.ErrInvalidRequest)
		a.session = 1
		r.is(a.call(nil), kafka.ErrShareSessionNotFound)
		a.session = InitialEpoch
		a.fetch(1)
		a.session = math.MaxInt32
		r.is(a.call(nil), kafka.ErrInvalidShareSessionEpoch)
		r.service.mu.queues[testKey.Group].sessions["a"].epoch = math.MaxInt32
		r.is(a.call(nil), nil)
		a.session = 1
		r.is(a.call(nil), nil)
		r.equal(b.waits(1)(), "error 133 after 1h0m0s")
		_, err := r.service.Serve(a.ctx, &Request{Group: testKey.Group, Member: "a", Fetch: &Fetch{}, Partitions: make([]PartitionRequest, 21)})
		r.is(err, kafka.ErrShareSessionLimitReached)
	})
}

// KAFKA-20505
func TestConcurrentMembersFinish(t *testing.T) {
	withRig(t, func(r *rig) {
		for range 200 {
			r.produce(5)
		}
		var members sync.WaitGroup
		var accepted atomic.Int64
		for _, name := range "abcdefgh" {
			members.Go(func() {
				c := r.client(string(name))
				c.limits.MaxWait, c.limits.Exact = time.Second, true
				for c.fetch(1) != "" {
					if c.last.Acquired[0].Deliveries == 1 {
						c.all(release)
					} else {
						c.all(accept)
						accepted.Add(1)
					}
				}
			})
		}
		members.Wait()
		r.equal(accepted.Load(), 1000)
	})
}

// KAFKA-20672
func TestDeadLettersOutlastFailuresAndLeaders(t *testing.T) {
	withRig(t, func(r *rig) {
		a, b := r.client("a"), r.client("b")
		r.rules.DeadLetterTopic, r.rules.DeliveryLimit = "dlq.jobs", 2
		r.letterErr = kafka.ErrNotEnoughReplicas
		r.produce(4)
		a.fetch(4)
		a.all(release)
		a.fetch(4)
		time.Sleep(20 * time.Second)
		r.is(a.ack(0, 2, reject, release, renew), nil)
		time.Sleep(20 * time.Second)
		a.disconnect()
		r.equal(r.status().DeadLetterError, "NOT_ENOUGH_REPLICAS")
		r.equal(r.state().Start(), 0)
		r.elect()
		r.set(func() { r.letterErr = nil })
		r.equal(b.fetch(4), "")
		r.equal(r.deadLetters(), "0#2:1 1#2:2 2#2:4 3#2:3")
		r.equal(r.state(), State{End: 4, Dead: 4})
	})
}

func TestAbandonedLoad(t *testing.T) {
	withRig(t, func(r *rig) {
		var calls atomic.Int32
		r.service.opts.Barrier = func(context.Context) error {
			if calls.Add(1) == 1 {
				time.Sleep(loadWait * 3 / 2)
			}
			return nil
		}
		a, b, c := r.client("a"), r.client("b"), r.client("c")
		r.produce(5)
		a.fetch(5)
		a.disconnect()
		r.equal(b.fetch(5), "0-4#1")
		time.Sleep(2 * time.Second)
		if got := c.fetch(5); got != "" {
			t.Errorf("c gets %s, which b holds; b's ack: %v", got, b.ack(0, 4, accept))
		}
	})
}

func TestAcknowledgementOfAClientThatHasHungUp(t *testing.T) {
	withRig(t, func(r *rig) {
		a := r.client("a")
		var hangUp func()
		a.ctx, hangUp = context.WithCancel(a.ctx)
		r.produce(1)
		a.fetch(1)
		hangUp()
		r.equal(r.status().Locked, 1)
		_ = a.ack(0, 0, accept) // nobody reads the response
		a.disconnect()
		r.equal(r.state(), State{End: 1})
	})
}
