package record

import (
	"encoding/binary"
	"io"
	"math"

	"chronik/internal/base/kafka"
)

// recordHeadMax is the most bytes that a record has before its key: the length, the attributes and
// the deltas of timestamp and offset.
const recordHeadMax = maxVarint32 + 1 + binary.MaxVarintLen64 + maxVarint32

// Search returns the first record at or after the offset from whose timestamp is at least millis;
// false if the batch has none. It reads only the head of each record, decompresses only up to the
// match, and does not check the CRC. The errors are those of [Codecs.Records].
func (c *Codecs) Search(b Batch, millis int64, from kafka.Offset) (kafka.TimestampOffset, bool, error) {
	found, ok, err := c.search(b, millis, from)
	if !ok {
		return kafka.TimestampOffset{}, false, err
	}
	return found, true, err
}

// Newest returns the first record with the batch's largest timestamp; false if no record has a
// timestamp. It reads the batch as Search does.
func (c *Codecs) Newest(b Batch) (kafka.TimestampOffset, bool, error) {
	found, _, err := c.search(b, math.MaxInt64, b.BaseOffset())
	return found, err == nil && found.Timestamp != NoTimestamp, err
}

func (c *Codecs) search(b Batch, millis int64, from kafka.Offset) (found kafka.TimestampOffset, ok bool, err error) {
	if data := b.Records(); b.Codec() == None || b.Count() == 0 {
		return search(b, &stream{buf: data, end: len(data), err: io.EOF}, millis, from)
	}
	_, err = c.readStream(input{codec: b.Codec(), data: b.Records(), limit: DefaultMaxUncompressed}, func(s *stream) (err error) {
		found, ok, err = search(b, s, millis, from)
		return err
	})
	return found, ok, err
}

// search is Search on the stream of b's records. Without a match it returns the newest record.
func search(b Batch, s *stream, millis int64, from kafka.Offset) (kafka.TimestampOffset, bool, error) {
	newest := kafka.TimestampOffset{Timestamp: NoTimestamp, LeaderEpoch: b.LeaderEpoch()}
	for i := range b.Count() {
		if s.end-s.p < recordHeadMax {
			s.gather(recordHeadMax) // the last records may be shorter
		}
		window := s.buf[s.p:s.end]
		size, start := varint32(window, 0)
		if start < 0 {
			return kafka.TimestampOffset{}, false, errEnd(i)
		}
		delta, p := varint(window, start+1)
		offsetDelta, p := varint32(window, p)
		if p < 0 || p-start > int(size) || !s.skip(int64(start)+int64(size)) {
			return kafka.TimestampOffset{}, false, errRecord(i)
		}
		timestamp := b.BaseTimestamp() + delta
		if b.TimestampType() == LogAppendTime {
			timestamp = b.MaxTimestamp()
		}
		offset := b.BaseOffset() + kafka.Offset(offsetDelta)
		if timestamp > newest.Timestamp {
			newest.Timestamp, newest.Offset = timestamp, offset
		}
		if timestamp >= millis && offset >= from {
			return kafka.TimestampOffset{Timestamp: timestamp, Offset: offset, LeaderEpoch: b.LeaderEpoch()}, true, nil
		}
	}
	if s.more() {
		return kafka.TimestampOffset{}, false, errAfterLast(b.Count())
	}
	if s.err != io.EOF {
		return kafka.TimestampOffset{}, false, s.err
	}
	return newest, false, nil
}
