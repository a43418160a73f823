package nodes

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/node/admin"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// lossRig is a cluster with a topic "orders", in which each batch can be damaged on its own.
type lossRig struct {
	*nodetest.Cluster
	t     *testing.T
	topic string // the internal topic, of which the test damages partition 0
	dir   string // of that partition; set by stop
}

func newLossRig(t *testing.T, nodes int, topic string, set ...string) *lossRig {
	set = append([]string{
		nodetest.WithRegistry, "log.index.interval.bytes=1", "group.initial.rebalance.delay.ms=0",
		"offsets.topic.num.partitions=1", "transaction.state.log.num.partitions=1",
	}, set...)
	r := &lossRig{Cluster: nodetest.NewCluster(t, nodes, set...), t: t, topic: topic}
	if _, err := r.adm().CreateTopic(t.Context(), 1, -1, nil, "orders"); err != nil {
		t.Fatal(err)
	}
	return r
}

func (r *lossRig) adm() *kadm.Client { return kadm.NewClient(r.Client()) }

func (r *lossRig) stop() {
	time.Sleep(time.Second) // for the last markers
	r.AwaitFullISR(r.topic)
	r.dir = "/data/partitions/" + r.Nodes[0].Image().Topic(r.topic).TopicPartition(0).String()
	for i := range r.Nodes {
		r.Stop(i)
	}
}

// segments returns the segment files of a stopped node.
func (r *lossRig) segments(node int) (names []string, files vfstest.Files) {
	files, err := vfstest.ReadFiles(r.Disks[node], r.dir)
	if err != nil {
		r.t.Fatal(err)
	}
	return slices.DeleteFunc(files.Names(), func(name string) bool { return !strings.HasSuffix(name, ".log") }), files
}

// flip changes a bit in each batch for which hit is true.
func (r *lossRig) flip(node int, hit func(record.Batch) bool) {
	r.t.Helper()
	names, files := r.segments(node)
	flipped := 0
	for _, name := range names {
		end := int64(0)
		for b, err := range record.Batches(files[name]) {
			if end += int64(len(b)); err != nil || !hit(b) {
				continue
			}
			if flipped++; r.Disks[node].Corrupt(name, end-1, 1) != nil {
				r.t.Fatalf("cannot change %s", name)
			}
		}
	}
	if flipped == 0 {
		r.t.Fatal("no batch is to be damaged")
	}
}

func (r *lossRig) deleteSegments(node int) {
	names, _ := r.segments(node)
	for _, name := range names {
		if err := r.Disks[node].Remove(name); err != nil {
			r.t.Fatal(err)
		}
	}
}

func holding(text string) func(record.Batch) bool {
	return func(b record.Batch) bool { return bytes.Contains(b, []byte(text)) }
}

func (r *lossRig) empty(dryRun bool, ends admin.Ends) error {
	client := r.Client()
	defer client.Close()
	a, ctx := admin.Over(client).Dry(dryRun), testkit.Context(r.t, time.Minute)
	losses, err := a.Losses(ctx, r.topic, ends)
	if losses != nil {
		return a.AcceptLosses(ctx, r.topic, losses)
	}
	if err == nil {
		_, err = a.EmptyTopic(ctx, r.topic, ends)
	}
	return err
}

func (r *lossRig) preview() admin.Losses {
	r.t.Helper()
	r.awaitAdvice()
	losses, err := admin.Over(r.Client()).Losses(testkit.Context(r.t, time.Minute), r.topic, nil)
	if err != nil || len(losses) != 1 {
		r.t.Fatal(losses, err)
	}
	return losses
}

// abortHanging aborts the open transactions as 'chronik txn abort --start-offset' does.
func (r *lossRig) abortHanging() {
	r.t.Helper()
	adm, ctx := r.adm(), testkit.Context(r.t, time.Minute)
	r.commit("loaded", 0, "") // waits for the group coordinator, which writes its own markers
	all, err := adm.DescribeProducers(ctx, kadm.TopicsSet{"orders": {0: {}}, kafka.OffsetsTopic: {0: {}}})
	if err != nil {
		r.t.Fatal(err)
	}
	for _, p := range all.SortedProducers() {
		if p.CurrentTxnStartOffset < 0 {
			continue
		}
		written, err := adm.WriteTxnMarkers(ctx, kadm.TxnMarkers{
			ProducerID: p.ProducerID, ProducerEpoch: p.ProducerEpoch, CoordinatorEpoch: max(0, p.CoordinatorEpoch),
			Topics: kadm.TopicsSet{p.Topic: {0: {}}},
		})
		if err = errors.Join(err, written[p.ProducerID].Topics[p.Topic].Partitions[0].Err); err != nil {
			r.t.Fatal(err)
		}
	}
}

// awaitAdvice waits until health names the command.
func (r *lossRig) awaitAdvice() {
	r.t.Helper()
	testkit.Eventually(r.t, "health names the step", func() bool {
		_, health := r.Nodes[0].Get(r.t, "/v1/health")
		return strings.Contains(health, "chronik topic empty "+r.topic+"/0 --dry-run")
	})
}

func (r *lossRig) accept() {
	r.t.Helper()
	r.awaitAdvice()
	if err := r.empty(false, admin.Ends{0: admin.Latest}); err != nil {
		r.t.Fatal(err)
	}
}

// crash cuts the power of a single node, and starts it again.
func (r *lossRig) crash(seed uint64) {
	r.Disks[0] = r.Disks[0].PowerLoss(rand.New(rand.NewPCG(seed, 1)))
	_ = r.Nodes[0].Close(r.t.Context()) // its disk is gone
	r.StartAll()
}

// acceptThroughCrashes accepts the loss on a stopped single node, with a power cut at every fourth
// write in turn, and at last after the success. It calls check each time.
func (r *lossRig) acceptThroughCrashes(check func()) {
	r.t.Helper()
	damaged := r.Disks[0]
	for writes, done := int64(1), false; !done; writes += 4 {
		r.Disks[0] = damaged.Clone()
		r.StartAll()
		r.awaitAdvice()
		r.Disks[0].KillAfter(writes, rand.New(rand.NewPCG(uint64(writes), 2)))
		done = r.empty(false, nil) == nil
		r.crash(uint64(writes))
		time.Sleep(time.Second)
		if len(r.Nodes[0].Partition(r.t, r.topic).Audit().Damaged) > 0 {
			if done {
				r.t.Fatal("the damage is back after a power cut")
			}
			r.accept()
		}
		check()
		r.Nodes[0].AwaitProblems(r.t)
		if !done {
			r.Stop(0)
		}
	}
}

// commit commits an offset of orders/0, with a metadata text by which its batch can be found.
func (r *lossRig) commit(group string, offset int64, text string) {
	r.t.Helper()
	offsets := kadm.Offsets{"orders": {0: {Topic: "orders", At: offset, LeaderEpoch: -1, Metadata: text}}}
	if err := r.adm().CommitAllOffsets(testkit.Context(r.t, time.Minute), group, offsets); err != nil {
		r.t.Fatal(err)
	}
}

// wantOffsets compares the groups' stable offsets of orders/0; -1 stands for none.
func (r *lossRig) wantOffsets(want map[string]int64) {
	r.t.Helper()
	client := r.Client()
	defer client.Close()
	for group, offset := range want {
		got, err := kadm.NewClient(client).FetchOffsetsForTopics(kadm.RequireStable(testkit.Context(r.t, time.Minute)),
			group, "orders")
		if o, _ := got.Lookup("orders", 0); err != nil || o.Err != nil || o.At != offset {
			r.t.Fatalf("group %s has the offset %d, want %d: %v, %v", group, o.At, offset, o.Err, err)
		}
	}
}

// compact waits until the node has compacted all that partition 0 has now.
func (r *lossRig) compact() {
	r.t.Helper()
	end := r.Nodes[0].Partition(r.t, r.topic).HighWatermark()
	lag := []kadm.AlterConfig{{Name: "max.compaction.lag.ms", Value: new("1000")}}
	if _, err := r.adm().AlterTopicConfigs(r.t.Context(), lag, r.topic); err != nil {
		r.t.Fatal(err)
	}
	time.Sleep(3 * time.Minute)
	l, err := r.Nodes[0].Store.Partition(r.Nodes[0].Partition(r.t, r.topic).ID()).Log()
	if err != nil || l.FirstDirty() < end {
		r.t.Fatalf("compacted up to offset %d of %d: %v", l.FirstDirty(), end, err)
	}
}

func (r *lossRig) producer(id string) *kgo.Client {
	return r.Client(nodetest.Producers(r.t).Producer(id, kgo.DefaultProduceTopic("orders"),
		kgo.TransactionTimeout(10*time.Minute))...)
}

func (r *lossRig) leader() kafka.BrokerID {
	running := slices.IndexFunc(r.Nodes, func(n *nodetest.Node) bool { return n != nil })
	return r.Nodes[running].Image().Topic(r.topic).Partitions.At(0).Leader
}
