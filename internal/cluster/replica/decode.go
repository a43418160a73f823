package replica

import (
	"context"
	"errors"
	"iter"

	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
)

// This file has the code that decodes what clients have written. It must not touch a partition,
// because a panic in it does not end the process; see package contain.

// validate checks a client's batches. A producer sends a batch again to each new leader, so a panic
// would otherwise end all replicas in turn.
func validate(codecs *record.Codecs, batches []byte, limits *record.Limits) (record.Valid, error) {
	valid, err := contain.Get(func() (record.Valid, error) { return codecs.Validate(batches, limits) })
	if errors.Is(err, contain.ErrPanic) {
		err = kafka.ErrUnknownServerError.With("%v", err)
	}
	return valid, err
}

// Records returns the records from the requested offset on, without control records and records of
// aborted transactions. It verifies each batch, and ends after an error. The records may refer to
// Batches.
func (c *Committed) Records(ctx context.Context) iter.Seq2[record.Record, error] {
	return func(yield func(record.Record, error) bool) {
		aborted := record.NewAbortFilter(c.aborted)
		for b, err := range record.Batches(c.Batches) {
			if err == nil && !b.VerifyCRC() {
				err = kafka.ErrCorruptMessage.With("wrong CRC of the batch at offset %d", b.BaseOffset())
			}
			if err != nil {
				yield(record.Record{}, err)
				return
			}
			if b.Control() || aborted.Aborts(b) {
				continue
			}
			for r, err := range c.codecs.BorrowRecords(ctx, b) {
				if err == nil && r.Offset < c.from {
					continue
				}
				if !yield(r, err) || err != nil {
					return
				}
			}
		}
	}
}
