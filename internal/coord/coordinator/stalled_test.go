package coordinator_test

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	. "chronik/internal/coord/coordinator"
)

// While too few replicas are in sync, operations wait for the log to accept their batch. The state
// is not loaded again.
func TestTooFewReplicas(t *testing.T) {
	withRig(t, false, nil, func(t *testing.T, r *rig) {
		r.want(r.add("a"), 1)
		r.log.Refuse(kafka.ErrNotEnoughReplicas)
		first, read := r.add("a"), r.get("a")
		time.Sleep(time.Second)
		synctest.Wait()
		later := r.add("a")
		if first.Done() || read.Done() || later.Done() {
			t.Fatal("an operation was answered although the log refused its record")
		}
		r.log.Refuse(nil)
		time.Sleep(RetryMax)
		r.want(first, 2)
		r.want(read, 2)
		r.want(later, 3)
		if _, refused := r.log.Appends(); r.loads != 1 || refused > 40 || r.log.End() != 3 {
			t.Errorf("%d loads, %d appends in a second, log end offset %d; want 1, at most 40, and 3", r.loads, refused, r.log.End())
		}
	})
}

// After the commit timeout the operations fail and the state is loaded again, so that clients can
// repeat them.
func TestTooFewReplicasTimeout(t *testing.T) {
	withRig(t, false, nil, func(t *testing.T, r *rig) {
		r.want(r.add("a"), 1)
		r.log.Refuse(kafka.ErrNotEnoughReplicas)
		started := time.Now()
		first := r.add("a")
		time.Sleep(time.Second)
		later := r.add("a")
		r.wantError(first, kafka.ErrCoordinatorNotAvailable)
		r.wantError(later, kafka.ErrCoordinatorNotAvailable)
		if took := time.Since(started); took < 5*time.Second || took > 5*time.Second+RetryMax {
			t.Errorf("failed after %v, want 5s", took)
		}
		r.wantError(r.get("a"), kafka.ErrCoordinatorLoadInProgress)
		time.Sleep(time.Second)
		synctest.Wait()
		r.want(r.get("a"), 1)
		r.log.Refuse(nil)
		r.want(r.add("a"), 2)
	})
}

// A refused batch does not delay the answers of batches that were appended before it.
func TestTooFewReplicasWithAppendsInFlight(t *testing.T) {
	withRig(t, true, nil, func(t *testing.T, r *rig) {
		appended := r.add("a")
		synctest.Wait()
		r.log.Refuse(kafka.ErrNotEnoughReplicas)
		refused := r.add("a")
		time.Sleep(time.Second)
		r.log.Commit()
		synctest.Wait()
		if !appended.Done() || refused.Done() {
			t.Fatalf("answered: committed operation %v, refused operation %v", appended.Done(), refused.Done())
		}
		r.log.Refuse(nil)
		time.Sleep(RetryMax)
		r.log.Commit()
		r.want(refused, 2)
	})
}

// Notify queues its operation although the queue is full, and keeps it when the waiting client
// operations time out.
func TestNotify(t *testing.T) {
	withRig(t, true, batchBytes(100), func(t *testing.T, r *rig) {
		run, missed := 0, 0
		notify := func() {
			r.Notify(0, func(c *counters, tx *Tx) { run++; c.add(tx, "notified") }, func() { missed++ })
		}
		refused := 0
		for range QueueMax + 1 {
			if p := r.add("a"); p.Done() {
				refused++
			}
		}
		notify()
		synctest.Wait()
		if refused == 0 || missed != 0 {
			t.Fatalf("%d client operations were refused, %d notifications were missed", refused, missed)
		}
		time.Sleep(11 * time.Second) // two commit timeouts
		notify()
		for range 20 {
			r.log.Commit()
			synctest.Wait()
		}
		if run != 2 || missed != 0 {
			t.Fatalf("%d notifications ran and %d were missed, want 2 and 0", run, missed)
		}
		r.Resign(0, 1)
		synctest.Wait()
		if notify(); run != 2 || missed != 1 {
			t.Fatalf("without leadership %d notifications ran and %d were missed, want 2 and 1", run, missed)
		}
	})
}

func (r *rig) setTimer(fired func()) *Promise[int] {
	return Do(r.Runtime, 0, func(_ *counters, tx *Tx, p *Promise[int]) {
		tx.After(TimerKey{Kind: "session"}, 6*time.Second, func(*Tx) { fired() })
		Answer(tx, p, 0)
	})
}

// Timers such as member sessions are extended by the time in which no operation could run because
// nothing was committed.
func TestTimersWaitForStalledLog(t *testing.T) {
	withRig(t, true, batchBytes(100), func(t *testing.T, r *rig) {
		var fired time.Time
		r.setTimer(func() { fired = time.Now() })
		time.Sleep(time.Second)
		for range 40 {
			r.add("a")
		}
		time.Sleep(20 * time.Second)
		synctest.Wait()
		if !fired.IsZero() {
			t.Fatal("the timer fired while no operation could run")
		}
		resumed := time.Now()
		for range 20 {
			r.log.Commit()
			synctest.Wait()
		}
		time.Sleep(10 * time.Second)
		synctest.Wait()
		if got, want := fired.Sub(resumed), 5*time.Second+PauseMin; got != want {
			t.Fatalf("the timer fired %v after operations ran again, want %v", got, want)
		}
	})
}

// Timers are also extended if the process was suspended.
func TestTimersWaitForSuspendedProcess(t *testing.T) {
	c := &suspendedClock{}
	withRig(t, false, func(o *Options[*counters]) { o.Clock = c }, func(t *testing.T, r *rig) {
		var fired atomic.Bool
		r.want(r.setTimer(func() { fired.Store(true) }), 0)
		c.suspended.Store(int64(time.Minute))
		r.want(r.add("a"), 1)
		if fired.Load() {
			t.Fatal("the timer fired when the process resumed")
		}
		time.Sleep(7 * time.Second)
		synctest.Wait()
		if !fired.Load() {
			t.Fatal("the timer did not fire")
		}
	})
}

// suspendedClock is a clock whose time has advanced without its timers.
type suspendedClock struct {
	clock.System
	suspended atomic.Int64
}

func (c *suspendedClock) Now() time.Time {
	return c.System.Now().Add(time.Duration(c.suspended.Load()))
}

// A shard whose disk hangs cannot notice that its node no longer leads.
func TestHungShardSendsClientsAway(t *testing.T) {
	withRig(t, false, nil, func(t *testing.T, r *rig) {
		disk := make(chan struct{})
		defer close(disk)
		Do(r.Runtime, 0, func(*counters, *Tx, *Promise[int]) { <-disk })
		synctest.Wait()
		r.log.SetLease(false)
		r.log.SetLeader(false)
		read := r.get("a")
		if !read.Done() {
			t.Fatal("an operation waits for the disk")
		}
		r.wantError(read, kafka.ErrNotCoordinator)
	})
}
