package nodes

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/format"
	"chronik/internal/remote/publish"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// copying is a single node whose topics have copies, and the model of its compacted topic.
type copying struct {
	*nodetest.Node
	t      *testing.T
	ctx    context.Context
	bucket *buckettest.Mem
	client *kgo.Client
	adm    *kadm.Client
	rng    *rand.Rand
	state  map[string]string // by key: the offset and the value
	keys   int               // in use at a time
	bytes  int64             // of all values that were written
}

// withoutUndo makes deletions final at once.
const withoutUndo = "backup.keep.ms=0"

var copyingKeys = []string{"bucket=file:///bucket", "log.cleaner.backoff.ms=1000", "log.retention.check.interval.ms=1000",
	"remote.log.manager.task.interval.ms=2000", "log.scrub.interval.ms=3600000"}

func newCopying(t *testing.T, b *buckettest.Mem, set ...string) *copying {
	if b == nil {
		b = buckettest.NewMem(clock.System{}, 0)
	}
	return startCopying(t, b, nodetest.Load(t, nodetest.Dir(t), slices.Concat(copyingKeys, set)...))
}

func startCopying(t *testing.T, b *buckettest.Mem, cfg *config.Config) *copying {
	n := nodetest.NewNode(t, cfg, nodetest.Disk(t))
	n.Deps.Bucket, n.Deps.MirrorPoll = b, time.Second
	return copyingOn(t, b, n)
}

func copyingOn(t *testing.T, b *buckettest.Mem, n *nodetest.Node) *copying {
	if err := n.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	c := &copying{Node: n, t: t, ctx: t.Context(), bucket: b, rng: rand.New(rand.NewPCG(1, 2)), state: map[string]string{}, keys: 50}
	c.client = n.Client(t, kgo.ProducerBatchCompression(kgo.NoCompression()))
	c.adm = kadm.NewClient(c.client)
	return c
}

func (c *copying) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// create creates a topic with segments of two seconds. The topic "state" is compacted.
func (c *copying) create(topic string, keys ...string) {
	c.t.Helper()
	values := map[string]*string{"segment.ms": new("2000")}
	if topic == "state" {
		keys = append(keys, "cleanup.policy=compact", "delete.retention.ms=1000")
	}
	for _, k := range keys {
		key, value, _ := strings.Cut(k, "=")
		values[key] = &value
	}
	_, err := c.adm.CreateTopic(c.ctx, 1, 1, values, topic)
	c.must(err)
}

func (c *copying) alter(topic, key, value string) {
	c.t.Helper()
	results, err := c.adm.AlterTopicConfigs(c.ctx, []kadm.AlterConfig{{Name: key, Value: &value}}, topic)
	c.must(err)
	c.must(results[0].Err)
}

func (c *copying) turn(on bool) {
	c.t.Helper()
	c.must(alterCluster(c.ctx, c.adm, metadata.BackupKey, fmt.Sprint(on)))
}

// churn sets and deletes keys of the topic "state" for some seconds. Keys leave the range that is
// in use, so that a deletion stays the last word.
func (c *copying) churn(seconds int) {
	c.t.Helper()
	for range seconds {
		var records []*kgo.Record
		for range 20 {
			r := &kgo.Record{Topic: "state", Key: fmt.Append(nil, int(c.bytes>>16)+c.rng.IntN(c.keys))}
			if c.rng.IntN(4) > 0 {
				r.Value = fmt.Appendf(nil, "%01000d", c.rng.Int())
			}
			records = append(records, r)
		}
		c.must(c.client.ProduceSync(c.ctx, records...).FirstErr())
		for _, r := range records {
			c.bytes += int64(len(r.Value))
			apply(c.state, r)
		}
		time.Sleep(time.Second)
	}
}

func apply(state map[string]string, r *kgo.Record) {
	if delete(state, string(r.Key)); r.Value != nil {
		state[string(r.Key)] = fmt.Sprint(r.Offset, " ", strings.TrimLeft(string(r.Value), "0"))
	}
}

// read returns all records of a topic.
func read(ctx context.Context, t *testing.T, n *nodetest.Node, topic string) (records []*kgo.Record) {
	t.Helper()
	client := n.Client(t, kgo.ConsumeTopics(topic))
	defer client.Close()
	ends, err := kadm.NewClient(client).ListEndOffsets(ctx, topic)
	for err == nil && (len(records) == 0 || records[len(records)-1].Offset+1 < ends[topic][0].Offset) {
		fetches := client.PollFetches(ctx)
		records, err = append(records, fetches.Records()...), fetches.Err()
	}
	if err != nil {
		t.Fatal(err)
	}
	return records
}

func (c *copying) checkState(n *nodetest.Node) {
	c.t.Helper()
	got := map[string]string{}
	for _, r := range read(c.ctx, c.t, n, "state") {
		apply(got, r)
	}
	if !maps.Equal(got, c.state) {
		c.t.Fatalf("node %d has the state\n%v, want\n%v", n.ID, got, c.state)
	}
}

// awaitProtected waits until the node says that the bucket has all records up to now.
func (c *copying) awaitProtected() {
	c.t.Helper()
	began := time.Now()
	testkit.Eventually(c.t, "all topics are protected", func() bool {
		time.Sleep(500 * time.Millisecond)
		return !slices.ContainsFunc(c.Publisher.Protection(c.ctx), func(p publish.Protection) bool {
			return p.State != publish.OptedOut && p.Age >= time.Since(began)
		})
	})
}

// replace loses the node, and restores another one.
func (c *copying) replace() *copying {
	c.t.Helper()
	c.bucket.SetFaults(buckettest.Faults{Away: true}) // the stop saves nothing
	c.Stop(c.t)
	c.bucket.SetFaults(buckettest.Faults{})
	next := newCopying(c.t, c.bucket, "http.admin.tokens=") // the lost node may have had some
	next.state, next.bytes, next.rng = c.state, c.bytes, c.rng
	result := runRestore(c.ctx, c.t, next.Node, c.Image().BucketDirectory())
	lost := len(result.Lost) > 0 && (len(result.Lost) > 1 || result.Lost[0].Topic != "private")
	if lost || len(result.Failed)+len(result.Skipped) > 0 || slices.ContainsFunc(result.Empty, func(name string) bool { return name != "private" }) {
		c.t.Errorf("result %+v", result)
	}
	return next
}

func (c *copying) tier(topic string) metadata.Tier {
	return c.Image().TierOf(c.Image().Topic(topic).TopicPartition(0))
}

// objects returns the keys and the size of a topic's segment objects.
func (c *copying) objects(topic string) (keys []string, size int64) {
	for o, err := range c.bucket.List(c.ctx, format.TopicPrefix(c.Image().BucketDirectory(), c.Image().Topic(topic).ID), "") {
		c.must(err)
		if name, _ := format.ParseKey(o.Key); !name.Manifest {
			keys, size = append(keys, o.Key), size+o.Size
		}
	}
	return keys, size
}

func (c *copying) deletesBelow() int64 {
	l, err := c.Partition(c.t, "state").Log()
	c.must(err)
	return int64(l.DeletesRemovedBelow())
}

// A restore brings back topics without tiered storage, on the disks and with their offsets, whether
// they were compacted before the backup began or afterwards. So does a restore of that restore.
func TestRestoreCopies(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newCopying(t, nil)
		c.create("state")
		c.create("plain")
		c.create("private", "chronik.backup=false")
		var batch []*kgo.Record
		for i := range 10 {
			batch = append(batch, &kgo.Record{Topic: "plain", Value: valueOf(i)}, &kgo.Record{Topic: "private"})
		}
		c.must(c.client.ProduceSync(c.ctx, batch...).FirstErr())
		var offsets kadm.Offsets
		offsets.AddOffset("plain", 0, 3, -1) // within the batch
		_, err := c.adm.DeleteRecords(c.ctx, offsets)
		c.must(err)
		c.must(c.adm.CommitAllOffsets(c.ctx, "readers", offsets))
		if c.churn(30); c.deletesBelow() == 0 {
			t.Fatal("compaction has removed no tombstone")
		}
		c.turn(true)
		for range 3 {
			c.awaitProtected()
			generation := c.tier("state").Generation
			if c.churn(30); c.tier("state").Generation == generation {
				t.Fatalf("the copy is not rewritten: %v", c.tier("state"))
			}
			c.awaitProtected()
			c = c.replace()
			c.checkState(c.Node)
			plain := read(c.ctx, t, c.Node, "plain")
			if len(plain) != 7 || plain[0].Offset != 3 || c.Partition(t, "plain").LocalStart() != 3 || c.Partition(t, "private").LogEnd() > 0 {
				t.Fatalf("%d records from offset %d", len(plain), plain[0].Offset)
			}
			if got, err := c.adm.FetchOffsets(c.ctx, "readers"); err != nil || got["plain"][0].At != 3 {
				t.Fatalf("the group has %v, %v", got, err)
			}
		}
	})
}

// The objects of a compacted topic reach about three times the size of its log, and each byte is
// uploaded a few times.
func TestCostOfCopies(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newCopying(t, nil, "backup.enable=true")
		c.create("state")
		c.keys = 500
		c.churn(60)
		worst := 0.0
		for range 200 {
			c.churn(1)
			_, size := c.objects("state")
			worst = max(worst, float64(size)/float64(c.Partition(t, "state").Size()))
		}
		uploads := float64(c.Uploads.Stats().Bytes+c.Publisher.Status().Packed) / float64(c.bytes)
		t.Logf("the objects have up to %.1f times the size of the log; each byte was uploaded %.1f times", worst, uploads)
		if worst > 3.5 || uploads > 4.2 || c.tier("state").Generation < 3 {
			t.Errorf("the copy is %v", c.tier("state"))
		}
	})
}

// An idle cluster makes no more requests with a backup than without.
func TestIdleBackup(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		var requests [2]int
		for i := range requests {
			c := newCopying(t, nil)
			c.create("state")
			c.turn(i == 1)
			c.churn(3)
			count := func() (n int) {
				for _, op := range []string{"create", "replace", "read", "stat", "list", "delete"} {
					n += c.bucket.Calls(op)
				}
				return n
			}
			time.Sleep(75 * time.Minute) // the first listings are over, and the packs are deleted
			before := count()
			time.Sleep(30 * time.Minute)
			requests[i] = count() - before
			c.Stop(t)
		}
		if requests[0] == 0 || requests[1] > requests[0] {
			t.Errorf("%d requests without a backup, %d with one", requests[0], requests[1])
		}
	})
}

// Compaction continues while the bucket is away, and so does retention after backup.keep.ms, but
// tombstones stay. The backup begins anew afterwards.
func TestCopiesAfterOutage(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newCopying(t, nil, "backup.enable=true", "backup.keep.ms=60000")
		c.create("state")
		c.create("plain", "retention.ms=60000")
		nodetest.Produce(t, c.Node, "plain", 0, 5)
		c.churn(20)
		c.bucket.SetFaults(buckettest.Faults{Away: true})
		nodetest.Produce(t, c.Node, "plain", 5, 10)
		c.churn(200)
		if c.checkOvertaken(); c.Partition(t, "plain").LocalStart() != 10 {
			t.Fatal("retention waits for the bucket")
		}
		if p := c.Publisher.Protection(c.ctx)[0]; p.State != publish.Behind || p.Age < 200*time.Second || p.Why == "" {
			t.Errorf("while the bucket is away: %+v", p)
		}
		c.bucket.SetFaults(buckettest.Faults{})
		nodetest.Produce(t, c.Node, "plain", 10, 12)
		c.awaitProtected()
		c = c.replace()
		c.checkState(c.Node)
		if plain := read(c.ctx, t, c.Node, "plain"); len(plain) != 2 || plain[0].Offset != 10 {
			t.Errorf("%d records from offset %d", len(plain), plain[0].Offset)
		}
	})
}

// A copy follows the topic's configuration, and is rewritten if the bucket loses a part.
func TestCopyChanges(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newCopying(t, nil, "backup.enable=true", withoutUndo)
		c.create("plain")
		nodetest.Produce(t, c.Node, "plain", 0, 5)
		copied := func(what string, want int) (keys []string) {
			t.Helper()
			testkit.Eventually(t, what, func() bool {
				keys, _ = c.objects("plain")
				return len(keys) == want && int(c.tier("plain").Objects) == want
			})
			return keys
		}
		copied("the first copy", 1)
		c.alter("plain", metadata.TopicBackupKey, "false")
		copied("the topic has opted out", 0)
		c.alter("plain", metadata.TopicBackupKey, "true")
		copied("the topic has opted in", 1)
		c.turn(false)
		copied("the backup is off, whatever the node's file says", 0)
		c.turn(true)
		c.must(c.bucket.Delete(c.ctx, copied("the backup is on", 1)...))
		c.Stop(t)
		c = startCopying(t, c.bucket, c.Config) // a new leader checks the copy
		before := copied("the lost object is replaced", 1)

		c.alter("plain", metadata.RemoteStorageKey, "true")
		c.alter("plain", "local.retention.ms", "1")
		testkit.Eventually(t, "the records leave the disk", func() bool { return c.Partition(t, "plain").LocalStart() == 5 })
		if after, _ := c.objects("plain"); !slices.Equal(after, before) || len(read(c.ctx, t, c.Node, "plain")) != 5 {
			t.Errorf("the tier has %v, the copy had %v", after, before)
		}
	})
}

// DeleteRecords waits until the records are in the bucket, but not for a bucket that is away.
func TestDeletionWaitsForBackup(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newCopying(t, nil, "backup.enable=true")
		c.create("plain")
		c.awaitProtected()
		for i, away := range []bool{false, true} {
			c.bucket.SetFaults(buckettest.Faults{Away: away})
			nodetest.Produce(t, c.Node, "plain", i, i+1)
			var offsets kadm.Offsets
			offsets.AddOffset("plain", 0, int64(i+1), -1)
			results, err := c.adm.DeleteRecords(c.ctx, offsets)
			c.must(errors.Join(err, results.Error()))
			if published := c.Publisher.Status().Packed; published == 0 || c.Partition(t, "plain").LocalStart() != kafka.Offset(i+1) {
				t.Errorf("bucket away: %v; %d bytes are published, the log starts at %d", away, published, c.Partition(t, "plain").LocalStart())
			}
		}
	})
}

// After the backup was off for so long that its packs are gone, it begins anew.
func TestBackupOffAndOn(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newCopying(t, nil, "backup.enable=true")
		c.create("plain", "segment.ms=86400000")
		nodetest.Produce(t, c.Node, "plain", 0, 5)
		c.awaitProtected()
		c.turn(false)
		time.Sleep(40 * time.Minute)
		c.turn(true)
		c.awaitProtected()
		if c = c.replace(); len(read(c.ctx, t, c.Node, "plain")) != 5 {
			t.Error("records are missing")
		}
	})
}

// A second region that has missed tombstones, which neither the copy nor the packs have any more,
// loads the topic anew. So does its replica that was stopped meanwhile. The log begins within a
// batch.
func TestFollowerMissesDeletions(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		second := nodetest.NewCluster(t, 3, copyingKeys...)
		c := newCopying(t, second.Bucket.(*buckettest.Mem), "backup.enable=true")
		c.create("state")
		c.alter("state", "cleanup.policy", "compact,delete")
		first := []*kgo.Record{{Topic: "state", Key: []byte("a"), Value: []byte("a")}, {Topic: "state", Key: []byte("b"), Value: []byte("b")}}
		c.must(c.client.ProduceSync(c.ctx, first...).FirstErr())
		apply(c.state, first[1])
		c.deleteBefore("state", 1)
		c.churn(20)
		c.must(alterCluster(c.ctx, kadm.NewClient(second.Client()), metadata.FollowsKey, c.Image().ClusterID()))
		level := func(nodes ...int) {
			t.Helper()
			testkit.Eventually(t, "the second region has all records", func() bool {
				return !slices.ContainsFunc(nodes, func(i int) bool {
					p, err := second.Nodes[i].Replicas.Partition(c.Partition(t, "state").ID())
					return err != nil || p.HighWatermark() != c.Partition(t, "state").LogEnd()
				})
			})
		}
		level(0, 1, 2)
		c.checkState(second.Nodes[0])
		end := int64(c.Partition(t, "state").LogEnd())
		for i := range 3 {
			second.Stop(i)
		}
		if c.churn(60); c.deletesBelow() <= end {
			t.Fatal("compaction has removed no new tombstone")
		}
		time.Sleep(30 * time.Minute) // the packs are deleted
		c.churn(1)
		// The third node starts when the others have the new log.
		started := make(chan struct{})
		go func() { second.Start(0); close(started) }()
		second.Start(1)
		<-started
		level(0, 1)
		second.Start(2)
		level(0, 1, 2)
		for _, n := range second.Nodes {
			got := map[string]string{}
			for _, r := range stored(t, n, "state") {
				apply(got, r)
			}
			if !maps.Equal(got, c.state) {
				t.Errorf("node %d has the state\n%v, want\n%v", n.ID, got, c.state)
			}
		}
	})
}

// stored returns the records on a node's disk.
func stored(t *testing.T, n *nodetest.Node, topic string) (records []*kgo.Record) {
	p := n.Partition(t, topic)
	l, err := p.Log()
	for from := p.LocalStart(); err == nil && from < p.LogEnd(); {
		var batches []byte
		batches, from, err = l.ReadCopy(nil, from, 1<<20, p.LogEnd(), true)
		for b, rest, _ := record.Next(batches); b != nil; b, rest, _ = record.Next(rest) {
			for r := range new(record.Codecs).Records(b, 0) {
				if r.Offset >= p.LocalStart() {
					records = append(records, &kgo.Record{Offset: int64(r.Offset), Key: slices.Clone(r.Key), Value: slices.Clone(r.Value)})
				}
			}
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	return records
}

// After an operator has claimed a bucket that was emptied, the records of lost packs are published
// again.
func TestBackupAfterLostBucket(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newKeeping(t)
		c.create("orders", "segment.ms=86400000")
		c.write("orders", 0, 5)
		c.awaitProtected()
		for o, err := range c.bucket.List(c.ctx, "", "") {
			c.must(errors.Join(err, c.bucket.Delete(c.ctx, o.Key)))
		}
		c.write("orders", 5, 7)
		testkit.Eventually(t, "the node notices", func() bool { return c.Backups.Barred() != nil })
		testkit.Eventually(t, "the claim", func() bool { return c.Backups.Claim(c.ctx, false) == nil })
		c.awaitProtected()
		c.replace().wantRecords("orders", 0, 7)
	})
}
