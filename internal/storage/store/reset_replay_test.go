package store

import (
	"fmt"
	"syscall"
	"testing"
	"testing/synctest"

	"chronik/internal/base/clock"
	"chronik/internal/base/record"
	"chronik/internal/testing/vfstest"
)

// A log that was reset to another replica's state keeps its epochs and producers if the process is
// killed after the next appends.
func TestKillAfterResetAndAppend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := vfstest.NewMem(0)
		s := openStore(t, mem, func(o *testOptions) { o.NoBackground = true })
		p, q := create(t, s, 1), create(t, s, 2)
		if err := p.StartEpoch(background, 1); err != nil {
			t.Fatal(err)
		}
		produce(t, p, 1, 10, "a")
		b := record.NewBuilder()
		b.ProducerID, b.ProducerEpoch, b.BaseSequence = 7, 0, 0
		b.Add(1, nil, []byte("b"))
		if _, err := p.Append(b.Build(), 1, record.FromClient); err != nil {
			t.Fatal(err)
		}
		if err := p.StartEpoch(background, 2); err != nil {
			t.Fatal(err)
		}
		produce(t, p, 2, 10, "c")
		waitDurable(t, p)
		p.SetHighWatermark(2)
		if err := p.SetLogStart(background, 2); err != nil {
			t.Fatal(err)
		}
		state, err := logOf(p).ResetState()
		if err != nil {
			t.Fatal(err)
		}
		if err := q.Reset(background, state); err != nil {
			t.Fatal(err)
		}
		next := record.Batch(batch(10, "c"))
		next.SetBaseOffset(2)
		next.SetLeaderEpoch(2)
		if _, err := q.AppendReplicated(next, false); err != nil {
			t.Fatal(err)
		}
		waitDurable(t, q)
		describe := func(s *Store) string {
			l := logOf(s.Partition(id(2)))
			return fmt.Sprint(l.EndOffsetForEpoch(1), l.EpochsIn(0, 9), len(l.ProducerStates()), content(t, s.Partition(id(2))))
		}
		want := describe(s)
		for range 3 {
			mem = mem.Kill()
			_ = s.Close()
			s = openStore(t, mem, lateOptions)
			if got := describe(s); got != want {
				t.Fatalf("after a kill: %s, want %s", got, want)
			}
		}
		_ = s.Close()
	})
}

// A producer whose records were deleted is still known if a truncation was replayed before.
func TestKillAfterTruncation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := vfstest.NewMem(0)
		s := openStore(t, mem, func(o *testOptions) { o.NoBackground = true })
		p := create(t, s, 1)
		b := record.NewBuilder()
		b.ProducerID, b.ProducerEpoch, b.BaseSequence = 7, 0, 0
		b.Add(1, nil, []byte("a"))
		if _, err := p.Append(b.Build(), 0, record.FromClient); err != nil {
			t.Fatal(err)
		}
		if _, err := p.Seal(); err != nil {
			t.Fatal(err)
		}
		produce(t, p, 0, 10, "b")
		produce(t, p, 0, 10, "c")
		if err := p.Truncate(background, 2); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			mem = mem.Kill()
			_ = s.Close()
			s = openStore(t, mem, func(o *testOptions) { o.NoBackground = true })
			p = s.Partition(id(1))
			if states := logOf(p).ProducerStates(); len(states) != 1 || p.LogEnd() != 2 {
				t.Fatalf("the log ends at %d, its producers are %v", p.LogEnd(), states)
			}
			p.SetHighWatermark(1)
			if err := p.SetLogStart(background, 1); err != nil {
				t.Fatal(err)
			}
		}
		_ = s.Close()
	})
}

// A checkpoint begins while a reset is being applied, and is written after it. The epochs and
// producers of the reset are not synced then.
func TestCheckpointBesideReset(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		state := leadersState(t)
		mem := vfstest.NewMem(0)
		fault := vfstest.NewFault(mem, clock.System{})
		s := openStore(t, fault, func(o *testOptions) { o.NoBackground = true })
		p, other := create(t, s, 2), create(t, s, 3)
		produce(t, p, 0, 10, "a")
		waitDurable(t, p)
		if err := s.Checkpoint(); err != nil {
			t.Fatal(err)
		}
		produce(t, other, 0, 10, "b")
		waitDurable(t, other)

		syncing, applied, written := make(chan struct{}), make(chan struct{}), make(chan error, 1)
		fault.Add(vfstest.Rule{Path: other.ID().String(), Op: vfstest.OpSync, Times: 1, Hook: func(vfstest.Operation, string) {
			close(syncing)
			<-applied
		}})
		fault.Add(vfstest.Rule{Path: p.ID().String(), Op: vfstest.OpRemove, Times: 1, Hook: func(vfstest.Operation, string) {
			go func() { written <- s.Checkpoint() }()
			<-syncing
		}})
		if err := p.Reset(background, state); err != nil {
			t.Fatal(err)
		}
		close(applied)
		if err := <-written; err != nil {
			t.Fatal(err)
		}
		mem = mem.Kill()
		_ = s.Close()
		s = openStore(t, mem, nil)
		began(t, s.Partition(id(2)), "after a kill")
		_ = s.Close()
	})
}

// A reset was logged and could not be applied. A checkpoint that is still written does not hide it
// from the recovery.
func TestCheckpointAfterFailedReset(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		state := leadersState(t)
		mem := vfstest.NewMem(0)
		fault := vfstest.NewFault(mem, clock.System{})
		s := openStore(t, fault, func(o *testOptions) { o.NoBackground = true })
		p := create(t, s, 2)
		produce(t, p, 0, 10, "a")
		waitDurable(t, p)
		if err := s.Checkpoint(); err != nil {
			t.Fatal(err)
		}
		fault.Add(vfstest.Rule{Path: p.ID().String(), Op: vfstest.OpRemove, Times: 1, Err: syscall.EIO})
		if err := p.Reset(background, state); err == nil {
			t.Fatal("the reset could not remove a file and succeeded")
		}
		_ = s.Checkpoint()
		mem = mem.Kill()
		_ = s.Close()
		s = openStore(t, mem, nil)
		began(t, s.Partition(id(2)), "after the failure")
		_ = s.Close()
	})
}
