package kafkaapi

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/coord/coordinator"
)

// listGroups (key 16) returns the groups that this broker coordinates.
//
//	4   filter by state (KIP-518)
//	5   filter by type (KIP-848)
func (h *Handlers) listGroups(_ context.Context, r *Request) Reply {
	req := r.Body.(*kmsg.ListGroupsRequest)
	shards := h.Groups.List(req.StatesFilter, req.TypesFilter)
	all := r.access.mayCluster(acl.Describe)
	return func(ctx context.Context) Response {
		resp := kmsg.NewPtrListGroupsResponse()
		groups, err := gather(ctx, shards)
		resp.Groups, resp.ErrorCode = groups, h.groupError("ListGroups", "", err)
		if !all {
			resp.Groups = slices.DeleteFunc(resp.Groups, func(g kmsg.ListGroupsResponseGroup) bool { return !r.access.may(acl.Describe, acl.Group, g.Group) })
		}
		slices.SortFunc(resp.Groups, func(a, b kmsg.ListGroupsResponseGroup) int { return strings.Compare(a.Group, b.Group) })
		return Response{Message: resp}
	}
}

// mentions counts how often a request names each group. Kafka describes a group once for each
// mention, so without a limit a small request could take any amount of memory.
type mentions map[string]int

const mentionsMax = 100

func (m mentions) add(group string) error {
	if m[group]++; m[group] > mentionsMax {
		return errMentions
	}
	return nil
}

var errMentions = kafka.ErrInvalidRequest.With("the request names the group more than %d times", mentionsMax)

// describeGroups (key 15).
//
//	3   authorized operations (KIP-430)
//	6   GROUP_ID_NOT_FOUND with a message (KIP-1043)
func (h *Handlers) describeGroups(_ context.Context, r *Request) Reply {
	req := r.Body.(*kmsg.DescribeGroupsRequest)
	ops, named := make([]operation[kmsg.DescribeGroupsResponseGroup], len(req.Groups)), mentions{}
	for i, id := range req.Groups {
		refused := cmp.Or(r.access.check(acl.Describe, acl.Group, id), named.add(id))
		ops[i] = enqueue(refused, func() *coordinator.Promise[kmsg.DescribeGroupsResponseGroup] { return h.Groups.Describe(id, r.Version) })
	}
	return func(ctx context.Context) Response {
		resp := kmsg.NewPtrDescribeGroupsResponse()
		for i, id := range req.Groups {
			row, err := ops[i].wait(ctx, h)
			if err != nil {
				row = kmsg.NewDescribeGroupsResponseGroup()
				row.Group, row.ErrorCode = id, h.groupError("DescribeGroups", id, err)
			} else if req.IncludeAuthorizedOperations && row.ErrorCode == 0 {
				row.AuthorizedOperations = r.access.authorized(acl.Group, id, groupOperations)
			}
			resp.Groups = append(resp.Groups, row)
		}
		return Response{Message: resp}
	}
}

// deleteGroups (key 42, KIP-229). Duplicate names are reported once.
func (h *Handlers) deleteGroups(_ context.Context, r *Request) Reply {
	req := r.Body.(*kmsg.DeleteGroupsRequest)
	var ids []string
	ops := map[string]operation[struct{}]{}
	for _, id := range req.Groups {
		if _, seen := ops[id]; !seen {
			ids, ops[id] = append(ids, id), enqueue(r.access.check(acl.Delete, acl.Group, id), bind(h.Groups.Delete, id))
		}
	}
	return func(ctx context.Context) Response {
		resp := kmsg.NewPtrDeleteGroupsResponse()
		for _, id := range ids {
			_, err := ops[id].wait(ctx, h)
			resp.Groups = append(resp.Groups, kmsg.DeleteGroupsResponseGroup{Group: id, ErrorCode: h.groupError("DeleteGroups", id, err)})
		}
		return Response{Message: resp}
	}
}

// groupOperations are the operations that Kafka supports on a group: read, delete, describe,
// describe and alter configs (KIP-430).
const groupOperations int32 = 1<<3 | 1<<6 | 1<<8 | 1<<10 | 1<<11

// groupError returns the code for a coordinator's error and logs unexpected errors. If the wait was
// cancelled, the client must find the coordinator again.
func (h *Handlers) groupError(what, group string, err error) int16 {
	var known *kafka.Error
	switch {
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
		return kafka.ErrNotCoordinator.Code
	case err != nil && !errors.As(err, &known):
		h.Logger.Error("group request failed", "request", what, "group", group, "error", err)
	}
	return kafka.CodeOf(err)
}

// operation is a request in the queue of a coordinator, or one that was refused before it got
// there.
type operation[R any] struct {
	refused error
	promise *coordinator.Promise[R]
	queue   func() *coordinator.Promise[R]
}

// enqueue starts an operation unless it is refused. Call it on the read side if the operation must
// keep its place among the connection's requests.
func enqueue[R any](refused error, queue func() *coordinator.Promise[R]) operation[R] {
	if refused != nil {
		return operation[R]{refused: refused}
	}
	return operation[R]{promise: queue(), queue: queue}
}

// bind binds a method of a coordinator to its argument, for enqueue.
func bind[A, R any](method func(A) R, arg A) func() R { return func() R { return method(arg) } }

// ready reports whether wait would return at once.
func (o operation[R]) ready() bool { return o.refused != nil || o.promise.Done() && o.promise.Begun() }

// wait returns the operation's result. If this node did not begin the operation because another
// broker coordinates the group, wait waits for a barrier and tries again: the client may have newer
// metadata from another node.
func (o operation[R]) wait(ctx context.Context, h *Handlers) (v R, err error) {
	if o.refused != nil {
		return v, o.refused
	}
	if v, err = o.promise.Wait(ctx); !coordinator.NeverBegun(err) || h.barrier(ctx) != nil {
		return v, err
	}
	return o.queue().Wait(ctx)
}

// gather joins the lists of all shards that this node coordinates. A shard that has moved is left
// out, because its new coordinator lists it.
func gather[R any](ctx context.Context, shards []*coordinator.Promise[[]R]) (all []R, _ error) {
	for _, p := range shards {
		switch rows, err := p.Wait(ctx); {
		case err == nil:
			all = append(all, rows...)
		case !errors.Is(err, kafka.ErrNotCoordinator):
			return nil, err
		}
	}
	return all, nil
}

// clientHost formats a member's address as Kafka does.
func clientHost(c *Conn) string {
	if c == nil || !c.Remote.IsValid() {
		return "/unknown"
	}
	return "/" + c.Remote.Unmap().WithZone("").String()
}
