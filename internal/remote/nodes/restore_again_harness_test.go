package nodes

import (
	"context"
	"errors"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
	"chronik/internal/remote/restore"
	"chronik/internal/testing/nodetest"
)

// takenRecords is the number of bulk records that a restore takes from packs. They fill four.
const takenRecords = 40

// rationed is a bucket that takes only as many packs and bulk segments as it is told to.
type rationed struct {
	bucket.Bucket
	segments atomic.Int32

	mu    sync.Mutex
	packs int
}

func (b *rationed) allow(packs int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.packs = packs
}

func (b *rationed) takes(key string, size int64) bool {
	o, isPack := format.ParsePackKey(key)
	if !isPack {
		return !strings.HasSuffix(key, ".segment") || size > bulkRecord && b.segments.Add(-1) >= 0
	}
	time.Sleep(time.Duration(o.Time%1000) * time.Microsecond) // the keys give the order
	b.mu.Lock()
	defer b.mu.Unlock()
	b.packs--
	return b.packs >= 0
}

func (b *rationed) Create(ctx context.Context, key string, content io.Reader, size int64) error {
	if !b.takes(key, size) {
		return &bucket.Error{Op: "create", Key: key, Kind: bucket.ErrUnavailable, Err: io.ErrUnexpectedEOF}
	}
	return b.Bucket.Create(ctx, key, content, size)
}

// unsaved is a restored cluster that cannot save what it has taken over.
type unsaved struct {
	*copying
	rations *rationed
}

// packedCluster returns a cluster whose topics "orders" and "news" are only in packs.
func packedCluster(t *testing.T, keys ...string) *copying {
	c := newCopying(t, nil)
	c.turn(true)
	time.Sleep(10 * time.Second)
	c.create("orders", append(keys, "segment.ms=86400000")...)
	c.create("news", "segment.ms=86400000")
	c.bulk(takenRecords)
	c.writeTen("news")
	return c
}

// restoreUnsaved restores a copy of the bucket. The new cluster has stored no pack yet.
func (c *copying) restoreUnsaved() unsaved {
	objects := c.bucket.Clone()
	rations := &rationed{Bucket: objects}
	n := nodetest.NewNode(c.t, nodetest.Load(c.t, nodetest.Dir(c.t), copyingKeys...), nodetest.Disk(c.t))
	n.Deps.Bucket = rations
	n.Deps.MirrorPoll = time.Second
	next := copyingOn(c.t, objects, n)
	next.must(alterCluster(next.ctx, next.adm, metadata.BucketDirectoryKey, c.Image().BucketDirectory()))
	next.awaitResult()
	time.Sleep(5 * time.Second)
	return unsaved{next, rations}
}

// store lets the cluster store some more packs.
func (c unsaved) store(packs int) {
	c.rations.allow(packs)
	time.Sleep(30 * time.Second)
}

// restoreFully restores a copy of the bucket, and fails if that needs consent.
func (c *copying) restoreFully() (*copying, *restore.Result) {
	c.t.Helper()
	next := newCopying(c.t, c.bucket.Clone())
	plan, err := next.Restores.Plan(next.ctx, c.Image().BucketDirectory())
	next.must(err)
	if len(plan.Hazards) > 0 {
		c.t.Errorf("hazards %+v", plan.Hazards)
	}
	return next, next.restoreExactly(c.Image().BucketDirectory())
}

func (c *copying) wantOffsets(topic string, first int64, count int) {
	c.t.Helper()
	got := read(c.ctx, c.t, c.Node, topic)
	if len(got) != count || got[0].Offset != first {
		c.t.Errorf("%s has %d records from offset %d, want %d from %d", topic, len(got), got[0].Offset, count, first)
	}
}

// restoreUnsavedOnThree restores a copy of the bucket into three nodes, and moves the replicas to
// the given places. No node stores packs or segments.
func (c *copying) restoreUnsavedOnThree(
	places kadm.AlterPartitionAssignmentsReq,
) (*copying, *nodetest.Cluster, *refusing) {
	objects := c.bucket.Clone()
	refuser := &refusing{Bucket: objects}
	refuser.part.Store(".segment")
	refuser.also.Store(new(func(key string) bool { return strings.Contains(key, "/packs/") }))
	cluster := nodetest.StoppedCluster(c.t, 3, "bucket=file:///bucket", fewShards)
	cluster.Bucket = refuser
	cluster.StartAll()
	next := &copying{Node: cluster.Nodes[0], t: c.t, ctx: c.ctx, bucket: objects, client: cluster.Client()}
	next.adm = kadm.NewClient(next.client)
	next.must(alterCluster(next.ctx, next.adm, metadata.BucketDirectoryKey, c.Image().BucketDirectory()))
	time.Sleep(30 * time.Second)
	next.awaitResult()
	moved, err := next.adm.AlterPartitionAssignments(next.ctx, places)
	next.must(errors.Join(err, moved.Error()))
	time.Sleep(30 * time.Second)
	return next, cluster, refuser
}

// restoreOnThree restores a copy of the bucket into three nodes. The third gets the only replica of
// "orders", and stores no packs. No node stores segments.
func (c *copying) restoreOnThree() (*copying, *nodetest.Cluster, *refusing) {
	places := kadm.AlterPartitionAssignmentsReq{"orders": {0: {3}}, "news": {0: {1}}}
	next, cluster, refuser := c.restoreUnsavedOnThree(places)
	refuser.also.Store(new(func(key string) bool {
		o, isPack := format.ParsePackKey(key)
		return isPack && o.Node == 3
	}))
	return next, cluster, refuser
}

// bulkPacks returns the keys of the cluster's packs with bulk records, in the order of their times.
func (c *copying) bulkPacks() (keys []string) {
	packs, err := format.ListPacks(c.ctx, c.bucket, c.Image().BucketDirectory(), c.Image().ClusterID())
	c.must(err)
	for _, o := range packs {
		if o.Size > bulkRecord {
			keys = append(keys, o.Key)
		}
	}
	return keys
}
