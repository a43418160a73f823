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
		for _, p := range shards {
			rows, err := p.Wait(ctx)
			if errors.Is(err, kafka.ErrNotCoordinator) {
				continue // the new coordinator lists the partition's groups
			}
			if err != nil {
				resp.Groups, resp.ErrorCode = nil, h.groupError("ListGroups", "", err)
				break
			}
			resp.Groups = append(resp.Groups, rows...)
		}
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
	rows := make([]*coordinator.Promise[kmsg.DescribeGroupsResponseGroup], len(req.Groups))
	refused, named := make([]error, len(req.Groups)), mentions{}
	for i, id := range req.Groups {
		if refused[i] = cmp.Or(r.access.check(acl.Describe, acl.Group, id), named.add(id)); refused[i] == nil {
			rows[i] = h.Groups.Describe(id, r.Version)
		}
	}
	return func(ctx context.Context) Response {
		resp := kmsg.NewPtrDescribeGroupsResponse()
		for i, id := range req.Groups {
			row, err := kmsg.DescribeGroupsResponseGroup{}, refused[i]
			if err == nil {
				row, err = atCoordinator(ctx, h, rows[i], func() *coordinator.Promise[kmsg.DescribeGroupsResponseGroup] {
					return h.Groups.Describe(id, r.Version)
				})
			}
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
	var done []*coordinator.Promise[struct{}]
	refused := map[string]error{}
	seen := make(map[string]bool, len(req.Groups))
	for _, id := range req.Groups {
		if !seen[id] {
			seen[id] = true
			ids, done = append(ids, id), append(done, nil)
			if err := r.access.check(acl.Delete, acl.Group, id); err != nil {
				refused[id] = err
			} else {
				done[len(done)-1] = h.Groups.Delete(id)
			}
		}
	}
	return func(ctx context.Context) Response {
		resp := kmsg.NewPtrDeleteGroupsResponse()
		for i, p := range done {
			row := kmsg.NewDeleteGroupsResponseGroup()
			err := refused[ids[i]]
			if err == nil {
				_, err = atCoordinator(ctx, h, p, func() *coordinator.Promise[struct{}] { return h.Groups.Delete(ids[i]) })
			}
			row.Group, row.ErrorCode = ids[i], h.groupError("DeleteGroups", ids[i], err)
			resp.Groups = append(resp.Groups, row)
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

// atCoordinator waits for an operation. If this node refused the operation because another broker
// coordinates the group, atCoordinator waits for a barrier and tries again: the client may have
// newer metadata from another node.
func atCoordinator[R any](ctx context.Context, h *Handlers, p *coordinator.Promise[R], again func() *coordinator.Promise[R]) (R, error) {
	v, err := p.Wait(ctx)
	if !coordinator.NeverBegun(err) || h.barrier(ctx) != nil {
		return v, err
	}
	return again().Wait(ctx)
}

// clientHost formats a member's address as Kafka does.
func clientHost(c *Conn) string {
	if c == nil || !c.Remote.IsValid() {
		return "/unknown"
	}
	return "/" + c.Remote.Unmap().WithZone("").String()
}
