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

// checkLockout refuses a change after which the user would lack the permissions to undo it.
func (p *plan) checkLockout(ctx context.Context, user *login, have, added, removed access) error {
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
		return fmt.Errorf("the file would lock out %s who would lose %s on the cluster; nothing was changed. "+
			"Grant that permission in the file, or apply the file as another user", who, right)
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
// that occurs in an ACL.
func lockedOut(node *acl.Authorizer, principal string, have, added, removed access) (string, acl.Operation) {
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
				continue // the user can change ACLs, so this is someone else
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
