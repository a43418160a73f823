package nodes

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/kafka"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/nodetest"
)

// processing is a cluster of three nodes, in which each node can be kept from writing some objects.
// Its groups have their coordinators on all nodes.
type processing struct {
	*copying // the first node
	cluster  *nodetest.Cluster
	stores   [3]refusing
	groups   []string
}

func newProcessing(t *testing.T) *processing {
	c := nodetest.StoppedCluster(t, 3, "bucket=file:///bucket", "backup.enable=true")
	p := &processing{cluster: c, groups: []string{"a", "b", "c", "d", "e", "f"}}
	c.Prepare = func(n *nodetest.Node) {
		store := &p.stores[n.Config.NodeID-1]
		store.Bucket = c.Bucket
		n.Deps.Bucket = store
	}
	c.StartAll()
	p.copying = &copying{Node: c.Nodes[0], t: t, ctx: t.Context(), bucket: c.Bucket.(*buckettest.Mem), adm: kadm.NewClient(c.Client())}
	p.create("in")
	p.create("out")
	p.write("in", 0, 10)
	return p
}

// commit commits an offset for all groups, and leaves the time to save it.
func (p *processing) commit(offset int64) {
	for _, group := range p.groups {
		commitAt(p.ctx, p.t, p.adm, group, "in", offset)
	}
	time.Sleep(15 * time.Second)
}

// wantRestored loses the cluster, and checks the offsets in a restored one.
func (p *processing) wantRestored(offset int64) *copying {
	p.bucket.SetFaults(buckettest.Faults{Away: true})
	for i, n := range p.cluster.Nodes {
		if n != nil {
			p.cluster.Stop(i)
		}
	}
	p.bucket.SetFaults(buckettest.Faults{})
	next := newCopying(p.t, p.bucket)
	runRestore(p.ctx, p.t, next.Node, p.Image().BucketDirectory())
	for _, group := range p.groups {
		next.wantOffset(group, "in", offset)
	}
	return next
}

// An offset is saved only after the result that was acknowledged before it, on whichever node.
func TestOffsetsWaitForRecords(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		p := newProcessing(t)
		p.write("out", 0, 1)
		p.commit(1)
		p.stores[p.Image().Topic("out").Partitions.At(0).Leader-1].part.Store("/")
		p.write("out", 1, 2)
		p.commit(2)
		p.wantRestored(1).wantRecords("out", 0, 1)
	})
}

// A result in a transaction also needs a cut, even if the offset is committed outside of it.
func TestOffsetsWaitForCuts(t *testing.T) {
	nodetest.RunWithBothProducers(t, func(t *testing.T) {
		p := newProcessing(t)
		client := p.Client(t, kgo.TransactionalID("app"), kgo.DefaultProduceTopic("out"))
		p.must(transact(p.ctx, client, "first", 0, 0))
		p.commit(1)
		for i := range p.stores {
			p.stores[i].part.Store("/cuts/")
		}
		p.must(transact(p.ctx, client, "second", 0, 0))
		p.commit(2)
		p.wantRestored(1)
	})
}

// The last report of a node is older than the deletion of a topic.
func TestOffsetsBelongToATopicID(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		p := newProcessing(t)
		p.commit(5)
		p.stores[2].part.Store("/nodes/")
		p.drop("in")
		p.create("in")
		p.write("in", 0, 10)
		time.Sleep(15 * time.Second)
		p.wantRestored(-1).wantRecords("in", 0, 10)
	})
}

// An offline partition holds back the transactions of other partitions only if it has a transaction
// that no cut has. It always holds back plain offset commits, and status and flush say so.
func TestOfflinePartition(t *testing.T) {
	for _, needed := range []bool{false, true} {
		t.Run(fmt.Sprint("needed ", needed), func(t *testing.T) {
			nodetest.RunWithBothProducers(t, func(t *testing.T) { offlinePartition(t, needed) })
		})
	}
}

func offlinePartition(t *testing.T, needed bool) {
	p := newProcessing(t)
	p.drop("in")
	p.drop("out")
	_, err := p.adm.CreateTopics(p.ctx, 1, 3, nil, "in", "orders")
	p.must(err)
	time.Sleep(time.Second)
	nodetest.Produce(t, p.Node, "in", 0, 10)
	_, err = p.adm.CreateTopic(p.ctx, 3, 1, nil, "scratch")
	p.must(err)
	p.commit(1)
	var index int32
	for p.Image().Topic("scratch").Partitions.At(index).Leader != kafka.BrokerID(3) {
		index++
	}
	client := p.Client(t, kgo.TransactionalID("app"), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	commit := func(more ...*kgo.Record) {
		p.must(client.BeginTransaction())
		p.must(client.ProduceSync(p.ctx, append(more, &kgo.Record{Topic: "orders"})...).FirstErr())
		p.must(client.EndTransaction(p.ctx, kgo.TryCommit))
		time.Sleep(15 * time.Second)
	}
	commit(&kgo.Record{Topic: "scratch", Partition: index})
	want := 2
	if needed {
		p.stores[2].part.Store("/")
		commit(&kgo.Record{Topic: "scratch", Partition: index})
		want = 1
	}
	p.cluster.Stop(2)
	time.Sleep(15 * time.Second)
	p.commit(2)
	commit()
	cause := fmt.Sprintf("scratch/%d has no leader", index)
	problems := p.Publisher.Problem() + p.cluster.Nodes[1].Publisher.Problem()
	if !strings.Contains(problems, cause) || !strings.Contains(problems, "consumer offsets since") {
		t.Errorf("problems: %q", problems)
	}
	if err := p.Uploads.FlushTopic(p.ctx, p.Image().Topic("in")); !strings.Contains(fmt.Sprint(err), cause) {
		t.Errorf("flush: %v", err)
	}
	if got := len(p.wantRestored(1).served()); got != want {
		t.Errorf("%d transactions are restored, want %d", got, want)
	}
}

func TestReportExplainsHeldOffsets(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		p := newProcessing(t)
		_, err := p.adm.CreateTopic(p.ctx, 3, 1, nil, "scratch")
		p.must(err)
		time.Sleep(15 * time.Second)
		p.cluster.Stop(2)
		time.Sleep(15 * time.Second)
		p.commit(1)
		time.Sleep(3 * time.Minute)
		r := p.remains()
		next := r.start(t)
		plan, err := next.Restores.Plan(next.ctx, r.directory)
		p.must(err)
		for _, notes := range [][]string{plan.Notes, next.restoreExactly(r.directory).Notes} {
			if !strings.Contains(fmt.Sprint(notes), "the group offsets from node 1 are as of") {
				t.Errorf("%d groups, with the notes %q", plan.Groups, notes)
			}
		}
	})
}
