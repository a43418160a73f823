package cli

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
)

// leaderPatience is the part of --timeout for which a description waits for partitions without a
// leader, before it shows the rest.
var leaderPatience = 1.0 / 3

// withPatience returns a context that ends after leaderPatience.
func withPatience(ctx context.Context) (context.Context, context.CancelFunc) {
	end, ok := ctx.Deadline()
	if !ok {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, time.Duration(leaderPatience*float64(time.Until(end))))
}

// listed lists offsets and retries while a partition returns a retriable error: it has no leader,
// or a new leader that does not know the high watermark yet. When ctx ends, it returns the last
// result. Partitions without an offset have an error there: use offsetAt.
func listed(ctx context.Context, list func(context.Context, ...string) (kadm.ListedOffsets, error), topics ...string) (kadm.ListedOffsets, error) {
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
		select {
		case <-ctx.Done():
			return last, nil
		case <-time.After(50 * time.Millisecond):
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

// logRanges returns the first offset of each partition of topics, and its end.
func logRanges(ctx context.Context, admin *kadm.Client, topics ...string) (starts, ends kadm.ListedOffsets, err error) {
	var group sync.WaitGroup
	var endsErr error
	group.Go(func() { ends, endsErr = listed(ctx, admin.ListEndOffsets, topics...) })
	starts, err = listed(ctx, admin.ListStartOffsets, topics...)
	group.Wait()
	return starts, ends, cmp.Or(err, endsErr)
}

// rangeAt returns the first offset of a partition and its end, or -1 for both with an error that
// names the partition.
func rangeAt(starts, ends kadm.ListedOffsets, topic string, partition int32) (start, end int64, err error) {
	start, err = offsetAt(starts, topic, partition)
	end, endErr := offsetAt(ends, topic, partition)
	if err = cmp.Or(err, endErr); err != nil {
		return -1, -1, err
	}
	return start, end, nil
}

// unknownOffsets are partitions whose offsets are not known.
type unknownOffsets struct {
	partitions []string
	why        error // the error of the last partition
}

// add adds a partition with the error of rangeAt.
func (u *unknownOffsets) add(topic string, partition int32, err error) {
	u.partitions, u.why = append(u.partitions, fmt.Sprintf("%s/%d", topic, partition)), errors.Unwrap(err)
}

// err returns an error that names the partitions, nil if there are none.
func (u *unknownOffsets) err() error {
	if len(u.partitions) == 0 {
		return nil
	}
	slices.Sort(u.partitions)
	// The reason is not wrapped: --timeout is not the cause.
	return fmt.Errorf("not all offsets are known: %s: %v\n`chronik explain %s` shows what it waits for", someOf(slices.Compact(u.partitions)), u.why, u.partitions[0])
}
