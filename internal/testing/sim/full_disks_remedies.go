package sim

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/record"
)

// remedy is a way to free a disk that the topic bulk has filled.
type remedy struct {
	name     string
	keeps    bool // the topic stays, with its recent records
	compacts bool // or rather with the last one of each key
	asNeeded bool // it deletes only until the disk has space
	needsAll bool // it deletes nothing for one full disk, which the partitions can do without
	apply    func(context.Context, *filling) error
}

var remedies = []remedy{
	{name: "deleting the topic", apply: func(ctx context.Context, f *filling) error {
		if _, err := f.admin.DeleteTopic(ctx, bulkTopic); !errors.Is(err, kerr.UnknownTopicOrPartition) {
			return err
		}
		return nil // the response to an earlier attempt was lost
	}},
	{name: "retention.ms", keeps: true, apply: func(ctx context.Context, f *filling) error {
		return f.alterBulk(ctx, "retention.ms", "3600000")
	}},
	{name: "retention.bytes", keeps: true, apply: func(ctx context.Context, f *filling) error {
		return f.alterBulk(ctx, "retention.bytes", fmt.Sprint(f.recentBytes()))
	}},
	{name: "DeleteRecords", keeps: true, apply: func(ctx context.Context, f *filling) error {
		first, err := f.admin.ListOffsetsAfterMilli(ctx, time.Now().Add(-time.Hour).UnixMilli(), bulkTopic)
		if err := errors.Join(err, first.Error()); err != nil {
			return err
		}
		done, err := f.admin.DeleteRecords(ctx, first.Offsets())
		return errors.Join(err, done.Error())
	}},
	{name: "disk.full.retention.ms", keeps: true, asNeeded: true, needsAll: true, apply: func(ctx context.Context, f *filling) error {
		done, err := f.admin.AlterBrokerConfigs(ctx, []kadm.AlterConfig{{Name: "disk.full.retention.ms", Value: new("3600000")}})
		return altered(done, err)
	}},
	{name: "compaction", keeps: true, compacts: true, asNeeded: true, apply: func(ctx context.Context, f *filling) error {
		return f.alterBulk(ctx, "cleanup.policy", "compact")
	}},
}

func (f *filling) alterBulk(ctx context.Context, key, value string) error {
	return altered(f.admin.AlterTopicConfigs(ctx, []kadm.AlterConfig{{Name: key, Value: &value}}, bulkTopic))
}

func altered(results kadm.AlterConfigsResponses, err error) error {
	for _, r := range results {
		err = errors.Join(err, r.Err)
	}
	return err
}

// recentBytes returns a retention.bytes that keeps the recent records of each partition.
func (f *filling) recentBytes() int {
	sizes := make([]int, f.parts)
	for _, r := range f.recent {
		sizes[r.Partition] += len(r.Value) + record.HeaderSize
	}
	if f.filler == ownRecords { // a record that was not acknowledged may be there too
		return slices.Max(sizes) + 2*fillBytes
	}
	return slices.Max(sizes)
}

// checkRecent demands the records that the remedy had to keep, each at its offset.
func (f *filling) checkRecent() {
	if !f.remedy.keeps {
		return
	}
	starts := map[int32]kgo.Offset{}
	for p := range int32(f.parts) {
		starts[p] = kgo.NewOffset().AtStart()
	}
	logs := f.readFrom(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{bulkTopic: starts}), bulkTopic, f.parts, kgo.ReadUncommitted())
	for _, r := range f.recent {
		if logs != nil && !slices.ContainsFunc(logs[r.Partition], func(got *kgo.Record) bool {
			replaced := f.remedy.compacts && got.Offset > r.Offset && bytes.Equal(got.Key, r.Key)
			return replaced || got.Offset == r.Offset && bytes.Equal(got.Value, r.Value)
		}) {
			f.fail("invariant 1: %s has deleted the record at offset %d of %s-%d", f.remedy.name, r.Offset, bulkTopic, r.Partition)
		}
	}
}

// ledgerTopic has a transaction that begins before the disks fill, and is read afterwards.
const ledgerTopic = "ledger"

// backlog is the work that has to go on while producers are refused.
type backlog struct {
	*filling
	producer *kgo.Client
}

func (f *filling) beginConsumers() backlog {
	b := backlog{f, f.client(f.draw(1, newEpochs, oneEpoch).producer("ledger", kgo.TransactionTimeout(5*time.Minute))...)}
	err := b.producer.BeginTransaction()
	if err == nil {
		err = b.producer.ProduceSync(context.Background(), &kgo.Record{Topic: ledgerTopic}).FirstErr()
	}
	if err != nil {
		f.fail("begin a transaction: %v", err)
	}
	return b
}

func (b backlog) close() { b.producer.Close() }

// goOn commits the transaction. Then a new group joins, reads its record, and commits.
func (b backlog) goOn() {
	ctx, cancel := context.WithTimeout(context.Background(), resumeWithin)
	defer cancel()
	if err := b.producer.EndTransaction(ctx, kgo.TryCommit); err != nil {
		b.fail("commit a transaction on full disks: %v", err)
		return
	}
	member := b.client(kgo.ConsumerGroup("readers"), kgo.ConsumeTopics(ledgerTopic), kgo.DisableAutoCommit(),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.FetchMaxWait(500*time.Millisecond))
	defer member.Close()
	for member.PollFetches(ctx).NumRecords() == 0 {
		if ctx.Err() != nil {
			b.fail("on full disks, a group does not get the record of a committed transaction")
			return
		}
	}
	if err := member.CommitUncommittedOffsets(ctx); err != nil {
		b.fail("commit offsets on full disks: %v", err)
	}
}
