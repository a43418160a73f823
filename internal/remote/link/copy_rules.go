package link

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/cluster/metadata"
)

// rulesMax limits the ACLs that narrowing may produce to the most that the metadata can hold.
const rulesMax = 100_000

// rules returns all ACLs of the source, or SECURITY_DISABLED if it has no authorizer.
func (s *Source) rules(ctx context.Context) ([]acl.Rule, error) {
	all, err := s.rulesOn(ctx, kmsg.ACLResourceTypeAny)
	if err != nil && !errors.Is(err, kerr.SecurityDisabled) {
		err = s.whyFailed(ctx, kmsg.DescribeACLs, "DESCRIBE", err)
	}
	return all, err
}

// rulesOn returns the sorted ACLs on one type of resource. The error is UNSUPPORTED_VERSION if the
// source does not know the request.
func (s *Source) rulesOn(ctx context.Context, resource acl.Resource) (all []acl.Rule, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestMax)
	defer cancel()
	req := kmsg.NewPtrDescribeACLsRequest()
	req.ResourceType, req.ResourcePatternType = resource, kmsg.ACLResourcePatternTypeAny
	req.Operation, req.PermissionType = kmsg.ACLOperationAny, kmsg.ACLPermissionTypeAny
	resp, err := req.RequestWith(ctx, s.Client)
	if err != nil {
		if v, failed := s.versions(ctx); failed == nil && !v.HasKey(req.Key()) {
			err = kerr.UnsupportedVersion
		}
		return nil, err
	}
	for _, r := range resp.Resources {
		for _, a := range r.ACLs {
			all = append(all, acl.Rule{Resource: r.ResourceType, Pattern: r.ResourcePatternType, Name: r.ResourceName,
				Principal: a.Principal, Host: a.Host, Operation: a.Operation, Permission: a.PermissionType}.Canonical())
		}
	}
	slices.SortFunc(all, acl.Compare)
	return all, kerr.ErrorForCode(resp.ErrorCode)
}

// unreadable turns the error of a part that cannot be read into a finding that says what to do.
func unreadable(part string, err error) (found findings) {
	if errors.Is(err, errNoAPI) {
		found.add(Notice, part, "not copied: %v", err)
	} else {
		found.add(Warning, part, "not copied: %v; to do without them, use --skip %s", err, part)
	}
	return found
}

func (c *copier) copyRules(ctx context.Context, _ *ownership) (findings, error) {
	theirs, err := c.source.rules(ctx)
	if errors.Is(err, kerr.SecurityDisabled) {
		return nil, nil
	} else if err != nil {
		return unreadable(partRules, err), nil
	}
	e := newOwnership(c.o.Store.Image(), c.link, nil) // has the state of each topic whose fence is in theirs
	p, err := c.planRules(ctx, e, theirs, nil)
	if err != nil {
		return nil, err
	}
	return p.found, c.commitAccess(ctx, e, p.change, p.next)
}

// rulePlan computes the changes that make this cluster's ACLs match the source's.
type rulePlan struct {
	*ownership
	change metadata.CopyAccess
	next   ledger
	found  findings

	have     *acl.Set
	copied   ledger
	lockable bool // the first ACL on a resource locks out everybody else
	left     tally
	noted    tally
}

// planRules plans the copy of ACLs, and changes nothing. planned lists the groups that the link has
// yet to copy, with their topics.
func (s *Service) planRules(ctx context.Context, e *ownership, theirs []acl.Rule, planned map[string][]string) (*rulePlan, error) {
	access := s.o.Config.Load().Access
	p := newRulePlan(e, access.Control && access.AllowUncovered)
	if slices.ContainsFunc(theirs, func(r acl.Rule) bool { return !p.has(r) && !p.ofCutover(r) }) {
		nodes, err := s.survey(ctx, surveyRequest{Groups: e.shared()})
		if err != nil {
			return nil, err
		}
		if len(nodes.OmitACL) > 0 {
			p.next = p.copied
			p.found.add(Warning, partRules, "the source's %d rules are not copied: nodes %v lack the key acl, and would not start again "+
				"in a cluster with rules; set acl=true or acl=false on all nodes, or use --skip acls", len(theirs), nodes.OmitACL)
			return p, nil
		}
		for id, topics := range planned {
			nodes.Groups[id] = append(nodes.Groups[id], topics...)
		}
		e.addGroups(nodes.Groups)
	}
	return p, p.follow(theirs)
}

func newRulePlan(e *ownership, lockable bool) *rulePlan {
	return &rulePlan{ownership: e, change: metadata.CopyAccess{Kind: partRules}, next: ledger{},
		have: e.img.ACLs(), copied: e.ledger(partRules), lockable: lockable, left: tally{}, noted: tally{}}
}

func hashRule(r acl.Rule) [8]byte {
	return hashOf(fmt.Sprintf("%d %d %d %d", r.Resource, r.Pattern, r.Operation, r.Permission), r.Name, r.Principal, r.Host)
}

// has reports whether this cluster has the ACL, or once got it from the link.
func (p *rulePlan) has(r acl.Rule) bool { return p.have.Has(r) || p.copied[hashRule(r)] }

func (p *rulePlan) want(r acl.Rule) {
	hash := hashRule(r)
	if !p.has(r) && !p.next[hash] {
		p.change.Add, p.next[hash] = append(p.change.Add, r), true
	} else if p.copied[hash] {
		p.next[hash] = true
	}
}

func (p *rulePlan) follow(theirs []acl.Rule) error {
	there := map[acl.Rule]bool{}
	wide := map[acl.Rule][]acl.Rule{} // by what they grant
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
			p.left.add(err.Error(), r.String())
		case !p.ofFence(r, there):
			p.add(r)
		}
		if len(p.next) > rulesMax {
			return fmt.Errorf("this cluster would get more than %d rules; add them yourself, with prefixes, and use --skip acls", rulesMax)
		}
	}
	for r := range p.have.Rules() {
		hash := hashRule(r)
		switch {
		case !p.copied[hash] || p.next[hash]:
		case !isWide(r) && slices.ContainsFunc(wide[grantOf(r)], func(w acl.Rule) bool { return len(covered(w, []string{r.Name})) > 0 }):
			p.next[hash] = true
		case p.inUse(r):
			p.next[hash] = true
			p.noted.add("the source has lost these rules, which stay because clients may use them here", r.String())
		default:
			p.change.Remove = append(p.change.Remove, r)
		}
	}
	p.found.addAll(Warning, partRules, "not copied, because %s: %s", p.left)
	p.found.addAll(Notice, partRules, "%s: %s", p.noted)
	return nil
}

// add adds an ACL that this cluster lacks, narrowed if necessary to the linked topics and groups.
func (p *rulePlan) add(r acl.Rule) {
	const shared = "they would apply to this cluster's own "
	// A first wide ACL could lock out this cluster's own clients. They may use names that the link
	// cannot know: transactional IDs, and groups that have no offsets yet.
	locks := p.lockable && p.shared() && isWide(r)
	switch of := map[acl.Resource]names{acl.Topic: p.topics, acl.Group: p.groups}[r.Resource]; {
	case len(covered(r, of.own)) > 0, locks && r.Resource == acl.Group:
		linked := covered(r, of.linked)
		for _, name := range linked {
			narrow := r
			narrow.Pattern, narrow.Name = acl.Literal, name
			p.want(narrow)
		}
		switch {
		case len(linked) > 0:
			p.noted.add("copied as one rule for each linked name, to spare this cluster's own", r.String())
		case r.Resource == acl.Group && !p.moved:
			p.left.add(shared+"groups", r.String())
		default:
			p.noted.add("not copied, because "+shared+"topics or groups", r.String())
		}
	case r.Resource == acl.Topic && len(covered(r, of.linked)) == 0 && r.Name != acl.Any && !p.link.Selects(r.Name):
		p.noted.add("not copied, because the link does not select their topics", r.String())
	case r.Resource == acl.Cluster && (p.shared() || p.lockable):
		if r.Operation != acl.IdempotentWrite || r.Permission != acl.Allow { // WRITE on a topic is enough here
			p.left.add(shared+"clients", r.String())
		}
	case r.Resource != acl.Topic && r.Resource != acl.Group && (locks || r.Name == acl.Any && p.shared()):
		p.left.add(shared+"clients", r.String())
	default:
		p.want(r)
	}
}

func forEveryone(r acl.Rule) bool {
	return r.Resource == acl.Topic && r.Principal == acl.AnyPrincipal && r.Host == acl.Any
}

// ofCutover reports whether a cutover may have created the ACL: the DENY of its fence, or the ALLOW
// that keeps a topic without other ACLs readable.
func (p *rulePlan) ofCutover(r acl.Rule) bool {
	topic := p.img.Topic(r.Name)
	if !forEveryone(r) || isWide(r) || topic == nil {
		return false
	}
	t := p.img.LinkedTopic(topic.ID)
	return t != nil && t.State != metadata.LinkFollowing
}

// ofFence is like ofCutover, but also matches a fence that an operator has set, which may cover
// many topics.
func (p *rulePlan) ofFence(r acl.Rule, there map[acl.Rule]bool) bool {
	if p.ofCutover(r) {
		return true
	}
	denial := r
	denial.Operation, denial.Permission = acl.Write, acl.Deny
	// Without the fence's DENY, which is not copied, these would let everyone write.
	opens := r.Permission == acl.Allow && (r.Operation == acl.All || r.Operation == acl.Write)
	if !forEveryone(r) || !there[denial] || isWide(r) && r != denial && !opens {
		return false
	}
	p.noted.add("not copied, because they look like the fence of a cutover", r.String())
	return true
}

// inUse reports whether clients that have already migrated may rely on the ACL.
func (p *rulePlan) inUse(r acl.Rule) bool {
	if r.Resource != acl.Topic {
		return p.moved
	}
	return p.moved && len(covered(r, p.topics.own)) > 0 || slices.ContainsFunc(covered(r, p.topics.linked), func(name string) bool {
		topic := p.img.Topic(name)
		return topic != nil && p.img.LinkedTopic(topic.ID).State != metadata.LinkFollowing
	})
}

func isWide(r acl.Rule) bool { return r.Pattern == acl.Prefixed || r.Name == acl.Any }

// grantOf returns an ACL without its resource name and pattern.
func grantOf(r acl.Rule) acl.Rule {
	r.Pattern, r.Name = 0, ""
	return r
}

// covered returns the names to which an ACL applies.
func covered(r acl.Rule, sorted []string) []string {
	switch {
	case r.Pattern == acl.Prefixed:
		return withPrefix(sorted, r.Name)
	case r.Name == acl.Any:
		return sorted
	case has(sorted, r.Name):
		return []string{r.Name}
	}
	return nil
}

// uncovered returns the linked topics to which no ACL would apply.
func (p *rulePlan) uncovered() []string {
	after := p.have.With(p.change.Add, p.change.Remove)
	bare := slices.DeleteFunc(slices.Clone(p.topics.linked), func(name string) bool {
		result, _ := after.Decide(acl.Request{Resource: acl.Topic, Name: name, Operation: acl.Read})
		return result != acl.Uncovered
	})
	if len(bare) == 0 {
		return nil
	}
	return bare
}
