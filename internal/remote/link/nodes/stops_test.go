package nodes

import (
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/http/api"
	"chronik/internal/storage/log"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

const recopyOrders = `{"topic":"orders","action":"recopy"}`

func (l *linked) wantRefusal(request, body, want string, headers ...string) {
	l.t.Helper()
	if status, text := l.target.Request(l.t, request, body, headers...); status < 400 || !strings.Contains(text, want) {
		l.t.Errorf("%s %s: %d %s, want a refusal with %q", request, body, status, text, want)
	}
}

// awaitSourceEnd waits for the markers of transactions, which follow the response.
func (l *linked) awaitSourceEnd(topic string, end int64) {
	l.t.Helper()
	testkit.Eventually(l.t, "the end of the source", func() bool {
		ends, _ := l.admin.ListEndOffsets(l.ctx, topic) // an error has no offsets
		return ends[topic][0].Offset == end
	})
}

// One transaction ends among the deleted records, and another one goes on after them.
func TestLinkSkipsWhatKafkaStreamsHasDeleted(t *testing.T) {
	nodetest.RunWithBothProducers(t, func(t *testing.T) {
		const topic = "app-words-repartition"
		l := linkedTo(t)
		nodetest.CreateTopic(t, l.admin, topic, 1)
		ended := l.transact(l.source, "ended", 2, topic)
		long := l.source.Client(t, kgo.TransactionalID("long"), kgo.TransactionTimeout(10*time.Minute))
		_ = long.BeginTransaction() // the write reports a failure
		l.write(long, topic, 0, 1)
		l.create("")
		l.awaitEnd(topic, 0, 3)
		l.pause(true)
		ended(kgo.TryCommit)
		l.awaitSourceEnd(topic, 4)
		l.write(l.there, topic, 0, 3)
		l.write(long, topic, 0, 2)
		if err := long.EndTransaction(l.ctx, kgo.TryCommit); err != nil {
			t.Fatal(err)
		}
		l.trim(topic, 7)
		l.pause(false)
		l.await(topic, 0, "the end, and the count of skipped offsets", func(p api.LinkedPartitionView) bool { return p.End == 10 && p.Skipped == 4 })
		l.awaitEqual(l.target, topic, 0)
		if got := l.committed(l.target, topic, 2); got[0].Offset != 7 || got[1].Offset != 8 {
			t.Errorf("the committed records begin at offset %d", got[0].Offset)
		}
		l.done("cutover", fmt.Sprintf(`{"topics":[%q]}`, topic))
	})
}

func TestLinkDoesNotGuessWhichTransactionHasEnded(t *testing.T) {
	nodetest.RunWithBothProducers(t, func(t *testing.T) {
		const topic = "app-words-repartition"
		l := linkedTo(t)
		nodetest.CreateTopic(t, l.admin, topic, 1)
		first, _ := l.transact(l.source, "first", 1, topic), l.transact(l.source, "second", 1, topic)
		l.create("")
		l.awaitEnd(topic, 0, 2)
		l.pause(true)
		first(kgo.TryCommit)
		l.awaitSourceEnd(topic, 3)
		l.trim(topic, 3)
		l.pause(false)
		l.awaitStop(topic, "lost", "some of 2 open transactions")
	})
}

// The source's retention may pass the start of a new copy. An empty copy that was complete once
// stops like any other.
func TestLinkBeginsWhereTheSourceDoesAtTheFirstFetch(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		f := newFaked(t, startLinkNode(t))
		f.write(f.there, "orders", 0, 5)
		var held atomic.Bool
		held.Store(true)
		answer(f, kmsg.Fetch, func(req *kmsg.FetchRequest) kmsg.Response {
			if !held.Load() || req.MaxWaitMillis != 500 || req.SessionEpoch < 0 { // or not the fetcher's
				return nil
			}
			return &kmsg.FetchResponse{Version: req.Version, ErrorCode: kerr.FetchSessionIDNotFound.Code}
		})
		f.create(api.NewLink{})
		f.await("orders", 0, "the topic", func(api.LinkedPartitionView) bool { return true })
		f.trim("orders", 5)
		held.Store(false)
		f.await("orders", 0, "the new start", func(p api.LinkedPartitionView) bool { return p.End == 5 && p.SourceEnd == 5 && p.Skipped == 5 })
		f.pause(true)
		f.write(f.there, "orders", 0, 5)
		f.trim("orders", 10)
		f.pause(false)
		f.awaitStop("orders", "lost", "offsets 5 to 9")
	})
}

// The source may have removed an ABORT marker, after which the producer's next COMMIT would apply
// to the aborted records here.
func TestLinkAcceptsNoCompactionWithAnOpenTransaction(t *testing.T) {
	nodetest.RunWithBothProducers(t, func(t *testing.T) {
		for _, open := range []bool{false, true} {
			f := newFaked(t, startLinkNode(t))
			f.create(api.NewLink{TopicConfig: map[string]string{"cleanup.policy": "compact", "delete.retention.ms": "0"}})
			writer := f.there
			if open {
				writer = f.client(kgo.TransactionalID("t"), kgo.TransactionTimeout(10*time.Minute))
				_ = writer.BeginTransaction() // the write reports a failure
			}
			f.write(writer, "orders", 0, 2)
			f.awaitEnd("orders", 0, 2)
			f.pause(true)
			b := record.NewBuilder()
			b.BaseOffset = 5
			b.Add(1, []byte("key"), []byte("value"))
			f.serveOnly(6, b.Build())
			f.pause(false)
			const skip = `{"topic":"orders","action":"skip"}`
			if open {
				f.awaitStop("orders", "compacted", "the end of a transaction may be missing")
				f.wantRefusal("POST /v1/links/old/resume", skip, "--recopy")
			} else {
				f.awaitStop("orders", "compacted", "--skip")
				f.target.Change(t, "POST /v1/links/old/resume", skip)
				f.awaitEnd("orders", 0, 6)
			}
		}
	})
}

// serveOnly makes fetches see a log that has lost all batches but the given one.
func (f *faked) serveOnly(end int64, batch []byte) {
	answer(f, kmsg.Fetch, func(req *kmsg.FetchRequest) kmsg.Response {
		if len(req.Topics) == 0 { // of an earlier session
			return &kmsg.FetchResponse{Version: req.Version, ErrorCode: kerr.FetchSessionIDNotFound.Code}
		}
		p := kmsg.FetchResponseTopicPartition{HighWatermark: end, LastStableOffset: end, PreferredReadReplica: -1}
		if req.Topics[0].Partitions[0].FetchOffset < end {
			p.RecordBatches = batch
		}
		return &kmsg.FetchResponse{Version: req.Version, Topics: []kmsg.FetchResponseTopic{
			{TopicID: req.Topics[0].TopicID, Partitions: []kmsg.FetchResponseTopicPartition{p}}}}
	})
}

func TestCutoverPassesAGapAtTheEndOfTheSource(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		f := newFaked(t, startLinkNode(t), kfake.NumBrokers(1))
		f.create(api.NewLink{TopicConfig: map[string]string{"cleanup.policy": "compact"}})
		f.write(f.there, "orders", 0, 5)
		f.awaitEnd("orders", 0, 5)
		f.pause(true)
		f.serveOnly(8, nil)
		f.pause(false)
		f.await("orders", 0, "the lag", func(p api.LinkedPartitionView) bool { return p.End == 5 && p.SourceEnd == 8 })
		f.move("orders", metadata.LinkDraining)
		f.awaitEnd("orders", 0, 8)
		if err := f.open("orders"); err != nil {
			t.Fatal(err)
		}
		r, err := f.target.Client(t).ProduceSync(f.ctx, &kgo.Record{Topic: "orders", Key: []byte("key")}).First()
		if err != nil || r.Offset != 8 {
			t.Errorf("the first own record has offset %d: %v", r.Offset, err)
		}
	})
}

// A slow replica holds the source's high watermark below a record, whose producer is acknowledged
// later.
func TestCutoverWaitsForTheReplicasOfTheSource(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		f := newFaked(t, startLinkNode(t))
		f.write(f.there, "orders", 0, 5)
		f.create(api.NewLink{})
		f.awaitEnd("orders", 0, 5)
		var logEnd atomic.Pointer[kmsg.ListOffsetsResponseTopicPartition]
		answer(f, kmsg.ListOffsets, func(req *kmsg.ListOffsetsRequest) kmsg.Response {
			if req.ReplicaID == -1 {
				return nil
			}
			return &kmsg.ListOffsetsResponse{Version: req.Version, Topics: []kmsg.ListOffsetsResponseTopic{
				{Topic: "orders", Partitions: []kmsg.ListOffsetsResponseTopicPartition{*logEnd.Load()}}}}
		})
		const body = `{"topics":["orders"],"fence":"none"}`
		logEnd.Store(&kmsg.ListOffsetsResponseTopicPartition{Offset: 6})
		f.until("from offset 5 on that the source's replicas have not committed", "cutover", body)
		logEnd.Store(&kmsg.ListOffsetsResponseTopicPartition{ErrorCode: kerr.InvalidRequest.Code}) // a source need not tell
		f.done("cutover", body)
	})
}

// A restore can have a record of this cluster's own leader in a topic that follows.
func TestLinkDoesNotAdviseToDeleteOwnRecords(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		l := linkedTo(t)
		nodetest.CreateTopic(t, l.admin, "orders", 1)
		l.write(l.there, "orders", 0, 5)
		l.create("")
		l.awaitEnd("orders", 0, 5)
		l.move("orders", metadata.LinkDraining, metadata.LinkSealed)
		testkit.Eventually(t, "an own record", func() bool {
			topic := l.target.Image().Topic("orders")
			b, epoch := record.NewBuilder(), topic.Partitions.At(0).LeaderEpoch
			b.BaseOffset = 5
			b.Add(time.Now().UnixMilli(), nil, []byte("own"))
			batch := record.Batch(b.Build())
			batch.SetLeaderEpoch(epoch)
			p, err := l.target.Replicas.Partition(topic.TopicPartition(0))
			return err == nil && p.Feed(epoch).Append(log.CompactedRange{From: 5, Next: 6, Batches: batch}) == nil
		})
		l.move("orders", metadata.LinkFollowing)
		l.awaitStop("orders", "differs", "keep them with `chronik link cutover orders --force`")
		l.wantRefusal("POST /v1/links/old/resume", `{"topic":"orders","action":"discard"}`, "--force")
		for _, query := range []string{"?dry_run=true", ""} {
			l.wantRefusal("POST /v1/links/old/resume"+query, recopyOrders, "written in this cluster")
		}
		wantWarning := func() {
			status, text := l.target.Request(t, "DELETE /v1/links/old?dry_run=true", `{"topics":true}`)
			if status != 200 || !strings.Contains(text, "written in this cluster") {
				t.Errorf("the deletion of the link has status %d: %s", status, text)
			}
		}
		wantWarning()
		l.source.Stop(t)
		wantWarning()
		l.wantRefusal("POST /v1/links/old/resume", recopyOrders, "is not deleted")
		l.done("cutover", `{"topics":["orders"],"force":true}`)
		l.await("orders", 0, "the end of the stop", func(p api.LinkedPartitionView) bool { return p.Stopped == "" })
		if got := l.committed(l.target, "orders", 6); string(got[5].Value) != "own" {
			t.Errorf("the last record is %q", got[5].Value)
		}
	})
}

func TestLinkKeepsRecordsForItsOwnRetention(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		l := linkedTo(t)
		nodetest.CreateTopic(t, l.admin, "orders", 1)
		l.create(`,"topic_config":{"retention.ms":"-1"}`)
		for end := kafka.Offset(5); end <= 20; end += 5 {
			l.write(l.there, "orders", 0, 5)
			l.awaitEnd("orders", 0, end)
			l.trim("orders", int64(end))
			testkit.Eventually(t, "the source's start", func() bool { return l.target.Linked.Local("old").Partitions[0].SourceStart == end })
			if end == 10 { // the source lacks the batch to compare with
				l.pause(true)
				l.pause(false)
			}
		}
		l.done("cutover", orders)
		if start, _ := logOf(t, l.target, "orders", 0); start != 0 {
			t.Errorf("the copy begins at offset %d", start)
		}
	})
}

func TestRecopyNamesTheOffsetsThatItLoses(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		l := linkedTo(t)
		nodetest.CreateTopic(t, l.admin, "orders", 1)
		l.write(l.there, "orders", 0, 5)
		l.commitOffset(l.admin, "stays", "orders", 2)
		l.create("")
		here := kadm.NewClient(l.target.Client(t))
		l.awaitOffset(here, "stays", "orders", 2)
		l.commitOffset(here, "moved", "orders", 4)
		for _, flag := range []string{"?dry_run=true", ""} {
			got := l.target.Change(t, "POST /v1/links/old/resume"+flag, recopyOrders).Link.Warnings
			if len(got) != 1 || !strings.Contains(got[0], `"moved" loses the offsets that it has committed here: orders/0 at 4;`) {
				t.Errorf("warnings%s: %q", flag, got)
			}
		}
	})
}

func TestDeletionsDoNotForgetTheFence(t *testing.T) {
	nodetest.RunWithBothProducers(t, func(t *testing.T) {
		l := linkedTo(t, openSource...)
		nodetest.CreateTopic(t, l.admin, "orders", 1)
		l.transact(l.source, "t", 1, "orders")
		l.create("")
		l.awaitEnd("orders", 0, 1)
		l.until("open transaction", "cutover", orders)
		l.wantRefusal("POST /v1/links/old/resume", recopyOrders, "--cancel")
		l.move("orders", metadata.LinkFollowing) // a cancellation that has not reached the source
		l.wantRefusal("POST /v1/links/old/resume", recopyOrders, "--cancel")
		got := l.target.Change(t, "DELETE /v1/links/old", `{"topics":true}`).Link.Warnings
		if len(got) != 1 || !strings.Contains(got[0], "topic orders, ALLOW ALL and DENY WRITE for User:*") {
			t.Errorf("warnings: %q", got)
		}
	})
}

func TestLinkDeletesTopicsOnlyAsAClientCould(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		const bob = "a-token-of-32-characters-for-bob"
		file := nodetest.TokenFile(t)
		if err := os.WriteFile(file, []byte("alice "+nodetest.AliceToken+"\nbob "+bob+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		target := nodetest.Start(t, "http.admin.tokens="+file, "acl=true", "super.users=User:alice", "delete.topic.enable=false")
		l := newLinked(t, target)
		nodetest.CreateTopic(t, l.admin, "orders", 1)
		l.create("")
		testkit.Eventually(t, "the topic", func() bool { return target.Image().Topic("orders") != nil })
		l.changeRules(target, []acl.Rule{linkRule(acl.Allow, "bob", acl.Alter, acl.Cluster, acl.ClusterName)}, nil)
		for request, body := range map[string]string{"POST /v1/links/old/resume": recopyOrders, "DELETE /v1/links/old": `{"topics":true}`} {
			l.wantRefusal(request, body, "delete.topic.enable is false")
			l.wantRefusal(request, body, "TOPIC_AUTHORIZATION_FAILED", "Authorization", "Bearer "+bob)
		}
	})
}
