package link

import (
	"context"
	"maps"
	"slices"
	"strings"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/login"
	"chronik/internal/cluster/metadata"
)

// Try returns a client of the source of a link that need not exist yet, and the source's topics.
// sent is a new login; with nil, l.Login applies. The caller closes the client.
func (s *Service) Try(ctx context.Context, l *metadata.Link, sent login.Properties) (source *Source, c *Catalog, err error) {
	for _, address := range l.Bootstrap {
		if host, _, err := config.SplitHostPort(address); err != nil || host == "" || strings.ContainsAny(address, "/@,") {
			return nil, nil, kafka.ErrInvalidRequest.With("an address of the source is not HOST:PORT, such as kafka:9092")
		}
	}
	if sent == nil {
		source, err = s.Connect(ctx, l)
	} else {
		anonymous := *l
		anonymous.Login = "" // so that the properties cannot pass for the node's own
		source, err = s.connect(&anonymous, sent)
	}
	if err != nil {
		return nil, nil, kafka.ErrInvalidConfig.With("%v", err)
	}
	if c, err = source.Catalog(ctx, nil); err != nil {
		source.Close()
		advice := "check the address and the login, and that node %d reaches the source"
		if sent == nil && l.Login == "" {
			advice = "check the address, and that node %d reaches the source; for TLS or SASL, give --source-config"
		}
		return nil, nil, kafka.ErrInvalidConfig.With("%v; "+advice, err, s.o.NodeID)
	}
	return source, c, nil
}

// Put creates a link if l.Offset is 0, and otherwise replaces it. sent is a new login, or nil. With
// try, the source must respond; a new link is also refused if it could not copy a selected topic,
// or if a node cannot connect. The result is nil without try.
func (s *Service) Put(ctx context.Context, l metadata.Link, sent login.Properties, try, validateOnly bool) (plan *Plan, err error) {
	cmd := metadata.ChangeLink{Link: l.Name, Put: &l, Reason: "link " + l.Name + " set up"}
	if err := s.Change(ctx, cmd, true); err != nil { // before any connection is made
		return nil, err
	}
	if err := s.o.CheckTopic("", l.TopicConfig); err != nil {
		return nil, kafka.ErrInvalidConfig.With("%v", err)
	}
	if try {
		if plan, err = s.tryPlan(ctx, &l, sent); err != nil {
			return nil, err
		}
	}
	if sent != nil && !validateOnly {
		s.logins.changing.RLock()
		defer s.logins.changing.RUnlock()
		sent = maps.Clone(sent)
		sent[login.BootstrapKey] = strings.Join(l.Bootstrap, ",")
		if l.Login, err = s.logins.save(sent); err != nil {
			return nil, err
		}
	}
	if err = s.Change(ctx, cmd, validateOnly); err == nil && plan != nil {
		// Check this last, since another link may have been created meanwhile.
		plan.Findings = append(contested(s.o.Store.Image(), &l, plan), plan.Findings...)
	}
	return plan, err
}

// tryPlan connects to the source, plans the link, and sets its cluster ID.
func (s *Service) tryPlan(ctx context.Context, l *metadata.Link, sent login.Properties) (*Plan, error) {
	source, catalog, err := s.Try(ctx, l, sent)
	if err != nil {
		return nil, err
	}
	defer source.Close()
	if l.ClusterID = catalog.ClusterID; l.ClusterID == s.o.Store.Image().ClusterID() {
		return nil, kafka.ErrInvalidRequest.With("the source is this cluster, %s; give the address of another one", l.ClusterID)
	}
	plan, err := s.planNew(ctx, l, source, catalog)
	switch {
	case err != nil:
		return nil, kafka.ErrInvalidConfig.With("%v", err)
	case l.Offset == 0 && len(plan.Problems) > 0:
		const shown = 10
		return nil, kafka.ErrInvalidConfig.With("the link could not copy %d of its topics:\n%s",
			len(plan.Problems), strings.Join(plan.Problems[:min(shown, len(plan.Problems))], "\n"))
	}
	c := s.newInspection(l, source, catalog, plan)
	c.run(ctx)
	var blockers []string
	for i, f := range c.Findings {
		if f.Severity == Blocker {
			blockers, c.Findings[i].Severity = append(blockers, f.Text), Warning // a change may be the repair
		}
	}
	if l.Offset == 0 && blockers != nil {
		return nil, kafka.ErrInvalidConfig.With("%s", strings.Join(blockers, "\n"))
	}
	plan.Findings = c.Findings
	return plan, nil
}

// planNew is Plan without the topics that the login cannot read.
func (s *Service) planNew(ctx context.Context, l *metadata.Link, source *Source, catalog *Catalog) (*Plan, error) {
	plan, err := s.Plan(ctx, l, source, catalog)
	if err != nil {
		return nil, err
	}
	denied := source.unreadable(ctx, catalog, plan.Follow)
	for _, name := range denied {
		plan.Problems = append(plan.Problems, "topic "+name+": the login lacks READ at the source")
	}
	plan.Follow = slices.DeleteFunc(plan.Follow, func(f metadata.FollowTopic) bool { return has(denied, f.Name) })
	return plan, nil
}
