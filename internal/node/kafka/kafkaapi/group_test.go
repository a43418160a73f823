package kafkaapi

import (
	"bytes"
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/bounds"
	"chronik/internal/coord/group"
	"chronik/internal/coord/txn"
	"chronik/internal/testing/coordtest"
	"chronik/internal/testing/testkit"
)

// newGroupCluster returns a cluster with a group coordinator on in-memory logs. Unless bare,
// __consumer_offsets exists.
func newGroupCluster(t *testing.T, bare bool) *cluster {
	c := newCluster(t, "group.initial.rebalance.delay.ms=1", "offsets.topic.num.partitions=3")
	c.coordinate()
	if !bare {
		for _, key := range []string{"a", "b", "c", "d", "e", "f"} { // all partitions are loaded
			c.findGroup(key)
		}
	}
	return c
}

// coordinate adds coordinators of groups and transactions on in-memory logs.
func (c *cluster) coordinate() {
	c.Groups = group.NewService(group.Options{
		NodeID: 1, Store: c.Store, Open: (&coordtest.Logs{}).Open, Config: c.Config, Clock: c.Clock, Logger: c.Logger,
	})
	c.Bounds = func(context.Context, []kafka.TopicPartition) map[kafka.TopicPartition]bounds.Bounds { return nil }
	testkit.Run(c.t, c.Groups.Run)
	c.serveShares()
	c.Txns = txn.NewService(txn.Options{
		NodeID: 1, Store: c.Store, Open: (&coordtest.Logs{}).Open, Config: c.Config, Clock: c.Clock, Logger: c.Logger, IDs: c.IDs,
		Writer: &txn.Writer{Store: c.Store, Replicas: c.Replicas, Clock: c.Clock, Offsets: c.Groups.EndTransaction},
	})
	testkit.Run(c.t, c.Txns.Run)
}

func (c *cluster) findGroup(key string) {
	req := kmsg.NewPtrFindCoordinatorRequest()
	req.CoordinatorKeys = []string{key}
	if resp := call[*kmsg.FindCoordinatorResponse](c, 4, req); resp.Coordinators[0].ErrorCode != 0 {
		c.t.Fatalf("coordinator of %s: %s", key, codeName(resp.Coordinators[0].ErrorCode))
	}
}

func joinRequest(name, member string) *kmsg.JoinGroupRequest {
	req := kmsg.NewPtrJoinGroupRequest()
	req.Group, req.MemberID, req.ProtocolType = name, member, "consumer"
	req.SessionTimeoutMillis, req.RebalanceTimeoutMillis = 10_000, 10_000
	p := kmsg.NewJoinGroupRequestProtocol()
	p.Name, p.Metadata = "range", []byte{0, 1, 0, 0, 0, 1, 0, 1, 't', 0, 0, 0, 0}
	req.Protocols = append(req.Protocols, p)
	return req
}

// member creates a group with one member in generation 1 and the assignment "mine".
func (c *cluster) member(name string, version int16) string {
	c.t.Helper()
	join := call[*kmsg.JoinGroupResponse](c, version, joinRequest(name, ""))
	if version >= 4 {
		c.wantCode("first join", join.ErrorCode, kafka.ErrMemberIDRequired)
		join = call[*kmsg.JoinGroupResponse](c, version, joinRequest(name, join.MemberID))
	}
	c.wantCode("join", join.ErrorCode, nil)
	if join.Generation != 1 || join.LeaderID != join.MemberID || len(join.Members) != 1 || deref(join.Protocol) != "range" {
		c.t.Errorf("join v%d: %+v", version, join)
	}
	sync := kmsg.NewPtrSyncGroupRequest()
	sync.Group, sync.Generation, sync.MemberID = name, 1, join.MemberID
	typ, protocol := "consumer", "range"
	sync.ProtocolType, sync.Protocol = &typ, &protocol
	a := kmsg.NewSyncGroupRequestGroupAssignment()
	a.MemberID, a.MemberAssignment = join.MemberID, []byte("mine")
	sync.GroupAssignment = append(sync.GroupAssignment, a)
	got := call[*kmsg.SyncGroupResponse](c, min(version, 5), sync)
	c.wantCode("sync", got.ErrorCode, nil)
	if string(got.MemberAssignment) != "mine" {
		c.t.Errorf("sync v%d: %+v", version, got)
	}
	return join.MemberID
}

func TestGroupLifeAtEveryVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newGroupCluster(t, false)
		every(c, 11, func(version int16) {
			name := fmt.Sprint("life", version)
			id := c.member(name, version)
			hb := kmsg.NewPtrHeartbeatRequest()
			hb.Group, hb.Generation, hb.MemberID = name, 1, id
			c.wantCode("heartbeat", call[*kmsg.HeartbeatResponse](c, min(version, 4), hb).ErrorCode, nil)
			hb.Generation = 2
			c.wantCode("heartbeat", call[*kmsg.HeartbeatResponse](c, min(version, 4), hb).ErrorCode, kafka.ErrIllegalGeneration)

			d := c.describeGroup(name, min(version, 6))
			if d.State != "Stable" || d.Protocol != "range" || len(d.Members) != 1 || d.Members[0].MemberID != id ||
				string(d.Members[0].MemberAssignment) != "mine" || d.Members[0].ClientID != "test" || d.Members[0].ClientHost != "/unknown" {
				t.Errorf("describe v%d: %+v", version, d)
			}

			del := kmsg.NewPtrDeleteGroupsRequest()
			del.Groups = []string{name, "none", name}
			got := call[*kmsg.DeleteGroupsResponse](c, min(version, 2), del)
			if len(got.Groups) != 2 {
				t.Fatalf("delete: %+v", got)
			}
			c.wantCode("delete", got.Groups[0].ErrorCode, kafka.ErrNonEmptyGroup)
			c.wantCode("delete", got.Groups[1].ErrorCode, kafka.ErrGroupIDNotFound)

			leave := kmsg.NewPtrLeaveGroupRequest()
			v := min(version, 5)
			leave.Group, leave.MemberID = name, id
			for _, m := range []string{id, "nobody"} {
				row := kmsg.NewLeaveGroupRequestMember()
				row.MemberID = m
				leave.Members = append(leave.Members, row)
			}
			left := call[*kmsg.LeaveGroupResponse](c, v, leave)
			c.wantCode("leave", left.ErrorCode, nil)
			if v >= 3 {
				c.wantCode("leave", left.Members[0].ErrorCode, nil)
				c.wantCode("leave", left.Members[1].ErrorCode, kafka.ErrUnknownMemberID)
			} else {
				c.wantCode("leave again", call[*kmsg.LeaveGroupResponse](c, v, leave).ErrorCode, kafka.ErrUnknownMemberID)
			}
			c.wantCode("delete", call[*kmsg.DeleteGroupsResponse](c, min(version, 2), del).Groups[0].ErrorCode, nil)
		})
	})
}

func (c *cluster) describeGroup(name string, version int16) kmsg.DescribeGroupsResponseGroup {
	req := kmsg.NewPtrDescribeGroupsRequest()
	req.Groups, req.IncludeAuthorizedOperations = []string{name}, true
	return call[*kmsg.DescribeGroupsResponse](c, version, req).Groups[0]
}

func TestDescribeGroupsAtEveryVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newGroupCluster(t, false)
		c.member("g", 9)
		every(c, 15, func(version int16) {
			d := c.describeGroup("g", version)
			c.wantCode("describe", d.ErrorCode, nil)
			if ops := d.AuthorizedOperations; version >= 3 && ops != groupOperations {
				t.Errorf("describe v%d: operations %b", version, ops)
			}
			d = c.describeGroup("none", version)
			if d.State != "Dead" || version < 6 && d.ErrorCode != 0 {
				t.Errorf("describe v%d of an unknown group: %+v", version, d)
			}
			if version >= 6 {
				c.wantCode("describe", d.ErrorCode, kafka.ErrGroupIDNotFound)
				if deref(d.ErrorMessage) != "Group none not found." {
					t.Errorf("message: %s", deref(d.ErrorMessage))
				}
			}
		})
	})
}

func TestListGroupsAtEveryVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newGroupCluster(t, false)
		c.member("work", 9)
		c.commitOffset("simple", c.create("t", 1), 0, 7, 9)
		every(c, 16, func(version int16) {
			list := func(states, types []string) string {
				req := kmsg.NewPtrListGroupsRequest()
				req.StatesFilter, req.TypesFilter = states, types
				resp := call[*kmsg.ListGroupsResponse](c, version, req)
				c.wantCode("list", resp.ErrorCode, nil)
				out := ""
				for _, g := range resp.Groups {
					out += fmt.Sprintf("%s/%s/%s/%s ", g.Group, g.ProtocolType, g.GroupState, g.GroupType)
				}
				return out
			}
			want := "simple//Empty/classic work/consumer/Stable/classic "
			switch {
			case version < 4:
				want = "simple/// work/consumer// "
			case version < 5:
				want = "simple//Empty/ work/consumer/Stable/ "
			}
			if got := list(nil, nil); got != want {
				t.Errorf("list v%d: %s", version, got)
			}
			if version >= 5 {
				if got := list([]string{"stable"}, []string{"Classic"}); got != "work/consumer/Stable/classic " {
					t.Errorf("list by state and type: %s", got)
				}
				if got := list(nil, []string{"share"}); got != "" {
					t.Errorf("list by type: %s", got)
				}
			}
		})
	})
}

func TestFindCoordinatorAtEveryVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newGroupCluster(t, true)
		every(c, 10, func(version int16) {
			req := kmsg.NewPtrFindCoordinatorRequest()
			req.CoordinatorKey, req.CoordinatorKeys = "g", []string{"g", "h"}
			resp := call[*kmsg.FindCoordinatorResponse](c, version, req)
			rows := resp.Coordinators
			if version < 4 {
				rows = []kmsg.FindCoordinatorResponseCoordinator{{NodeID: resp.NodeID, Host: resp.Host, Port: resp.Port, ErrorCode: resp.ErrorCode}}
			} else if len(rows) != 2 || rows[0].Key != "g" || rows[1].Key != "h" {
				t.Errorf("v%d: %+v", version, rows)
			}
			for _, r := range rows {
				c.wantCode("find", r.ErrorCode, nil)
				if r.NodeID != 1 || r.Host != "10.1.2.3" || r.Port != 19092 {
					t.Errorf("v%d: %+v", version, r)
				}
			}
			if version == 0 {
				return
			}
			for _, typ := range []int8{2, 3} {
				req.CoordinatorType = typ
				resp := call[*kmsg.FindCoordinatorResponse](c, version, req)
				code, node := resp.ErrorCode, resp.NodeID
				if version >= 4 {
					code, node = resp.Coordinators[0].ErrorCode, resp.Coordinators[0].NodeID
				}
				c.wantCode("find", code, kafka.ErrInvalidRequest)
				if node != -1 {
					t.Errorf("node %d in an error", node)
				}
			}
		})
	})
}

// Without __consumer_offsets there is no coordinator, and every API returns the error.
func TestNotCoordinator(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newGroupCluster(t, true)
		c.create("t", 1)
		want := kafka.ErrNotCoordinator
		every(c, 11, func(v int16) {
			c.wantCode("join", call[*kmsg.JoinGroupResponse](c, v, joinRequest("g", "")).ErrorCode, want)
		})
		every(c, 14, func(v int16) {
			req := kmsg.NewPtrSyncGroupRequest()
			req.Group = "g"
			if v >= 5 { // required, whoever coordinates the group
				c.wantCode("sync without a protocol", call[*kmsg.SyncGroupResponse](c, v, req).ErrorCode, kafka.ErrInconsistentGroupProtocol)
			}
			req.ProtocolType, req.Protocol = kmsg.StringPtr("consumer"), kmsg.StringPtr("range")
			c.wantCode("sync", call[*kmsg.SyncGroupResponse](c, v, req).ErrorCode, want)
		})
		every(c, 12, func(v int16) {
			req := kmsg.NewPtrHeartbeatRequest()
			req.Group = "g"
			c.wantCode("heartbeat", call[*kmsg.HeartbeatResponse](c, v, req).ErrorCode, want)
		})
		every(c, 13, func(v int16) {
			req := kmsg.NewPtrLeaveGroupRequest()
			req.Group = "g"
			c.wantCode("leave", call[*kmsg.LeaveGroupResponse](c, v, req).ErrorCode, want)
		})
		every(c, 8, func(v int16) { c.wantCode("commit", c.commitOffset("g", nil, 0, 1, v), want) })
		every(c, 9, func(v int16) {
			req := kmsg.NewPtrOffsetFetchRequest()
			req.Group = "g"
			one := kmsg.NewOffsetFetchRequestTopic()
			one.Topic, one.Partitions = "t", []int32{0}
			req.Topics = append(req.Topics, one)
			g := kmsg.NewOffsetFetchRequestGroup()
			g.Group = "g"
			req.Groups = append(req.Groups, g)
			resp := call[*kmsg.OffsetFetchResponse](c, v, req)
			switch {
			case v >= 8:
				c.wantCode("fetch", resp.Groups[0].ErrorCode, want)
			case v >= 2:
				c.wantCode("fetch", resp.ErrorCode, want)
			default:
				c.wantCode("fetch", resp.Topics[0].Partitions[0].ErrorCode, want)
			}
		})
		c.wantCode("describe", c.describeGroup("g", 6).ErrorCode, want)
		every(c, 16, func(v int16) {
			resp := call[*kmsg.ListGroupsResponse](c, v, kmsg.NewPtrListGroupsRequest())
			if resp.ErrorCode != 0 || len(resp.Groups) != 0 {
				t.Errorf("list: %+v", resp)
			}
		})
	})
}

// A member's metadata points into the request's frame, which is reused after the reply.
func TestJoinGroupCopiesMetadata(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newGroupCluster(t, false)
		frame := joinRequest("g", "").AppendTo(nil)
		frames := [2][]byte{bytes.Clone(frame), bytes.Clone(frame)}
		var replies []Reply
		ctx := testkit.Context(t, time.Minute)
		for _, f := range frames {
			body := kmsg.NewPtrJoinGroupRequest()
			if err := body.ReadFrom(f); err != nil {
				t.Fatal(err)
			}
			replies = append(replies, c.Dispatch(ctx, &Request{Key: 11, Conn: c.conn, Body: body}))
			clear(f)
		}
		members := 0
		for _, reply := range replies {
			resp := reply(ctx).Message.(*kmsg.JoinGroupResponse)
			c.wantCode("join", resp.ErrorCode, nil)
			for _, m := range resp.Members {
				members++
				if !bytes.Equal(m.ProtocolMetadata, joinRequest("", "").Protocols[0].Metadata) {
					t.Errorf("metadata: %q", m.ProtocolMetadata)
				}
			}
		}
		if members != 2 {
			t.Errorf("the leader received %d members", members)
		}
	})
}
