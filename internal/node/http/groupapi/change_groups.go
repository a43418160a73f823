package groupapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
)

// adminOf returns a client that routes requests as a Kafka client does: those about the group go to
// its coordinator, and those for offsets in logs to the leaders.
func (a *API) adminOf(r *web.Request, name string) admin.Client {
	c := r.Admin()
	send := c.Send
	c.Send = func(ctx context.Context, node kafka.BrokerID, req kmsg.Request) (kmsg.Response, error) {
		var err error
		switch req := req.(type) {
		case *kmsg.MetadataRequest:
		case *kmsg.ListOffsetsRequest:
			return a.listAtLeaders(ctx, r, req)
		case *kmsg.FindCoordinatorRequest: // the handler would need an address on the client's listener
			node, err = a.coordinatorOf(groupNames(), name)
			return &kmsg.FindCoordinatorResponse{Coordinators: []kmsg.FindCoordinatorResponseCoordinator{{NodeID: int32(node)}}}, err
		case *kmsg.OffsetCommitRequest, *kmsg.AlterShareGroupOffsetsRequest: // the first group creates the offsets topic
			if node, err = a.Groups.Coordinator(ctx, name); errors.Is(err, kafka.ErrCoordinatorNotAvailable) {
				err = groupNames().unavailable(name)
			}
		default:
			node, err = a.coordinatorOf(groupNames(), name)
		}
		if err != nil {
			return nil, err
		}
		return send(ctx, node, req)
	}
	return c
}

// listAtLeaders splits a request by leaders. It stops at the first one that does not respond.
func (a *API) listAtLeaders(ctx context.Context, r *web.Request, req *kmsg.ListOffsetsRequest) (kmsg.Response, error) {
	img, byLeader := a.Metadata.Image(), map[kafka.BrokerID][]kmsg.ListOffsetsRequestTopic{}
	for _, t := range req.Topics {
		for i, p := range t.Partitions {
			if topic := img.Topic(t.Topic); topic != nil && topic.Partitions.At(p.Partition) != nil {
				leader := topic.Partitions.At(p.Partition).Leader
				byLeader[leader] = append(byLeader[leader], kmsg.ListOffsetsRequestTopic{Topic: t.Topic, Partitions: t.Partitions[i : i+1]})
			}
		}
	}
	all, part := kmsg.NewPtrListOffsetsResponse(), *req
	for leader, topics := range byLeader {
		part.Topics = topics
		resp, err := r.Client.Call(ctx, leader, &part)
		if err != nil {
			return all, err
		}
		all.Topics = append(all.Topics, resp.(*kmsg.ListOffsetsResponse).Topics...)
	}
	return all, nil
}

// idleGroup is a group without members, with the offsets that the client may see.
type idleGroup struct {
	*admin.Progress
	// queue has the state of a share group. Kafka's API does not tell which offsets after the start
	// are finished, and the dry run of a reset needs that.
	queue map[admin.Partition]*api.QueuePartition
}

// idleGroup returns a group, which need not exist. It refuses one with members.
func (a *API) idleGroup(ctx context.Context, r *web.Request, name string) (g idleGroup, err error) {
	if a.Metadata.Image().Topic(kafka.OffsetsTopic) == nil {
		return idleGroup{Progress: &admin.Progress{Group: name}}, nil
	}
	if g.Progress, err = a.adminOf(r, name).Progress(ctx, name); g.Busy {
		err = admin.Err(kafka.ErrNonEmptyGroup.Code, nil)
	}
	if err != nil || !g.Share {
		return g, groupError(name, err)
	}
	var v api.GroupView
	node, err := a.coordinatorOf(groupNames(), name)
	if err == nil && node == a.NodeID {
		v, err = a.visibleGroup(ctx, r, name)
	} else if err == nil {
		err = r.Client.Get(ctx, node, "/v1/consumer-groups/"+api.PathSegment(name), &v)
	}
	g.Offsets, g.queue = map[admin.Partition]int64{}, map[admin.Partition]*api.QueuePartition{}
	for _, o := range v.Offsets {
		p := admin.Partition{Topic: o.Topic, Index: o.Partition}
		g.Offsets[p], g.queue[p] = int64(o.Offset), o.Queue
	}
	return g, err
}

// groupError returns the refusal for the error code of a coordinator. Other errors stay.
func groupError(name string, err error) error {
	refused, ok := errors.AsType[*admin.Error](err)
	if !ok {
		return err
	}
	switch code := refused.Code; {
	case code == kafka.ErrGroupIDNotFound.Code:
		return groupNames().notFound(name)
	case admin.HasMembers(err):
		return web.Refuse(http.StatusConflict, kafka.ErrNonEmptyGroup.With("group %s has members: stop its consumers first", name))
	case lostCoordinator(err), code == kafka.ErrCoordinatorLoadInProgress.Code:
		return groupNames().unavailable(name)
	}
	return fmt.Errorf("group %s: %w", name, err)
}

func lostCoordinator(err error) bool {
	return errors.Is(err, kerr.NotCoordinator) || errors.Is(err, kerr.CoordinatorNotAvailable)
}

// changeError is groupError for a request that changes a group. A coordinator that loses its role
// does not know whether the change is committed.
func changeError(name string, err error) error {
	if lostCoordinator(err) {
		return kafka.ErrRequestTimedOut.With("the coordinator of group %s has not confirmed the change, which may still succeed", name)
	}
	return groupError(name, err)
}

func (a *API) deleteGroup(ctx context.Context, r *web.Request, _ *web.NoBody) (api.ResultView, error) {
	name := r.PathValue("group")
	if err := r.Client.Require(acl.Delete, acl.Group, name); err != nil {
		return api.ResultView{}, err
	}
	g, err := a.idleGroup(ctx, r, name)
	if err == nil && !g.Exists {
		err = groupNames().notFound(name)
	}
	if err != nil {
		return api.ResultView{}, err
	}
	c, deleted := a.adminOf(r, name), &api.DeletedGroup{Group: name, Offsets: len(g.Offsets), Topics: g.Topics()}
	if deleted.Unfinished, err = c.Unfinished(ctx, g.Progress); err != nil { // a missing leader must not block the deletion
		deleted.Unfinished = -1
	}
	if r.DryRun {
		return api.ResultView{Group: deleted}, nil
	}
	return api.ResultView{Group: deleted}, changeError(name, c.DeleteGroup(ctx, name))
}

func (a *API) resetOffsets(ctx context.Context, r *web.Request, body *api.OffsetsChange) (api.ResultView, error) {
	name := r.PathValue("group")
	if err := r.Client.Require(acl.Read, acl.Group, name); err != nil {
		return api.ResultView{}, err
	}
	plan, err := a.planReset(ctx, r, name, body)
	if err != nil {
		return api.ResultView{}, err
	}
	view := a.resetView(ctx, plan)
	if body.Basis != "" && body.Basis != view.Basis {
		return api.ResultView{}, web.Refuse(http.StatusConflict, kafka.ErrInvalidRequest.With(
			"the offsets of group %s have changed since the dry run: repeat the dry run", name))
	}
	if !r.DryRun {
		err = commitWhenLoaded(ctx, a.adminOf(r, name), plan.ResetPlan)
		r.Client.Audit(fmt.Sprintf("reset %d offsets of group %s", len(plan.Logs), web.Clip(name)), err)
	}
	return api.ResultView{Reset: view}, err
}

// loadWait is how long a reset waits for a coordinator. The first group of a cluster always has to.
const loadWait = 5 * time.Second

// commitWhenLoaded commits the new offsets, and tries again while the group has no coordinator.
func commitWhenLoaded(ctx context.Context, c admin.Client, plan *admin.ResetPlan) error {
	var unconfirmed error // of an attempt that may still succeed
	for began := time.Now(); ; {
		changed, err := c.Commit(ctx, plan)
		if err == nil {
			return nil
		}
		if err = changeError(plan.Group, err); changed > 0 {
			refused := web.RefusalOf(err)
			refused.Problem.Error += fmt.Sprintf("; only %d of %d offsets were changed", changed, len(plan.Logs))
			err = refused
		}
		if code := web.RefusalOf(err).Problem.Code; code == kafka.ErrRequestTimedOut.Name {
			unconfirmed = err
		} else if code != kafka.ErrCoordinatorNotAvailable.Name {
			return err
		}
		if time.Since(began) > loadWait || !clock.Sleep(ctx, clock.System{}, 50*time.Millisecond) {
			return cmp.Or(unconfirmed, err)
		}
	}
}
