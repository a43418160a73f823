package nodes

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/http/api"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/undo"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// topicKinds are the keys of a topic without tiered storage, and with it.
var topicKinds = map[string][]string{"copy": nil, "tier": {"remote.storage.enable=true"}}

// newKeeping returns a node that keeps deletions for an hour.
func newKeeping(t *testing.T) *copying {
	c := newCopying(t, nil, "backup.enable=true", "backup.keep.ms=3600000", "http.admin.tokens="+nodetest.TokenFile(t),
		"auto.create.topics.enable=false") // or a client that still runs could recreate a deleted topic
	testkit.Eventually(t, "the cluster has the keys of the file", func() bool { return c.Image().Keep() == time.Hour })
	return c
}

// undo restores a topic, and waits until it is served.
func (c *copying) undo(source, name string, at time.Time) *api.RestoredTopicView {
	c.t.Helper()
	when := ""
	if !at.IsZero() {
		when = fmt.Sprint(at.UnixMilli())
	}
	v := c.Change(c.t, "POST /v1/topics", fmt.Sprintf(`{"name":%q,"restore_of":%q,"at":%q}`, name, source, when))
	testkit.Eventually(c.t, "the topic is loaded", func() bool { return !c.Image().Topic(name).Loading() })
	return v.Restored
}

func (c *copying) drop(topic string) {
	c.t.Helper()
	_, err := c.adm.DeleteTopic(c.ctx, topic)
	c.must(err)
}

func (c *copying) deleteBefore(topic string, offset int64) {
	c.t.Helper()
	var offsets kadm.Offsets
	offsets.AddOffset(topic, 0, offset, -1)
	results, err := c.adm.DeleteRecords(c.ctx, offsets)
	c.must(errors.Join(err, results.Error()))
}

// write produces records whose values are their offsets.
func (c *copying) write(topic string, from, to int) {
	c.t.Helper()
	client := c.Client(c.t)
	defer client.Close()
	var records []*kgo.Record
	for i := from; i < to; i++ {
		records = append(records, &kgo.Record{Topic: topic, Value: fmt.Append(nil, i)})
	}
	c.must(client.ProduceSync(c.ctx, records...).FirstErr())
}

func (c *copying) wantRecords(topic string, from, to int) {
	c.t.Helper()
	if p := c.Partition(c.t, topic); p.LogEnd() != kafka.Offset(to) || p.LogStart() != kafka.Offset(from) { // read would wait for ever
		c.t.Fatalf("%s has the offsets %d to %d, want %d to %d", topic, p.LogStart(), p.LogEnd(), from, to)
	}
	records := read(c.ctx, c.t, c.Node, topic)
	for i, r := range records {
		if want := from + i; r.Offset != int64(want) || string(r.Value) != fmt.Sprint(want) {
			c.t.Fatalf("%s has %q at offset %d, want %d", topic, r.Value, r.Offset, want)
		}
	}
	if len(records) != to-from {
		c.t.Fatalf("%s has %d records, want %d to %d", topic, len(records), from, to)
	}
}

// keysOf returns all keys in the bucket that name a topic.
func (c *copying) keysOf(id kafka.TopicID) (keys []string) {
	for o, err := range c.bucket.List(c.ctx, "", "") {
		if c.must(err); strings.Contains(o.Key, id.Hex()) {
			keys = append(keys, o.Key)
		}
	}
	return keys
}

// A topic that is deleted right after a write comes back with that write, its configuration and its
// groups. It outlasts the time for which the deleted topic is kept, and the loss of the cluster.
func TestUndoTopic(t *testing.T) {
	for kind, keys := range topicKinds {
		nodetest.Sub(t, kind, func(t *testing.T) {
			c := newKeeping(t)
			c.create("orders", append(keys, "retention.ms=999999999")...)
			c.write("orders", 0, 10)
			c.deleteBefore("orders", 3)
			var offsets kadm.Offsets
			offsets.AddOffset("orders", 0, 7, -1)
			c.must(c.adm.CommitAllOffsets(c.ctx, "readers", offsets))
			c.write("orders", 10, 12)
			old := c.Image().Topic("orders")
			c.drop("orders")
			c.Stop(t)
			time.Sleep(time.Second)

			c = startCopying(t, c.bucket, c.Config)
			if v := c.undo("orders", "orders", time.Time{}); v.Groups != 1 || v.Deleted == nil || len(v.Notes) > 1 {
				t.Errorf("the result is %+v", v)
			}
			if got := c.Image().Topic("orders").Config; !maps.Equal(got, old.Config) {
				t.Errorf("the configuration is %v, want %v", got, old.Config)
			}
			if got, err := c.adm.FetchOffsets(c.ctx, "readers"); err != nil || got["orders"][0].At != 7 {
				t.Errorf("the group has %v, %v", got, err)
			}
			c.write("orders", 12, 15)
			c.wantRecords("orders", 3, 15)
			c.WantJSON(t, `POST /v1/topics {"name":"orders","restore_of":"orders"}`, "409 overwrites nothing")
			c.WantJSON(t, `POST /v1/topics?dry_run=true {"name":"other","restore_of":"orders"}`, `200 "deleted":null`)

			time.Sleep(70 * time.Minute)
			if kept, left := undo.Restorable(c.Image()), c.keysOf(old.ID); kept != nil || (left == nil) != (kind == "copy") {
				t.Errorf("after its time, %v is kept, and the bucket has %v", kept, left)
			}
			c.awaitProtected()
			c.replace().wantRecords("orders", 3, 15)
		})
	}
}

// Records that DeleteRecords and a wrong retention have taken come back, all or as of a time, until
// their time is over.
func TestUndoRecords(t *testing.T) {
	for kind, keys := range topicKinds {
		nodetest.Sub(t, kind, func(t *testing.T) {
			c := newKeeping(t)
			c.create("orders", keys...)
			step := func(f func()) time.Time {
				f()
				time.Sleep(10 * time.Second)
				defer time.Sleep(time.Second)
				return time.Now()
			}
			first := step(func() { c.write("orders", 0, 10) })
			second := step(func() { c.deleteBefore("orders", 4); c.write("orders", 10, 20) })
			time.Sleep(30 * time.Minute)
			step(func() { c.write("orders", 20, 25); c.alter("orders", "retention.ms", "1") })
			if starts, err := c.adm.ListStartOffsets(c.ctx, "orders"); err != nil || starts["orders"][0].Offset != 25 {
				t.Fatalf("the topic starts at %v, %v", starts, err)
			}
			restores := func(name string, at time.Time, from, to int) {
				t.Helper()
				c.undo("orders", name, at)
				time.Sleep(5 * time.Second) // the wrong retention must not be inherited
				c.wantRecords(name, from, to)
				c.Change(t, "DELETE /v1/topics/"+name+"?purge=true", "")
			}
			restores("all", time.Time{}, 0, 25)
			restores("first", first, 0, 10)
			restores("second", second, 4, 20)
			time.Sleep(35 * time.Minute)
			restores("later", time.Time{}, 4, 25)
			time.Sleep(35 * time.Minute)
			if keys, _ := c.objects("orders"); keys != nil || c.tier("orders").Restorable > 0 {
				t.Errorf("the bucket still has %v of the tier %+v", keys, c.tier("orders"))
			}
		})
	}
}

// Compaction that was turned on by mistake also removes records from the time before the mistake.
func TestUndoOfAMistakenCompaction(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newKeeping(t)
		c.create("state")
		c.alter("state", "cleanup.policy", "delete")
		c.churn(10)
		time.Sleep(time.Minute)
		then := time.Now()
		warns := func(name string, at time.Time) bool {
			return strings.Contains(strings.Join(c.undo("state", name, at).Notes, "\n"), "compaction has run on 1 of 1 partitions")
		}
		if warns("whole", then) {
			t.Error("a warning before any compaction")
		}
		c.alter("state", "cleanup.policy", "compact")
		c.churn(1)
		time.Sleep(2 * time.Hour)
		c.alter("state", "cleanup.policy", "delete")
		c.churn(1)
		if !warns("then", then) || !warns("latest", time.Time{}) {
			t.Error("no warning after the compaction")
		}
	})
}

// A compacted topic comes back with its last state. For an earlier time, the result says that
// compaction has changed it.
func TestUndoCompacted(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newKeeping(t)
		c.create("state")
		c.churn(20)
		then := time.Now()
		c.churn(40)
		c.drop("state")
		if v := c.undo("state", "then", then); !slices.ContainsFunc(v.Notes, func(n string) bool { return strings.Contains(n, "compacted since") }) {
			t.Errorf("the result is %+v", v)
		}
		if l, err := c.Partition(t, "then").Log(); err != nil {
			t.Fatal(err)
		} else if last, _, err := l.ReadCopy(nil, c.tier("then").End-1, 1<<20, c.tier("then").End, true); err != nil || len(last) == 0 {
			t.Errorf("no batch leads consumers to the end: %v", err)
		}
		c.undo("state", "state", time.Time{})
		c.checkState(c.Node)
		c.client.PurgeTopicsFromClient("state")
		c.churn(20)
		c.awaitProtected()
		c = c.replace()
		c.checkState(c.Node)
	})
}

// A topic that a client creates again does not hide the deleted one. A purge then needs an ID.
func TestPurge(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newKeeping(t)
		c.create("orders")
		c.write("orders", 0, 5)
		old := c.Image().Topic("orders").ID
		c.drop("orders")
		c.create("orders")
		c.write("orders", 0, 2)
		c.undo("orders", "before", time.Time{})
		c.wantRecords("before", 0, 5)
		for _, query := range []string{"?purge=true", "?purge=true&dry_run=true"} {
			c.WantJSON(t, "DELETE /v1/topics/orders"+query, "400 purge each by its ID")
		}
		c.Change(t, "DELETE /v1/topics/"+old.String()+"?purge=true", "")
		if len(undo.Restorable(c.Image())) > 0 || c.Image().Topic("orders") == nil {
			t.Fatal("the purge of an ID has missed its topic")
		}
		c.Change(t, "DELETE /v1/topics/orders?purge=true", "")
		c.WantJSON(t, `POST /v1/topics {"name":"orders","restore_of":"orders"}`, "404 no topic orders exists or is kept")
		if time.Sleep(5 * time.Minute); c.keysOf(old) != nil {
			t.Errorf("the bucket still has %v", c.keysOf(old))
		}
		c.wantRecords("before", 0, 5)
	})
}

// A topic is not deleted while its last records cannot be saved, except by a purge.
func TestDeletionNeedsBucket(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newKeeping(t)
		c.create("orders")
		c.awaitProtected()
		c.bucket.SetFaults(buckettest.Faults{Away: true})
		c.write("orders", 0, 5)
		if status, body := c.Request(t, "DELETE /v1/topics/orders?dry_run=true", ""); status == 200 || !strings.Contains(body, "cannot write to the bucket") {
			t.Errorf("the dry run has status %d: %s", status, body)
		}
		if r, err := c.adm.DeleteTopic(c.ctx, "orders"); !errors.Is(err, kerr.RequestTimedOut) || !strings.Contains(r.ErrMessage, "--purge") {
			t.Fatalf("the result is %+v, %v", r, err)
		}
		began := time.Now()
		if c.write("orders", 5, 6); time.Since(began) > time.Second {
			t.Errorf("a producer waited for %v", time.Since(began))
		}
		if status, body := c.Request(t, "DELETE /v1/topics/orders?purge=true", ""); !strings.Contains(body, "stays in the bucket") || c.Image().Topic("orders") != nil {
			t.Errorf("status %d: %s", status, body)
		}
	})
}

// Without the key, nothing is kept. Setting it to 0 releases what was kept.
func TestKeepNothing(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newKeeping(t)
		var ids []kafka.TopicID
		for _, topic := range []string{"before", "after"} {
			c.create(topic)
			c.write(topic, 0, 5)
			c.awaitProtected()
			ids = append(ids, c.Image().Topic(topic).ID)
			c.drop(topic)
			c.must(alterCluster(c.ctx, c.adm, metadata.KeepKey, "0"))
		}
		c.WantJSON(t, `POST /v1/topics {"name":"after","restore_of":"after"}`, "400 keeps nothing")
		time.Sleep(5 * time.Minute)
		if left := append(c.keysOf(ids[0]), c.keysOf(ids[1])...); left != nil {
			t.Errorf("the bucket still has %v", left)
		}
	})
}

// A restore needs the rights to read the old topic and to create the new one, whether a name or an
// ID says which is the old one.
func TestUndoRights(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.StartSecured(t, "http.changes=on", "backup.enable=true", "backup.keep.ms=3600000")
		testkit.Eventually(t, "the cluster has the keys of the file", func() bool { return n.Image().Keep() > 0 })
		rule := kadm.NewACLs().Topics("mine").Allow("User:reader", "User:monitor").Operations(kadm.OpCreate)
		if _, err := kadm.NewClient(n.Admin).CreateACLs(t.Context(), rule.AllowHosts().ResourcePatternType(kadm.ACLPatternLiteral)); err != nil {
			t.Fatal(err)
		}
		id := n.Image().Topic("payroll").ID.String()
		n.Change(t, "DELETE /v1/topics/payroll", "")
		request := func(source, name string) string {
			return fmt.Sprintf(`POST /v1/topics {"name":%q,"restore_of":%q}`, name, source)
		}
		reader, monitor := nodetest.User("reader", ""), nodetest.User("monitor", "")
		n.WantShown(t, monitor, request("payroll", "mine"), http.StatusForbidden, "", "")
		n.WantShown(t, monitor, request(id, "mine"), http.StatusForbidden, "", "payroll")
		n.WantShown(t, reader, request("payroll", "payroll"), http.StatusForbidden, "", "")
		n.WantShown(t, reader, "DELETE /v1/topics/payroll?purge=true", http.StatusForbidden, "", "")
		n.WantShown(t, monitor, "DELETE /v1/topics/"+id+"?purge=true", http.StatusForbidden, "", "payroll")
		n.WantShown(t, reader, request(id, "mine"), http.StatusCreated, "payroll", "")
	})
}

// A deletion first replaces the objects that the bucket has lost.
func TestDeletionMendsBackup(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newKeeping(t)
		c.create("orders")
		c.write("orders", 0, 5)
		time.Sleep(20 * time.Minute) // the leader has checked the copy
		keys, _ := c.objects("orders")
		c.must(c.bucket.Delete(c.ctx, keys[0]))
		c.drop("orders")
		c.undo("orders", "orders", time.Time{})
		c.wantRecords("orders", 0, 5)
	})
}

// An object that was cut short counts as lost.
func TestDeletionMendsShortObject(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newKeeping(t)
		c.create("orders")
		c.write("orders", 0, 5)
		time.Sleep(20 * time.Minute)
		keys, _ := c.objects("orders")
		c.overwrite(keys[0], []byte("short"))
		c.drop("orders")
		c.undo("orders", "orders", time.Time{})
		c.wantRecords("orders", 0, 5)
	})
}

func (c *copying) overwrite(key string, content []byte) {
	c.t.Helper()
	c.must(c.bucket.Delete(c.ctx, key))
	c.must(bucket.Ensure(c.ctx, c.bucket, key, content))
}

// A verification covers what can be restored: deleted records, and deleted topics.
func TestVerifyKept(t *testing.T) {
	for kind, keys := range topicKinds {
		nodetest.Sub(t, kind, func(t *testing.T) {
			c := newKeeping(t)
			c.create("orders", keys...)
			c.write("orders", 0, 5)
			c.deleteBefore("orders", 5)
			first, _ := c.objects("orders")
			c.write("orders", 5, 10)
			time.Sleep(20 * time.Minute)
			want := func(objects int, missing ...string) {
				t.Helper()
				var v api.TierVerification
				_, body := c.Get(t, "/v1/tier/verify?read=true")
				c.must(json.Unmarshal([]byte(body), &v))
				var got []string
				for _, f := range v.Findings {
					got = append(got, f.Kind+" "+f.Topic+" "+f.Object)
				}
				if v.Objects != objects || !slices.Equal(got, missing) {
					t.Fatalf("%d objects are verified, with the findings %q; want %d and %q", v.Objects, got, objects, missing)
				}
			}
			want(2)
			c.drop("orders")
			want(2)
			c.must(c.bucket.Delete(c.ctx, first[0]))
			want(1, "missing orders "+first[0])
		})
	}
}
