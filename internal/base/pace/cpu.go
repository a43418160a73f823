package pace

import (
	"context"
	"runtime"
	"slices"
	"sync"
	"time"

	"chronik/internal/base/clock"
)

// CPU is a node's budget of processor time for background jobs. Each job names the share of the
// processors that it may take alone. Jobs that run at the same time together take only the largest
// of their shares, and divide it in proportion to their shares.
//
// For example, two jobs with 30% and 10% get 22.5% and 7.5%. If shares added up instead, each
// further kind of job would take more time from producers and consumers.
//
// A job pauses only for its own work. If jobs paid off a common debt instead, a job that works in
// long steps would starve a job that works in short steps.
type CPU struct {
	clock clock.Clock
	mu    struct {
		sync.Mutex
		jobs []*Job
	}
}

// NewCPU returns a budget without jobs.
func NewCPU(c clock.Clock) *CPU { return &CPU{clock: c} }

// Job is the background work of one goroutine, so it takes one processor at most.
type Job struct {
	cpu   *CPU
	share float64 // guarded by cpu.mu
}

// Begin adds a job with a share of all processors, above 0 and up to 1. The job slows the other
// jobs until its End.
func (c *CPU) Begin(share float64) *Job {
	j := &Job{cpu: c, share: share}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.jobs = append(c.mu.jobs, j)
	return j
}

// End removes the job from the budget.
func (j *Job) End() {
	c := j.cpu
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.jobs = slices.DeleteFunc(c.mu.jobs, func(other *Job) bool { return other == j })
}

// SetShare changes the share that was passed to Begin.
func (j *Job) SetShare(share float64) {
	j.cpu.mu.Lock()
	defer j.cpu.mu.Unlock()
	j.share = share
}

// Pause sleeps after a step of work, in proportion to the step's duration. That is wall time, so
// jobs give way even more on a busy machine. Pause returns false if ctx has ended.
func (j *Job) Pause(ctx context.Context, worked time.Duration) bool {
	busy := min(1, j.granted()*float64(runtime.GOMAXPROCS(0)))
	return clock.Sleep(ctx, j.cpu.clock, time.Duration(float64(worked)*(1/busy-1)))
}

// granted returns the share of all processors that the job gets, given the other running jobs.
func (j *Job) granted() float64 {
	j.cpu.mu.Lock()
	defer j.cpu.mu.Unlock()
	var largest, sum float64
	for _, job := range j.cpu.mu.jobs {
		largest, sum = max(largest, job.share), sum+job.share
	}
	return j.share * (largest / sum)
}
