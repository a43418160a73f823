package nodes

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/share"
	"chronik/internal/node/broker"
	"chronik/internal/node/http/api"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

const deliveryLimitKey = "share.delivery.count.limit"

// storeShare creates a share group, and gives it a state in partition 0 of "orders".
func storeShare(t *testing.T, n *nodetest.Node, group string, epoch kafka.LeaderEpoch, state share.State) {
	t.Helper()
	if resp, err := (&kmsg.AlterShareGroupOffsetsRequest{GroupID: group}).RequestWith(t.Context(), n.Client(t)); err != nil || resp.ErrorCode != 0 {
		t.Fatal(resp, err)
	}
	key := share.Key{Group: group, Partition: n.Image().Topic("orders").TopicPartition(0)}
	l, err := n.Groups.Shares().Load(t.Context(), share.Load{Key: key, LeaderEpoch: epoch})
	if err == nil {
		err = n.Groups.Shares().Write(t.Context(), group, []share.Write{{Partition: key.Partition, ID: l.ID, Sequence: 1, State: state}})[0]
	}
	if err != nil {
		t.Fatal(err)
	}
}

// awaitShare waits until a leader with the lowest epoch loads this state.
func awaitShare(t *testing.T, n *nodetest.Node, group string, want share.State) {
	t.Helper()
	testkit.Eventually(t, fmt.Sprintf("state %v of group %s", want, group), func() bool {
		topic := n.Image().Topic("orders")
		if topic == nil {
			return false
		}
		key := share.Key{Group: group, Partition: topic.TopicPartition(0)}
		l, err := n.Groups.Shares().Load(t.Context(), share.Load{Key: key, Initial: kafka.NoOffset})
		return err == nil && fmt.Sprint(l.State) == fmt.Sprint(want)
	})
}

var workersResource = metadata.Resource{Type: metadata.GroupResource, Name: "workers"}

func setWorkersKey(t *testing.T, n *nodetest.Node, key, value string) {
	t.Helper()
	if err := n.Controller.SetConfig(t.Context(), metadata.SetConfig{Resource: workersResource, Values: map[string]*string{key: &value}}, false); err != nil {
		t.Fatal(err)
	}
}

func awaitWorkersKey(t *testing.T, n *nodetest.Node, key, want string) {
	t.Helper()
	testkit.Eventually(t, key+"="+want, func() bool { return n.Image().Config(workersResource)[key] == want })
}

func startWithDeps(t *testing.T, change func(*broker.Deps), set ...string) *nodetest.Node {
	n := nodetest.NewNode(t, nodetest.Load(t, "/data", append(set, "offsets.topic.num.partitions=1")...), vfstest.NewMem(0))
	change(&n.Deps)
	if err := n.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	return n
}

// fillQueue writes 15 records in the first cluster, of which 10 reach the bucket.
func (r *regions) fillQueue(t *testing.T) {
	r.create("orders", tiered())
	setWorkersKey(t, r.a, deliveryLimitKey, "3")
	client := r.a.Client(t, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	r.produce(client, "orders", 0, 0, 10)
	testkit.Eventually(t, "the upload", func() bool { return r.a.Handlers.FlushTier(r.ctx, r.a.Image().Topic("orders")) == nil })
	r.produce(client, "orders", 0, 10, 15)
}

var (
	beforeLoss = share.State{End: 15, Dead: 1, Runs: []share.Run{{First: 2, End: 3, Deliveries: 2, NotBefore: 5}, {First: 8, End: 12}}}
	afterLoss  = share.State{End: 10, Dead: 1, Runs: []share.Run{{First: 2, End: 3, Deliveries: 2, NotBefore: 5}, {First: 8, End: 10}}}
)

// The new cluster has several nodes, so that states also go to the coordinators on other nodes.
func TestRestoreShares(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		const bucket = "bucket=file:///bucket"
		c := nodetest.NewCluster(t, 3, bucket, "offsets.topic.num.partitions=3")
		r := &regions{t: t, ctx: t.Context()}
		r.a = startWithDeps(t, func(d *broker.Deps) { d.Bucket = c.Bucket }, bucket, "backup.interval.ms=1000")
		r.admA = kadm.NewClient(r.a.Client(t))
		r.fillQueue(t)
		groups := []string{"workers", "a", "b", "c", "d"}
		for _, group := range groups {
			storeShare(t, r.a, group, 1<<30, beforeLoss)
		}
		storeShare(t, r.a, "last", 0, beforeLoss) // a report with this group has all others
		lost := r.a.Image().ClusterID()
		testkit.Eventually(t, "the backup", func() bool {
			plan, err := r.a.Backups.Plan(r.ctx, lost)
			return err == nil && plan.Groups == len(groups)+1 && plan.Records == 10
		})
		old := startWithDeps(t, func(d *broker.Deps) { d.Bucket, d.Highest = c.Bucket, share.Level-1 }, bucket)
		if plan, err := old.Backups.Plan(r.ctx, lost); !strings.Contains(fmt.Sprint(plan, err), "share groups need") {
			t.Errorf("a cluster without share groups plans %+v, %v", plan, err)
		}
		if err := alterCluster(r.ctx, kadm.NewClient(c.Client()), metadata.BucketDirectoryKey, lost); err != nil {
			t.Fatal(err)
		}
		n := c.Nodes[0]
		for _, group := range groups {
			awaitShare(t, n, group, afterLoss)
		}
		awaitWorkersKey(t, n, deliveryLimitKey, "3")
		for _, group := range groups {
			storeShare(t, n, group, 0, share.State{End: 10})
			awaitShare(t, c.Nodes[1], group, share.State{End: 10})
		}
	})
}

// A restore creates the topics before it copies the groups.
func TestMemberDuringRestore(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		const bucket = "bucket=file:///bucket"
		c := nodetest.NewCluster(t, 3, bucket, "offsets.topic.num.partitions=1")
		r := &regions{t: t, ctx: testkit.Context(t, time.Minute)}
		r.a = startWithDeps(t, func(d *broker.Deps) { d.Bucket = c.Bucket }, bucket, "backup.interval.ms=1000")
		r.admA = kadm.NewClient(r.a.Client(t))
		setWorkersKey(t, r.a, "share.auto.offset.reset", "earliest")
		r.fillQueue(t)
		storeShare(t, r.a, "workers", 0, share.State{End: 7})
		storeShare(t, r.a, "last", 0, share.State{End: 7})
		lost, id := r.a.Image().ClusterID(), r.a.Image().Topic("orders").TopicPartition(0)
		testkit.Eventually(t, "the backup", func() bool {
			plan, err := r.a.Backups.Plan(r.ctx, lost)
			return err == nil && plan.Groups == 2 && plan.Records == 10
		})
		if resp, err := (&kmsg.AlterShareGroupOffsetsRequest{GroupID: "workers"}).RequestWith(r.ctx, c.Client()); err != nil || resp.ErrorCode != 0 {
			t.Fatal(resp, err)
		}
		if err := alterCluster(r.ctx, kadm.NewClient(c.Client()), metadata.BucketDirectoryKey, lost); err != nil {
			t.Fatal(err)
		}
		for i := 0; r.ctx.Err() == nil; i++ {
			resp, err := c.Nodes[i%3].Shares.Serve(r.ctx, &share.Request{
				Group: "workers", Member: "m", Connection: r.ctx, Check: func(kafka.TopicPartition) error { return nil },
				Partitions: []share.PartitionRequest{{ID: id}}, Fetch: &share.Fetch{MaxRecords: 100, MaxBytes: 1 << 20},
			})
			if err != nil {
				t.Fatal(err)
			}
			for _, p := range resp.Partitions {
				for _, read := range p.Reads {
					read.Records.Release()
				}
				if len(p.Acquired) > 0 {
					if p.Acquired[0].First != 7 {
						t.Errorf("the first delivery is %v, want offset 7", p.Acquired)
					}
					return
				}
			}
			time.Sleep(100 * time.Microsecond)
		}
		t.Fatal("no delivery")
	})
}

// The name of the share group was that of a consumer group, which the second cluster still has.
func TestPromoteShares(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		r := newRegions(t)
		r.fillQueue(t)
		var offsets kadm.Offsets
		offsets.AddOffset("orders", 0, 1, -1)
		if err := r.admA.CommitAllOffsets(r.ctx, "workers", offsets); err != nil {
			t.Fatal(err)
		}
		storeShare(t, r.a, "readers", 0, share.State{End: 4})
		r.follow()
		committed := func(group string) func() bool {
			return func() bool { got, _ := r.admB.FetchOffsets(r.ctx, group); return got["orders"][0].At == 1 }
		}
		testkit.Eventually(t, "the consumer group", committed("workers"))
		awaitShare(t, r.b, "readers", share.State{End: 4})

		if deleted, err := r.admA.DeleteGroups(r.ctx, "workers", "readers"); err != nil || deleted.Error() != nil {
			t.Fatal(deleted, err)
		}
		storeShare(t, r.a, "workers", 1<<30, beforeLoss)
		if err := r.admA.CommitAllOffsets(r.ctx, "readers", offsets); err != nil {
			t.Fatal(err)
		}
		testkit.Eventually(t, "the consumer group in place of a share group", committed("readers"))
		awaitShare(t, r.b, "workers", afterLoss)
		r.promote()
		awaitShare(t, r.b, "workers", afterLoss)
		awaitWorkersKey(t, r.b, deliveryLimitKey, "3")
	})
}

func TestLinkShares(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		l := linkedTo(t, openSource...)
		nodetest.CreateTopic(t, l.admin, "orders", 1)
		l.write(l.there, "orders", 0, 15)
		storeShare(t, l.source, "workers", 0, beforeLoss)
		storeShare(t, l.source, "ahead", 1<<30, share.State{End: 99})
		setWorkersKey(t, l.source, deliveryLimitKey, "3")
		l.create("")
		awaitShare(t, l.target, "workers", share.State{End: 2})
		awaitShare(t, l.target, "ahead", share.State{End: 15})
		awaitWorkersKey(t, l.target, deliveryLimitKey, "3")

		setWorkersKey(t, l.target, deliveryLimitKey, "4")
		setWorkersKey(t, l.source, "share.isolation.level", "read_committed")
		awaitWorkersKey(t, l.target, "share.isolation.level", "read_committed")
		awaitWorkersKey(t, l.target, deliveryLimitKey, "4")

		join := &kmsg.ShareGroupHeartbeatRequest{GroupID: "ahead", MemberID: "m", SubscribedTopicNames: []string{"orders"}}
		if resp, err := join.RequestWith(l.ctx, l.there); err != nil || resp.ErrorCode != 0 {
			t.Fatal(resp, err)
		}
		if warnings, _ := l.lastCopy("orders"); !slices.ContainsFunc(warnings, func(w string) bool { return strings.Contains(w, "still have members") }) {
			t.Errorf("warnings %q", warnings)
		}
		storeShare(t, l.source, "workers", 0, share.State{End: 13})
		l.done("cutover", orders)
		awaitShare(t, l.target, "workers", share.State{End: 13})

		l.write(l.target.Client(t), "orders", 0, 3)
		storeShare(t, l.target, "workers", 0, share.State{End: 17})
		l.done("back", orders, "orders-0 17 as 17")
		awaitShare(t, l.source, "workers", share.State{End: 17})
	})
}

func TestLinkNamesWhatShareGroupsLack(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		l := linkedPair(t, startLinkNode(t), startLinkNode(t, "group.share.max.delivery.count.limit=5"))
		nodetest.CreateTopic(t, l.admin, "orders", 1)
		storeShare(t, l.source, "workers", 0, share.State{})
		setWorkersKey(t, l.source, deliveryLimitKey, "9")
		setWorkersKey(t, l.source, "share.isolation.level", "read_committed")
		l.create("")
		l.awaitSaid(deliveryLimitKey+" is not copied", "workers")
		awaitWorkersKey(t, l.target, "share.isolation.level", "read_committed")

		l.commitOffset(kadm.NewClient(l.target.Client(t)), "taken", "orders", 0)
		storeShare(t, l.source, "taken", 0, share.State{})
		l.awaitSaid("is not a share group", "taken")
	})
}

// Below the level of share groups, nothing writes their records, and a cutover does without them.
func TestLinkSharesNeedTheirLevel(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		old := startWithDeps(t, func(d *broker.Deps) { d.Highest = share.Level - 1 }, "http.admin.tokens="+nodetest.TokenFile(t))
		l := newLinked(t, old)
		nodetest.CreateTopic(t, l.admin, "orders", 1)
		storeShare(t, l.source, "workers", 0, share.State{})
		l.create("")
		l.awaitSaid("chronik cluster upgrade", "workers")
		if warnings, _ := l.lastCopy("orders"); !strings.Contains(fmt.Sprint(warnings), "chronik cluster upgrade") {
			t.Errorf("warnings %q", warnings)
		}
		for _, key := range []int16{76, 77, 90, 91, 92} {
			resp, err := old.Client(t).Request(l.ctx, testkit.FullRequest(key, "orders", "workers", kafka.TopicID{}))
			if err != nil || !strings.Contains(string(resp.AppendTo(nil)), "chronik cluster upgrade") {
				t.Errorf("key %d: %+v, %v", key, resp, err)
			}
		}
		if views := old.Groups.Views(l.ctx); len(views) > 0 {
			t.Errorf("groups %+v", views)
		}
	})
}

// The groups read the topic at the source, but have no start there.
func TestLinkSharesWithoutStarts(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		l := linkedTo(t, openSource...)
		nodetest.CreateTopic(t, l.admin, "orders", 1)
		l.write(l.there, "orders", 0, 15)
		for _, id := range []string{"workers", "idle", "moved"} {
			req := &kmsg.AlterShareGroupOffsetsRequest{GroupID: id, Topics: []kmsg.AlterShareGroupOffsetsRequestTopic{
				{Topic: "orders", Partitions: []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{StartOffset: -1}}}}}
			if resp, err := req.RequestWith(l.ctx, l.there); err != nil || resp.ErrorCode != 0 {
				t.Fatal(resp, err)
			}
		}
		setWorkersKey(t, l.source, "share.auto.offset.reset", "earliest")
		l.create("")
		l.await("orders", 0, "the copy", func(p api.LinkedPartitionView) bool { return p.End == 15 })
		storeShare(t, l.target, "moved", 0, share.State{End: 4})
		l.done("cutover", orders)
		if got := l.target.Image().Config(workersResource); got["share.auto.offset.reset"] != "earliest" {
			t.Errorf("keys %v", got)
		}
		for id, want := range map[string][]kafka.Offset{"workers": nil, "idle": {15}, "moved": {4}} {
			if got := shareStarts(t, l.target, id); !slices.Equal(got, want) {
				t.Errorf("group %s starts at %v, want %v", id, got, want)
			}
		}
	})
}

func shareStarts(t *testing.T, n *nodetest.Node, group string) (starts []kafka.Offset) {
	t.Helper()
	v, _, err := n.Groups.View(t.Context(), group)
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range v.Shares {
		starts = append(starts, s.State.Start())
	}
	return starts
}

// The topic is empty in the second cluster. Without a start, the group would skip what producers
// write there before its first fetch.
func TestPromoteSharesOfLocalTopic(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		r := newRegions(t)
		r.create("orders", nil)
		r.create("other", tiered())
		r.produce(r.a.Client(t, kgo.RecordPartitioner(kgo.ManualPartitioner())), "orders", 0, 0, 15)
		storeShare(t, r.a, "workers", 0, beforeLoss)
		var offsets kadm.Offsets
		offsets.AddOffset("other", 0, 0, -1)
		if err := r.admA.CommitAllOffsets(r.ctx, "z", offsets); err != nil {
			t.Fatal(err)
		}
		r.follow()
		testkit.Eventually(t, "the later group", func() bool { got, _ := r.admB.FetchOffsets(r.ctx, "z"); return len(got) > 0 })
		r.promote()
		if got := shareStarts(t, r.b, "workers"); !slices.Equal(got, []kafka.Offset{0}) {
			t.Errorf("the group starts at %v", got)
		}
	})
}
