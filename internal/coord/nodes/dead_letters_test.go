package nodes

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/share"
	"chronik/internal/node/deadletter"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// letterNode writes the dead letters of the group workers to dlq.jobs, which it creates.
type letterNode struct {
	*nodetest.Node
	t *testing.T
	c *kgo.Client
}

func newLetterNode(t *testing.T, set ...string) letterNode {
	disk := vfstest.NewMem(0)
	if err := disk.MkdirAll("/bucket"); err != nil {
		t.Fatal(err)
	}
	started := nodetest.StartNode(t, nodetest.Load(t, "/data", append(set, config.DeadLetterAutoCreateKey+"=true")...), disk)
	n := letterNode{started, t, started.Client(t, kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.RecordDeliveryTimeout(0))}
	n.set(kmsg.ConfigResourceTypeGroupConfig, "workers", config.DeadLetterTopicKey, "dlq.jobs")
	n.set(kmsg.ConfigResourceTypeGroupConfig, "workers", config.DeadLetterCopyKey, "true")
	return n
}

func (n letterNode) set(kind kmsg.ConfigResourceType, name, key, value string) {
	n.t.Helper()
	req := &kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{
		{ResourceType: kind, ResourceName: name, Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: key, Value: &value}}}}}
	if resp, err := req.RequestWith(n.t.Context(), n.c); err != nil || resp.Resources[0].ErrorCode != 0 {
		n.t.Fatalf("set %s: %+v, %v", key, resp, err)
	}
}

func (n letterNode) write(topic string, first, end kafka.Offset) (kafka.Offset, error) {
	key := share.Key{Group: "workers", Partition: n.Image().Topic(topic).TopicPartition(0)}
	return n.Letters.Write(n.t.Context(), key, []share.Run{{First: first, End: end, Deliveries: 1, Cause: share.Rejected}})
}

func letterOf(r *kgo.Record) deadletter.Letter {
	var headers []record.Header
	for _, h := range r.Headers {
		headers = append(headers, record.Header(h))
	}
	l, _, _ := deadletter.Parse(headers)
	return l
}

func (n letterNode) written(count int) (all []string) {
	c := n.Client(n.t, kgo.ConsumeTopics("dlq.jobs"))
	defer c.Close()
	for ctx := testkit.Context(n.t, time.Minute); len(all) < count && ctx.Err() == nil; {
		for r := range c.PollFetches(ctx).RecordsAll() {
			l := letterOf(r)
			all = append(all, fmt.Sprintf("%d %s %.10s", l.Offset, l.Copy, r.Value))
		}
	}
	return all
}

func TestDeadLettersWithoutCopies(t *testing.T) {
	nodetest.RunWithBothProducers(t, func(t *testing.T) {
		n, ctx := newLetterNode(t), testkit.Context(t, time.Minute)
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		write := func(topic string, first, end, want kafka.Offset, problem string) {
			t.Helper()
			if got, err := n.write(topic, first, end); got != want || !strings.Contains(fmt.Sprint(err), problem) {
				t.Fatalf("written below %d, %v; want %d, %s", got, err, want, problem)
			}
		}
		nodetest.CreateTopic(t, kadm.NewClient(n.c), "jobs", 1)
		producer := n.Client(t, kgo.TransactionalID("t"), kgo.DefaultProduceTopic("jobs"))
		defer producer.Close()
		must(producer.BeginTransaction())
		must(producer.ProduceSync(ctx, kgo.StringRecord("a"), kgo.StringRecord(strings.Repeat("b", 5000)), kgo.StringRecord("c")).FirstErr())
		must(producer.EndTransaction(ctx, kgo.TryCommit))
		must(producer.BeginTransaction()) // stays open, after the marker at offset 3
		must(producer.ProduceSync(ctx, kgo.StringRecord("d"), kgo.StringRecord("e")).FirstErr())
		_, err := kadm.NewClient(n.c).DeleteRecords(ctx, kadm.Offsets{"jobs": {0: {Topic: "jobs", At: 1}}})
		must(err)

		write("jobs", 0, 1, 1, "<nil>")
		write("dlq.jobs", 0, 1, 0, "its own dead-letter topic")
		n.set(kmsg.ConfigResourceTypeTopic, "dlq.jobs", "max.message.bytes", "100")
		write("jobs", 1, 5, 1, "raise the topic's max.message.bytes")
		n.set(kmsg.ConfigResourceTypeTopic, "dlq.jobs", "max.message.bytes", "2000")
		write("jobs", 1, 5, 5, "<nil>")
		n.set(kmsg.ConfigResourceTypeGroupConfig, "workers", config.DeadLetterCopyKey, "false")
		write("jobs", 5, 6, 6, "<nil>")
		write("jobs", 6, 7, 6, "not committed")
		n.set(kmsg.ConfigResourceTypeTopic, "dlq.jobs", config.DeadLetterEnableKey, "false")
		write("jobs", 5, 6, 5, "chronik topic alter dlq.jobs")
		want := []string{"0 deleted ", "1 too-large ", "2 full c", "4 full d", "5 disabled "}
		if got := slices.Sorted(slices.Values(n.written(5))); !slices.Equal(got, want) {
			t.Errorf("letters %q, want %q", got, want)
		}
	})
}

func TestDeadLettersOfTieredRecords(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := newLetterNode(t, "bucket=file:///bucket", "log.retention.check.interval.ms=100")
		nodetest.CreateTiered(t, n.c, "jobs", 1)
		nodetest.Fill(t, n.c, "jobs", 0, 600)
		testkit.Eventually(t, "records are only in the bucket", func() bool { return n.Partition(t, "jobs").LocalStart() > 100 })
		if end, err := n.write("jobs", 100, 600); end != 600 || err != nil {
			t.Fatalf("written below %d: %v", end, err)
		}
		var want []string
		for i := 100; i < 600; i++ {
			want = append(want, fmt.Sprintf("%d full record %[1]d", i))
		}
		if got := n.written(500); !slices.Equal(got, want) {
			t.Errorf("letters %q", got)
		}
	})
}

func TestDeadLetterOfInvalidTime(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := newLetterNode(t)
		nodetest.CreateTopic(t, kadm.NewClient(n.c), "jobs", 1)
		nodetest.MustProduce(t, n.c, &kgo.Record{Topic: "jobs", Value: []byte("late"), Headers: []kgo.RecordHeader{{Key: "at", Value: []byte("soon")}}})
		nodetest.MustProduce(t, n.c, &kgo.Record{Topic: "jobs", Value: []byte("record 1")})
		acceptJobs(t, jobsMember(t, n.Node, "workers", []string{"chronik.share.not.before.header", "at"}), 1, 2)
		testkit.Eventually(t, "the dead-letter topic", func() bool { return n.Image().Topic("dlq.jobs") != nil })
		r := nodetest.PollQueue(t, n.Client(t, kgo.ConsumeTopics("dlq.jobs")), 1)[0]
		if l := letterOf(r); l.Offset != 0 || l.Deliveries != 0 || !strings.Contains(l.Cause, "is not a time") ||
			string(r.Value) != "late" || string(r.Headers[0].Value) != "soon" {
			t.Errorf("letter %+v with %q, %q", l, r.Value, r.Headers)
		}
	})
}

// The user "nobody" may configure the group and read its letters, but at first not its topic.
func TestDeadLettersWithholdCopies(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.StartSecured(t)
		as := func(user string, opts ...kgo.Opt) *kgo.Client {
			return n.Client(t, append(opts, kgo.SeedBrokers(n.Server.Addrs()[0].String()),
				kgo.SASL(scram.Auth{User: user, Pass: "of " + user}.AsSha256Mechanism()), kgo.FetchMaxWait(50*time.Millisecond))...)
		}
		allow := func(rule *kadm.ACLBuilder) {
			rule.Allow("User:nobody").AllowHosts().Operations(kadm.OpRead, kadm.OpAlterConfigs).ResourcePatternType(kadm.ACLPatternLiteral)
			if _, err := kadm.NewClient(n.Admin).CreateACLs(t.Context(), rule); err != nil {
				t.Fatal(err)
			}
		}
		n.WantShown(t, nodetest.Caller{Token: nodetest.AliceToken},
			`POST /v1/topics {"name": "dlq.g", "partitions": 1, "config": {"errors.deadletterqueue.group.enable": "true"}}`, 201, "", "")
		allow(kadm.NewACLs().Groups("g").Topics("dlq.g"))
		small := as("nobody", kgo.ConsumeTopics("dlq.g"))
		nodetest.SetQueueKeys(t, small, "g", config.DeadLetterTopicKey+"=dlq.g", config.DeadLetterCopyKey+"=true")
		nodetest.SetQueueKeys(t, n.Admin, "g", "share.auto.offset.reset=earliest")
		member := as("admin", kgo.ShareGroup("g"), kgo.ConsumeTopics("payroll"))
		reject := func(want deadletter.Copy, value string) {
			t.Helper()
			member.MarkAcks(kgo.AckReject, nodetest.PollQueue(t, member, 1)...)
			if r := nodetest.PollQueue(t, small, 1)[0]; letterOf(r).Copy != want || string(r.Value) != value {
				t.Errorf("letter %+v with %q, want %s with %q", letterOf(r), r.Value, want, value)
			}
		}
		reject(deadletter.Denied, "")
		allow(kadm.NewACLs().Topics("payroll"))
		nodetest.MustProduce(t, n.Admin, &kgo.Record{Topic: "payroll", Value: []byte("{}")})
		reject(deadletter.Full, "{}")
	})
}

func TestDeadLetterTopicWithValidation(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		const refusal = "would refuse dead letters"
		n := newLetterNode(t, "schemas=127.0.0.1:0")
		v := &validating{t, n.Node, n.c, kadm.NewClient(n.c)}
		if got := v.tryCreate("dlq.jobs", 0, config.DeadLetterEnableKey+"=true", validateValues+"=true"); !strings.Contains(got, refusal) {
			t.Fatalf("a topic with both keys: %q", got)
		}
		v.create("dlq.jobs", config.DeadLetterEnableKey+"=true")
		altered, err := v.admin.AlterTopicConfigs(t.Context(), []kadm.AlterConfig{{Name: validateValues, Value: new("true")}}, "dlq.jobs")
		if err != nil || !strings.Contains(altered[0].ErrMessage, refusal) {
			t.Fatalf("validation for a dead-letter topic: %+v, %v", altered, err)
		}

		// If the topic has both keys anyway, letters wait.
		if err := n.Controller.SetConfig(t.Context(), metadata.SetConfig{Resource: metadata.Resource{Type: metadata.TopicResource, Name: "dlq.jobs"},
			Values: map[string]*string{validateValues: new("true")}}, false); err != nil {
			t.Fatal(err)
		}
		v.create("jobs")
		nodetest.MustProduce(t, n.c, &kgo.Record{Topic: "jobs", Value: []byte("a")})
		if end, err := n.write("jobs", 0, 1); end != 0 || !strings.Contains(fmt.Sprint(err), refusal) {
			t.Fatalf("written below %d: %v", end, err)
		}
		n.set(kmsg.ConfigResourceTypeTopic, "dlq.jobs", validateValues, "false")
		testkit.Eventually(t, "the letter", func() bool { end, _ := n.write("jobs", 0, 1); return end == 1 })
		if got := n.written(1); !slices.Equal(got, []string{"0 full a"}) {
			t.Errorf("letters %q", got)
		}
	})
}
