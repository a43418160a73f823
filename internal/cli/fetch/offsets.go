package fetch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/node/http/api"
)

// leaderPatience is the part of --timeout for which a description waits for partitions without a
// leader, before it shows the rest.
const leaderPatience = 1.0 / 3

// WithPatience returns a context that ends after leaderPatience.
func WithPatience(ctx context.Context) (context.Context, context.CancelFunc) {
	end, ok := ctx.Deadline()
	if !ok {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, time.Duration(leaderPatience*float64(time.Until(end))))
}

// List lists offsets and retries while a partition returns a retriable error: it has no leader,
// or a new leader that does not know the high watermark yet. When ctx ends, it returns the last
// result. Partitions without an offset have an error there: use offsetAt.
func List(ctx context.Context, list func(context.Context, ...string) (kadm.ListedOffsets, error), topics ...string) (kadm.ListedOffsets, error) {
	var last kadm.ListedOffsets
	for {
		offsets, err := list(ctx, topics...)
		if last != nil && ctx.Err() != nil {
			return last, nil
		}
		if partly := (*kadm.ShardErrors)(nil); errors.As(err, &partly) {
			addFailures(offsets, partly)
		} else if err != nil {
			return nil, err
		}
		waits := false
		offsets.Each(func(o kadm.ListedOffset) {
			waits = waits || kerr.IsRetriable(o.Err) && !errors.Is(o.Err, kerr.UnknownTopicOrPartition)
		})
		if !waits {
			return offsets, nil
		}
		last = offsets
		if !clock.Sleep(ctx, clock.System{}, 50*time.Millisecond) {
			return last, nil
		}
	}
}

// addFailures adds the partitions of requests that failed.
func addFailures(offsets kadm.ListedOffsets, failed *kadm.ShardErrors) {
	for _, part := range failed.Errs {
		req, ok := part.Req.(*kmsg.ListOffsetsRequest)
		if !ok {
			continue
		}
		for _, t := range req.Topics {
			if offsets[t.Topic] == nil {
				offsets[t.Topic] = map[int32]kadm.ListedOffset{}
			}
			for _, p := range t.Partitions {
				offsets[t.Topic][p.Partition] = kadm.ListedOffset{Topic: t.Topic, Partition: p.Partition, Offset: -1, Err: part.Err}
			}
		}
	}
}

// offsetAt returns the offset of a partition, or an error that names it.
func offsetAt(offsets kadm.ListedOffsets, topic string, partition int32) (int64, error) {
	o, ok := offsets.Lookup(topic, partition)
	if !ok {
		o.Err = cmp.Or[error](offsets[topic][-1].Err, kerr.UnknownTopicOrPartition)
	}
	if o.Err != nil {
		return -1, fmt.Errorf("offsets of %s/%d: %w", topic, partition, o.Err)
	}
	return o.Offset, nil
}

// Ranges returns the first offset of each partition of topics, and its end.
func Ranges(ctx context.Context, admin *kadm.Client, topics ...string) (starts, ends kadm.ListedOffsets, err error) {
	var group sync.WaitGroup
	var endsErr error
	group.Go(func() { ends, endsErr = List(ctx, admin.ListEndOffsets, topics...) })
	starts, err = List(ctx, admin.ListStartOffsets, topics...)
	group.Wait()
	return starts, ends, cmp.Or(err, endsErr)
}

// RangeAt returns the first offset of a partition and its end, or -1 for both with an error that
// names the partition.
func RangeAt(starts, ends kadm.ListedOffsets, topic string, partition int32) (start, end int64, err error) {
	start, err = offsetAt(starts, topic, partition)
	end, endErr := offsetAt(ends, topic, partition)
	if err = cmp.Or(err, endErr); err != nil {
		return -1, -1, err
	}
	return start, end, nil
}

// UnknownOffsets are partitions whose offsets are not known.
type UnknownOffsets struct {
	partitions []string
	why        error // the error of the last partition
}

// Add adds a partition with the error of RangeAt.
func (u *UnknownOffsets) Add(topic string, partition int32, err error) {
	u.partitions, u.why = append(u.partitions, fmt.Sprintf("%s/%d", topic, partition)), errors.Unwrap(err)
}

// Err returns an error that names the partitions, nil if there are none.
func (u *UnknownOffsets) Err() error {
	if len(u.partitions) == 0 {
		return nil
	}
	slices.Sort(u.partitions)
	// The reason is not wrapped: --timeout is not the cause.
	return fmt.Errorf("not all offsets are known: %s: %v\n`chronik explain %s` shows what it waits for",
		output.SomeOf(slices.Compact(u.partitions)), u.why, u.partitions[0])
}

// Resolve returns the offset that a position selects in each partition, between the log's start
// and end. outside names the partitions that do not have the position's offset.
func Resolve(ctx context.Context, admin *kadm.Client, chosen kadm.TopicsSet, position input.Position) (_ kadm.Offsets, outside string, _ error) {
	topics := chosen.Topics()
	starts, ends, err := Ranges(ctx, admin, topics...)
	if err != nil {
		return nil, "", err
	}
	times := ends
	if position.Kind == api.AtTime {
		after := func(ctx context.Context, topics ...string) (kadm.ListedOffsets, error) {
			return admin.ListOffsetsAfterMilli(ctx, position.N, topics...)
		}
		if times, err = List(ctx, after, topics...); err != nil {
			return nil, "", err
		}
	}
	targets, highest, found := kadm.Offsets{}, int64(0), false
	var lacking []string
	for _, t := range chosen.Sorted() {
		for _, p := range t.Partitions {
			start, end, err := RangeAt(starts, ends, t.Topic, p)
			at, timeErr := offsetAt(times, t.Topic, p)
			if err = cmp.Or(err, timeErr); err != nil {
				return nil, "", err
			}
			target := position.Offset(kafka.Offset(start), kafka.Offset(end), kafka.Offset(at))
			targets.AddOffset(t.Topic, p, int64(target), -1)
			highest, found = max(highest, end), found || at >= 0 && at < end
			switch {
			case position.Kind != api.AtOffset || position.N == 0: // 0 is the start
			case position.N < start:
				lacking = append(lacking, fmt.Sprintf("%s/%d begins at %d", t.Topic, p, start))
			case position.N > end:
				lacking = append(lacking, fmt.Sprintf("%s/%d ends at %d", t.Topic, p, end))
			}
		}
	}
	if err := position.CheckReach(kafka.Offset(highest), found || position.Reads, time.Now()); err != nil {
		return nil, "", exit.Usagef("%s: %w", position.Given, err)
	}
	if len(lacking) > 0 {
		outside = fmt.Sprintf("there is no offset %d: %s", position.N, output.SomeOf(lacking))
	}
	return targets, outside, nil
}
