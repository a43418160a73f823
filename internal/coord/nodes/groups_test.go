package nodes

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// worker is a group member that adds consumed records to a tally.
type worker struct {
	*kgo.Client
	cancel context.CancelFunc
	done   chan struct{}
}

// tally counts the records that the workers of a group have consumed.
type tally struct {
	mu   sync.Mutex
	seen map[string]int
}

func (y *tally) count() int {
	y.mu.Lock()
	defer y.mu.Unlock()
	return len(y.seen)
}

func startWorker(t *testing.T, n *nodetest.Node, y *tally, opts ...kgo.Opt) *worker {
	t.Helper()
	w := &worker{done: make(chan struct{})}
	w.Client = n.Client(t, append([]kgo.Opt{
		kgo.ConsumerGroup("workers"), kgo.ConsumeTopics("jobs"), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.FetchMaxWait(100 * time.Millisecond), kgo.HeartbeatInterval(100 * time.Millisecond), kgo.SessionTimeout(10 * time.Second),
		kgo.RebalanceTimeout(10 * time.Second), kgo.AutoCommitMarks(), kgo.BlockRebalanceOnPoll(),
	}, opts...)...)
	ctx, cancel := context.WithCancel(context.Background())
	w.cancel = cancel
	go func() {
		defer close(w.done)
		for ctx.Err() == nil {
			fetches := w.PollRecords(ctx, 100)
			for _, r := range fetches.Records() {
				y.mu.Lock()
				y.seen[fmt.Sprintf("%d/%d %s", r.Partition, r.Offset, r.Value)]++
				y.mu.Unlock()
				w.MarkCommitRecords(r)
			}
			_ = w.CommitMarkedOffsets(ctx)
			w.AllowRebalance()
		}
	}()
	return w
}

func (w *worker) stop() {
	w.cancel()
	<-w.done
	w.CloseAllowingRebalance()
}

// describe returns a group. An unknown group is not an error.
func describe(t *testing.T, adm *kadm.Client, group string) kadm.DescribedGroup {
	t.Helper()
	all, err := adm.DescribeGroups(testkit.Context(t, time.Minute), group)
	if err != nil {
		t.Fatal(err)
	}
	return all[group]
}

func stableWith(t *testing.T, adm *kadm.Client, members int) func() bool {
	return func() bool {
		g := describe(t, adm, "workers")
		return g.State == "Stable" && len(g.Members) == members
	}
}

// Members join and leave, and all records are consumed. After a restart of the node, the group
// continues at its committed offsets.
func TestGroupRebalancesAndRestart(t *testing.T) {
	t.Parallel()
	for name, balancer := range map[string]kgo.GroupBalancer{"cooperative": kgo.CooperativeStickyBalancer(), "eager": kgo.RangeBalancer()} {
		nodetest.Sub(t, name, func(t *testing.T) {
			cfg := nodetest.Load(t, nodetest.Dir(t), "offsets.topic.num.partitions=3", "group.initial.rebalance.delay.ms=20")
			n := nodetest.StartNode(t, cfg, nodetest.Disk(t))
			cl := n.Client(t)
			adm := kadm.NewClient(cl)
			nodetest.CreateTopic(t, adm, "jobs", 6)
			y := &tally{seen: map[string]int{}}
			a := startWorker(t, n, y, kgo.Balancers(balancer))
			b := startWorker(t, n, y, kgo.Balancers(balancer))
			nodetest.Produce(t, n, "jobs", 0, 500)
			testkit.Eventually(t, "500 records", func() bool { return y.count() == 500 })
			testkit.Eventually(t, "two members", stableWith(t, adm, 2))
			c := startWorker(t, n, y, kgo.Balancers(balancer))
			testkit.Eventually(t, "three members", stableWith(t, adm, 3))
			nodetest.Produce(t, n, "jobs", 500, 1000)
			a.stop()
			testkit.Eventually(t, "1000 records", func() bool { return y.count() == 1000 })
			testkit.Eventually(t, "two members again", stableWith(t, adm, 2))
			b.stop()
			c.stop()
			testkit.Eventually(t, "an empty group", func() bool { return describe(t, adm, "workers").State == "Empty" })
			cl.Close()
			before := committedTotal(t, n)
			if before != 1000 {
				t.Errorf("the committed offsets cover %d records, want 1000", before)
			}
			n.Stop(t)

			n = nodetest.StartNode(t, cfg, nodetest.Disk(t))
			if after := committedTotal(t, n); after != before {
				t.Errorf("the committed offsets cover %d records after the restart, %d before", after, before)
			}
			y.seen = map[string]int{}
			d := startWorker(t, n, y, kgo.Balancers(balancer))
			defer d.stop()
			nodetest.Produce(t, n, "jobs", 1000, 1100)
			testkit.Eventually(t, "100 records", func() bool { return y.count() >= 100 })
			if y.count() != 100 {
				t.Errorf("%d records consumed after the restart, want the 100 new ones", y.count())
			}
		})
	}
}

func committedTotal(t *testing.T, n *nodetest.Node) (total int64) {
	cl := n.Client(t)
	defer cl.Close()
	offsets, err := kadm.NewClient(cl).FetchOffsets(testkit.Context(t, time.Minute), "workers")
	if err != nil {
		t.Fatal(err)
	}
	offsets.Each(func(o kadm.OffsetResponse) {
		if o.Err != nil {
			t.Errorf("%s-%d: %v", o.Topic, o.Partition, o.Err)
		}
		total += o.At
	})
	return total
}

// A member continues in the same generation after a restart of the node, because groups are stored
// in the log.
func TestMemberSurvivesRestart(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		addr := freeAddress(t)
		cfg := nodetest.Load(t, nodetest.Dir(t), "offsets.topic.num.partitions=3", "group.initial.rebalance.delay.ms=0", "kafka="+addr)
		n := nodetest.StartNode(t, cfg, nodetest.Disk(t))
		cl := n.Client(t)
		nodetest.CreateTopic(t, kadm.NewClient(cl), "jobs", 2)
		y := &tally{seen: map[string]int{}}
		assigned := make(chan struct{}, 100)
		w := startWorker(t, n, y, kgo.OnPartitionsAssigned(func(context.Context, *kgo.Client, map[string][]int32) { assigned <- struct{}{} }))
		defer w.stop()
		nodetest.Produce(t, n, "jobs", 0, 50)
		testkit.Eventually(t, "50 records", func() bool { return y.count() == 50 })
		before := describe(t, kadm.NewClient(cl), "workers")
		cl.Close()
		n.Stop(t)

		n = nodetest.StartNode(t, cfg, nodetest.Disk(t))
		nodetest.Produce(t, n, "jobs", 50, 100)
		testkit.Eventually(t, "100 records", func() bool { return y.count() == 100 })
		cl = n.Client(t)
		defer cl.Close()
		after := describe(t, kadm.NewClient(cl), "workers")
		if len(before.Members) != 1 || len(after.Members) != 1 || before.Members[0].MemberID != after.Members[0].MemberID {
			t.Errorf("members before %+v, after %+v", before.Members, after.Members)
		}
		if len(assigned) != 1 {
			t.Errorf("%d assignments, want 1", len(assigned))
		}
	})
}

// A restarted static member gets its partitions back without a rebalance.
func TestStaticMemberRestart(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.Start(t, "offsets.topic.num.partitions=3", "group.initial.rebalance.delay.ms=0")
		cl := n.Client(t)
		defer cl.Close()
		adm := kadm.NewClient(cl)
		nodetest.CreateTopic(t, adm, "jobs", 4)
		y := &tally{seen: map[string]int{}}
		a := startWorker(t, n, y, kgo.InstanceID("one"), kgo.Balancers(kgo.RangeBalancer()))
		defer a.stop()
		testkit.Eventually(t, "one member", stableWith(t, adm, 1))
		b := startWorker(t, n, y, kgo.InstanceID("two"), kgo.Balancers(kgo.RangeBalancer()))
		testkit.Eventually(t, "two members", stableWith(t, adm, 2))
		_, generation := a.GroupMetadata()
		b.stop() // a static member does not leave
		c := startWorker(t, n, y, kgo.InstanceID("two"), kgo.Balancers(kgo.RangeBalancer()))
		defer c.stop()
		testkit.Eventually(t, "the new process", func() bool { id, _ := c.GroupMetadata(); return id != "" })
		if _, after := c.GroupMetadata(); after != generation {
			t.Errorf("generation %d after the restart of a static member, %d before", after, generation)
		}
		nodetest.Produce(t, n, "jobs", 0, 100)
		testkit.Eventually(t, "100 records", func() bool { return y.count() == 100 })
		if _, err := adm.LeaveGroup(testkit.Context(t, time.Minute), kadm.LeaveGroup("workers").InstanceIDs("two")); err != nil {
			t.Fatal(err)
		}
		testkit.Eventually(t, "a group without the removed member", func() bool {
			for _, m := range describe(t, adm, "workers").Members {
				if m.InstanceID != nil && *m.InstanceID == "one" {
					return true
				}
			}
			return false
		})
	})
}

func TestGroupAdministration(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.Start(t, "offsets.topic.num.partitions=3", "group.initial.rebalance.delay.ms=0")
		cl := n.Client(t)
		defer cl.Close()
		adm := kadm.NewClient(cl)
		nodetest.CreateTopic(t, adm, "jobs", 2)
		nodetest.CreateTopic(t, adm, "other", 1)
		var offsets kadm.Offsets
		offsets.AddOffset("jobs", 0, 7, 1)
		offsets.AddOffset("other", 0, 3, -1)
		if err := adm.CommitAllOffsets(testkit.Context(t, time.Minute), "simple", offsets); err != nil {
			t.Fatal(err)
		}
		y := &tally{seen: map[string]int{}}
		w := startWorker(t, n, y)
		testkit.Eventually(t, "a member", stableWith(t, adm, 1))

		list, err := adm.ListGroups(testkit.Context(t, time.Minute))
		if err != nil || len(list) != 2 || list["simple"].State != "Empty" || list["workers"].ProtocolType != "consumer" {
			t.Errorf("list: %+v, %v", list, err)
		}
		if list, err = adm.ListGroups(testkit.Context(t, time.Minute), "Stable"); err != nil || len(list) != 1 {
			t.Errorf("list of stable groups: %+v, %v", list, err)
		}
		g := describe(t, adm, "workers")
		if c, ok := g.Members[0].Assigned.AsConsumer(); !ok || len(c.Topics) != 1 || len(c.Topics[0].Partitions) != 2 || g.Members[0].ClientHost != "/127.0.0.1" {
			t.Errorf("assigned: %+v, host %s", c, g.Members[0].ClientHost)
		}
		if err := adm.CommitAllOffsets(testkit.Context(t, time.Minute), "workers", offsets); err == nil {
			t.Error("a client that is not a member committed offsets of a group with members")
		}
		deleted, err := adm.DeleteGroups(testkit.Context(t, time.Minute), "workers", "none")
		if err != nil || deleted["workers"].Err != kerr.NonEmptyGroup || deleted["none"].Err != kerr.GroupIDNotFound {
			t.Errorf("delete: %+v, %v", deleted, err)
		}
		var jobs kadm.TopicsSet
		jobs.Add("jobs", 0)
		removed, err := adm.DeleteOffsets(testkit.Context(t, time.Minute), "workers", jobs)
		if err != nil || removed["jobs"][0] != kerr.GroupSubscribedToTopic {
			t.Errorf("delete offsets of a subscribed topic: %+v, %v", removed, err)
		}
		removed, err = adm.DeleteOffsets(testkit.Context(t, time.Minute), "simple", jobs)
		if err != nil || removed["jobs"][0] != nil {
			t.Errorf("delete offsets: %+v, %v", removed, err)
		}
		lags, err := adm.Lag(testkit.Context(t, time.Minute), "simple")
		if err != nil || len(lags["simple"].Lag["jobs"]) != 0 || lags["simple"].Lag["other"][0].Commit.At != 3 {
			t.Errorf("lag: %+v, %v", lags, err)
		}
		if _, err := adm.DeleteTopics(testkit.Context(t, time.Minute), "other"); err != nil {
			t.Fatal(err)
		}
		testkit.Eventually(t, "offsets are deleted with their topic", func() bool {
			o, err := adm.FetchOffsets(testkit.Context(t, time.Minute), "simple")
			return err == nil && len(o) == 0
		})
		w.stop()
		testkit.Eventually(t, "an empty group", func() bool { return describe(t, adm, "workers").State == "Empty" })
		if deleted, err = adm.DeleteGroups(testkit.Context(t, time.Minute), "workers", "simple"); err != nil || deleted.Error() != nil {
			t.Errorf("delete: %+v, %v", deleted, err)
		}
		if list, err = adm.ListGroups(testkit.Context(t, time.Minute)); err != nil || len(list) != 0 {
			t.Errorf("list: %+v, %v", list, err)
		}
	})
}

// A connection that is closed while its JoinGroup waits leaves neither a goroutine nor a permanent
// member.
func TestJoinGroupOfClosedConnection(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.Start(t, "offsets.topic.num.partitions=1", "group.min.session.timeout.ms=100", "group.initial.rebalance.delay.ms=0")
		cl := n.Client(t)
		defer cl.Close()
		adm := kadm.NewClient(cl)
		join := func(cl *kgo.Client, ctx context.Context, member string) (*kmsg.JoinGroupResponse, error) {
			req := kmsg.NewPtrJoinGroupRequest()
			req.Group, req.MemberID, req.ProtocolType, req.SessionTimeoutMillis, req.RebalanceTimeoutMillis = "g", member, "x", 60_000, 60_000
			p := kmsg.NewJoinGroupRequestProtocol()
			p.Name = "p"
			req.Protocols = append(req.Protocols, p)
			return req.RequestWith(ctx, cl)
		}
		first, err := join(cl, testkit.Context(t, time.Minute), "")
		if err != nil {
			t.Fatal(err)
		}
		if first, err = join(cl, testkit.Context(t, time.Minute), first.MemberID); err != nil || first.ErrorCode != 0 {
			t.Fatalf("join: %+v, %v", first, err)
		}
		closed := n.Client(t)
		second, err := join(closed, testkit.Context(t, time.Minute), "")
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(testkit.Context(t, time.Minute))
		done := make(chan struct{})
		go func() {
			defer close(done)
			_, _ = join(closed, ctx, second.MemberID)
		}()
		testkit.Eventually(t, "the second member has joined", func() bool { return len(describe(t, adm, "g").Members) == 2 })
		cancel()
		closed.Close()
		<-done
		// The group waits for the first member to join again, until it leaves.
		leave := kmsg.NewPtrLeaveGroupRequest()
		leave.Group = "g"
		row := kmsg.NewLeaveGroupRequestMember()
		row.MemberID = first.MemberID
		leave.Members = append(leave.Members, row)
		if resp, err := leave.RequestWith(testkit.Context(t, time.Minute), cl); err != nil || resp.Members[0].ErrorCode != 0 {
			t.Fatalf("leave: %+v, %v", resp, err)
		}
		testkit.Eventually(t, "the next generation", func() bool { return describe(t, adm, "g").State == "CompletingRebalance" })
	})
}

// freeAddress returns an unused loopback address, for nodes that keep their address over a restart.
func freeAddress(t *testing.T) string {
	t.Helper()
	return nodetest.FreeAddresses(t, 1)[0]
}
