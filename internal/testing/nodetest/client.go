package nodetest

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/record"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/txntest"
)

// NewClient returns a client on the test's machine. The end of the test closes it.
func NewClient(t *testing.T, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	if kind := machineOf(t).producers; kind != "" {
		opts = append([]kgo.Opt{kind.Versions()}, opts...)
	}
	client, err := kgo.NewClient(append([]kgo.Opt{kgo.Dialer(Dial(t)), kgo.WithDecompressor(&decompressor{usual: kgo.DefaultDecompressor()})}, opts...)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.CloseAllowingRebalance)
	return client
}

// Client returns a client that does not compress, because how much segments contain would depend on
// the sizes of its batches.
func (n *Node) Client(t *testing.T, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	addrs, _ := n.Serves()
	return NewClient(t, append([]kgo.Opt{kgo.SeedBrokers(addrs...), kgo.AllowAutoTopicCreation(), kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.RetryTimeout(2 * time.Minute), kgo.RecordDeliveryTimeout(5 * time.Minute)}, opts...)...)
}

// Client returns a client of the nodes that run.
func (c *Cluster) Client(opts ...kgo.Opt) *kgo.Client {
	c.T.Helper()
	var seeds []string
	for _, n := range c.Nodes {
		if n != nil {
			addrs, _ := n.Serves()
			seeds = append(seeds, addrs...)
		}
	}
	return NewClient(c.T, append([]kgo.Opt{kgo.SeedBrokers(seeds...), kgo.MetadataMinAge(20 * time.Millisecond),
		kgo.RetryBackoffFn(func(int) time.Duration { return 20 * time.Millisecond })}, opts...)...)
}

// TLS replaces kgo.DialTLSConfig, which would use the operating system's network.
func TLS(t *testing.T, conf *tls.Config) kgo.Opt {
	dial := Dial(t)
	conf = conf.Clone()
	conf.ServerName = "127.0.0.1"
	return kgo.Dialer(func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		secure := tls.Client(conn, conf)
		if err := secure.HandshakeContext(ctx); err != nil {
			_ = conn.Close() // the handshake has the error
			return nil, err
		}
		return secure, nil
	})
}

// decompressor avoids franz-go's zstd decoder. Its finalizer closes a channel of the bubble from
// outside, which ends the process.
type decompressor struct {
	usual  kgo.Decompressor
	codecs record.Codecs
}

func (d *decompressor) Decompress(src []byte, codec kgo.CompressionCodecType) ([]byte, error) {
	if codec == kgo.CodecZstd {
		return d.codecs.Decompress(nil, record.Zstd, src, record.DefaultMaxUncompressed)
	}
	return d.usual.Decompress(src, codec)
}

// AddOffsets sends AddOffsetsToTxn if the test's kind of producer needs that before
// TxnOffsetCommit, which is the kind that keeps its epoch.
func AddOffsets(t *testing.T, client *kgo.Client, commit *kmsg.TxnOffsetCommitRequest) {
	t.Helper()
	if Producers(t) == txntest.NewEpochs {
		return
	}
	add := kmsg.NewPtrAddOffsetsToTxnRequest()
	add.TransactionalID, add.Group, add.ProducerID, add.ProducerEpoch = commit.TransactionalID, commit.Group, commit.ProducerID, commit.ProducerEpoch
	if resp, err := add.RequestWith(t.Context(), client); err != nil || resp.ErrorCode != 0 {
		t.Fatalf("AddOffsetsToTxn: %+v, %v", resp, err)
	}
}

// Ask sends one request to one node, without retries.
func Ask[R kmsg.Response](t *testing.T, client *kgo.Client, node int, req kmsg.Request) R {
	t.Helper()
	ctx := testkit.Context(t, time.Minute)
	resp, err := client.Broker(node).Request(ctx, req)
	if err != nil {
		t.Fatalf("%T at node %d: %v", req, node, err)
	}
	return resp.(R)
}

// CreateRequest returns a request for a topic with the default number of replicas.
func CreateRequest(topic string, partitions int32) *kmsg.CreateTopicsRequest {
	req := kmsg.NewPtrCreateTopicsRequest()
	one := kmsg.NewCreateTopicsRequestTopic()
	one.Topic, one.NumPartitions, one.ReplicationFactor = topic, partitions, -1
	req.Topics = append(req.Topics, one)
	return req
}

// ProduceOnce returns a request with one record for the first partition.
func ProduceOnce(topic string, id [16]byte, value string) *kmsg.ProduceRequest {
	b := record.NewBuilder()
	b.Add(time.Now().UnixMilli(), nil, []byte(value))
	req := kmsg.NewPtrProduceRequest()
	req.Acks, req.TimeoutMillis = -1, 10_000
	one := kmsg.NewProduceRequestTopic()
	one.Topic, one.TopicID = topic, id
	p := kmsg.NewProduceRequestTopicPartition()
	p.Records = b.Build()
	one.Partitions = append(one.Partitions, p)
	req.Topics = append(req.Topics, one)
	return req
}

// CreateTopic creates a topic with one replica.
func CreateTopic(t *testing.T, adm *kadm.Client, topic string, partitions int32) {
	t.Helper()
	if _, err := adm.CreateTopic(testkit.Context(t, time.Minute), partitions, 1, nil, topic); err != nil {
		t.Fatal(err)
	}
}

// CreateReplicated creates a topic with three partitions and three replicas.
func CreateReplicated(t *testing.T, adm *kadm.Client, topic string) {
	t.Helper()
	if _, err := adm.CreateTopic(testkit.Context(t, time.Minute), 3, 3, nil, topic); err != nil {
		t.Fatal(err)
	}
}

// CreateTiered creates a topic whose closed segments leave the nodes as soon as they are in the
// bucket.
func CreateTiered(t *testing.T, client *kgo.Client, topic string, replicas int16) {
	t.Helper()
	set := map[string]*string{"remote.storage.enable": kmsg.StringPtr("true"), "segment.bytes": kmsg.StringPtr("1048576"), "local.retention.bytes": kmsg.StringPtr("1"), "retention.ms": kmsg.StringPtr("-1")}
	if _, err := kadm.NewClient(client).CreateTopic(testkit.Context(t, time.Minute), 1, replicas, set, topic); err != nil {
		t.Fatal(err)
	}
}

// SetQueueKeys sets keys of a group, given as KEY=VALUE.
func SetQueueKeys(t *testing.T, client *kgo.Client, group string, keys ...string) {
	t.Helper()
	resource := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: group}
	for _, pair := range keys {
		key, value, _ := strings.Cut(pair, "=")
		resource.Configs = append(resource.Configs, kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: key, Value: &value})
	}
	req := kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{resource}}
	if resp, err := req.RequestWith(testkit.Context(t, time.Minute), client); err != nil {
		t.Fatal(err)
	} else if r := resp.Resources[0]; r.ErrorCode != 0 {
		t.Fatal(*r.ErrorMessage)
	}
}

// Throttles counts the responses that told a client to wait.
type Throttles struct{ atomic.Int32 }

// OnBrokerThrottle implements kgo.HookBrokerThrottle.
func (n *Throttles) OnBrokerThrottle(_ kgo.BrokerMetadata, wait time.Duration, _ bool) {
	if wait > 0 {
		n.Add(1)
	}
}

// Produce writes the values "record from" up to "record to", without the latter.
func Produce(t *testing.T, n *Node, topic string, from, to int) {
	t.Helper()
	c := n.Client(t, kgo.DefaultProduceTopic(topic))
	defer c.Close()
	ctx := testkit.Context(t, time.Minute)
	for i := from; i < to; i++ {
		c.Produce(ctx, &kgo.Record{Value: fmt.Appendf(nil, "record %d", i)}, func(_ *kgo.Record, err error) {
			if err != nil {
				t.Errorf("produce %d: %v", i, err)
			}
		})
	}
	if err := c.Flush(ctx); err != nil {
		t.Fatal(err)
	}
}

// Consume reads count records and checks that they are "record 0", "record 1", ...
func Consume(t *testing.T, n *Node, count int, opts ...kgo.Opt) {
	t.Helper()
	c := n.Client(t, append(opts, kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.FetchMaxWait(100*time.Millisecond))...)
	defer c.Close()
	ctx := testkit.Context(t, time.Minute)
	for next := 0; next < count; {
		fetches := c.PollFetches(ctx)
		if err := fetches.Err0(); err != nil {
			t.Fatalf("after %d records: %v", next, err)
		}
		for _, e := range fetches.Errors() {
			t.Fatalf("after %d records: %v", next, e.Err)
		}
		for _, r := range fetches.Records() {
			if want := fmt.Sprintf("record %d", next); string(r.Value) != want || r.Offset != int64(next) {
				t.Fatalf("offset %d: %q, want %q", r.Offset, r.Value, want)
			}
			next++
		}
	}
}

// ProduceAll writes a range of numbers, each in its own batch.
func ProduceAll(t *testing.T, client *kgo.Client, topic string, from, to int) {
	t.Helper()
	for i := from; i < to; i++ {
		if err := client.ProduceSync(testkit.Context(t, time.Minute), &kgo.Record{Topic: topic, Value: fmt.Append(nil, i)}).FirstErr(); err != nil {
			t.Fatalf("record %d: %v", i, err)
		}
	}
}

// ConsumeSet reads until it has count different values, and returns how often each one was read.
func ConsumeSet(t *testing.T, client *kgo.Client, count int) map[string]int {
	t.Helper()
	seen := map[string]int{}
	ctx := testkit.Context(t, time.Minute)
	for len(seen) < count {
		fetches := client.PollFetches(ctx)
		if ctx.Err() != nil {
			t.Fatalf("consumed %d of %d records", len(seen), count)
		}
		fetches.EachRecord(func(r *kgo.Record) { seen[string(r.Value)]++ })
	}
	return seen
}

// ProduceTo writes equal records to one partition.
func ProduceTo(t *testing.T, n *Node, topic string, partition int32, records int) {
	t.Helper()
	cl := n.Client(t, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	defer cl.Close()
	for range records {
		cl.Produce(testkit.Context(t, time.Minute), &kgo.Record{Topic: topic, Partition: partition, Value: []byte("x")}, nil)
	}
	if err := cl.Flush(testkit.Context(t, time.Minute)); err != nil {
		t.Fatal(err)
	}
}

// MustProduce writes records, and waits for their acknowledgement.
func MustProduce(t *testing.T, client *kgo.Client, records ...*kgo.Record) {
	t.Helper()
	if err := client.ProduceSync(testkit.Context(t, time.Minute), records...).FirstErr(); err != nil {
		t.Fatal(err)
	}
}

// Fill produces records of 4 KB: "record 0 …", "record 1 …" and so on.
func Fill(t *testing.T, client *kgo.Client, topic string, from, to int) {
	t.Helper()
	for i := from; i < to; i++ {
		r := &kgo.Record{Topic: topic, Value: fmt.Appendf(nil, "record %d %s", i, strings.Repeat("x", 4000)), Timestamp: time.UnixMilli(int64(1000 * i))}
		client.Produce(t.Context(), r, func(_ *kgo.Record, err error) {
			if err != nil {
				t.Errorf("produce %d: %v", i, err)
			}
		})
	}
	if err := client.Flush(testkit.Context(t, time.Minute)); err != nil {
		t.Fatal(err)
	}
}

// PollQueue returns the first records that a member gets. Another poll would accept them.
func PollQueue(t *testing.T, member *kgo.Client, want int) (records []*kgo.Record) {
	t.Helper()
	for ctx := testkit.Context(t, time.Minute); len(records) == 0 && ctx.Err() == nil; {
		records = member.PollFetches(ctx).Records()
	}
	if len(records) != want {
		t.Fatalf("%d records, want %d", len(records), want)
	}
	return records
}
