package nodetest

import (
	"context"
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/share"
	"chronik/internal/testing/testkit"
)

// This file sets and reads state that backups, second regions and links must all preserve.

// StoreShare creates a share group, and gives it a state in partition 0 of "orders".
func StoreShare(t *testing.T, n *Node, group string, epoch kafka.LeaderEpoch, state share.State) {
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

// AwaitShare waits until a leader with the lowest epoch loads this state.
func AwaitShare(t *testing.T, n *Node, group string, want share.State) {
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

// ShareStarts returns the start offsets of a share group.
func ShareStarts(t *testing.T, n *Node, group string) (starts []kafka.Offset) {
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

// RunStreams joins the streams group "app", commits an offset of "orders" and leaves.
func RunStreams(t *testing.T, n *Node, offset int64) {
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

// AwaitStreamsOffset waits until the group of RunStreams has this offset.
func AwaitStreamsOffset(t *testing.T, n *Node, want int64) {
	t.Helper()
	admin := kadm.NewClient(n.Client(t))
	testkit.Eventually(t, "the offset of the streams group", func() bool {
		got, _ := admin.FetchOffsets(t.Context(), "app")
		return got["orders"][0].At == want
	})
}

// TableRows returns the number of records in a topic's table.
func TableRows(ctx context.Context, n *Node, topic string) int64 {
	table, err := n.Tables.Load(ctx, n.Image().Topic(topic))
	if err != nil {
		return -1
	}
	return table.Meta.Total("total-records")
}

// SetGroupKey changes a setting of a group.
func SetGroupKey(t *testing.T, n *Node, group, key, value string) {
	t.Helper()
	set := metadata.SetConfig{Resource: metadata.Resource{Type: metadata.GroupResource, Name: group}, Values: map[string]*string{key: &value}}
	if err := n.Controller.SetConfig(t.Context(), set, false); err != nil {
		t.Fatal(err)
	}
}

// AwaitGroupKey waits until a setting of a group has this value.
func AwaitGroupKey(t *testing.T, n *Node, group, key, want string) {
	t.Helper()
	testkit.Eventually(t, key+"="+want, func() bool {
		return n.Image().Config(metadata.Resource{Type: metadata.GroupResource, Name: group})[key] == want
	})
}
