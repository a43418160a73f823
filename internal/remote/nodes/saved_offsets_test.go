package nodes

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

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
	for i := range p.cluster.Nodes {
		p.cluster.Stop(i)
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
