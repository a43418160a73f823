package link

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/login"
	"chronik/internal/cluster/controller/decide"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/share"
)

// inspectMax is the timeout for the concurrent parts of a check. An HTTP request has 20 s; a part
// that times out becomes a finding.
const inspectMax = 10 * time.Second

// Report is the result of a check. Negative numbers are unknown.
type Report struct {
	ClusterID string
	Brokers   int
	Version   string // of Kafka, guessed from the requests that the source knows
	Topics    []TopicReport
	Need
	// The numbers of groups, ACLs, quotas and subjects at the source.
	Groups, Rules, Quotas, Subjects int
	// Users are those that can log in or have ACLs at the source, but have no password here.
	Users    []string
	Findings []Finding // the most severe first
}

// inspection is one check of a source. Its parts run concurrently, and each sets different fields.
type inspection struct {
	*copier
	Report
	catalog *Catalog
	plan    *Plan
	planned []string // the topics that the link would create
	mu      sync.Mutex
}

func (c *inspection) report(found findings) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.Findings = append(c.Findings, found...)
}

func (c *inspection) ownership() *ownership {
	return newOwnership(c.o.Store.Image(), c.link, c.planned)
}

// Check reports whether a link could copy everything that it selects. It changes neither cluster.
// If a link with that name exists, its topics count as already copied. sent is as for Try.
func (s *Service) Check(ctx context.Context, l metadata.Link, sent login.Properties) (*Report, error) {
	if err := decide.CheckLink(&l); err != nil { // the name may become a path
		return nil, err
	}
	if err := s.o.CheckTopic("", l.TopicConfig); err != nil {
		return nil, kafka.ErrInvalidConfig.With("%v", err)
	}
	source, catalog, err := s.Try(ctx, &l, sent)
	if err != nil {
		return nil, err
	}
	defer source.Close()
	var found findings
	l.ClusterID = catalog.ClusterID
	if old := s.o.Store.Image().Link(l.Name); old != nil && old.ClusterID == l.ClusterID {
		l.Created = old.Created
		found.add(Notice, "link", "link %s copies this source already", l.Name)
	} else if err := s.Change(ctx, metadata.ChangeLink{Link: l.Name, Put: &l}, true); err != nil {
		if old != nil || l.ClusterID == s.o.Store.Image().ClusterID() { // its topics are not this source's
			return nil, err
		}
		found.add(Blocker, "link", "%s", *kafka.Message(err))
	}
	plan, err := s.planNew(ctx, &l, source, catalog)
	if err != nil {
		return nil, kafka.ErrInvalidConfig.With("%v", err)
	}
	found.addAll(Blocker, "topics", "%s (%s)", byCause(plan.Problems))
	c := s.newInspection(&l, source, catalog, plan)
	c.report(found)
	c.report(contested(s.o.Store.Image(), &l, plan))
	c.run(ctx, c.checkSizes, c.checkBrokers)
	return &c.Report, nil
}

func (s *Service) newInspection(l *metadata.Link, source *Source, catalog *Catalog, plan *Plan) *inspection {
	c := &inspection{copier: s.newCopier(l, source), catalog: catalog, plan: plan}
	c.Report = Report{ClusterID: catalog.ClusterID, Brokers: catalog.Brokers, Groups: -1, Rules: -1, Quotas: -1, Subjects: -1}
	for _, f := range plan.Follow {
		if linkOf(s.o.Store.Image(), f.Name) == nil {
			c.planned = append(c.planned, f.Name)
		}
	}
	return c
}

// run plans the copy of each part, and runs further checks.
func (c *inspection) run(ctx context.Context, more ...func(context.Context) findings) {
	ctx, cancel := context.WithTimeout(ctx, inspectMax)
	defer cancel()
	c.report(c.checkNames())
	var running sync.WaitGroup
	for _, check := range append(more, c.checkNodes, c.checkGroupsLeft, c.checkAccess, c.checkQuotas, c.checkSchemas) {
		running.Go(func() { c.report(check(ctx)) })
	}
	running.Wait()
	order := []Severity{Blocker, Warning, Notice}
	slices.SortFunc(c.Findings, func(a, b Finding) int {
		return cmp.Or(slices.Index(order, a.Severity)-slices.Index(order, b.Severity), cmp.Compare(a.About, b.About), cmp.Compare(a.Text, b.Text))
	})
}

func (c *inspection) checkNames() (found findings) {
	found = topicsLeft(c.o.Store.Image(), c.link, c.catalog)
	for _, pattern := range c.link.Topics {
		one := metadata.Link{Topics: []string{pattern}}
		if !slices.ContainsFunc(slices.Collect(maps.Keys(c.catalog.Topics)), one.Selects) {
			found.add(Warning, "topics", "%s matches no topic that the login may describe", pattern)
		}
	}
	empty := tally{}
	for _, f := range c.plan.Follow {
		if f.Replaces != nil {
			empty.add("these exist here and are empty, so the link takes them over, with the source's partitions and retention", f.Name)
		}
	}
	found.addAll(Notice, "topics", "%s: %s", empty)
	found.addAll(Notice, partConfig, "%s (%s)", c.plan.left)
	return found
}

func (c *inspection) checkGroupsLeft(ctx context.Context) findings {
	return c.source.groupsLeft(ctx, ScopeOf(c.link), c.ownership().topics.linked)
}

// checkAccess checks the groups, then the ACLs, which may refer to them, and then the ACLs' users.
func (c *inspection) checkAccess(ctx context.Context) (found findings) {
	e, scope, reading := c.ownership(), ScopeOf(c.link), map[string][]string{}
	if !scope.skips(partGroups) {
		found = c.checkGroups(ctx, e, reading)
	}
	var principals []string
	if !scope.skips(partRules) {
		var more findings
		principals, more = c.checkRules(ctx, e, reading)
		found = append(found, more...)
	}
	return append(found, c.checkUsers(ctx, e.img, principals)...)
}

// checkGroups adds the groups that read the link's topics to reading.
func (c *inspection) checkGroups(ctx context.Context, e *ownership, reading map[string][]string) (found findings) {
	groups, err := c.source.groups(ctx, ScopeOf(c.link))
	if err != nil {
		return unreadable(partGroups, err)
	}
	c.source.readOffsets(ctx, groups, e.topics.linked, false)
	nodes, err := c.survey(ctx, surveyRequest{Groups: true})
	if err != nil {
		found.add(Notice, partGroups, "cannot compare them with the groups of this cluster: %v", err)
		nodes = &survey{}
	}
	failed, left, noted := tally{}, tally{}, tally{}
	for _, g := range withoutShares(e.img, groups, left) {
		for _, o := range g.offsets {
			reading[g.id] = slices.Compact(append(reading[g.id], o.Topic))
		}
		switch refused := c.whyRefused(g, e.topics.linked, nodes); {
		case g.err != nil:
			failed.add(whyUnread(g.err), g.id)
		case refused != "":
			failed.add(refused, g.id)
		case g.isShare() && g.offsets != nil:
			noted.add("share groups continue at their first unfinished record, and get later finished ones again", g.id)
		case g.kind == "streams" && e.img.Level() < share.Level:
			left.add("offsets are copied, but group.protocol=streams needs `chronik cluster upgrade`", g.id)
		}
	}
	c.Groups = len(reading)
	found.addAll(Warning, partGroups, "offsets are not copied: %s (%s)", failed)
	found.addAll(Warning, partGroups, "%s (%s)", left)
	found.addAll(Notice, partGroups, "%s: %s", noted)
	return found
}

// checkRules checks the source's ACLs, and returns the principals of those that would be added.
func (c *inspection) checkRules(ctx context.Context, e *ownership, reading map[string][]string) (principals []string, found findings) {
	access := c.o.Config.Load().Access
	theirs, err := c.source.rules(ctx)
	switch {
	case errors.Is(err, kerr.SecurityDisabled):
		if c.Rules = 0; access.Control && !access.AllowUncovered {
			found.add(Warning, partRules, "the source has no access control, and this cluster has: its clients need rules here")
		}
		return nil, found
	case err != nil:
		found = unreadable(partRules, err)
		found.add(Notice, "topics", "the source shows only the topics on which the login has DESCRIBE")
		return nil, found
	}
	p, err := c.planRules(ctx, e, theirs, reading)
	if c.Rules = len(theirs); err != nil {
		return nil, unreadable(partRules, err)
	}
	found = p.found
	for _, r := range p.change.Add {
		principals = append(principals, r.Principal)
	}
	if !access.Control && len(theirs) > 0 {
		found.add(Warning, partRules, "the source has access control, and this cluster has none: rules apply only with acl=true")
	} else if bare := p.uncovered(); access.Control && !access.AllowUncovered && bare != nil {
		found.add(Warning, partRules, "only super users can use these topics here, because no rule applies to them; "+
			"the source may allow them by roles, policies or allow.everyone.if.no.acl.found: %s", someOf(bare))
	}
	return principals, found
}

// checkUsers finds the users to create. No request returns their passwords or keys.
func (c *inspection) checkUsers(ctx context.Context, img *metadata.Image, principals []string) (found findings) {
	var passwords, others []string
	resp, err := kmsg.NewPtrDescribeUserSCRAMCredentialsRequest().RequestWith(ctx, c.source.Client)
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if err != nil {
		found.add(Notice, "users", "the users with passwords are unknown: %v", c.source.whyFailed(ctx, kmsg.DescribeUserSCRAMCredentials, "DESCRIBE", err))
	} else {
		for _, u := range resp.Results {
			if u.ErrorCode == 0 && !img.HasPassword("User:"+u.User) {
				passwords = append(passwords, u.User)
			}
		}
	}
	slices.Sort(passwords)
	for _, principal := range principals {
		name, _ := strings.CutPrefix(principal, "User:")
		if name != "*" && name != "ANONYMOUS" && !img.HasPassword(principal) && !has(passwords, name) {
			others = append(others, name)
		}
	}
	if passwords != nil {
		found.add(Warning, "users", "passwords cannot be copied; create these users with `chronik user add`: %s", someOf(passwords))
	}
	if others != nil {
		found.add(Warning, "users", "these have rules, and need a password, a certificate or a token that this cluster accepts: %s", someOf(others))
	}
	c.Users = slices.Compact(slices.Sorted(slices.Values(append(passwords, others...))))
	return found
}

func (c *inspection) checkQuotas(ctx context.Context) (found findings) {
	if ScopeOf(c.link).skips(partQuotas) {
		return nil
	}
	left := tally{}
	theirs, err := c.source.quotas(ctx, left)
	if err != nil {
		return unreadable(partQuotas, err)
	}
	e := c.ownership()
	planQuotas(e, theirs, left)
	found.addAll(Warning, partQuotas, "not copied, because %s: %s", left)
	if c.Quotas = len(theirs); len(theirs) > 0 && e.img.BrokerCount() != c.Brokers {
		found.add(Notice, partQuotas, "quotas apply to each broker: the source has %d brokers, and this cluster %d", c.Brokers, e.img.BrokerCount())
	}
	return found
}

func (c *inspection) checkSchemas(ctx context.Context) findings {
	if ScopeOf(c.link).skips(partSchemas) {
		return nil
	}
	m, found, err := c.planSchemas(ctx, c.ownership())
	if err != nil {
		return unreadable(partSchemas, err)
	}
	if m != nil {
		if c.Subjects = m.Subjects; m.Subjects > 0 && c.o.Config.Load().Schemas == "" {
			found.add(Notice, partSchemas, "they go to the built-in registry, which node %d serves only with the key schemas", c.o.NodeID)
		}
	}
	return found
}
