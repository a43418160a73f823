package recall

import (
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/pace"
	"chronik/internal/base/service"
	"chronik/internal/remote/bucket"
)

// downloads runs download jobs: at most one at a time for each key, and at most
// remote.log.reader.threads in total. Jobs that clients wait for run first. A failed job can be
// repeated after a pause.
type downloads struct {
	o       *Options
	workers service.Group

	buffers  *pool
	limiter  pace.Limiter
	patience int // damagedFailures, or less in tests
	bytes    atomic.Int64
	failed   atomic.Int64
	losses   atomic.Int64          // reads of objects that are missing or damaged
	warned   clock.LogLimit[error] // limits the warnings for each kind of bucket error

	mu struct {
		sync.Mutex
		jobs          map[string]*job
		wanted, ahead []*job // the queues of waiting jobs; a read-ahead job that became wanted is in both
		running       int
	}
}

type job struct {
	key      string
	do       func(context.Context) error
	state    jobState
	wanted   bool
	wake     []chan<- struct{} // signalled when a part of the object has arrived, and when the job ends
	failures int
	err      error // the error of the last attempt
	retry    time.Time
}

type jobState int8

const (
	jobWaiting jobState = iota
	jobRunning
	jobFailed
	jobDone
)

const (
	downloadRetryMin = 500 * time.Millisecond
	downloadRetryMax = 10 * time.Second
	// jobsMax limits the jobs that wait or have failed. Further jobs are not started: the client
	// asks again.
	jobsMax = 10_000
	// reportedFailures is the number of attempts after which a permanent failure is reported to
	// clients.
	reportedFailures = 2
	// damagedFailures replaces reportedFailures for damaged objects. CORRUPT_MESSAGE can end a
	// consumer, so the attempts must outlast a temporary fault of the store.
	damagedFailures = 6
)

func newDownloads(o *Options) *downloads {
	d := &downloads{o: o, buffers: newPool(), patience: damagedFailures}
	d.mu.jobs = map[string]*job{}
	return d
}

// start starts a job that a client waits for, unless it is running or has just failed. It returns
// errPending, or an error for the client. wake, which may be nil, is signalled at the job's end.
func (d *downloads) start(key string, wake chan<- struct{}, do func(context.Context) error) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	j := d.mu.jobs[key]
	switch {
	case j == nil && !d.roomLocked():
		return errPending
	case j == nil:
		j = &job{key: key}
		d.mu.jobs[key] = j
	case j.state == jobFailed && d.o.Clock.Now().Before(j.retry):
		return d.clientError(j)
	}
	if j.state == jobFailed || j.do == nil {
		j.state, j.do, j.wanted = jobWaiting, do, false
	}
	if !j.wanted {
		j.wanted = true
		d.mu.wanted = append(d.mu.wanted, j)
		d.workLocked()
	}
	if wake != nil && !slices.Contains(j.wake, wake) {
		j.wake = append(j.wake, wake)
	}
	return errPending
}

// startAhead starts a job that nobody waits for yet. It returns false if a job with the key exists.
func (d *downloads) startAhead(key string, do func(context.Context) error) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.mu.jobs[key] != nil || !d.roomLocked() {
		return false
	}
	j := &job{key: key, do: do}
	d.mu.jobs[key] = j
	d.mu.ahead = append(d.mu.ahead, j)
	d.workLocked()
	return true
}

// roomLocked reports whether another job can be added. It forgets old failures.
func (d *downloads) roomLocked() bool {
	if len(d.mu.jobs) < jobsMax {
		return true
	}
	now := d.o.Clock.Now()
	maps.DeleteFunc(d.mu.jobs, func(_ string, j *job) bool { return j.state == jobFailed && !now.Before(j.retry) })
	return len(d.mu.jobs) < jobsMax
}

func (d *downloads) workLocked() {
	if d.mu.running < d.o.Config.Load().RemoteReaders && d.workers.Go(d.work) {
		d.mu.running++
	}
}

func (d *downloads) work(ctx context.Context) {
	for {
		j := d.take(ctx)
		if j == nil {
			return
		}
		d.finish(ctx, j, d.noteLoss(j.do(ctx)))
	}
}

// take returns the next job, or nil if the goroutine has to end.
func (d *downloads) take(ctx context.Context) *job {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, queue := range []*[]*job{&d.mu.wanted, &d.mu.ahead} {
		for len(*queue) > 0 && ctx.Err() == nil && d.mu.running <= d.o.Config.Load().RemoteReaders {
			j := (*queue)[0]
			(*queue)[0] = nil
			*queue = (*queue)[1:]
			if j.state == jobWaiting {
				j.state = jobRunning
				return j
			}
		}
	}
	d.mu.running--
	return nil
}

// hasFailed reports whether the last attempt of a job has failed.
func (d *downloads) hasFailed(key string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	j := d.mu.jobs[key]
	return j != nil && j.err != nil
}

// noteLoss counts an error that reports a lost object, and returns the error.
func (d *downloads) noteLoss(err error) error {
	if lost(err) {
		d.losses.Add(1)
	}
	return err
}

func (d *downloads) finish(ctx context.Context, j *job, err error) {
	d.mu.Lock()
	wake, before := j.wake, j.err
	j.wake, j.err = nil, err
	if err == nil {
		j.state = jobDone
		delete(d.mu.jobs, j.key)
	} else {
		j.state = jobFailed
		if errors.Is(before, bucket.ErrUnavailable) && !errors.Is(err, bucket.ErrUnavailable) {
			j.failures = 0 // failures while the store was unavailable do not count against the object
		}
		j.failures++
		j.retry = d.o.Clock.Now().Add(pace.Backoff(downloadRetryMin, downloadRetryMax, j.failures-1))
	}
	d.mu.Unlock()
	if err != nil && ctx.Err() == nil {
		d.failed.Add(1)
		d.warn(j, err)
	}
	signal(wake)
}

// progress wakes the waiters of a running job, because a part that they may want has arrived. They
// then ask again.
func (d *downloads) progress(key string) {
	d.mu.Lock()
	var wake []chan<- struct{}
	if j := d.mu.jobs[key]; j != nil {
		wake, j.wake = j.wake, nil
	}
	d.mu.Unlock()
	signal(wake)
}

// aheadMax is the maximum number of spans (ranges of about 8 MiB) that are downloaded ahead of a
// sequential reader. The number begins at one, and doubles when the reader has to wait for a
// distant store.
const aheadMax = 4

// aheadFor returns the new number of spans (ranges of about 8 MiB) to read ahead, given the current
// number n. It grows if the reader had to wait for a running job.
func (d *downloads) aheadFor(key string, n int) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	if j := d.mu.jobs[key]; j != nil && j.wanted {
		return min(2*n, aheadMax)
	}
	return n
}

func signal(wake []chan<- struct{}) {
	for _, w := range wake {
		chans.Signal(w)
	}
}

func (d *downloads) warn(j *job, err error) {
	var kind error // nil for errors that are not the bucket's
	if e, ok := errors.AsType[*bucket.Error](err); ok {
		kind = e.Kind
	}
	if suppressed, ok := d.warned.Allow(kind, d.o.Clock.Now()); ok {
		d.o.Logger.Warn("cannot download tiered records; their consumers wait", "error", err, "attempts", j.failures, "suppressed", suppressed)
	}
}

// clientError returns the error for clients after a job has failed. While the bucket is
// unavailable, they keep waiting instead. Consumers retry after KAFKA_STORAGE_ERROR.
func (d *downloads) clientError(j *job) error {
	isDamaged := errors.As(j.err, new(*damagedError))
	switch {
	case j.failures < reportedFailures || errors.Is(j.err, bucket.ErrUnavailable) || isDamaged && j.failures < d.patience:
		return errPending
	case isDamaged:
		return kafka.ErrCorruptMessage.With("%v", j.err)
	}
	return kafka.ErrKafkaStorageError.With("cannot read from the bucket: %v", j.err)
}

// pace waits until the next n bytes may be downloaded
// (remote.log.manager.fetch.max.bytes.per.second).
func (d *downloads) pace(ctx context.Context, n int64) error {
	rate := func() pace.Rate { return pace.Rate{PerSecond: float64(d.o.Config.Load().RemoteFetchBytesPerSecond)} }
	if rate().PerSecond == math.MaxInt64 {
		return ctx.Err()
	}
	return d.limiter.Wait(ctx, d.o.Clock, rate, float64(n))
}

// waiting returns the number of jobs that wait or run.
func (d *downloads) waiting() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	n := 0
	for _, j := range d.mu.jobs {
		if j.state != jobFailed {
			n++
		}
	}
	return n
}
