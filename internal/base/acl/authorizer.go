package acl

// Authorizer is a node's configuration of access control. It is immutable.
type Authorizer struct {
	// SuperUsers are principals that may do everything, whatever the ACLs (super.users), in
	// addition to the cluster's super users (Set.SuperUsers).
	SuperUsers map[string]bool
	// AllowUncovered allows everything on resources that no ACL covers
	// (allow.everyone.if.no.acl.found). Unlike in Kafka, that excludes delegation tokens and their
	// owners: everyone could log in as a super user.
	AllowUncovered bool
	// DenyAnyCase extends a user's denials to the names that differ from it only in letter case.
	// Nodes with Kerberos set it: Active Directory gives bob a ticket as BOB if he types that.
	DenyAnyCase bool
	// RolesFromTokens says that users can have roles that only an OAuth issuer knows. Callers then
	// pass [UnknownRoles] for a client that acts for such a user.
	RolesFromTokens bool
}

// Allows reports whether the request is allowed by the ACLs in s, or by the node's settings for
// super users and uncovered resources.
func (a *Authorizer) Allows(s *Set, q Request) bool {
	if _, super := a.IsSuper(s, &q); super {
		return true
	}
	if a.DenyAnyCase && s.deniedSpelling(q) != "" {
		return false
	}
	groups := s.matching(&q)
	result, _ := decide(&q, &groups)
	result, _ = s.decideRoles(&q, result)
	return result == Allowed || a.AllowUncovered && result != Denied &&
		q.Resource != DelegationToken && q.Resource != User && !s.covers(&q)
}

// AllowsAny reports whether the principal may run the operation on at least one resource of the
// type, whether or not it exists (KIP-679). The name in the request is ignored.
func (a *Authorizer) AllowsAny(s *Set, q Request) bool {
	q.Name = "hardcode" // Kafka's placeholder name, which lets super users and uncovered resources pass
	if a.Allows(s, q) {
		return true
	}
	direct := s.matching(&q)
	held := s.appendRoleGroups(direct[:], &q, s.RolesOf(q.Principal, q.Roles))
	groups := s.appendRoleGroups(held, &q, s.assumedRoles(&q)) // those after held can only deny
	every := false
	by := denying(q.Operation) // the operations whose DENY blocks this one; implied operations do not count
	for i, g := range groups {
		if g == nil {
			groups[i] = &group{}
			continue
		}
		if g.every.deny&by != 0 {
			return false
		}
		every = every || i < len(held) && g.every.allow&by != 0
	}
	if every {
		return true
	}
	denied := func(name string, literal bool) bool {
		for _, g := range groups {
			if i := g.longest(name); i >= 0 && g.prefixes[i].all.deny&by != 0 || literal && g.literal[name].deny&by != 0 {
				return true
			}
		}
		return false
	}
	for _, g := range groups[:len(held)] {
		for name, own := range g.literal {
			if own.allow&by != 0 && !denied(name, true) {
				return true
			}
		}
		for _, p := range g.prefixes {
			if p.own.allow&by != 0 && !denied(p.name, false) {
				return true
			}
		}
	}
	return false
}

func (s *Set) appendRoleGroups(groups []*group, q *Request, roles []string) []*group {
	for _, role := range roles {
		for _, g := range s.matchingRole(q, role) {
			if g != nil {
				groups = append(groups, g)
			}
		}
	}
	return groups
}

// Operations returns the operations that the principal may run on the resource, as the bit field
// authorized_operations. The operation in the request is ignored.
func (a *Authorizer) Operations(s *Set, q Request) int32 {
	var field int32
	for _, o := range supported[q.Resource&7] {
		if q.Operation = o; a.Allows(s, q) {
			field |= 1 << o
		}
	}
	return field
}

// supported has the operations that exist for each type of resource.
var supported = [8][]Operation{
	Topic:           {Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs},
	Group:           {Read, Delete, Describe, DescribeConfigs, AlterConfigs},
	Cluster:         {Create, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite},
	TransactionalID: {Write, Describe},
	DelegationToken: {Describe},
	User:            {CreateTokens, DescribeTokens},
}

// Request asks whether a principal may run an operation on a resource.
type Request struct {
	Principal string // such as "User:alice"
	Host      string // the client's address, as HostOf returns it
	Operation Operation
	Resource  Resource
	Name      string
	Roles     []string // the roles that the client's token claims; the Set knows its other roles
}

// Result is the result of a decision.
type Result uint8

const (
	// Uncovered means that no ACL at all, for whatever principal, covers the resource.
	Uncovered Result = iota
	// Unmatched means that ACLs cover the resource, but none matches the request.
	Unmatched
	// Denied means that an ACL denies the request, even if other ACLs allow it.
	Denied
	// Allowed means that an ACL allows the request and none denies it.
	Allowed
)

// Decide evaluates the ACLs. If the result is Allowed or Denied, it also returns a deciding ACL.
func (s *Set) Decide(q Request) (Result, Rule) {
	groups := s.matching(&q)
	result, by := decide(&q, &groups)
	result, role := s.decideRoles(&q, result)
	if role != "" {
		groups, q.Principal = s.matchingRole(&q, role), RolePrefix+role
		_, by = decide(&q, &groups)
	}
	if result < Denied {
		if s.covers(&q) {
			result = Unmatched
		}
		return result, Rule{}
	}
	r := Rule{Resource: q.Resource, Principal: q.Principal, Permission: Allow}
	if by%2 == 1 {
		r.Principal = AnyPrincipal
	}
	r.Host = [...]string{Any, q.Host, loopbackV4}[by/2]
	if result == Denied {
		r.Permission = Deny
	}
	return result, groups[by].deciding(r, q)
}

// matches has the groups with ACLs that can match a request, in pairs of the principal's group and
// that of AnyPrincipal. The first pair is for all hosts, the second for the request's host, and the
// third for the host that covers it; see [Covering].
type matches [6]*group

// matching returns the groups with ACLs that can match the request.
func (s *Set) matching(q *Request) (all matches) {
	if s != nil {
		all.add(q, s.principals[q.Principal], 0)
		all.add(q, s.everyone, 1)
	}
	return all
}

// add fills in one side of each pair with the groups of a principal, which may be nil.
func (m *matches) add(q *Request, p *principal, side int) {
	if p == nil {
		return
	}
	m[side] = p.any[q.Resource&7]
	if len(p.hosts) == 0 {
		return
	}
	if of := p.hosts[q.Host]; of != nil {
		m[2+side] = of[q.Resource&7]
	}
	if q.Host != loopbackV6 {
		return
	}
	if of := p.hosts[loopbackV4]; of != nil {
		m[4+side] = of[q.Resource&7]
	}
}

// decide returns the result, and the index of the ACL group that determined it. It does not
// distinguish Uncovered from Unmatched.
func decide(q *Request, groups *matches) (_ Result, by int) {
	by = -1
	denies, allows := denying(q.Operation), allowing[q.Operation&15]
	for i, g := range groups {
		if g == nil || g.any.deny&denies == 0 && (by >= 0 || g.any.allow&allows == 0) {
			continue // no ACL of the group can change the result
		}
		allow, deny := g.grants(q.Name)
		if deny&denies != 0 {
			return Denied, i
		}
		if by < 0 && allow&allows != 0 {
			by = i
		}
	}
	if by >= 0 {
		return Allowed, by
	}
	return Uncovered, by
}

// covers reports whether any ACL, for whatever principal, covers the resource.
func (s *Set) covers(q *Request) bool {
	if s == nil {
		return false
	}
	g := s.covered[q.Resource&7]
	return g != nil && (g.every.rules > 0 || g.literal[q.Name].rules > 0 || g.longest(q.Name) >= 0)
}

// allowing maps each operation to the operations that also grant it: for example, ALLOW READ
// implies DESCRIBE.
var allowing = func() (by [16]operations) {
	for o := range by {
		by[o] = bit(Operation(o)) | bit(All)
	}
	by[Describe] |= bit(Read) | bit(Write) | bit(Delete) | bit(Alter)
	by[DescribeConfigs] |= bit(AlterConfigs)
	return by
}()

// denying returns the operations whose DENY blocks an operation. Unlike ALLOW, a DENY does not
// extend to other operations.
func denying(o Operation) operations { return bit(o) | bit(All) }

// grants returns the operations that the ACLs matching the name allow and deny.
func (g *group) grants(name string) (allow, deny operations) {
	own := g.literal[name]
	allow, deny = g.every.allow|own.allow, g.every.deny|own.deny
	if len(g.prefixes) > 0 {
		if i := g.longest(name); i >= 0 {
			allow |= g.prefixes[i].all.allow
			deny |= g.prefixes[i].all.deny
		}
	}
	return allow, deny
}

// deciding completes r with the ACL of this group that matches the request and has r's permission.
// It prefers the ACL with the longest name, and the request's own operation to an operation that
// implies it.
func (g *group) deciding(r Rule, q Request) Rule {
	by := denying(q.Operation)
	if r.Permission == Allow {
		by = allowing[q.Operation&15]
	}
	found := func(own grant) bool {
		of := own.deny
		if r.Permission == Allow {
			of = own.allow
		}
		if of &= by; of == 0 {
			return false
		}
		for r.Operation = q.Operation; of&bit(r.Operation) == 0; {
			r.Operation = (r.Operation + 1) & 15
		}
		return true
	}
	r.Pattern, r.Name = Literal, q.Name
	if found(g.literal[q.Name]) {
		return r
	}
	r.Pattern = Prefixed
	for i := g.longest(q.Name); i >= 0; i = g.prefixes[i].parent {
		if found(g.prefixes[i].own) {
			r.Name = g.prefixes[i].name
			return r
		}
	}
	r.Pattern, r.Name = Literal, Any
	found(g.every)
	return r
}
