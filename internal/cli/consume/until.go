package consume

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/fetch"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
	"chronik/internal/node/records/export"
)

// parseRange parses --from and --until.
func (p *consumeFlags) parseRange(cmd *cobra.Command) (err error) {
	if p.until != "" && p.from == "" {
		p.from = "start"
	}
	if p.position, err = input.ParsePosition(cmd, "--from", p.from); err != nil {
		return err
	}
	p.position.Reads = p.group == ""
	p.times = export.AllTimes
	if p.bounded() && p.position.Kind == api.AtTime {
		p.times.Since = input.Timestamp(p.from, p.position.N)
		p.position.Position = listable(p.times.Since)
	}
	if p.until != "" {
		err = p.parseUntil(cmd)
	}
	if err == nil && !p.stopsByTimestamp() {
		input.NoEffect(cmd, "without a time in --until", "read-to-end")
	}
	return err
}

func (p *consumeFlags) parseUntil(cmd *cobra.Command) (err error) {
	if p.end, err = input.ParsePosition(cmd, "--until", p.until); err != nil {
		return err
	}
	if p.stopsByTimestamp() {
		p.times.Until, p.times.ToEnd = input.Timestamp(p.until, p.end.N), p.toEnd
	}
	switch {
	case !p.bounded():
		return exit.Usagef("--until reads only existing records, so it excludes --follow, --group and --from end")
	case p.end.Kind == api.AtStart || p.end.N < 0:
		return exit.Usagef("%s: want an offset, @TIME or end", p.end.Given)
	case p.end.Kind == p.position.Kind && p.end.N < p.position.N, p.times.Until < p.times.Since:
		return exit.Usagef("%s is before %s", p.end.Given, p.position.Given)
	case p.end.Kind == api.AtTime && p.end.N > time.Now().UnixMilli():
		output.Note(cmd, "%s is in the future; reading only the records that exist now", p.end.Given)
	}
	return nil
}

// listable returns a position below which all records are older than the timestamp. Brokers list no
// offsets for times before 1970.
func listable(timestamp int64) api.Position {
	if timestamp < 0 {
		return api.Position{Kind: api.AtStart}
	}
	return api.Position{Kind: api.AtTime, N: timestamp}
}

// stopsByTimestamp reports whether the records' timestamps decide where each partition ends.
// The offset that brokers list for a time can be too early: it may be a transaction marker, which
// is newer than the records around it.
func (p *consumeFlags) stopsByTimestamp() bool { return p.end.Kind == api.AtTime }

// reachesUntil reports whether a record has the time of --until, or a later one.
func (p *consumeFlags) reachesUntil(r *kgo.Record) bool {
	return p.stopsByTimestamp() && r.Timestamp.UnixMilli() >= p.times.Until
}

// reach returns the position up to which each partition is read at least.
func (p *consumeFlags) reach() api.Position {
	if horizon, ok := p.times.Horizon(); ok {
		return api.Position{Kind: api.AtTime, N: max(horizon, 0)}
	}
	if p.stopsByTimestamp() {
		return api.Position{}
	}
	return p.end.Position
}

// ends returns the offset of a position in each log, at most its current end. It refuses an --until
// that is far beyond all logs.
func (p *consumeFlags) ends(ctx context.Context, a admin.Client, logs []*admin.Log, end api.Position) ([]int64, error) {
	atTime := make([]admin.Listed, len(logs))
	if end.Kind == api.AtTime {
		atTime = a.List(ctx, logs, end.N, false)
	}
	ends := make([]int64, len(logs))
	var highest int64
	for i, l := range logs {
		if l.Err = atTime[i].Err; l.Err != nil {
			return nil, l.Failure()
		}
		ends[i] = int64(end.Offset(kafka.Offset(l.Start), kafka.Offset(l.End), kafka.Offset(atTime[i].Offset)))
		highest = max(highest, l.End)
	}
	if err := p.end.CheckReach(kafka.Offset(highest), true, time.Now()); err != nil {
		return nil, exit.Usagef("%s: %w", p.end.Given, err)
	}
	return ends, nil
}

// cutAtUntil ends each range after its last record before --until, so that --from -N can count
// back from there. All records below the offset that the brokers list for the time are older.
func (p *consumeFlags) cutAtUntil(
	ctx context.Context, client *kgo.Client, rest unread, patience time.Duration, note func(string, ...any),
) error {
	listing, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	logs, err := resolve(listing, admin.Over(client), rest.offsets(), input.Position{Position: api.Position{Kind: api.AtStart}})
	if err != nil {
		return err
	}
	listed, err := p.ends(listing, admin.Over(client), logs, listable(p.times.Until))
	if err != nil {
		return err
	}
	later := unread{}
	for index, l := range logs {
		at := fetch.TopicPartition{Topic: l.Topic, Partition: l.Index}
		if left := rest[at]; listed[index] < left.End {
			later[at] = &fetch.Stretch{Next: listed[index], End: left.End}
			left.End = listed[index]
		}
	}
	err = choosing{client, p.times, patience, note}.run(ctx, later, func(answers []*chosen) error {
		for _, a := range answers {
			if n := len(a.Stretches); n > 0 {
				rest[a.TopicPartition].End = int64(a.Stretches[n-1].To)
			}
			later[a.TopicPartition].Next = int64(a.Next)
		}
		return nil
	})
	if err == nil {
		err = p.extendUnaided(ctx, client, rest, later, patience)
	}
	maps.DeleteFunc(rest, func(_ fetch.TopicPartition, left *fetch.Stretch) bool { return left.Next >= left.End })
	return err
}

// extendUnaided reads the ranges in later, and extends those in rest to the records before --until.
func (p *consumeFlags) extendUnaided(
	ctx context.Context, client *kgo.Client, rest, later unread, patience time.Duration,
) error {
	var cursors []*fetch.Cursor
	for _, at := range later.sorted() {
		left := rest[at]
		c := &fetch.Cursor{TopicPartition: at, Stretch: *later[at], Size: tailBytes}
		c.Uncommitted = p.isolation == "uncommitted"
		var past export.Run
		c.Take = func(got *kmsg.FetchResponseTopicPartition, passed int64) error {
			records, next, err := c.Records(got)
			if err != nil {
				return err
			}
			for _, r := range records {
				if c.Done = r.Offset >= c.End || past.Ends(p.times, r.Timestamp.UnixMilli()); c.Done {
					return nil
				}
				if !p.reachesUntil(r) {
					left.End = r.Offset + 1
				}
			}
			c.Next = max(c.Next, next, passed)
			c.Done = c.Next >= c.End
			return nil
		}
		cursors = append(cursors, c)
	}
	fetch.RunCursors(ctx, client, cursors, patience)
	for _, c := range cursors {
		if !c.Done {
			return fmt.Errorf("find %s in %s/%d: %w", p.end.Given, c.Topic, c.Partition, cmp.Or(c.Err, ctx.Err(), context.DeadlineExceeded))
		}
	}
	return nil
}

// oldEnds returns the offset of each range's last record, if that record is older than --until.
// It serves only a warning, so it leaves out the partitions that it cannot read quickly.
func (p *consumeFlags) oldEnds(ctx context.Context, client *kgo.Client, rest unread) map[fetch.TopicPartition]int64 {
	const patience = 2 * time.Second
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	var mu sync.Mutex
	offsets := map[fetch.TopicPartition]int64{}
	var cursors []*fetch.Cursor
	for at, left := range rest {
		c := &fetch.Cursor{TopicPartition: at, Stretch: *left, Uncommitted: p.isolation == "uncommitted", Size: 64 << 10}
		c.Next = max(left.Next, left.End-2) // the last offset may be a marker
		c.Take = func(got *kmsg.FetchResponseTopicPartition, passed int64) error {
			records, next, err := c.Records(got)
			mu.Lock()
			defer mu.Unlock()
			for _, r := range records {
				if r.Offset < c.End && !p.reachesUntil(r) {
					offsets[at] = r.Offset
				}
			}
			c.Next = max(c.Next, next, passed)
			c.Done = c.Next >= c.End
			return err
		}
		cursors = append(cursors, c)
	}
	fetch.RunCursors(ctx, client, cursors, patience)
	return offsets
}

// noteDisorder warns once if --until leaves out older records, as after the import of a file that
// has the newest row first. It sees only unprinted, the rest of a partition's last fetch, and the
// partition's last records.
func (r *reading) noteDisorder(unprinted []*kgo.Record) {
	isOlder := func(record *kgo.Record) bool { return !record.Attrs.IsControl() && !r.flags.reachesUntil(record) }
	stop := unprinted[0]
	endsOld := r.oldEndOffsets[fetch.TopicPartition{Topic: stop.Topic, Partition: stop.Partition}] > stop.Offset
	if r.disordered || !endsOld && !slices.ContainsFunc(unprinted, isOlder) {
		return
	}
	r.disordered = true
	r.note("%s/%d: stopped at offset %d, a day past --until, but older records follow it; --read-to-end finds them all",
		stop.Topic, stop.Partition, stop.Offset)
}
