package link

import (
	"context"
	"errors"
	"maps"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/group"
	"chronik/internal/coord/schemas"
)

const (
	onlyThere   = "only the source has them"
	notReturned = "not returned yet"
)

// ReturnAccount is like Account for a return of the given topics, or of all that were cut over. It
// lists each topic, group and schema of both clusters.
func (s *Service) ReturnAccount(ctx context.Context, link string, topics []string) ([]Item, error) {
	ctx, cancel := context.WithTimeout(ctx, inspectMax)
	defer cancel()
	status, source, catalog, err := s.visit(ctx, link)
	if err != nil {
		return nil, kafka.ErrInvalidConfig.With("%s", text(err))
	}
	defer source.Close()
	a := &accountant{copier: s.newCopier(status.Link, source), status: status, names: map[[3]string][]string{}}
	returned, pending := a.forReturnedTopics(catalog, topics)
	a.forReturnedGroups(ctx, returned, pending)
	a.forOwnSchemas(ctx)
	return a.items(), nil
}

// forReturnedTopics returns the sorted topics of the return that are complete, and the others.
func (a *accountant) forReturnedTopics(catalog *Catalog, named []string) (returned, pending []string) {
	img := a.status.Image
	for topic := range img.Topics() {
		switch t, name := img.LinkedTopic(topic.ID), topic.Name; {
		case topic.Internal:
			a.add(partTopics, LeftOut, "internal", name)
		case t == nil && catalog.Topics[name] == nil:
			a.add(partTopics, LeftOut, "only this cluster has them", name)
		case t == nil || t.Link != a.link.Name:
			a.add(partTopics, LeftOut, "this link has not copied them", name)
		case t.State.Fed():
			a.add(partTopics, LeftOut, "not cut over, so the source has all their records", name)
		case len(named) > 0 && !slices.Contains(named, name):
			a.add(partTopics, LeftOut, "not named in this command", name)
		case t.State == metadata.LinkReturned:
			a.add(partTopics, Returned, "", name)
			returned = append(returned, name)
		default:
			a.add(partTopics, Pending, notReturned, name)
			pending = append(pending, name)
		}
	}
	for name, t := range catalog.Topics {
		if img.Topic(name) == nil && t.Internal {
			a.add(partTopics, LeftOut, "internal", name)
		} else if img.Topic(name) == nil {
			a.add(partTopics, LeftOut, onlyThere, name)
		}
	}
	slices.Sort(returned)
	slices.Sort(pending)
	return returned, pending
}

func (a *accountant) forReturnedGroups(ctx context.Context, returned, pending []string) {
	scope, topics := ScopeOf(a.link), slices.Sorted(slices.Values(slices.Concat(returned, pending)))
	nodes, err := a.survey(ctx, surveyRequest{Groups: true, Topics: topics})
	if err != nil {
		a.add(partGroups, Pending, text(err))
		return
	}
	here, otherType := map[string][]committed{}, map[string]bool{}
	for _, g := range slices.Concat(nodes.Own, nodes.Copied) {
		here[string(g.ID)] = append(here[string(g.ID)], g.Offsets...)
	}
	listed, err := a.source.groups(ctx, Scope{})
	if err != nil {
		a.add(partGroups, LeftOut, "any that only the source has: "+err.Error())
	}
	for _, g := range listed {
		if _, ok := nodes.Groups[g.id]; !ok {
			a.add(partGroups, LeftOut, onlyThere, g.id)
		}
		otherType[g.id] = g.isShare() != slices.Contains(nodes.Shares, g.id)
	}
	var groups []*sourceGroup
	for _, id := range slices.Sorted(maps.Keys(nodes.Groups)) {
		switch {
		case scope.skips(partGroups):
			a.add(partGroups, LeftOut, "--skip groups", id)
		case !scope.selectsGroup(id):
			a.add(partGroups, LeftOut, "not selected by --groups", id)
		case here[id] == nil:
			a.add(partGroups, LeftOut, "no offsets in these topics", id)
		case otherType[id]:
			a.add(partGroups, Failed, "the source has a group of that name and of another type; delete it there", id)
		case slices.Contains(nodes.Shares, id):
			groups = append(groups, &sourceGroup{id: id, kind: group.ShareType})
		default:
			groups = append(groups, &sourceGroup{id: id})
		}
	}
	a.source.readOffsets(ctx, groups, topics, false)
	for _, g := range groups {
		outcome, why := returnOf(g, here[g.id], pending)
		a.add(partGroups, outcome, why, g.id)
	}
}

// returnOf compares a group at the source with its offsets here. The values may differ, because a
// return translates them and the group may have run at the source since.
func returnOf(there *sourceGroup, here []committed, pending []string) (_ Outcome, why string) {
	missing := func(o committed) bool {
		_, ok := slices.BinarySearchFunc(there.offsets, o, compareOffsets)
		return !ok && !has(pending, o.Topic)
	}
	switch {
	case errors.Is(there.err, errNoAPI):
		return Failed, "the source has no share groups"
	case there.err != nil && lasting(there.err):
		return Failed, whyUnread(there.err)
	case there.err != nil:
		return Pending, whyUnread(there.err)
	case slices.ContainsFunc(here, missing):
		return Failed, "the source lacks some of their offsets, which were committed here after the return or have been deleted there; " +
			"set them there with `chronik group reset-offsets`"
	case slices.ContainsFunc(here, func(o committed) bool { return has(pending, o.Topic) }):
		return Pending, notReturned
	}
	return Returned, ""
}

func (a *accountant) forOwnSchemas(ctx context.Context) {
	m, own, err := a.ownSchemas(ctx)
	if err != nil {
		a.add(partSchemas, LeftOut, "a return sends no schemas; cannot tell which the source lacks: "+text(err))
		return
	}
	if m != nil && m.Present != nil {
		a.add(partSchemas, LeftOut, "the source has them", m.Present...)
	}
	if m != nil && len(m.Missing)+len(m.Conflicts)+len(m.TooLarge) > 0 {
		a.add(partSchemas, LeftOut, onlyThere, slices.Concat(append(slices.Collect(maps.Values(m.Conflicts)), m.Missing, m.TooLarge)...)...)
	}
	if own != nil {
		a.add(partSchemas, LeftOut, "a return sends no schemas; if returned records use these, import them into the source's registry with their IDs", own...)
	}
}

// ownSchemas names the schemas of this cluster that the source is not known to have. m compares the
// two registries; it is nil if the source's cannot be read.
func (c *copier) ownSchemas(ctx context.Context) (m *schemas.Merger, own []string, err error) {
	theirs := schemas.NewForeign(ScopeOf(c.link).schemaContext())
	if !ScopeOf(c.link).skips(partSchemas) {
		ctx, cancel := context.WithTimeout(ctx, callMax/3)
		defer cancel()
		if m, _, err = c.planSchemas(ctx, &ownership{moved: true}); err == nil && m != nil {
			theirs = c.registry.Foreign
		}
	}
	own, err = c.o.Schemas.Unknown(ctx, theirs)
	return m, own, err
}
