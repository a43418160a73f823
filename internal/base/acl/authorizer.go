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
}

// Allows reports whether the request is allowed.
func (a *Authorizer) Allows(s *Set, q Request) bool {
	if s.superUser(q.Principal) || a.SuperUsers[q.Principal] {
		return true
	}
	groups := s.matching(&q)
	result, _ := decide(&q, &groups)
	return result == Allowed || a.AllowUncovered && result != Denied &&
		q.Resource != DelegationToken && q.Resource != User && !s.covers(&q)
}

// AllowsAny reports whether the principal may run the operation on at least one resource of the
// type, whether or not it exists (KIP-679). The name in the request is ignored.
func (a *Authorizer) AllowsAny(s *Set, q Request) bool {
	q.Name = "hardcode" // as in Kafka, for super users and uncovered resources
	if a.Allows(s, q) {
		return true
	}
	groups := s.matching(&q)
	every := false
	by := denying(q.Operation) // an operation that implies this one does not count
	for i, g := range groups {
		if g == nil {
			groups[i] = &group{}
			continue
		}
		if g.every.deny&by != 0 {
			return false
		}
		every = every || g.every.allow&by != 0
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
	for _, g := range groups {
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
