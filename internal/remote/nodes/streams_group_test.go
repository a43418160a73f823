package nodes

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// runStreams joins the streams group "app", commits an offset of "orders" and leaves.
func runStreams(t *testing.T, n *nodetest.Node, offset int64) {
	t.Helper()
	client := n.Client(t).SeedBrokers()[0] // franz-go does not route StreamsGroupHeartbeat
	join := testkit.FullRequest(88, "orders", "app", kafka.TopicID{}).(*kmsg.StreamsGroupHeartbeatRequest)
	var joined *kmsg.StreamsGroupHeartbeatResponse
	testkit.Eventually(t, "the join", func() bool {
		_, _ = n.Groups.Coordinator(t.Context(), "app") // the join fails if this does
		resp, err := join.RequestWith(t.Context(), client)
		if joined = resp; err != nil || resp.ErrorCode != 0 && !kerr.IsRetriable(kerr.ErrorForCode(resp.ErrorCode)) {
			t.Fatal(resp, err)
		}
		return resp.ErrorCode == 0
	})
	commit := testkit.FullRequest(8, "orders", "app", n.Image().Topic("orders").ID).(*kmsg.OffsetCommitRequest)
	commit.Generation, commit.InstanceID, commit.Topics[0].Partitions[0].Offset = joined.MemberEpoch, nil, offset
	if resp, err := commit.RequestWith(t.Context(), client); err != nil || resp.Topics[0].Partitions[0].ErrorCode != 0 {
		t.Fatal(resp, err)
	}
	leave := &kmsg.StreamsGroupHeartbeatRequest{Group: "app", MemberID: join.MemberID, MemberEpoch: -1}
	if resp, err := leave.RequestWith(t.Context(), client); err != nil || resp.ErrorCode != 0 {
		t.Fatal(resp, err)
	}
}

func awaitStreamsOffset(t *testing.T, n *nodetest.Node, want int64) {
	t.Helper()
	admin := kadm.NewClient(n.Client(t))
	testkit.Eventually(t, "the offset of the streams group", func() bool {
		got, _ := admin.FetchOffsets(t.Context(), "app")
		return got["orders"][0].At == want
	})
}

// A second region reads the offsets from the backup, as a restore does.
func TestPromoteStreamsGroup(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		r := newRegions(t)
		r.fillQueue(t)
		runStreams(t, r.a, 3)
		r.follow()
		awaitStreamsOffset(t, r.b, 3)
		r.promote()
		runStreams(t, r.b, 4)
	})
}

func TestLinkStreamsGroup(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		l := linkedTo(t, openSource...)
		nodetest.CreateTopic(t, l.admin, "orders", 1)
		l.write(l.there, "orders", 0, 10)
		runStreams(t, l.source, 3)
		l.create("")
		awaitStreamsOffset(t, l.target, 3)
		l.done("cutover", orders)
		runStreams(t, l.target, 7)
		l.done("back", orders)
		awaitStreamsOffset(t, l.source, 7)
	})
}
