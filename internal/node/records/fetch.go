package records

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/rangeread"
	"chronik/internal/base/record"
	"chronik/internal/node/http/api"
)

// batch is a batch of records, with what is known of its transaction.
type batch struct {
	record.Batch
	state string // see api.Record.TransactionState
}

// fetched is the result of one Fetch.
type fetched struct {
	batches []batch      // without markers; without aborted transactions unless Reader.Uncommitted
	next    kafka.Offset // where to continue; always above the requested offset
	bytes   int          // size of all batches in the response
	gone    bool         // the requested offset was deleted; the partition now starts at next
}

// fetch reads the batches from an offset that is known to be below the partition's end. Each
// request has one partition, because only then is the first batch returned whatever its size.
func (r *Reader) fetch(ctx context.Context, partition int32, from kafka.Offset, maxBytes int) (f fetched, err error) {
	err = r.retry(ctx, func() (err error) {
		f, err = r.fetchOn(ctx, r.topic.Leader(partition), partition, from, maxBytes)
		return err
	})
	return f, err
}

func (r *Reader) fetchOn(
	ctx context.Context, node kafka.BrokerID, partition int32, from kafka.Offset, maxBytes int,
) (fetched, error) {
	at := rangeread.Position{Topic: r.topic.Name, ID: r.topic.ID, Partition: partition, Offset: from, MaxBytes: int32(maxBytes)}
	req := rangeread.Request{From: []rangeread.Position{at}, MaxBytes: at.MaxBytes}
	call := func(ctx context.Context, req kmsg.Request) (kmsg.Response, error) { return r.call(ctx, node, req) }
	results, err := req.Send(ctx, call)
	if err == nil && r.Uncommitted && undecided(&results[0], from) {
		req.Uncommitted = true
		results, err = req.Send(ctx, call)
	}
	if err != nil {
		return fetched{}, err
	}
	answer := &results[0]
	err = cmp.Or(answered(node, answer.ErrorCode), answer.Err)
	if errors.Is(err, kafka.ErrRequestTimedOut) { // the records are still being downloaded; see kafkaapi.Request.TellsPending
		return fetched{}, errBucket
	}
	if errors.Is(err, kafka.ErrOffsetOutOfRange) {
		if start, failed := r.offsetOn(ctx, node, partition, earliest); failed == nil && start > from {
			return fetched{next: start, gone: true}, nil
		}
	}
	if err != nil {
		return fetched{}, fmt.Errorf("offset %d: %w", from, err)
	}
	f, err := r.visible(answer, from, req.Uncommitted)
	if err != nil || f.next > from {
		return f, err
	}
	if answer.End <= from {
		return f, kafka.ErrOffsetNotAvailable.With("node %d does not have offset %d yet", node, from)
	}
	return fetched{next: answer.End}, nil // compaction has left nothing below the end
}

// undecided reports whether read_committed has withheld the records at an offset, because the
// outcome of a transaction is open, or hidden by damage. Only then is read_uncommitted used, whose
// response does not say which batches were aborted.
func undecided(committed *rangeread.Result, from kafka.Offset) bool {
	return committed.Err == nil && committed.End <= from || committed.ErrorCode == kafka.ErrCorruptMessage.Code
}

// visible returns the batches of a response that a consumer would deliver. unstable says that the
// outcomes of its transactions are unknown.
func (r *Reader) visible(answer *rangeread.Result, from kafka.Offset, unstable bool) (fetched, error) {
	f, w := fetched{next: from, bytes: len(answer.RecordBatches)}, answer.Batches()
	for w.Next() {
		if !w.VerifyCRC() {
			w.Err = kafka.ErrCorruptMessage
			break
		}
		f.next = max(f.next, w.NextOffset())
		b := batch{Batch: w.Batch}
		switch {
		case w.Control(), w.Count() == 0, w.Aborted && !r.Uncommitted:
			continue
		case w.Aborted:
			b.state = api.RecordAborted
		case unstable && w.Transactional():
			b.state = api.RecordPending
		}
		f.batches = append(f.batches, b)
	}
	if w.Err == nil || errors.Is(w.Err, record.ErrPartial) && f.next > from {
		return f, nil
	}
	return f, kafka.ErrCorruptMessage.With("the batch at or after offset %d is damaged", f.next)
}
