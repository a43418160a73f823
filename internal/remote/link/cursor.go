package link

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/rangeread"
	"chronik/internal/base/record"
)

// cursorBytes is the size of a cursor's fetches. A larger batch arrives whole.
const cursorBytes = 1 << 20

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
	ok    bool
	batch rangeread.Batches // of the last response

	next    kafka.Offset // of the next fetch
	skip    kafka.Offset // of the last fetch; a response may repeat earlier batches
	records record.Cursor
	memory  []byte
}

// advance moves to the next record, or clears ok.
func (c *cursor) advance(ctx context.Context) error {
	for c.ok = false; ; {
		var err error
		switch {
		case c.batch.Batch != nil && c.records.Next() && c.records.View(&c.View):
			if c.Offset >= c.from {
				c.ok = c.Offset < c.to
				return nil
			}
		case c.records.Err != nil:
			err = c.unreadable(c.records.Err)
		case c.batch.Next():
			err = c.beginBatch()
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

func (c *cursor) beginBatch() error {
	b := c.batch.Batch
	if b.NextOffset() <= c.skip {
		c.records = record.Cursor{}
		return nil
	}
	data, memory, err := c.side.s.o.Codecs.PlainWithin(c.memory, b, responseMax)
	if err != nil {
		return c.unreadable(err)
	}
	c.records, c.memory = b.Cursor(data), memory
	return nil
}

// fetch reads the next batches, and advances next.
func (c *cursor) fetch(ctx context.Context) error {
	at, size, empty := max(c.next, c.from), 0, 0
	c.batch, c.skip = rangeread.Batches{}, at
	err := c.side.atLeader(ctx, c.name, func(ctx context.Context, leader kafka.BrokerID, id kafka.TopicID) error {
		answer, err := c.fetchAt(ctx, leader, id, at)
		if errors.Is(err, kerr.OffsetOutOfRange) {
			if start, err := c.side.offsetAt(ctx, leader, c.name, Earliest, readUncommitted); err == nil && start > at {
				c.from = start
				return nil
			}
		}
		if err != nil {
			return fmt.Errorf("fetch offset %d: %w", at, err)
		}
		if answer.RecordBatches, _, err = wholeBatches(c.side.s.o.Codecs, answer.RecordBatches); err != nil {
			return err
		}
		for w := answer.Batches(); w.Next(); {
			c.next = max(c.next, w.NextOffset())
		}
		if c.next > at {
			c.batch, size = answer.Batches(), len(answer.RecordBatches)
			return nil
		}
		if answer.Throttled {
			return fmt.Errorf("a quota holds back the records from offset %d on", at)
		}
		// A slow disk or tier also leaves a response empty, so one such response proves no gap.
		if empty++; c.compacted && answer.End > at && empty > 3 {
			c.next = answer.End
			return nil
		}
		return fmt.Errorf("no record arrives from offset %d on; the readable records end at %d", at, answer.End)
	})
	c.side.spend(ctx, size)
	return err
}

func (c *cursor) fetchAt(ctx context.Context, leader kafka.BrokerID, id kafka.TopicID, at kafka.Offset) (*rangeread.Result, error) {
	from := rangeread.Position{Topic: c.name.Topic, ID: id, Partition: c.name.Index, Offset: at, MaxBytes: cursorBytes}
	req := rangeread.Request{From: []rangeread.Position{from}, Uncommitted: c.uncommitted, MaxBytes: cursorBytes, Wait: 500 * time.Millisecond}
	results, err := req.Send(ctx, func(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
		return c.side.call(ctx, leader, req)
	})
	if err != nil {
		return nil, err
	}
	return &results[0], results[0].Err
}
