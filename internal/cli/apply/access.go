package apply

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/admin"
)

// access has the ACLs and the super users of a cluster, or a change of them.
type access struct {
	rules      []acl.Rule
	superUsers []string
}

// planAccess plans the new ACLs and super users. The function that it returns adds the removals.
func (p *plan) planAccess(ctx context.Context, user *login) (planRemovals func(), err error) {
	var have, added, removed access
	list, listed := "", false
	if p.want.Cluster != nil {
		list, listed = p.want.Cluster.Config[metadata.SuperUsersKey]
	}
	if p.want.ACLs == nil && !listed {
		return func() {}, nil
	}
	have.rules, err = p.ACLs(ctx)
	controlled := !errors.Is(err, kerr.SecurityDisabled)
	if err != nil && (controlled || len(p.want.ACLs) > 0) {
		return nil, fmt.Errorf("the file has ACLs or super users: %w", err)
	}
	values, _, err := p.clusterConfig(ctx)
	if err != nil && (listed || !denied(err)) {
		return nil, err
	}
	have.superUsers = acl.Principals(values[metadata.SuperUsersKey])
	if p.want.ACLs != nil {
		added.rules, removed.rules = compare(have.rules, slices.SortedFunc(maps.Keys(p.want.ACLs), aclOrder))
	}
	if listed {
		added.superUsers, removed.superUsers = compare(have.superUsers, acl.Principals(list))
	}
	if !p.prune {
		for _, rule := range removed.rules {
			p.kept = append(p.kept, "acl "+rule.String())
		}
		for _, principal := range removed.superUsers {
			p.kept = append(p.kept, "super user "+principal)
		}
		removed = access{}
	}
	if user != nil && controlled {
		if err := p.checkLockout(ctx, user, have, added, removed); err != nil {
			return nil, err
		}
	}
	p.addSuperUsers(create, kmsg.IncrementalAlterConfigOpAppend, added.superUsers, false)
	p.addACLs(create, added.rules, admin.Client.CreateACLs)
	return func() {
		slices.SortFunc(removed.rules, func(a, b acl.Rule) int { return aclOrder(b, a) })
		p.addACLs(remove, removed.rules, deleteACLs)
		p.addSuperUsers(remove, kmsg.IncrementalAlterConfigOpSubtract, removed.superUsers, len(added.superUsers) > 0)
	}, nil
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
	without := func(all, others []T) []T {
		set := make(map[T]bool, len(others))
		for _, other := range others {
			set[other] = true
		}
		return slices.DeleteFunc(slices.Clone(all), func(x T) bool { return set[x] })
	}
	return without(want, have), without(have, want)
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
			errs[0] = nil // the cluster may refuse it for lack of the users that the plan adds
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
