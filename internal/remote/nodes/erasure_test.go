package nodes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/clock"
	"chronik/internal/remote/coverage"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/nodetest"
)

const secret = "the address of Alice"

func (c *copying) flushTopic(topic string) {
	c.t.Helper()
	c.must(c.Uploads.FlushTopic(c.ctx, c.Image().Topic(topic)))
}

func (c *copying) secretInSegments() bool {
	return slices.ContainsFunc(c.bucket.Holding(secret), func(key string) bool { return strings.HasSuffix(key, ".segment") })
}

// One value is far too little to have the copy rewritten for its size. What compaction has removed
// is erased even if the topic is no longer compacted.
func TestFlushErasesTombstonedValue(t *testing.T) {
	for _, policy := range []string{"compact", "delete"} {
		t.Run(policy, func(t *testing.T) {
			nodetest.Run(t, func(t *testing.T) { flushErasesTombstonedValue(t, policy) })
		})
	}
}

func flushErasesTombstonedValue(t *testing.T, laterPolicy string) {
	c := newCopying(t, nil, "backup.enable=true", withoutUndo)
	c.create("state", "max.compaction.lag.ms=3000")
	nodetest.MustProduce(t, c.client, &kgo.Record{Topic: "state", Key: []byte("alice"), Value: []byte(secret)},
		&kgo.Record{Topic: "state", Key: []byte("large"), Value: make([]byte, 100_000)})
	c.flushTopic("state")
	nodetest.MustProduce(t, c.client, &kgo.Record{Topic: "state", Key: []byte("alice")})
	for i := range 30 {
		nodetest.MustProduce(t, c.client, &kgo.Record{Topic: "state", Key: fmt.Append(nil, i), Value: []byte("y")})
		time.Sleep(time.Second)
	}
	if !c.secretInSegments() || c.Uploads.Backlog().Since.IsZero() {
		t.Fatalf("the copy was rewritten early, or is not known to be stale: %+v", c.Uploads.Backlog())
	}
	c.alter("state", "cleanup.policy", laterPolicy)
	c.flushTopic("state")
	time.Sleep(5 * time.Second)
	if c.secretInSegments() {
		t.Errorf("the value is in %v", c.bucket.Holding(secret))
	}
	if records := read(c.ctx, t, c.replace().Node, "state"); string(records[0].Key) != "large" {
		t.Errorf("the restored topic begins with the key %s", records[0].Key)
	}
}

// A deletion in the first object of a copy replaces only that object.
func TestFlushErasesPartOfObject(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newCopying(t, nil, "backup.enable=true", withoutUndo)
		c.create("plain")
		nodetest.MustProduce(t, c.client, &kgo.Record{Topic: "plain", Value: []byte(secret)})
		for i := range 3 {
			nodetest.ProduceAll(t, c.client, "plain", 2*i, 2*i+2)
			c.flushTopic("plain")
			time.Sleep(3 * time.Second) // the next records begin a segment, and so an object
		}
		before, _ := c.objects("plain")
		var offsets kadm.Offsets
		offsets.AddOffset("plain", 0, 1, -1)
		_, err := c.adm.DeleteRecords(c.ctx, offsets)
		c.must(err)
		c.flushTopic("plain")
		time.Sleep(5 * time.Second)
		if after, _ := c.objects("plain"); c.secretInSegments() || len(before) != 3 || !slices.Equal(after[1:], before[1:]) {
			t.Errorf("the objects were %v, and are %v", before, after)
		}
		if records := read(c.ctx, t, c.replace().Node, "plain"); len(records) != 6 {
			t.Errorf("%d records are restored", len(records))
		}
	})
}

// A purge and its dry run name the table, even if it is turned off. Only the purge erases it.
func TestPurgeErasesTable(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		cfg := nodetest.Load(t, nodetest.Dir(t), append([]string{"http.admin.tokens=" + nodetest.TokenFile(t)}, copyingKeys...)...)
		c := startCopying(t, buckettest.NewMem(clock.System{}, 0), cfg)
		for _, topic := range []string{"kept", "late", "off"} {
			c.create(topic, "remote.storage.enable=true", "chronik.table=iceberg", "chronik.table.interval.ms=1000")
			c.write(topic, 0, 1)
		}
		for _, setting := range []string{"iceberg", "none"} {
			topic := "customers-" + setting
			c.create(topic, "remote.storage.enable=true", "chronik.table=iceberg", "chronik.table.interval.ms=1000")
			nodetest.MustProduce(t, c.client, &kgo.Record{Topic: topic, Value: []byte(`{"name": "Alice"}`)})
			time.Sleep(10 * time.Second)
			c.alter(topic, "chronik.table", setting)
			directory := "/tables/" + topic + "-" + c.Image().Topic(topic).ID.Hex()
			for _, query := range []string{"&dry_run=true", ""} {
				notes := c.Change(t, "DELETE /v1/topics/"+topic+"?purge=true"+query, "").Deleted.Notes
				if len(notes) != 1 || !strings.Contains(notes[0], directory) {
					t.Errorf("%s%s: the notes are %q", setting, query, notes)
				}
				time.Sleep(time.Second)
				if c.hasFiles(directory) != (query != "") {
					t.Errorf("%s%s: the table has files: %v", setting, query, c.hasFiles(directory))
				}
			}
		}
		c.drop("kept")
		c.alter("off", "chronik.table", "none")
		if !c.hasFiles("/tables/off-") {
			t.Fatal("the table has no files before the purge")
		}
		c.bucket.SetFaults(buckettest.Faults{Away: true})
		notes := c.Change(t, "DELETE /v1/topics/late?purge=true", "").Deleted.Notes
		unsure := c.Change(t, "DELETE /v1/topics/off?purge=true", "").Deleted.Notes
		c.Stop(t)
		next := nodetest.NewNode(t, cfg, c.Deps.FS)
		next.Deps.Bucket = c.bucket
		c = copyingOn(t, c.bucket, next)
		c.bucket.SetFaults(buckettest.Faults{})
		time.Sleep(2 * time.Minute)
		if len(unsure) == 0 || !strings.Contains(unsure[0], "still erasing any") || c.hasFiles("/tables/off-") {
			t.Errorf("a table that was turned off has files: %v; notes %q", c.hasFiles("/tables/off-"), unsure)
		}
		if !strings.Contains(notes[0], "still erasing") || c.hasFiles("/tables/late-") || !c.hasFiles("/tables/kept-") {
			t.Errorf("after a purge during an outage, a deletion and a restart, the wrong tables are left; notes %q", notes)
		}
		unfinished := func() bool {
			names, err := c.Deps.FS.ReadDir(cfg.DataDir)
			c.must(err)
			return slices.ContainsFunc(names, func(name string) bool { return strings.HasPrefix(name, "erase.") })
		}
		before := unfinished()
		if time.Sleep(15 * time.Minute); !before || unfinished() {
			t.Errorf("erasures are noted on the disk: %t while files may still arrive, %t afterwards", before, unfinished())
		}
	})
}

func (c *copying) hasFiles(part string) bool {
	all := c.remains()
	return len(all.without(part, "").byKey) < len(all.byKey)
}

// undeletable is a bucket that can refuse deletions.
type undeletable struct {
	*buckettest.Mem
	refuses atomic.Bool
}

func (b *undeletable) Delete(ctx context.Context, keys ...string) error {
	if b.refuses.Load() {
		return errors.New("deletions are denied")
	}
	return b.Mem.Delete(ctx, keys...)
}

func TestLateErasureIsReported(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		b := &undeletable{Mem: buckettest.NewMem(clock.System{}, 0)}
		n := nodetest.NewNode(t, nodetest.Load(t, nodetest.Dir(t), "bucket=file:///bucket", "backup.enable=true", withoutUndo), nodetest.Disk(t))
		n.Deps.Bucket = b
		c := copyingOn(t, b.Mem, n)
		c.create("plain")
		nodetest.MustProduce(t, c.client, &kgo.Record{Topic: "plain", Value: []byte(secret)})
		c.flushTopic("plain")
		b.refuses.Store(true)
		_, err := c.adm.DeleteTopic(c.ctx, "plain")
		c.must(err)
		reported := func() bool {
			_, health := c.Get(t, "/v1/health")
			return strings.Contains(health, `"erasure"`)
		}
		time.Sleep(coverage.ErasureMax - time.Minute)
		if reported() {
			t.Error("the erasure is reported before it is late")
		}
		time.Sleep(3 * time.Minute)
		for _, backlog := range []coverage.Backlog{c.Uploads.Backlog(), c.Publisher.Backlog()} {
			if !reported() || !strings.Contains(backlog.Why, "deletions are denied") {
				t.Errorf("reported: %v; backlog %+v", reported(), backlog)
			}
		}
		if _, metrics := c.Get(t, "/metrics"); !strings.Contains(metrics, "chronik_bucket_erasure_lag_seconds 73") {
			t.Error("the metric does not show a lag of 122 minutes")
		}
		b.refuses.Store(false)
		time.Sleep(3 * time.Minute)
		if left := b.Holding(secret); reported() || left != nil {
			t.Errorf("after the repair, reported: %v; the record is in %v", reported(), left)
		}
	})
}

// Packs are deleted out of order, so a quiet topic may keep the pack with a value after the pack
// with its tombstone is gone. Here that value follows the 16 objects that a restore loads at once.
func TestOldPackRevivesNoDeletedKey(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newCopying(t, nil, "backup.enable=true", withoutUndo)
		c.create("orders", "segment.ms=86400000")
		c.create("state", "max.compaction.lag.ms=3000", "segment.bytes=1048576")
		large := func(key int) *kgo.Record {
			return &kgo.Record{Topic: "state", Key: fmt.Append(nil, key), Value: make([]byte, 600_000)}
		}
		for key := range 16 {
			nodetest.MustProduce(t, c.client, large(key))
		}
		c.order(0)
		nodetest.MustProduce(t, c.client, large(16), &kgo.Record{Topic: "state", Key: []byte("alice"), Value: []byte(secret)})
		c.awaitProtected()
		nodetest.MustProduce(t, c.client, &kgo.Record{Topic: "state", Key: []byte("alice")})
		for range 30 {
			nodetest.MustProduce(t, c.client, &kgo.Record{Topic: "state", Key: []byte("<later>"), Value: []byte("y")})
			time.Sleep(time.Second)
		}
		c.flushTopic("state")
		time.Sleep(30 * time.Second)
		r := c.remains().without("/packs/", "<later>")
		next := r.start(t)
		next.restoreExactly(r.directory)
		for _, restored := range read(c.ctx, t, next.Node, "state") {
			if string(restored.Key) == "alice" {
				t.Errorf("offset %d has the deleted key, with the value %q", restored.Offset, restored.Value)
			}
		}
	})
}
