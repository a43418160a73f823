package nodes

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/node/http/api"
	"chronik/internal/remote/undo"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
	"chronik/internal/views/table/latest"
)

var tableKeys = []string{"chronik.table=iceberg", "chronik.table.interval.ms=1000", "chronik.table.latest=true"}

func (c *copying) wantRows(topic string, want int64) {
	c.t.Helper()
	time.Sleep(time.Minute)
	if got := nodetest.TableRows(c.ctx, c.Node, topic); got != want {
		c.t.Fatalf("the table of %s has %d rows, want %d", topic, got, want)
	}
	// The records have no keys, so the table of latest rows counts each row of the first one.
	second, err := c.Tables.LoadLatest(c.ctx, c.Image().Topic(topic))
	if c.must(err); latest.StateOf(second).Keyless != want {
		c.t.Fatalf("the latest rows of %s have the state %+v, want %d records", topic, latest.StateOf(second), want)
	}
}

func (c *copying) purge(nameOrID string) (notes []string) {
	c.t.Helper()
	if v := c.Change(c.t, "DELETE /v1/topics/"+nameOrID+"?purge=true", "").Deleted; v != nil {
		return v.Notes
	}
	return nil
}

func hasNote(notes []string, part string) bool {
	return slices.ContainsFunc(notes, func(note string) bool { return strings.Contains(note, part) })
}

// A table keeps the rows that its topic has deleted through any number of undos, and a purge of the
// name erases it with all incarnations of the topic.
func TestUndoContinuesTheTable(t *testing.T) {
	for kind, keys := range topicKinds {
		nodetest.Sub(t, kind, func(t *testing.T) {
			c := newKeeping(t)
			c.create("orders", slices.Concat(keys, tableKeys)...)
			first := c.Image().Topic("orders").ID
			for i, deleted := range []int64{8, 20, 20} { // the second undo has an empty log
				c.write("orders", 10*i, 10*i+10)
				c.wantRows("orders", int64(10*i+10))
				c.deleteBefore("orders", deleted)
				c.drop("orders")
				if notes := c.undo("orders", "orders", time.Time{}).Notes; hasNote(notes, "Iceberg") {
					t.Errorf("the notes are %q", notes)
				}
				c.wantRows("orders", int64(10*i+10))
			}
			if notes := c.purge(first.String()); !hasNote(notes, "several IDs") {
				t.Errorf("the purge of the first ID says %q", notes)
			}
			c.wantRows("orders", 30)
			if notes := c.purge("orders"); !hasNote(notes, "Iceberg") || hasNote(notes, "forks") {
				t.Errorf("the purge says %q", notes)
			}
			time.Sleep(15 * time.Minute)
			if kept, left := undo.Restorable(c.Image()), c.keysOf(first); kept != nil || left != nil {
				t.Errorf("after the purge, %v is kept, and the bucket has %v", kept, left)
			}
		})
	}
}

// A cluster that replaces a lost one knows which table a topic continues.
func TestUndoOutlastsTheCluster(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newKeeping(t)
		c.create("orders", tableKeys...)
		c.write("orders", 0, 10)
		c.wantRows("orders", 10)
		c.deleteBefore("orders", 8)
		c.drop("orders")
		c.undo("orders", "orders", time.Time{})
		c.wantRows("orders", 10)
		c.awaitProtected()
		c = c.replace()
		c.write("orders", 10, 12)
		c.wantRows("orders", 12)
	})
}

// Only one topic writes to a table. A copy does not, and an undo that is repeated removes the rows
// of the first attempt.
func TestTableHasOneHeir(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newKeeping(t)
		c.create("orders", tableKeys...)
		first := c.Image().Topic("orders").ID
		c.write("orders", 0, 10)
		c.wantRows("orders", 10)
		c.deleteBefore("orders", 8)
		c.drop("orders")
		wantCopy := func(source, name string) {
			t.Helper()
			if notes := c.undo(source, name, time.Time{}).Notes; !hasNote(notes, "/tables/orders-"+first.Hex()) {
				t.Errorf("the copy %s has the notes %q", name, notes)
			}
			c.wantRows(name, 2)
			if notes := c.purge(c.Image().Topic(name).ID.String()); !hasNote(notes, first.String()) {
				t.Errorf("the purge of the copy %s says %q", name, notes)
			}
		}
		wantCopy("orders", "look")

		c.undo("orders", "orders", time.Time{})
		c.write("orders", 10, 15)
		c.wantRows("orders", 15)
		second := c.Image().Topic("orders").ID
		c.drop("orders")
		wantCopy(first.String(), "orders")

		c.purge(second.String())
		c.undo("orders", "orders", time.Time{})
		c.wantRows("orders", 10)
		c.write("orders", 10, 12)
		c.wantRows("orders", 12)
	})
}

// A group that starts at the end gets no offsets that it did not have, but reads a partition that
// is added later from its start, even if the coordinator has forgotten the group meanwhile.
func TestUndoKeepsWhereGroupsStart(t *testing.T) {
	for _, pause := range []time.Duration{time.Second, 30 * time.Minute} {
		nodetest.Sub(t, pause.String(), func(t *testing.T) {
			c := newKeeping(t)
			nodetest.CreateTopic(t, c.adm, "orders", 2)
			nodetest.ProduceTo(t, c.Node, "orders", 0, 5)
			nodetest.ProduceTo(t, c.Node, "orders", 1, 5)
			member := c.Client(t, kgo.ConsumerGroup("mailer"), kgo.ConsumeTopics("orders"), kgo.DisableAutoCommit())
			c.must(member.PollFetches(c.ctx).Err())
			c.must(member.CommitRecords(c.ctx, &kgo.Record{Topic: "orders", Offset: 4, LeaderEpoch: -1}))
			member.Close()
			commitAt(c.ctx, t, c.adm, "manual", "orders", 5)
			c.drop("orders")
			time.Sleep(pause)
			c.undo("orders", "orders", time.Time{})
			_, err := c.adm.UpdatePartitions(c.ctx, 3, "orders")
			c.must(err)
			time.Sleep(5 * time.Second)
			for group, want := range map[string]string{"mailer": "map[0:5 2:0]", "manual": "map[0:5]"} {
				all, err := c.adm.FetchOffsets(c.ctx, group)
				c.must(err)
				got := map[int32]int64{}
				all.Each(func(o kadm.OffsetResponse) { got[o.Partition] = o.At })
				if fmt.Sprint(got) != want {
					t.Errorf("group %s has the offsets %v, want %s", group, got, want)
				}
			}
		})
	}
}

// startQueue creates the share group q of the topic jobs. Its dead letters have no copies.
func (c *copying) startQueue() {
	c.t.Helper()
	c.create("jobs")
	c.create("dlq.jobs", "errors.deadletterqueue.group.enable=true", "retention.ms=-1")
	c.Change(c.t, "PATCH /v1/offsets/q", `{"to": "start", "topics": ["jobs"], "share": true}`)
	nodetest.SetQueueKeys(c.t, c.client, "q", "errors.deadletterqueue.topic.name=dlq.jobs", "share.isolation.level=read_committed")
}

// work gets one job, after it has produced one with the key, unless that is empty.
func (c *copying) work(key string, ack kgo.AckStatus) (got string) {
	c.t.Helper()
	member := c.Client(c.t, kgo.ShareGroup("q"), kgo.ConsumeTopics("jobs"))
	defer time.Sleep(10 * time.Second) // for the dead letter
	defer member.Close()
	if key != "" {
		nodetest.MustProduce(c.t, member, &kgo.Record{Topic: "jobs", Key: []byte(key), Value: []byte(key)})
	}
	records := nodetest.PollQueue(c.t, member, 1)
	member.MarkAcks(ack, records...)
	return string(records[0].Key)
}

// wantRetry checks that a retry sends one job, and finishes that.
func (c *copying) wantRetry(key string) {
	c.t.Helper()
	if v := c.Change(c.t, "PATCH /v1/dead-letters/q", "").Retry; v.Sent != 1 {
		c.t.Fatalf("the retry is %+v, want only %s", v, key)
	}
	if got := c.work("", kgo.AckAccept); got != key {
		c.t.Fatalf("the queue has delivered %s, want %s", got, key)
	}
}

// A queue resumes after an undo of both of its topics, and so do its retries.
func TestUndoKeepsDeadLetters(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newKeeping(t)
		c.startQueue()
		for _, key := range []string{"a", "b", "c"} {
			c.work(key, kgo.AckReject)
			for _, topic := range []string{"jobs", "dlq.jobs"} {
				c.drop(topic)
				c.undo(topic, topic, time.Time{})
			}
			c.wantRetry(key)
		}

		c.work("d", kgo.AckReject)
		c.drop("jobs")
		c.create("jobs")
		c.Change(t, "PATCH /v1/offsets/q", `{"to": "start", "topics": ["jobs"], "share": true}`)
		c.WantJSON(t, "PATCH /v1/dead-letters/q", "409 deleted and created again")
	})
}

// The position of retries outlives idle groups and their deletion, but not its dead letters.
func TestRetryPositionLivesAsLongAsItsLetters(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		const position = "q.chronik-retry"
		c := newCopying(t, nil, "group.max.idle.ms=60000", "offsets.retention.check.interval.ms=10000",
			"http.admin.tokens="+nodetest.TokenFile(t))
		c.startQueue()
		c.work("a", kgo.AckReject)
		c.wantRetry("a")
		time.Sleep(5 * time.Minute)
		if results, _ := c.adm.DeleteGroups(c.ctx, position); !errors.Is(results.Error(), kerr.PolicyViolation) {
			t.Errorf("DeleteGroups has the result %+v", results)
		}
		if _, err := c.adm.DeleteOffsets(c.ctx, position, kadm.TopicsSet{"dlq.jobs": {0: {}}}); !errors.Is(err, kerr.PolicyViolation) {
			t.Errorf("OffsetDelete has the error %v", err)
		}
		for _, query := range []string{"?dry_run=true", ""} {
			if status, body := c.Request(t, "DELETE /v1/consumer-groups/"+position+query, ""); status/100 != 4 || !strings.Contains(body, "--delete-config") {
				t.Errorf("%s: status %d: %s", query, status, body)
			}
		}
		c.work("b", kgo.AckReject)
		c.wantRetry("b")

		// Neither another group with such a name is protected, nor a position without letters.
		commitAt(c.ctx, t, c.adm, "other.chronik-retry", "dlq.jobs", 1)
		c.Change(t, "DELETE /v1/consumer-groups/other.chronik-retry", "")
		c.deleteBefore("dlq.jobs", 2)
		testkit.Eventually(t, "the position expires", func() bool {
			time.Sleep(10 * time.Second)
			all, _ := c.adm.FetchOffsets(c.ctx, position) // a removed group may be an error
			return len(all) == 0
		})

		// Nor is that of a queue that is given up.
		c.work("c", kgo.AckReject)
		c.wantRetry("c")
		nodetest.SetGroupKey(t, c.Node, "q", "errors.deadletterqueue.topic.name", "")
		c.Change(t, "DELETE /v1/consumer-groups/"+position, "")
	})
}

// A deletion promises no more than a restore of its name brings back.
func TestDeletionPromisesWhatIsKept(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newKeeping(t)
		deletion := func(query string) *api.TopicDeletionView {
			return c.Change(t, "DELETE /v1/topics/orders"+query, "").Deleted
		}
		c.create("orders", "remote.storage.enable=true")
		c.write("orders", 0, 5)
		if v := deletion("?dry_run=true"); v.Partial || v.Notes != nil {
			t.Errorf("while the topic uploads: %+v", v)
		}
		c.alter("orders", "remote.log.flush", "true")
		c.alter("orders", "remote.log.copy.disable", "true")
		c.write("orders", 5, 10)
		for _, query := range []string{"?dry_run=true", ""} {
			if v := deletion(query); !v.Partial || v.RestorableUntil == nil || !hasNote(v.Notes, "lost for good") {
				t.Errorf("%s: %+v", query, v)
			}
		}
		if notes := c.undo("orders", "before", time.Time{}).Notes; !hasNote(notes, "after the last upload") {
			t.Errorf("the restore says %q", notes)
		}

		c.create("orders")
		id := c.Image().Topic("orders").ID
		if v := deletion(""); !hasNote(v.Notes, id.String()) {
			t.Errorf("a restore of the name finds the earlier topic, but the deletion says %+v", v)
		}
	})
}

// The undo names the groups for which auto.offset.reset decides where their members continue.
func TestUndoNamesGroupsWithoutOffsets(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newKeeping(t)
		nodetest.CreateTopic(t, c.adm, "orders", 2) // in the empty partition, all groups start at 0
		c.writeTen("orders")
		c.member("committed", "orders")
		classic := c.Client(t, kgo.ConsumerGroup("classic"), kgo.ConsumeTopics("orders"), kgo.DisableAutoCommit())
		nodetest.ConsumeSet(t, classic, 10)
		modern := c.Client(t, kgo.ConsumerGroup("modern"), kgo.ConsumeTopics("orders"), kgo.DisableAutoCommit(),
			kgo.ServerSideBalancer())
		nodetest.ConsumeSet(t, modern, 10)
		c.drop("orders")
		if v := c.undo("orders", "orders", time.Time{}); v.Groups != 1 || !hasNote(v.Notes, ": classic, modern") {
			t.Errorf("the result is %+v", v)
		}
	})
}

func TestUndoByIDAsksForAName(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newKeeping(t)
		c.create("orders")
		c.write("orders", 0, 1)
		id := c.Image().Topic("orders").ID
		c.drop("orders")
		status, text := c.Request(t, "POST /v1/topics", fmt.Sprintf(`{"name":"%s","restore_of":"%[1]s"}`, id))
		if status != 400 || !strings.Contains(text, "use orders, or choose another name") {
			t.Errorf("status %d: %s", status, text)
		}
	})
}

// An undo leaves out the records that were deleted before. A later restore says where they are.
func TestRestoreAfterUndoNamesEmptiedRecords(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newKeeping(t)
		c.create("orders")
		c.write("orders", 0, 10)
		time.Sleep(time.Minute)
		before := time.Now()
		time.Sleep(time.Minute)
		c.deleteBefore("orders", 8)
		time.Sleep(time.Minute)
		c.drop("orders")
		c.undo("orders", "orders", time.Time{})
		if notes := c.undo("orders", "whole", time.Time{}).Notes; !hasNote(notes, "at an earlier time has them") {
			t.Errorf("the notes are %q", notes)
		}
		c.undo("orders", "then", before)
		c.wantStored("at the earlier time", "then", 10)
	})
}

// A deleted topic gets the replicas of a larger cluster, like those that the restore has created.
func TestUndoInALargerCluster(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newKeeping(t)
		c.create("orders")
		c.write("orders", 0, 10)
		c.drop("orders")
		c.Stop(t)
		next := nodetest.StoppedCluster(t, 3, "bucket=file:///unused", "http.admin.tokens="+nodetest.TokenFile(t))
		next.Bucket = c.bucket
		next.StartAll()
		n := next.Nodes[0]
		runRestore(c.ctx, t, n, c.Image().BucketDirectory())
		time.Sleep(10 * time.Second)
		n.Change(t, "POST /v1/topics", `{"name":"orders","restore_of":"orders"}`)
		if got := n.Image().Topic("orders").Partitions.At(0).Replicas; len(got) != 3 {
			t.Errorf("the replicas are %v", got)
		}
	})
}
