package acl

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Principal returns the principal of a user. Other names are given in full, such as User:CN=alice.
func Principal(user string) string {
	if strings.HasPrefix(user, "User:") {
		return user
	}
	return "User:" + user
}

// Word returns a value of an enumeration as people write it, such as describe-configs.
func Word(value fmt.Stringer) string {
	return strings.ToLower(strings.ReplaceAll(value.String(), "_", "-"))
}

// Selection describes ACLs in the form that commands take: a user, operations and resources.
type Selection struct {
	User       string
	Permission Permission // 0 if it was not given
	Operations []string
	// A * at the end of a name matches all names that begin with the rest, unless Literal is set.
	Topics, Groups, TransactionalIDs []string
	Tokens, TokenOwners              []string // IDs of delegation tokens, and users
	Cluster                          bool
	Literal                          bool
	Host                             string // "" if it was not given
}

// ParsePermission parses allow, deny, or the empty text for a permission that is not given.
func ParsePermission(word string) (_ Permission, ok bool) {
	p, ok := map[string]Permission{"": 0, "allow": Allow, "deny": Deny}[word]
	return p, ok
}

// ErrNoResource is the error of a Selection that needs a resource.
var ErrNoResource = errors.New("no resource given")

// Rules returns an ACL for each operation on each resource.
func (s Selection) Rules() ([]Rule, error) {
	var rules []Rule
	for _, o := range s.Operations {
		operation, err := kmsg.ParseACLOperation(o)
		if err != nil || operation < All {
			return nil, fmt.Errorf("unknown operation %q: want read, write, create, delete, alter, "+
				"describe, describe-configs, alter-configs, idempotent-write, cluster-action, create-tokens, describe-tokens or all", o)
		}
		add := func(resource Resource, names ...string) {
			for _, name := range names {
				rule := Rule{Resource: resource, Pattern: Literal, Name: name, Principal: Principal(s.User),
					Host: cmp.Or(s.Host, Any), Operation: operation, Permission: s.Permission}
				if prefix, ok := strings.CutSuffix(name, "*"); ok && prefix != "" && !s.Literal {
					rule.Pattern, rule.Name = Prefixed, prefix
				}
				rules = append(rules, rule.Canonical())
			}
		}
		add(Topic, s.Topics...)
		add(Group, s.Groups...)
		add(TransactionalID, s.TransactionalIDs...)
		add(DelegationToken, s.Tokens...)
		for _, owner := range s.TokenOwners {
			if owner != Any && owner != "" {
				owner = Principal(owner)
			}
			add(User, owner)
		}
		if s.Cluster {
			add(Cluster, ClusterName)
		}
	}
	if len(rules) == 0 {
		return nil, ErrNoResource
	}
	return rules, nil
}

// Filters returns filters that match the selected ACLs. If no operation is given, they match the
// user's ACLs for all operations and hosts. If no resource is given either, they match all of the
// user's ACLs.
func (s Selection) Filters() ([]Filter, error) {
	every := Filter{Resource: kmsg.ACLResourceTypeAny, Pattern: kmsg.ACLResourcePatternTypeAny, Principal: new(Principal(s.User)),
		Operation: kmsg.ACLOperationAny, Permission: cmp.Or(s.Permission, kmsg.ACLPermissionTypeAny)}
	if s.Host != "" {
		every.Host = new(canonicalHost(s.Host))
	}
	exact := len(s.Operations) > 0
	if !exact {
		if len(s.Topics)+len(s.Groups)+len(s.TransactionalIDs)+len(s.Tokens)+len(s.TokenOwners) == 0 && !s.Cluster {
			return []Filter{every}, nil
		}
		s.Operations = []string{"all"}
	}
	rules, err := s.Rules()
	var filters []Filter
	for _, rule := range rules {
		f := every
		f.Resource, f.Name, f.Pattern = rule.Resource, &rule.Name, rule.Pattern
		if exact {
			f.Host, f.Operation = &rule.Host, rule.Operation
		}
		filters = append(filters, f)
	}
	return filters, err
}

// Creation returns the ACL as a part of a CreateAcls request.
func (r Rule) Creation() kmsg.CreateACLsRequestCreation {
	return kmsg.CreateACLsRequestCreation{ResourceType: r.Resource, ResourceName: r.Name, ResourcePatternType: r.Pattern,
		Principal: r.Principal, Host: r.Host, Operation: r.Operation, PermissionType: r.Permission}
}

// Deletion returns the filter as a part of a DeleteAcls request.
func (f Filter) Deletion() kmsg.DeleteACLsRequestFilter {
	return kmsg.DeleteACLsRequestFilter{ResourceType: f.Resource, ResourceName: f.Name, ResourcePatternType: f.Pattern,
		Principal: f.Principal, Host: f.Host, Operation: f.Operation, PermissionType: f.Permission}
}

// Deleted returns an ACL of a DeleteAcls response.
func Deleted(m kmsg.DeleteACLsResponseResultMatchingACL) Rule {
	return Rule{Resource: m.ResourceType, Pattern: m.ResourcePatternType, Name: m.ResourceName,
		Principal: m.Principal, Host: m.Host, Operation: m.Operation, Permission: m.PermissionType}
}

// Why decides a request and explains the decision. question describes the request; its Permission
// is ignored. by is the ACL that decided, if there is one.
func (a *Authorizer) Why(s *Set, question Rule) (allowed bool, reason string, by *Rule) {
	q := Request{Principal: question.Principal, Host: question.Host, Operation: question.Operation,
		Resource: question.Resource, Name: question.Name}
	allowed = a.Allows(s, q)
	switch result, rule := s.Decide(q); {
	case s.superUser(q.Principal) || a.SuperUsers[q.Principal]:
		return allowed, q.Principal + " is in super.users", nil
	case result >= Denied:
		return allowed, rule.String(), &rule
	case allowed:
		return true, "no ACL applies to the resource, and allow.everyone.if.no.acl.found is true", nil
	}
	return false, "no ACL allows it", nil
}
