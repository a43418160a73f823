package apply

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"chronik/internal/base/acl"
	"chronik/internal/base/lists"
	"chronik/internal/cli/state"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
)

// members returns the members of all roles, for a user who may read the ACLs. Only a broker without
// roles denies that user the request, which it takes for one about its configuration.
func (c *cluster) members(ctx context.Context) ([]acl.Member, error) {
	members, err := c.Members(ctx, "")
	if denied(err) {
		return nil, nil
	}
	return members, err
}

// compareMembers returns the members to add and to remove, in their order. A user joins
// the roles that have a DENY in rules first, and leaves them last.
func compareMembers(have []acl.Member, want map[string]state.Role, rules []acl.Rule) (added, removed []acl.Member) {
	var wanted []acl.Member
	for name, role := range want {
		for _, principal := range role.Members {
			wanted = append(wanted, acl.Member{Role: name, Principal: principal})
		}
	}
	rank := map[string]int{}
	for _, rule := range rules {
		if rule.Permission == acl.Deny {
			rank[rule.Principal] = -1
		}
	}
	byDenial := func(a, b acl.Member) int { return rank[acl.RolePrefix+a.Role] - rank[acl.RolePrefix+b.Role] }
	added, removed = compare(have, wanted)
	slices.SortFunc(added, func(a, b acl.Member) int { return cmp.Or(byDenial(a, b), acl.CompareMembers(a, b)) })
	slices.SortFunc(removed, func(a, b acl.Member) int { return cmp.Or(byDenial(b, a), acl.CompareMembers(a, b)) })
	return added, removed
}

// noteDenials warns about the denials that the plan adds or changes, if they may match nobody.
func (p *plan) noteDenials(ctx context.Context, have, added, removed access) {
	changed := new(acl.Set).With(added.rules, nil).DeniedPrincipals()
	for _, m := range added.members {
		changed = append(changed, m.Principal)
	}
	for _, m := range removed.members {
		changed = append(changed, acl.RolePrefix+m.Role)
	}
	before := new(acl.Set).With(have.rules, nil).WithMembers(have.members, nil)
	after := before.With(added.rules, removed.rules).WithMembers(added.members, removed.members)
	p.notes = append(p.notes, p.DenialNotes(ctx, after, changed)...)
}

// addMembers adds one step for each role, so that a failure stops the changes of later roles.
func (p *plan) addMembers(action string, members []acl.Member, send func(admin.Client, context.Context, ...acl.Member) ([]error, error)) {
	for len(members) > 0 {
		n := 1
		for n < len(members) && members[n].Role == members[0].Role {
			n++
		}
		addStep(p, lists.Map(members[:n], func(m acl.Member) item[acl.Member] {
			c := &change{Action: action, Name: "member " + m.String(), Deletes: action == remove, place: p.want.Roles[m.Role].Place}
			return item[acl.Member]{c, m}
		}), send)
		p.steps[len(p.steps)-1].whole, members = true, members[n:]
	}
}

// readRoles leaves the section out if there are no roles, so that older releases read the file.
func (e *export) readRoles(ctx context.Context) error {
	rules, err := e.Client.ACLs(ctx)
	if errors.Is(err, kerr.SecurityDisabled) {
		return nil
	} else if err != nil {
		return err
	}
	members, err := e.members(ctx)
	roles := map[string]state.Role{}
	for _, role := range api.RolesOf(new(acl.Set).With(rules, nil).WithMembers(members, nil), "") {
		if state.IsRole(role.Name) {
			roles[role.Name], e.Roles = state.Role{Members: role.Members}, roles
		}
	}
	return err
}
