package nodes

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/group"
	"chronik/internal/coord/share"
	"chronik/internal/node/http/api"
	"chronik/internal/remote/restore"
	"chronik/internal/remote/undo"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/nodetest"
)

// leveled is state of a feature that a standby copies.
type leveled struct {
	feature compat.Feature
	named   string              // in the health of a standby that lacks it
	make    func(c *copying)    // on the primary, which has the topic orders
	has     func(*copying) bool // on the standby
}

func (c *copying) view(id string) group.View {
	v, _, err := c.Groups.View(c.ctx, id)
	c.must(err)
	return v
}

// copiedState has the state by the name of its feature.
var copiedState = map[string]leveled{
	"GroupPauses": {compat.GroupPauses, "pausing groups and queues (paused)",
		func(c *copying) {
			c.must(c.Controller.SetConfig(c.ctx, metadata.PauseGroup("paused", metadata.Pause{Since: time.Now()}, ""), false))
		},
		func(c *copying) bool { return c.Image().Paused("paused") },
	},
	"MaxBehind": {compat.MaxBehind, "chronik.max.behind.ms (watched)",
		func(c *copying) { nodetest.SetGroupKey(c.t, c.Node, "watched", "chronik.max.behind.ms", "60000") },
		func(c *copying) bool {
			return c.Image().Config(metadata.Resource{Type: metadata.GroupResource, Name: "watched"}) != nil
		},
	},
	"LatestTables": {compat.LatestTables, "chronik.table.latest (newest)",
		func(c *copying) {
			c.create("newest", "chronik.table=iceberg", "chronik.table.latest=true")
			c.writeTen("newest")
		},
		func(c *copying) bool {
			if end := c.Partition(c.t, "newest").LogEnd(); end != 10 {
				c.t.Errorf("the standby has %d records of a topic with the setting", end)
			}
			return c.Image().Topic("newest").Config["chronik.table.latest"] != ""
		},
	},
	"Deduplication": {compat.Deduplication, "chronik.dedup.header (unique)",
		func(c *copying) {
			c.create("unique", "chronik.dedup.header=id")
			c.writeTen("unique")
		},
		func(c *copying) bool {
			if end := c.Partition(c.t, "unique").LogEnd(); end != 10 {
				c.t.Errorf("the standby has %d records of a topic with the setting", end)
			}
			return c.Image().Topic("unique").Deduplicated
		},
	},
	"Redeliveries": {compat.Redeliveries, "the retries of dead letters (workers)",
		func(c *copying) {
			nodetest.StoreShare(c.t, c.Node, "workers", 1000, share.State{
				End: 5, Runs: []share.Run{{First: 2, End: 3, Retry: 1}},
				Retries: share.Retries{Receipts: []share.Receipt{{Offset: 2}}},
			})
			position := kadm.Offsets{"orders": {0: {Topic: "orders", At: 1, LeaderEpoch: -1, Metadata: "done 1,2+2"}}}
			c.must(c.adm.CommitAllOffsets(c.ctx, "workers"+group.RetrySuffix, position))
		},
		func(c *copying) bool {
			state := c.view("workers").Shares[0].State
			position := c.view("workers" + group.RetrySuffix).Offsets[0].Metadata
			got := fmt.Sprint(state.Start(), state.Runs[0].Retry, len(state.Retries.Receipts), " ", position)
			if got != "2 1 1 done 1,2+2" && got != "2 0 0 done 1,2" {
				c.t.Errorf("the start, retry, receipts and position are %s", got)
			}
			return state.Runs[0].Retry > 0
		},
	},
	"MarkedOffsets": {compat.MarkedOffsets, "no member has committed (marked)",
		func(c *copying) {
			topic := group.CommitTopic{Name: "orders", ID: c.Image().Topic("orders").ID, Marked: []bool{true},
				Times: []int64{time.Now().UnixMilli()}}
			topic.Partitions = append(topic.Partitions, kmsg.OffsetCommitRequestTopicPartition{Offset: 3})
			_, err := c.Groups.Coordinator(c.ctx, "marked")
			c.must(err)
			c.must(c.Groups.CommitAll(c.ctx, &group.Commit{Group: "marked", Version: 9, Generation: -1,
				RetentionMillis: -1, Copied: true, Topics: []group.CommitTopic{topic}}))
		},
		func(c *copying) bool { return c.view("marked").Offsets[0].Marked },
	},
	"Erasures": {compat.Erasures, "erasing the records that the other cluster has erased",
		func(c *copying) {
			c.create("customers")
			c.write("customers", 0, 3)
			c.erase("customers", 1)
		},
		func(c *copying) bool { return c.Image().HasErased() && c.Image().Erasure(1) != nil },
	},
	"CutOffs": {compat.CutOffs, "an election has cut off (orders)",
		func(c *copying) {
			id := c.Image().Topic("orders").TopicPartition(0)
			cut := &metadata.CutOff{Partition: id, LeaderEpoch: c.Image().Partition(id).LeaderEpoch}
			c.must(c.Controller.KeepTopic(c.ctx, metadata.KeepTopic{ID: kafka.TopicID{1}, CutOff: cut}))
		},
		func(c *copying) bool {
			if c.Image().Dropped(kafka.TopicID{1}).Restorable == nil {
				c.t.Errorf("the standby would not keep the objects; it has %+v", undo.Restorable(c.Image()))
			}
			return c.Image().Dropped(kafka.TopicID{1}).CutOff
		},
	},
}

// notCopied has the features of which a standby stores no state of its primary, by the reason.
var notCopied = map[string]string{
	"only for a cluster's own disks and nodes": "RecentSnapshots LowDisks UploadProgress SpanHeads Refills LastingPurges",
	"only in the bucket":                       "MissingObjects ConcurrentPacks Lineages ExactColumns ColumnRewrites",
	"about members, which reports lack":        "RunningMoves LoweredOffsets LastingMoves Departures",
	"the controller drops it below its level":  "PasswordGenerations CredentialOrigins",
	"only a client's auto-creation sets it":    "InheritedPolicies",
	"it has the entries of CutOffs":            "EndedBackups",
}

// A new feature needs a row in copiedState, and a metadata.Sieve that holds its state back, unless
// no standby gets that state.
func TestEachFeatureIsKnownToStandbys(t *testing.T) {
	source, err := os.ReadFile("../../base/compat/features.go")
	if err != nil {
		t.Fatal(err)
	}
	var known []string
	for _, names := range notCopied {
		known = append(known, strings.Fields(names)...)
	}
	features := regexp.MustCompile(`(\w+) += from\(`).FindAllStringSubmatch(string(source), -1)
	if len(features) < len(copiedState) {
		t.Fatalf("found only the features %q", features)
	}
	for _, f := range features {
		if _, copied := copiedState[f[1]]; !copied && !slices.Contains(known, f[1]) {
			t.Errorf("compat.%s is neither in copiedState nor in notCopied", f[1])
		}
	}
}

// upgradedAt starts an empty node of this release whose cluster has a lower level.
func upgradedAt(t *testing.T, b *buckettest.Mem, level compat.Level) *copying {
	n := nodetest.NewNode(t, nodetest.Load(t, nodetest.Dir(t), append(slices.Clone(copyingKeys), fewShards)...),
		nodetest.Disk(t))
	n.Deps.Bucket, n.Deps.Highest = b, level
	if err := n.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	n.Stop(t)
	return startCopying(t, b, n.Config)
}

func primaryWithAllState(t *testing.T) *copying {
	c := startAt(t, compat.Newest, "backup.keep.ms=1d")
	c.create("orders")
	c.writeTen("orders")
	for _, state := range copiedState {
		state.make(c)
	}
	time.Sleep(90 * time.Second)
	return c
}

// wantStateOfLevel checks that a standby has the state up to its level, and reports the rest.
func (c *copying) wantStateOfLevel(level compat.Level) {
	c.t.Helper()
	time.Sleep(10 * time.Second)
	reported := ""
	for _, p := range nodetest.ViewOf[api.HealthView](c.t, c.Node, "/v1/health").Problems {
		if p.Kind == "region_level" {
			reported = p.Why
		}
	}
	for name, state := range copiedState {
		want := level.Has(state.feature)
		if has := state.has(c); has != want || strings.Contains(reported, state.named) == want {
			c.t.Errorf("level %d, %s: the standby has it: %v; its health says %q", level, name, has, reported)
		}
	}
	v := nodetest.ViewOf[api.RegionView](c.t, c.Node, "/v1/region")
	if lacks := level < compat.Newest; (v.NeedsLevel != nil) != lacks || len(v.Problems) > 0 != lacks {
		c.t.Errorf("level %d: the status is %+v", level, v)
	}
}

// The primary is gone before the raise, so no new backup or report causes the copy.
func TestStandbyStoresNothingAboveItsLevel(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := primaryWithAllState(t)
		standby := upgradedAt(t, c.bucket, compat.Floor)
		c.must(alterCluster(c.ctx, standby.adm, metadata.FollowsKey, c.Image().BucketDirectory()))
		c.Stop(t)
		for level := compat.Floor; level <= compat.Newest; level++ {
			_, err := standby.Controller.RaiseLevel(c.ctx, level, false)
			c.must(err)
			standby.wantStateOfLevel(level)
			if level == compat.Floor { // it must also load what it has stored
				standby.Stop(t)
				standby = startCopying(t, c.bucket, standby.Config)
				standby.wantStateOfLevel(level)
			}
		}
	})
}

func TestPromotionBelowThePrimarysLevelNamesWhatItLacks(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := primaryWithAllState(t)
		standby, directory := upgradedAt(t, c.bucket, compat.Floor), c.Image().BucketDirectory()
		plan, err := standby.Restores.Plan(c.ctx, directory)
		if err != nil || !strings.Contains(fmt.Sprint(plan.Failed), "chronik cluster upgrade") {
			t.Errorf("a restore would have %+v, %v", plan, err)
		}
		c.must(alterCluster(c.ctx, standby.adm, metadata.FollowsKey, directory))
		c.Stop(t)
		standby.promote()
		standby.writeTen("orders")
		result, _, err := restore.Takeover(c.ctx, c.bucket, directory, standby.Image().ClusterID())
		c.must(err)
		for name, state := range copiedState {
			if len(result.Failed) != 1 || !strings.Contains(result.Failed[0], state.named) {
				t.Errorf("%s: the result has %q", name, result.Failed)
			}
		}
	})
}

// Different levels alone are no problem.
func TestStandbyAtLowerLevelLacksNothing(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := startAt(t, compat.Newest)
		c.create("orders")
		c.writeTen("orders")
		c.queueAt("workers", "orders", 4)
		time.Sleep(time.Minute)
		standby := upgradedAt(t, c.bucket, compat.Floor)
		c.must(alterCluster(c.ctx, standby.adm, metadata.FollowsKey, c.Image().BucketDirectory()))
		time.Sleep(10 * time.Second)
		standby.wantGroups("at the floor", "workers orders/0@4")
		if v := nodetest.ViewOf[api.RegionView](t, standby.Node, "/v1/region"); len(v.Problems) > 0 {
			t.Errorf("%+v", v)
		}
	})
}
