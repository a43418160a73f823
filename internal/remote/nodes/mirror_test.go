package nodes

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/backup"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// regions are two clusters of one node each that use the same bucket. The second one follows the
// first.
type regions struct {
	t          *testing.T
	ctx        context.Context
	a, b       *nodetest.Node
	admA, admB *kadm.Client
	diskB      *vfstest.Fault
}

func newRegions(t *testing.T, set ...string) *regions {
	set = append(set, "bucket=file://"+nodetest.Dir(t), "backup.interval.ms=1000")
	r := &regions{t: t, ctx: testkit.Context(t, 3*time.Minute)}
	r.a = nodetest.Start(t, set...)
	r.diskB = vfstest.NewFault(nodetest.Disk(t), clock.System{})
	r.b = nodetest.StartNode(t, nodetest.Load(t, nodetest.Dir(t), set...), r.diskB)
	r.admA, r.admB = kadm.NewClient(r.a.Client(t)), kadm.NewClient(r.b.Client(t))
	return r
}

// follow lets the second cluster follow the first one, once that has a backup.
func (r *regions) follow() {
	r.t.Helper()
	directory := r.a.Image().ClusterID()
	testkit.Eventually(r.t, "the first backup", func() bool { return r.a.Backups.Saved() > 0 })
	if err := alterCluster(r.ctx, r.admB, metadata.FollowsKey, directory); err != nil {
		r.t.Fatal(err)
	}
}

// promote replaces the first cluster by the second one.
func (r *regions) promote() {
	r.t.Helper()
	if err := alterCluster(r.ctx, r.admB, metadata.PromoteKey, r.a.Image().ClusterID()); err != nil {
		r.t.Fatal(err)
	}
	testkit.Eventually(r.t, "the promotion", func() bool { return r.b.Image().Follows() == "" })
}

func (r *regions) create(topic string, config map[string]*string) {
	r.t.Helper()
	if _, err := r.admA.CreateTopic(r.ctx, 2, 1, config, topic); err != nil {
		r.t.Fatal(err)
	}
}

// produce writes records to one partition, 100 at a time.
func (r *regions) produce(client *kgo.Client, topic string, partition int32, from, to int) {
	r.t.Helper()
	for i := from; i < to; i++ {
		client.Produce(r.ctx, &kgo.Record{Topic: topic, Partition: partition, Value: valueOf(i)}, func(_ *kgo.Record, err error) {
			if err != nil {
				r.t.Error(err)
			}
		})
		if i%100 == 99 || i == to-1 {
			if err := client.Flush(r.ctx); err != nil {
				r.t.Fatal(err)
			}
		}
	}
}

// uploaded reports whether the tier ends in the first cluster's active segment, so that nothing
// else will be uploaded.
func (r *regions) uploaded(topic string, partition int32, end int64) bool {
	r.t.Helper()
	p, err := r.a.Replicas.Partition(r.a.Image().Topic(topic).TopicPartition(partition))
	if err != nil {
		r.t.Fatal(err)
	}
	log, err := p.Log()
	if err != nil {
		r.t.Fatal(err)
	}
	_, more, err := log.SealedFrom(kafka.Offset(end))
	return err == nil && !more
}

// consume reads a partition from the start and checks the values up to an end.
func (r *regions) consume(n *nodetest.Node, topic string, partition int32, end int64) {
	r.t.Helper()
	r.consumeFrom(n, topic, partition, 0, end)
}

func (r *regions) consumeFrom(n *nodetest.Node, topic string, partition int32, next, end int64) {
	r.t.Helper()
	client := n.Client(r.t, kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {partition: kgo.NewOffset().AtStart()}}), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	defer client.Close()
	for next < end {
		fetches := client.PollFetches(r.ctx)
		if err := fetches.Err(); err != nil {
			r.t.Fatalf("%s/%d at offset %d: %v", topic, partition, next, err)
		}
		fetches.EachRecord(func(rec *kgo.Record) {
			if rec.Offset != next || string(rec.Value) != string(valueOf(int(next))) {
				r.t.Fatalf("%s/%d: offset %d has %.20q, want %d", topic, partition, rec.Offset, rec.Value, next)
			}
			next++
		})
	}
}

func tiered() map[string]*string {
	return map[string]*string{"remote.storage.enable": new("true"), "segment.bytes": new("1048576"), "retention.ms": new("-1")}
}

// A cluster that follows another one has its topics and what is in the bucket, changes with it,
// refuses writes, and continues after its promotion.
func TestFollowTier(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		r := newRegions(t)
		r.create("orders", tiered())
		r.create("gone", tiered())
		r.create("local", nil)
		client := r.a.Client(t, kgo.RecordPartitioner(kgo.ManualPartitioner()))
		r.produce(client, "orders", 0, 0, 600)
		offsets := kadm.Offsets{}
		offsets.AddOffset("orders", 0, 100, -1)
		if err := r.admA.CommitAllOffsets(r.ctx, "readers", offsets); err != nil {
			t.Fatal(err)
		}
		r.follow()
		end := func(n *nodetest.Node, topic string, partition int32) int64 {
			image := n.Image().Topic(topic)
			if image == nil || image.Partitions.At(partition) == nil || image.Partitions.At(partition).Tier == nil {
				return 0
			}
			return int64(image.Partitions.At(partition).Tier.End)
		}
		testkit.Eventually(t, "the tier in the second cluster", func() bool { return end(r.b, "orders", 0) > 300 && end(r.b, "orders", 0) == end(r.a, "orders", 0) })
		if a, b := r.a.Image().Topic("orders"), r.b.Image().Topic("orders"); a.ID != b.ID || b.Partitions.At(0).LeaderEpoch <= a.Partitions.At(0).LeaderEpoch {
			t.Errorf("topic %+v in the second cluster, %+v in the first", b, a)
		}
		r.consume(r.b, "orders", 0, end(r.b, "orders", 0))

		// Changes of the first cluster arrive.
		if _, err := r.admA.DeleteTopic(r.ctx, "gone"); err != nil {
			t.Fatal(err)
		}
		r.create("gone", tiered())
		if _, err := r.admA.CreatePartitions(r.ctx, 1, "orders"); err != nil {
			t.Fatal(err)
		}
		r.produce(client, "orders", 0, 600, 1200)
		defer func() {
			if t.Failed() {
				status, err := r.b.Mirror.Status(r.ctx)
				t.Logf("status %+v, %v", status, err)
				for topic := range r.b.Image().Topics() {
					t.Logf("%s %v: %d partitions, %+v; in the first cluster %+v", topic.Name, topic.ID, topic.Partitions.Len(), topic.Partitions.At(0).Tier, r.a.Image().Topic(topic.Name))
				}
			}
		}()
		testkit.Eventually(t, "the changes", func() bool {
			gone, orders := r.b.Image().Topic("gone"), r.b.Image().Topic("orders")
			return r.uploaded("orders", 0, end(r.a, "orders", 0)) && gone != nil && gone.ID == r.a.Image().Topic("gone").ID && orders.Partitions.Len() == 3 && end(r.b, "orders", 0) > 600 && end(r.b, "orders", 0) == end(r.a, "orders", 0)
		})
		r.consume(r.b, "orders", 0, end(r.b, "orders", 0))
		testkit.Eventually(t, "the group", func() bool {
			committed, err := r.admB.FetchOffsets(r.ctx, "readers")
			o, ok := committed.Lookup("orders", 0)
			return err == nil && ok && o.At == 100
		})

		// Clients cannot change anything.
		writer := r.b.Client(t, kgo.RecordPartitioner(kgo.ManualPartitioner()))
		if err := writer.ProduceSync(r.ctx, &kgo.Record{Topic: "orders", Value: []byte("x")}).FirstErr(); !errors.Is(err, kerr.PolicyViolation) {
			t.Errorf("produce to the second cluster: %v", err)
		}
		if _, err := r.admB.CreateTopic(r.ctx, 1, 1, nil, "own"); !errors.Is(err, kerr.PolicyViolation) {
			t.Errorf("create a topic in the second cluster: %v", err)
		}
		if err := r.b.Uploads.FlushTopic(r.ctx, r.b.Image().Topic("orders")); !errors.Is(err, kafka.ErrPolicyViolation) {
			t.Errorf("upload records in the second cluster: %v", err)
		}
		if _, err := r.admB.DeleteTopic(r.ctx, "orders"); !errors.Is(err, kerr.PolicyViolation) {
			t.Errorf("delete a topic in the second cluster: %v", err)
		}
		if err := alterCluster(r.ctx, r.admB, "log.retention.ms", "1000"); err == nil || !strings.Contains(err.Error(), "POLICY") {
			t.Errorf("change the configuration of the second cluster: %v", err)
		}

		before := r.b.Image().Topic("orders").Partitions.At(0).LeaderEpoch
		last := end(r.b, "orders", 0)
		testkit.Eventually(t, "a backup with the end of the log", func() bool {
			plan, err := r.b.Restores.Plan(r.ctx, r.a.Image().ClusterID())
			return err == nil && strings.Contains(fmt.Sprint(plan.Lost), fmt.Sprintf("{orders 0 %d 1200", last))
		})
		r.promote()
		if after := r.b.Image().Topic("orders").Partitions.At(0).LeaderEpoch; after < before+metadata.PromotedEpochs {
			t.Errorf("leader epoch %d after the promotion, %d before", after, before)
		}
		record, err := writer.ProduceSync(r.ctx, &kgo.Record{Topic: "orders", Value: valueOf(int(last))}).First()
		if err != nil || record.Offset != last {
			t.Errorf("the next record has the offset %d, %v, want %d", record.Offset, err, last)
		}
		r.consume(r.b, "orders", 0, last+1)
		if err := writer.ProduceSync(r.ctx, &kgo.Record{Topic: "local", Value: []byte("x")}).FirstErr(); err != nil {
			t.Error(err)
		}
		late := backup.Group{ID: "readers", Offsets: []backup.Offset{{Topic: "orders", Offset: 50, Committed: time.Now().Add(time.Minute).UnixMilli()}}}
		if err := r.b.Local.Follow(r.ctx, late); err == nil {
			t.Error("offsets of the first cluster's group were committed after the promotion")
		}
		testkit.Eventually(t, "the first cluster is fenced", func() bool { return r.a.Backups.Fenced() != nil })
		testkit.Eventually(t, "the second cluster uses the bucket", func() bool { return r.b.Backups.Fenced() == nil })
		o, err := r.b.Restores.Overview(r.ctx)
		if err != nil {
			t.Fatal(err)
		}
		lost := "unknown"
		for _, c := range o.Clusters {
			if c.Directory == r.a.Image().ClusterID() && c.Restored != nil {
				lost = fmt.Sprint(c.Restored.Lost)
			}
		}
		if !strings.Contains(lost, fmt.Sprintf("{orders 0 %d 1200", last)) {
			t.Errorf("lost %s, want the records of orders from offset %d on", lost, last)
		}
	})
}
