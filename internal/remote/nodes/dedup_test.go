package nodes

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/clock"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

func event(topic string, id, size int) *kgo.Record {
	return &kgo.Record{Topic: topic, Key: []byte("k"), Value: make([]byte, size),
		Headers: []kgo.RecordHeader{{Key: "id", Value: fmt.Append(nil, id)}}}
}

// A window is loaded from the bucket, but producers do not depend on that.
func TestWindowFromTheBucket(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		disk := vfstest.NewFault(nodetest.Disk(t), clock.System{})
		if err := disk.MkdirAll("/bucket"); err != nil {
			t.Fatal(err)
		}
		cfg := nodetest.Load(t, "/data", "bucket=file:///bucket", "log.retention.check.interval.ms=100",
			"http.admin.tokens="+nodetest.TokenFile(t))
		n := nodetest.StartNode(t, cfg, disk)
		send := func(id, size int) (stored bool, took time.Duration) {
			c := n.Client(t, kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerLinger(0))
			defer c.Close()
			began, end := time.Now(), n.Partition(t, "orders").LogEnd()
			nodetest.MustProduce(t, c, event("orders", id, size))
			return n.Partition(t, "orders").LogEnd() > end, time.Since(began)
		}
		n.Change(t, "POST /v1/topics", `{"name": "orders", "partitions": 1, "config": {"chronik.dedup.header": "id",
			"remote.storage.enable": "true", "segment.bytes": "1048576", "local.retention.bytes": "1"}}`)
		for id := range 4 {
			send(id, 600_000)
		}
		testkit.Eventually(t, "the first records are only in the bucket", func() bool {
			return n.Partition(t, "orders").LocalStart() >= 2
		})
		n.Stop(t)
		n = nodetest.StartNode(t, cfg, disk)
		resume := disk.Add(vfstest.Rule{Path: "/bucket/", Op: vfstest.OpOpen | vfstest.OpRead, Delay: 5 * time.Second})
		if stored, took := send(0, 1); !stored || took > 3*time.Second {
			t.Errorf("with a slow bucket, the repetition is stored: %v, after %v", stored, took)
		}
		if _, health := n.Get(t, "/v1/health"); !strings.Contains(health, "dedup_window_short") {
			t.Errorf("the health is %s", health)
		}
		resume()
		time.Sleep(30 * time.Second)
		if stored, _ := send(1, 1); stored {
			t.Error("the load has not gone on")
		}
		time.Sleep(11 * time.Minute)
		if _, health := n.Get(t, "/v1/health"); strings.Contains(health, "dedup_window_short") {
			t.Errorf("the health is still %s", health)
		}
		if stored, _ := send(1, 1); stored {
			t.Error("the window was not loaded from the bucket")
		}
	})
}

// The hole that a duplicate leaves in a batch is no loss for a queue, and the queue's dead letters
// are stored although they repeat an ID.
func TestQueueOfADeduplicatedTopic(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.Start(t, "http.admin.tokens="+nodetest.TokenFile(t))
		n.Change(t, "POST /v1/topics", `{"name": "jobs", "partitions": 1, "config": {"chronik.dedup.header": "id"}}`)
		n.Change(t, "POST /v1/topics", `{"name": "dlq.jobs", "partitions": 1,
			"config": {"chronik.dedup.header": "id", "errors.deadletterqueue.group.enable": "true"}}`)
		c := n.Client(t, kgo.ProducerLinger(time.Second))
		nodetest.MustProduce(t, c, event("dlq.jobs", 1, 1))
		nodetest.MustProduce(t, c, event("jobs", 1, 1), event("jobs", 1, 1), event("jobs", 2, 1))
		nodetest.SetQueueKeys(t, c, "q", "share.auto.offset.reset=earliest", "chronik.share.hold.retention=false",
			"errors.deadletterqueue.topic.name=dlq.jobs", "errors.deadletterqueue.copy.record.enable=true")
		member := n.Client(t, kgo.ShareGroup("q"), kgo.ConsumeTopics("jobs"))
		records := nodetest.PollQueue(t, member, 2)
		member.MarkAcks(kgo.AckReject, records...)
		member.Close()
		testkit.Eventually(t, "both letters are stored",
			func() bool { return n.Partition(t, "dlq.jobs").LogEnd() == 3 })
		if _, health := n.Get(t, "/v1/health"); records[1].Offset != 2 || strings.Contains(health, "queue_loss") {
			t.Errorf("the second record has offset %d, and the health is %s", records[1].Offset, health)
		}
	})
}
