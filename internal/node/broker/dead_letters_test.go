//go:build integration

package broker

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
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// letterNode writes the dead letters of the group workers to dlq.jobs, which it creates.
type letterNode struct {
	*testNode
	t *testing.T
	c *kgo.Client
}

func newLetterNode(t *testing.T, set ...string) letterNode {
	disk := vfstest.NewMem(0)
	if err := disk.MkdirAll("/bucket"); err != nil {
		t.Fatal(err)
	}
	started := startNode(t, load(t, "/data", append(set, config.DeadLetterAutoCreateKey+"=true")...), disk)
	t.Cleanup(func() { started.stop(t) })
	n := letterNode{started, t, started.client(t, kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.RecordDeliveryTimeout(0))}
	t.Cleanup(n.c.Close)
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
	return n.letters.Write(n.t.Context(), key, []share.Run{{First: first, End: end, Deliveries: 1, Cause: share.Rejected}})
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
	c := n.client(n.t, kgo.ConsumeTopics("dlq.jobs"))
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
	t.Parallel()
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
	createTopic(t, kadm.NewClient(n.c), "jobs", 1)
	producer := n.client(t, kgo.TransactionalID("t"), kgo.DefaultProduceTopic("jobs"))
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
}

func TestDeadLettersOfTieredRecords(t *testing.T) {
	t.Parallel()
	n := newLetterNode(t, "bucket=file:///bucket", "log.retention.check.interval.ms=100")
	tieredTopic(t, n.c, "jobs", 1)
	fill(t, n.c, "jobs", 0, 600)
	testkit.Eventually(t, "records are only in the bucket", func() bool { return n.partition(t, "jobs").LocalStart() > 100 })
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
}

func TestDeadLetterOfInvalidTime(t *testing.T) {
	t.Parallel()
	n := newLetterNode(t)
	createTopic(t, kadm.NewClient(n.c), "jobs", 1)
	mustProduce(t, n.c, &kgo.Record{Topic: "jobs", Value: []byte("late"), Headers: []kgo.RecordHeader{{Key: "at", Value: []byte("soon")}}})
	mustProduce(t, n.c, &kgo.Record{Topic: "jobs", Value: []byte("record 1")})
	acceptJobs(t, jobsMember(t, n.testNode, "workers", []string{"chronik.share.not.before.header", "at"}), 1, 2)
	testkit.Eventually(t, "the dead-letter topic", func() bool { return n.Image().Topic("dlq.jobs") != nil })
	r := pollQueue(t, closing(t, n.testNode, kgo.ConsumeTopics("dlq.jobs")), 1)[0]
	if l := letterOf(r); l.Offset != 0 || l.Deliveries != 0 || !strings.Contains(l.Cause, "is not a time") ||
		string(r.Value) != "late" || string(r.Headers[0].Value) != "soon" {
		t.Errorf("letter %+v with %q, %q", l, r.Value, r.Headers)
	}
}

// The user "nobody" may configure the group and read its letters, but at first not its topic.
func TestDeadLettersWithholdCopies(t *testing.T) {
	t.Parallel()
	n := startSecured(t)
	as := func(user string, opts ...kgo.Opt) *kgo.Client {
		return closing(t, n.testNode, append(opts, kgo.SeedBrokers(n.server.Addrs()[0].String()),
			kgo.SASL(scram.Auth{User: user, Pass: "of " + user}.AsSha256Mechanism()), kgo.FetchMaxWait(50*time.Millisecond))...)
	}
	allow := func(rule *kadm.ACLBuilder) {
		rule.Allow("User:nobody").AllowHosts().Operations(kadm.OpRead, kadm.OpAlterConfigs).ResourcePatternType(kadm.ACLPatternLiteral)
		if _, err := kadm.NewClient(n.admin).CreateACLs(t.Context(), rule); err != nil {
			t.Fatal(err)
		}
	}
	n.wantShown(t, caller{token: aliceToken},
		`POST /v1/topics {"name": "dlq.g", "partitions": 1, "config": {"errors.deadletterqueue.group.enable": "true"}}`, 201, "", "")
	allow(kadm.NewACLs().Groups("g").Topics("dlq.g"))
	small := as("nobody", kgo.ConsumeTopics("dlq.g"))
	setQueueKeys(t, small, "g", config.DeadLetterTopicKey+"=dlq.g", config.DeadLetterCopyKey+"=true")
	setQueueKeys(t, n.admin, "g", "share.auto.offset.reset=earliest")
	member := as("admin", kgo.ShareGroup("g"), kgo.ConsumeTopics("payroll"))
	reject := func(want deadletter.Copy, value string) {
		t.Helper()
		member.MarkAcks(kgo.AckReject, pollQueue(t, member, 1)...)
		if r := pollQueue(t, small, 1)[0]; letterOf(r).Copy != want || string(r.Value) != value {
			t.Errorf("letter %+v with %q, want %s with %q", letterOf(r), r.Value, want, value)
		}
	}
	reject(deadletter.Denied, "")
	allow(kadm.NewACLs().Topics("payroll"))
	mustProduce(t, n.admin, &kgo.Record{Topic: "payroll", Value: []byte("{}")})
	reject(deadletter.Full, "{}")
}

func TestDeadLetterTopicWithValidation(t *testing.T) {
	t.Parallel()
	const refusal = "would refuse dead letters"
	n := newLetterNode(t, "schemas=127.0.0.1:0")
	v := &validating{t, n.testNode, n.c, kadm.NewClient(n.c)}
	if got := v.tryCreate("dlq.jobs", 0, config.DeadLetterEnableKey+"=true", validateValues+"=true"); !strings.Contains(got, refusal) {
		t.Fatalf("a topic with both keys: %q", got)
	}
	v.create("dlq.jobs", config.DeadLetterEnableKey+"=true")
	altered, err := v.admin.AlterTopicConfigs(t.Context(), []kadm.AlterConfig{{Name: validateValues, Value: new("true")}}, "dlq.jobs")
	if err != nil || !strings.Contains(altered[0].ErrMessage, refusal) {
		t.Fatalf("validation for a dead-letter topic: %+v, %v", altered, err)
	}

	// If the topic has both keys anyway, letters wait.
	if err := n.controller.SetConfig(t.Context(), metadata.SetConfig{Resource: metadata.Resource{Type: metadata.TopicResource, Name: "dlq.jobs"},
		Values: map[string]*string{validateValues: new("true")}}, false); err != nil {
		t.Fatal(err)
	}
	v.create("jobs")
	mustProduce(t, n.c, &kgo.Record{Topic: "jobs", Value: []byte("a")})
	if end, err := n.write("jobs", 0, 1); end != 0 || !strings.Contains(fmt.Sprint(err), refusal) {
		t.Fatalf("written below %d: %v", end, err)
	}
	n.set(kmsg.ConfigResourceTypeTopic, "dlq.jobs", validateValues, "false")
	testkit.Eventually(t, "the letter", func() bool { end, _ := n.write("jobs", 0, 1); return end == 1 })
	if got := n.written(1); !slices.Equal(got, []string{"0 full a"}) {
		t.Errorf("letters %q", got)
	}
}
