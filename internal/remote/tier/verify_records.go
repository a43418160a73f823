package tier

import (
	"fmt"

	"chronik/internal/base/erased"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/remote/format"
	"chronik/internal/storage/log"
)

// completeness finds what a leader may have lost before it wrote an object, and what the object's
// checksums therefore do not show: whole batches, and the list of aborted transactions.
type completeness struct {
	s         *format.Segment
	codecs    record.Codecs
	next      kafka.Offset
	compacted bool                              // gaps are expected
	erased    erased.List                       // explains missing records in a batch, but no gap
	shortened bool                              // the topic has had chronik.dedup.header
	hole      error                             // the first gap
	open      map[kafka.ProducerID]kafka.Offset // the first batch of each open transaction
}

// add checks the next batches of the object.
func (c *completeness) add(batches []byte) error {
	for b, err := range record.Batches(batches) {
		if err == nil {
			err = c.checkTransaction(b)
		}
		if err != nil {
			return err
		}
		c.reach(b.BaseOffset())
		if c.showsCompaction(b) && !c.erased.Touches(b) { // the topic was compacted earlier
			c.compacted = true
		}
		c.next = b.NextOffset()
	}
	return nil
}

func (c *completeness) checkTransaction(b record.Batch) error {
	id := b.ProducerID()
	first, open := c.open[id]
	if !b.Control() {
		if b.Transactional() && !open && b.Count() > 0 {
			c.open[id] = b.BaseOffset()
		}
		return nil
	}
	m, ok, err := c.codecs.ReadMarker(b)
	if err != nil || !ok {
		return err
	}
	delete(c.open, id)
	aborted := log.AbortedTransaction{ProducerID: id, FirstOffset: first, LastOffset: b.BaseOffset()}
	if open && !m.Commits() && !log.HasAborted(c.s.Aborted, aborted, first) {
		return fmt.Errorf("it does not show that the transaction at the offsets %d to %d was aborted", first, b.BaseOffset())
	}
	return nil
}

// reach notes a gap before an offset.
func (c *completeness) reach(offset kafka.Offset) {
	if offset > c.next && c.hole == nil {
		c.hole = fmt.Errorf("it has no records at the offsets %d to %d, although the topic is not compacted", c.next, offset-1)
	}
}

// end returns an error if the object has a gap that compaction does not explain.
func (c *completeness) end() error {
	if c.reach(c.s.End); c.compacted {
		return nil
	}
	return c.hole
}

// showsCompaction reports whether a batch has lost records to compaction. One that deduplication
// has shortened always has its last record.
func (c *completeness) showsCompaction(b record.Batch) bool {
	if b.Count() == b.LastOffsetDelta()+1 || !c.shortened {
		return b.Count() != b.LastOffsetDelta()+1
	}
	last, f := kafka.NoOffset, record.Filter{Codecs: &c.codecs}
	err := f.Each(b, func(e *record.Entry) bool {
		last = e.Offset
		return true
	})
	return err == nil && last != b.LastOffset()
}
