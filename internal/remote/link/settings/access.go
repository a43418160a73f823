package settings

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/controller/decide"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/link/finding"
	"chronik/internal/remote/link/source"
	"chronik/internal/remote/link/target"
)

// aclsMax limits the ACLs that result from narrowing ACLs with wildcards or prefixes to single
// names. It is the most that the metadata can hold.
const aclsMax = 100_000

func (c *Copier) copyACLs(ctx context.Context, _ *Ownership) (finding.List, error) {
	theirs, err := c.Source.ACLs(ctx)
	if errors.Is(err, kerr.SecurityDisabled) {
		return nil, nil
	} else if err != nil {
		return Unreadable(source.PartACLs, err), nil
	}
	// Read the image after the source's ACLs, so that it has every cutover whose DENY WRITE they
	// include.
	e := NewOwnership(c.Store.Image(), c.Link, nil)
	p, err := c.PlanACLs(ctx, e, theirs, nil)
	if err != nil {
		return nil, err
	}
	return p.Found, c.commitAccess(ctx, e, p.Change, p.next)
}

// ACLPlan computes the changes that make this cluster's ACLs match the source's.
type ACLPlan struct {
	*Ownership
	Change metadata.CopyAccess
	next   ledger
	Found  finding.List

	have     *acl.Set
	copied   ledger
	lockable bool // the first ACL on a resource locks out everybody else
	left     finding.Tally
	noted    finding.Tally
}

// PlanACLs plans the copy of ACLs, and changes nothing. planned lists the groups that the link has
// yet to copy, with their topics.
func (c *Copier) PlanACLs(ctx context.Context, e *Ownership, theirs []acl.Rule, planned map[string][]string) (*ACLPlan, error) {
	access := c.Config.Load().Access
	p := &ACLPlan{Ownership: e, Change: metadata.CopyAccess{Kind: source.PartACLs}, next: ledger{}, have: e.Image.ACLs(),
		copied: e.ledger(source.PartACLs), lockable: access.Control && access.AllowUncovered, left: finding.Tally{}, noted: finding.Tally{}}
	if slices.ContainsFunc(theirs, func(r acl.Rule) bool { return !p.has(r) && !p.ofCutover(r) }) {
		nodes, err := c.Survey(ctx, target.SurveyRequest{Groups: e.shared()})
		if err != nil {
			return nil, err
		}
		if len(nodes.OmitACL) > 0 {
			p.next = p.copied
			p.Found.Add(finding.Warning, source.PartACLs, "the source's %d ACLs are not copied: nodes %v lack the key acl, and would not start again "+
				"in a cluster with ACLs; set acl=true or acl=false on all nodes, or use --skip acls", len(theirs), nodes.OmitACL)
			return p, nil
		}
		for id, topics := range planned {
			nodes.Groups[id] = append(nodes.Groups[id], topics...)
		}
		e.addGroups(nodes.Groups)
	}
	return p, p.follow(theirs)
}

func hashACL(r acl.Rule) [8]byte {
	return target.HashOf(fmt.Sprintf("%d %d %d %d", r.Resource, r.Pattern, r.Operation, r.Permission), r.Name, r.Principal, r.Host)
}

// has reports whether this cluster has the ACL, or once got it from the link.
func (p *ACLPlan) has(r acl.Rule) bool { return p.have.Has(r) || p.copied[hashACL(r)] }

func (p *ACLPlan) want(r acl.Rule) {
	hash := hashACL(r)
	if !p.has(r) && !p.next[hash] {
		p.Change.Add, p.next[hash] = append(p.Change.Add, r), true
	} else if p.copied[hash] {
		p.next[hash] = true
	}
}

func (p *ACLPlan) follow(theirs []acl.Rule) error {
	there := map[acl.Rule]bool{}
	wide := map[acl.Rule][]acl.Rule{} // the ACLs with wildcards or prefixes, keyed by grantOf
	for _, r := range theirs {
		if there[r] = true; isWide(r) {
			wide[grantOf(r)] = append(wide[grantOf(r)], r)
		}
	}
	for _, r := range theirs {
		switch err := r.Check(); {
		case p.has(r):
			p.want(r)
		case err != nil:
			p.left.Add(err.Error(), r.String())
		case !p.ofFence(r, there):
			p.add(r)
		}
		if len(p.next) > aclsMax {
			return fmt.Errorf("this cluster would get more than %d ACLs; add them yourself, with prefixes, and use --skip acls", aclsMax)
		}
	}
	for r := range p.have.Rules() {
		hash := hashACL(r)
		switch {
		case !p.copied[hash] || p.next[hash]:
		case !isWide(r) && slices.ContainsFunc(wide[grantOf(r)], func(w acl.Rule) bool { return len(source.Covered(w, []string{r.Name})) > 0 }):
			p.next[hash] = true
		case p.inUse(r):
			p.next[hash] = true
			p.noted.Add("these ACLs were removed at the source, but stay here because migrated clients may need them", r.String())
		default:
			p.Change.Remove = append(p.Change.Remove, r)
		}
	}
	p.noteEmptyRoles(theirs)
	p.noteLaterTopics()
	p.Found.AddAll(finding.Warning, source.PartACLs, "not copied, because %s: %s", p.left)
	p.Found.AddAll(finding.Notice, source.PartACLs, "%s: %s", p.noted)
	return nil
}

// noteEmptyRoles notes the denials for roles that have no members here. A link copies no members,
// so the source's members may do more here than there.
func (p *ACLPlan) noteEmptyRoles(theirs []acl.Rule) {
	filled := map[string]bool{}
	for _, m := range p.have.Members() {
		filled[m.Role] = true
	}
	for _, r := range theirs {
		if role, ok := strings.CutPrefix(r.Principal, acl.RolePrefix); ok && r.Permission == acl.Deny && !filled[role] {
			p.noted.Add("these denials apply only to tokens with the role, until `chronik role add` adds the source's members", r.String())
		}
	}
}

// noteLaterTopics notes the copied ACLs that cover topics which were created here afterwards. To
// narrow them would lock out the clients that have created those topics under their prefix.
func (p *ACLPlan) noteLaterTopics() {
	unlinked := lists.Filter(p.Topics.own, func(name string) bool {
		return p.Image.LinkedTopic(p.Image.Topic(name).ID) == nil
	})
	for r := range p.have.Rules() {
		if r.Resource != acl.Topic || !isWide(r) || !p.next[hashACL(r)] {
			continue
		}
		if covered := source.Covered(r, unlinked); len(covered) > 0 {
			p.noted.Add("these copied ACLs also apply to this cluster's own topics "+finding.Some(covered), r.String())
		}
	}
}

// add adds an ACL that this cluster lacks, narrowed if necessary to the linked topics and groups.
func (p *ACLPlan) add(r acl.Rule) {
	const shared = "they would apply to this cluster's own "
	// If an ACL with a wildcard or prefix is the first one on a resource, it could lock out this
	// cluster's own clients. They may use names that the link cannot know: transactional IDs, and
	// groups that have no offsets yet.
	locks := p.lockable && p.shared() && isWide(r)
	switch of := map[acl.Resource]Names{acl.Topic: p.Topics, acl.Group: p.groups}[r.Resource]; {
	case len(source.Covered(r, of.own)) > 0, locks && r.Resource == acl.Group:
		linked := source.Covered(r, of.Linked)
		for _, name := range linked {
			narrow := r
			narrow.Pattern, narrow.Name = acl.Literal, name
			p.want(narrow)
		}
		switch {
		case len(linked) > 0:
			p.noted.Add("copied as one ACL for each linked name, so that they do not apply to this cluster's own topics or groups", r.String())
		case r.Resource == acl.Group && !p.moved:
			p.left.Add(shared+"groups", r.String())
		default:
			p.noted.Add("not copied, because "+shared+"topics or groups", r.String())
		}
	case r.Resource == acl.Topic && len(source.Covered(r, of.Linked)) == 0 && r.Name != acl.Any && !p.link.Selects(r.Name):
		p.noted.Add("not copied, because the link does not select their topics", r.String())
	case r.Resource == acl.Cluster && (p.shared() || p.lockable):
		if r.Operation != acl.IdempotentWrite || r.Permission != acl.Allow { // WRITE on a topic is enough here
			p.left.Add(shared+"clients", r.String())
		}
	case r.Resource != acl.Topic && r.Resource != acl.Group && (locks || r.Name == acl.Any && p.shared()):
		p.left.Add(shared+"clients", r.String())
	default:
		p.want(r)
	}
}

// ofCutover reports whether a cutover may have created the ACL: the DENY WRITE that stops producers
// at the source (the fence), or the ALLOW that keeps a topic without other ACLs readable.
func (p *ACLPlan) ofCutover(r acl.Rule) bool {
	topic := p.Image.Topic(r.Name)
	if !source.ForEveryone(r) || isWide(r) || topic == nil {
		return false
	}
	t := p.Image.LinkedTopic(topic.ID)
	return t != nil && t.State != metadata.LinkFollowing
}

// ofFence is like ofCutover, but also matches a DENY WRITE for everyone (a fence) that an operator
// has set, which may cover many topics.
func (p *ACLPlan) ofFence(r acl.Rule, there map[acl.Rule]bool) bool {
	if p.ofCutover(r) {
		return true
	}
	denial := r
	denial.Operation, denial.Permission = acl.Write, acl.Deny
	// An ALLOW that lets everyone write counts as part of the fence: without the fence's DENY,
	// which is not copied, it would open the topics.
	opens := r.Permission == acl.Allow && (r.Operation == acl.All || r.Operation == acl.Write)
	if !source.ForEveryone(r) || !there[denial] || isWide(r) && r != denial && !opens {
		return false
	}
	p.noted.Add("not copied, because they look like the fence of a cutover", r.String())
	return true
}

// inUse reports whether clients that have already migrated may rely on the ACL.
func (p *ACLPlan) inUse(r acl.Rule) bool {
	if r.Resource != acl.Topic {
		return p.moved
	}
	return p.moved && len(source.Covered(r, p.Topics.own)) > 0 || slices.ContainsFunc(source.Covered(r, p.Topics.Linked), func(name string) bool {
		topic := p.Image.Topic(name)
		return topic != nil && p.Image.LinkedTopic(topic.ID).State != metadata.LinkFollowing
	})
}

func isWide(r acl.Rule) bool { return r.Pattern == acl.Prefixed || r.Name == acl.Any }

// grantOf returns an ACL without its resource name and pattern.
func grantOf(r acl.Rule) acl.Rule {
	r.Pattern, r.Name = 0, ""
	return r
}

// Uncovered returns the linked topics to which no ACL would apply.
func (p *ACLPlan) Uncovered() []string {
	after := p.have.With(p.Change.Add, p.Change.Remove)
	return lists.Filter(p.Topics.Linked, func(name string) bool {
		result, _ := after.Decide(acl.Request{Resource: acl.Topic, Name: name, Operation: acl.Read})
		return result == acl.Uncovered
	})
}

type quotas map[metadata.QuotaEntity]map[string]float64

// ReadQuotas returns the source's quotas, and adds those of unknown entities to left.
func (c *Copier) ReadQuotas(ctx context.Context, left finding.Tally) (quotas, error) {
	ctx, cancel := context.WithTimeout(ctx, source.RequestMax)
	defer cancel()
	resp, err := kmsg.NewPtrDescribeClientQuotasRequest().RequestWith(ctx, c.Source.Client) // a request without a filter matches all quotas
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if err != nil {
		return nil, c.Source.WhyFailed(ctx, kmsg.DescribeClientQuotas, "DESCRIBE_CONFIGS", err)
	}
	all := quotas{}
entries:
	for _, entry := range resp.Entries {
		var e metadata.QuotaEntity
		for _, given := range entry.Entity {
			part := map[string]*metadata.QuotaPart{"user": &e.User, "client-id": &e.ClientID, "ip": &e.IP}[given.Type]
			switch {
			case part == nil:
				left.Add("this cluster has no such type of entity", given.Type)
				continue entries
			case given.Name == nil:
				part.Default = true
			case *given.Name == "":
				left.Add("a name cannot be empty here", given.Type)
				continue entries
			default:
				part.Name = *given.Name
			}
		}
		if addr, err := netip.ParseAddr(e.IP.Name); err == nil {
			e.IP.Name = addr.Unmap().String()
		}
		all[e] = map[string]float64{}
		for _, v := range entry.Values {
			all[e][v.Key] = v.Value
		}
	}
	return all, nil
}

func (c *Copier) copyQuotas(ctx context.Context, _ *Ownership) (found finding.List, err error) {
	left := finding.Tally{}
	theirs, err := c.ReadQuotas(ctx, left)
	if err != nil {
		return Unreadable(source.PartQuotas, err), nil
	}
	e := NewOwnership(c.Store.Image(), c.Link, nil)
	change, next := PlanQuotas(e, theirs, left)
	found.AddAll(finding.Warning, source.PartQuotas, "not copied, because %s: %s", left)
	return found, c.commitAccess(ctx, e, change, next)
}

func hashQuota(e metadata.QuotaEntity, key string, value float64) [8]byte {
	return target.HashOf(e.User.Name, e.ClientID.Name, e.IP.Name, fmt.Sprint(e.User.Default, e.ClientID.Default, e.IP.Default),
		key, strconv.FormatFloat(value, 'g', -1, 64))
}

// PlanQuotas adds the quotas that this cluster lacks, and updates those that the link has created.
// Once a cutover has begun it only adds, because an operator may lower a quota at the source to
// stop its producers.
func PlanQuotas(e *Ownership, theirs quotas, left finding.Tally) (change metadata.CopyAccess, next ledger) {
	copied, ours := e.ledger(source.PartQuotas), e.Image.Quotas()
	next, values := ledger{}, map[metadata.QuotaEntity]map[string]*float64{}
	set := func(entity metadata.QuotaEntity, key string, value *float64) {
		if values[entity] == nil {
			values[entity] = map[string]*float64{}
		}
		values[entity][key] = value
	}
	for entity, keys := range theirs {
		for key, value := range keys {
			old, exists := ours.Of(entity)[key]
			hash, name := hashQuota(entity, key, value), fmt.Sprintf("%s=%s of %s", key, strconv.FormatFloat(value, 'f', -1, 64), entity)
			switch err := decide.CheckQuota(metadata.QuotaChange{Entity: entity, Values: map[string]*float64{key: &value}}); {
			case copied[hash]:
				next[hash] = true
			case exists && old == value:
			case err != nil:
				left.Add(err.Error(), name)
			case exists && (e.moved || !copied[hashQuota(entity, key, old)]):
				left.Add("this cluster has another value", name)
			case !exists && e.shared() && entity.User.Name+entity.ClientID.Name+entity.IP.Name == "":
				left.Add("defaults would apply to this cluster's own clients", name)
			default:
				next[hash] = true
				set(entity, key, &value)
			}
		}
	}
	for entity, keys := range ours.All() {
		for key, value := range keys {
			hash := hashQuota(entity, key, value)
			if _, there := theirs[entity][key]; !copied[hash] || values[entity][key] != nil {
				continue
			} else if there || e.moved {
				next[hash] = true
			} else {
				set(entity, key, nil)
			}
		}
	}
	change.Kind = source.PartQuotas
	for _, entity := range slices.SortedFunc(maps.Keys(values), metadata.CompareEntities) {
		change.Quotas = append(change.Quotas, metadata.QuotaChange{Entity: entity, Values: values[entity]})
	}
	return change, next
}
