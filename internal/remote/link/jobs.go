package link

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/service"
)

const (
	// jobsMax limits the jobs that run on a node.
	jobsMax = 4
	// jobIdleMax is the time after which a job is cancelled if no call has asked for its result.
	jobIdleMax = 30 * time.Second
)

// errRuns means that a job has not ended yet.
var errRuns = errors.New("in progress")

// jobs are the steps that take longer than a call. A job is only in this node's memory; a call that
// does not find its job starts it anew.
type jobs struct {
	working sync.WaitGroup
	running atomic.Int32
	mu      sync.Mutex
	byKey   map[string]*job
	stopped bool
}

type job struct {
	bytes  atomic.Int64 // read so far
	asked  atomic.Bool
	cancel context.CancelFunc
	done   chan struct{}
	// Valid once done is closed:
	result Progress
	err    error
}

// jobKey returns the key of a job of this request. It includes the user, with whose permissions the
// job reads, and the topics' states, so that a result is not reused after they change.
func (c *steps) jobKey(what string, topics ...linkedTopic) string {
	key := fmt.Appendf(nil, "%q %q %s %t %s", what, c.User, c.Link, c.DryRun, c.Topics)
	for _, t := range topics {
		key = fmt.Appendf(key, " %d", t.Since.UnixNano())
	}
	return string(key)
}

// job wraps work so that it runs with its own connection and Progress.
func (c *steps) job(work func(ctx context.Context, own *steps, j *job) error) func(context.Context, *job) error {
	own := &steps{s: c.s, Request: c.Request, link: c.link, Progress: Progress{Step: c.Step}}
	return func(ctx context.Context, j *job) error {
		if err := own.connect(ctx); err != nil {
			return err
		}
		defer own.source.Close()
		defer func() { j.result = own.Progress }()
		return work(ctx, own, j)
	}
}

// has reports whether a job runs, or has a result that no call has taken.
func (all *jobs) has(key string) bool {
	all.mu.Lock()
	defer all.mu.Unlock()
	return all.byKey[key] != nil
}

// await starts the job of a key unless it exists, and takes its result if it has ended.
func (c *steps) await(key string, work func(ctx context.Context, own *steps, j *job) error) error {
	all := &c.s.jobs
	all.mu.Lock()
	defer all.mu.Unlock()
	j := all.byKey[key]
	if j == nil {
		if all.stopped || all.running.Load() >= jobsMax {
			return fmt.Errorf("node %d runs at most %d verifications, cutovers and returns at a time", c.s.o.NodeID, jobsMax)
		}
		j = all.startLocked(c.s.o.Clock, key, c.job(work))
	}
	j.asked.Store(true)
	c.Bytes = j.bytes.Load()
	select {
	case <-j.done:
	default:
		return errRuns
	}
	delete(all.byKey, key)
	j.cancel()
	c.Did, c.Warnings = append(c.Did, j.result.Did...), append(c.Warnings, j.result.Warnings...)
	c.Compared = append(c.Compared, j.result.Compared...)
	if j.err != nil && !lasting(j.err) { // the next job hides it at once
		c.warn("step %s has failed, and begins again: %s", c.Step, text(j.err))
	}
	return j.err
}

func (all *jobs) startLocked(clk clock.Clock, key string, work func(context.Context, *job) error) *job {
	ctx, cancel := context.WithCancel(context.Background()) // the job outlives the call
	j := &job{cancel: cancel, done: make(chan struct{})}
	if all.byKey == nil {
		all.byKey = map[string]*job{}
	}
	all.byKey[key] = j
	all.running.Add(1)
	all.working.Go(func() {
		defer service.Start(ctx, func(ctx context.Context) {
			j.err = work(ctx, j)
			all.running.Add(-1)
			close(j.done)
		})()
		for clock.Sleep(ctx, clk, jobIdleMax) && j.asked.Swap(false) {
		}
		all.mu.Lock()
		defer all.mu.Unlock()
		if all.byKey[key] == j {
			delete(all.byKey, key)
		}
	})
	return j
}

func (all *jobs) stop() {
	all.mu.Lock()
	all.stopped = true
	for _, j := range all.byKey {
		j.cancel()
	}
	all.mu.Unlock()
	all.working.Wait()
}
