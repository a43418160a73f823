package nodes

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
	"chronik/internal/remote/publish"
	"chronik/internal/remote/tier"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/nodetest"
)

// losingBucket counts the calls for segment objects, and fails them on request.
type losingBucket struct {
	*buckettest.Mem
	creates, stats           atomic.Int32
	deniesCreate, deniesStat atomic.Bool
}

func (b *losingBucket) denial(op, key string) error {
	return &bucket.Error{Op: op, Bucket: b.Name(), Key: key, Kind: bucket.ErrNotPermitted, Err: errors.New("403")}
}

func (b *losingBucket) Create(ctx context.Context, key string, content io.Reader, size int64) error {
	if strings.HasSuffix(key, ".segment") {
		if b.creates.Add(1); b.deniesCreate.Load() {
			return b.denial("create", key)
		}
	}
	return b.Mem.Create(ctx, key, content, size)
}

func (b *losingBucket) Stat(ctx context.Context, key string) (bucket.Object, error) {
	if strings.HasSuffix(key, ".segment") {
		if b.stats.Add(1); b.deniesStat.Load() {
			return bucket.Object{}, b.denial("stat", key)
		}
	}
	return b.Mem.Stat(ctx, key)
}

// losing has three replicas of a topic with 600 records, which are both local and in the bucket.
type losing struct {
	*nodetest.Cluster
	bucket *losingBucket
	client *kgo.Client
}

func newLosing(t *testing.T) *losing {
	c := &losing{bucket: &losingBucket{Mem: buckettest.NewMem(clock.System{}, 0)}}
	c.Cluster = nodetest.StoppedCluster(t, 3, "bucket=file:///bucket", "log.retention.check.interval.ms=2000",
		"wal.file.bytes=1048576", "wal.max.bytes=4194304", "disk.free.min.bytes=1048576")
	c.Bucket = c.bucket
	c.StartAll()
	c.client = c.Client(kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.RecordDeliveryTimeout(0))
	set := map[string]*string{"remote.storage.enable": new("true"), "retention.ms": new("-1")}
	_, err := kadm.NewClient(c.client).CreateTopic(t.Context(), 1, 3, set, "orders")
	c.must(err)
	for from := 0; from < 600; from += 150 {
		nodetest.Fill(t, c.client, "orders", from, from+150)
		c.flush()
	}
	c.bucket.creates.Store(0)
	c.bucket.stats.Store(0)
	return c
}

func (c *losing) must(err error) {
	c.T.Helper()
	if err != nil {
		c.T.Fatal(err)
	}
}

func (c *losing) flush() {
	n := c.Nodes[0]
	c.must(n.Uploads.FlushPartition(c.T.Context(), n.Image().Topic("orders").TopicPartition(0)))
}

func (c *losing) alter(key, value string) {
	results, err := kadm.NewClient(c.client).AlterTopicConfigs(c.T.Context(), []kadm.AlterConfig{{Name: key, Value: &value}}, "orders")
	c.must(err)
	c.must(results[0].Err)
}

// lose deletes the objects that begin at the offsets.
func (c *losing) lose(starts ...kafka.Offset) {
	for o, err := range c.bucket.List(c.T.Context(), "", "") {
		c.must(err)
		if name, ok := format.ParseKey(o.Key); ok && !name.Manifest && slices.Contains(starts, name.Start) {
			c.must(c.bucket.Delete(c.T.Context(), o.Key))
		}
	}
}

// want waits, and then checks where the files begin, and whether the health reports a loss.
func (c *losing) want(wait time.Duration, start kafka.Offset, reported bool) {
	c.T.Helper()
	time.Sleep(wait)
	for i, n := range c.Nodes {
		if got := n.Partition(c.T, "orders").LocalStart(); got != start {
			c.T.Fatalf("the files of node %d begin at offset %d, want %d", i+1, got, start)
		}
	}
	if _, health := c.Nodes[0].Get(c.T, "/v1/health"); strings.Contains(health, "that the bucket has lost") != reported {
		c.T.Fatalf("the health is %s", health)
	}
}

func (c *losing) wantWhole() {
	c.T.Helper()
	verified, err := c.Nodes[1].Uploads.Verify(c.T.Context(), tier.VerifyOptions{Read: true, Enough: time.Hour})
	if err != nil || len(verified.Findings) > 0 {
		c.T.Errorf("%+v, %v", verified, err)
	}
	readFilled(c.T, c.Client(kgo.ConsumeTopics("orders"), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart())), 0, 600)
}

func TestLostObjectsAreUploadedAgain(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newLosing(t)
		c.lose(150, 450)
		c.alter("local.retention.ms", "1000")
		c.want(20*time.Second, 150, false)
		c.want(time.Minute, 600, false)
		c.wantWhole()
		if n := c.bucket.creates.Load(); n != 2 {
			t.Errorf("%d uploads", n)
		}
	})
}

// An operator need not wait for local retention, and learns if the upload fails.
func TestFlushUploadsLostObjects(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newLosing(t)
		n := c.Nodes[0]
		c.lose(150, 450)
		c.bucket.deniesCreate.Store(true)
		if err := n.Uploads.FlushTopic(t.Context(), n.Image().Topic("orders")); !errors.Is(err, kafka.ErrKafkaStorageError) {
			t.Errorf("the flush returns %v", err)
		}
		c.bucket.deniesCreate.Store(false)
		c.must(n.Uploads.FlushTopic(t.Context(), n.Image().Topic("orders")))
		c.wantWhole()
	})
}

func TestTopicWithLostObjectIsNotProtected(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newLosing(t)
		c.must(alterCluster(t.Context(), kadm.NewClient(c.client), metadata.BackupKey, "true"))
		want := func(state publish.State) {
			t.Helper()
			if got := c.Nodes[0].Publisher.Protection(t.Context()); got[0].State != state {
				t.Errorf("%+v, want %s", got, state)
			}
		}
		c.lose(150)
		c.bucket.deniesCreate.Store(true)
		c.alter("local.retention.ms", "1000")
		c.want(time.Minute, 150, true)
		want(publish.Behind)
		c.bucket.deniesCreate.Store(false)
		c.want(5*time.Minute, 600, false)
		want(publish.Protected)
	})
}

func TestReleaseCostsOneRequestForEachSegmentAndReplica(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newLosing(t)
		c.alter("local.retention.ms", "1000")
		c.want(15*time.Second, 600, false)
		if c.want(time.Minute, 600, false); c.bucket.stats.Load() != 4*3 || c.bucket.creates.Load() != 0 {
			t.Errorf("%d requests, %d uploads", c.bucket.stats.Load(), c.bucket.creates.Load())
		}
	})
}

func TestOnlyNotFoundProvesALoss(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newLosing(t)
		c.bucket.deniesStat.Store(true)
		c.alter("local.retention.ms", "1000")
		if c.want(15*time.Second, 600, false); c.bucket.creates.Load() != 0 {
			t.Error("an object is uploaded again")
		}
	})
}

func TestReplacementThatVanishesIsReported(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newLosing(t)
		c.lose(150)
		c.alter("local.retention.ms", "1000")
		for range 30 {
			time.Sleep(20 * time.Second)
			c.lose(150)
		}
		if c.want(0, 150, true); c.bucket.creates.Load() != 1 {
			t.Errorf("%d uploads", c.bucket.creates.Load())
		}
		c.flush()
		c.want(90*time.Second, 600, false)
		c.wantWhole()
	})
}

func TestLostObjectThatCannotBeReplaced(t *testing.T) {
	for name, end := range map[string]func(*losing){
		"the bucket takes it at last": func(c *losing) {
			c.bucket.deniesStat.Store(true) // the loss is known, so an error does not end the hold
			c.want(time.Minute, 150, true)
			c.bucket.deniesStat.Store(false)
			c.bucket.deniesCreate.Store(false)
			c.want(5*time.Minute, 600, false)
			c.wantWhole()
		},
		"the records expire": func(c *losing) {
			c.alter("retention.ms", "1000")
			c.want(time.Minute, 600, false)
		},
		"the records are deleted": func(c *losing) {
			_, err := kadm.NewClient(c.client).DeleteRecords(c.T.Context(), kadm.Offsets{"orders": {0: {Topic: "orders", At: 300}}})
			c.must(err)
			c.want(20*time.Second, 600, false)
		},
		"the disks are short": func(c *losing) {
			for _, disk := range c.Disks {
				disk.SetCapacity(disk.Used() + 3<<20)
				defer disk.SetCapacity(0)
			}
			c.want(30*time.Second, 600, false)
		},
	} {
		nodetest.Sub(t, name, func(t *testing.T) {
			c := newLosing(t)
			c.lose(150)
			c.bucket.deniesCreate.Store(true)
			c.alter("local.retention.ms", "1000")
			c.want(time.Minute, 150, true)
			end(c)
		})
	}
}
