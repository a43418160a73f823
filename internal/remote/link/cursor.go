package link

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
)

// cursorBytes is the size of a cursor's fetches. A larger batch arrives whole.
const cursorBytes = 1 << 20

type abortedTransaction = kmsg.FetchResponseTopicPartitionAbortedTransaction

// cursor iterates over a range of a partition. It stops at every record, including markers and
// aborted records. A read_committed fetch returns those too, so one pass serves both isolation
// levels.
type cursor struct {
	side        *side
	name        Name
	from, to    kafka.Offset // from rises if the log's start passes the cursor
	uncommitted bool         // also read open transactions; aborted is then never set
	compacted   bool

	// The current record, if ok. Its memory is valid until the next advance.
	record.View
	ok, aborted bool
	batch       record.Batch

	next     kafka.Offset // of the next fetch
	rest     []byte       // the fetched batches after the current one
	records  record.Cursor
	memory   []byte
	coming   []abortedTransaction // that begin after the current batch
	aborting map[kafka.ProducerID]bool
}

// committed reports whether a read_committed consumer gets the current record.
func (c *cursor) committed() bool { return !c.aborted && !c.batch.Control() }

// advance moves to the next record, or clears ok.
func (c *cursor) advance(ctx context.Context) error {
	for c.ok = false; ; {
		var err error
		switch {
		case c.batch != nil && c.records.Next() && c.records.View(&c.View):
			if c.Offset >= c.from {
				c.ok = c.Offset < c.to
				return nil
			}
		case c.records.Err != nil:
			err = c.unreadable(c.records.Err)
		case len(c.rest) > 0:
			err = c.nextBatch()
		case max(c.next, c.from) >= c.to:
			return nil
		default:
			err = c.fetch(ctx)
		}
		if err != nil {
			return err
		}
	}
}

func (c *cursor) unreadable(err error) error {
	return refusal("%s in %s: the batch at offset %d cannot be read: %v", c.name, c.side.name, c.batch.BaseOffset(), err)
}

func (c *cursor) nextBatch() error {
	b := record.Batch(c.rest[:record.Batch(c.rest).Size()])
	c.batch, c.rest = b, c.rest[len(b):]
	for len(c.coming) > 0 && kafka.Offset(c.coming[0].FirstOffset) <= b.LastOffset() {
		c.aborting[kafka.ProducerID(c.coming[0].ProducerID)], c.coming = true, c.coming[1:]
	}
	if b.Control() {
		delete(c.aborting, b.ProducerID())
	}
	c.aborted = b.Transactional() && c.aborting[b.ProducerID()]
	data, memory, err := c.side.s.o.Codecs.PlainWithin(c.memory, b, responseMax)
	if err != nil {
		return c.unreadable(err)
	}
	c.records, c.memory = b.Cursor(data), memory
	return nil
}

// fetch reads the next batches, and advances next.
func (c *cursor) fetch(ctx context.Context) error {
	c.batch = nil
	at, empty := max(c.next, c.from), 0
	err := c.side.atLeader(ctx, c.name, func(ctx context.Context, leader kafka.BrokerID, id kafka.TopicID) error {
		answer, throttled, err := c.fetchAt(ctx, leader, id, at)
		if errors.Is(err, kerr.OffsetOutOfRange) {
			if start, err := c.side.offsetAt(ctx, leader, c.name, Earliest, readUncommitted); err == nil && start > at {
				c.from = start
				return nil
			}
		}
		if err != nil {
			return fmt.Errorf("fetch offset %d: %w", at, err)
		}
		if err := c.take(answer); err != nil || c.next > at {
			return err
		}
		if throttled {
			return fmt.Errorf("a quota holds back the records from offset %d on", at)
		}
		end := kafka.Offset(answer.LastStableOffset)
		if c.uncommitted {
			end = kafka.Offset(answer.HighWatermark)
		}
		// A slow disk or tier also leaves a response empty, so one such response proves no gap.
		if empty++; c.compacted && end > at && empty > 3 {
			c.next = end
			return nil
		}
		return fmt.Errorf("no record arrives from offset %d on; the readable records end at %d", at, end)
	})
	c.side.spend(ctx, len(c.rest))
	return err
}

func (c *cursor) fetchAt(ctx context.Context, leader kafka.BrokerID, id kafka.TopicID, at kafka.Offset) (_ *kmsg.FetchResponseTopicPartition, throttled bool, err error) {
	p := kmsg.NewFetchRequestTopicPartition()
	p.Partition, p.FetchOffset, p.PartitionMaxBytes = c.name.Index, int64(at), cursorBytes
	req := kmsg.NewPtrFetchRequest()
	req.MinBytes, req.MaxBytes, req.MaxWaitMillis, req.SessionEpoch = 1, cursorBytes, 500, -1
	req.Topics = []kmsg.FetchRequestTopic{{Topic: c.name.Topic, TopicID: id, Partitions: []kmsg.FetchRequestTopicPartition{p}}}
	if !c.uncommitted {
		req.IsolationLevel = readCommitted
	}
	response, err := c.side.call(ctx, leader, req)
	if err != nil {
		return nil, false, err
	}
	resp := response.(*kmsg.FetchResponse)
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		return nil, false, cmp.Or(kerr.ErrorForCode(resp.ErrorCode), errNoAnswer)
	}
	answer := &resp.Topics[0].Partitions[0]
	return answer, resp.ThrottleMillis > 0, kerr.ErrorForCode(answer.ErrorCode)
}

// take keeps the batches of a response that end after next.
func (c *cursor) take(answer *kmsg.FetchResponseTopicPartition) error {
	batches, _, err := wholeBatches(c.side.s.o.Codecs, answer.RecordBatches)
	if err != nil {
		return err
	}
	c.rest, c.coming, c.aborting = nil, answer.AbortedTransactions, map[kafka.ProducerID]bool{}
	slices.SortFunc(c.coming, func(a, b abortedTransaction) int { return cmp.Compare(a.FirstOffset, b.FirstOffset) })
	for at := max(c.next, c.from); len(batches) > 0; {
		b := record.Batch(batches[:record.Batch(batches).Size()])
		if b.NextOffset() > at {
			if c.next = b.NextOffset(); c.rest == nil {
				c.rest = batches
			}
		}
		batches = batches[len(b):]
	}
	return nil
}
