package consume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/cli/fetch"
	"chronik/internal/node/http/api"
	"chronik/internal/node/records/export"
)

// last returns N if the start is --from -N, and 0 otherwise.
func (p *consumeFlags) last() int64 {
	if p.position.Kind != api.FromEnd {
		return 0
	}
	return -max(p.position.N, -math.MaxInt64)
}

// tail finds where the last records of a partition begin. Markers, aborted records and compaction
// take offsets too, so it reads ranges of growing size, from the end towards the start.
type tail struct {
	fetch.Cursor
	start   int64   // the log start offset
	from    int64   // start of the range that the cursor reads; the result once done
	wanted  int64   // records still wanted before the end of the cursor's range
	offsets []int64 // the last record offsets found, at least as many as wanted

	times export.Times // other records do not count
}

const tailBytes = 1 << 20

// extend continues with the offsets before the current range.
func (t *tail) extend(size int64) {
	t.End, t.from = t.from, max(t.start, t.from-size)
	t.Next, t.offsets = t.from, t.offsets[:0]
	t.Done = t.End-t.start <= t.wanted // all remaining records of the log are wanted
}

func (t *tail) add(got *kmsg.FetchResponseTopicPartition, passed int64) error {
	records, next, err := t.Records(got)
	if err != nil {
		return err
	}
	for _, r := range records {
		if r.Offset < t.End && t.times.Has(r.Timestamp.UnixMilli()) {
			t.offsets = append(t.offsets, r.Offset)
		}
	}
	t.offsets = t.offsets[max(0, int64(len(t.offsets))-t.wanted):]
	if t.Next = max(t.Next, next, passed); t.Next < t.End {
		return nil
	}
	if t.wanted -= int64(len(t.offsets)); t.wanted == 0 {
		t.from, t.Done = t.offsets[0], true
	} else {
		t.extend(2 * (t.End - t.from))
	}
	return nil
}

// keepLast moves the start of each range to where the last records of --from -N begin.
func (u unread) keepLast(ctx context.Context, client *kgo.Client, flags *consumeFlags, patience time.Duration) error {
	n, uncommitted := flags.last(), flags.isolation == "uncommitted"
	var tails []*tail
	var cursors []*fetch.Cursor
	for _, p := range u.sorted() {
		t := &tail{start: u[p].Next, from: u[p].End, wanted: n, times: flags.times}
		t.Cursor = fetch.Cursor{TopicPartition: p, Uncommitted: uncommitted, Size: tailBytes, Take: t.add}
		t.extend(n)
		tails, cursors = append(tails, t), append(cursors, &t.Cursor)
	}
	fetch.RunCursors(ctx, client, cursors, patience)
	for _, t := range tails {
		// If older records were deleted meanwhile, all remaining records are wanted.
		if !t.Done && !errors.Is(t.Err, kerr.OffsetOutOfRange) {
			return fmt.Errorf("find the last %d records of %s/%d: %w", n, t.Topic, t.Partition, cmp.Or(t.Err, ctx.Err(), context.DeadlineExceeded))
		}
		u[t.TopicPartition].Next = t.from
	}
	return nil
}

// startsAt returns a function that adjusts the offsets of a group member's assignment: it replaces
// the placeholder start with the partition's own start in parts. Committed offsets stay.
func startsAt(
	start kgo.Offset, parts map[string]map[int32]kgo.Offset,
) func(context.Context, map[string]map[int32]kgo.Offset) (map[string]map[int32]kgo.Offset, error) {
	return func(_ context.Context, offsets map[string]map[int32]kgo.Offset) (map[string]map[int32]kgo.Offset, error) {
		for topic, assigned := range offsets {
			for partition, at := range assigned {
				if exact, ok := parts[topic][partition]; ok && at == start {
					assigned[partition] = exact
				}
			}
		}
		return offsets, nil
	}
}
