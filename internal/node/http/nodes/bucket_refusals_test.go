package nodes

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/clock"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/http/api"
	"chronik/internal/remote/bucket"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// startKeeping starts a node that keeps deleted topics. The topic orders has two records.
func startKeeping(t *testing.T, b bucket.Bucket) *nodetest.Node {
	n := nodetest.NewNode(t, nodetest.Load(t, nodetest.Dir(t), "bucket=file:///bucket", "backup.enable=true", "backup.keep.ms=3600000",
		"http.admin.tokens="+nodetest.TokenFile(t)), nodetest.Disk(t))
	n.Deps.Bucket = b
	if err := n.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, "the cluster has the keys of the file", func() bool { return n.Image().Keep() == time.Hour })
	n.Change(t, "POST /v1/topics", `{"name": "orders", "partitions": 1}`)
	n.Change(t, "POST /v1/topics/orders/records", `{"value": "a"}{"value": "b"}`)
	return n
}

// A node without a bucket must not delete what the others have promised to keep.
func TestNodeWithoutBucketRefusesDeletion(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.StoppedCluster(t, 3, "bucket=file:///bucket", "http.admin.tokens="+nodetest.TokenFile(t))
		c.Configs[2].Bucket = ""
		c.Prepare = func(n *nodetest.Node) {
			if n.ID == 3 {
				n.Deps.Bucket = nil
			}
		}
		c.StartAll()
		c.ChangeEverywhere(t, "POST /v1/topics", `{"name": "orders", "partitions": 1}`)
		keep := kmsg.NewPtrIncrementalAlterConfigsRequest()
		keep.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{
			ResourceType: kmsg.ConfigResourceTypeBroker,
			Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{
				{Name: "backup.enable", Value: new("true")}, {Name: metadata.KeepKey, Value: new("3600000")},
			},
		}}
		if r := nodetest.Ask[*kmsg.IncrementalAlterConfigsResponse](t, c.Client(), 1, keep).Resources[0]; r.ErrorCode != 0 {
			t.Fatal(*r.ErrorMessage)
		}
		n := c.Nodes[2]
		testkit.Eventually(t, "node 3 knows that the topic is kept", func() bool { return n.Image().Keeps(n.Image().Topic("orders")) })
		for _, query := range []string{"?dry_run=true", ""} {
			n.WantJSON(t, "DELETE /v1/topics/orders"+query, "400 node 3 has no bucket")
			n.WantJSON(t, "POST /v1/topics"+query+` {"name": "back", "restore_of": "orders"}`, "400 node 3 has no bucket")
		}
		if n.Image().Topic("orders") == nil || n.Image().Topic("back") != nil {
			t.Error("a refused request has changed the topics")
		}
	})
}

// heldBucket delays reads for as long as its function returns true.
type heldBucket struct {
	bucket.Bucket
	held atomic.Pointer[func() bool]
}

func (b *heldBucket) ReadAt(ctx context.Context, key string, p []byte, offset int64) (int, error) {
	for held := b.held.Load(); held != nil && (*held)(); held = b.held.Load() {
		if !clock.Sleep(ctx, clock.System{}, 100*time.Millisecond) {
			return 0, ctx.Err()
		}
	}
	return b.Bucket.ReadAt(ctx, key, p, offset)
}

// A client's record would take the offset of one that is still in the bucket.
func TestTopicRefusesWritesWhileRestored(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		b := &heldBucket{Bucket: buckettest.NewMem(clock.System{}, 0)}
		n := startKeeping(t, b)
		n.Change(t, "DELETE /v1/topics/orders", "")
		b.held.Store(new(func() bool { return n.Image().Topic("back") != nil }))
		n.Change(t, "POST /v1/topics", `{"name": "back", "restore_of": "orders"}`)
		client := n.Client(t)
		produce := func() kmsg.ProduceResponseTopicPartition {
			req := nodetest.ProduceOnce("back", n.Image().Topic("back").ID, "c")
			return nodetest.Ask[*kmsg.ProduceResponse](t, client, 1, req).Topics[0].Partitions[0]
		}
		time.Sleep(time.Second)
		if p := produce(); p.ErrorCode != kerr.NotLeaderForPartition.Code || p.ErrorMessage == nil ||
			!strings.Contains(*p.ErrorMessage, "topic back is being restored") {
			t.Errorf("during the restore: %+v", p)
		}
		b.held.Store(nil)
		testkit.Eventually(t, "the topic takes a record", func() bool { return produce().ErrorCode == 0 })
		if end := n.Partition(t, "back").LogEnd(); end != 3 {
			t.Errorf("the topic has %d records, want two old ones and the new one", end)
		}
	})
}

// The first partition that fails cancels the others, whose errors must not hide the cause.
func TestFailedForkNamesItsCause(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		b := buckettest.NewMem(clock.System{}, 0)
		n := startKeeping(t, b)
		n.Change(t, "POST /v1/topics", `{"name": "wide", "partitions": 3, "config": {"remote.storage.enable": "true"}}`)
		for partition := range int32(3) {
			nodetest.ProduceTo(t, n, "wide", partition, 1)
		}
		n.Change(t, "POST /v1/topics", `{"name": "first", "fork_of": "wide"}`) // it uploads the records
		b.SetFaults(buckettest.Faults{Away: true})
		const fork = `{"name": "second", "fork_of": "wide"}`
		status, text := n.Request(t, "POST /v1/topics", fork)
		if status < 400 || !strings.Contains(text, "connection refused") || n.Image().Topic("second") != nil {
			t.Errorf("without the bucket: status %d, %s", status, text)
		}
		b.SetFaults(buckettest.Faults{})
		testkit.Eventually(t, "the fork succeeds", func() bool {
			status, _ := n.Request(t, "POST /v1/topics", fork)
			return status == 201
		})
	})
}

func TestStandbyReportsMissingSettings(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		set := []string{"bucket=file://" + nodetest.Dir(t), "backup.interval.ms=1000"}
		standby := nodetest.Start(t, set...)
		primary := nodetest.Start(t, append(set, "delete.topic.enable=false")...)
		testkit.Eventually(t, "the first backup", func() bool { return primary.Backups.Saved() > 0 })
		follow := []kadm.AlterConfig{{Name: metadata.FollowsKey, Value: new(primary.Image().ClusterID())}}
		if got, err := kadm.NewClient(standby.Client(t)).AlterBrokerConfigs(t.Context(), follow); err != nil || got[0].Err != nil {
			t.Fatal(got, err)
		}
		nodetest.AwaitJSON(t, standby, "/v1/health", func(v api.HealthView) bool {
			return slices.ContainsFunc(v.Problems, func(p api.HealthProblem) bool {
				return p.Kind == "region_settings" && strings.Contains(p.Why, "had delete.topic.enable=false")
			})
		})
	})
}
