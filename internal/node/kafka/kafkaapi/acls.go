package kafkaapi

import (
	"cmp"
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// errNoAuthorizer is the response to ACL requests without access control, as from Apache Kafka
// without an authorizer.
var errNoAuthorizer = kafka.ErrSecurityDisabled.With("access control is off, all clients have full access: set acl=true or authorizer.class.name on every node")

// checkACLs checks that there is access control and that the client may run the operation on the
// cluster.
func (h *Handlers) checkACLs(r *Request, o acl.Operation) error {
	if h.Authorizer == nil {
		return errNoAuthorizer
	}
	return r.access.checkCluster(o)
}

// describeACLs (key 29).
//
//	1   prefixed ACLs (KIP-290)
//	3   resource type USER
func (h *Handlers) describeACLs(ctx context.Context, r *Request, req *kmsg.DescribeACLsRequest, resp *kmsg.DescribeACLsResponse) {
	filter := acl.Filter{Resource: req.ResourceType, Pattern: req.ResourcePatternType, Name: req.ResourceName, Principal: req.Principal,
		Host: req.Host, Operation: req.Operation, Permission: req.PermissionType}
	err := cmp.Or(h.checkACLs(r, acl.Describe), invalid(filter.Check()))
	if err == nil {
		err = h.barrier(ctx) // an ACL that another node accepted must be in the response
	}
	if err != nil {
		resp.ErrorCode, resp.ErrorMessage = kafka.CodeOf(err), adminMessage(err)
		return
	}
	for rule := range h.Store.Image().ACLs().Rules() {
		if !filter.Matches(rule) {
			continue
		}
		if n := len(resp.Resources); n == 0 || resp.Resources[n-1].ResourceType != rule.Resource || resp.Resources[n-1].ResourcePatternType != rule.Pattern ||
			resp.Resources[n-1].ResourceName != rule.Name {
			resp.Resources = append(resp.Resources, kmsg.DescribeACLsResponseResource{
				ResourceType: rule.Resource, ResourcePatternType: rule.Pattern, ResourceName: rule.Name,
			})
		}
		row := &resp.Resources[len(resp.Resources)-1]
		row.ACLs = append(row.ACLs, kmsg.DescribeACLsResponseResourceACL{Principal: rule.Principal, Host: rule.Host, Operation: rule.Operation,
			PermissionType: rule.Permission})
	}
}

// invalid wraps an error as INVALID_REQUEST; nil stays nil.
func invalid(err error) error {
	if err == nil {
		return nil
	}
	return kafka.ErrInvalidRequest.With("%v", err)
}

// createACLs (key 30). Valid ACLs are created even if others are refused. An ACL that already
// exists counts as created.
func (h *Handlers) createACLs(ctx context.Context, r *Request, req *kmsg.CreateACLsRequest, resp *kmsg.CreateACLsResponse) {
	refused := h.checkACLs(r, acl.Alter)
	if content, ok := tagged(&req.UnknownTags, checkTag); ok {
		if refused == nil {
			refused = h.checkNewACLs(ctx, content)
		}
		resp.Results = []kmsg.CreateACLsResponseResult{{ErrorCode: kafka.CodeOf(refused), ErrorMessage: adminMessage(refused)}}
		return
	}
	cmd := metadata.ChangeACLs{Reason: reason(r, "CreateAcls")}
	errs := make([]error, len(req.Creations))
	for i, c := range req.Creations {
		rule := acl.Rule{Resource: c.ResourceType, Pattern: c.ResourcePatternType, Name: c.ResourceName, Principal: c.Principal, Host: c.Host,
			Operation: c.Operation, Permission: c.PermissionType}.Canonical()
		if errs[i] = cmp.Or(refused, invalid(rule.Check())); errs[i] == nil {
			cmd.Add = append(cmd.Add, rule)
		}
	}
	if len(cmd.Add) > 0 {
		err := h.changeACLs(ctx, cmd)
		for i := range errs {
			errs[i] = cmp.Or(errs[i], err)
		}
	}
	for _, err := range errs {
		resp.Results = append(resp.Results, kmsg.CreateACLsResponseResult{ErrorCode: kafka.CodeOf(err), ErrorMessage: adminMessage(err)})
	}
}

func (h *Handlers) changeACLs(ctx context.Context, cmd metadata.ChangeACLs) error {
	ctx, cancel := h.within(ctx, alterConfigsMillis)
	defer cancel()
	return h.clientError("change access control", h.Store.ChangeACLs(ctx, cmd))
}

// deleteACLs (key 31) deletes all ACLs that a filter matches, and returns them.
func (h *Handlers) deleteACLs(ctx context.Context, r *Request, req *kmsg.DeleteACLsRequest, resp *kmsg.DeleteACLsResponse) {
	refused := h.checkACLs(r, acl.Alter)
	if refused == nil {
		refused = h.barrier(ctx) // an ACL that another node accepted must be deleted, too
	}
	cmd := metadata.ChangeACLs{Reason: reason(r, "DeleteAcls")}
	rules := h.Store.Image().ACLs()
	resp.Results = make([]kmsg.DeleteACLsResponseResult, len(req.Filters))
	for i, f := range req.Filters {
		filter := acl.Filter{Resource: f.ResourceType, Pattern: f.ResourcePatternType, Name: f.ResourceName, Principal: f.Principal, Host: f.Host,
			Operation: f.Operation, Permission: f.PermissionType}
		err := cmp.Or(refused, invalid(filter.Check()))
		row := &resp.Results[i]
		row.ErrorCode, row.ErrorMessage = kafka.CodeOf(err), adminMessage(err)
		if err != nil {
			continue
		}
		for rule := range rules.Rules() {
			if filter.Matches(rule) {
				cmd.Remove = append(cmd.Remove, rule)
				row.MatchingACLs = append(row.MatchingACLs, kmsg.DeleteACLsResponseResultMatchingACL{ResourceType: rule.Resource, ResourceName: rule.Name,
					ResourcePatternType: rule.Pattern, Principal: rule.Principal, Host: rule.Host, Operation: rule.Operation, PermissionType: rule.Permission})
			}
		}
	}
	if len(cmd.Remove) == 0 {
		return
	}
	if err := h.changeACLs(ctx, cmd); err != nil {
		for i := range resp.Results {
			resp.Results[i] = kmsg.DeleteACLsResponseResult{ErrorCode: kafka.CodeOf(err), ErrorMessage: adminMessage(err)}
		}
	}
}
