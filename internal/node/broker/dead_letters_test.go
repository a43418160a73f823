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

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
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

func (n letterNode) written(count int) (all []string) {
	c := n.client(n.t, kgo.ConsumeTopics("dlq.jobs"))
	defer c.Close()
	for ctx := testkit.Context(n.t, time.Minute); len(all) < count && ctx.Err() == nil; {
		for r := range c.PollFetches(ctx).RecordsAll() {
			var headers []record.Header
			for _, h := range r.Headers {
				headers = append(headers, record.Header(h))
			}
			l, _, _ := deadletter.Parse(headers)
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
