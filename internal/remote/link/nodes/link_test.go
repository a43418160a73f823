package nodes

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/http/api"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// linked is a source and a node with the link "old" to it.
type linked struct {
	t              *testing.T
	ctx            context.Context
	source, target *nodetest.Node
	there          *kgo.Client
	admin          *kadm.Client // of the source
}

func startLinkNode(t *testing.T, set ...string) *nodetest.Node {
	return nodetest.Start(t, append(set, "http.admin.tokens="+nodetest.TokenFile(t), "offsets.topic.num.partitions=1", "transaction.state.log.num.partitions=1")...)
}

// linkedPair returns a harness for two nodes. Its client uses the last listener of the source.
func linkedPair(t *testing.T, source, target *nodetest.Node) *linked {
	l := &linked{t: t, ctx: testkit.Context(t, 3*time.Minute), source: source, target: target}
	addrs, _ := source.Serves()
	l.there = nodetest.NewClient(t, kgo.SeedBrokers(addrs[len(addrs)-1]), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.MetadataMinAge(10*time.Millisecond), kgo.ProducerBatchMaxBytes(4<<20), kgo.ProducerBatchCompression(kgo.NoCompression()))
	l.admin = kadm.NewClient(l.there)
	return l
}

func newLinked(t *testing.T, target *nodetest.Node) *linked {
	return linkedPair(t, startLinkNode(t), target)
}

func (l *linked) create(fields string) {
	l.t.Helper()
	addrs, _ := l.source.Serves()
	l.target.Change(l.t, "POST /v1/links", fmt.Sprintf(`{"name":"old","source":[%q]%s}`, addrs[0], fields))
}

// write writes one batch.
func (l *linked) write(client *kgo.Client, topic string, partition int32, records int) {
	l.t.Helper()
	var all []*kgo.Record
	for i := range records {
		all = append(all, &kgo.Record{Topic: topic, Partition: partition, Key: fmt.Append(nil, i), Value: fmt.Append(nil, time.Now().UnixNano())})
	}
	if err := client.ProduceSync(l.ctx, all...).FirstErr(); err != nil {
		l.t.Fatal(err)
	}
}

func (l *linked) trim(topic string, offset int64) {
	l.t.Helper()
	offsets := kadm.Offsets{}
	offsets.AddOffset(topic, 0, offset, -1)
	if resp, err := l.admin.DeleteRecords(l.ctx, offsets); err != nil || resp.Error() != nil {
		l.t.Fatal(err, resp.Error())
	}
}

// await waits until the status of a partition meets a condition.
func (l *linked) await(topic string, partition int, what string, ok func(api.LinkedPartitionView) bool) (p api.LinkedPartitionView) {
	l.t.Helper()
	var text string
	met := false
	defer func() {
		if !met {
			l.t.Logf("status: %s", text)
		}
	}()
	testkit.Eventually(l.t, fmt.Sprintf("%s-%d: %s", topic, partition, what), func() bool {
		var s api.LinkStatusView
		_, text = l.target.Get(l.t, "/v1/links/old")
		_ = json.Unmarshal([]byte(text), &s) // an error has no topics
		for _, v := range s.Topics {
			if v.Name == topic && partition < len(v.Partitions) {
				p = v.Partitions[partition]
				met = ok(p)
			}
		}
		return met
	})
	return p
}

func (l *linked) awaitEnd(topic string, partition int, end kafka.Offset) {
	l.t.Helper()
	l.await(topic, partition, fmt.Sprint("the end ", end), func(p api.LinkedPartitionView) bool { return p.End == end && p.SourceEnd == end })
}

func (l *linked) awaitStop(topic, cause, text string) {
	l.t.Helper()
	if p := l.await(topic, 0, "a stop", func(p api.LinkedPartitionView) bool { return p.Stopped != "" }); p.Stopped != cause || !strings.Contains(p.Waits, text) {
		l.t.Fatalf("stopped as %s: %s; want %s: %s", p.Stopped, p.Waits, cause, text)
	}
}

func (l *linked) pause(paused bool) {
	l.t.Helper()
	l.target.Change(l.t, "PATCH /v1/links/old", fmt.Sprintf(`{"paused":%t}`, paused))
	testkit.Eventually(l.t, "the end of all fetches", func() bool {
		for _, p := range l.target.Linked.Local("old").Partitions {
			if paused && p.SourceEnd != kafka.NoOffset {
				return false
			}
		}
		return true
	})
}

// logOf returns the start and the bytes of a node's replica.
func logOf(t *testing.T, n *nodetest.Node, topic string, partition int32) (start kafka.Offset, all []byte) {
	t.Helper()
	p, err := n.Replicas.Partition(n.Image().Topic(topic).TopicPartition(partition))
	if err != nil {
		t.Fatal(err)
	}
	log, err := p.Log()
	start = p.LocalStart()
	for next := start; err == nil && next < p.LogEnd(); {
		all, next, err = log.ReadCopy(all, next, 1<<20, p.LogEnd(), true)
	}
	if err != nil && !errors.Is(err, kafka.ErrOffsetOutOfRange) { // the start may move
		t.Fatal(err)
	}
	return start, all
}

func (l *linked) awaitEqual(n *nodetest.Node, topic string, partition int32) {
	l.t.Helper()
	start, want := logOf(l.t, l.source, topic, partition)
	testkit.Eventually(l.t, "equal logs", func() bool {
		at, got := logOf(l.t, n, topic, partition)
		return at == start && bytes.Equal(got, want)
	})
}

func (l *linked) move(topic string, states ...metadata.LinkState) {
	l.t.Helper()
	id := l.target.Image().Topic(topic).ID
	for _, to := range states {
		change := metadata.ChangeLinkedTopic{ID: id, From: l.target.Image().LinkedTopic(id).State, To: to}
		if err := l.target.Linked.Change(l.ctx, metadata.ChangeLink{Link: "old", Topics: []metadata.ChangeLinkedTopic{change}}, false); err != nil {
			l.t.Fatal(err)
		}
	}
}

func (l *linked) open(topic string) (err error) {
	l.t.Helper()
	l.move(topic, metadata.LinkDraining, metadata.LinkSealed)
	testkit.Eventually(l.t, "the leaders of the sealed topic", func() bool {
		status, failed := l.target.Linked.Status(l.ctx, "old")
		if failed != nil {
			l.t.Fatal(failed)
		}
		err = l.target.Linked.Open(l.ctx, status, []string{topic})
		return !errors.Is(err, kafka.ErrInvalidUpdateVersion)
	})
	return err
}

// produceAs sends the first batch of a producer, and returns its offset.
func produceAs(t *testing.T, n *nodetest.Node, topic string, id kafka.ProducerID) (offset int64, err error) {
	t.Helper()
	b := record.NewBuilder()
	b.ProducerID, b.ProducerEpoch, b.BaseSequence = id, 0, 0
	b.Add(time.Now().UnixMilli(), nil, []byte("value"))
	req := nodetest.ProduceOnce(topic, n.Image().Topic(topic).ID, "")
	req.Topics[0].Partitions[0].Records = b.Build()
	client := n.Client(t)
	defer client.Close()
	testkit.Eventually(t, "a leader", func() bool {
		resp, failed := client.SeedBrokers()[0].Request(t.Context(), req)
		if failed != nil {
			t.Fatal(failed)
		}
		p := resp.(*kmsg.ProduceResponse).Topics[0].Partitions[0]
		offset, err = p.BaseOffset, kerr.ErrorForCode(p.ErrorCode)
		return !kerr.IsRetriable(err)
	})
	return offset, err
}

func TestLinkCopiesTopics(t *testing.T) {
	nodetest.RunWithBothProducers(t, func(t *testing.T) {
		l := newLinked(t, startLinkNode(t))
		if _, err := l.admin.CreateTopic(l.ctx, 1, 1, map[string]*string{"retention.ms": new("123456789")}, "orders"); err != nil {
			t.Fatal(err)
		}
		nodetest.CreateTopic(t, l.admin, "_service", 1)
		l.write(l.there, "orders", 0, 10)
		l.trim("orders", 4) // inside a batch
		txn := l.source.Client(t, kgo.TransactionalID("t"), kgo.ProducerBatchCompression(kgo.ZstdCompression()))
		defer txn.Close()
		for _, end := range []kgo.TransactionEndTry{kgo.TryAbort, kgo.TryCommit} {
			_ = txn.BeginTransaction() // the write reports a failure
			l.write(txn, "orders", 0, 3)
			if err := txn.EndTransaction(l.ctx, end); err != nil {
				t.Fatal(err)
			}
		}
		l.create("")
		l.awaitEnd("orders", 0, 18)
		l.awaitEqual(l.target, "orders", 0)
		if img := l.target.Image(); img.Topic("orders").Config["retention.ms"] != "123456789" || img.Topic("_service") != nil {
			t.Errorf("configuration %v, _service %v", img.Topic("orders").Config, img.Topic("_service"))
		}

		if _, err := l.admin.UpdatePartitions(l.ctx, 2, "orders"); err != nil {
			t.Fatal(err)
		}
		nodetest.CreateTopic(t, l.admin, "later", 1)
		l.write(l.there, "later", 0, 2)
		l.awaitEnd("later", 0, 2)
		l.awaitEnd("orders", 1, 0)
		l.trim("orders", 18) // an idle partition
		l.awaitEqual(l.target, "orders", 0)

		img := l.target.Image()
		again, err := metadata.DecodeSnapshot(img.EncodeSnapshot())
		if id := img.Topic("orders").TopicPartition(0); err != nil || !bytes.Equal(again.EncodeSnapshot(), img.EncodeSnapshot()) || again.LinkedPartition(id).Start != 4 {
			t.Errorf("the snapshot has lost the link: %v", err)
		}
	})
}

func TestLinkedTopicsRefuseChanges(t *testing.T) {
	nodetest.RunWithBothProducers(t, func(t *testing.T) {
		l := newLinked(t, startLinkNode(t))
		nodetest.CreateTopic(t, l.admin, "orders", 1)
		nodetest.CreateTopic(t, l.admin, "own", 1)
		here := kadm.NewClient(l.target.Client(t))
		nodetest.Produce(t, l.target, "own", 0, 1)
		addrs, _ := l.source.Serves()
		self, _ := l.target.Serves()
		for body, want := range map[string]string{
			fmt.Sprintf(`{"name":"old","source":[%q]}`, addrs[0]):                                                                                         "another topic of that name",
			fmt.Sprintf(`{"name":"old","source":[%q]}`, self[0]):                                                                                          "is this cluster",
			fmt.Sprintf(`{"name":"../x","source":[%q]}`, addrs[0]):                                                                                        "not a name of a link",
			fmt.Sprintf(`{"name":"old","source":[%q],"login":{"on_nodes":true}}`, addrs[0]):                                                               "lacks the login",
			fmt.Sprintf(`{"name":"old","source":[%q],"login":{"properties":{"security.protocol":"SSL","ssl.keystore.location":"/data/node"}}}`, addrs[0]): "needs a file",
		} {
			if status, text := l.target.Request(t, "POST /v1/links", body); status != 400 || !strings.Contains(text, want) {
				t.Errorf("%s: %d %s, want %s", body, status, text, want)
			}
		}
		l.create(`,"exclude":["own"]`)
		l.awaitEnd("orders", 0, 0)
		_, produced := produceAs(t, l.target, "orders", 1)
		_, deleted := here.DeleteTopic(l.ctx, "orders")
		added, _ := here.UpdatePartitions(l.ctx, 2, "orders")
		txn := l.target.Client(t, kgo.TransactionalID("t"))
		defer txn.Close()
		_ = txn.BeginTransaction() // the write reports a failure
		for what, err := range map[string]error{"produce": produced, "delete": deleted, "partitions": added["orders"].Err,
			"transaction": txn.ProduceSync(l.ctx, &kgo.Record{Topic: "orders"}).FirstErr()} {
			if !errors.Is(err, kerr.PolicyViolation) {
				t.Errorf("%s: %v", what, err)
			}
		}
		if status, text := l.target.Request(t, "DELETE /v1/links/old", ""); status != 400 || !strings.Contains(text, "orders of link old") {
			t.Errorf("delete the link: %d %s", status, text)
		}
		l.target.Change(t, "DELETE /v1/links/old", `{"topics":true}`)
		if img := l.target.Image(); img.Topic("orders") != nil || img.Topic("own") == nil || img.LinkCount() != 0 {
			t.Error("the deletion has left the link or its topic, or taken another topic")
		}
	})
}

// A producer of this cluster is not the source's producer of the same ID.
func TestLinkOpensTopics(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		for _, own := range []bool{false, true} {
			l := newLinked(t, startLinkNode(t))
			want := int64(0) // without producers of its own, the cluster recognizes the source's batch
			if own {
				nodetest.Produce(t, l.target, "own", 0, 1)
				want = 1
			}
			nodetest.CreateTopic(t, l.admin, "orders", 1)
			if _, err := produceAs(t, l.source, "orders", 0); err != nil {
				t.Fatal(err)
			}
			l.create("")
			l.awaitEnd("orders", 0, 1)
			if err := l.open("orders"); err != nil {
				t.Fatal(err)
			}
			for range 2 {
				if offset, err := produceAs(t, l.target, "orders", 0); offset != want || err != nil {
					t.Errorf("own producers %t: offset %d, %v; want %d", own, offset, err, want)
				}
			}
			l.move("orders", metadata.LinkReturning)
			testkit.Eventually(t, "the refusal", func() bool {
				_, err := produceAs(t, l.target, "orders", 0)
				return errors.Is(err, kerr.PolicyViolation)
			})
			if _, err := kadm.NewClient(l.target.Client(t)).DeleteTopic(l.ctx, "orders"); err != nil || l.target.Image().Link("old").Selects("orders") {
				t.Errorf("the link would copy the deleted topic again: %v", err)
			}
		}
	})
}

func TestLinkStopsAtLossesOfTheSource(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		l := newLinked(t, startLinkNode(t))
		nodetest.CreateTopic(t, l.admin, "orders", 1)
		l.write(l.there, "orders", 0, 5)
		l.create("")
		l.awaitEnd("orders", 0, 5)

		l.pause(true)
		l.write(l.there, "orders", 0, 5)
		l.write(l.there, "orders", 0, 5)
		l.trim("orders", 10)
		l.pause(false)
		l.awaitStop("orders", "lost", "offsets 5 to 9")
		l.target.Change(t, "POST /v1/links/old/resume", `{"topic":"orders"}`)
		l.awaitStop("orders", "lost", "offsets 5 to 9")
		l.target.Change(t, "POST /v1/links/old/resume", `{"topic":"orders","action":"skip"}`)
		l.awaitEnd("orders", 0, 15)
		l.awaitEqual(l.target, "orders", 0)
		l.await("orders", 0, "the count of skipped offsets", func(p api.LinkedPartitionView) bool { return p.Skipped == 5 })

		if _, err := l.admin.DeleteTopic(l.ctx, "orders"); err != nil {
			t.Fatal(err)
		}
		nodetest.CreateTopic(t, l.admin, "orders", 1)
		l.write(l.source.Client(t), "orders", 0, 20)
		l.awaitStop("orders", "recreated", "--recopy")
		l.target.Change(t, "POST /v1/links/old/resume", `{"topic":"orders","action":"recopy"}`)
		l.awaitEnd("orders", 0, 20)
		l.awaitEqual(l.target, "orders", 0)
	})
}

// The source loses its newest records, as after an unclean election, and gets other ones.
func TestLinkDiscardsWhatTheSourceHasLost(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		l := newLinked(t, startLinkNode(t))
		disk, cfg := vfstest.NewMem(0), nodetest.Load(t, "/data", "kafka="+nodetest.FreeAddresses(t, 1)[0])
		l.source = nodetest.StartNode(t, cfg, disk)
		nodetest.Produce(t, l.source, "orders", 0, 5)
		l.create("")
		l.awaitEnd("orders", 0, 5)
		nodetest.Produce(t, l.source, "orders", 5, 9)
		l.awaitEnd("orders", 0, 9)
		l.pause(true)
		id := l.source.Image().Topic("orders").TopicPartition(0)
		p := l.source.Store.Partition(id)
		if err := p.Truncate(l.ctx, 5); err != nil {
			t.Fatal(err)
		}
		l.source.Stop(t)
		l.source = nodetest.StartNode(t, cfg, disk)
		nodetest.Produce(t, l.source, "orders", 100, 110)
		l.pause(false)
		l.awaitStop("orders", "truncated", "offsets 5 to 8")
		l.target.Change(t, "POST /v1/links/old/resume", `{"topic":"orders","action":"discard"}`)
		l.awaitEnd("orders", 0, 15)
		l.awaitEqual(l.target, "orders", 0)
	})
}

// All nodes get the login, and a new leader continues the copy.
func TestLinkInACluster(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		const password = "top secret"
		c := nodetest.NewCluster(t, 3, "http.admin.tokens="+nodetest.TokenFile(t))
		c.AwaitReady()
		l := &linked{t: t, ctx: testkit.Context(t, 2*time.Minute), target: c.Nodes[0]}
		module := `org.apache.kafka.common.security.plain.PlainLoginModule required `
		cfg, err := config.Load(config.Sources{
			Set:     []string{"data=/data", "http=none", "kafka=sasl://127.0.0.1:0,127.0.0.1:0", "sasl.enabled.mechanisms=PLAIN"},
			Environ: []string{"CHRONIK_SASL_JAAS_CONFIG=" + module + `user_link="` + password + `";`},
		})
		if err != nil {
			t.Fatal(err)
		}
		l.source = nodetest.StartNode(t, cfg, vfstest.NewMem(0))
		addrs, _ := l.source.Serves()
		there := nodetest.NewClient(t, kgo.SeedBrokers(addrs[1]), kgo.RecordPartitioner(kgo.ManualPartitioner()))
		defer there.Close()
		nodetest.CreateTopic(t, kadm.NewClient(there), "orders", 3)
		body, _ := json.Marshal(api.NewLink{Name: "old", Source: []string{strings.TrimPrefix(addrs[0], "sasl://")}, Login: &api.LinkLogin{Properties: map[string]string{
			"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN", "sasl.jaas.config": module + `username="link" password="` + password + `";`}}})
		l.target.Change(t, "POST /v1/links", string(body))
		for round := range 2 {
			for partition := range 3 {
				l.write(there, "orders", int32(partition), 5)
				l.awaitEnd("orders", partition, kafka.Offset(5+5*round))
				l.awaitEqual(c.Nodes[1], "orders", int32(partition))
				l.awaitEqual(c.Nodes[2], "orders", int32(partition))
			}
			if round == 0 {
				c.Stop(0)
				l.target = c.Nodes[1]
			}
		}
		_, status := l.target.Get(t, "/v1/links/old")
		if all := status + l.target.Log.String() + string(l.target.Image().EncodeSnapshot()); strings.Contains(all, password) {
			t.Error("the password is in the status, the log or the metadata")
		}
		if err := l.open("orders"); err != nil {
			t.Fatal(err)
		}
		l.target.Change(t, "DELETE /v1/links/old", "")
		testkit.Eventually(t, "the removal of the login", func() bool {
			names, err := c.Disks[2].ReadDir("/data/links")
			return err == nil && len(names) == 0
		})
	})
}
