package kafkaapi

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/share"
	"chronik/internal/testing/testkit"
)

func (c *cluster) serveShares() {
	c.Shares = share.NewService(share.Options{
		Log: func(id kafka.TopicPartition) (share.Log, error) { return c.Replicas.Partition(id) }, Store: c.Groups.Shares(),
		Config: func(string) config.ShareGroups { return c.Config.Load().ShareGroups }, Barrier: c.Store.Barrier,
		Holds:             func(context.Context, share.Key) (bool, error) { return false, nil },
		ConfigVersion:     func() int64 { return 0 },
		SessionPartitions: func() int { return 100 }, Clock: c.Clock, Logger: c.Logger,
	})
	testkit.Run(c.t, c.Shares.Run)
}

func openShareSession(topic kafka.TopicID) *kmsg.ShareFetchRequest {
	return &kmsg.ShareFetchRequest{GroupID: new("team"), MemberID: new("m"), MaxRecords: 1,
		Topics: []kmsg.ShareFetchRequestTopic{{TopicID: topic, Partitions: make([]kmsg.ShareFetchRequestTopicPartition, 1)}}}
}

func closeShareSession(topic kafka.TopicID) *kmsg.ShareAcknowledgeRequest {
	return &kmsg.ShareAcknowledgeRequest{GroupID: new("team"), MemberID: new("m"), ShareSessionEpoch: share.FinalEpoch,
		Topics: []kmsg.ShareAcknowledgeRequestTopic{{TopicID: topic, Partitions: make([]kmsg.ShareAcknowledgeRequestTopicPartition, 1)}}}
}

// Each request needs the right to the topics of its session, whoever has opened it.
func TestShareSessionLendsNoRights(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGuarded(t, allowed("bob", acl.Group, "team"))
		g.send(2, openShareSession(g.topic.ID))
		g.as("bob")
		next := openShareSession(g.topic.ID)
		next.ShareSessionEpoch, next.Topics = 1, nil
		for _, req := range []kmsg.Request{next, closeShareSession(g.topic.ID)} {
			if got := g.send(2, req); codes(got) != "TOPIC_AUTHORIZATION_FAILED" || strings.Contains(got, "secret") {
				t.Errorf("key %d: %s", req.Key(), got)
			}
		}
	})
}

func TestIdleSharePartitionIsAuthorizedAfterChanges(t *testing.T) {
	own := allowed("bob", acl.Topic, "secret")
	for name, revoke := range map[string]func(*guarded){
		"another user": func(g *guarded) { g.as("eve") },
		"deleted ACL": func(g *guarded) {
			if err := g.Store.ChangeACLs(g.t.Context(), metadata.ChangeACLs{Remove: []acl.Rule{own}}); err != nil {
				g.t.Fatal(err)
			}
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			g := newGuarded(t, own, allowed("bob", acl.Group, "workers"), allowed("eve", acl.Group, "workers"))
			g.as("bob")
			req := openShareSession(g.topic.ID)
			req.GroupID = new("workers")
			req.MaxBytes = 1000
			for range 3 {
				clear(g.asked)
				g.send(2, req)
				req.ShareSessionEpoch++
				req.Topics = nil
			}
			if g.asked[req.Key()][Ask{acl.Read, acl.Topic}] {
				t.Errorf("%s: the idle partition was visited", name)
			}
			revoke(g)
			if got := codes(g.send(2, req)); got != "TOPIC_AUTHORIZATION_FAILED" {
				t.Errorf("%s: got %q", name, got)
			}
		})
	}
}

func TestShareFetchOfNoBytes(t *testing.T) {
	h := &Handlers{Config: config.NewLive(config.Default())}
	for bytes, want := range map[int32]int{-1: 0, 0: 0, 1: 500} {
		for _, r := range []*Request{{}, {Fetchable: func(n int) int { return n }}} {
			if f, err := h.shareLimits(r, &kmsg.ShareFetchRequest{MaxBytes: bytes, MaxRecords: 500}); err != nil || f.MaxRecords != want {
				t.Errorf("%d bytes: %+v, %v; want %d records", bytes, f, err, want)
			}
		}
	}
}

func TestDescriptionsOfOneGroupAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGuarded(t)
		names := slices.Repeat([]string{"team"}, mentionsMax+2)
		offsets := slices.Repeat([]kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: "team"}}, len(names))
		fetches := slices.Repeat([]kmsg.OffsetFetchRequestGroup{{Group: "team", MemberEpoch: -1}}, len(names))
		for _, req := range []kmsg.Request{
			&kmsg.ShareGroupDescribeRequest{GroupIDs: names}, &kmsg.StreamsGroupDescribeRequest{Groups: names},
			&kmsg.DescribeShareGroupOffsetsRequest{Groups: offsets}, &kmsg.DescribeGroupsRequest{Groups: names},
			&kmsg.ConsumerGroupDescribeRequest{Groups: names}, &kmsg.OffsetFetchRequest{Groups: fetches},
		} {
			if n := strings.Count(g.send(NewestVersion(req.Key()), req), `"ErrorCode":42`); n != 2 {
				t.Errorf("key %d refuses %d mentions, want 2", req.Key(), n)
			}
		}
	})
}

func TestFetchesOfOneOffsetAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGuarded(t)
		g.send(7, &kmsg.OffsetCommitRequest{Group: "team", Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{
			{Topic: "secret", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Metadata: new("a note")}}}}})
		for _, version := range []int16{1, 7} {
			for n, want := range map[int]int{mentionsMax: mentionsMax, mentionsMax + 1: 0} {
				got := g.send(version, &kmsg.OffsetFetchRequest{Group: "team",
					Topics: []kmsg.OffsetFetchRequestTopic{{Topic: "secret", Partitions: make([]int32, n)}}})
				if strings.Count(got, "a note") != want || strings.Contains(got, `"ErrorCode":42`) != (want == 0) {
					t.Errorf("version %d, %d mentions: %.200s", version, n, got)
				}
			}
		}
	})
}
