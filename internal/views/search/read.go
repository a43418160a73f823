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
	codecs *record.Codecs
	batch  []byte
	plain  []byte
	since  int64 // leave out batches whose records are all older
	scan   query.Scanner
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
		res, err := l.Fetch(replica.FetchRequest{From: from, MaxBytes: min(readMax, max(readMin, expected)),
			MinOneBatch: true, Isolation: replica.ReadCommitted,
			LeaderEpoch: kafka.NoLeaderEpoch, LastFetchedEpoch: kafka.NoLeaderEpoch, Wake: wake})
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
		if more, err := r.batches(r.batch, from, to, res.Aborted, visit); err != nil || !more {
			return from, err
		}
		if res.Next <= from {
			return from, kafka.ErrOffsetNotAvailable.With("no committed records from offset %d on", from)
		}
		from = res.Next
	}
	return from, ctx.Err()
}

func (r *reader) batches(all []byte, from, to kafka.Offset, aborted []log.AbortedTransaction, visit func(record.Batch, []byte) bool) (more bool, err error) {
	for len(all) > 0 {
		var b record.Batch
		if b, all, err = record.Next(all); err != nil {
			return false, err
		}
		switch {
		case b.NextOffset() <= from || b.Control() || b.MaxTimestamp() < r.since || isAborted(b, aborted):
			continue
		case b.BaseOffset() >= to:
			return false, nil
		case !b.VerifyCRC():
			return false, kafka.ErrCorruptMessage.With("the batch at offset %d is damaged", b.BaseOffset())
		}
		var data []byte
		if data, r.plain, err = r.codecs.Plain(r.plain, b); err != nil {
			return false, err
		}
		if !visit(b, data) {
			return false, nil
		}
	}
	return true, nil
}

func isAborted(b record.Batch, aborted []log.AbortedTransaction) bool {
	if !b.Transactional() {
		return false
	}
	for i := range aborted {
		if a := &aborted[i]; a.ProducerID == b.ProducerID() && a.FirstOffset <= b.BaseOffset() && b.BaseOffset() <= a.LastOffset {
			return true
		}
	}
	return false
}
