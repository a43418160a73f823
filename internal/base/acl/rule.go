package acl

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Kafka's enumerations. Their values are those of Kafka's protocol.
type (
	Resource   = kmsg.ACLResourceType
	Pattern    = kmsg.ACLResourcePatternType
	Operation  = kmsg.ACLOperation
	Permission = kmsg.ACLPermissionType
)

// Short names for values that this package and its callers use often.
const (
	Topic           = kmsg.ACLResourceTypeTopic
	Group           = kmsg.ACLResourceTypeGroup
	Cluster         = kmsg.ACLResourceTypeCluster
	TransactionalID = kmsg.ACLResourceTypeTransactionalId
	DelegationToken = kmsg.ACLResourceTypeDelegationToken
	User            = kmsg.ACLResourceTypeUser // an owner of tokens; its name is a principal

	Literal  = kmsg.ACLResourcePatternTypeLiteral
	Prefixed = kmsg.ACLResourcePatternTypePrefixed

	Deny  = kmsg.ACLPermissionTypeDeny
	Allow = kmsg.ACLPermissionTypeAllow

	All             = kmsg.ACLOperationAll
	Read            = kmsg.ACLOperationRead
	Write           = kmsg.ACLOperationWrite
	Create          = kmsg.ACLOperationCreate
	Delete          = kmsg.ACLOperationDelete
	Alter           = kmsg.ACLOperationAlter
	Describe        = kmsg.ACLOperationDescribe
	ClusterAction   = kmsg.ACLOperationClusterAction
	DescribeConfigs = kmsg.ACLOperationDescribeConfigs
	AlterConfigs    = kmsg.ACLOperationAlterConfigs
	IdempotentWrite = kmsg.ACLOperationIdempotentWrite
	CreateTokens    = kmsg.ACLOperationCreateTokens
	DescribeTokens  = kmsg.ACLOperationDescribeTokens

	// TwoPhaseCommit is an operation on transactional IDs since Apache Kafka 4.1 (KIP-939). Filters
	// may name it, but ACLs may not, because no request to chronik needs it.
	TwoPhaseCommit Operation = 15
)

const (
	// Any is the wildcard. It matches every host and, in a literal ACL, every resource name.
	Any = "*"
	// AnyPrincipal matches every principal.
	AnyPrincipal = "User:*"
	// ClusterName is the only name of a resource of type Cluster.
	ClusterName = "kafka-cluster"
	// NameMax is the longest resource name, principal or host of an ACL in bytes.
	NameMax = 32767
)

// Rule is one ACL (an ACL binding, in Kafka's terms). It allows or denies an operation to a
// principal.
type Rule struct {
	Resource   Resource
	Pattern    Pattern // Literal or Prefixed
	Name       string  // the resource's name or prefix; a literal Any matches every name
	Principal  string  // "Type:name", or AnyPrincipal
	Host       string  // an IP address, or Any
	Operation  Operation
	Permission Permission // Allow or Deny
}

// String returns the ACL for messages, for example "ALLOW User:alice READ on topic orders".
func (r Rule) String() string {
	on := strings.ToLower(strings.ReplaceAll(r.Resource.String(), "_", " ")) + " " + r.Name
	switch {
	case r.Resource == Cluster:
		on = "the cluster"
	case r.Pattern == Prefixed:
		on = strings.Replace(on, " "+r.Name, "s that begin with "+r.Name, 1)
	case r.Name == Any:
		on = "every " + strings.TrimSuffix(on, " "+r.Name)
	}
	from := ""
	if r.Host != Any {
		from = " from " + r.Host
	}
	return fmt.Sprintf("%s %s %s on %s%s", r.Permission, r.Principal, r.Operation, on, from)
}

// Check returns an error if the ACL could never match, or if its operation or permission is unknown
// or a wildcard.
func (r Rule) Check() error {
	_, _, named := strings.Cut(r.Principal, ":")
	switch {
	case r.Resource < Topic || r.Resource > User:
		return fmt.Errorf("invalid resource type %d", r.Resource)
	case r.Pattern != Literal && r.Pattern != Prefixed:
		return fmt.Errorf("invalid pattern type %d: want LITERAL or PREFIXED", r.Pattern)
	case r.Operation == TwoPhaseCommit:
		return fmt.Errorf("the operation TWO_PHASE_COMMIT is not supported: there are no transactions with two-phase commit")
	case r.Operation < All || r.Operation > DescribeTokens:
		return fmt.Errorf("invalid operation %d", r.Operation)
	case r.Permission != Allow && r.Permission != Deny:
		return fmt.Errorf("invalid permission type %d: want ALLOW or DENY", r.Permission)
	case r.Name == "":
		return fmt.Errorf("the resource name is empty")
	case r.Resource == Cluster && r.Name != ClusterName && r.Name != Any:
		return fmt.Errorf("the only valid name of the cluster is %s, not %.100q", ClusterName, r.Name)
	case !named:
		return fmt.Errorf("the principal %.100q has no type; write User:%.100s", r.Principal, r.Principal)
	case r.Host != Any && r.Host != canonicalHost(r.Host) || r.Host != Any && !isAddress(r.Host):
		return fmt.Errorf("the host %.100q is neither an IP address nor *", r.Host)
	}
	for _, text := range []string{r.Name, r.Principal, r.Host} {
		if len(text) > NameMax || !utf8.ValidString(text) {
			return fmt.Errorf("%.100q is not UTF-8 or has more than %d bytes", text, NameMax)
		}
	}
	return nil
}

func isAddress(host string) bool {
	_, err := netip.ParseAddr(host)
	return err == nil
}

// canonicalHost returns an IP address in its canonical spelling. It returns any other text
// unchanged.
func canonicalHost(host string) string {
	if addr, err := netip.ParseAddr(host); err == nil {
		return HostOf(addr)
	}
	return host
}

// HostOf returns an address in the form that ACLs use.
func HostOf(addr netip.Addr) string { return addr.Unmap().WithZone("").String() }

// The addresses of localhost, as HostOf returns them.
const (
	loopbackV4 = "127.0.0.1"
	loopbackV6 = "::1"
)

// Covering returns the other address whose ACLs, quotas and limits apply to a client's address, if
// there is one. 127.0.0.1 covers ::1, because a client of localhost gets either of them by chance.
func Covering(addr netip.Addr) (_ netip.Addr, ok bool) {
	if addr != netip.IPv6Loopback() {
		return netip.Addr{}, false
	}
	return netip.AddrFrom4([4]byte{127, 0, 0, 1}), true
}

// Canonical returns the ACL with its host in the form of HostOf.
func (r Rule) Canonical() Rule {
	r.Host = canonicalHost(r.Host)
	return r
}

// Principals returns the elements of a list like super.users. They are separated by semicolons,
// because names in certificates have commas.
func Principals(list string) []string {
	var all []string
	for p := range strings.SplitSeq(list, ";") {
		if p = strings.TrimSpace(p); p != "" && !slices.Contains(all, p) {
			all = append(all, p)
		}
	}
	return all
}

// Compare orders ACLs by resource, pattern, name, principal, host, operation and permission.
func Compare(a, b Rule) int {
	return cmp.Or(cmp.Compare(a.Resource, b.Resource), cmp.Compare(a.Pattern, b.Pattern), strings.Compare(a.Name, b.Name),
		strings.Compare(a.Principal, b.Principal), strings.Compare(a.Host, b.Host), cmp.Compare(a.Operation, b.Operation),
		cmp.Compare(a.Permission, b.Permission))
}

// Filter selects ACLs. A nil string, or the value Any of an enumeration, matches everything.
type Filter struct {
	Resource Resource
	// The pattern kmsg.ACLResourcePatternTypeMatch selects all ACLs that apply to the named
	// resource.
	Pattern    Pattern
	Name       *string
	Principal  *string
	Host       *string
	Operation  Operation
	Permission Permission
}

// Check returns an error if a part of the filter has an unknown value.
func (f Filter) Check() error {
	if f.Resource <= 0 || f.Resource > kmsg.ACLResourceTypeUser || f.Pattern <= 0 || f.Pattern > Prefixed ||
		f.Operation <= 0 || f.Operation > TwoPhaseCommit || f.Permission <= 0 || f.Permission > Allow {
		return fmt.Errorf("the filter has an unknown resource type (%d), pattern type (%d), operation (%d) or permission type (%d)",
			f.Resource, f.Pattern, f.Operation, f.Permission)
	}
	return nil
}

// Matches reports whether the filter selects the ACL.
func (f Filter) Matches(r Rule) bool {
	text := func(want *string, got string) bool { return want == nil || *want == got }
	return (f.Resource == kmsg.ACLResourceTypeAny || f.Resource == r.Resource) &&
		f.matchesName(r) &&
		text(f.Principal, r.Principal) && (f.Host == nil || canonicalHost(*f.Host) == r.Host) &&
		(f.Operation == kmsg.ACLOperationAny || f.Operation == r.Operation) &&
		(f.Permission == kmsg.ACLPermissionTypeAny || f.Permission == r.Permission)
}

func (f Filter) matchesName(r Rule) bool {
	switch {
	case f.Pattern != kmsg.ACLResourcePatternTypeAny && f.Pattern != kmsg.ACLResourcePatternTypeMatch:
		return f.Pattern == r.Pattern && (f.Name == nil || *f.Name == r.Name)
	case f.Name == nil || *f.Name == r.Name:
		return true
	case f.Pattern == kmsg.ACLResourcePatternTypeAny:
		return false
	case r.Pattern == Prefixed:
		return strings.HasPrefix(*f.Name, r.Name)
	}
	return r.Name == Any
}

// Principal returns the principal of a user. A name that is already a principal, such as
// User:CN=alice or Role:billing, is returned unchanged.
func Principal(user string) string {
	if strings.HasPrefix(user, "User:") || strings.HasPrefix(user, RolePrefix) {
		return user
	}
	return "User:" + user
}

// Word returns the command-line spelling of an enumeration's value, such as describe-configs.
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
	Tokens, TokenOwners              []string // IDs of delegation tokens; names of users who own tokens
	Cluster                          bool
	Literal                          bool
	Host                             string // "" if it was not given
}

// ParsePermission parses allow, deny, or the empty text for a permission that is not given.
func ParsePermission(word string) (_ Permission, ok bool) {
	p, ok := map[string]Permission{"": 0, "allow": Allow, "deny": Deny}[word]
	return p, ok
}

// ErrNoResource is returned if a Selection names no resource although one is required.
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

// Deleted converts a matching ACL from a DeleteAcls response.
func Deleted(m kmsg.DeleteACLsResponseResultMatchingACL) Rule {
	return Rule{Resource: m.ResourceType, Pattern: m.ResourcePatternType, Name: m.ResourceName,
		Principal: m.Principal, Host: m.Host, Operation: m.Operation, Permission: m.PermissionType}
}

// Why decides a request and explains the decision. question describes the request; its Permission
// is ignored. claimed are the roles in the client's token. by is the ACL that decided, if any.
func (a *Authorizer) Why(s *Set, question Rule, claimed ...string) (allowed bool, reason string, by *Rule) {
	q := Request{Principal: question.Principal, Host: question.Host, Operation: question.Operation,
		Resource: question.Resource, Name: question.Name, Roles: claimed}
	allowed = a.Allows(s, q)
	superRole, super := a.IsSuper(s, &q)
	switch result, rule := s.Decide(q); {
	case superRole != "":
		return allowed, RolePrefix + superRole + " is in super.users" + s.whyRole(&q, superRole), nil
	case super:
		return allowed, q.Principal + " is in super.users", nil
	case result != Denied && a.DenyAnyCase && s.deniedSpelling(q) != "":
		question.Principal = s.deniedSpelling(q)
		_, reason, by = new(Authorizer).Why(s.WithSuperUsers(nil), question)
		return allowed, reason + "; with Kerberos, denials ignore the letter case of user names", by
	case result >= Denied && rule.Principal != q.Principal && rule.Principal != AnyPrincipal:
		return allowed, rule.String() + s.whyRole(&q, RoleName(rule.Principal)), &rule
	case result >= Denied:
		return allowed, rule.String(), &rule
	case allowed:
		return true, "no ACL applies to the resource, and allow.everyone.if.no.acl.found is true", nil
	}
	return false, "no ACL allows it", nil
}
