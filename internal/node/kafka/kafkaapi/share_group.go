package kafkaapi

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/coord/group"
)

// checkShares returns an error if the cluster's level has no share groups.
func (h *Handlers) checkShares() error { return group.CheckShares(h.Store.Image()) }

// checkShareGroup calls checkShares, and checks the client's permission on a group.
func (h *Handlers) checkShareGroup(r *Request, op acl.Operation, id string) error {
	if err := h.checkShares(); err != nil {
		return err
	}
	return r.access.check(op, acl.Group, id)
}

// wrongTypePause delays the refusal to join a group of another type: franz-go retries at once.
const wrongTypePause = 100 * time.Millisecond

// shareGroupHeartbeat (key 76, KIP-932).
func (h *Handlers) shareGroupHeartbeat(_ context.Context, r *Request) Reply {
	req := r.Body.(*kmsg.ShareGroupHeartbeatRequest)
	refused := h.checkShares()
	if refused == nil {
		refused = r.access.checkHeartbeat(req.GroupID, req.SubscribedTopicNames)
	}
	heartbeat := &group.ShareHeartbeatRequest{ShareGroupHeartbeatRequest: req, ClientID: r.ClientID, ClientHost: clientHost(r.Conn)}
	op := enqueue(refused, bind(h.Groups.ShareHeartbeat, heartbeat))
	r.Ready = func() bool { return req.MemberEpoch != 0 && op.ready() }
	return func(ctx context.Context) Response {
		resp, err := op.wait(ctx, h)
		if req.MemberEpoch == 0 && errors.Is(err, kafka.ErrGroupIDNotFound) {
			clock.Sleep(ctx, h.Clock, wrongTypePause)
		}
		if err != nil {
			resp = kmsg.NewPtrShareGroupHeartbeatResponse()
			resp.ErrorCode, resp.ErrorMessage = h.groupError("ShareGroupHeartbeat", req.GroupID, err), kafka.Message(err)
		}
		return Response{Message: resp}
	}
}

// shareGroupDescribe (key 77, KIP-932).
func (h *Handlers) shareGroupDescribe(ctx context.Context, r *Request, req *kmsg.ShareGroupDescribeRequest, resp *kmsg.ShareGroupDescribeResponse) {
	named := mentions{}
	for _, id := range req.GroupIDs {
		var row kmsg.ShareGroupDescribeResponseGroup
		err := named.add(id)
		if err == nil {
			row, err = h.describeShareGroup(ctx, r, id)
		}
		if err != nil {
			row = kmsg.NewShareGroupDescribeResponseGroup()
			row.GroupID, row.ErrorCode, row.ErrorMessage = id, h.groupError("ShareGroupDescribe", id, err), kafka.Message(err)
		} else if req.IncludeAuthorizedOperations {
			row.AuthorizedOperations = r.access.authorized(acl.Group, id, groupOperations)
		}
		resp.Groups = append(resp.Groups, row)
	}
}

func (h *Handlers) describeShareGroup(ctx context.Context, r *Request, id string) (kmsg.ShareGroupDescribeResponseGroup, error) {
	row, err := enqueue(h.checkShareGroup(r, acl.Describe, id), bind(h.Groups.ShareDescribe, id)).wait(ctx, h)
	for i := range row.Members {
		for _, topic := range row.Members[i].SubscribedTopicNames {
			if !r.access.may(acl.Describe, acl.Topic, topic) {
				return row, kafka.ErrTopicAuthorizationFailed.With("%s may not describe all topics that the group reads", r.access.principal)
			}
		}
	}
	return row, err
}
