package rangeread

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/base/record"
)

// ErrNoAnswer is the error of a partition that a response does not mention.
var ErrNoAnswer = errors.New("the response lacks the partition")

// Position is where to read in a partition.
type Position struct {
	Topic     string
	ID        kafka.TopicID // zero to identify the topic by name
	Partition int32
	Offset    kafka.Offset
	MaxBytes  int32
}

// Request is one fetch from one leader. Whatever the limits, the response includes the whole first
// batch of the first partition that has records.
type Request struct {
	From        []Position // each partition at most once
	Uncommitted bool
	MaxBytes    int32
	Wait        time.Duration // how long the leader may wait for the first byte
}

// Result is the response for one position.
type Result struct {
	kmsg.FetchResponseTopicPartition
	Err       error        // a *kerr.Error or ErrNoAnswer
	End       kafka.Offset // the end of the records that are visible at the isolation level
	Throttled bool         // a quota may have withheld batches
}

// ByName wraps a Fetch request so that it is sent in a version that identifies topics by name,
// which all brokers support.
type ByName struct{ *kmsg.FetchRequest }

// MaxVersion returns the last version of Fetch without topic IDs.
func (ByName) MaxVersion() int16 { return 12 }

// Send runs the request with call, and returns a result for each position, in their order.
func (r Request) Send(ctx context.Context, call func(context.Context, kmsg.Request) (kmsg.Response, error)) ([]Result, error) {
	req := kmsg.NewPtrFetchRequest()
	req.MinBytes, req.MaxBytes, req.MaxWaitMillis, req.SessionEpoch = 1, r.MaxBytes, int32(r.Wait.Milliseconds()), -1
	if !r.Uncommitted {
		req.IsolationLevel = 1
	}
	// A response names topics either by name or by ID.
	asked, topics, sent := map[Position]int{}, map[string]int{}, kmsg.Request(req)
	for i, at := range r.From {
		if _, ok := topics[at.Topic]; !ok {
			topics[at.Topic] = len(req.Topics)
			req.Topics = append(req.Topics, kmsg.FetchRequestTopic{Topic: at.Topic, TopicID: at.ID})
		}
		p, t := kmsg.NewFetchRequestTopicPartition(), &req.Topics[topics[at.Topic]]
		p.Partition, p.FetchOffset, p.PartitionMaxBytes = at.Partition, int64(at.Offset), at.MaxBytes
		t.Partitions = append(t.Partitions, p)
		if asked[Position{Topic: at.Topic, Partition: at.Partition}] = i; at.ID.IsZero() {
			sent = ByName{req}
		} else {
			asked[Position{ID: at.ID, Partition: at.Partition}] = i
		}
	}
	response, err := call(ctx, sent)
	if err != nil {
		return nil, err
	}
	resp := response.(*kmsg.FetchResponse)
	missing := Result{Err: cmp.Or(kerr.ErrorForCode(resp.ErrorCode), ErrNoAnswer)}
	missing.ErrorCode = resp.ErrorCode
	results := slices.Repeat([]Result{missing}, len(r.From))
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			i, ok := asked[Position{ID: t.TopicID, Partition: p.Partition}]
			if !ok {
				i, ok = asked[Position{Topic: t.Topic, Partition: p.Partition}]
			}
			end := p.HighWatermark
			if !r.Uncommitted {
				end = min(end, p.LastStableOffset)
			}
			if ok && resp.ErrorCode == 0 {
				results[i] = Result{p, kerr.ErrorForCode(p.ErrorCode), kafka.Offset(end), resp.ThrottleMillis > 0}
			}
		}
	}
	return results, nil
}

// Aborted is an aborted transaction in a response.
type Aborted = kmsg.FetchResponseTopicPartitionAbortedTransaction

// Batches iterates over the batches of a result, including markers and aborted ones. It does not
// copy them or verify their checksums.
type Batches struct {
	record.Batch      // the current batch
	Aborted      bool // the current batch belongs to an aborted transaction
	// Err is why the iteration ended early. It is record.ErrPartial if the response ends inside a
	// batch, which is normal when a response reaches its size limit.
	Err error

	rest   []byte
	filter record.AbortFilter[record.Aborted]
}

// Batches returns an iterator that is positioned before the first batch.
func (r *Result) Batches() Batches {
	aborted := lists.Map(r.AbortedTransactions, func(a Aborted) record.Aborted {
		return record.Aborted{ProducerID: kafka.ProducerID(a.ProducerID), FirstOffset: kafka.Offset(a.FirstOffset), LastOffset: record.UntilMarker}
	})
	return Batches{rest: r.RecordBatches, filter: record.NewAbortFilter(aborted)}
}

// Next moves to the next batch, and reports whether there is one.
func (w *Batches) Next() bool {
	if len(w.rest) == 0 || w.Err != nil {
		return false
	}
	if w.Batch, w.rest, w.Err = record.Next(w.rest); w.Err != nil {
		return false
	}
	w.Aborted = w.filter.Aborts(w.Batch)
	return true
}

// Committed reports whether a consumer gets the records of the current batch.
func (w *Batches) Committed() bool { return !w.Aborted && !w.Control() }
