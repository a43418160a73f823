package acl

import (
	"cmp"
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

	// TwoPhaseCommit exists from Apache Kafka 4.1 on, for transactional IDs (KIP-939). Filters may
	// name it, but ACLs may not, because no request needs it.
	TwoPhaseCommit Operation = 15
)

const (
	// Any matches every host and, as a literal, every resource name.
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
	Name       string  // of the resource, or its prefix; a literal Any is every name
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

// Check returns an error if the ACL could never match or does not say what it allows or denies.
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

// canonicalHost returns one spelling for all spellings of an address, and any other text unchanged.
func canonicalHost(host string) string {
	if addr, err := netip.ParseAddr(host); err == nil {
		return HostOf(addr)
	}
	return host
}

// HostOf returns an address in the form that ACLs use.
func HostOf(addr netip.Addr) string { return addr.Unmap().WithZone("").String() }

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
	Resource   Resource
	Pattern    Pattern // kmsg.ACLResourcePatternTypeMatch selects all ACLs that apply to the resource of that name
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
