package nodes

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/clock"
	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/ownership"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

const fewShards = "offsets.topic.num.partitions=2"

// startAt starts a node that backs up its topics, at a level.
func startAt(t *testing.T, level compat.Level, set ...string) *copying {
	return startRefused(t, level, new(atomic.Value), set...)
}

// startRefused is like startAt. The node cannot create or delete the objects whose keys contain the
// text in refused, unless that is empty.
func startRefused(t *testing.T, level compat.Level, refused *atomic.Value, set ...string) *copying {
	b := buckettest.NewMem(clock.System{}, 0)
	keys := slices.Concat(copyingKeys, []string{fewShards}, set)
	n := nodetest.NewNode(t, nodetest.Load(t, nodetest.Dir(t), keys...), nodetest.Disk(t))
	n.Deps.Bucket, n.Deps.Highest = refusingBucket{b, refused}, level
	c := copyingOn(t, b, n)
	c.turn(true)
	return c
}

type refusingBucket struct {
	bucket.Bucket
	refused *atomic.Value
}

func (b refusingBucket) check(keys ...string) error {
	if part, _ := b.refused.Load().(string); part != "" && strings.Contains(fmt.Sprint(keys), part) {
		return errors.New("the bucket refuses " + part)
	}
	return nil
}

func (b refusingBucket) Create(ctx context.Context, key string, content io.Reader, size int64) error {
	if err := b.check(key); err != nil {
		return err
	}
	return b.Bucket.Create(ctx, key, content, size)
}

func (b refusingBucket) Delete(ctx context.Context, keys ...string) error {
	if err := b.check(keys...); err != nil {
		return err
	}
	return b.Bucket.Delete(ctx, keys...)
}

// follower starts a standby of the node, and lets it catch up.
func (c *copying) follower(set ...string) *copying {
	time.Sleep(15 * time.Second)
	standby := newCopying(c.t, c.bucket, append(set, fewShards)...)
	c.must(alterCluster(c.ctx, standby.adm, metadata.FollowsKey, c.Image().BucketDirectory()))
	time.Sleep(5 * time.Second)
	return standby
}

func (c *copying) promote() {
	c.must(alterCluster(c.ctx, c.adm, metadata.PromoteKey, c.Image().Follows()))
	testkit.Eventually(c.t, "the promotion", func() bool { return c.Image().Follows() == "" })
}

// writeTen writes ten values for one key.
func (c *copying) writeTen(topic string) {
	for i := range 10 {
		nodetest.MustProduce(c.t, c.client, &kgo.Record{Topic: topic, Key: []byte("key"), Value: fmt.Append(nil, i)})
	}
}

// queueAt creates a share group that has finished a topic up to an offset.
func (c *copying) queueAt(group, topic string, offset int64) {
	c.t.Helper()
	req := &kmsg.AlterShareGroupOffsetsRequest{GroupID: group, Topics: []kmsg.AlterShareGroupOffsetsRequestTopic{{
		Topic: topic, Partitions: []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{StartOffset: offset}},
	}}}
	if resp, err := req.RequestWith(c.ctx, c.client); err != nil || resp.ErrorCode != 0 {
		c.t.Fatal(resp, err)
	}
}

func (c *copying) deleteGroups(groups ...string) {
	c.t.Helper()
	deleted, err := c.adm.DeleteGroups(c.ctx, groups...)
	c.must(err)
	c.must(deleted.Error())
}

// wantGroups compares the node's groups, each with its offsets or share starts.
func (c *copying) wantGroups(when, want string) {
	c.t.Helper()
	views, _ := c.Groups.ShardViews(c.ctx)
	var all []string
	for _, v := range views {
		text := v.Group
		for _, o := range v.Offsets {
			text += fmt.Sprintf(" %s/%d@%d", o.Topic, o.Partition, o.Offset)
		}
		for _, s := range v.Shares {
			text += fmt.Sprintf(" %s/%d@%d", s.Topic, s.Partition, s.State.Start())
		}
		all = append(all, text)
	}
	if slices.Sort(all); strings.Join(all, ", ") != want {
		c.t.Errorf("%s: the groups are %q, want %s", when, all, want)
	}
}

func (c *copying) wantStored(when, topic string, want int) {
	c.t.Helper()
	if got := len(stored(c.t, c.Node, topic)); got != want {
		c.t.Errorf("%s: %s has %d records, want %d", when, topic, got, want)
	}
}

// The primary checks retention and compaction rarely, so its queue is in time for the expired
// records. The standby checks often, and gets the records before the queue.
func TestStandbyKeepsWaitingJobs(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := startAt(t, compat.Newest, "log.retention.check.interval.ms=3600000", "log.cleaner.backoff.ms=3600000")
		standby := c.follower()
		c.create("mails", "retention.ms=1000", "segment.ms=3600000")
		c.create("state", "max.compaction.lag.ms=1000")
		c.writeTen("mails")
		c.writeTen("state")
		time.Sleep(8 * time.Second)
		c.queueAt("workers", "mails", 0)
		c.queueAt("workers", "state", 0)
		later := c.follower()
		time.Sleep(time.Minute)
		standby.promote()
		time.Sleep(5 * time.Second)
		for _, topic := range []string{"mails", "state"} {
			standby.wantStored("after the promotion", topic, 10)
			later.wantStored("on a new standby", topic, 10)
		}
	})
}

// The report with a new queue is minutes late, while its records arrive. Once it is there, the
// standby applies the limits by itself, although the primary has not checked them yet.
func TestStandbyWaitsForLateReports(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		var refused atomic.Value
		c := startRefused(t, compat.Newest, &refused,
			"log.retention.check.interval.ms=3600000", "log.cleaner.backoff.ms=3600000")
		c.create("mails", "retention.ms=1000", "segment.ms=3600000")
		c.create("state", "max.compaction.lag.ms=1000")
		standby := c.follower()
		refused.Store("/nodes/")
		for _, topic := range []string{"mails", "state"} {
			c.queueAt("workers", topic, 4)
			c.writeTen(topic)
		}
		time.Sleep(3 * time.Minute)
		standby.wantStored("without the report", "mails", 10)
		standby.wantStored("without the report", "state", 10)
		refused.Store("")
		c.deleteGroups("workers")
		time.Sleep(3 * time.Minute)
		standby.wantStored("after the queue's deletion", "mails", 0)
		standby.wantStored("after the queue's deletion", "state", 1)
	})
}

// Records that no queue holds, or only a deleted one, leave the standby too.
func TestStandbyStillDeletesRecords(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := startAt(t, compat.Newest)
		c.create("mails", "retention.ms=1000")
		c.create("state", "max.compaction.lag.ms=1000")
		for _, topic := range []string{"mails", "state"} {
			c.queueAt("workers", topic, 0)
			c.writeTen(topic)
		}
		standby := c.follower()
		standby.wantStored("with the queue", "mails", 10)
		standby.wantStored("with the queue", "state", 10)
		c.deleteGroups("workers")
		time.Sleep(2 * time.Minute) // without region.publish.interval.ms, reports are a minute apart
		standby.wantStored("without the queue", "mails", 0)
		standby.wantStored("without the queue", "state", 1)
	})
}

// An erasure on the standby does not wait for backup.interval.ms.
func TestStandbyCompactsSoon(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := startAt(t, compat.Newest, "backup.interval.ms=600000", "region.publish.interval.ms=1000")
		c.create("state", "max.compaction.lag.ms=1000")
		standby := c.follower()
		c.writeTen("state")
		time.Sleep(30 * time.Second)
		standby.wantStored("after 30 s", "state", 1)
	})
}

func TestStandbyCopiesRemovals(t *testing.T) {
	for _, level := range []compat.Level{compat.StandbyState.Level - 1, compat.Newest} {
		nodetest.Sub(t, fmt.Sprint("primary at level ", level), func(t *testing.T) {
			c := startAt(t, level)
			for _, topic := range []string{"a", "b"} {
				c.create(topic)
				c.writeTen(topic)
				commitAt(c.ctx, t, c.adm, "both", topic, 1)
				c.queueAt("queue", topic, 2)
			}
			for _, name := range []string{"first", "second"} {
				commitAt(c.ctx, t, c.adm, name, "a", 3)
				c.queueAt(name+"-queue", "a", 4)
			}
			standby := c.follower()
			commitAt(c.ctx, t, standby.adm, "own", "a", 5)
			c.deleteGroups("first", "first-queue")
			time.Sleep(15 * time.Second)
			standby.wantGroups("while it runs",
				"both a/0@1 b/0@1, own a/0@5, queue a/0@2 b/0@2, second a/0@3, second-queue a/0@4")

			standby.Stop(t)
			c.deleteGroups("second", "second-queue")
			_, err := c.adm.DeleteOffsets(c.ctx, "both", kadm.TopicsSet{"b": {0: {}}})
			c.must(err)
			_, err = c.Groups.DeleteShareOffsets("queue", []string{"b"}).Wait(c.ctx)
			c.must(err)
			time.Sleep(15 * time.Second)
			standby = startCopying(t, c.bucket, standby.Config)
			time.Sleep(5 * time.Second)
			const left = "both a/0@1, own a/0@5, queue a/0@2"
			standby.wantGroups("after a restart", left)
			standby.promote()
			standby.wantGroups("after the promotion", left)
		})
	}
}

func (c *copying) reportKeys() []string {
	keys, err := ownership.ListReports(c.ctx, c.bucket, c.Image().BucketDirectory())
	c.must(err)
	return keys
}

// A group that the bucket lacks is not deleted: its report may be lost, or not have arrived.
func TestStandbyKeepsGroupsOfLostReports(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := startAt(t, compat.Newest)
		c.create("a")
		c.writeTen("a")
		commitAt(c.ctx, t, c.adm, "early", "a", 1)
		time.Sleep(15 * time.Second)
		early := c.remains()
		commitAt(c.ctx, t, c.adm, "late", "a", 2)
		c.queueAt("queue", "a", 3)
		standby := c.follower()
		c.Stop(t)
		c.must(c.bucket.Delete(c.ctx, c.reportKeys()...))
		for _, when := range []string{"without reports", "with an old report"} {
			standby = standby.restarted()
			time.Sleep(70 * time.Second)
			standby.wantGroups(when, "early a/0@1, late a/0@2, queue a/0@3")
			status, err := standby.Region(c.ctx)
			c.must(err)
			if said := strings.Contains(fmt.Sprint(status.Problems), "lacks the groups"); said != (len(c.reportKeys()) == 0) {
				t.Errorf("%s: problems %q", when, status.Problems)
			}
			for key, content := range early.byKey {
				if strings.Contains(key, "/nodes/") {
					c.must(c.bucket.Replace(c.ctx, key, content))
				}
			}
		}
	})
}

// The last report of a node that is down has a group that was deleted later.
func TestRestoreOmitsDeletedGroups(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		ctx := testkit.Context(t, time.Hour)
		set := []string{"bucket=file:///unused", "backup.enable=true", "offsets.topic.num.partitions=1"}
		lost := nodetest.NewCluster(t, 3, set...)
		adm := kadm.NewClient(lost.Client())
		nodetest.CreateReplicated(t, adm, "orders")
		commitAt(ctx, t, adm, "deleted", "orders", 0)
		commitAt(ctx, t, adm, "kept", "orders", 0)
		time.Sleep(15 * time.Second)
		img := lost.Nodes[0].Image()
		lost.Stop(int(img.Topic(kafka.OffsetsTopic).Partitions.At(0).Leader) - 1)
		time.Sleep(10 * time.Second)
		deleted, err := kadm.NewClient(lost.Client()).DeleteGroups(ctx, "deleted")
		mustSucceed(t, err)
		mustSucceed(t, deleted.Error())
		time.Sleep(15 * time.Second)
		next := newCopying(t, lost.Bucket.(*buckettest.Mem), fewShards)
		if result := runRestore(ctx, t, next.Node, img.BucketDirectory()); result.Groups != 1 {
			t.Errorf("%d groups are restored", result.Groups)
		}
		next.wantGroups("after the restore", "kept orders/0@0")
	})
}

// member reads the ten records of a topic as a member of a group, and commits.
func (c *copying) member(group, topic string) *kgo.Client {
	client := c.Client(c.t, kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic), kgo.DisableAutoCommit())
	nodetest.ConsumeSet(c.t, client, 10)
	c.must(client.CommitUncommittedOffsets(c.ctx))
	return client
}

func (c *copying) addPartition(topic string) {
	c.t.Helper()
	added, err := c.adm.CreatePartitions(c.ctx, 1, topic)
	c.must(err)
	c.must(added.Error())
	time.Sleep(15 * time.Second)
}

// Only a group that had members starts at offset 0 in an added partition, whenever that is added.
// Partition 1 got its offset from the commit, because it was empty then.
func TestRestoredGroupReadsAddedPartitions(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := startAt(t, compat.Newest)
		c.create("a")
		c.writeTen("a")
		c.addPartition("a")
		c.member("joined", "a").Close()
		commitAt(c.ctx, t, c.adm, "plain", "a", 1)
		standby := c.follower()
		before := c.remains()
		c.addPartition("a")
		r := c.remains().withOlder(before, "/nodes/")
		restored := r.start(t, fewShards)
		runRestore(c.ctx, t, restored.Node, r.directory)
		c.Stop(t)
		standby.promote()
		for name, next := range map[string]*copying{"restored": restored, "promoted": standby} {
			next.wantGroups(name, "joined a/0@10 a/1@0 a/2@0, plain a/0@1")
			next = next.restarted()
			next.addPartition("a")
			next.wantGroups(name+" and extended", "joined a/0@10 a/1@0 a/2@0 a/3@0, plain a/0@1")
		}
	})
}

// A member of an idle topic commits nothing for longer than offsets are kept.
func TestPromotedGroupKeepsOldOffsets(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		expiry := []string{"offsets.retention.minutes=1", "offsets.retention.check.interval.ms=1000"}
		c := startAt(t, compat.Newest, expiry...)
		c.create("a", "retention.ms=20000")
		c.writeTen("a")
		member := c.member("joined", "a")
		commitAt(c.ctx, t, c.adm, "plain", "a", 10)
		standby := c.follower(expiry...)
		time.Sleep(2 * time.Minute)
		standby.wantGroups("while it follows", "joined a/0@10")
		standby.promote()
		member.Close()
		time.Sleep(time.Minute)
		standby.wantGroups("after the promotion", "joined a/0@10")
		time.Sleep(30 * time.Second)
		standby.wantGroups("once it is unused", "")
	})
}

func TestRestartedStandbyRemembersItsCut(t *testing.T) {
	nodetest.RunWithBothProducers(t, func(t *testing.T) {
		c := standbyWithoutCuts(t, true).restarted()
		c.promote()
		if result := c.awaitResult(); len(result.Aborted) > 0 || len(c.served()) != 2 {
			t.Errorf("result %+v", result)
		}
		time.Sleep(5 * time.Second)
		if _, err := c.Deps.FS.Stat(cutFile(c.Node)); err == nil {
			t.Error("the cut stays after the promotion")
		}
	})
}

func cutFile(n *nodetest.Node) string { return path.Join(n.Config.DataDir, "standby.cut") }

// A cluster that is idle, or too old to answer, is still noticed. One that has just failed is not
// mistaken for it, even if its last reports arrive late.
func TestKnock(t *testing.T) {
	for _, level := range []compat.Level{compat.Knocks.Level - 1, compat.Newest} {
		nodetest.Sub(t, fmt.Sprint("owner at level ", level), func(t *testing.T) {
			c := startAt(t, level)
			c.create("a")
			next := newCopying(t, c.bucket)
			time.Sleep(20 * time.Second)
			runs := func() bool {
				for {
					life, err := next.Backups.Knock(c.ctx, c.Image().ClusterID())
					if c.must(err); life.Running || life.Left == 0 {
						return life.Running
					}
				}
			}
			if !runs() {
				t.Error("the running cluster is not noticed")
			}
			c.Stop(t)
			reports := c.reportKeys()
			last := reports[len(reports)-1]
			content := c.remains().byKey[last]
			c.must(c.bucket.Delete(c.ctx, last))
			time.AfterFunc(3*time.Second, func() { _ = c.bucket.Replace(c.ctx, last, content) })
			began := time.Now()
			if runs() {
				t.Error("the stopped cluster seems to run")
			}
			if took := time.Since(began); level.Has(compat.Knocks) && took > 15*time.Second {
				t.Errorf("that has taken %v", took)
			}
			for o := range c.bucket.List(c.ctx, "check-", "") {
				t.Errorf("%s is left in the bucket", o.Key)
			}
		})
	}
}
