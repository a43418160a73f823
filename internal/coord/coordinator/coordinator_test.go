package coordinator_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/kafka"
	. "chronik/internal/coord/coordinator"
	"chronik/internal/testing/coordtest"
	"chronik/internal/testing/testkit"
)

// Reads, too, are answered only when the writes that they depend on are committed.
func TestAnswersWaitForCommit(t *testing.T) {
	withRig(t, true, nil, func(t *testing.T, r *rig) {
		before := r.get("a")
		synctest.Wait()
		if !before.Done() {
			t.Fatal("a read of committed state waits")
		}
		write, read := r.add("a"), r.get("a")
		synctest.Wait()
		if write.Done() || read.Done() {
			t.Fatalf("answered before the commit: write %v, read %v", write.Done(), read.Done())
		}
		r.log.Commit()
		r.want(write, 1)
		r.want(read, 1)
		r.want(before, 0)
	})
}

func TestOperationsShareBatches(t *testing.T) {
	withRig(t, true, nil, func(t *testing.T, r *rig) {
		var all []*Promise[int]
		for range 101 {
			all = append(all, r.add("a"))
			synctest.Wait()
		}
		if r.batches() != AppendsInFlightMax {
			t.Fatalf("%d batches were appended before the first commit, want %d", r.batches(), AppendsInFlightMax)
		}
		r.log.Commit()
		synctest.Wait()
		if r.batches() != AppendsInFlightMax+1 || !all[AppendsInFlightMax-1].Done() || all[AppendsInFlightMax].Done() {
			t.Fatalf("%d batches after the first commit; first operation of the last batch answered: %v", r.batches(), all[AppendsInFlightMax].Done())
		}
		r.log.Commit()
		for i, p := range all {
			r.want(p, i+1)
		}
	})
}

// With several appends in flight, each commit releases the answers of its batch, including reads,
// and no others.
func TestAnswersFollowTheirBatch(t *testing.T) {
	withRig(t, true, nil, func(t *testing.T, r *rig) {
		var writes, reads []*Promise[int]
		for range AppendsInFlightMax {
			writes = append(writes, r.add("a"))
			synctest.Wait()
			reads = append(reads, r.get("a"))
			synctest.Wait()
		}
		for committed := range AppendsInFlightMax + 1 {
			r.log.CommitTo(kafka.Offset(committed))
			synctest.Wait()
			for i := range AppendsInFlightMax {
				if done := i < committed; writes[i].Done() != done || reads[i].Done() != done {
					t.Fatalf("%d batches are committed; batch %d: write answered %v, read answered %v", committed, i, writes[i].Done(), reads[i].Done())
				}
			}
		}
		for i := range AppendsInFlightMax {
			r.want(writes[i], i+1)
			r.want(reads[i], i+1)
		}
	})
}

// A failed append also fails the operations of appends that are still in flight: the state is
// loaded again.
func TestFailedAppendWithOthersInFlight(t *testing.T) {
	withRig(t, true, nil, func(t *testing.T, r *rig) {
		first := r.add("a")
		synctest.Wait()
		r.log.FailNext(kafka.ErrUnknownServerError)
		resume := r.pause() // or the read could arrive while the state is loading
		second, read := r.add("a"), r.get("a")
		resume()
		for _, p := range []*Promise[int]{first, second, read} {
			r.wantError(p, kafka.ErrUnknownServerError)
		}
		r.log.Commit()
		time.Sleep(time.Second)
		r.want(r.get("a"), 1) // of the first
	})
}

func TestFailedAppendReloads(t *testing.T) {
	withRig(t, false, nil, func(t *testing.T, r *rig) {
		r.want(r.add("a"), 1)
		r.log.FailNext(kafka.ErrUnknownServerError)
		kept, failed := r.keep(), r.add("a")
		r.wantError(failed, kafka.ErrUnknownServerError)
		r.wantError(kept, kafka.ErrUnknownServerError)
		r.wantError(r.get("a"), kafka.ErrCoordinatorLoadInProgress)
		time.Sleep(time.Second)
		r.want(r.get("a"), 1)
		r.want(r.add("a"), 2)
	})
}

func TestBatchBytes(t *testing.T) {
	withRig(t, false, batchBytes(1000), func(t *testing.T, r *rig) {
		if r.want(r.addMany(500), 500); r.batches() < 7 {
			t.Fatalf("500 records are in %d batches", r.batches())
		}
		var all []*Promise[int]
		for range 300 {
			all = append(all, r.add("a"))
		}
		for i, p := range all {
			r.want(p, i+1)
		}
	})
}

// An operation above BatchBytes, but not above BatchMax, is one batch, so that a failover keeps all
// of it or nothing.
func TestOneOperationIsOneBatch(t *testing.T) {
	limits := func(o *Options[*counters]) {
		o.BatchBytes, o.BatchMax = func() int { return 1000 }, func() int { return 100_000 }
	}
	withRig(t, false, limits, func(t *testing.T, r *rig) {
		small, large := r.add("a"), r.addMany(500)
		r.want(small, 1)
		if r.want(large, 500); r.batches() != 2 {
			t.Fatalf("%d batches, want 2", r.batches())
		}
	})
}

// A new coordinator replays to the log end offset and serves once all of that is committed.
func TestLoadWaitsForCommit(t *testing.T) {
	withRig(t, true, nil, func(t *testing.T, r *rig) {
		uncommitted := r.add("a")
		synctest.Wait()
		r.stop()
		r.wantError(uncommitted, kafka.ErrNotCoordinator)

		r = newRig(t, r.log, nil)
		r.Elect(0, 2)
		synctest.Wait()
		r.wantError(r.get("a"), kafka.ErrCoordinatorLoadInProgress)
		r.log.Commit()
		synctest.Wait()
		r.want(r.get("a"), 1)
	})
}

// Compaction can remove any batches, including the last ones.
func TestLoadCompacted(t *testing.T) {
	withRig(t, false, nil, func(t *testing.T, r *rig) {
		for range 4 {
			r.add("a")
			synctest.Wait()
		}
		r.stop()
		for i, test := range []struct {
			retained []int // of those that the test before retained
			want     int   // value of the last record
		}{{[]int{0, 2, 3}, 4}, {[]int{0, 1}, 3}, {[]int{0}, 1}, {nil, 0}} {
			if err := r.log.Retain(func(batch int) bool { return slices.Contains(test.retained, batch) }); err != nil {
				t.Fatal(err)
			}
			r := newRig(t, r.log, nil)
			r.Elect(0, kafka.LeaderEpoch(i+2))
			synctest.Wait()
			r.want(r.get("a"), test.want)
			r.stop()
		}
	})
}

func TestElectAndResign(t *testing.T) {
	withRig(t, false, nil, func(t *testing.T, r *rig) {
		r.Elect(0, 5)
		synctest.Wait()
		kept := r.keep()
		synctest.Wait()
		r.Resign(0, 4) // of an earlier epoch
		r.want(r.add("a"), 1)
		r.Resign(0, 6)
		r.wantError(kept, kafka.ErrNotCoordinator)
		r.wantError(r.get("a"), kafka.ErrNotCoordinator)
		r.Elect(0, 7)
		synctest.Wait()
		r.Elect(0, 3) // of an earlier epoch
		r.want(r.get("a"), 1)
		r.Elect(0, 8)
		synctest.Wait()
		r.want(r.add("a"), 2)
		if got := r.Led(); !slices.Equal(got, []int32{0}) {
			t.Fatalf("Led() = %v, want [0]", got)
		}
	})
}

// The log can report the end of the leadership before the metadata do. The shard then tries to load
// until Resign.
func TestLeadershipEndsBeforeResign(t *testing.T) {
	withRig(t, true, nil, func(t *testing.T, r *rig) {
		p := r.add("a")
		synctest.Wait()
		r.log.SetLeader(false)
		r.wantError(p, kafka.ErrNotCoordinator)
		time.Sleep(5 * time.Second)
		r.wantError(r.get("a"), kafka.ErrCoordinatorLoadInProgress)
	})
}

func TestCommitTimeout(t *testing.T) {
	withRig(t, true, nil, func(t *testing.T, r *rig) {
		started := time.Now()
		write := r.add("a")
		time.Sleep(2 * time.Second)
		read := r.get("a")
		r.wantError(write, kafka.ErrCoordinatorNotAvailable)
		r.wantError(read, kafka.ErrCoordinatorNotAvailable)
		if took := time.Since(started); took != 5*time.Second {
			t.Fatalf("timed out after %v, want 5s", took)
		}
		r.log.Commit()
		synctest.Wait()
		r.want(r.get("a"), 1) // without a reload
	})
}

func TestQueueMax(t *testing.T) {
	withRig(t, true, nil, func(t *testing.T, r *rig) {
		var last *Promise[int]
		for range QueueMax {
			last = r.add("a")
		}
		r.wantError(r.add("a"), kafka.ErrCoordinatorLoadInProgress)
		r.log.CommitManually(false)
		r.want(last, QueueMax)
		synctest.Wait()
		r.want(r.add("a"), QueueMax+1)
	})
}

func TestTimers(t *testing.T) {
	withRig(t, false, nil, func(t *testing.T, r *rig) {
		started := time.Now()
		var fired []string
		set := func(name string, d time.Duration) {
			r.want(Do(r.Runtime, 0, func(c *counters, tx *Tx, p *Promise[int]) {
				tx.After(TimerKey{Kind: name}, d, func(tx *Tx) {
					fired = append(fired, fmt.Sprintf("%s@%v", name, time.Since(started)))
					c.add(tx, name)
				})
				Answer(tx, p, 0)
			}), 0)
		}
		set("last", 3*time.Second)
		set("moved", time.Second)
		set("first", 500*time.Millisecond)
		set("cancelled", time.Second)
		set("moved", 2*time.Second)
		r.want(Do(r.Runtime, 0, func(_ *counters, tx *Tx, p *Promise[int]) {
			tx.Cancel(TimerKey{Kind: "cancelled"})
			Answer(tx, p, 0)
		}), 0)
		time.Sleep(10 * time.Second)
		synctest.Wait()
		if got, want := fmt.Sprint(fired), "[first@500ms moved@2s last@3s]"; got != want {
			t.Fatalf("fired %s, want %s", got, want)
		}
		r.want(r.get("moved"), 1)
	})
}

func TestWaitEndsWithItsContext(t *testing.T) {
	withRig(t, true, nil, func(t *testing.T, r *rig) {
		p := r.add("a")
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := p.Wait(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("got error %v, want %v", err, context.DeadlineExceeded)
		}
		r.log.Commit()
		r.want(p, 1)
	})
}

// Random failures, elections and reloads: answered operations are in the log, and the state is that
// of the log.
func TestAnsweredIsCommitted(t *testing.T) {
	total, seeds := 0, 0
	for seed := range testkit.Seeds(t, 50, 5) {
		withRig(t, true, batchBytes(300), func(t *testing.T, r *rig) {
			rnd := rand.New(rand.NewPCG(seed, 1))
			epoch := kafka.LeaderEpoch(1)
			var all []*Promise[int]
			for range 300 {
				switch rnd.IntN(14) {
				case 0:
					r.log.FailNext(errors.New("broken"))
				case 1:
					epoch++
					r.Elect(0, epoch)
				case 2, 3, 4:
					r.log.Commit()
				case 5:
					time.Sleep(time.Duration(rnd.IntN(1000)) * time.Millisecond)
				case 6:
					r.log.SetLeader(false)
					synctest.Wait()
					r.log.SetLeader(true)
				default:
					all = append(all, r.add("a"))
				}
				if rnd.IntN(2) == 0 {
					synctest.Wait()
				}
			}
			time.Sleep(2 * time.Second)
			r.log.Commit()
			synctest.Wait()
			r.log.Commit()
			time.Sleep(2 * time.Second)
			r.log.Commit()
			synctest.Wait()
			answered := 0
			for i, p := range all {
				if !p.Done() {
					t.Fatalf("seed %d: operation %d was not answered", seed, i)
				}
				if v, err := p.Wait(t.Context()); err == nil {
					if v <= answered {
						t.Fatalf("seed %d: answer %d follows answer %d", seed, v, answered)
					}
					answered = v
				}
			}
			got, err := r.get("a").Wait(t.Context())
			if err != nil || got < answered || got != int(r.log.End()) {
				t.Fatalf("seed %d: value %d, %v; last answer %d, log end offset %d", seed, got, err, answered, r.log.End())
			}
			total, seeds = total+answered, seeds+1
		})
	}
	if total < 10*seeds {
		t.Fatalf("%d operations were answered with %d seeds", total, seeds)
	}
}

// Without a valid lease another broker may lead, so reads of committed state fail. Operations that
// wait for a commit need no lease.
func TestReadsNeedTheLease(t *testing.T) {
	withRig(t, true, nil, func(t *testing.T, r *rig) {
		r.log.SetLease(false)
		r.wantError(r.get("a"), kafka.ErrNotCoordinator)
		write, read := r.add("a"), r.get("a")
		synctest.Wait()
		r.log.Commit()
		r.want(write, 1)
		r.want(read, 1)
		r.wantError(r.get("a"), kafka.ErrNotCoordinator)
		r.log.SetLease(true)
		r.want(r.get("a"), 1)
	})
}

func TestReloadsBackOff(t *testing.T) {
	withRig(t, false, nil, func(t *testing.T, r *rig) {
		for range 1000 { // a client that tries every 10 ms
			r.log.FailNext(kafka.ErrUnknownServerError)
			_, _ = r.add("a").Wait(t.Context())
			time.Sleep(10 * time.Millisecond)
			synctest.Wait()
		}
		if r.loads > 20 {
			t.Errorf("%d loads in 10 s, want at most 20", r.loads)
		}
	})
}

// The expected values are those of Java's String.hashCode.
func TestPartitionFor(t *testing.T) {
	for _, test := range []struct {
		key        string
		partitions int
		want       int32
	}{
		{"", math.MaxInt32, 0}, {"a", math.MaxInt32, 97}, {"hello", math.MaxInt32, 99162322}, {"😀", math.MaxInt32, 1772899}, {"ä", math.MaxInt32, 228},
		{"polygenelubricants", 50, 0}, // its hash is the smallest integer
		{"hello", 50, 22},
	} {
		if got := PartitionFor(test.key, test.partitions); got != test.want {
			t.Errorf("PartitionFor(%q, %d) = %d, want %d", test.key, test.partitions, got, test.want)
		}
	}
}

func TestLogs(t *testing.T) {
	logs, id := &coordtest.Logs{}, kafka.TopicPartition{Partition: 1}
	first, err := logs.Open(t.Context(), id, 1)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := logs.Open(t.Context(), id, 2); err != nil {
		t.Fatal(err)
	}
	if _, err := first.Offsets(); !errors.Is(err, kafka.ErrNotLeaderOrFollower) {
		t.Errorf("a leader of an earlier epoch got error %v, want %v", err, kafka.ErrNotLeaderOrFollower)
	}
}
