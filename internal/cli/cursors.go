package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// cursor reads a range of a partition with Fetch requests of its own. Unlike a consumer of kgo, it
// knows its position among offsets without records, and a partition may have several cursors.
type cursor struct {
	topicPartition
	stretch
	uncommitted bool
	size        int32 // of the next read, in bytes
	// take receives the response for the offsets from next on, and moves the cursor. If the
	// response has no batches, no batch exists before passed.
	take func(got *kmsg.FetchResponseTopicPartition, passed int64) error
	done bool
	err  error // why it is not done
}

const (
	cursorBytes = 16 << 20 // of a response, unless one batch is larger
	cursorRetry = 50 * time.Millisecond
)

// over reports whether the cursor is done or has a permanent error.
func (c *cursor) over() bool {
	var refused *kerr.Error
	return c.done || errors.As(c.err, &refused) && !refused.Retriable
}

// records returns the records of a response that a consumer gets, and the offset after them.
func (c *cursor) records(got *kmsg.FetchResponseTopicPartition) ([]*kgo.Record, int64, error) {
	isolation := kgo.ReadCommitted()
	if c.uncommitted {
		isolation = kgo.ReadUncommitted()
	}
	found, next := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{
		Offset: c.next, IsolationLevel: isolation, Topic: c.topic, Partition: c.partition,
	}, got, kgo.DefaultDecompressor(), nil)
	return found.Records, next, found.Err
}

// runCursors reads until all cursors are over, ctx ends, or none has moved for the time of
// patience.
func runCursors(ctx context.Context, client *kgo.Client, all []*cursor, patience time.Duration) {
	for last := time.Now(); ; {
		if all = slices.DeleteFunc(slices.Clone(all), (*cursor).over); len(all) == 0 || time.Since(last) > patience {
			return
		}
		var moved atomic.Bool
		var leaders sync.WaitGroup
		for leader, cursors := range cursorsByLeader(ctx, client, all, patience) {
			leaders.Go(func() {
				for fetchCursors(ctx, client, leader, cursors, patience) {
					moved.Store(true)
				}
			})
		}
		if leaders.Wait(); moved.Load() {
			last = time.Now()
			continue
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(cursorRetry):
		}
	}
}

// cursorsByLeader returns the cursors of each leader. Cursors without a leader get an error.
func cursorsByLeader(ctx context.Context, client *kgo.Client, all []*cursor, patience time.Duration) map[int32][]*cursor {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	req, asked := kmsg.NewPtrMetadataRequest(), map[string]bool{}
	for _, c := range all {
		if !asked[c.topic] {
			asked[c.topic] = true
			req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &c.topic})
		}
	}
	leaders := map[topicPartition]int32{}
	resp, err := req.RequestWith(ctx, client)
	for i := 0; err == nil && i < len(resp.Topics); i++ {
		for _, p := range resp.Topics[i].Partitions {
			if name := resp.Topics[i].Topic; name != nil && p.Leader >= 0 {
				leaders[topicPartition{*name, p.Partition}] = p.Leader
			}
		}
	}
	byLeader := map[int32][]*cursor{}
	for _, c := range all {
		if leader, ok := leaders[c.topicPartition]; ok {
			byLeader[leader] = append(byLeader[leader], c)
		} else {
			c.err = cmp.Or[error](err, kerr.LeaderNotAvailable)
		}
	}
	return byLeader
}

// cursorRequest returns a request for the first cursors of each partition that are not over.
func cursorRequest(cursors []*cursor) (*kmsg.FetchRequest, map[topicPartition]*cursor) {
	req, asked, topics := kmsg.NewPtrFetchRequest(), map[topicPartition]*cursor{}, map[string]int{}
	req.MaxBytes = cursorBytes
	// A request has one isolation level. A cursor with an error does not hold up the cursors of the
	// other level.
	first := slices.IndexFunc(cursors, func(c *cursor) bool { return !c.done && c.err == nil })
	if first < 0 {
		first = slices.IndexFunc(cursors, func(c *cursor) bool { return !c.over() })
	}
	uncommitted := first >= 0 && cursors[first].uncommitted
	if !uncommitted {
		req.IsolationLevel = 1
	}
	for _, c := range cursors {
		if c.over() || c.uncommitted != uncommitted || asked[c.topicPartition] != nil {
			continue
		}
		if _, ok := topics[c.topic]; !ok {
			topics[c.topic] = len(req.Topics)
			req.Topics = append(req.Topics, kmsg.FetchRequestTopic{Topic: c.topic})
		}
		p := kmsg.NewFetchRequestTopicPartition()
		p.Partition, p.FetchOffset, p.PartitionMaxBytes = c.partition, c.next, c.size
		t := &req.Topics[topics[c.topic]]
		t.Partitions, asked[c.topicPartition] = append(t.Partitions, p), c
	}
	return req, asked
}

// fetchCursors sends one request to a leader, and reports whether a cursor has moved.
func fetchCursors(ctx context.Context, client *kgo.Client, leader int32, cursors []*cursor, patience time.Duration) (moved bool) {
	req, asked := cursorRequest(cursors)
	if len(asked) == 0 {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	answer, err := client.Broker(int(leader)).Request(ctx, fetchByName{req})
	if err == nil {
		err = kerr.ErrorForCode(answer.(*kmsg.FetchResponse).ErrorCode)
	}
	if err != nil {
		for _, c := range asked {
			c.err = fmt.Errorf("node %d: %w", leader, err)
		}
		return false
	}
	resp := answer.(*kmsg.FetchResponse)
	// A broker returns at least one batch, unless it has none at hand or the client is throttled.
	nothing := resp.ThrottleMillis == 0 && !slices.ContainsFunc(resp.Topics, func(t kmsg.FetchResponseTopic) bool {
		return slices.ContainsFunc(t.Partitions, func(p kmsg.FetchResponseTopicPartition) bool { return len(p.RecordBatches) > 0 })
	})
	for _, t := range resp.Topics {
		local := sync.OnceValues(func() (kadm.ListedOffsets, error) {
			return kadm.NewClient(client).ListLocalLogStartOffsets(ctx, t.Topic)
		})
		for i := range t.Partitions {
			if c := asked[topicPartition{t.Topic, t.Partitions[i].Partition}]; c != nil {
				moved = c.receive(&t.Partitions[i], nothing, local) || moved
			}
		}
	}
	return moved
}

// receive takes the response for the cursor, and reports whether the cursor has changed. nothing
// means that the response has no batches although no size limit kept them out. local lists the
// first offsets on the leaders' disks.
func (c *cursor) receive(got *kmsg.FetchResponseTopicPartition, nothing bool, local func() (kadm.ListedOffsets, error)) bool {
	if c.err = kerr.ErrorForCode(got.ErrorCode); c.err != nil {
		return c.over()
	}
	before, passed, visible := *c, c.next, got.HighWatermark
	if !c.uncommitted {
		visible = min(visible, got.LastStableOffset)
	}
	if nothing && c.next < visible {
		starts, err := local() // brokers without remote storage may not know such a request
		if start, ok := starts.Lookup(c.topic, c.partition); err == nil && ok && start.Err == nil && c.next < start.Offset {
			c.err = errRemote
			return false
		}
		passed = min(visible, c.end)
	}
	if c.err = c.take(got, passed); c.done || c.stretch != before.stretch || c.uncommitted != before.uncommitted {
		return true
	}
	c.size = min(8*before.size, cursorBytes) // the next batch is larger, or had no room
	return false
}
