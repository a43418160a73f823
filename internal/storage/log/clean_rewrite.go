package log

import (
	"math"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
)

// rewrite replaces the segments, from the log's first up to the end of the key map's range, by
// their compacted form. Consecutive segments are merged as long as the result does not exceed
// segment.bytes.
func (c *cleaner) rewrite() error {
	l := c.l
	for i, s := range c.plan.segments {
		end := c.plan.ends[i]
		if s.base >= c.r.To {
			break
		}
		size := s.sizeOf(l)
		if c.out != nil {
			if fits, err := c.fits(s, size, end); err != nil {
				return err
			} else if !fits {
				if err := c.replace(); err != nil {
					return err
				}
			}
		}
		if c.out == nil {
			var err error
			if c.out, err = c.newOutput(s.base); err != nil {
				return err
			}
		}
		c.out.inputs, c.out.end = append(c.out.inputs, s), end
		c.r.SegmentsBefore++
		c.r.BytesBefore += size
		if err := c.reader.each(s, c.plan.generation, 0, c.batch); err != nil {
			return err
		}
	}
	if c.out == nil {
		return nil
	}
	return c.replace()
}

// fits reports whether a segment can be merged into the current output within the limits of
// rollIfNeeded.
func (c *cleaner) fits(s *segment, size int64, end kafka.Offset) (bool, error) {
	l, out := c.l, c.out.seg
	if err := l.load(s); err != nil {
		return false, err
	}
	timed := l.timed(s)
	l.mu.Lock()
	defer l.mu.Unlock()
	limits := &l.mu.config
	if out.size+size > min(limits.SegmentBytes, limits.RollBytes) || int64(end-1-out.base) > math.MaxInt32 {
		return false, nil
	}
	return out.rollTimestamp < 0 || timed && s.maxTimestamp-out.rollTimestamp <= limits.RollMillis, nil
}

// batch writes the part of a batch that compaction keeps.
func (c *cleaner) batch(b record.Batch) error {
	if err := c.judge(b); err != nil {
		return err
	}
	o := c.out
	o.noteLast(b)
	if c.discard && !c.keep.Empty {
		c.r.RecordsBefore += int64(b.Count())
		if b.Control() {
			c.deletesTo = max(c.deletesTo, b.NextOffset())
		}
		o.changed = true
		return nil
	}
	if c.keep.Record == nil {
		c.keep.Record = c.keeps
	}
	at := len(o.buf)
	var a record.Applied
	var err error
	if o.buf, a, err = c.filter.Apply(o.buf, b, &c.keep); err != nil {
		return &Corruption{File: o.current().data.path, Position: -1, Offset: b.BaseOffset(), Reason: err.Error()}
	}
	c.r.RecordsBefore += int64(a.Records + a.Dropped)
	c.r.RecordsAfter += int64(a.Records)
	o.changed = o.changed || !a.Verbatim
	if len(o.buf) == at {
		return nil
	}
	return o.took(o.buf[at:])
}

// judge decides what to keep of a batch, like Kafka's Cleaner, and sets c.keep, c.discard and
// c.expired.
func (c *cleaner) judge(b record.Batch) error {
	horizon, has := b.DeleteHorizon()
	c.expired = has && horizon <= c.now && (c.o.KeepDeletes == nil || b.LastOffset() < *c.o.KeepDeletes)
	done := false
	if b.Control() {
		m, err := c.l.readMarker(b)
		if err != nil {
			return &Corruption{File: c.out.current().data.path, Position: -1, Offset: b.BaseOffset(), Reason: err.Error()}
		}
		var kept *AbortedTransaction
		if done, kept = c.txns.marker(b, m); kept != nil {
			c.out.seg.aborted = append(c.out.seg.aborted, *kept)
		}
		c.discard = done && (c.expired || b.Count() == 0)
	} else {
		c.discard = c.txns.batch(b)
	}
	c.keep.Marker = b.Control() && done
	c.keep.Horizon = record.NoTimestamp
	if b.LastOffset() <= c.keys.latest { // otherwise the records that a tombstone deletes may still exist
		c.keep.Horizon = clock.AddMillis(c.now, c.o.DeleteRetention)
	}
	c.keep.Empty = b.NextOffset() == c.plan.To || c.lastOfProducer(b)
	return nil
}

// lastOfProducer reports whether the header of a batch must be kept for the state of its producer.
func (c *cleaner) lastOfProducer(b record.Batch) bool {
	if !b.HasProducerID() {
		return false
	}
	e, ok := c.last[b.ProducerID()]
	if !ok {
		return false
	}
	if e.offset != kafka.NoOffset {
		return b.LastOffset() == e.offset
	}
	return b.Control() && b.ProducerEpoch() == e.epoch
}

// keeps reports whether to keep a record of the current batch.
func (c *cleaner) keeps(e *record.Entry) bool {
	b := c.out.last
	switch {
	case c.discard:
		if b.Control() {
			c.deletesTo = max(c.deletesTo, e.Offset+1)
		}
		return false
	case b.Control(), e.Offset > c.keys.latest:
		return true
	case e.Key == nil:
		c.r.Keyless++
		return false
	case e.Offset < c.keys.get(e.Key):
		return false
	case e.Null && c.expired:
		c.deletesTo = max(c.deletesTo, e.Offset+1)
		return false
	}
	return true
}

// replace completes the current output and swaps it for its inputs.
func (c *cleaner) replace() error {
	o := c.out
	if !o.changed && len(o.inputs) == 1 {
		c.r.BytesAfter += o.seg.size
		c.r.SegmentsAfter++
		o.discard()
		c.out = nil
		return nil
	}
	if err := o.finish(); err != nil {
		return err
	}
	l := c.l
	l.mu.Lock()
	if s := &l.mu.cleaner; l.mu.generation == c.plan.generation {
		if s.begunBelow = max(s.begunBelow, c.r.To); c.deletesTo > s.deletesBelow {
			s.deletesBelow, s.dirty = c.deletesTo, true
		}
	}
	l.mu.Unlock()
	if err := l.swap(o.seg, o.inputs, c.plan.generation, o.data, o.index); err != nil {
		o.failed = l.usable(false) == ErrFailed // the files may belong to the log
		return err
	}
	c.r.BytesAfter += o.seg.size
	c.r.SegmentsAfter++
	c.out = nil
	return nil
}
