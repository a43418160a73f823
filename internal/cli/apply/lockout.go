package apply

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"

	"chronik/internal/base/acl"
)

// login is the user of a command.
type login struct {
	principal string // "" if only the nodes know it: with a certificate or a token
}

// checkLockout refuses a change that takes from the user a right on the cluster that is needed to
// undo the change.
func (p *plan) checkLockout(ctx context.Context, user *login, have, added, removed rights) error {
	if len(added.rules)+len(removed.rules)+len(removed.superUsers) == 0 {
		return nil
	}
	nodes, err := p.authorizers(ctx)
	if err != nil {
		return err
	}
	for _, node := range nodes {
		principal, right := lockedOut(node, user.principal, have, added, removed)
		if principal == "" {
			continue
		}
		who := "you, " + principal + ","
		if user.principal == "" {
			who = principal + ", which may be your certificate or token,"
		}
		return fmt.Errorf("the file would lock out %s who would lose the right %s on the cluster; nothing was changed. "+
			"Give that user the right in the file, or apply the file as another user", who, right)
	}
	return nil
}

// authorizers returns the access control of the live nodes, or both kinds of it if the user may not
// read their configuration.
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

// lockedOut returns a principal that loses a right; "" if there is none. The user's address, and
// perhaps the name, are known only to the nodes, so it tries all that rules tell apart.
func lockedOut(node *acl.Authorizer, principal string, have, added, removed rights) (string, acl.Operation) {
	superUsers := slices.Concat(have.superUsers, added.superUsers)
	_, remaining := compare(superUsers, removed.superUsers)
	before := new(acl.Set).With(have.rules, nil).WithSuperUsers(have.superUsers)
	between := before.With(added.rules, nil).WithSuperUsers(superUsers)
	after := between.With(nil, removed.rules).WithSuperUsers(remaining)
	principals, hosts := map[string]bool{acl.AnyPrincipal: true}, map[string]bool{acl.Any: true}
	for _, rule := range slices.Concat(have.rules, added.rules) {
		if rule.Resource == acl.Cluster {
			principals[rule.Principal], hosts[rule.Host] = true, true
		}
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
				continue // not the user, who can change rights
			}
			for _, o := range []acl.Operation{acl.Alter, acl.Describe, acl.AlterConfigs, acl.DescribeConfigs} {
				if may(before, o) && !(may(between, o) && may(after, o)) {
					return candidate, o
				}
			}
		}
	}
	return "", 0
}
