package coordinator

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/base/record"
	"chronik/internal/base/service"
)

// Options configure a Runtime. All fields except CommitTimeout are required.
type Options[M Machine] struct {
	// Topic is the name of the internal topic.
	Topic string
	// New returns an empty machine for a partition.
	New func(partition int32) M
	// Performed is called after each operation, with its records. It may be nil.
	Performed func(m M, records []Record, now time.Time)
	Open      Opener
	Clock     clock.Clock
	Logger    *slog.Logger
	Codecs    *record.Codecs // the node's, if the topic may have compressed batches

	// BatchBytes returns the size up to which operations share a batch, at most the topic's
	// max.message.bytes.
	BatchBytes func() int
	// BatchMax returns the maximum size of a batch: an operation up to this size is in the log
	// completely or not at all.
	BatchMax func() int
	// CommitTimeout returns how long an answer waits for its commit before it fails
	// (offsets.commit.timeout.ms). Default 5 s.
	CommitTimeout func() time.Duration
}

const (
	// queueMax is the maximum number of unanswered operations of a shard. Further operations get
	// COORDINATOR_LOAD_IN_PROGRESS, on which all clients retry.
	queueMax = 16384
	loadsMax = 8 // shards that replay their logs at the same time
)

// BatchBytesMax is the size above which larger batches bring no further speedup.
const BatchBytesMax = 512 << 10

// Runtime runs the shards of one internal topic that this node leads.
type Runtime[M Machine] struct {
	opts    Options[M]
	running service.Group   // the goroutines of the shards
	loads   chans.Semaphore // has one element for each shard that replays its log

	mu struct {
		sync.RWMutex
		shards  map[int32]*shard[M]
		elected chan struct{} // closed and replaced by each Elect
	}
}

// New returns a runtime that leads no partitions. Shards do not load before Run.
func New[M Machine](opts Options[M]) *Runtime[M] {
	if opts.CommitTimeout == nil {
		opts.CommitTimeout = func() time.Duration { return 5 * time.Second }
	}
	r := &Runtime[M]{opts: opts, loads: make(chans.Semaphore, loadsMax)}
	r.mu.shards = make(map[int32]*shard[M])
	r.mu.elected = make(chan struct{})
	return r
}

// Elect starts the shard of a partition that this node leads in the epoch, in place of a shard of
// an earlier epoch. Repeated calls are cheap.
func (r *Runtime[M]) Elect(partition int32, epoch kafka.LeaderEpoch) {
	if s := r.shard(partition); s != nil && s.epoch >= epoch {
		return
	}
	r.mu.Lock()
	old := r.mu.shards[partition]
	if old != nil && old.epoch >= epoch {
		r.mu.Unlock()
		return
	}
	s := newShard(r, partition, epoch)
	started := r.running.Go(func(ctx context.Context) {
		if old != nil {
			<-old.gone // wait, so that a partition never has two machines
		}
		s.run(ctx)
	})
	if started {
		r.mu.shards[partition] = s
		close(r.mu.elected)
		r.mu.elected = make(chan struct{})
	}
	r.mu.Unlock()
	if old != nil {
		old.stop()
	}
}

func (r *Runtime[M]) shard(partition int32) *shard[M] {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.mu.shards[partition]
}

// Resign stops the shard of a partition that this node does not lead as of the epoch. Repeated
// calls are cheap.
func (r *Runtime[M]) Resign(partition int32, epoch kafka.LeaderEpoch) {
	if s := r.shard(partition); s == nil || s.epoch > epoch {
		return
	}
	r.mu.Lock()
	s := r.mu.shards[partition]
	if s == nil || s.epoch > epoch {
		r.mu.Unlock()
		return
	}
	delete(r.mu.shards, partition)
	r.mu.Unlock()
	s.stop()
}

// WaitServing returns once the partition's shard serves, or ctx ends.
func (r *Runtime[M]) WaitServing(ctx context.Context, partition int32) {
	for {
		r.mu.RLock()
		s, changed := r.mu.shards[partition], (<-chan struct{})(r.mu.elected)
		r.mu.RUnlock()
		if s != nil {
			s.mu.Lock()
			serves := s.mu.state == serving
			changed = s.mu.changed
			s.mu.Unlock()
			if serves {
				return
			}
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// Led returns the partitions that this node leads, sorted, including those that are still loading.
func (r *Runtime[M]) Led() []int32 {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return slices.Sorted(maps.Keys(r.mu.shards))
}

// submit queues an operation, or fails it.
func (r *Runtime[M]) submit(partition int32, op operation[M]) {
	s := r.shard(partition)
	if s == nil {
		op.fail(notBegun("this node does not lead partition %d of %s", partition, r.opts.Topic))
		return
	}
	s.submit(op)
}

// Do queues an operation on the machine of a partition and returns its promise. The operation
// answers the promise, or the machine keeps the promise for a later operation. Do does not block;
// operations run in the order of the calls.
func Do[M Machine, R any](r *Runtime[M], partition int32, op func(m M, tx *Tx, p *Promise[R])) *Promise[R] {
	p := NewPromise[R]()
	r.submit(partition, operation[M]{run: func(m M, tx *Tx) { op(m, tx, p) }, fail: p.Fail})
	return p
}

// Read queues an operation that only reads the machine of a partition.
func Read[M Machine, R any](r *Runtime[M], partition int32, read func(m M) R) *Promise[R] {
	return Do(r, partition, func(m M, tx *Tx, p *Promise[R]) { Answer(tx, p, read(m)) })
}

// DoAll calls Read for each partition that this node leads.
func DoAll[M Machine, R any](r *Runtime[M], read func(m M) R) []*Promise[R] {
	return lists.Map(r.Led(), func(partition int32) *Promise[R] { return Read(r, partition, read) })
}

// Notify queues an operation that informs the machine of a change elsewhere on the node. The
// operation is exempt from queueMax. If the shard does not serve, Notify calls missed instead; a
// machine that loads later has to read the current state.
func (r *Runtime[M]) Notify(partition int32, op func(m M, tx *Tx), missed func()) {
	r.submit(partition, operation[M]{run: op, fail: func(error) { missed() }, notification: true})
}

// Run runs the shards until ctx ends. Afterwards the runtime leads no partitions.
func (r *Runtime[M]) Run(ctx context.Context) {
	r.running.Run(ctx)
	r.mu.Lock()
	defer r.mu.Unlock()
	clear(r.mu.shards)
}

// Promise is the future answer of an operation. Waiters may give up at any time.
type Promise[R any] struct {
	settled atomic.Bool
	done    chan struct{}
	value   R
	err     error
}

// NewPromise returns a promise without an answer.
func NewPromise[R any]() *Promise[R] { return &Promise[R]{done: make(chan struct{})} }

// Failed returns a promise with an error as its answer.
func Failed[R any](err error) *Promise[R] {
	p := NewPromise[R]()
	p.Fail(err)
	return p
}

// Wait returns the answer, or the error of ctx if that ends first.
func (p *Promise[R]) Wait(ctx context.Context) (R, error) {
	select {
	case <-p.done:
		return p.value, p.err
	default:
	}
	select {
	case <-p.done:
		return p.value, p.err
	case <-ctx.Done():
		var none R
		return none, ctx.Err()
	}
}

// Done reports whether the promise has an answer.
func (p *Promise[R]) Done() bool { return p.settled.Load() }

// Begun returns false if the promise has failed because the operation never started; see
// NeverBegun.
func (p *Promise[R]) Begun() bool {
	if !p.Done() {
		return true
	}
	<-p.done // done is closed right after Done becomes true
	return !NeverBegun(p.err)
}

// Fail sets an error as the answer, unless the promise already has an answer.
func (p *Promise[R]) Fail(err error) {
	if p.settled.CompareAndSwap(false, true) {
		p.err = err
		close(p.done)
	}
}

// Resolve sets the answer, unless the promise already has one. Operations use Answer instead.
func (p *Promise[R]) Resolve(value R) {
	if p.settled.CompareAndSwap(false, true) {
		p.value = value
		close(p.done)
	}
}

// Answer sets the answer of an operation. The answer is delivered once all records that the
// operation read or wrote are committed, and becomes an error if they are not.
func Answer[R any](tx *Tx, p *Promise[R], value R) { Reply(tx, p, value, nil) }

// Reply calls Refuse if err is not nil, and Answer otherwise.
func Reply[R any](tx *Tx, p *Promise[R], value R, err error) {
	tx.answers = append(tx.answers, answer[R]{p, value, err})
}

// Refuse is like Answer, but the answer is an error.
func Refuse[R any](tx *Tx, p *Promise[R], err error) {
	var none R
	Reply(tx, p, none, err)
}

// settler is an answer that waits for a commit.
type settler interface {
	settle()
	fail(err error)
}

type answer[R any] struct {
	promise *Promise[R]
	value   R
	err     error
}

func (a answer[R]) settle() {
	if a.err != nil {
		a.promise.Fail(a.err)
	} else {
		a.promise.Resolve(a.value)
	}
}

func (a answer[R]) fail(err error) { a.promise.Fail(err) }
