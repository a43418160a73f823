package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// drawRecords returns a batch for one partition. Most records have one of a few keys, and some have
// a time.
func (q *queues) drawRecords(rng *rand.Rand) (records []*kgo.Record) {
	p := rng.Int32N(int32(q.plan.partitions))
	for range 1 + rng.IntN(8) {
		r := &kgo.Record{Topic: topic, Partition: p, Value: fmt.Appendf(nil, "%016x", rng.Uint64())}
		if rng.IntN(6) > 0 {
			r.Key = fmt.Append(nil, "key-", rng.IntN(12))
		}
		switch at := time.Now().Add(between(rng, -time.Second, 3*time.Second)).Truncate(time.Millisecond); rng.IntN(16) {
		case 0:
			r.Headers = []kgo.RecordHeader{{Key: notBeforeHeader, Value: fmt.Append(nil, at.UnixMilli())}}
		case 1:
			r.Headers = []kgo.RecordHeader{{Key: notBeforeHeader, Value: at.AppendFormat(nil, time.RFC3339Nano)}}
		}
		records = append(records, r)
	}
	return records
}

func headerOf(r *kgo.Record, key string) string {
	for _, h := range r.Headers {
		if h.Key == key {
			return string(h.Value)
		}
	}
	return ""
}

// notBefore returns the time in a record's header, or the zero time.
func notBefore(r *kgo.Record) time.Time {
	text := headerOf(r, notBeforeHeader)
	if ms, err := strconv.ParseInt(text, 10, 64); err == nil {
		return time.UnixMilli(ms)
	}
	at, _ := time.Parse(time.RFC3339Nano, text)
	return at
}

// enqueue produces compressed batches.
func (q *queues) enqueue(_ int, rng *rand.Rand) {
	client := q.client(kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchCompression(kgo.SnappyCompression()))
	defer client.Close()
	defer context.AfterFunc(q.lost, client.Close)()
	for q.ctx.Err() == nil {
		if records := q.drawRecords(rng); client.ProduceSync(q.lost, records...).FirstErr() == nil {
			q.acked.Add(int64(len(records)))
		}
		q.sleep(between(rng, time.Millisecond, 300*time.Millisecond))
	}
}

// enqueueInTransactions aborts a third of its transactions.
func (q *queues) enqueueInTransactions(_ int, rng *rand.Rand) {
	process, name := q.clientMachine()
	kind := q.draw(1, newEpochs, oneEpoch)
	for q.ctx.Err() == nil {
		client := q.clientOn(process, name, kind.producer("writer", kgo.TransactionTimeout(4*time.Second),
			kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.RecordDeliveryTimeout(10*time.Second))...)
		stop := context.AfterFunc(q.lost, client.Close)
		for err := error(nil); err == nil && q.ctx.Err() == nil; {
			if err = q.enqueueTransaction(client, kind, rng); err != nil {
				q.trace.note("transaction: %v", err)
			}
			q.sleep(between(rng, 10*time.Millisecond, 700*time.Millisecond))
		}
		stop()
		client.Close()
	}
}

func (q *queues) enqueueTransaction(client *kgo.Client, kind behaviour, rng *rand.Rand) error {
	ctx, cancel := context.WithTimeout(q.lost, 20*time.Second)
	defer cancel()
	if err := client.BeginTransaction(); err != nil {
		return err
	}
	for range 1 + rng.IntN(2) {
		if err := client.ProduceSync(ctx, q.drawRecords(rng)...).FirstErr(); err != nil {
			return err
		}
		q.sleep(between(rng, 0, 200*time.Millisecond))
	}
	end, event := kgo.TryCommit, eventCommitted
	if rng.IntN(3) == 0 {
		end, event = kgo.TryAbort, eventAborted
	}
	if err := client.EndTransaction(ctx, end); err != nil {
		return err
	}
	if end == kgo.TryCommit {
		q.occurred(kind)
	}
	for _, g := range q.groups {
		g.note(event)
	}
	return nil
}
