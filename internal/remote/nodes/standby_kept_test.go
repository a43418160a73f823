package nodes

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/http/api"
	"chronik/internal/remote/restore"
	"chronik/internal/testing/nodetest"
)

// wantKept compares the topics that the standby's status calls kept.
func (c *copying) wantKept(when string, want ...string) {
	c.t.Helper()
	var got []string
	for _, k := range nodetest.ViewOf[api.RegionView](c.t, c.Node, "/v1/region").Kept {
		got = append(got, k.Topic)
		if k.LastRecord == nil || k.LastRecord.After(time.Now()) {
			c.t.Errorf("%s: the last record of %s is from %v", when, k.Topic, k.LastRecord)
		}
	}
	if !slices.Equal(got, want) {
		c.t.Errorf("%s: %q are kept, want %q", when, got, want)
	}
}

// stuck returns the standby's health problem about partitions that it cannot copy, or nil.
func (c *copying) stuck() *api.HealthProblem {
	for _, p := range nodetest.ViewOf[api.HealthView](c.t, c.Node, "/v1/health").Problems {
		if p.Kind == "region_stuck" {
			return &p
		}
	}
	return nil
}

// A topic that leaves the backup stays, whether its records were in packs or in segment objects. It
// continues when it returns.
func TestStandbyKeepsTopicsWithoutBackup(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := startAt(t, compat.Newest)
		topics := []string{"flushed", "packed", "returns", "stays"}
		for _, topic := range topics {
			c.create(topic, "segment.ms=3600000")
			c.writeTen(topic)
		}
		c.create("never", metadata.TopicBackupKey+"=false")
		c.writeTen("never")
		c.flushTopic("flushed")
		c.flushTopic("returns")
		commitAt(c.ctx, t, c.adm, "reader", "flushed", 7)
		commitAt(c.ctx, t, c.adm, "reader", "packed", 8)
		standby := c.follower()
		standby.wantKept("at first")
		for _, topic := range topics[:3] {
			c.alter(topic, metadata.TopicBackupKey, "false")
		}
		time.Sleep(20 * time.Second)
		c.writeTen("returns")
		standby = standby.restarted()
		time.Sleep(90 * time.Second)
		standby.wantKept("without a backup", topics[:3]...)
		if status, err := standby.Region(c.ctx); err != nil || len(status.Problems) > 0 || standby.stuck() != nil {
			t.Errorf("status %+v, %v; problem %+v", status, err, standby.stuck())
		}
		c.alter("returns", metadata.TopicBackupKey, "true")
		time.Sleep(30 * time.Second)
		standby.wantKept("after a return", topics[:2]...)
		c.Stop(t)

		plan, err := standby.Restores.Plan(c.ctx, c.Image().BucketDirectory())
		c.must(err)
		standby.promote()
		for i, want := range []int{10, 10, 20, 10} {
			standby.wantStored("after the promotion", topics[i], want)
		}
		standby.wantGroups("after the promotion", "reader flushed/0@7 packed/0@8")
		for name, r := range map[string]*restore.Result{"the dry run": plan, "the result": standby.awaitResult()} {
			notes := strings.Join(r.Notes, "\n")
			named := strings.Contains(notes, "--purge flushed") && strings.Contains(notes, "--purge packed")
			onlyNever := slices.Equal(r.Empty, []string{"never"}) && len(r.Lost) == 1 && r.Lost[0].Topic == "never"
			if !named || !onlyNever || r.Records != 50 || len(r.Dropped) > 0 {
				t.Errorf("%s: %+v", name, r)
			}
		}
	})
}

func TestDeletionsReachKeptTopics(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := startAt(t, compat.Newest)
		topics := []string{"deleted", "expires", "recreated", "trimmed"}
		for _, topic := range topics {
			c.create(topic, "segment.ms=3600000")
			c.writeTen(topic)
		}
		c.flushTopic("trimmed")
		standby := c.follower()
		standby.Stop(t)
		_, err := c.adm.DeleteRecords(c.ctx, kadm.Offsets{"trimmed": {0: {Topic: "trimmed", At: 4}}})
		c.must(err)
		c.turn(false)
		time.Sleep(90 * time.Second) // the metadata are now saved once a minute
		standby = startCopying(t, c.bucket, standby.Config)
		time.Sleep(20 * time.Second)
		standby.wantKept("without backups", topics...)
		standby.wantStored("after a deletion that was backed up", "trimmed", 6)

		deleted := c.Image().Topic("deleted").ID
		c.client.PurgeTopicsFromClient(topics...) // it would create them again
		_, err = c.adm.DeleteTopics(c.ctx, "deleted", "recreated")
		c.must(err)
		c.create("recreated")
		c.alter("expires", "retention.ms", "1000")
		time.Sleep(4 * time.Minute)
		standby.wantKept("after the deletions", "trimmed")
		standby.wantStored("after the deletions", "recreated", 0)
		if standby.Image().TopicByID(deleted) != nil {
			t.Error("the deleted topic stays")
		}
	})
}

// The restored primary has the topic under a new ID, and without records.
func TestKeptTopicOutlivesRestore(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := startAt(t, compat.Newest)
		c.create("private", "segment.ms=3600000")
		c.writeTen("private")
		standby := c.follower()
		c.alter("private", metadata.TopicBackupKey, "false")
		time.Sleep(20 * time.Second)
		next := c.replace()
		time.Sleep(30 * time.Second)
		if status, err := standby.Region(c.ctx); err != nil || status.Cluster != next.Image().ClusterID() {
			t.Fatalf("status %+v, %v", status, err)
		}
		standby.wantStored("after the restore", "private", 10)
	})
}

// emptyLeader does to a partition what release 0.16.0 did once its topic had left the backup.
func emptyLeader(t *testing.T, standby *nodetest.Cluster, topic string) (leader *nodetest.Node) {
	meta := standby.Nodes[0].Image().Topic(topic)
	m := meta.Partitions.At(0)
	leader = standby.Nodes[m.Leader-1]
	p := leader.Partition(t, topic)
	mustSucceed(t, p.Feed(m.LeaderEpoch).Discard(p.LocalStart()))
	mustSucceed(t, leader.Controller.MirrorPartitions(t.Context(), metadata.MirrorPartitions{
		Topic: meta.ID, Reason: metadata.DiscardReason, Discards: true,
		Partitions: []metadata.MirrorPartition{{LeaderEpoch: m.LeaderEpoch + 1}},
	}))
	return leader
}

// Refused followers keep the last copies aside, and rejoin. They keep nothing of a log that is
// loaded again.
func TestFollowersOfEmptiedLeader(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := startAt(t, compat.Newest)
		starts := map[string]kafka.Offset{"whole": 0, "trimmed": 4, "reloaded": 0}
		for topic, start := range starts {
			c.create(topic, "segment.ms=3600000")
			c.writeTen(topic)
			_, err := c.adm.DeleteRecords(c.ctx, kadm.Offsets{topic: {0: {Topic: topic, At: int64(start)}}})
			c.must(err)
		}
		time.Sleep(15 * time.Second)
		standby := nodetest.StoppedCluster(t, 3, "bucket=file:///bucket", fewShards)
		standby.Bucket = c.bucket
		standby.StartAll()
		c.must(alterCluster(c.ctx, kadm.NewClient(standby.Client()), metadata.FollowsKey, c.Image().BucketDirectory()))
		time.Sleep(15 * time.Second)
		c.alter("whole", metadata.TopicBackupKey, "false")
		c.alter("trimmed", metadata.TopicBackupKey, "false")
		time.Sleep(5 * time.Second)
		c.writeTen("reloaded") // the next pack no longer offers the others' records
		time.Sleep(20 * time.Second)
		for _, row := range []struct {
			topic, aside string
			end          kafka.Offset
		}{
			{"whole", "[0 10]", 0},
			{"trimmed", "[4 10]", 4},
			{"reloaded", "[]", 20}, // the last, because its packs also refill the others
		} {
			leader := emptyLeader(t, standby, row.topic)
			time.Sleep(20 * time.Second)
			standby.AwaitFullISR(row.topic)
			for _, n := range standby.Nodes {
				aside, end := keptAside(t, n, row.topic), n.Partition(t, row.topic).LogEnd()
				if end != row.end || (n != leader && aside != row.aside) {
					t.Errorf("node %d has %s aside and ends at %d, want %+v", n.ID, aside, end, row)
				}
			}
		}
	})
}

// keptAside returns the first and end offsets of a node's kept files.
func keptAside(t *testing.T, n *nodetest.Node, topic string) string {
	all, err := n.Store.Kept()
	mustSucceed(t, err)
	var offsets []kafka.Offset
	for _, k := range all {
		if k.Partition.Topic == n.Image().Topic(topic).ID {
			offsets = append(offsets, k.First, k.End)
		}
	}
	return fmt.Sprint(offsets)
}
