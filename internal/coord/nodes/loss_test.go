package nodes

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/coordinator"
	"chronik/internal/node/admin"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// commitHistory leaves billing at 2, shipping at 7 and audit at 9, which is the last batch.
func (r *lossRig) commitHistory() {
	r.commit("billing", 1, "first")
	r.commit("billing", 2, "second")
	r.commit("shipping", 7, "third")
	r.commit("audit", 9, "last")
}

// The intact batches in the index interval of a damaged one stay.
func TestLostCommits(t *testing.T) {
	for name, c := range map[string]struct {
		damage func(*lossRig)
		want   map[string]int64
	}{
		"replaced commit": {func(r *lossRig) { r.flip(0, holding("first")) }, map[string]int64{"billing": 2, "audit": 9}},
		"two ranges, with the last batch": {
			func(r *lossRig) { r.flip(0, holding("second")); r.flip(0, holding("last")) },
			map[string]int64{"billing": 1, "shipping": 7, "audit": -1},
		},
		"deleted files": {func(r *lossRig) { r.deleteSegments(0) }, map[string]int64{"billing": -1, "audit": -1}},
	} {
		nodetest.Sub(t, name, func(t *testing.T) {
			r := newLossRig(t, 1, kafka.OffsetsTopic, "log.index.interval.bytes=4096")
			nodetest.Produce(t, r.Nodes[0], "orders", 0, 10)
			r.commitHistory()
			if err := r.empty(false, nil); !errors.Is(err, kerr.InvalidTopicException) {
				t.Fatalf("without damage: %v", err)
			}
			r.stop()
			c.damage(r)
			r.acceptThroughCrashes(func() { r.wantOffsets(c.want) })
			r.commit("late", 3, "")
			r.compact()
			r.crash(1)
			r.wantOffsets(c.want)
			r.wantOffsets(map[string]int64{"late": 3})
		})
	}
}

// Until the loss is accepted, the other partitions' groups are listed, and nothing is given up.
func TestDamagedShardWaits(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		r := newLossRig(t, 1, kafka.OffsetsTopic, "offsets.topic.num.partitions=2")
		if coordinator.PartitionFor("b", 2) != 0 || coordinator.PartitionFor("a", 2) != 1 {
			t.Fatal("the groups are in other partitions")
		}
		r.commit("a", 1, "")
		r.commit("b", 1, "")
		r.commit("b", 2, "second")
		r.stop()
		r.flip(0, holding("second"))
		r.StartAll()
		r.awaitAdvice()
		if err := r.empty(true, nil); err != nil {
			t.Fatal(err)
		}
		if err := r.empty(false, admin.Ends{1: admin.Latest}); !errors.Is(err, kerr.InvalidTopicException) {
			t.Errorf("the intact partition: %v", err)
		}
		for _, end := range []int64{1, -2} {
			short := kadm.Offsets{r.topic: {0: {Topic: r.topic, At: end}}}
			if got, err := r.adm().DeleteRecords(t.Context(), short); err != nil || !errors.Is(got.Error(), kerr.OffsetOutOfRange) {
				t.Errorf("the offset %d, before the end of the damage: %+v, %v", end, got, err)
			}
		}
		time.Sleep(time.Minute)
		list := nodetest.Ask[*kmsg.ListGroupsResponse](t, r.Client(), 1, kmsg.NewPtrListGroupsRequest())
		if list.ErrorCode != kerr.UnknownServerError.Code || len(list.Groups) != 1 || list.Groups[0].Group != "a" {
			t.Errorf("ListGroups: %+v", list)
		}
		if n := strings.Count(r.Nodes[0].Log.String(), "coordinator shard failed"); n != 1 {
			t.Errorf("the failure is logged %d times", n)
		}
		r.accept()
		r.wantOffsets(map[string]int64{"a": 1, "b": 1})
	})
}

func TestLossBeyondThePreview(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		r := newLossRig(t, 1, kafka.OffsetsTopic)
		r.commitHistory()
		r.stop()
		r.flip(0, holding("last"))
		r.StartAll()
		confirmed := r.preview()
		r.flip(0, holding("second"))
		err := admin.Over(r.Client()).AcceptLosses(t.Context(), r.topic, confirmed)
		if !errors.Is(err, kerr.PolicyViolation) {
			t.Fatalf("after more damage: %v", err)
		}
		r.flip(0, holding("second")) // back
		r.accept()
		r.wantOffsets(map[string]int64{"billing": 2, "audit": -1})
	})
}

// A range whose batches all verify, as after a fault of the controller, costs no record.
func TestDamageWithoutLoss(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		r := newLossRig(t, 1, kafka.OffsetsTopic)
		r.commitHistory()
		r.stop()
		r.flip(0, holding("second"))
		r.StartAll()
		r.awaitAdvice()
		r.flip(0, holding("second")) // back
		if lost := r.preview()[0].Lost; lost != nil {
			t.Errorf("the preview has %v", lost)
		}
		r.accept()
		r.crash(1)
		r.wantOffsets(map[string]int64{"billing": 2, "audit": 9})
		r.Nodes[0].AwaitProblems(t)
	})
}

func TestGapsAreNoLoss(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		r := newLossRig(t, 1, kafka.OffsetsTopic, "log.index.interval.bytes=4096")
		r.commit("early", 1, "") // compaction removes the commit after this one
		r.commitHistory()
		r.commit("late", 1, "")
		r.compact()
		r.stop()
		r.flip(0, holding("last"))
		r.StartAll()
		if lost := r.preview()[0].Lost; len(lost) != 1 {
			t.Errorf("the preview has %v", lost)
		}
		r.accept()
		r.crash(1)
		r.wantOffsets(map[string]int64{"billing": 2, "shipping": 7, "audit": -1, "late": 1})
		r.Nodes[0].AwaitProblems(t)
	})
}

// Whichever batch of a group is lost, the next member gets the partition and skips no record.
func TestLostGroupRecords(t *testing.T) {
	for name, opts := range map[string][]kgo.Opt{
		"classic":  {kgo.ConsumerGroup("g")},
		"consumer": {kgo.ConsumerGroup("g"), kgo.ServerSideBalancer()},
		"share":    {kgo.ShareGroup("g")},
	} {
		nodetest.Sub(t, name, func(t *testing.T) {
			r := newLossRig(t, 1, kafka.OffsetsTopic)
			readTo := func(last int64) {
				member := r.Client(append(opts, kgo.ConsumeTopics("orders"))...)
				defer member.Close()
				ctx := testkit.Context(t, 3*time.Minute)
				for at := int64(-1); at < last; {
					fetches := member.PollFetches(ctx)
					if err := fetches.Err0(); err != nil {
						t.Fatalf("after offset %d: %v", at, err)
					}
					fetches.EachRecord(func(r *kgo.Record) { at = r.Offset; r.Ack(kgo.AckAccept) })
				}
			}
			produced := time.AfterFunc(10*time.Second, func() { nodetest.Produce(t, r.Nodes[0], "orders", 0, 5) })
			defer produced.Stop()
			readTo(4) // the share group starts at the end
			nodetest.Produce(t, r.Nodes[0], "orders", 5, 10)
			r.stop()
			intact := r.Disks[0]
			names, files := r.segments(0)
			for lost := range record.Batches(files[names[0]]) {
				r.Disks[0] = intact.Clone()
				r.flip(0, func(b record.Batch) bool { return b.BaseOffset() == lost.BaseOffset() })
				r.StartAll()
				r.accept()
				r.crash(1)
				readTo(9)
				r.Stop(0)
			}
		})
	}
}

// The lost record may have changed a member's assignment, so no member keeps it.
func TestLossDismissesMembers(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		r := newLossRig(t, 1, kafka.OffsetsTopic)
		member := r.Client(kgo.ConsumerGroup("g"), kgo.ServerSideBalancer(), kgo.ConsumeTopics("orders"))
		members := func() int {
			groups, err := r.adm().DescribeConsumerGroups(t.Context(), "g")
			if err = errors.Join(err, groups.Error()); err != nil {
				t.Fatal(err)
			}
			return len(groups["g"].Members)
		}
		time.Sleep(10 * time.Second)
		if members() != 1 {
			t.Fatal("the member has not joined")
		}
		r.commit("audit", 9, "last")
		r.stop()
		member.Close() // it cannot leave the group
		r.flip(0, holding("last"))
		r.StartAll()
		r.accept()
		if n := members(); n != 0 {
			t.Errorf("the group has %d members", n)
		}
	})
}

func TestLostSchemas(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		r := newLossRig(t, 1, metadata.SchemasTopic)
		registry := func() nodetest.Registry { return nodetest.RegistryOf(t, r.Nodes[0]) }
		registry().Register("kept", 1)
		lost := registry().Register("lost", 2)
		r.stop()
		r.flip(0, holding(`"lost"`))
		var highest int
		r.acceptThroughCrashes(func() {
			registry().WantID(1, 1)
			registry().Want("GET", fmt.Sprint("/schemas/ids/", lost), "", "40403")
			if highest = registry().Register("later", 3); highest <= lost {
				t.Fatalf("the ID %d is assigned again", highest)
			}
		})
		r.compact()
		r.stop()
		r.deleteSegments(0) // even the record of the first loss
		r.StartAll()
		r.accept()
		if id := registry().Register("again", 4); id <= highest {
			t.Errorf("the ID %d follows %d", id, highest)
		}
	})
}

// The scrub finds damage while the registry has the schemas in memory.
func TestLossUnderARunningRegistry(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		r := newLossRig(t, 1, metadata.SchemasTopic)
		registry := nodetest.RegistryOf(t, r.Nodes[0])
		registry.Register("s", 1)
		registry.Register("s", 2)
		r.stop()
		r.StartAll()
		registry = nodetest.RegistryOf(t, r.Nodes[0])
		registry.WantID(2, 2)
		r.flip(0, holding(`"id":2`))
		r.Nodes[0].Store.ScrubNow("now", nil)
		r.awaitAdvice()
		registry.WantID(2, 2)
		if _, health := r.Nodes[0].Get(t, "/v1/health"); !strings.Contains(health, "still served from memory") {
			t.Errorf("health: %s", health)
		}
		r.accept()
		if id := registry.Register("s", 3); id <= 2 {
			t.Errorf("the ID %d is assigned again", id)
		}
		registry.Want("GET", "/schemas/ids/2", "", "40403")
	})
}

func TestIntactReplicaPreventsLoss(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		r := newLossRig(t, 3, kafka.OffsetsTopic, "log.index.interval.bytes=4096")
		r.commitHistory()
		r.stop()
		r.flip(0, holding("second"))
		r.flip(1, holding("second"))
		var starting sync.WaitGroup
		starting.Go(func() { r.Start(0) })
		r.Start(1)
		starting.Wait()
		time.Sleep(time.Minute)
		r.electIfOffline()
		for _, dryRun := range []bool{true, false} {
			if err := r.empty(dryRun, nil); !errors.Is(err, kerr.PolicyViolation) || !strings.Contains(err.Error(), "node 3 may have") {
				t.Fatalf("while the intact replica is down: %v", err)
			}
		}
		all := kadm.Offsets{r.topic: {0: {Topic: r.topic, At: -1}}}
		if got, err := r.adm().DeleteRecords(t.Context(), all); err != nil || !errors.Is(got.Error(), kerr.PolicyViolation) {
			t.Fatalf("DeleteRecords: %+v, %v", got, err)
		}
		r.Start(2)
		time.Sleep(time.Minute)
		r.AwaitFullISR(r.topic)
		r.wantOffsets(map[string]int64{"billing": 2})
	})
}

func (r *lossRig) electIfOffline() {
	r.t.Helper()
	if r.leader() != kafka.NoLeader {
		return
	}
	if _, err := r.adm().ElectLeaders(r.t.Context(), kadm.ElectLiveReplica, kadm.TopicsSet{r.topic: {0: {}}}); err != nil {
		r.t.Fatal(err)
	}
	time.Sleep(10 * time.Second)
}

// Only what all replicas lack is lost, whichever of them leads then and later.
func TestLossOnAllReplicas(t *testing.T) {
	for _, deleted := range [][]int{{}, {0, 1}, {1, 2}, {0, 1, 2}} {
		nodetest.Sub(t, fmt.Sprint("files deleted on ", deleted), func(t *testing.T) {
			set := []string{"min.insync.replicas=2"}
			if len(deleted) == 0 {
				set = append(set, "log.index.interval.bytes=4096")
			}
			r := newLossRig(t, 3, kafka.OffsetsTopic, set...)
			nodetest.Produce(t, r.Nodes[0], "orders", 0, 10)
			r.commitHistory()
			r.stop()
			for i := range r.Nodes {
				if slices.Contains(deleted, i) {
					r.deleteSegments(i)
				} else {
					r.flip(i, holding("second"))
				}
			}
			r.StartAll()
			time.Sleep(20 * time.Second)
			_, health := r.Nodes[0].Get(t, "/v1/health")
			if r.leader() == kafka.NoLeader && !strings.Contains(health, "first run 'chronik cluster elect --unclean") {
				t.Errorf("health without a leader: %s", health)
			}
			r.electIfOffline()
			r.accept()
			want := map[string]int64{"billing": 1, "shipping": 7, "audit": 9}
			if len(deleted) == 3 {
				want = map[string]int64{"billing": -1, "audit": -1}
			}
			for range 2 {
				r.AwaitFullISR(r.topic)
				r.wantOffsets(want)
				leader := int(r.leader() - 1)
				r.Stop(leader)
				time.Sleep(10 * time.Second)
				r.wantOffsets(want)
				r.Start(leader)
			}
			for _, n := range r.Nodes {
				n.Store.ScrubNow("now", nil)
			}
			time.Sleep(20 * time.Second)
			r.Nodes[0].AwaitProblems(t)
		})
	}
}
