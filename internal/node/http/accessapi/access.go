package accessapi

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

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/node/admin"
	"chronik/internal/node/auth"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
)

// API serves the routes.
type API struct {
	*web.Node
}

// Feature returns the routes.
func (a *API) Feature() web.Feature {
	return web.Feature{Routes: []web.Route{
		read("GET /v1/users", a.getUsers, acl.Describe).Counting(a.countUsers),
		web.Change("POST /v1/users", a.createUser).Needing(web.OnCluster(acl.Alter)),
		web.Change("PATCH /v1/users/{user}", confirmed(a, a.changeUser)).Needing(web.OnCluster(acl.Alter)),
		web.Change("DELETE /v1/users/{user}", confirmed(a, a.deleteUser)).Needing(web.OnCluster(acl.Alter)),
		read("GET /v1/acls", a.getRules, acl.Describe).Counting(a.countRules),
		web.Change("POST /v1/acls", confirmed(a, a.createRules)).Needing(web.OnCluster(acl.Alter)),
		web.Change("DELETE /v1/acls", confirmed(a, a.deleteRules)).Needing(web.OnCluster(acl.Alter)),
		read("GET /v1/acls/why", a.getWhy, acl.Describe, acl.DescribeConfigs),
		read("GET /v1/roles", a.getRoles, acl.Describe),
		web.Change("POST /v1/roles", confirmed(a, a.addMembers)).Needing(web.OnCluster(acl.Alter)),
		web.Change("DELETE /v1/roles", confirmed(a, a.removeMembers)).Needing(web.OnCluster(acl.Alter)),
		read("GET /v1/quotas", a.getQuotas, acl.DescribeConfigs).Counting(a.countQuotas),
		web.Change("PATCH /v1/quotas", a.changeQuotas).Needing(web.OnCluster(acl.AlterConfigs)),
	}}
}

func (a *API) countUsers(r *http.Request) int {
	return web.LimitedTo(r, a.Metadata.Image().ScramCredentialCount())
}

func (a *API) countRules(r *http.Request) int {
	return web.LimitedTo(r, a.Metadata.Image().ACLs().Len())
}

func (a *API) countQuotas(*http.Request) int { return a.Metadata.Image().Quotas().Len() }

// read returns a route that needs a login, and permissions on the cluster.
func read(pattern string, get web.Handler, permissions ...acl.Operation) web.Route {
	route := web.Route{Pattern: pattern, Access: web.KafkaLogin, Purpose: "reading users, ACLs or quotas", Pool: web.Reads, Handle: get}
	for _, o := range permissions {
		route = route.Needing(web.OnCluster(o))
	}
	return route
}

// handler is the function of a route that makes a change.
type handler[Body any] = func(context.Context, *web.Request, *Body) (api.ResultView, error)

// confirmed wraps a change that may take access away. Its result then names the nodes where it has
// not arrived.
func confirmed[Body any](a *API, change handler[Body]) handler[Body] {
	return func(ctx context.Context, r *web.Request, body *Body) (api.ResultView, error) {
		v, err := change(ctx, r, body)
		if err != nil || r.DryRun {
			return v, err
		}
		fenced := map[kafka.BrokerID]bool{}
		for b := range a.Metadata.Image().Brokers() {
			fenced[b.ID] = b.Fenced
		}
		ctx, cancel := uninterrupted(ctx) // the change may have ended the client's own login
		defer cancel()
		if note := r.Admin().UnconfirmedAmong(ctx, fenced); note != "" {
			v.Notes = append(v.Notes, note)
		}
		return v, nil
	}
}

// The number of users or ACLs on a page. accessRowsMax also limits the ACLs that one request may
// change or check.
const (
	accessRows    = 1000
	accessRowsMax = 10_000
)

// superUsers returns the super users of the cluster and of this node; none if the client may not
// see them.
func (a *API) superUsers(client web.Client) []string {
	if a.Kafka.Authorizer == nil || !client.May(acl.DescribeConfigs, acl.Cluster, acl.ClusterName) {
		return nil
	}
	all := slices.AppendSeq(a.Metadata.Image().ACLs().SuperUsers(), maps.Keys(a.Kafka.Authorizer.SuperUsers))
	slices.Sort(all)
	return slices.Compact(all)
}

func (a *API) getRules(r *web.Request) (any, error) {
	query, err := r.KnownParameters("user", "contains", "skip", "limit")
	if err != nil {
		return nil, err
	}
	q := web.Query{Values: query}
	limit, skip := q.Number("limit", accessRows, 1, accessRowsMax), q.Number("skip", 0, 0, math.MaxInt32)
	if q.Err != nil {
		return nil, q.Err
	}
	v := api.RulesView{Enabled: a.Kafka.Authorizer != nil, Rules: []api.RuleView{}, SuperUsers: a.superUsers(r.Client)}
	ofUser, principal, contains := query.Has("user"), acl.Principal(query.Get("user")), query.Get("contains")
	for rule := range a.Metadata.Image().ACLs().Rules() {
		if ofUser && rule.Principal != principal || !strings.Contains(rule.Principal, contains) && !strings.Contains(rule.Name, contains) {
			continue
		}
		if v.Total++; v.Total > skip && len(v.Rules) < limit {
			v.Rules = append(v.Rules, api.RuleOf(rule))
		}
	}
	return v, nil
}

func (a *API) getWhy(r *web.Request) (any, error) {
	query, err := r.KnownParameters("user", "operation", "topic", "group", "transactional_id", "cluster", "host", "role")
	if err != nil {
		return nil, err
	}
	switch {
	case !query.Has("operation"):
		return nil, web.RefuseField("operation", "want an operation, such as read")
	case query.Has("cluster") && query.Get("cluster") != "true":
		return nil, web.RefuseField("cluster", "want true")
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
	claimed := lists.Set(lists.Map(query["role"], acl.RoleName))
	if len(claimed)*len(questions) > accessRowsMax {
		return nil, web.RefuseField("role", "want at most %d pairs of a role and a decision", accessRowsMax)
	}
	for _, role := range claimed {
		if err := acl.CheckRole(role); err != nil {
			return nil, web.RefuseField("role", "%v", err)
		}
	}
	var v api.DecisionsView
	for _, question := range questions {
		v.Decisions = append(v.Decisions, api.DecisionOf(a.Kafka.Authorizer, a.Metadata.Image().ACLs(), question, claimed...))
	}
	return v, nil
}

// selection validates the ACL selection in a request.
func selection(body *api.RuleSelection) (s acl.Selection, err error) {
	permission, known := acl.ParsePermission(body.Permission)
	s = acl.Selection{User: body.User, Permission: permission, Operations: body.Operations, Topics: body.Topics, Groups: body.Groups,
		TransactionalIDs: body.TransactionalIDs, Cluster: body.Cluster, Literal: body.Literal, Host: body.Host}
	_, badHost := netip.ParseAddr(s.Host)
	switch {
	case s.User == "":
		err = web.RefuseField("user", "want the name of a user, or * for everyone")
	case !known:
		err = web.RefuseField("permission", "want allow or deny")
	case badHost != nil && s.Host != "" && s.Host != acl.Any:
		err = web.RefuseField("host", "want an IP address, or * for all")
	case len(s.Operations)*(len(s.Topics)+len(s.Groups)+len(s.TransactionalIDs)+1) > accessRowsMax:
		err = web.RefuseField("operations", "want at most %d pairs of an operation and a resource", accessRowsMax)
	}
	return s, err
}

func refuseSelection(err error) error {
	if errors.Is(err, acl.ErrNoResource) {
		return kafka.ErrInvalidRequest.With("%v: name a topic, a group, a transactional ID or the cluster", err)
	}
	return kafka.ErrInvalidRequest.With("%v", err)
}

// rules is like selection, for a request that changes ACLs. It fails if access control is off.
func (a *API) rules(body *api.RuleSelection) (acl.Selection, error) {
	if err := a.checkControl(); err != nil {
		return acl.Selection{}, err
	}
	return selection(body)
}

// checkControl returns a refusal if access control is off.
func (a *API) checkControl() error {
	if a.Kafka.Authorizer == nil {
		return web.Refuse(http.StatusConflict, kafka.ErrSecurityDisabled.With(
			"access control is off, and all clients have full access: set acl=true on every node"))
	}
	return nil
}

func (a *API) createRules(ctx context.Context, r *web.Request, body *api.RuleSelection) (v api.ResultView, err error) {
	selected, err := a.rules(body)
	if err != nil {
		return v, err
	}
	if len(selected.Operations) == 0 {
		return v, web.RefuseField("operations", "want at least one, such as read")
	}
	rules, err := selected.Rules()
	if err != nil {
		return v, refuseSelection(err)
	}
	for i := range rules {
		rules[i].Permission = cmp.Or(rules[i].Permission, acl.Allow)
		rule := rules[i]
		if err := rule.Check(); err != nil { // check first: CreateAcls would skip this ACL and still create the others
			return v, refuseSelection(err)
		}
		v.Rules = append(v.Rules, api.RuleOf(rule))
	}
	if err := admin.First(r.Admin().CreateACLs(ctx, rules...)); err != nil {
		return v, err
	}
	v.Notes = r.Admin().NewDenialNotes(ctx, rules)
	return v, nil
}

func (a *API) deleteRules(ctx context.Context, r *web.Request, body *api.RuleSelection) (v api.ResultView, err error) {
	selected, err := a.rules(body)
	if err != nil {
		return v, err
	}
	filters, err := selected.Filters()
	if err != nil {
		return v, refuseSelection(err)
	}
	removed, errs, err := r.Admin().DeleteACLs(ctx, filters...)
	if err := admin.First(errs, err); err != nil {
		return v, err
	}
	if len(removed) == 0 {
		return v, web.Refuse(http.StatusNotFound, kafka.ErrResourceNotFound.With("there is no such ACL"))
	}
	slices.SortFunc(removed, acl.Compare)
	for _, rule := range slices.Compact(removed) {
		v.Rules = append(v.Rules, api.RuleOf(rule))
	}
	return v, nil
}

func (a *API) getUsers(r *web.Request) (any, error) {
	query, err := r.KnownParameters("contains", "after", "limit")
	if err != nil {
		return nil, err
	}
	q := web.Query{Values: query}
	limit := q.Number("limit", accessRows, 1, accessRowsMax)
	if q.Err != nil {
		return nil, q.Err
	}
	v := api.UsersView{Users: []api.UserView{}, Logins: a.HasPasswords()}
	super, after, contains, last := a.superUsers(r.Client), query.Get("after"), query.Get("contains"), ""
	for user := range a.Metadata.Image().ScramCredentials() { // sorted by name
		if !strings.Contains(user.Name, contains) {
			continue
		}
		if user.Name != last {
			v.Total, last = v.Total+1, user.Name
		}
		switch n := len(v.Users); {
		case user.Name <= after:
		case n > 0 && v.Users[n-1].Name == user.Name:
			v.Users[n-1].Mechanisms = append(v.Users[n-1].Mechanisms, user.Mechanism)
		case n == limit:
			v.Next = v.Users[n-1].Name
		default:
			roles := a.Metadata.Image().ACLs().RolesOf(auth.Principal(user.Name), nil)
			superRole := slices.ContainsFunc(roles, func(role string) bool { return slices.Contains(super, acl.RolePrefix+role) })
			v.Users = append(v.Users, api.UserView{Name: user.Name, Mechanisms: []string{user.Mechanism}, Roles: roles,
				Super: superRole || slices.Contains(super, auth.Principal(user.Name))})
		}
		if n := len(v.Users); n > 0 && v.Users[n-1].Name == user.Name && a.Metadata.Image().HasOldPassword(user) {
			v.Users[n-1].OldPassword = user.Mechanism
		}
	}
	return v, nil
}

func (a *API) createUser(ctx context.Context, r *web.Request, body *api.NewUser) (api.ResultView, error) {
	known, err := a.mechanismsOf(ctx, r, body.Name)
	switch invalid := auth.CheckNewUser(body.Name); {
	case err != nil:
	case invalid != nil:
		err = web.RefuseField("name", "%v", invalid)
	case len(known) > 0:
		err = web.Refuse(http.StatusConflict, kafka.ErrDuplicateResource.With("user %s exists; change its password instead", body.Name))
	default:
		return a.setPassword(ctx, r, body.Name, api.UserChange{Password: body.Password})
	}
	return api.ResultView{}, err
}

func (a *API) changeUser(ctx context.Context, r *web.Request, body *api.UserChange) (api.ResultView, error) {
	name, _, err := a.user(ctx, r)
	if err != nil {
		return api.ResultView{}, err
	}
	return a.setPassword(ctx, r, name, *body)
}

func (a *API) deleteUser(ctx context.Context, r *web.Request, _ *web.NoBody) (api.ResultView, error) {
	name, mechanisms, err := a.user(ctx, r)
	if err != nil {
		return api.ResultView{}, err
	}
	// Check this first. The controller would refuse only the deletion of the last credential.
	if slices.Contains(a.Metadata.Image().ACLs().SuperUsers(), auth.Principal(name)) {
		return api.ResultView{}, web.Refuse(http.StatusConflict, kafka.ErrPolicyViolation.With(
			"user %s is a super user: remove it with `chronik acl super remove` first", name))
	}
	ctx, cancel := uninterrupted(ctx)
	defer cancel()
	return api.ResultView{}, r.Admin().DeleteUser(ctx, name, mechanisms)
}

// user returns the user that the path names, and the mechanisms of its credentials.
func (a *API) user(ctx context.Context, r *web.Request) (name string, mechanisms []int8, err error) {
	name = r.PathValue("user")
	if mechanisms, err = a.mechanismsOf(ctx, r, name); err == nil && len(mechanisms) == 0 {
		err = web.Refuse(http.StatusNotFound, kafka.ErrResourceNotFound.With("there is no user %s", name))
	}
	return name, mechanisms, err
}

// mechanismsOf returns the mechanisms of a user's credentials. It asks Kafka's API, which also
// finds a user that another node has just added.
func (a *API) mechanismsOf(ctx context.Context, r *web.Request, name string) (mechanisms []int8, err error) {
	return r.Admin().Mechanisms(ctx, name)
}

func (a *API) setPassword(ctx context.Context, r *web.Request, name string, to api.UserChange) (api.ResultView, error) {
	if to.Password == "" || strings.ContainsAny(to.Password, "\x00\r\n") {
		return api.ResultView{}, web.RefuseField("password", "want one line that is not empty")
	}
	ctx, cancel := uninterrupted(ctx)
	defer cancel()
	note, err := r.Admin().SetPassword(ctx, name, to.Password, to.EndConnections)
	if note == "" {
		return api.ResultView{}, err
	}
	return api.ResultView{Notes: []string{note}}, err
}

// uninterrupted returns a context that only a timeout ends. A client that disconnects must not
// leave a user with the old password for one mechanism.
func uninterrupted(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(ctx), web.ChangeMax)
}

func (a *API) getQuotas(r *web.Request) (any, error) {
	if _, err := r.KnownParameters(); err != nil {
		return nil, err
	}
	v := api.QuotasView{Quotas: []api.QuotaView{}}
	for e, values := range a.Metadata.Image().Quotas().All() {
		v.Quotas = append(v.Quotas, admin.Quota{Entity: e, Limits: values}.View())
	}
	return v, nil
}

func (a *API) changeQuotas(ctx context.Context, r *web.Request, body *api.QuotaChange) (api.ResultView, error) {
	change := admin.QuotaChange{Entity: admin.Entity(body.User, body.Client, body.IP)}
	for _, key := range slices.Sorted(maps.Keys(body.Quotas)) {
		op := admin.LimitChange{Key: key, Remove: body.Quotas[key] == nil}
		if !op.Remove {
			op.Value = *body.Quotas[key]
		}
		change.Limits = append(change.Limits, op)
	}
	switch {
	case body.User+body.Client+body.IP == "":
		return api.ResultView{}, web.RefuseField("user", "want a user, a client_id or an ip")
	case len(change.Limits) == 0:
		return api.ResultView{}, web.RefuseField("quotas", "want at least one, such as producer_byte_rate")
	}
	return api.ResultView{}, admin.First(r.Admin().AlterQuotas(ctx, change))
}
