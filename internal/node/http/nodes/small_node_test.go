package nodes

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// Each request is larger than the memory for all requests. The second fits into the buffer of the
// first, and the third does not.
func TestRequestsAboveTheMemoryForRequests(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.Start(t, "memory.limit.bytes=128MiB")
		client := n.Client(t)
		keys := map[string]*string{"max.message.bytes": new(fmt.Sprint(8 << 20))}
		if _, err := kadm.NewClient(client).CreateTopic(t.Context(), 2, 1, keys, "large"); err != nil {
			t.Fatal(err)
		}
		id, half := n.Image().Topic("large").ID, int(n.Config.RequestsInFlightMaxBytes/2)
		var values []string
		for i, size := range []int{half + 1000, half, half + half/3} {
			values = append(values, strings.Repeat(fmt.Sprint(i), size))
			req := nodetest.ProduceOnce("large", id, values[i])
			second := req.Topics[0].Partitions[0] // the memory limit allows no single batch of that size
			second.Partition = 1
			req.Topics[0].Partitions = append(req.Topics[0].Partitions, second)
			for _, p := range nodetest.Ask[*kmsg.ProduceResponse](t, client, 1, req).Topics[0].Partitions {
				if p.ErrorCode != 0 {
					t.Fatalf("request %d: %+v", i, p)
				}
			}
		}
		consumer := n.Client(t, kgo.ConsumeTopics("large"))
		for read, ctx := 0, testkit.Context(t, time.Minute); read < 2*len(values); {
			fetches := consumer.PollFetches(ctx)
			if err := fetches.Err(); err != nil {
				t.Fatal(err)
			}
			for _, r := range fetches.Records() {
				read++
				if string(r.Value) != values[r.Offset] {
					t.Errorf("%d@%d has the wrong value, of %d bytes: %.10q", r.Partition, r.Offset, len(r.Value), r.Value)
				}
			}
		}
	})
}

// A response cannot keep a file open for each of its partitions, and still has all their records.
func TestFetchOfMorePartitionsThanOpenFiles(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		const partitions = 24
		n := nodetest.Start(t, "files.open.max=16")
		client := n.Client(t, kgo.RecordPartitioner(kgo.ManualPartitioner()))
		nodetest.CreateTopic(t, kadm.NewClient(client), "wide", partitions)
		valueOf := func(partition int32) []byte { return fmt.Appendf(nil, "the record of partition %02d", partition) }
		topic := kmsg.FetchRequestTopic{Topic: "wide", TopicID: n.Image().Topic("wide").ID}
		for i := range int32(partitions) {
			nodetest.MustProduce(t, client, &kgo.Record{Topic: "wide", Partition: i, Value: valueOf(i)})
			p := kmsg.NewFetchRequestTopicPartition()
			p.Partition, p.PartitionMaxBytes = i, 1<<20
			topic.Partitions = append(topic.Partitions, p)
		}
		fetch := kmsg.NewPtrFetchRequest()
		fetch.Topics = []kmsg.FetchRequestTopic{topic}
		resp := nodetest.Ask[*kmsg.FetchResponse](t, client, 1, fetch)
		if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != partitions {
			t.Fatalf("response %+v", resp)
		}
		for _, p := range resp.Topics[0].Partitions {
			if p.ErrorCode != 0 || !bytes.Contains(p.RecordBatches, valueOf(p.Partition)) {
				t.Errorf("partition %d: error code %d, batches %q", p.Partition, p.ErrorCode, p.RecordBatches)
			}
		}
	})
}
