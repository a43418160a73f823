package consume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/chans"
	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cli/fetch"
	"chronik/internal/node/records/export"
	"chronik/internal/node/records/stretch"
)

// choosing asks the leaders which stretches of their partitions have the records of a time range.
type choosing struct {
	client  *kgo.Client
	times   export.Times
	timeout time.Duration // how long it may go without progress
	note    func(format string, args ...any)
}

// chosen is a leader's answer about a partition.
type chosen struct {
	fetch.TopicPartition
	stretch.Answer
}

const (
	askMax   = 5 * time.Second // so that a silent leader does not hold up the others for long
	askPause = 50 * time.Millisecond
)

// run passes answers to use, which must advance the ranges in rest, or else set the answer's Err.
// It removes the finished ranges. Those that remain without an error get no aid from their leaders.
func (c choosing) run(ctx context.Context, rest unread, use func([]*chosen) error) error {
	asking := maps.Clone(rest)
	for progress := time.Now(); len(asking) > 0; {
		before := asking.size()
		answers := c.ask(ctx, asking)
		if err := use(lists.Filter(answers, func(a *chosen) bool { return a.Err == nil })); err != nil {
			return err
		}
		why := map[fetch.TopicPartition]error{}
		for _, a := range answers {
			at := a.TopicPartition
			switch left := rest[at]; {
			case left.Next >= left.End:
				delete(rest, at)
				delete(asking, at)
			case a.Err == nil && a.Damaged && left.Next >= int64(a.Next):
				c.note("%s", export.StoppedAtDamage(a.Topic, a.Partition, left.Next))
				delete(rest, at)
				delete(asking, at)
			case a.Err == nil && a.Unaided:
				delete(asking, at)
			case isPermanent(a.Err):
				return fmt.Errorf("consume %s/%d: %w", a.Topic, a.Partition, a.Err)
			}
			why[at] = a.Err
		}
		switch {
		case asking.size() < before:
			progress = time.Now()
		case time.Since(progress) > c.timeout:
			return rest.missing(c.timeout, why)
		case !clock.Sleep(ctx, clock.System{}, askPause):
			return ctx.Err()
		}
	}
	return nil
}

// isPermanent reports whether asking again cannot help. It does help if records were deleted.
func isPermanent(err error) bool {
	refusal, ok := errors.AsType[*kerr.Error](err)
	return ok && !refusal.Retriable && refusal != kerr.OffsetOutOfRange
}

func (c choosing) ask(ctx context.Context, rest unread) (all []*chosen) {
	ctx, cancel := context.WithTimeout(ctx, min(c.timeout, askMax))
	defer cancel()
	partitions := rest.sorted()
	questions := lists.Map(partitions, func(p fetch.TopicPartition) stretch.Question {
		from, to := kafka.Offset(rest[p].Next), kafka.Offset(rest[p].End)
		return stretch.Question{Topic: p.Topic, Partition: p.Partition, From: from, To: to, Times: c.times}
	})
	for i, a := range stretch.Ask(ctx, c.client.Request, questions) {
		all = append(all, &chosen{partitions[i], a})
	}
	return all
}

// size returns the number of offsets in all ranges.
func (u unread) size() (n int64) {
	for _, left := range u {
		n += left.End - left.Next
	}
	return n
}

var errCountReached = errors.New("--count is reached")

// runByTime is like run for a range that ends at a time. It downloads the stretches that the
// leaders choose, and consumes only the partitions whose leaders cannot choose.
func (r *reading) runByTime(ctx context.Context) error {
	c := choosing{r.client, r.flags.times, r.timeout, r.note}
	err := c.run(ctx, r.rest, func(answers []*chosen) error { return r.printChosen(ctx, answers) })
	switch {
	case ctx.Err() != nil && len(r.rest) > 0:
		return r.interrupted()
	case errors.Is(err, errCountReached):
		return nil
	case err != nil || len(r.rest) == 0:
		return err
	}
	if _, stops := r.flags.times.Horizon(); stops && r.flags.last() == 0 {
		r.oldEndOffsets = r.flags.oldEnds(ctx, r.client, r.rest)
	}
	r.client.AddConsumePartitions(r.rest.offsets())
	return r.run(ctx)
}

// printChosen prints the records in the answers' stretches, and advances r.rest.
func (r *reading) printChosen(ctx context.Context, answers []*chosen) error {
	fetching, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	turn := make(chans.Semaphore, 1) // the leaders are read concurrently
	var cursors []*fetch.Cursor
	for _, a := range answers {
		c := &fetch.Cursor{TopicPartition: a.TopicPartition, Uncommitted: r.flags.isolation == "uncommitted"}
		c.Take = func(got *kmsg.FetchResponseTopicPartition, passed int64) error {
			records, next, err := c.Records(got)
			if err != nil {
				return err
			}
			turn.Take()
			defer turn.Release()
			if err := fetching.Err(); err != nil {
				return err
			}
			if err := r.printWithin(records, r.rest[c.TopicPartition].End); err != nil {
				stop(err)
			}
			if len(a.Stretches) > 0 && max(next, passed) > c.Next {
				a.Stretches[0].Bytes -= len(got.RecordBatches)
				a.seek(c, max(next, passed))
			}
			return nil
		}
		a.seek(c, r.rest[a.TopicPartition].Next)
		cursors = append(cursors, c)
	}
	fetch.RunCursors(fetching, r.client, cursors, r.timeout)
	if fetching.Err() != nil {
		return context.Cause(fetching)
	}
	for i, c := range cursors {
		if errors.Is(c.Err, kerr.OffsetOutOfRange) {
			c.Next, c.Err = r.skipDeleted(ctx, c.TopicPartition, c.Stretch, c.Err)
		}
		r.rest[c.TopicPartition].Next = c.Next
		answers[i].Err = c.Err
		answers[i].Unaided = answers[i].Unaided && c.Done
	}
	return nil
}

// The limits of one fetch of a stretch, in bytes.
const fetchMin, fetchMax = 4 << 10, 4 << 20

// seek moves a cursor to the first chosen offset at or after next, or else to the answer's end.
func (a *chosen) seek(c *fetch.Cursor, next int64) {
	for len(a.Stretches) > 0 && int64(a.Stretches[0].To) <= next {
		a.Stretches = a.Stretches[1:]
	}
	if c.Done = len(a.Stretches) == 0; c.Done {
		c.Next = max(next, int64(a.Next))
		return
	}
	s := a.Stretches[0]
	c.Stretch = fetch.Stretch{Next: max(next, int64(s.From)), End: int64(s.To)}
	c.Size = int32(min(max(s.Bytes, fetchMin), fetchMax))
}

// printWithin prints the records below end whose timestamps are in the range.
func (r *reading) printWithin(records []*kgo.Record, end int64) error {
	for _, record := range records {
		if record.Offset >= end || !r.flags.times.Has(record.Timestamp.UnixMilli()) {
			continue
		}
		if err := r.print(r.out, record); err != nil {
			return err
		}
		if r.printed++; r.printed == r.flags.count {
			return cmp.Or(r.out.Flush(), errCountReached)
		}
	}
	return r.out.Flush()
}
