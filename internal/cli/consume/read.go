package consume

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/human"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/fetch"
	"chronik/internal/cli/input"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
	"chronik/internal/node/records/export"
)

// unread has the unread ranges of all partitions that are not finished.
type unread map[fetch.TopicPartition]*fetch.Stretch

// unread returns the range that is to be read in each of the partitions.
func (p *consumeFlags) unread(ctx context.Context, a admin.Client, parts map[string]map[int32]kgo.Offset, note func(string, ...any)) (unread, error) {
	start := p.position
	if p.last() > 0 {
		start.Position = api.Position{Kind: api.AtStart} // keepLast moves the start later
	}
	logs, err := resolve(ctx, a, parts, start)
	if err != nil {
		return nil, err
	}
	ends, err := p.ends(ctx, a, logs, p.reach())
	if err != nil {
		return nil, err
	}
	// List the last stable offsets after the end offsets, not before. A stable offset below the end
	// then means an open transaction, not new records.
	visible := a.List(ctx, logs, admin.Latest, p.isolation != "uncommitted")
	rest := unread{}
	var held []string
	for i, l := range logs {
		stable := visible[i].Offset
		if l.Err = visible[i].Err; l.Err != nil {
			return nil, l.Failure()
		}
		if p.until != "" && !p.stopsByTimestamp() {
			stable = min(stable, ends[i])
		}
		if l.To < stable {
			rest[fetch.TopicPartition{Topic: l.Topic, Partition: l.Index}] = &fetch.Stretch{Next: l.To, End: stable}
		}
		if max(l.To, stable) < ends[i] {
			held = append(held, fmt.Sprintf("%v from offset %d on", l.Partition, stable))
		}
	}
	if outside := fetch.Outside(logs, start); outside != "" {
		note("%s", outside)
	}
	if len(held) > 0 {
		note("an open transaction holds back the records of %s; --isolation uncommitted prints them, "+
			"`chronik txn list --state ongoing` shows the transaction", human.List(held, 5))
	}
	return rest, nil
}

// resolve returns the logs of parts, sorted, with the offset that a position selects in each.
func resolve(ctx context.Context, a admin.Client, parts map[string]map[int32]kgo.Offset, at input.Position) (logs []*admin.Log, _ error) {
	for _, topic := range slices.Sorted(maps.Keys(parts)) {
		for _, index := range slices.Sorted(maps.Keys(parts[topic])) {
			logs = append(logs, &admin.Log{Partition: admin.Partition{Topic: topic, Index: index}})
		}
	}
	a.Measure(ctx, logs)
	return logs, fetch.PositionError(at, a.Resolve(ctx, logs, at.Position, time.Now()))
}

// checkReach refuses a start far beyond the end of the logs, when consume would wait for records.
// Partitions whose offsets are unknown now are no error, because such a run waits for them too.
func (p *consumeFlags) checkReach(ctx context.Context, a admin.Client, parts map[string]map[int32]kgo.Offset) error {
	if p.position.CheckReach(0, false, time.Now()) == nil { // the position is within reach even if the logs are empty
		return nil
	}
	ctx, cancel := fetch.WithPatience(ctx)
	defer cancel()
	_, err := resolve(ctx, a, parts, p.position)
	if refusal, ok := errors.AsType[*exit.Error](err); ok {
		return refusal
	}
	return nil
}

// offsets returns the start of each partition.
func (u unread) offsets() map[string]map[int32]kgo.Offset {
	offsets := map[string]map[int32]kgo.Offset{}
	for p, s := range u {
		if offsets[p.Topic] == nil {
			offsets[p.Topic] = map[int32]kgo.Offset{}
		}
		offsets[p.Topic][p.Partition] = kgo.NewOffset().At(s.Next)
	}
	return offsets
}

func (u unread) sorted() []fetch.TopicPartition {
	return slices.SortedFunc(maps.Keys(u), fetch.TopicPartition.Compare)
}

// reading prints the records that a client fetches.
type reading struct {
	flags   *consumeFlags
	topics  []string
	timeout time.Duration
	client  *kgo.Client
	out     *bufio.Writer
	print   func(io.Writer, *kgo.Record) error
	note    func(format string, args ...any)
	rest    unread                          // what remains to be read; nil to read without end
	known   map[string]map[int32]kgo.Offset // the partitions found so far; set if new partitions are to be read too
	printed int64
	waits   bool // whether "waiting for the brokers" was printed

	past          map[fetch.TopicPartition]export.Run
	disordered    bool                           // whether noteDisorder has warned
	oldEndOffsets map[fetch.TopicPartition]int64 // see oldEnds

	ids        map[string]kadm.TopicID // topic IDs by name; set with --share
	idsChecked time.Time
	pipe       *os.File // the output, if it is a pipe; see pipe.go
	lap        lap
}

// pollMax is how long to wait for records before checking why none arrive.
const pollMax = 500 * time.Millisecond

// printAll prints what the flags ask for, and returns the command's error.
func (r *reading) printAll(ctx context.Context) error {
	run := r.run
	if r.flags.stopsByTimestamp() {
		run = r.runByTime
	}
	switch err := run(ctx); {
	case errors.Is(err, syscall.EPIPE): // the reader is gone, as with `| head`
		return nil
	case errors.Is(err, errUndecoded): // the earlier records are valid
		if ctx.Err() != nil {
			err = r.interrupted()
		}
		return errors.Join(err, r.out.Flush())
	case err != nil:
		return err
	}
	return r.flags.checkPrinted(r.printed)
}

// run prints records until ctx ends, --count is reached, or all records are read.
func (r *reading) run(ctx context.Context) error {
	progress := time.Now()
	for r.rest == nil || len(r.rest) > 0 {
		if err := r.checkTopicIDs(ctx); err != nil {
			return err
		}
		poll, cancel := context.WithTimeout(ctx, pollMax)
		fetches := r.client.PollFetches(poll)
		cancel()
		if ctx.Err() != nil {
			return r.interrupted()
		}
		if err := r.failure(fetches); err != nil {
			return err
		}
		if done, err := r.take(ctx, fetches); done || err != nil {
			return err
		}
		if r.flags.group != "" {
			r.client.AllowRebalance()
		}
		r.addPartitions()
		if fetches.NumRecords() > 0 {
			progress, r.waits = time.Now(), false
			continue
		}
		if r.rest == nil {
			if time.Since(progress) > r.timeout {
				progress = time.Now()
				if err := r.ask(ctx); err != nil {
					return err
				}
			}
			continue
		}
		moved, why := r.look(ctx)
		if moved {
			progress = time.Now()
		}
		if time.Since(progress) > r.timeout {
			return r.rest.missing(r.timeout, why)
		}
	}
	return nil
}

// interrupted returns the error for an interrupt; nil if consume was following the topic without an
// end.
func (r *reading) interrupted() error {
	if r.rest == nil {
		return nil
	}
	return errors.New("interrupted before the end")
}

// take prints fetched records, sorted by partition, and then marks them for the group's commit. It
// reports whether --count is reached.
func (r *reading) take(ctx context.Context, fetches kgo.Fetches) (done bool, err error) {
	if r.flags.share {
		return r.takeShared(ctx, fetches)
	}
	var brought []kgo.FetchTopicPartition
	fetches.EachPartition(func(f kgo.FetchTopicPartition) {
		if len(f.Records) > 0 {
			brought = append(brought, f)
		}
	})
	slices.SortFunc(brought, func(a, b kgo.FetchTopicPartition) int {
		return fetch.TopicPartition{Topic: a.Topic, Partition: a.Partition}.Compare(fetch.TopicPartition{Topic: b.Topic, Partition: b.Partition})
	})
	var marks []*kgo.Record
	for _, f := range brought {
		last, err := r.takePartition(f)
		if err != nil {
			return false, err
		}
		if last != nil {
			marks = append(marks, last)
		}
		if done = r.flags.count > 0 && r.printed >= r.flags.count; done {
			break
		}
	}
	if err := r.out.Flush(); err != nil {
		return false, err
	}
	r.client.MarkCommitRecords(marks...)
	return done, nil
}

// takePartition prints the records of a partition up to its end or --count. It returns the last
// record printed.
func (r *reading) takePartition(f kgo.FetchTopicPartition) (last *kgo.Record, err error) {
	at := fetch.TopicPartition{Topic: f.Topic, Partition: f.Partition}
	left := r.rest[at]
	if r.rest != nil && left == nil {
		return nil, nil
	}
	if left != nil && f.LogStartOffset > left.Next && f.Records[0].Offset >= f.LogStartOffset {
		r.noteDeleted(at, left.Next, min(f.LogStartOffset, left.End))
	}
	past := r.past[at]
	for i, record := range f.Records {
		if left != nil {
			if left.Next = record.Offset + 1; record.Offset >= left.End {
				break
			}
		}
		if record.Attrs.IsControl() {
			continue
		}
		if past.Ends(r.flags.times, record.Timestamp.UnixMilli()) {
			r.noteDisorder(f.Records[i:])
			left.Next = left.End
			break
		}
		if !r.flags.times.Has(record.Timestamp.UnixMilli()) {
			continue
		}
		if err := r.print(r.out, record); err != nil {
			return nil, err
		}
		last = record
		if r.printed++; r.printed == r.flags.count {
			return last, nil
		}
	}
	r.past[at] = past
	r.finish(at)
	return last, nil
}

// finish removes a partition that is read to its end.
func (r *reading) finish(p fetch.TopicPartition) {
	if left := r.rest[p]; left != nil && left.Next >= left.End {
		delete(r.rest, p)
		r.client.PauseFetchPartitions(map[string][]int32{p.Topic: {p.Partition}})
	}
}

// addPartitions starts to read partitions that were added to the topics.
func (r *reading) addPartitions() {
	for topic, parts := range r.known {
		for next := int32(len(parts)); ; next++ {
			if leader, _, _ := r.client.PartitionLeader(topic, next); leader < 0 {
				break
			}
			parts[next] = kgo.NewOffset().AtStart()
			r.client.AddConsumePartitions(map[string]map[int32]kgo.Offset{topic: {next: parts[next]}})
		}
	}
}

// failure returns the first error from which the client does not recover.
func (r *reading) failure(fetches kgo.Fetches) error {
	for _, e := range fetches.Errors() {
		var refused *kerr.Error
		switch {
		case errors.Is(e.Err, context.DeadlineExceeded):
		case errors.As(e.Err, new(*kgo.ErrGroupSession)) && (!errors.As(e.Err, &refused) || refused.Retriable ||
			errors.Is(refused, kerr.UnknownMemberID) || errors.Is(refused, kerr.IllegalGeneration)):
			r.wait(e.Err) // not fatal: the Kafka client rejoins the group by itself
		case errors.Is(e.Err, kerr.InconsistentGroupProtocol) && !r.flags.share:
			return fmt.Errorf("group %s has another type or other assignors: %w\n"+
				"If it is a share group, add --share; otherwise choose another name", r.flags.group, kerr.InconsistentGroupProtocol)
		case errors.Is(e.Err, kerr.UnknownTopicID) && r.flags.share: // checkTopicIDs and ask name the cause
		case e.Topic == "":
			return e.Err
		default:
			return fmt.Errorf("consume %s/%d: %w", e.Topic, e.Partition, e.Err)
		}
	}
	return nil
}

// wait prints, once, why no records arrive.
func (r *reading) wait(why error) {
	if !r.waits {
		r.waits = true
		r.note("waiting for the brokers: %v", why)
	}
}

// ask checks that brokers respond and the topics exist: the Kafka client reports neither problem.
func (r *reading) ask(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, min(r.timeout, 5*time.Second))
	defer cancel()
	topics, err := kadm.NewClient(r.client).ListTopicsWithInternal(ctx, r.topics...)
	if errors.Is(err, kerr.SaslAuthenticationFailed) { // the user was removed, or has another password
		return err
	}
	if err != nil {
		r.wait(err)
		return nil
	}
	for _, t := range topics.Sorted() {
		if errors.Is(t.Err, kerr.UnknownTopicOrPartition) {
			return connect.TopicError("consume", t.Topic, t.Err, "deleted")
		}
	}
	r.waits = false
	return nil
}

// look asks the leaders whether the unread offsets have records, and skips those that have none.
// Records may have been deleted, compacted or aborted, and the Kafka client does not report its
// position. look returns whether any partition advanced, and errors by partition.
func (r *reading) look(ctx context.Context) (moved bool, why map[fetch.TopicPartition]error) {
	why = map[fetch.TopicPartition]error{}
	silent := map[int32]error{} // leaders that do not respond
	for _, p := range r.rest.sorted() {
		left := r.rest[p]
		leader, _, err := r.client.PartitionLeader(p.Topic, p.Partition)
		switch {
		case err != nil:
		case leader < 0:
			err = kerr.LeaderNotAvailable
		case silent[leader] != nil:
			err = silent[leader]
		default:
			var next int64
			next, err = r.skip(ctx, leader, p, *left)
			if err != nil && !errors.Is(err, fetch.ErrRemote) && !errors.As(err, new(*kerr.Error)) {
				silent[leader] = err
			}
			if next > left.Next {
				left.Next, moved = next, true
				r.finish(p)
			}
		}
		if err != nil {
			why[p] = err
		}
	}
	return moved, why
}

// skip returns the offset of the next record of a partition, or left.End if there is none before
// it.
func (r *reading) skip(ctx context.Context, leader int32, p fetch.TopicPartition, left fetch.Stretch) (int64, error) {
	patience := min(r.timeout, 5*time.Second)
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	c := &fetch.Cursor{TopicPartition: p, Stretch: left, Uncommitted: r.flags.isolation == "uncommitted", Size: 1 << 20}
	c.Take = func(got *kmsg.FetchResponseTopicPartition, passed int64) error {
		records, next, err := c.Records(got)
		if err == nil && len(records) > 0 {
			c.Next = records[0].Offset // stop at the first record: the consumer will fetch it
		} else if err == nil {
			c.Next = max(next, passed)
		}
		return err
	}
	if fetch.Step(ctx, r.client, leader, patience, c); errors.Is(c.Err, kerr.OffsetOutOfRange) {
		return r.skipDeleted(ctx, p, left, c.Err)
	}
	return c.Next, c.Err
}

// skipDeleted returns left.End if all remaining records of a partition were deleted, and otherwise
// the refusal of the fetch. It asks for the log start offset, which the refusal lacks.
func (r *reading) skipDeleted(ctx context.Context, p fetch.TopicPartition, left fetch.Stretch, refusal error) (int64, error) {
	starts, err := kadm.NewClient(r.client).ListStartOffsets(ctx, p.Topic)
	if start, ok := starts.Lookup(p.Topic, p.Partition); err != nil || !ok || start.Err != nil || start.Offset < left.End {
		return left.Next, refusal
	}
	r.noteDeleted(p, left.Next, left.End)
	return left.End, nil
}

func (r *reading) noteDeleted(p fetch.TopicPartition, from, to int64) {
	r.note("%s/%d: offsets %d to %d were deleted before they were read", p.Topic, p.Partition, from, to-1)
}

// missing returns the error that lists the missing offsets.
func (u unread) missing(timeout time.Duration, why map[fetch.TopicPartition]error) error {
	var b strings.Builder
	fmt.Fprintf(&b, "no records received within --timeout %v; missing offsets:", timeout)
	for _, p := range u.sorted() {
		left := u[p]
		fmt.Fprintf(&b, "\n  %s/%d: %d to %d", p.Topic, p.Partition, left.Next, left.End-1)
		if why[p] != nil {
			fmt.Fprintf(&b, ": %v", why[p])
		}
	}
	return errors.New(b.String())
}
