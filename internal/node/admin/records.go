package admin

import (
	"chronik/internal/base/kafka"
	"chronik/internal/base/rangeread"
	"chronik/internal/base/record"
)

// EachRecord calls visit for the records that a consumer would get of a fetch from an offset on. It
// returns the offset at which to continue: that of the record for which visit returned false, or
// the end of the last whole batch. visit must not wait, and must copy what it keeps, because one
// batch can take most of the memory that a node has for decompression.
func (c Client) EachRecord(fetched *rangeread.Result, from int64, visit func(*record.Record) bool) (next int64, err error) {
	codecs := c.Codecs
	if codecs == nil {
		codecs = new(record.Codecs)
	}
	next = from
	batches := fetched.Batches()
	for batches.Next() {
		if !batches.VerifyCRC() {
			return next, kafka.ErrCorruptMessage.With("wrong CRC of the batch at offset %d", batches.BaseOffset())
		}
		if batches.Committed() {
			for r, err := range codecs.Records(batches.Batch, 0) {
				if err != nil {
					return next, err
				}
				if int64(r.Offset) >= from && !visit(&r) {
					return int64(r.Offset), nil
				}
			}
		}
		next = max(next, int64(batches.NextOffset()))
	}
	if batches.Err == record.ErrPartial {
		return next, nil
	}
	return next, batches.Err
}
