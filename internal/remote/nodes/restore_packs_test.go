package nodes

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/restore"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// runRestore lets a new node take over the directory of a lost one, and returns the result.
func runRestore(ctx context.Context, t *testing.T, n *nodetest.Node, directory string) *restore.Result {
	t.Helper()
	if err := alterCluster(ctx, kadm.NewClient(n.Client(t)), metadata.BucketDirectoryKey, directory); err != nil {
		t.Fatal(err)
	}
	var result *restore.Result
	testkit.Eventually(t, "the restore", func() bool {
		o, err := n.Restores.Overview(ctx)
		if err != nil {
			t.Fatal(err)
		}
		for _, s := range o.Clusters {
			if s.Directory == directory {
				result = s.Restored
			}
		}
		return result != nil && n.Image().Follows() == ""
	})
	return result
}

// A restored cluster has the records that were published for a second region, too. A consumer that
// waits for its topic there continues where its group was.
func TestRestorePacks(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		set := []string{"bucket=file://" + nodetest.Dir(t), "backup.interval.ms=1000", "region.publish.interval.ms=1000"}
		ctx := testkit.Context(t, 2*time.Minute)
		lost := nodetest.Start(t, set...)
		adm := kadm.NewClient(lost.Client(t))
		if _, err := adm.CreateTopic(ctx, 1, 1, tiered(), "orders"); err != nil {
			t.Fatal(err)
		}
		const records = 50
		client := lost.Client(t)
		for i := range records {
			if err := client.ProduceSync(ctx, &kgo.Record{Topic: "orders", Value: valueOf(i)}).FirstErr(); err != nil {
				t.Fatal(err)
			}
		}
		offsets := kadm.Offsets{}
		offsets.AddOffset("orders", 0, 40, -1)
		if err := adm.CommitAllOffsets(ctx, "readers", offsets); err != nil {
			t.Fatal(err)
		}
		directory := lost.Image().ClusterID()
		testkit.Eventually(t, "all records published, and the offset saved", func() bool {
			plan, err := lost.Restores.Plan(ctx, directory)
			return err == nil && plan.Records == records && plan.Groups == 1 && len(plan.Lost) == 0
		})
		lost.Stop(t)

		found := nodetest.Start(t, set...)
		if _, err := kadm.NewClient(found.Client(t)).CreateTopic(ctx, 1, 1, nil, "other"); err != nil {
			t.Fatal(err)
		}
		seeds, _ := found.Serves()
		waiting := nodetest.NewClient(t, kgo.SeedBrokers(seeds...), kgo.ConsumerGroup("readers"), kgo.ConsumeTopics("orders", "other"), kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()),
			kgo.MetadataMinAge(50*time.Millisecond), kgo.MetadataMaxAge(100*time.Millisecond))
		defer waiting.Close()
		testkit.Eventually(t, "a member of the group", func() bool { v, _, err := found.Groups.View(ctx, "readers"); return err == nil && len(v.Members) == 1 })
		result := runRestore(ctx, t, found, directory)
		if len(result.Lost) > 0 || len(result.Failed) > 0 || result.Records != records || result.Topics != 1 || result.Groups != 1 {
			t.Errorf("result %+v, want %d records and nothing lost", result, records)
		}
		for next := int64(40); next < records; {
			fetches := waiting.PollFetches(ctx)
			if err := fetches.Err(); err != nil {
				t.Fatalf("at offset %d: %v", next, err)
			}
			fetches.EachRecord(func(r *kgo.Record) {
				if r.Offset != next || string(r.Value) != string(valueOf(int(next))) {
					t.Fatalf("the group continues with offset %d, %.20q, want %d", r.Offset, r.Value, next)
				}
				next++
			})
		}
		if r, err := waiting.ProduceSync(ctx, &kgo.Record{Topic: "orders", Value: []byte("new")}).First(); err != nil || r.Offset != records {
			t.Errorf("the next record: %+v, %v, want offset %d", r, err, records)
		}
		testkit.Eventually(t, "the new cluster uses the bucket", func() bool { return found.Backups.Fenced() == nil })
	})
}

// A restored log that begins at the end of the tier knows its producers: a batch that one of them
// repeats is not stored again. Only its first new batch may skip sequence numbers.
func TestRestoreProducers(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		set := []string{"bucket=file://" + nodetest.Dir(t), "backup.interval.ms=1000"}
		ctx := testkit.Context(t, 2*time.Minute)
		lost := nodetest.Start(t, set...)
		if _, err := kadm.NewClient(lost.Client(t)).CreateTopic(ctx, 1, 1, tiered(), "orders"); err != nil {
			t.Fatal(err)
		}
		for i := range int32(3) {
			if at, err := sendSequence(ctx, lost, lost.Client(t), i); err != nil || at != int64(i) {
				t.Fatalf("record %d has the offset %d, %v", i, at, err)
			}
		}
		directory := lost.Image().ClusterID()
		if err := lost.Uploads.FlushTopic(ctx, lost.Image().Topic("orders")); err != nil {
			t.Fatal(err)
		}
		testkit.Eventually(t, "all records saved", func() bool { plan, err := lost.Restores.Plan(ctx, directory); return err == nil && plan.Records == 3 })
		lost.Stop(t)

		found := nodetest.Start(t, set...)
		runRestore(ctx, t, found, directory)
		client := found.Client(t)
		for _, c := range []struct {
			sequence int32
			offset   int64
			err      error
		}{{2, 2, nil}, {4, -1, kerr.NotEnoughReplicas}, {4, 3, nil}, {6, -1, kerr.OutOfOrderSequenceNumber}, {5, 4, nil}, {2, 2, nil}} {
			at, err := sendSequence(ctx, found, client, c.sequence)
			if at != c.offset || err != c.err {
				t.Errorf("sequence number %d: offset %d, %v, want %d, %v", c.sequence, at, err, c.offset, c.err)
			}
		}
	})
}

// sendSequence sends a batch of an idempotent producer.
func sendSequence(ctx context.Context, n *nodetest.Node, client *kgo.Client, sequence int32) (offset int64, err error) {
	for ctx.Err() == nil {
		b := record.NewBuilder()
		b.ProducerID, b.ProducerEpoch, b.BaseSequence = kafka.ProducerID(7), 0, sequence
		b.Add(time.Now().UnixMilli(), nil, fmt.Append(nil, sequence))
		part := kmsg.NewProduceRequestTopicPartition()
		part.Records = b.Build()
		topic := kmsg.NewProduceRequestTopic()
		topic.Topic, topic.TopicID, topic.Partitions = "orders", n.Image().Topic("orders").ID, []kmsg.ProduceRequestTopicPartition{part}
		req := kmsg.NewPtrProduceRequest()
		req.Acks, req.TimeoutMillis, req.Topics = -1, 5000, []kmsg.ProduceRequestTopic{topic}
		resp, err := req.RequestWith(ctx, client)
		if err != nil {
			return 0, err
		}
		got := resp.Topics[0].Partitions[0]
		if err := kerr.ErrorForCode(got.ErrorCode); err != kerr.NotLeaderForPartition {
			return got.BaseOffset, err
		}
		time.Sleep(50 * time.Millisecond)
	}
	return 0, ctx.Err()
}
