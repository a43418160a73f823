package search

import (
	"context"
	"encoding/json"
	"sync"
	"sync/atomic"
	"time"

	"chronik/internal/kafka"
	"chronik/internal/replica"
	"chronik/internal/search/query"
)

// Handle answers a request of another node.
func (s *Service) Handle(ctx context.Context, body []byte) ([]byte, error) {
	var r Request
	if err := json.Unmarshal(body, &r); err != nil {
		return nil, kafka.ErrInvalidRequest.With("search: %v", err)
	}
	a, err := s.answer(ctx, &r)
	if err != nil {
		return nil, err
	}
	return encode(a), nil
}

// answer searches partitions that this node leads, until the request's time or its limits are reached.
func (s *Service) answer(ctx context.Context, r *Request) (*Answer, error) {
	q, err := query.Parse(r.Query)
	if err != nil {
		return nil, kafka.ErrInvalidRequest.With("%v", err)
	}
	soon, cancel := context.WithTimeout(ctx, time.Duration(r.Millis)*time.Millisecond)
	defer cancel()
	a := &Answer{Parts: make([]PartAnswer, len(r.Parts))}
	var next, size atomic.Int64
	work := func(readers chan *reader) {
		var workers sync.WaitGroup
		for range min(cap(readers), len(r.Parts)) {
			workers.Go(func() {
				for i := next.Add(1) - 1; i < int64(len(r.Parts)); i = next.Add(1) - 1 {
					c := scan{s: s, q: q, ask: r, part: r.Parts[i], answer: &a.Parts[i], size: &size, soon: soon, epochs: map[kafka.LeaderEpoch]kafka.Offset{}, window: windowFirst}
					c.search(ctx, readers)
				}
			})
		}
		workers.Wait()
	}
	running, done := context.WithCancel(soon)
	var spare sync.WaitGroup
	if len(r.Parts) > cap(s.readers) {
		spare.Go(func() {
			if s.staysIdle(running) {
				work(s.spares)
			}
		})
	}
	work(s.readers)
	done()
	spare.Wait()
	return a, ctx.Err()
}

// search searches the partition and completes the answer.
func (c *scan) search(ctx context.Context, readers chan *reader) {
	c.answer.From, c.answer.To = c.part.From, c.part.To
	select {
	case c.r = <-readers:
		defer func() { readers <- c.r }()
	case <-c.soon.Done():
	}
	err := c.soon.Err()
	if err == nil {
		err = c.begin(ctx)
	}
	if err == nil {
		c.answer.From, c.answer.To = c.part.From, c.part.To
		err = c.run(ctx)
		c.answer.Done = c.part.From >= c.part.To
	}
	c.answer.LeftFrom, c.answer.LeftTo = c.part.From, c.part.To
	if err != nil && c.soon.Err() == nil {
		c.answer.Error = err.Error()
	}
}

// begin determines the range to search.
func (c *scan) begin(ctx context.Context) (err error) {
	if c.log, err = c.s.o.Log(c.part.id()); err != nil {
		return err
	}
	o, err := c.log.Snapshot(kafka.NoLeaderEpoch)
	if err != nil {
		return err
	}
	p := &c.part
	if c.q.Expression(p.Partition).IsNone() {
		p.From, p.To = max(p.From, 0), max(p.From, 0)
		return nil
	}
	if p.To < 0 {
		p.To = o.LastStable
	}
	if p.From < 0 {
		p.From = o.LogStart
		if c.ask.Since != NoTime && p.From < p.To {
			first, err := c.log.OffsetForTimestamp(ctx, c.ask.Since, replica.ReadCommitted, kafka.NoLeaderEpoch)
			switch {
			case err != nil:
				return err
			case first.Offset < 0:
				p.From = p.To
			default:
				p.From = max(p.From, first.Offset)
			}
		}
	}
	p.From = max(p.From, o.LogStart)
	p.To = max(min(p.To, o.LastStable), p.From)
	return nil
}
