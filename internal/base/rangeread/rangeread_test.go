package rangeread

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
)

func TestResultsFollowThePositions(t *testing.T) {
	type partitions = []kmsg.FetchResponseTopicPartition
	for _, ids := range [][2]kafka.TopicID{{}, {{1}, {2}}} {
		r := Request{From: []Position{{Topic: "a", ID: ids[0]}, {Topic: "b", ID: ids[1]}, {Topic: "a", ID: ids[0], Partition: 1}}}
		results, err := r.Send(t.Context(), func(_ context.Context, req kmsg.Request) (kmsg.Response, error) {
			resp := &kmsg.FetchResponse{Topics: []kmsg.FetchResponseTopic{
				{TopicID: ids[1], Partitions: partitions{{ErrorCode: kerr.OffsetOutOfRange.Code}}},
				{TopicID: ids[0], Partitions: partitions{{Partition: 1, HighWatermark: 9, LastStableOffset: 7}, {Partition: 5}}},
			}}
			if _, byName := req.(ByName); byName {
				resp.Topics[0].Topic, resp.Topics[1].Topic = "b", "a"
			}
			return resp, nil
		})
		if err != nil || results[0].Err != ErrNoAnswer || results[1].Err != kerr.OffsetOutOfRange || results[2].Err != nil || results[2].End != 7 {
			t.Errorf("with the IDs %v: %+v, %v", ids, results, err)
		}
	}
}

// A producer may keep its epoch, so only a marker separates its transactions.
func TestAbortEndsAtTheMarker(t *testing.T) {
	batch := func(producer kafka.ProducerID, at kafka.Offset) []byte {
		b := record.NewBuilder()
		b.BaseOffset, b.Transactional, b.ProducerID, b.ProducerEpoch = at, true, producer, 0
		b.Add(0, nil, nil)
		return b.Build()
	}
	marker := record.Batch(record.AppendEndTransaction(nil, 7, 0, record.EndTransaction{Type: record.ControlAbort}, 0))
	marker.SetBaseOffset(2)
	var r Result
	r.RecordBatches = slices.Concat(batch(7, 0), batch(8, 1), marker, batch(7, 3), batch(9, 4), batch(7, 5)[:20])
	r.AbortedTransactions = []Aborted{{ProducerID: 9, FirstOffset: 4}, {ProducerID: 7}}
	var committed []kafka.Offset
	w := r.Batches()
	for w.Next() {
		if w.Committed() {
			committed = append(committed, w.BaseOffset())
		}
	}
	if got := fmt.Sprint(committed); got != "[1 3]" || !errors.Is(w.Err, record.ErrPartial) {
		t.Errorf("committed %s, %v", got, w.Err)
	}
}
