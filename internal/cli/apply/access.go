package apply

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/cli/state"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/admin"
)

// access has the ACLs, members of roles and super users of a cluster, or a change of them.
type access struct {
	rules      []acl.Rule
	members    []acl.Member
	superUsers []string
}

func (a access) size() int { return len(a.rules) + len(a.members) + len(a.superUsers) }

// planAccess plans the new members, ACLs and super users. It returns a function that adds their
// removals to the plan.
func (p *plan) planAccess(ctx context.Context, user *login) (planRemovals func(), err error) {
	var have, added, removed access
	list, listed := "", false
	if p.want.Cluster != nil {
		list, listed = p.want.Cluster.Config[metadata.SuperUsersKey]
	}
	if p.want.ACLs == nil && p.want.Roles == nil && !listed {
		return func() {}, nil
	}
	have.rules, err = p.ACLs(ctx)
	controlled := !errors.Is(err, kerr.SecurityDisabled)
	if err != nil && (controlled || len(p.want.ACLs)+len(p.want.Roles) > 0) {
		return nil, fmt.Errorf("the file has roles, ACLs or super users: %w", err)
	}
	if controlled {
		if have.members, err = p.members(ctx); err != nil {
			return nil, err
		}
	}
	values, _, err := p.clusterConfig(ctx)
	if err != nil && (listed || !denied(err)) {
		return nil, err
	}
	have.superUsers = acl.Principals(values[metadata.SuperUsersKey])
	if p.want.ACLs != nil {
		added.rules, removed.rules = compare(have.rules, slices.SortedFunc(maps.Keys(p.want.ACLs), aclOrder))
	}
	if p.want.Roles != nil {
		added.members, removed.members = compareMembers(have.members, p.want.Roles, slices.Concat(have.rules, added.rules))
	}
	if listed {
		added.superUsers, removed.superUsers = compare(have.superUsers, acl.Principals(list))
	}
	if !p.prune {
		removed = p.keepUnlisted(removed)
	}
	if user == nil {
		added = p.keepMembers(added, removed.members)
		removed.members = nil
	}
	handover := handoverOf(have, added, removed)
	if user != nil && controlled {
		if err := p.checkLockout(ctx, user, have, added, removed, handover); err != nil {
			return nil, err
		}
	}
	p.noteDenials(ctx, have, added, removed)
	p.changesAccess = added.size()+removed.size() > 0
	p.addSuperUsers(create, kmsg.IncrementalAlterConfigOpAppend, without(added.superUsers, handover.promoted), false)
	p.addMembers(create, added.members, admin.Client.AddMembers) // first, because an ACL for their role may end the user's access
	p.addACLs(create, without(added.rules, handover.granted), admin.Client.CreateACLs)
	p.addMembers(remove, handover.leaving, admin.Client.RemoveMembers)
	p.addSuperUsers(create, kmsg.IncrementalAlterConfigOpAppend, handover.promoted, false)
	p.addACLs(create, handover.granted, admin.Client.CreateACLs)
	return func() {
		slices.SortFunc(removed.rules, func(a, b acl.Rule) int { return aclOrder(b, a) })
		p.addACLs(remove, removed.rules, deleteACLs)
		p.addMembers(remove, without(removed.members, handover.leaving), admin.Client.RemoveMembers)
		p.addSuperUsers(remove, kmsg.IncrementalAlterConfigOpSubtract, removed.superUsers, len(added.superUsers) > 0)
	}, nil
}

// keepUnlisted reports what only --prune removes, and returns the rest: the members that the file
// omits from the roles that it lists.
func (p *plan) keepUnlisted(removed access) (rest access) {
	for _, rule := range removed.rules {
		p.unlisted = append(p.unlisted, "acl "+rule.String())
	}
	for _, principal := range removed.superUsers {
		p.unlisted = append(p.unlisted, "super user "+principal)
	}
	for _, m := range removed.members {
		if _, listed := p.want.Roles[m.Role]; listed {
			rest.members = append(rest.members, m)
		} else {
			p.unlisted = append(p.unlisted, "member "+m.String())
		}
	}
	return rest
}

// aclOrder puts the ACLs on the cluster first, so that one request has them all. Then comes DENY
// before ALLOW. ACLs are added in this order and removed in reverse, so a run that fails halfway
// has allowed nothing that both the old and the new state deny.
func aclOrder(a, b acl.Rule) int {
	rank := func(r acl.Rule) int {
		if r.Resource == acl.Cluster {
			return 0
		}
		return int(r.Permission)
	}
	return cmp.Or(cmp.Compare(rank(a), rank(b)), acl.Compare(a, b))
}

func compare[T comparable](have, want []T) (added, removed []T) {
	return without(want, have), without(have, want)
}

// without is lists.Without for long lists.
func without[T comparable](all, others []T) []T {
	set := make(map[T]bool, len(others))
	for _, other := range others {
		set[other] = true
	}
	return slices.DeleteFunc(slices.Clone(all), func(x T) bool { return set[x] })
}

func (p *plan) addSuperUsers(action string, op kmsg.IncrementalAlterConfigOp, principals []string, afterAdditions bool) {
	if len(principals) == 0 {
		return
	}
	c := &change{Action: action, Name: "super user " + strings.Join(principals, "; "), Deletes: action == remove, place: p.want.Cluster.Place}
	part := admin.SuperUsersChange(op, principals)
	addStep(p, []item[alteration]{{c, part}}, func(a admin.Client, ctx context.Context, parts ...alteration) ([]error, error) {
		errs, err := a.AlterConfigs(ctx, parts...)
		if a.DryRun && afterAdditions && err == nil && !denied(errs[0]) {
			errs[0] = nil // ignore: the check may fail only because earlier steps have not added the users
		}
		return errs, err
	})
}

func (p *plan) addACLs(action string, rules []acl.Rule, send func(admin.Client, context.Context, ...acl.Rule) ([]error, error)) {
	var ofCluster, others []item[acl.Rule]
	for _, rule := range rules {
		it := item[acl.Rule]{&change{Action: action, Name: "acl " + rule.String(), Deletes: action == remove, place: p.want.ACLs[rule]}, rule}
		if rule.Resource == acl.Cluster {
			ofCluster = append(ofCluster, it)
		} else {
			others = append(others, it)
		}
	}
	checked := func(a admin.Client, ctx context.Context, batch ...acl.Rule) (_ []error, err error) {
		if !a.DryRun {
			return send(a, ctx, batch...)
		}
		if slices.Contains(batch, rules[0]) { // check all at once, because the cluster limits their number
			_, err = send(a, ctx, rules...)
		}
		return make([]error, len(batch)), err
	}
	if action == remove {
		addStep(p, others, checked)
	}
	addStep(p, ofCluster, checked)
	p.steps[len(p.steps)-1].whole = true
	if action == create {
		addStep(p, others, checked)
	}
}

// deleteACLs deletes exactly these ACLs.
func deleteACLs(a admin.Client, ctx context.Context, rules ...acl.Rule) ([]error, error) {
	var filters []acl.Filter
	for _, r := range rules {
		filters = append(filters, acl.Filter{
			Resource: r.Resource, Pattern: r.Pattern, Name: &r.Name, Principal: &r.Principal, Host: &r.Host,
			Operation: r.Operation, Permission: r.Permission,
		})
	}
	_, errs, err := a.DeleteACLs(ctx, filters...)
	return errs, err
}

// login is the user of a command.
type login struct {
	principal string // "" for a login with a certificate or token, whose principal only the nodes know
}

// checkLockout refuses a change after which the user would lack the permissions to undo it.
func (p *plan) checkLockout(ctx context.Context, user *login, have, added, removed access, h handover) error {
	if len(added.rules)+len(removed.rules)+len(added.members)+len(removed.members)+len(removed.superUsers) == 0 {
		return nil
	}
	nodes, err := p.authorizers(ctx)
	if err != nil {
		return err
	}
	for _, node := range nodes {
		principal, right := lockedOut(node, user.principal, have, added, removed, h)
		if principal == "" {
			continue
		}
		who := "you, " + principal + ","
		if user.principal == "" {
			who = principal + ", which may be your certificate or token,"
		}
		remedy := "Grant that permission in the file"
		if other, _ := lockedOut(node, user.principal, have, added, removed, handover{}); other == "" {
			remedy = "A role gets new rights only after its unlisted members have left. Remove those in a run of their own"
		}
		return fmt.Errorf("the file would lock out %s who would lose %s on the cluster; nothing was changed. "+
			"%s, or apply the file as another user", who, right, remedy)
	}
	return nil
}

// authorizers returns the access control of each live node. If the user may not read that, it
// returns one authorizer for each value of allow.everyone.if.no.acl.found.
func (p *plan) authorizers(ctx context.Context) (all []*acl.Authorizer, _ error) {
	nodes, err := p.NodeConfigs(ctx, math.MaxInt)
	if denied(err) {
		return []*acl.Authorizer{{}, {AllowUncovered: true}}, nil
	}
	for _, node := range nodes {
		all = append(all, node.Authorizer())
	}
	return all, err
}

// lockedOut returns an administrator that would lose a permission on the cluster, or "". Only the
// nodes know the user's address, and sometimes its name, so lockedOut tries every address and name
// that occurs in an ACL or a role.
func lockedOut(node *acl.Authorizer, principal string, have, added, removed access, h handover) (string, acl.Operation) {
	superUsers := slices.Concat(have.superUsers, added.superUsers)
	_, remaining := compare(superUsers, removed.superUsers)
	before := new(acl.Set).With(have.rules, nil).WithSuperUsers(have.superUsers).WithMembers(have.members, nil)
	joined := before.WithMembers(added.members, nil).With(without(added.rules, h.granted), nil)
	joined = joined.WithSuperUsers(without(superUsers, h.promoted))
	left := joined.WithMembers(nil, h.leaving)
	granted := left.WithSuperUsers(superUsers).With(h.granted, nil)
	after := granted.With(nil, removed.rules).WithMembers(nil, without(removed.members, h.leaving)).WithSuperUsers(remaining)
	principals, hosts := map[string]bool{acl.AnyPrincipal: true}, map[string]bool{acl.Any: true}
	for _, rule := range slices.Concat(have.rules, added.rules) {
		if rule.Resource == acl.Cluster {
			principals[rule.Principal], hosts[rule.Host] = true, true
		}
	}
	for _, m := range have.members {
		principals[m.Principal] = true
	}
	candidates := append(slices.Sorted(maps.Keys(principals)), have.superUsers...)
	if principal != "" {
		candidates = []string{principal}
	}
	for _, candidate := range candidates {
		for host := range hosts {
			may := func(s *acl.Set, o acl.Operation) bool {
				return node.Allows(s, acl.Request{Principal: candidate, Host: host, Operation: o, Resource: acl.Cluster, Name: acl.ClusterName})
			}
			if !may(before, acl.Alter) {
				continue // not our user, who is known to be allowed to change ACLs
			}
			for _, o := range []acl.Operation{acl.Alter, acl.Describe, acl.AlterConfigs, acl.DescribeConfigs} {
				if may(before, o) && !(may(joined, o) && may(left, o) && may(granted, o) && may(after, o)) {
					return candidate, o
				}
			}
		}
	}
	return "", 0
}

func (p *plan) planQuotas(ctx context.Context) error {
	if p.want.Quotas == nil {
		return nil
	}
	have, err := p.quotas(ctx)
	if err != nil {
		return err
	}
	all := maps.Clone(have)
	maps.Copy(all, p.want.Quotas)
	var items []item[admin.QuotaChange]
	for _, e := range state.Entities(all) {
		want, entry := p.want.Quotas[e], admin.QuotaChange{Entity: e}
		c := &change{Action: alter, Name: "quota of " + e.String(), place: want.Place}
		if have[e].Limits == nil {
			c.Action = create
		} else if want.Limits == nil {
			c.Action = remove
		}
		for _, key := range keys(have[e].Limits, want.Limits) {
			old, had := have[e].Limits[key]
			limit, wanted := want.Limits[key]
			if !wanted && !p.prune {
				p.unlisted = append(p.unlisted, key+" of "+e.String())
			} else if old != limit {
				entry.Limits = append(entry.Limits, admin.LimitChange{Key: key, Value: limit, Remove: !wanted})
				c.Details = append(c.Details, fmt.Sprintf("%s: %s -> %s", key, shown(state.Decimal(old), had), shown(state.Decimal(limit), wanted)))
				c.Deletes = c.Deletes || !wanted
			}
		}
		if len(entry.Limits) > 0 {
			items = append(items, item[admin.QuotaChange]{c, entry})
		}
	}
	addStep(p, items, admin.Client.AlterQuotas)
	return nil
}
