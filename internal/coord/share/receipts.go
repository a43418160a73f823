package share

import (
	"encoding/binary"
	"math"
	"slices"

	"chronik/internal/base/cursor"
	"chronik/internal/base/kafka"
)

// Retries is the part of a State that makes a [Redelivery] safe to repeat.
type Retries struct {
	Writer Writer // of the last redelivery
	// Receipts are the redelivered letters that the retry's position may not cover yet, oldest
	// first.
	Receipts []Receipt
}

// Writer is the transactional producer of a retry. Each retry of a group, and each of its
// transactions, has a higher epoch than the one before.
type Writer struct {
	ID    kafka.ProducerID    `json:"id"`
	Epoch kafka.ProducerEpoch `json:"epoch"`
}

func (w Writer) fences(other Writer) bool { return w.ID == other.ID && w.Epoch > other.Epoch }

// Receipt identifies a dead letter and its record.
type Receipt struct {
	Offset kafka.Offset `json:"offset"`          // of the record
	Retry  int32        `json:"retry,omitempty"` // the record's Run.Retry when it got the letter
	// Topic is a hash of the dead-letter topic's name. Partition and Letter are the place there.
	Topic     uint32 `json:"topic"`
	Partition int32  `json:"partition"`
	Letter    int64  `json:"letter"`
}

// Valid reports whether a state can store the receipt, and the retry number that follows from it.
func (r Receipt) Valid() bool {
	return r.Offset >= 0 && r.Retry >= 0 && r.Retry < math.MaxInt32 && r.Partition >= 0 && r.Letter >= 0
}

// receiptsMax limits Retries.Receipts. A retry leaves at most MaxLetters behind, and the next one
// removes those, unless it reads another dead-letter topic.
const receiptsMax = 5 * MaxLetters

func (r *Retries) empty() bool { return r.Writer == Writer{} && len(r.Receipts) == 0 }

// WithoutRetries returns the state as a cluster below compat.Redeliveries can store it. Redelivered
// records stay unfinished. had reports whether a copy of the state would have anything else.
func (s State) WithoutRetries() (_ State, had bool) {
	had = len(s.Retries.Receipts) > 0
	s.Retries, s.Runs = Retries{}, slices.Clone(s.Runs)
	for i := range s.Runs {
		had = had || s.Runs[i].Retry > 0
		s.Runs[i].Retry = 0
	}
	return s, had
}

func (r *Retries) clone() Retries { return Retries{r.Writer, slices.Clone(r.Receipts)} }

func (r *Retries) add(one Receipt) {
	r.Receipts = append(r.Receipts[max(0, len(r.Receipts)+1-receiptsMax):], one)
}

func (r *Retries) drop(match func(Receipt) bool) {
	r.Receipts = slices.DeleteFunc(r.Receipts, match)
	if len(r.Receipts) == 0 {
		r.Receipts = nil
	}
}

func setOf(receipts []Receipt) map[Receipt]bool {
	set := make(map[Receipt]bool, len(receipts))
	for _, r := range receipts {
		set[r] = true
	}
	return set
}

func (r *Retries) appendTo(b []byte) []byte {
	b = binary.AppendUvarint(b, uint64(r.Writer.ID))
	b = binary.AppendUvarint(b, uint64(r.Writer.Epoch))
	b = binary.AppendUvarint(b, uint64(len(r.Receipts)))
	for _, one := range r.Receipts {
		b = binary.AppendUvarint(b, uint64(one.Offset))
		b = binary.AppendUvarint(b, uint64(one.Retry))
		b = binary.BigEndian.AppendUint32(b, one.Topic)
		b = binary.AppendUvarint(b, uint64(one.Partition))
		b = binary.AppendUvarint(b, uint64(one.Letter))
	}
	return b
}

func readRetries(c *cursor.Cursor) (r Retries) {
	r.Writer.ID = kafka.ProducerID(readUpTo(c, math.MaxInt64))
	r.Writer.Epoch = kafka.ProducerEpoch(readUpTo(c, math.MaxInt16))
	for range c.Count(c.Uvarint(), 8) {
		r.Receipts = append(r.Receipts, Receipt{
			Offset:    kafka.Offset(readUpTo(c, math.MaxInt64)),
			Retry:     int32(readUpTo(c, math.MaxInt32)),
			Topic:     c.Uint32(),
			Partition: int32(readUpTo(c, math.MaxInt32)),
			Letter:    int64(readUpTo(c, math.MaxInt64)),
		})
	}
	return r
}

func readUpTo(c *cursor.Cursor, limit uint64) uint64 {
	n := c.Uvarint()
	c.Require(n <= limit)
	return n
}
