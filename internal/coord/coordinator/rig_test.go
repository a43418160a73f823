package coordinator_test

import (
	"context"
	"errors"
	"log/slog"
	"strconv"
	"testing"
	"testing/synctest"

	"go.uber.org/goleak"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	. "chronik/internal/coord/coordinator"
	"chronik/internal/testing/coordtest"
	"chronik/internal/testing/testkit"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// counters is a machine that counts operations by key and can keep promises.
type counters struct {
	values   map[string]int
	promises []*Promise[int]
}

func (c *counters) Replay(rec Replayed) error {
	n, err := strconv.Atoi(string(rec.Value))
	c.values[string(rec.Key)] = n
	return err
}

func (c *counters) Loaded(*Tx) {}

func (c *counters) Unloaded(err error) {
	for _, p := range c.promises {
		p.Fail(err)
	}
}

func (c *counters) add(tx *Tx, key string) int {
	c.values[key]++
	tx.Append(Record{Key: []byte(key), Value: strconv.AppendInt(nil, int64(c.values[key]), 10)})
	return c.values[key]
}

// rig is a runtime that leads partition 0 of a topic.
type rig struct {
	*Runtime[*counters]
	t     *testing.T
	log   *coordtest.Log
	stop  func()
	loads int // how often the log was opened
}

// newRig returns a runtime that leads nothing.
func newRig(t *testing.T, log *coordtest.Log, edit func(*Options[*counters])) *rig {
	r := &rig{t: t, log: log}
	o := Options[*counters]{
		Topic: "t",
		New:   func(int32) *counters { return &counters{values: map[string]int{}} },
		Open: func(_ context.Context, _ int32, epoch kafka.LeaderEpoch) (Log, error) {
			r.loads++
			return log.Lead(epoch)
		},
		BatchBytes: func() int { return BatchBytesMax }, BatchMax: func() int { return BatchBytesMax },
		Clock: clock.System{}, Logger: slog.New(slog.DiscardHandler),
	}
	if edit != nil {
		edit(&o)
	}
	r.Runtime = New(o)
	r.stop = testkit.Run(t, r.Run)
	return r
}

// withRig runs a test in a bubble with a runtime that serves partition 0. If manual is true,
// records wait for log.Commit.
func withRig(t *testing.T, manual bool, edit func(*Options[*counters]), test func(t *testing.T, r *rig)) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, coordtest.NewLog(), edit)
		r.log.CommitManually(manual)
		r.Elect(0, 1)
		synctest.Wait()
		test(t, r)
	})
}

func batchBytes(n int) func(*Options[*counters]) {
	return func(o *Options[*counters]) {
		o.BatchBytes, o.BatchMax = func() int { return n }, func() int { return n }
	}
}

func (r *rig) add(key string) *Promise[int] {
	return Do(r.Runtime, 0, func(c *counters, tx *Tx, p *Promise[int]) { Answer(tx, p, c.add(tx, key)) })
}

// addMany adds to n keys in one operation.
func (r *rig) addMany(n int) *Promise[int] {
	return Do(r.Runtime, 0, func(c *counters, tx *Tx, p *Promise[int]) {
		for i := range n {
			c.add(tx, "key"+strconv.Itoa(i))
		}
		Answer(tx, p, n)
	})
}

func (r *rig) get(key string) *Promise[int] {
	return Do(r.Runtime, 0, func(c *counters, tx *Tx, p *Promise[int]) { Answer(tx, p, c.values[key]) })
}

// keep has the machine keep a promise that no operation answers.
func (r *rig) keep() *Promise[int] {
	return Do(r.Runtime, 0, func(c *counters, _ *Tx, p *Promise[int]) { c.promises = append(c.promises, p) })
}

// pause blocks the machine, so that the operations until resume share a batch.
func (r *rig) pause() (resume func()) {
	resumed := make(chan struct{})
	Do(r.Runtime, 0, func(_ *counters, tx *Tx, p *Promise[int]) {
		<-resumed
		Answer(tx, p, 0)
	})
	return func() { close(resumed) }
}

func (r *rig) want(p *Promise[int], want int) {
	r.t.Helper()
	if v, err := p.Wait(r.t.Context()); err != nil || v != want {
		r.t.Fatalf("got %d, %v, want %d", v, err, want)
	}
}

func (r *rig) wantError(p *Promise[int], want error) {
	r.t.Helper()
	if _, err := p.Wait(r.t.Context()); !errors.Is(err, want) {
		r.t.Fatalf("got error %v, want %v", err, want)
	}
}

func (r *rig) batches() int {
	n, _ := r.log.Appends()
	return n
}
