package admin

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/rangeread"
	"chronik/internal/base/record"
)

// The limits of a sample of keys.
const (
	samplePartitions = 8
	sampleOffsets    = 100 // the newest of each partition
	sampleBytes      = 64 << 10
)

// SampleKeys calls visit with the keys of some of a topic's newest records; a key is valid during
// the call. It takes at most wait. It skips the partitions that it cannot read, and returns the
// first of their errors.
func (c Client) SampleKeys(
	ctx context.Context, t *kmsg.MetadataResponseTopic, wait time.Duration, visit func(partition int32, key []byte),
) (failure error) {
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	// A partition without a leader must leave time to read the others.
	measuring, stop := context.WithTimeout(ctx, wait/2)
	defer stop()
	name := kafka.OrEmpty(t.Topic)
	topics, err := c.Ranges(measuring, name)
	if err != nil {
		return err
	}
	var tails []*tail
	var fetches contain.Group
	for _, p := range t.Partitions {
		l := topics.Log(name, p.Partition)
		failure = cmp.Or(failure, l.Failure())
		if l.Err != nil || l.Start == l.End || len(tails) == samplePartitions {
			continue
		}
		next := &tail{log: l, from: max(l.Start, l.End-sampleOffsets)}
		tails = append(tails, next)
		fetches.Go(func() { next.fetch(ctx, c.On(kafka.BrokerID(p.Leader))) })
	}
	fetches.Wait()
	for _, fetched := range tails {
		err := fetched.Err
		if err == nil {
			_, err = c.EachRecord(&fetched.Result, fetched.from, func(r *record.Record) bool {
				if r.Key != nil {
					visit(fetched.log.Index, r.Key)
				}
				return int64(r.Offset) < fetched.log.End
			})
		}
		failure = cmp.Or(failure, err)
	}
	return failure
}

// RecordAt calls visit with the record at an offset, if there is one. It is valid during the call.
func (c Client) RecordAt(
	ctx context.Context, t *kmsg.MetadataResponseTopic, partition int32, offset int64, visit func(*record.Record),
) error {
	i := slices.IndexFunc(t.Partitions, func(p kmsg.MetadataResponseTopicPartition) bool {
		return p.Partition == partition
	})
	if i < 0 {
		return nil
	}
	l := &Log{Partition: Partition{kafka.OrEmpty(t.Topic), partition}}
	l.ID.Topic = t.TopicID
	fetched := &tail{log: l, from: offset}
	if fetched.fetch(ctx, c.On(kafka.BrokerID(t.Partitions[i].Leader))); fetched.Err != nil {
		return fetched.Err
	}
	_, err := c.EachRecord(&fetched.Result, offset, func(r *record.Record) bool {
		if int64(r.Offset) == offset {
			visit(r)
		}
		return false
	})
	return err
}

// tail is the records of a partition from an offset on.
type tail struct {
	rangeread.Result
	log  *Log
	from int64
}

func (t *tail) fetch(ctx context.Context, leader Client) {
	at := rangeread.Position{
		Topic: t.log.Topic, ID: t.log.ID.Topic, Partition: t.log.Index,
		Offset: kafka.Offset(t.from), MaxBytes: sampleBytes,
	}
	req := rangeread.Request{
		From: []rangeread.Position{at}, Uncommitted: true, MaxBytes: sampleBytes, Wait: time.Second,
	}
	results, err := req.Send(ctx, leader.Request)
	if err != nil {
		t.Err = err
		return
	}
	t.Result = results[0]
}
