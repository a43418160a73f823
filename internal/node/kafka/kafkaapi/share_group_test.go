package kafkaapi

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/bounds"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/coordinator"
	"chronik/internal/coord/group"
	"chronik/internal/testing/coordtest"
	"chronik/internal/testing/testkit"
)

func (c *cluster) joinShareGroup(id, member string, topics ...string) int16 {
	req := &kmsg.ShareGroupHeartbeatRequest{GroupID: id, MemberID: member, SubscribedTopicNames: topics}
	return call[*kmsg.ShareGroupHeartbeatResponse](c, 1, req).ErrorCode
}

// wantShareStarts compares the start and the lag of each partition.
func (c *cluster) wantShareStarts(id, want string, topics ...shareOffsetsAsk) {
	c.t.Helper()
	req := &kmsg.DescribeShareGroupOffsetsRequest{Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: id, Topics: topics}}}
	g := call[*kmsg.DescribeShareGroupOffsetsResponse](c, 1, req).Groups[0]
	c.wantCode("offsets of "+id, g.ErrorCode, nil)
	var got []string
	for _, t := range g.Topics {
		for _, p := range t.Partitions {
			got = append(got, fmt.Sprintf("%s/%d %d %d", t.Topic, p.Partition, p.StartOffset, p.Lag))
		}
	}
	if strings.Join(got, ", ") != want {
		c.t.Errorf("group %s has %q, want %s", id, got, want)
	}
}

func TestShareGroupHeartbeatAndDescribe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newGroupCluster(t, false)
		c.create("t", 2)
		c.wantCode("no group", c.joinShareGroup("", "m", "t"), kafka.ErrInvalidRequest)
		c.wantCode("no member", c.joinShareGroup("g", "", "t"), kafka.ErrInvalidRequest)
		c.wantCode("long member", c.joinShareGroup("g", strings.Repeat("m", 37), "t"), kafka.ErrInvalidRequest)
		c.wantCode("no topic", c.joinShareGroup("g", "m"), kafka.ErrInvalidRequest)
		c.member("classic", 3)
		began := time.Now()
		if c.wantCode("other type", c.joinShareGroup("classic", "m", "t"), kafka.ErrGroupIDNotFound); time.Since(began) < wrongTypePause {
			t.Error("the refusal came without a pause")
		}
		c.wantCode("join", c.joinShareGroup("g", strings.Repeat("m", 36), "t"), nil)
		req := &kmsg.ShareGroupDescribeRequest{GroupIDs: []string{"g", "other", ""}, IncludeAuthorizedOperations: true}
		groups := call[*kmsg.ShareGroupDescribeResponse](c, 1, req).Groups
		if g := groups[0]; g.GroupState != "Stable" || g.Assignor != "simple" || g.AuthorizedOperations != groupOperations ||
			len(g.Members) != 1 || len(g.Members[0].Assignment.TopicPartitions[0].Partitions) != 2 {
			t.Errorf("described %+v", g)
		}
		c.wantCode("unknown group", groups[1].ErrorCode, kafka.ErrGroupIDNotFound)
		c.wantCode("empty name", groups[2].ErrorCode, kafka.ErrInvalidGroupID)
	})
}

func TestShareGroupOffsets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newGroupCluster(t, false)
		topic := c.create("t", 3)
		c.Bounds = func(context.Context, []kafka.TopicPartition) map[kafka.TopicPartition]bounds.Bounds {
			return map[kafka.TopicPartition]bounds.Bounds{topic.TopicPartition(0): {End: 10}}
		}
		starts := []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{Partition: 3}, {Partition: -1}, {StartOffset: 4}, {Partition: 1, StartOffset: 2}}
		altered := call[*kmsg.AlterShareGroupOffsetsResponse](c, 0, &kmsg.AlterShareGroupOffsetsRequest{
			GroupID: "g", Topics: []group.AlterShareTopic{{Topic: "t", Partitions: starts}, {Topic: "u", Partitions: starts}}})
		for _, p := range append(altered.Topics[1].Partitions, altered.Topics[0].Partitions[:2]...) {
			c.wantCode("unknown partition", p.ErrorCode, kafka.ErrUnknownTopicOrPartition)
		}
		c.wantShareStarts("g", "t/0 4 6, t/1 2 -1, t/2 -1 -1")
		c.wantShareStarts("g", "t/0 4 6, u/0 -1 -1", shareOffsetsAsk{Topic: "t", Partitions: []int32{0}}, shareOffsetsAsk{Topic: "u", Partitions: []int32{0}})
		c.wantShareStarts("other", "")
		for _, want := range []*kafka.Error{nil, kafka.ErrUnknownTopicOrPartition} {
			deleted := call[*kmsg.DeleteShareGroupOffsetsResponse](c, 0, requestOf(92, "t", "g", kafka.TopicID{}))
			c.wantCode("delete", deleted.Topics[0].ErrorCode, want)
		}
		c.wantShareStarts("g", "")
	})
}

func TestShareGroupHidesTopics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGuarded(t, allowed("bob", acl.Group, "workers"))
		g.wantShareStarts("workers", "secret/0 -1 -1")
		g.as("bob")
		g.wantShareStarts("workers", "")
		if got := g.send(1, request(77, "workers", kafka.TopicID{})); strings.Contains(got, "secret") || codes(got) != "TOPIC_AUTHORIZATION_FAILED" {
			t.Errorf("described %s", got)
		}
	})
}

func TestShareGroupResetWaitsForTheLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, logs := newCluster(t), &coordtest.Logs{}
		slow := func(ctx context.Context, id kafka.TopicPartition, epoch kafka.LeaderEpoch) (coordinator.Log, error) {
			time.Sleep(100 * time.Millisecond)
			return logs.Open(ctx, id, epoch)
		}
		c.Groups = group.NewService(group.Options{NodeID: 1, Store: c.Store, Open: slow, Config: c.Config, Clock: c.Clock, Logger: c.Logger})
		testkit.Run(t, c.Groups.Run)
		if err := c.Store.CreateTopics(t.Context(), []metadata.CreateTopic{group.OffsetsTopic(c.Config.Load(), 1, "")}, false)[0].Err; err != nil {
			t.Fatal(err)
		}
		c.wantCode("reset", call[*kmsg.AlterShareGroupOffsetsResponse](c, 0, &kmsg.AlterShareGroupOffsetsRequest{GroupID: "g"}).ErrorCode, nil)
	})
}
