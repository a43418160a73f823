package kafkaapi

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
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
	op := enqueue(r.access.check(acl.Read, acl.Group, join.Group), bind(h.Groups.Join, join))
	r.Detached = true
	r.Ready = op.ready
	return func(ctx context.Context) Response {
		resp, err := op.wait(ctx, h)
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
	refused := r.access.check(acl.Read, acl.Group, sync.Group)
	if r.Version >= 5 && (sync.ProtocolType == nil || sync.Protocol == nil) {
		refused = kafka.ErrInconsistentGroupProtocol
	}
	op := enqueue(refused, bind(h.Groups.Sync, sync))
	r.Detached = true
	r.Ready = op.ready
	return func(ctx context.Context) Response {
		resp, err := op.wait(ctx, h)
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
	op := enqueue(r.access.check(acl.Read, acl.Group, req.Group), bind(h.Groups.Heartbeat, req))
	r.Ready = op.ready
	return func(ctx context.Context) Response {
		resp := kmsg.NewPtrHeartbeatResponse()
		_, err := op.wait(ctx, h)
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
	op := enqueue(r.access.check(acl.Read, acl.Group, req.Group), bind(h.Groups.Leave, req))
	r.Ready = op.ready
	return func(ctx context.Context) Response {
		resp := kmsg.NewPtrLeaveGroupResponse()
		members, err := op.wait(ctx, h)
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
