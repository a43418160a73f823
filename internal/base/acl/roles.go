package acl

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// RolePrefix begins the principal of a role. Outside of ACLs and super.users, roles are named
// without it.
const RolePrefix = "Role:"

// UnknownRoles stands in [Request.Roles] for roles that a client may have, but that the node cannot
// look up. The DENY of every role then applies, and the ALLOW of none. No role can have this name.
const UnknownRoles = Any

// roleNameMax is the longest name of a role or of its member in bytes.
const roleNameMax = 1024

// CheckRole returns an error if no role can have this name.
func CheckRole(name string) error {
	if !validName(name) {
		return fmt.Errorf("%.100q is not the name of a role: want 1 to %d bytes without control characters, and not *", name, roleNameMax)
	}
	return nil
}

func validName(name string) bool {
	return name != "" && name != Any && len(name) <= roleNameMax && utf8.ValidString(name) && !strings.ContainsFunc(name, unicode.IsControl)
}

// RoleName returns the name of a role that a user has written with or without RolePrefix.
func RoleName(text string) string { return strings.TrimPrefix(text, RolePrefix) }

// Member is a principal's membership in a role.
type Member struct {
	Role      string
	Principal string
}

// MembersOf returns the memberships of users in a role. The names need no prefixes.
func MembersOf(role string, users ...string) (members []Member, _ error) {
	for _, user := range users {
		m := Member{RoleName(role), Principal(user)}
		if err := m.Check(); err != nil {
			return nil, err
		}
		members = append(members, m)
	}
	slices.SortFunc(members, CompareMembers)
	return slices.Compact(members), CheckRole(RoleName(role))
}

// String returns the membership for messages, for example "User:alice in Role:billing".
func (m Member) String() string { return m.Principal + " in " + RolePrefix + m.Role }

// Check returns an error unless the member is a single user, and the role's name is valid.
func (m Member) Check() error {
	switch user, ok := strings.CutPrefix(m.Principal, "User:"); {
	case strings.HasPrefix(m.Role, RolePrefix):
		return fmt.Errorf("the name of the role %.100q begins with %s; leave that out", m.Role, RolePrefix)
	case !ok:
		return fmt.Errorf("%.100q cannot be a member: a role contains only users, such as User:alice", m.Principal)
	case user == Any:
		return fmt.Errorf("* cannot be a member: for everyone, add ACLs for %s", AnyPrincipal)
	case !validName(user):
		return fmt.Errorf("%.100q is not the name of a user: want 1 to %d bytes without control characters", user, roleNameMax)
	}
	return CheckRole(m.Role)
}

// CompareMembers orders memberships by role and principal.
func CompareMembers(a, b Member) int {
	return cmp.Or(strings.Compare(a.Role, b.Role), strings.Compare(a.Principal, b.Principal))
}

// WithMembers returns the set after removing and adding members of roles. Removing a missing member
// or adding an existing member has no effect.
func (s *Set) WithMembers(added, removed []Member) *Set {
	if len(added)+len(removed) == 0 {
		return s
	}
	next := &Set{}
	if s != nil {
		*next = *s
	}
	next.denials = new(denialIndex)
	changed := map[string]map[string]bool{}
	rolesOf := func(principal string) map[string]bool {
		if changed[principal] == nil {
			changed[principal] = map[string]bool{}
			for _, role := range next.memberOf[principal] {
				changed[principal][role] = true
			}
		}
		return changed[principal]
	}
	for _, m := range removed {
		delete(rolesOf(m.Principal), m.Role)
	}
	for _, m := range added {
		rolesOf(m.Principal)[m.Role] = true
	}
	if next.memberOf = maps.Clone(next.memberOf); next.memberOf == nil {
		next.memberOf = map[string][]string{}
	}
	for principal, roles := range changed {
		next.members += len(roles) - len(next.memberOf[principal])
		if delete(next.memberOf, principal); len(roles) > 0 {
			next.memberOf[principal] = slices.Sorted(maps.Keys(roles))
		}
	}
	return next
}

// MemberCount returns the number of memberships.
func (s *Set) MemberCount() int {
	if s == nil {
		return 0
	}
	return s.members
}

// Members returns all memberships in the order of CompareMembers.
func (s *Set) Members() (all []Member) {
	if s == nil {
		return nil
	}
	for principal, roles := range s.memberOf {
		for _, role := range roles {
			all = append(all, Member{role, principal})
		}
	}
	slices.SortFunc(all, CompareMembers)
	return all
}

// RolesOf returns the sorted roles of a client: those of which its principal is a member, and those
// that its token claims.
func (s *Set) RolesOf(principal string, claimed []string) []string {
	both := s.rolesFor(&Request{Principal: principal, Roles: claimed})
	all := slices.Concat(both[:]...)
	slices.Sort(all)
	return slices.Compact(all)
}

// rolesFor is like RolesOf, but does not allocate.
func (s *Set) rolesFor(q *Request) [2][]string {
	if s == nil || s.members == 0 {
		return [2][]string{nil, q.Roles}
	}
	return [2][]string{s.memberOf[q.Principal], q.Roles}
}

// byRole returns a role's entry in a map of principals. It allocates only for a very long name.
func byRole[T any](principals map[string]T, role string) (entry T) {
	if role == UnknownRoles { // Role:* matches nobody
		return entry
	}
	key := append(append(make([]byte, 0, 128), RolePrefix...), role...)
	return principals[string(key)]
}

// IsSuper reports whether the client of a request is a super user, itself or through a role. In the
// second case, it also returns the role.
func (a *Authorizer) IsSuper(s *Set, q *Request) (role string, _ bool) {
	if s.superUser(q.Principal) || a.SuperUsers[q.Principal] {
		return "", true
	}
	for _, roles := range s.rolesFor(q) {
		for _, role := range roles {
			if byRole(a.SuperUsers, role) || s != nil && byRole(s.superUsers, role) {
				return role, true
			}
		}
	}
	return "", false
}

// matchingRole is like matching, for a role in place of the principal, and without AnyPrincipal.
func (s *Set) matchingRole(q *Request, role string) (all matches) {
	if s != nil {
		all.add(q, byRole(s.principals, role), 0)
	}
	return all
}

// decideRoles combines the result of a principal's own ACLs with the ACLs of its roles. If a role
// changes the result, it also returns that role.
func (s *Set) decideRoles(q *Request, result Result) (_ Result, by string) {
	for _, roles := range s.rolesFor(q) {
		for _, role := range roles {
			if result == Denied {
				return result, by
			}
			groups := s.matchingRole(q, role)
			if own, _ := decide(q, &groups); own != Uncovered && own != result {
				result, by = own, role
			}
		}
	}
	for _, role := range s.assumedRoles(q) {
		groups := s.matchingRole(q, role)
		if own, _ := decide(q, &groups); own == Denied && result != Denied {
			return Denied, role
		}
	}
	return result, by
}

// whyRole explains how the client of a request comes to have a role.
func (s *Set) whyRole(q *Request, role string) string {
	if slices.Contains(s.rolesFor(q)[0], role) {
		return ", and " + q.Principal + " is a member of " + RolePrefix + role
	}
	return ", and the token of " + q.Principal + " has " + RolePrefix + role
}
