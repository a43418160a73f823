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
	"chronik/internal/testing/vfstest"
)

// refusing is a bucket that refuses new objects whose keys contain a text, unless that is empty.
type refusing struct {
	bucket.Bucket
	part atomic.Value
}

func (b *refusing) Create(ctx context.Context, key string, content io.Reader, size int64) error {
	if part, _ := b.part.Load().(string); part != "" && strings.Contains(key, part) {
		return &bucket.Error{Op: "create", Key: key, Kind: bucket.ErrUnavailable, Err: errors.New("refused by the test")}
	}
	return b.Bucket.Create(ctx, key, content, size)
}

// filling is a disk that can say that only a fifth of it is free.
type filling struct {
	vfs.FS
	full atomic.Bool
}

func (d *filling) Free(name string) (int64, error) {
	free, err := d.FS.Free(name)
	if d.full.Load() {
		free /= 5
	}
	return free, err
}

// counting is a node with a producer that writes each number to the topics "state" and "events" in
// one transaction.
type counting struct {
	*copying
	refusing *refusing
	disk     *filling
	producer *kgo.Client
	number   int
}

func newCounting(t *testing.T, stateKeys ...string) *counting {
	mem := buckettest.NewMem(clock.System{}, 0)
	c := &counting{refusing: &refusing{Bucket: mem}, disk: &filling{FS: vfstest.NewMem(0)}}
	n := nodetest.NewNode(t, nodetest.Load(t, "/data", copyingKeys...), c.disk)
	n.Deps.Bucket = c.refusing
	c.copying = copyingOn(t, mem, n)
	c.create("state", stateKeys...)
	c.create("events")
	c.producer = c.transactional("counter", "state")
	return c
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
	for _, note := range restore(c.ctx, c.t, next.Node, c.Image().BucketDirectory()).Notes {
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

// The bucket is away for long, and the cluster is lost when the bucket has got everything but the
// next cut. Compaction has waited, so the restore returns to the last cut. If compaction could not
// wait, the report names the topic.
func TestTransactionsAfterOutage(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		keys   []string
		full   bool
		doubts string
	}{
		"compaction waits":      {},
		"the disk fills":        {full: true, doubts: "state"},
		"compaction is overdue": {keys: []string{"max.compaction.lag.ms=10000"}, doubts: "state"},
	} {
		t.Run(name, func(t *testing.T) {
			nodetest.RunWithBothProducers(t, func(t *testing.T) {
				c := newCounting(t, tc.keys...)
				c.turn(true)
				c.count(10)
				c.awaitProtected()
				c.disk.full.Store(tc.full)
				c.bucket.SetFaults(buckettest.Faults{Away: true})
				c.count(50) // compaction waits for a checkpoint, and then for the copy
				c.refusing.part.Store("/cuts/")
				c.bucket.SetFaults(buckettest.Faults{})
				time.Sleep(30 * time.Second)
				state, events, doubts := c.restore()
				if doubts != tc.doubts || events != 5 || (state == events) != (doubts == "") {
					t.Errorf("the state is %d, the last event is %d, and the report doubts %q", state, events, doubts)
				}
			})
		})
	}
}

// The cluster is lost before the first upload of a compacted topic ends. The report names it.
func TestTransactionsBeforeFirstUpload(t *testing.T) {
	nodetest.RunWithBothProducers(t, func(t *testing.T) {
		c := newCounting(t)
		c.count(10)
		c.refusing.part.Store(c.Image().Topic("state").ID.Hex())
		c.turn(true)
		time.Sleep(15 * time.Second)
		if state, events, doubts := c.restore(); state != 0 || events != 0 || doubts != "state" {
			t.Errorf("the state is %d, the last event is %d, and the report doubts %q", state, events, doubts)
		}
	})
}
