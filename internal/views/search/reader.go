package search

import (
	"context"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/replica"
	"chronik/internal/storage/log"
	"chronik/internal/views/search/query"
)

// reader reads committed batches of a log. It reuses its memory.
type reader struct {
	codecs  *record.Codecs
	batch   []byte
	since   int64 // leave out batches whose records are all older
	scan    query.Scanner
	staged  staged
	aborted record.AbortFilter[log.AbortedTransaction]

	backward replica.Backward // see replica.FetchRequest

	// With all, the reader also visits aborted batches, and reads beyond the offset stable.
	all       bool
	stable    kafka.Offset
	inAborted bool // the batch that is being visited is aborted
}

// Sizes of single reads, in bytes. With the largest size, the records are still in the processor's
// cache when they are compared.
const (
	readMin = 64 << 10
	readMax = 512 << 10
)

// read calls visit for the batches with records in [from, to), which must be below the last stable
// offset, with their decompressed records. It leaves out markers and aborted transactions. The
// batches are valid during the call. Reading ends if visit returns false.
//
// read does not wait for the bucket: after errBucket, continue at next when wake is signalled.
// expected is the probable size of the range in bytes, which keeps read from fetching much more.
func (r *reader) read(ctx context.Context, l Log, from, to kafka.Offset, expected int,
	wake chan<- struct{}, visit func(b record.Batch, data []byte) bool) (next kafka.Offset, _ error) {
	for from < to && ctx.Err() == nil {
		isolation := replica.ReadCommitted
		if r.all && from >= r.stable {
			isolation = replica.ReadUncommitted
		}
		res, err := l.Fetch(replica.FetchRequest{From: from, MaxBytes: min(readMax, max(readMin, expected)),
			MinOneBatch: true, Isolation: isolation,
			LeaderEpoch: kafka.NoLeaderEpoch, LastFetchedEpoch: kafka.NoLeaderEpoch, Wake: wake, Backward: r.backward})
		if err != nil {
			return from, err
		}
		if res.Pending {
			res.Records.Release()
			return from, errBucket
		}
		r.batch, err = res.Records.AppendTo(r.batch[:0])
		res.Records.Release()
		if err != nil {
			return from, err
		}
		expected -= len(r.batch)
		if more, err := r.batches(ctx, r.batch, from, to, res.Aborted, visit); err != nil || !more {
			return from, err
		}
		if res.Next <= from {
			return from, kafka.ErrOffsetNotAvailable.With("no committed records from offset %d on", from)
		}
		from = res.Next
	}
	return from, ctx.Err()
}

func (r *reader) batches(ctx context.Context, all []byte, from, to kafka.Offset, aborted []log.AbortedTransaction,
	visit func(record.Batch, []byte) bool) (more bool, err error) {
	var buffer record.Buffer
	defer buffer.Release()
	r.aborted.Reset(aborted)
	for b, err := range record.Batches(all) {
		if err != nil {
			return false, err
		}
		r.inAborted = r.aborted.Aborts(b)
		switch {
		case b.NextOffset() <= from || b.Control() || b.MaxTimestamp() < r.since || r.inAborted && !r.all:
			continue
		case b.BaseOffset() >= to:
			return false, nil
		case !b.VerifyCRC():
			return false, kafka.ErrCorruptMessage.With("the batch at offset %d is damaged", b.BaseOffset())
		}
		data, err := r.codecs.Borrow(ctx, &buffer, b, 0)
		if err != nil {
			return false, err
		}
		if !visit(b, data) {
			return false, nil
		}
	}
	return true, nil
}
