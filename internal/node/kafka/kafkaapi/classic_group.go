package kafkaapi

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/coord/coordinator"
	"chronik/internal/coord/group"
)

// joinGroup (key 11).
//
//	1   rebalance timeout
//	4   dynamic members join twice, to get their ID first (KIP-394)
//	5   static members (KIP-345)
//	8   reason (KIP-800)
//	9   a leader may skip the assignment (KIP-814)
func (h *Handlers) joinGroup(_ context.Context, r *Request) Reply {
	join := &group.JoinRequest{JoinGroupRequest: r.Body.(*kmsg.JoinGroupRequest), ClientID: r.ClientID, ClientHost: clientHost(r.Conn)}
	if err := r.access.check(acl.Read, acl.Group, join.Group); err != nil {
		resp := kmsg.NewPtrJoinGroupResponse()
		resp.ErrorCode = kafka.CodeOf(err)
		return ready(resp)
	}
	queue := func() *group.JoinPromise { return h.Groups.Join(join) }
	p := queue()
	r.Detached = true
	r.Ready = func() bool { return p.Done() && p.Begun() }
	return func(ctx context.Context) Response {
		resp, err := atCoordinator(ctx, h, p, queue)
		if err != nil {
			resp = kmsg.NewPtrJoinGroupResponse()
			resp.ErrorCode = h.groupError("JoinGroup", join.Group, err)
		}
		return Response{Message: resp}
	}
}

// syncGroup (key 14).
//
//	3   static members (KIP-345)
//	5   protocol type and name, required (KIP-559)
func (h *Handlers) syncGroup(_ context.Context, r *Request) Reply {
	sync := &group.SyncRequest{SyncGroupRequest: r.Body.(*kmsg.SyncGroupRequest)}
	err := r.access.check(acl.Read, acl.Group, sync.Group)
	if r.Version >= 5 && (sync.ProtocolType == nil || sync.Protocol == nil) {
		err = kafka.ErrInconsistentGroupProtocol
	}
	if err != nil {
		resp := kmsg.NewPtrSyncGroupResponse()
		resp.MemberAssignment, resp.ErrorCode = []byte{}, kafka.CodeOf(err)
		return ready(resp)
	}
	queue := func() *group.SyncPromise { return h.Groups.Sync(sync) }
	p := queue()
	r.Detached = true
	r.Ready = func() bool { return p.Done() && p.Begun() }
	return func(ctx context.Context) Response {
		resp, err := atCoordinator(ctx, h, p, queue)
		if err != nil {
			resp = kmsg.NewPtrSyncGroupResponse()
			resp.MemberAssignment = []byte{}
			resp.ErrorCode = h.groupError("SyncGroup", sync.Group, err)
		}
		return Response{Message: resp}
	}
}

// heartbeat (key 12).
//
//	3   static members (KIP-345)
func (h *Handlers) heartbeat(_ context.Context, r *Request) Reply {
	req := r.Body.(*kmsg.HeartbeatRequest)
	if err := r.access.check(acl.Read, acl.Group, req.Group); err != nil {
		resp := kmsg.NewPtrHeartbeatResponse()
		resp.ErrorCode = kafka.CodeOf(err)
		return ready(resp)
	}
	queue := func() *coordinator.Promise[struct{}] { return h.Groups.Heartbeat(req) }
	p := queue()
	r.Ready = func() bool { return p.Done() && p.Begun() }
	return func(ctx context.Context) Response {
		resp := kmsg.NewPtrHeartbeatResponse()
		_, err := atCoordinator(ctx, h, p, queue)
		if errors.Is(err, kafka.ErrCoordinatorLoadInProgress) {
			err = nil // as in Kafka: loading restarts the session timeout
		}
		resp.ErrorCode = h.groupError("Heartbeat", req.Group, err)
		return Response{Message: resp}
	}
}

// leaveGroup (key 13).
//
//	3   several members (KIP-345)
//	5   reason (KIP-800)
func (h *Handlers) leaveGroup(_ context.Context, r *Request) Reply {
	req := r.Body.(*kmsg.LeaveGroupRequest)
	if err := r.access.check(acl.Read, acl.Group, req.Group); err != nil {
		resp := kmsg.NewPtrLeaveGroupResponse()
		resp.ErrorCode = kafka.CodeOf(err)
		return ready(resp)
	}
	queue := func() *coordinator.Promise[[]kmsg.LeaveGroupResponseMember] { return h.Groups.Leave(req) }
	p := queue()
	r.Ready = func() bool { return p.Done() && p.Begun() }
	return func(ctx context.Context) Response {
		resp := kmsg.NewPtrLeaveGroupResponse()
		members, err := atCoordinator(ctx, h, p, queue)
		switch {
		case err != nil:
			resp.ErrorCode = h.groupError("LeaveGroup", req.Group, err)
		case req.Version < 3:
			resp.ErrorCode = members[0].ErrorCode
		default:
			resp.Members = members
		}
		return Response{Message: resp}
	}
}
