package apply

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"chronik/internal/base/acl"
	"chronik/internal/base/human"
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

// handover is the part of a plan in which members leave roles that gain rights. They leave first,
// or they would have those rights for a moment, and for good if the run fails. Other members leave
// at the end, because the user of the command may be among them.
type handover struct {
	leaving  []acl.Member
	granted  []acl.Rule // the new ALLOW entries of their roles
	promoted []string   // those of their roles that become super users
}

func handoverOf(have, added, removed access) (h handover) {
	losing, gaining, denying := map[string]bool{}, map[string]bool{}, map[string]bool{}
	for _, m := range removed.members {
		losing[acl.RolePrefix+m.Role] = true
	}
	for _, rule := range added.rules {
		if rule.Permission == acl.Allow && losing[rule.Principal] {
			h.granted = append(h.granted, rule)
			gaining[rule.Principal] = true
		}
	}
	for _, principal := range added.superUsers {
		if losing[principal] {
			h.promoted = append(h.promoted, principal)
			gaining[principal] = true
		}
	}
	for _, rule := range slices.Concat(have.rules, added.rules) {
		denying[rule.Principal] = denying[rule.Principal] || rule.Permission == acl.Deny
	}
	// A user whom that frees of a DENY must have left the other roles, whose rights it held back.
	freed := map[string]bool{}
	for _, m := range removed.members {
		if role := acl.RolePrefix + m.Role; gaining[role] && denying[role] {
			freed[m.Principal] = true
		}
	}
	h.leaving = lists.Filter(removed.members, func(m acl.Member) bool {
		role := acl.RolePrefix + m.Role
		return gaining[role] || freed[m.Principal] && !denying[role]
	})
	return h
}

// keepMembers is for a node, which removes no members. It returns the additions without the ACLs
// and super users that would give such a member more rights, and reports them. The members alone
// only get a note: one who was added by hand must not keep the node from being ready.
func (p *plan) keepMembers(added access, unlisted []acl.Member) access {
	members := map[string][]string{} // by the principal of their role
	for _, m := range unlisted {
		members[acl.RolePrefix+m.Role] = append(members[acl.RolePrefix+m.Role], m.Principal)
		p.notes = append(p.notes, "member "+m.String()+" is not in the file; `chronik apply` removes it")
	}
	reported := map[state.Place]bool{}
	skips := func(principal string, place state.Place) bool {
		skipped := members[principal] != nil
		if skipped && !reported[place] {
			reported[place] = true
			p.cannot(place, "not applied, because a node removes no members: %s still has %s, whom the file does not list. "+
				"Confirm the removal with `chronik apply`, or change the file", principal, human.List(members[principal], 5))
		}
		return skipped
	}
	added.rules = slices.DeleteFunc(added.rules, func(rule acl.Rule) bool {
		return rule.Permission == acl.Allow && skips(rule.Principal, p.want.ACLs[rule])
	})
	added.superUsers = slices.DeleteFunc(added.superUsers, func(principal string) bool {
		return skips(principal, p.want.Cluster.Place)
	})
	return added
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

// readRoles leaves the section out if there are no roles.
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
