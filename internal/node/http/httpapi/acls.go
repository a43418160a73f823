package httpapi

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math"
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/node/http/api"
	"chronik/internal/node/kafka/kafkaapi"
)

// Users and rules on a page; accessRowsMax also limits the rules and questions of one request.
const (
	accessRows    = 1000
	accessRowsMax = 10_000
)

// readAccess is the handler of a route that reads users, rules or quotas. As over Kafka, the client
// needs a login and rights on the cluster, whatever its host and http.reads.authorize are.
func readAccess(get func(*Components, *kafkaapi.Conn, *http.Request) (any, error), rights ...acl.Operation) ownRights {
	return func(s *Server) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			c := s.runs(w)
			if c == nil {
				return
			}
			client, err := s.kafkaClient(r, "reading users, rules or quotas")
			for _, right := range rights {
				if err == nil {
					err = c.checkAccess(client, right, acl.Cluster, acl.ClusterName)
				}
			}
			if err != nil {
				s.refuseClient(w, r, err)
				return
			}
			s.respond(func(c *Components, r *http.Request) (any, int, error) {
				v, err := get(c, client, r)
				return v, statusRefused, err
			})(w, r)
		}
	}
}

// superUsers returns those of the cluster and of this node; none if the client may not see them.
func (c *Components) superUsers(client *kafkaapi.Conn) []string {
	if c.API.Authorizer == nil || c.API.CheckAccess(client, acl.DescribeConfigs, acl.Cluster, acl.ClusterName) != nil {
		return nil
	}
	all := slices.AppendSeq(c.Metadata.Image().ACLs().SuperUsers(), maps.Keys(c.API.Authorizer.SuperUsers))
	slices.Sort(all)
	return slices.Compact(all)
}

func getRules(c *Components, client *kafkaapi.Conn, r *http.Request) (any, error) {
	query, err := knownParameters(r, "user", "contains", "skip", "limit")
	if err != nil {
		return nil, err
	}
	q := queryReader{Values: query}
	limit, skip := q.number("limit", accessRows, 1, accessRowsMax), q.number("skip", 0, 0, math.MaxInt32)
	if q.err != nil {
		return nil, q.err
	}
	v := api.RulesView{Enabled: c.API.Authorizer != nil, Rules: []api.RuleView{}, SuperUsers: c.superUsers(client)}
	ofUser, principal, contains := query.Has("user"), acl.Principal(query.Get("user")), query.Get("contains")
	for rule := range c.Metadata.Image().ACLs().Rules() {
		if ofUser && rule.Principal != principal || !strings.Contains(rule.Principal, contains) && !strings.Contains(rule.Name, contains) {
			continue
		}
		if v.Total++; v.Total > skip && len(v.Rules) < limit {
			v.Rules = append(v.Rules, api.RuleOf(rule))
		}
	}
	return v, nil
}

func getWhy(c *Components, _ *kafkaapi.Conn, r *http.Request) (any, error) {
	query, err := knownParameters(r, "user", "operation", "topic", "group", "transactional_id", "cluster", "host")
	if err != nil {
		return nil, err
	}
	switch {
	case !query.Has("operation"):
		return nil, refuseField("operation", "want an operation, such as read")
	case query.Has("cluster") && query.Get("cluster") != "true":
		return nil, refuseField("cluster", "want true")
	}
	selected, err := selection(&api.RuleSelection{User: query.Get("user"), Operations: query["operation"], Topics: query["topic"],
		Groups: query["group"], TransactionalIDs: query["transactional_id"], Cluster: query.Has("cluster"), Literal: true, Host: query.Get("host")})
	if err != nil {
		return nil, err
	}
	questions, err := selected.Rules()
	if err != nil {
		return nil, refuseSelection(err)
	}
	var v api.DecisionsView
	for _, question := range questions {
		v.Decisions = append(v.Decisions, api.DecisionOf(c.API.Authorizer, c.Metadata.Image().ACLs(), question))
	}
	return v, nil
}

// selection checks a request's selection of rules.
func selection(body *api.RuleSelection) (s acl.Selection, err error) {
	permission, known := acl.ParsePermission(body.Permission)
	s = acl.Selection{User: body.User, Permission: permission, Operations: body.Operations, Topics: body.Topics, Groups: body.Groups,
		TransactionalIDs: body.TransactionalIDs, Cluster: body.Cluster, Literal: body.Literal, Host: body.Host}
	_, badHost := netip.ParseAddr(s.Host)
	switch {
	case s.User == "":
		err = refuseField("user", "want the name of a user, or * for everyone")
	case !known:
		err = refuseField("permission", "want allow or deny")
	case badHost != nil && s.Host != "" && s.Host != acl.Any:
		err = refuseField("host", "want an IP address, or * for all")
	case len(s.Operations)*(len(s.Topics)+len(s.Groups)+len(s.TransactionalIDs)+1) > accessRowsMax:
		err = refuseField("operations", "want at most %d pairs of an operation and a resource", accessRowsMax)
	}
	return s, err
}

func refuseSelection(err error) error {
	if errors.Is(err, acl.ErrNoResource) {
		return kafka.ErrInvalidRequest.With("%v: name a topic, a group, a transactional ID or the cluster", err)
	}
	return kafka.ErrInvalidRequest.With("%v", err)
}

// rules is selection for a client that may change rules.
func (c *changeRequest) rules(body *api.RuleSelection) (acl.Selection, error) {
	if err := c.needs(acl.Alter); err != nil {
		return acl.Selection{}, err
	}
	if c.API.Authorizer == nil {
		return acl.Selection{}, refuse(http.StatusConflict, kafka.ErrSecurityDisabled.With(
			"access control is off, and all clients have full access: set acl=true on every node"))
	}
	return selection(body)
}

func createRules(ctx context.Context, c *changeRequest, body *api.RuleSelection) (v api.ResultView, err error) {
	selected, err := c.rules(body)
	if err != nil {
		return v, err
	}
	if len(selected.Operations) == 0 {
		return v, refuseField("operations", "want at least one, such as read")
	}
	rules, err := selected.Rules()
	if err != nil {
		return v, refuseSelection(err)
	}
	req := kmsg.NewPtrCreateACLsRequest()
	for i := range rules {
		rules[i].Permission = cmp.Or(rules[i].Permission, acl.Allow)
		rule := rules[i]
		if err := rule.Check(); err != nil { // Kafka's API would create the other rules
			return v, refuseSelection(err)
		}
		req.Creations, v.Rules = append(req.Creations, rule.Creation()), append(v.Rules, api.RuleOf(rule))
	}
	if c.dryRun {
		req = kafkaapi.CheckRules(rules)
	}
	result := c.call(ctx, req).(*kmsg.CreateACLsResponse).Results[0] // valid rules share one result
	return v, kafkaError(result.ErrorCode, result.ErrorMessage)
}

func deleteRules(ctx context.Context, c *changeRequest, body *api.RuleSelection) (v api.ResultView, err error) {
	selected, err := c.rules(body)
	if err != nil {
		return v, err
	}
	filters, err := selected.Filters()
	if err != nil {
		return v, refuseSelection(err)
	}
	req := kmsg.NewPtrDeleteACLsRequest()
	for _, f := range filters {
		req.Filters = append(req.Filters, f.Deletion())
	}
	var removed []acl.Rule
	if c.dryRun {
		result := c.call(ctx, kafkaapi.CheckRules(nil)).(*kmsg.CreateACLsResponse).Results[0]
		if err := kafkaError(result.ErrorCode, result.ErrorMessage); err != nil {
			return v, err
		}
		for rule := range c.Metadata.Image().ACLs().Rules() {
			if slices.ContainsFunc(filters, func(f acl.Filter) bool { return f.Matches(rule) }) {
				removed = append(removed, rule)
			}
		}
	} else {
		for _, result := range c.call(ctx, req).(*kmsg.DeleteACLsResponse).Results {
			if err := kafkaError(result.ErrorCode, result.ErrorMessage); err != nil {
				return v, err
			}
			for _, m := range result.MatchingACLs {
				removed = append(removed, acl.Deleted(m))
			}
		}
	}
	if len(removed) == 0 {
		return v, refuse(http.StatusNotFound, kafka.ErrResourceNotFound.With("there is no such rule"))
	}
	slices.SortFunc(removed, acl.Compare)
	for _, rule := range slices.Compact(removed) {
		v.Rules = append(v.Rules, api.RuleOf(rule))
	}
	return v, nil
}
