package replica

import (
	"context"
	"iter"
	"slices"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/pace"
	"chronik/internal/base/record"
	"chronik/internal/storage/log"
)

// Committed is a part of a partition's log that is committed and whose transactions are decided.
type Committed struct {
	Batches []byte       // whole record batches; the first may start below the requested offset
	Next    kafka.Offset // continue from here

	from    kafka.Offset
	aborted []log.AbortedTransaction
	codecs  *record.Codecs
}

// remotePoll is the interval at which a read that waits for the Remote checks again. A failed
// download sends no signal.
const remotePoll = time.Second

// ReadCommitted returns record batches from an offset on, below the last stable offset. It reads
// this node's files or the tier, on any replica. It returns at most maxBytes, but at least one
// batch.
//
// It waits for downloads, but not for new records: at the end it returns no batches, with Next
// equal to from. Use Watch to wait for more. The errors are those of Fetch, including
// OFFSET_OUT_OF_RANGE below LogStart.
func (p *Partition) ReadCommitted(ctx context.Context, from kafka.Offset, maxBytes int) (Committed, error) {
	wake := make(chan struct{}, 1)
	for {
		res, err := p.Fetch(FetchRequest{From: from, MaxBytes: maxBytes, MinOneBatch: true, Isolation: ReadCommitted,
			LeaderEpoch: kafka.NoLeaderEpoch, LastFetchedEpoch: kafka.NoLeaderEpoch, AnyReplica: true, Wake: wake})
		if err != nil {
			return Committed{}, err
		}
		if !res.Pending {
			defer res.Records.Release()
			b, err := res.Records.AppendTo(nil)
			return Committed{Batches: b, Next: res.Next, from: from, aborted: res.Aborted, codecs: p.node.codecs}, err
		}
		if !pace.SleepOrWake(ctx, p.node.clock, remotePoll, wake) {
			return Committed{}, ctx.Err()
		}
	}
}

// Records returns the records from the requested offset on, without control records and records of
// aborted transactions. It verifies each batch, and ends after an error. The records may refer to
// Batches.
func (c *Committed) Records() iter.Seq2[record.Record, error] {
	return func(yield func(record.Record, error) bool) {
		aborted := map[kafka.ProducerID][]log.AbortedTransaction{}
		for _, a := range c.aborted {
			aborted[a.ProducerID] = append(aborted[a.ProducerID], a)
		}
		for rest := c.Batches; len(rest) > 0; {
			b, next, err := record.Next(rest)
			if err == nil && !b.VerifyCRC() {
				err = kafka.ErrCorruptMessage.With("wrong CRC of the batch at offset %d", b.BaseOffset())
			}
			if err != nil {
				yield(record.Record{}, err)
				return
			}
			rest = next
			if b.Control() || b.Transactional() && covers(aborted[b.ProducerID()], b.BaseOffset()) {
				continue
			}
			for r, err := range c.codecs.Records(b, 0) {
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

// covers reports whether an offset is in one of a producer's transactions.
func covers(transactions []log.AbortedTransaction, offset kafka.Offset) bool {
	return slices.ContainsFunc(transactions, func(a log.AbortedTransaction) bool { return a.FirstOffset <= offset && offset <= a.LastOffset })
}
