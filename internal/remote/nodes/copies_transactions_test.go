package nodes

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/clock"
	"chronik/internal/base/vfs"
	"chronik/internal/remote/bucket"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// refusing is a bucket that refuses new objects whose keys contain a text, unless that is empty.
type refusing struct {
	bucket.Bucket
	part atomic.Value
	also atomic.Pointer[func(key string) bool] // refuses further objects
}

func (b *refusing) Create(ctx context.Context, key string, content io.Reader, size int64) error {
	part, _ := b.part.Load().(string)
	if also := b.also.Load(); part != "" && strings.Contains(key, part) || also != nil && (*also)(key) {
		return &bucket.Error{Op: "create", Key: key, Kind: bucket.ErrUnavailable, Err: errors.New("refused by the test")}
	}
	return b.Bucket.Create(ctx, key, content, size)
}

// checkOvertaken checks that compaction is ahead of the copy, except for tombstones.
func (c *copying) checkOvertaken() {
	c.t.Helper()
	l, err := c.Partition(c.t, "state").Log()
	c.must(err)
	if end := c.tier("state").End; l.FirstDirty() <= end || l.DeletesRemovedBelow() > end {
		c.t.Fatalf("the copy ends at %d, compaction at %d, and tombstones are removed below %d", end, l.FirstDirty(), l.DeletesRemovedBelow())
	}
}

// counting is a node with a producer that writes each number to the topics "state" and "events" in
// one transaction.
type counting struct {
	*copying
	refusing *refusing
	disk     *vfstest.Mem
	producer *kgo.Client
	number   int
}

func newCounting(t *testing.T) *counting {
	mem := buckettest.NewMem(clock.System{}, 0)
	c := &counting{refusing: &refusing{Bucket: mem}, disk: vfstest.NewMem(0)}
	c.start(t, mem)
	c.create("state")
	c.create("events")
	c.producer = c.transactional("counter", "state")
	return c
}

func (c *counting) start(t *testing.T, mem *buckettest.Mem) {
	n := nodetest.NewNode(t, nodetest.Load(t, "/data", copyingKeys...), c.disk)
	n.Deps.Bucket = c.refusing
	c.copying = copyingOn(t, mem, n)
}

// count ends a transaction every four seconds. It commits and aborts in turn.
func (c *counting) count(transactions int) {
	for i := range transactions {
		value, commit := "aborted", i%2 == 0
		if commit {
			c.number++
			value = fmt.Sprint(c.number)
		}
		c.must(c.producer.BeginTransaction())
		c.must(c.producer.ProduceSync(c.ctx, &kgo.Record{Key: []byte("count"), Value: []byte(value)}, &kgo.Record{Topic: "events", Value: []byte(value)}).FirstErr())
		c.must(c.producer.EndTransaction(c.ctx, kgo.TransactionEndTry(commit)))
		time.Sleep(4 * time.Second)
	}
}

// restore loses the node. It returns the last number in each topic of the next node, and the topics
// for which its report has doubts.
func (c *counting) restore() (state, events int, doubts string) {
	c.bucket.SetFaults(buckettest.Faults{Away: true})
	c.Stop(c.t)
	c.bucket.SetFaults(buckettest.Faults{})
	next := newCopying(c.t, c.bucket)
	for _, note := range runRestore(c.ctx, c.t, next.Node, c.Image().BucketDirectory()).Notes {
		if strings.Contains(note, "only some of their partitions") {
			doubts = note[strings.LastIndex(note, ": ")+2:]
		}
	}
	last := func(topic string) (number int) {
		for value := range next.committed(topic) {
			n, err := strconv.Atoi(value)
			c.must(err)
			number = max(number, n)
		}
		return number
	}
	return last("state"), last("events"), doubts
}

// The bucket is away until compaction has overtaken the backup, and the cluster is lost while it
// catches up. The restore has the state and the events of the same transaction: the last one before
// the outage if there is no newer cut, and otherwise the last one of all.
func TestTransactionsAfterOutage(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		refused  string // keys that the bucket still refuses after the outage
		restarts bool   // the node restarts during the outage, when its packs are old
		expires  bool   // the producer is silent for longer than producer.id.expiration.ms
		want     int
	}{
		"no cut":                {refused: "/cuts/", want: 5},
		"no cut, and a restart": {refused: "/cuts/", restarts: true, want: 5},
		"no cut, much later":    {refused: "/cuts/", expires: true, want: 5},
		"no new copy":           {refused: ".segment", want: 30},
		"everything":            {want: 30},
	} {
		t.Run(name, func(t *testing.T) {
			nodetest.RunWithBothProducers(t, func(t *testing.T) {
				c := newCounting(t)
				c.turn(true)
				c.count(10)
				c.awaitProtected()
				c.bucket.SetFaults(buckettest.Faults{Away: true})
				c.count(50) // compaction waits for a checkpoint, and then for the copy
				c.checkOvertaken()
				if tc.expires {
					c.must(alterCluster(c.ctx, c.adm, "producer.id.expiration.ms", "30000"))
					time.Sleep(time.Minute)
				}
				if tc.restarts {
					time.Sleep(5 * time.Minute)
					c.Stop(t)
					c.start(t, c.bucket)
				}
				c.refusing.part.Store(tc.refused)
				c.bucket.SetFaults(buckettest.Faults{})
				time.Sleep(40 * time.Second)
				if state, events, doubts := c.restore(); state != tc.want || events != tc.want || doubts != "" {
					t.Errorf("the state is %d, the last event is %d, and the report doubts %q; want %d", state, events, doubts, tc.want)
				}
			})
		})
	}
}

// A topic that is created during an outage is in no cut, and neither are its transactions.
func TestTransactionsOfTopicFromOutage(t *testing.T) {
	nodetest.RunWithBothProducers(t, func(t *testing.T) {
		c := newCounting(t)
		c.turn(true)
		_, err := c.adm.DeleteTopic(c.ctx, "state")
		c.must(err)
		c.awaitProtected()
		c.bucket.SetFaults(buckettest.Faults{Away: true})
		c.create("state")
		c.producer = c.transactional("counter", "state")
		c.count(50)
		c.checkOvertaken()
		c.refusing.part.Store("/cuts/")
		c.bucket.SetFaults(buckettest.Faults{})
		time.Sleep(40 * time.Second)
		if state, events, doubts := c.restore(); state != 0 || events != 0 || doubts != "" {
			t.Errorf("the state is %d, the last event is %d, and the report doubts %q", state, events, doubts)
		}
	})
}

// The cluster is lost before the first upload of a compacted topic ends. The report names the
// topic, which was not protected yet.
func TestTransactionsBeforeFirstUpload(t *testing.T) {
	nodetest.RunWithBothProducers(t, func(t *testing.T) {
		c := newCounting(t)
		for c.deletesBelow() == 0 {
			c.count(2)
		}
		c.refusing.part.Store(c.Image().Topic("state").ID.Hex())
		c.turn(true)
		time.Sleep(15 * time.Second)
		if state, events, doubts := c.restore(); state != 0 || events != 0 || doubts != "state" {
			t.Errorf("the state is %d, the last event is %d, and the report doubts %q", state, events, doubts)
		}
	})
}

// Producers expire again once their transactions are in a cut.
func TestProducersExpireAfterCut(t *testing.T) {
	nodetest.RunWithBothProducers(t, func(t *testing.T) {
		c := newCounting(t)
		c.turn(true)
		c.must(alterCluster(c.ctx, c.adm, "producer.id.expiration.ms", "10000"))
		c.count(1)
		time.Sleep(20 * time.Second)
		if producers, err := c.Partition(t, "state").Producers(); err != nil || len(producers) > 0 {
			t.Errorf("the producers are %v, %v", producers, err)
		}
	})
}

// A restart interrupts a compaction during an outage, so the log is compacted further than it
// knows. The cluster is lost when its copy is rewritten, before the next pack.
func TestRewriteAfterInterruptedCompaction(t *testing.T) {
	nodetest.RunWithBothProducers(t, func(t *testing.T) {
		c := newCounting(t)
		c.turn(true)
		c.alter("state", "segment.bytes", "1048576")
		c.alter("state", "min.cleanable.dirty.ratio", "0")
		set := func(times int) {
			for range times {
				c.number++
				records := []*kgo.Record{{Topic: "state", Key: []byte("count"), Value: fmt.Append(nil, c.number)}}
				if c.number%5 == 0 { // keeps compaction from joining all segments
					records = append(records, &kgo.Record{Topic: "state", Key: fmt.Appendf(nil, "%0600000d", c.number), Value: []byte("0")})
				}
				c.must(c.client.ProduceSync(c.ctx, records...).FirstErr())
				time.Sleep(4 * time.Second)
			}
		}
		set(5)
		c.awaitProtected()
		c.bucket.SetFaults(buckettest.Faults{Away: true})
		set(50)
		c.checkOvertaken()
		name := "/data/partitions/" + c.Partition(t, "state").ID().String() + "/cleaner"
		earlier, err := vfs.ReadFile(c.disk, name)
		c.must(err)
		set(30)
		c.Stop(t)
		c.must(vfs.ReplaceFile(c.disk, name, earlier))
		c.start(t, c.bucket)
		generation := c.tier("state").Generation
		c.refusing.part.Store("/packs/")
		c.refusing.also.Store(new(func(key string) bool {
			return strings.HasSuffix(key, ".segment") && c.tier("state").Generation > generation
		}))
		c.bucket.SetFaults(buckettest.Faults{})
		testkit.Eventually(t, "the copy is rewritten", func() bool { return c.tier("state").Generation > generation })
		c.must(c.Backups.SaveMetadata(c.ctx))
		if state, _, _ := c.restore(); state != c.number {
			t.Errorf("the state is %d, want %d", state, c.number)
		}
	})
}
