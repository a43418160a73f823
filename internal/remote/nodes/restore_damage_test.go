package nodes

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/clock"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/restore"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/nodetest"
)

// remains are the objects of a lost cluster.
type remains struct {
	directory string
	byKey     map[string][]byte
	lost      time.Time
}

func (c *copying) remains() remains {
	r := remains{directory: c.Image().BucketDirectory(), byKey: map[string][]byte{}, lost: time.Now()}
	for o, err := range c.bucket.List(c.ctx, r.directory+"/", "") {
		c.must(err)
		r.byKey[o.Key], _ = bucket.ReadAll(c.ctx, c.bucket, o.Key, 1<<20) // it may be replaced by now
	}
	maps.DeleteFunc(r.byKey, func(_ string, content []byte) bool { return content == nil })
	return r
}

// without returns the remains without the objects that have a part in their key, and a text.
func (r remains) without(part, text string) remains {
	r.byKey = maps.Clone(r.byKey)
	maps.DeleteFunc(r.byKey, func(key string, content []byte) bool {
		return strings.Contains(key, part) && bytes.Contains(content, []byte(text))
	})
	return r
}

// start starts an empty cluster on a copy of the remains.
func (r remains) start(t *testing.T, set ...string) *copying {
	time.Sleep(time.Until(r.lost) + time.Second)
	b := buckettest.NewMem(clock.System{}, 0)
	for key, content := range r.byKey {
		if err := bucket.Write(t.Context(), b, key, content); err != nil {
			t.Fatal(err)
		}
	}
	return newCopying(t, b, set...)
}

// restoreExactly restores a directory up to the cluster's own backup, and compares the dry run.
func (c *copying) restoreExactly(directory string) *restore.Result {
	c.t.Helper()
	plan, err := c.Restores.Plan(c.ctx, directory)
	c.must(err)
	if len(plan.Failed) > 0 {
		c.t.Fatalf("the restore is refused: %q", plan.Failed)
	}
	var accepted []string
	for _, h := range plan.Hazards {
		accepted = append(accepted, h.Topic)
	}
	if len(accepted) > 0 {
		c.must(alterCluster(c.ctx, c.adm, metadata.AcceptLossKey, strings.Join(accepted, ",")))
	}
	c.must(alterCluster(c.ctx, c.adm, metadata.BucketDirectoryKey, directory))
	summary := func(r *restore.Result) string {
		return fmt.Sprintf("%d topics, %d groups, %d records, lost %q", r.Topics, r.Groups, r.Records, lostOf(r))
	}
	for range 200 {
		time.Sleep(time.Second)
		result, unsaved, err := restore.Takeover(c.ctx, c.bucket, directory, c.Image().ClusterID())
		c.must(err)
		if result != nil && !unsaved {
			if summary(plan) != summary(result) {
				c.t.Errorf("dry run: %s; result: %s", summary(plan), summary(result))
			}
			return result
		}
	}
	c.t.Fatalf("the restore does not end; still follows %q", c.Image().Follows())
	return nil
}

// served returns the committed values of the topic "orders".
func (c *copying) served() (values []string) {
	ctx, cancel := context.WithTimeout(c.ctx, 3*time.Minute)
	defer cancel()
	client := c.Client(c.t, kgo.ConsumeTopics("orders"), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	defer client.Close()
	c.must(client.ProduceSync(ctx, &kgo.Record{Topic: "orders", Value: []byte("end")}).FirstErr())
	for !slices.Contains(values, "end") {
		client.PollFetches(ctx).EachRecord(func(r *kgo.Record) { values = append(values, string(r.Value)) })
		c.must(ctx.Err())
	}
	return values[:len(values)-1]
}

func orderAt(offset int) string { return fmt.Sprintf("<order %d>", offset) }

// order writes two records to "orders", which get a pack of their own.
func (c *copying) order(from int) {
	first := &kgo.Record{Topic: "orders", Value: []byte(orderAt(from))}
	c.must(c.client.ProduceSync(c.ctx, first, &kgo.Record{Topic: "orders", Value: []byte(orderAt(from + 1))}).FirstErr())
	c.awaitProtected()
}

const smallOrders = 12

// smallBackup returns a bucket with four records only in segments, two in both a segment and a
// pack, and six only in packs.
func smallBackup(t *testing.T, keys ...string) (r remains) {
	nodetest.RunAlone(t, func(t *testing.T) {
		c := newCopying(t, nil)
		c.turn(true)
		c.create("orders", append(keys, "segment.ms=86400000")...)
		commitAt(c.ctx, t, c.adm, "billing", "orders", 0)
		for at := 0; at < smallOrders; at += 2 {
			c.order(at)
			if at < 6 {
				_, err := c.Partition(t, "orders").Seal() // or the next upload would absorb this one
				c.must(err)
				c.must(c.Uploads.FlushTopic(c.ctx, c.Image().Topic("orders")))
			}
		}
		c.must(c.Backups.SaveAll(c.ctx))
		r = c.remains().without("/packs/", orderAt(0)).without("/packs/", orderAt(2))
	})
	return r
}

// wantIntact restores damaged remains. Exactly the records that intact has must be served,
// and all others reported as lost.
func wantIntact(t *testing.T, damaged, intact remains) {
	nodetest.Run(t, func(t *testing.T) {
		c := damaged.start(t)
		result := c.restoreExactly(damaged.directory)
		all := bytes.Join(slices.Collect(maps.Values(intact.byKey)), nil)
		var want []string
		for at := range smallOrders + 1 {
			there := bytes.Contains(all, []byte(orderAt(at)))
			if there {
				want = append(want, orderAt(at))
			}
			lost := slices.ContainsFunc(result.Lost, func(l restore.Lost) bool { return int(l.From) <= at && at < int(l.To) })
			if lost != (!there && at < smallOrders) {
				t.Errorf("offset %d is intact: %v; reported as lost: %s", at, there, lostOf(result))
			}
		}
		if got := c.served(); !slices.Equal(got, want) || result.Records != int64(len(want)) || result.Groups != 1 {
			t.Errorf("served %v, want %v; result %+v", got, want, result)
		}
	})
}

// Whichever object is missing or damaged, all other records come back, and the dry run and the
// report say exactly which do not.
func TestRestoreWithEachObjectLost(t *testing.T) {
	whole := smallBackup(t)
	keys := slices.Sorted(maps.Keys(whole.byKey))
	for i, key := range keys {
		kind := strings.Split(key, "/")[1]
		if replaced := i+1 < len(keys) && strings.Contains(keys[i+1], "/"+kind+"/"); replaced && kind != "packs" && kind != "topics" {
			continue
		}
		content := whole.byKey[key]
		flipped := bytes.Clone(content)
		flipped[max(bytes.Index(content, []byte("<order")), 0)] ^= 1
		for how, left := range map[string][]byte{"missing": nil, "flipped": flipped, "cut off": content[:len(content)-5]} {
			if testing.Short() && left != nil && kind != "backups" {
				continue
			}
			t.Run(fmt.Sprint(kind, " ", i, " ", how), func(t *testing.T) {
				t.Log(key)
				damaged := whole.without(key, "")
				if left != nil {
					damaged.byKey[key] = left
				}
				wantIntact(t, damaged, whole.without(key, ""))
			})
		}
	}
}

func TestRestoreWithSeveralObjectsLost(t *testing.T) {
	copied := smallBackup(t)
	tiered := smallBackup(t, "remote.storage.enable=true")
	early := copied.without("/packs/", orderAt(4))
	backups := slices.DeleteFunc(slices.Sorted(maps.Keys(copied.byKey)), func(key string) bool { return !strings.Contains(key, "/backups/") })
	for _, key := range backups[len(backups)-2:] {
		early = early.without(key, "")
	}
	for name, r := range map[string]remains{
		"manifests, a segment and a pack":     copied.without(".manifest", "").without("", orderAt(2)).without("", orderAt(8)),
		"the last segment and all packs":      copied.without("/packs/", "").without("", orderAt(4)),
		"the backups with the last uploads":   early,
		"all backups with the topic":          copied.without("/backups/", "orders"),
		"the first pack after a tiered range": tiered.without("", orderAt(6)),
		"a later pack of a tiered topic":      tiered.without("", orderAt(8)),
		"the manifests of a tiered topic":     tiered.without(".manifest", ""),
	} {
		t.Run(name, func(t *testing.T) { wantIntact(t, r, r) })
	}
}

// The only backup with a topic is lost while all its records are in packs.
func TestRestoreTopicFromPacksAlone(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newCopying(t, nil)
		c.turn(true)
		c.must(c.Backups.SaveAll(c.ctx))
		c.create("orders", "segment.ms=86400000")
		c.order(0)
		c.must(c.Backups.SaveAll(c.ctx))
		r := c.remains().without("/backups/", "orders")
		next := r.start(t)
		if result := next.restoreExactly(r.directory); len(result.Lost) > 0 || len(next.served()) != 2 {
			t.Errorf("result %+v", result)
		}
	})
}

// A damaged byte costs a part of its segment, and a restore of the restored cluster has the rest.
func TestDamageInLargeSegment(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newCopying(t, nil)
		c.turn(true)
		c.create("orders", "segment.ms=86400000")
		for at := range 3 {
			c.must(c.client.ProduceSync(c.ctx, &kgo.Record{Topic: "orders", Key: make([]byte, 300<<10), Value: []byte(orderAt(at))}).FirstErr())
		}
		c.must(c.Uploads.FlushTopic(c.ctx, c.Image().Topic("orders")))
		segments, size := c.objects("orders")
		c.bucket.Corrupt(segments[0], size/2, 1)
		r := c.remains().without("/packs/", "")
		for _, lost := range []string{"orders:1-2", ""} {
			next := r.start(t)
			result := next.restoreExactly(r.directory)
			time.Sleep(time.Minute)
			r = next.remains()
			if got := next.served(); !slices.Equal(got, []string{orderAt(0), orderAt(2)}) || lost != "" && lostOf(result) != lost {
				t.Errorf("served %v, lost %s", got, lostOf(result))
			}
		}
	})
}

// A lost abort marker must not let the producer's next commit include the aborted records.
func TestGapCommitsNoAbortedRecords(t *testing.T) {
	nodetest.RunWithBothProducers(t, func(t *testing.T) {
		c := newCopying(t, nil)
		c.turn(true)
		c.create("orders", "segment.ms=86400000")
		producer := c.Client(t, kgo.TransactionalID("tx"), kgo.DefaultProduceTopic("orders"), kgo.ProducerBatchCompression(kgo.NoCompression()))
		send := func(value string) { c.must(producer.ProduceSync(c.ctx, kgo.StringRecord(value)).FirstErr()) }
		c.must(producer.BeginTransaction())
		send("<aborted>")
		c.awaitProtected()
		send("<lost>")
		c.must(producer.EndTransaction(c.ctx, kgo.TryAbort))
		c.awaitProtected()
		c.must(producer.BeginTransaction())
		send("<committed>")
		c.must(producer.EndTransaction(c.ctx, kgo.TryCommit))
		c.awaitProtected()
		r := c.remains().without("/packs/", "<lost>")
		next := r.start(t)
		result := next.restoreExactly(r.directory)
		if got := next.served(); !slices.Equal(got, []string{"<committed>"}) || lostOf(result) != "orders:1-3" {
			t.Errorf("served %v; result %+v", got, result)
		}
	})
}

// A dry run must not promise the transactions that the restore aborts for lack of a cut.
func TestDryRunForecastsAborts(t *testing.T) {
	nodetest.RunWithBothProducers(t, func(t *testing.T) {
		c := newCopying(t, nil)
		c.turn(true)
		c.create("orders", "segment.ms=86400000")
		producer := c.Client(t, kgo.TransactionalID("tx"), kgo.DefaultProduceTopic("orders"))
		var committed []int64
		commit := func() remains {
			c.must(producer.BeginTransaction())
			c.must(producer.ProduceSync(c.ctx, kgo.StringRecord("order")).FirstErr())
			c.must(producer.EndTransaction(c.ctx, kgo.TryCommit))
			committed = append(committed, time.Now().UnixMilli())
			time.Sleep(20 * time.Second)
			c.must(c.Backups.SaveAll(c.ctx))
			return c.remains()
		}
		first := commit()
		whole := commit()
		stale := whole.without("/cuts/", "")
		maps.Copy(stale.byKey, first.byKey)
		for kept, r := range []remains{whole.without("/cuts/", ""), stale, whole} {
			next := r.start(t)
			plan, err := next.Restores.Plan(c.ctx, r.directory)
			c.must(err)
			next.restoreExactly(r.directory)
			if (len(plan.Hazards) > 0) != (kept == 0) || !plan.Sparse {
				t.Errorf("with %d transactions, the plan is %+v", kept, plan)
			}
			promised, _ := slices.BinarySearch(committed, plan.Reported)
			warns := strings.Contains(strings.Join(plan.Notes, "\n"), "will be aborted")
			if got := len(next.served()); got != kept || promised != kept || warns != (kept < len(committed)) {
				t.Errorf("%d transactions promised and %d restored, want %d; notes %q", promised, got, kept, plan.Notes)
			}
		}
	})
}

// A topic that a client has created in the new cluster is out of the way once it is purged, and its
// records do not stay in the directory that the cluster leaves.
func TestRestoreAfterPurge(t *testing.T) {
	r := smallBackup(t)
	nodetest.Run(t, func(t *testing.T) {
		c := r.start(t)
		c.must(alterCluster(c.ctx, c.adm, metadata.KeepKey, "0")) // so that the deletion purges
		c.turn(true)
		c.create("orders")
		c.order(100)
		_, err := c.adm.DeleteTopic(c.ctx, "orders")
		c.must(err)
		c.restoreExactly(r.directory)
		time.Sleep(time.Second)
		for o, err := range c.bucket.List(c.ctx, "", "") {
			c.must(err)
			content, err := bucket.ReadAll(c.ctx, c.bucket, o.Key, 1<<20)
			c.must(err)
			if bytes.Contains(content, []byte(orderAt(100))) {
				t.Errorf("%s has a purged record", o.Key)
			}
		}
	})
}

func TestRestoreComparesSettings(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newCopying(t, nil, "log.cleanup.policy=compact", "delete.topic.enable=false")
		c.must(c.Backups.SaveAll(c.ctx))
		r := c.remains()
		plan, err := r.start(t).Restores.Plan(c.ctx, r.directory)
		if err != nil || len(plan.Failed) != 1 || !strings.Contains(plan.Failed[0], "delete.topic.enable=false") {
			t.Errorf("plan %+v, %v", plan, err)
		}
		next := r.start(t, "delete.topic.enable=false")
		next.restoreExactly(r.directory)
		if all := next.Image().Config(metadata.Resource{Type: metadata.BrokerResource}); all["log.cleanup.policy"] != "compact" {
			t.Errorf("cluster-wide settings: %v", all)
		}
	})
}
