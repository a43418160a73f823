package search

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/replica"
	"chronik/internal/coord/schemas/serde"
	"chronik/internal/views/search/query"
)

// answer searches partitions that this node leads, until the request's time or its limits are
// reached.
func (s *Service) answer(ctx context.Context, r *Request) (*Answer, error) {
	q, err := query.Parse(r.Query, r.Decoders)
	if err != nil {
		return nil, kafka.ErrInvalidRequest.With("%v", err)
	}
	tally, err := newTallying(r.Tally)
	if err != nil {
		return nil, kafka.ErrInvalidRequest.With("%v", err)
	}
	selecting, err := newSelecting(r)
	if err != nil {
		return nil, kafka.ErrInvalidRequest.With("the selection is invalid")
	}
	soon, cancel := context.WithTimeout(ctx, time.Duration(r.Millis)*time.Millisecond)
	defer cancel()
	late, cancelLate := context.WithTimeout(ctx, time.Duration(r.Millis)*time.Millisecond+lookUpExtra)
	defer cancelLate()
	a := &Answer{Parts: make([]PartAnswer, len(r.Parts)), Exact: r.Exact}
	began := s.o.Clock.Now()
	var size atomic.Int64
	binaryKeys := r.Key.binaryForms(r.Decoders)
	scans := make([]scan, len(r.Parts))
	queue := make(chan *scan, len(scans))
	for i, p := range r.Parts {
		a.Parts[i].From, a.Parts[i].To = p.From, p.To
		scans[i] = scan{
			s: s, q: q, ask: r, part: p, answer: &a.Parts[i], size: &size, soon: soon,
			late: late, epochs: map[kafka.LeaderEpoch]kafka.Offset{}, window: windowFirst,
			tally: tally, picks: r.Picks[p.Partition], binaryKeys: binaryKeys, selecting: selecting,
		}
		queue <- &scans[i]
	}
	work := func(readers chan *reader) {
		var workers contain.Group
		for range min(cap(readers), len(r.Parts)) {
			workers.Go(func() { searchAll(ctx, queue, readers) })
		}
		workers.Wait()
	}
	running, done := context.WithCancel(soon)
	var spare contain.Group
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
	s.outages.judge(scans, began, s.o.Clock.Now())
	for i := range scans {
		scans[i].finish()
	}
	if tally != nil {
		a.Rows = tally.mu.table.pack()
		a.Totals = tally.mu.totals
	}
	return a, ctx.Err()
}

// searchAll runs scans until the queue is empty. A scan that needs the bucket goes to the back of
// the queue once, so that local records are searched before any scan waits.
func searchAll(ctx context.Context, queue chan *scan, readers chan *reader) {
	for {
		select {
		case c := <-queue:
			c.readers = readers
			if c.search(ctx); errors.Is(c.err, errBucket) && !c.patient {
				c.patient = true
				queue <- c
			}
		default:
			return
		}
	}
}

// search searches the partition, or continues the search.
func (c *scan) search(ctx context.Context) {
	if !c.take() {
		return
	}
	defer c.release()
	if !c.begun {
		c.err = c.begin(ctx)
		c.begun = c.err == nil
	}
	if c.begun {
		part, wide := c.part, c.wide
		c.err = c.run(ctx)
		c.noteCompacted()
		c.delivered = c.delivered || c.patient && (c.part != part || c.wide != wide)
	}
	if c.err != nil && !errors.Is(c.err, errBucket) && (c.soon.Err() == nil || errors.Is(c.err, errRegistry)) {
		c.answer.Error = c.err.Error()
	}
}

// take acquires one of the node's log readers. It returns false if the request's time is up.
func (c *scan) take() bool {
	select {
	case c.r = <-c.readers:
	case <-c.soon.Done():
	}
	if c.soon.Err() != nil {
		c.release()
	}
	return c.r != nil
}

func (c *scan) release() {
	if c.r != nil {
		c.readers <- c.r
		c.r = nil
	}
}

// begin determines the range to search, as far as it can without the bucket.
func (c *scan) begin(ctx context.Context) (err error) {
	if c.log, err = c.s.o.Log(c.part.id()); err != nil {
		return err
	}
	if c.ask.Own {
		c.log = ownLog{c.log}
	}
	if c.ask.Exact && c.part.To < 0 {
		// This fails while a new leader's high watermark may be below acknowledged records.
		if _, err := c.log.OffsetForTimestamp(ctx, replica.TimestampLatest, replica.ReadCommitted, kafka.NoLeaderEpoch); err != nil {
			return err
		}
	}
	o, err := c.log.Snapshot(kafka.NoLeaderEpoch)
	if err != nil {
		return err
	}
	p := &c.part
	if c.ask.Own { // the replica gets the rest from logs that are searched too
		p.To = min(p.To, o.LogEnd)
	}
	c.stable = o.LastStable
	end := o.LastStable
	if c.selecting != nil {
		end = o.HighWatermark
	}
	if c.ask.Exact && p.To > max(end, o.LogStart) { // a new leader may not know yet what is committed
		return kafka.ErrOffsetNotAvailable.With("the committed records end at offset %d, before %d", end, p.To)
	}
	asked, answer := *p, *c.answer
	if p.To < 0 {
		p.To = end
	}
	p.From = max(p.From, o.LogStart)
	p.To = max(min(p.To, end), p.From)
	inRange, _ := slices.BinarySearch(c.picks, p.To)
	c.picks = c.picks[:inRange]
	if c.q.Expression(p.Partition).IsNone() {
		p.From, p.To = max(asked.From, 0), max(asked.From, 0)
	} else {
		c.answer.Held = asked.To < 0 && o.LastStable < o.HighWatermark
	}
	c.answer.From, c.answer.To, c.local = p.From, p.To, o.LocalStart
	if c.wide = asked.From < 0 && c.ask.Since != NoTime && p.From < p.To; !c.wide {
		return nil
	}
	if err = c.narrow(atOnce(ctx)); err != nil && o.LogStart < o.LocalStart {
		err = c.narrowOnDisk()
	}
	if err != nil {
		*p, *c.answer = asked, answer
	}
	return err
}

// finish completes the answer.
func (c *scan) finish() {
	a := c.answer
	a.LeftFrom, a.LeftTo, a.Done = c.part.From, c.part.To, c.begun && c.part.From >= c.part.To
	if c.wide && !a.Done {
		a.LeftFrom = -1
	}
}

// matches collects the matching records of one step of a scan, in the order of their offsets. Its
// memory stays below about twice the size of the answer, however large and many the records are.
type matches struct {
	ask      *Request
	room     int // how many more records the answer may have
	wholeMax int // size limit of a record's key and headers, which cannot be truncated
	records  []Record
	size     int  // the size of records, in bytes
	more     bool // further matching records were left out
}

// wholeMax returns the size limit of a record's key and headers, in bytes.
func (s *Service) wholeMax() int { return s.resultBytes / 4 }

func errNotWhole(offset kafka.Offset, wholeMax int) error {
	return kafka.ErrMessageTooLarge.With("the key and headers of the record at offset %d exceed the %d MiB that a search returns; "+
		"read it with chronik consume", offset, wholeMax>>20)
}

// add adds a record. json has its decoded key and value, if they have a schema.
func (m *matches) add(v *record.View, json [2][]byte) error {
	if v.Timestamp < m.ask.Since || v.Timestamp >= m.ask.Until || m.ask.Oldest && m.more {
		return nil
	}
	if m.ask.Oldest && (len(m.records) == m.room || m.size >= m.ask.Bytes) {
		m.more = true
		return nil
	}
	whole := len(v.Key)
	for name, value := range v.Headers() {
		whole += headerBytes + len(name) + len(value)
	}
	if whole > m.wholeMax {
		return errNotWhole(v.Offset, m.wholeMax)
	}
	r := recordOf(v)
	if key := json[serde.Key]; len(key) <= ValueMax {
		r.KeyJSON = bytes.Clone(key)
	}
	if value := json[serde.Value]; len(value) <= ValueMax {
		r.ValueJSON = bytes.Clone(value)
	} else if m.ask.Decoders.Value.UsesSchemas() {
		r.ValueSize = len(v.Value)
	}
	m.records, m.size = append(m.records, r), m.size+r.size()
	if !m.ask.Oldest && (len(m.records) >= 2*m.room || m.size >= 2*m.ask.Bytes) {
		m.keepLast()
	}
	return nil
}

// keepLast keeps only the last records, as many as fill the answer.
func (m *matches) keepLast() {
	n, size := 0, 0 // count and size of the records that stay
	for n < min(len(m.records), m.room) && size < m.ask.Bytes {
		n++
		size += m.records[len(m.records)-n].size()
	}
	m.more = m.more || n < len(m.records)
	m.records, m.size = slices.Delete(m.records, 0, len(m.records)-n), size
}
