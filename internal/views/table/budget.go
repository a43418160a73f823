package table

import (
	"context"
	"time"

	"chronik/internal/base/clock"
)

const (
	// readMax is the time after which a file is closed although it is not full: records may
	// compress well, or come slowly from the bucket.
	readMax = 30 * time.Second
	// readMin is the smallest share of readMax that a file gets.
	readMin = time.Second
	// firstReadsMax is extra time that all partitions share for their first reads. The sum with
	// readMax is small enough for schemaRounds files to fit into collectMax.
	firstReadsMax = 30 * time.Second
	// stalledRead is the time after which a first read that delivers nothing is an error. A shorter
	// wait proves nothing: with many partitions, a time slice can be too short even for a healthy
	// bucket.
	stalledRead = 5 * time.Second
)

// budget is the time that is left for the reads of a file.
type budget struct {
	clock clock.Clock
	left  time.Duration // shared equally by the partitions that have yet to be read
	spare time.Duration // for the first reads that need it
}

// begin waits for the node's only slot for building a file, and returns the file's budget.
//
// The budget is divided by the number of waiting files, because their coordinators wait for only
// collectMax. If 20 tables with a backlog took 30 s each, the later files would time out while they
// are built, and those tables would never advance. Instead the first file gets 1.5 s.
func (s *Service) begin(ctx context.Context) (*budget, error) {
	s.waiting.Add(1)
	defer s.waiting.Add(-1)
	if err := s.building.TakeOrEnd(ctx); err != nil {
		return nil, err
	}
	n := time.Duration(s.waiting.Load())
	return &budget{clock: s.o.Clock, left: max(readMax/n, readMin), spare: max(firstReadsMax/n, stalledRead)}, nil
}

// timeSlice is one partition's part of a budget.
type timeSlice struct {
	*budget
	began time.Time
	share time.Duration
}

// slice begins the time slice of the next partition; n partitions are left.
func (b *budget) slice(n int) timeSlice {
	return timeSlice{budget: b, began: b.clock.Now(), share: b.left / time.Duration(n)}
}

func (t timeSlice) used() time.Duration { return max(0, t.clock.Now().Sub(t.began)) }

func (t timeSlice) over() bool { return t.used() >= t.share }

// limit returns a context that ends with the time slice. A first read may also use the spare time.
func (t timeSlice) limit(ctx context.Context, first bool) (context.Context, context.CancelFunc) {
	left := t.share - t.used()
	if first {
		left += t.spare
	}
	ctx, cancel := context.WithCancel(ctx)
	timer := t.clock.AfterFunc(left, cancel)
	return ctx, func() {
		timer.Stop()
		cancel()
	}
}

// end subtracts the time that the slice has used from the budget.
func (t timeSlice) end() {
	used := t.used()
	t.left -= min(used, t.share)
	t.spare = max(0, t.spare-max(0, used-t.share))
}
