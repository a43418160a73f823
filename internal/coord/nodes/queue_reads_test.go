package nodes

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/txntest"
	"chronik/internal/testing/vfstest"
)

// jobsMember returns a member of a share group that reads the topic jobs from its start. keys are
// pairs of the group's keys and values.
func jobsMember(t *testing.T, n *nodetest.Node, group string, keys []string, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	admin := n.Client(t)
	defer admin.Close()
	resource := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: group}
	for keys = append(keys, "share.auto.offset.reset", "earliest"); len(keys) > 0; keys = keys[2:] {
		resource.Configs = append(resource.Configs, kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: keys[0], Value: &keys[1]})
	}
	req := kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{resource}}
	if resp, err := req.RequestWith(t.Context(), admin); err != nil || resp.Resources[0].ErrorCode != 0 {
		t.Fatal(resp, err)
	}
	return n.Client(t, append(opts, kgo.ShareGroup(group), kgo.ConsumeTopics("jobs"), kgo.FetchMaxWait(50*time.Millisecond))...)
}

// acceptJobs accepts the records "record from" up to "record to", and closes the member.
func acceptJobs(t *testing.T, member *kgo.Client, from, to int) {
	t.Helper()
	defer member.Close()
	ctx := testkit.Context(t, time.Minute)
	for next := from; next < to; {
		fetches := member.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			t.Fatalf("before record %d: %v", next, err)
		}
		for _, r := range fetches.Records() {
			if !bytes.HasPrefix(r.Value, fmt.Append(nil, "record ", next)) {
				t.Fatalf("offset %d: %.20q, want record %d", r.Offset, r.Value, next)
			}
			r.Ack(kgo.AckAccept)
			next++
		}
	}
	if err := member.FlushAcks(ctx); err != nil {
		t.Fatal(err)
	}
}

func TestQueueReadsTieredRecords(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		disk := vfstest.NewMem(0)
		if err := disk.MkdirAll("/bucket"); err != nil {
			t.Fatal(err)
		}
		n := nodetest.StartNode(t, nodetest.Load(t, "/data", "bucket=file:///bucket", "log.retention.check.interval.ms=100"), disk)
		c := n.Client(t, kgo.RecordDeliveryTimeout(0), kgo.ProducerBatchMaxBytes(50_000))
		defer c.Close()
		nodetest.CreateTiered(t, c, "jobs", 1)
		nodetest.Fill(t, c, "jobs", 0, 1000)
		p := n.Partition(t, "jobs")
		testkit.Eventually(t, "closed segments are only in the bucket", func() bool { return p.LocalStart() > 700 })
		acceptJobs(t, jobsMember(t, n, "plain", nil, kgo.ShareMaxRecords(20)), 0, 1000)
		if _, err := kadm.NewClient(c).DeleteRecords(t.Context(), kadm.Offsets{"jobs": {0: {Topic: "jobs", At: 301}}}); err != nil {
			t.Fatal(err)
		}
		acceptJobs(t, jobsMember(t, n, "ordered", []string{"chronik.share.order", "key"}), 301, 1000)
	})
}

func TestQueueReadsCommittedRecordsInOrder(t *testing.T) {
	nodetest.RunWithBothProducers(t, func(t *testing.T) {
		n := nodetest.Start(t)
		ctx := testkit.Context(t, time.Minute)
		c := n.Client(t, kgo.TransactionalID("writer"), kgo.ProducerBatchCompression(kgo.ZstdCompression()))
		defer c.Close()
		nodetest.CreateTopic(t, kadm.NewClient(c), "jobs", 1)
		for i := range 6 { // each range is aborted, and then committed
			if err := c.BeginTransaction(); err != nil {
				t.Fatal(err)
			}
			var records []*kgo.Record
			for j := range 5 {
				records = append(records, &kgo.Record{Topic: "jobs", Key: []byte("k"), Value: fmt.Appendf(nil, "record %-500d", i/2*5+j)})
			}
			if err := c.ProduceSync(ctx, records...).FirstErr(); err != nil {
				t.Fatal(err)
			}
			if err := c.EndTransaction(ctx, i%2 == 1); err != nil {
				t.Fatal(err)
			}
		}
		acceptJobs(t, jobsMember(t, n, "workers", []string{"share.isolation.level", "read_committed", "chronik.share.order", "key"}), 0, 15)
	})
}

// A queue without an order delivers the transactions of a producer before and after an aborted one.
func TestQueueReadsCommittedRecords(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.Start(t, "transaction.state.log.num.partitions=1")
		nodetest.CreateTopic(t, kadm.NewClient(n.Client(t)), "jobs", 1)
		for _, kind := range txntest.Kinds {
			kind.Alternate(t, n.Client(t, kind.Producer(string(kind))...), "jobs", "a b", "x x", string(kind))
		}
		testkit.Eventually(t, "the last marker", func() bool { return n.Partition(t, "jobs").HighWatermark() == 16 })
		var got []string
		for _, r := range nodetest.PollQueue(t, jobsMember(t, n, "workers", []string{"share.isolation.level", "read_committed"}), 6) {
			got = append(got, string(r.Value))
		}
		if want := "[a b new-epochs a b one-epoch]"; fmt.Sprint(got) != want {
			t.Errorf("the member has got %v, want %s", got, want)
		}
	})
}

func TestQueueKeepsAcknowledgementsThroughPowerLoss(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		disk, cfg := vfstest.NewMem(0), nodetest.Load(t, "/data")
		n := nodetest.StartNode(t, cfg, disk)
		nodetest.Produce(t, n, "jobs", 0, 10)
		acceptJobs(t, jobsMember(t, n, "workers", nil), 0, 10)
		after := disk.Clone().PowerLoss(rand.New(rand.NewPCG(1, 2)))
		n.Stop(t)
		n = nodetest.StartNode(t, cfg, after)
		nodetest.Produce(t, n, "jobs", 10, 20)
		acceptJobs(t, jobsMember(t, n, "workers", nil), 10, 20)
	})
}

func TestQueueCountsAgainstTheQuota(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.Start(t)
		c := n.Client(t, kgo.RecordDeliveryTimeout(0), kgo.ProducerBatchMaxBytes(50_000))
		defer c.Close()
		altered, err := kadm.NewClient(c).AlterClientQuotas(t.Context(), []kadm.AlterClientQuotaEntry{{
			Entity: kadm.ClientQuotaEntity{{Type: "client-id"}}, Ops: []kadm.AlterClientQuotaOp{{Key: "consumer_byte_rate", Value: 100_000}},
		}})
		if err != nil || altered[0].Err != nil {
			t.Fatal(err, altered)
		}
		nodetest.Fill(t, c, "jobs", 0, 2000)
		var waits nodetest.Throttles
		member := jobsMember(t, n, "workers", nil, kgo.WithHooks(&waits))
		defer member.Close()
		for ctx := testkit.Context(t, time.Minute); waits.Load() == 0; {
			if err := member.PollFetches(ctx).Err(); err != nil {
				t.Fatal("the member was never told to wait:", err)
			}
		}
	})
}

func TestMemberOutlastsAnErrorOfItsPartition(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.StartSecured(t)
		admin, ctx := kadm.NewClient(n.Admin), testkit.Context(t, time.Minute)
		read := func() *kadm.ACLBuilder {
			return kadm.NewACLs().Operations(kadm.OpRead).ResourcePatternType(kadm.ACLPatternLiteral).Topics("payroll")
		}
		done := func(_ any, err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		done(admin.CreateACLs(ctx, read().Allow("User:nobody").AllowHosts().Groups("g")))
		nodetest.SetQueueKeys(t, n.Admin, "g", "share.auto.offset.reset=earliest")
		member := n.Client(t, kgo.SeedBrokers(n.Server.Addrs()[0].String()), kgo.ShareGroup("g"), kgo.ConsumeTopics("payroll"),
			kgo.SASL(scram.Auth{User: "nobody", Pass: "of nobody"}.AsSha256Mechanism()), kgo.FetchMaxWait(50*time.Millisecond))
		member.MarkAcks(kgo.AckAccept, nodetest.PollQueue(t, member, 1)...)
		done(nil, member.FlushAcks(ctx))

		deny := read().Deny("User:nobody").DenyHosts()
		done(admin.CreateACLs(ctx, deny))
		for !errors.Is(member.PollFetches(ctx).Err(), kerr.TopicAuthorizationFailed) {
			done(nil, ctx.Err())
		}
		done(admin.DeleteACLs(ctx, deny))
		nodetest.MustProduce(t, n.Admin, &kgo.Record{Topic: "payroll", Value: []byte("{}")})
		for member.PollFetches(ctx).NumRecords() == 0 {
			done(nil, ctx.Err())
		}
	})
}
