package settings

import (
	"context"
	"slices"
	"strings"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/link/finding"
	"chronik/internal/remote/link/source"
	"chronik/internal/remote/link/target"
)

// The status lists unselected topics and groups under these names, as if they were kinds of data
// that a link copies (source.PartTopics and the like).
const (
	LeftTopics = "names of topics"
	LeftGroups = "names of groups"
)

// TopicsLeft lists the source's topics that the link does not select, and that no other link has
// copied.
func TopicsLeft(img *metadata.Image, l *metadata.Link, catalog *source.Catalog) (found finding.List) {
	left, scope := finding.Tally{}, source.ScopeOf(l)
	for name, t := range catalog.Topics {
		if rule, usual := WhyLeftOut(img, l, scope, t); rule != "" && !usual {
			left.Add(rule, name)
		}
	}
	found.AddAll(finding.Notice, "topics", "%s: %s", left)
	return found
}

// WhyLeftOut returns why a link skips a topic of the source; "" if it does not. usual is true if no
// client needs the topic, as with internal topics.
func WhyLeftOut(img *metadata.Image, l *metadata.Link, scope source.Scope, t *source.Topic) (rule string, usual bool) {
	switch other, patterns := target.LinkOf(img, t.Name), (&metadata.Link{Topics: l.Topics}); {
	case t.Internal, kafka.IsInternalTopic(t.Name):
		return "internal", true
	case other != nil && other.ClusterID == l.ClusterID:
		return "copied by link " + other.Name, true
	case l.Selects(t.Name):
		return "", false
	case t.Name == scope.RegistryTopic() && !scope.Skips(source.PartSchemas):
		return "read for its schemas", true
	case patterns.Selects(t.Name) && !l.Created.IsZero():
		return "excluded, by --exclude or by a deletion here; `chronik link update " + l.Name + " --unexclude` takes that back", false
	case strings.HasPrefix(t.Name, "_") && !patterns.Selects(t.Name) && patterns.Selects("x"+t.Name):
		return "names that begin with _ need a pattern of --topics that begins with _", false
	}
	return "not selected", false
}

// Contested warns about planned topics that another link to the same source may create first.
func Contested(img *metadata.Image, l *metadata.Link, plan *Plan) (found finding.List) {
	rivals := finding.Tally{}
	for other := range img.Links() {
		for _, f := range plan.Follow {
			if other.Name != l.Name && other.ClusterID == l.ClusterID && other.Selects(f.Name) {
				rivals.Add(other.Name, f.Name)
			}
		}
	}
	found.AddAll(finding.Warning, "topics", "link %s selects these, too, and only one link gets each: %s; leave them out of one with --exclude", rivals)
	return found
}

func (c *Copier) nameGroupsLeft(ctx context.Context, e *Ownership) (finding.List, error) {
	found := c.GroupsLeft(ctx, e.Topics.Linked)
	for i := 0; e.moved && i < len(found); i++ { // only a note after a cutover: the operator may be taking the source down
		found[i].Severity = finding.Notice
	}
	return found, nil
}

// GroupsLeft lists the groups that have offsets in the topics, but that the link's scope excludes.
// topics must be sorted.
func (c *Copier) GroupsLeft(ctx context.Context, topics []string) (found finding.List) {
	scope := source.ScopeOf(c.Link)
	if scope.Skips(source.PartGroups) {
		found.Add(finding.Notice, source.PartGroups, "no offsets are copied, because of --skip groups")
		return found
	}
	hidden := c.Source.HidesGroups(ctx)
	const hides = "the source shows only the groups on which the login has DESCRIBE, and the offsets of others are not copied"
	switch {
	case hidden && len(scope.Groups) == 0:
		found.Add(finding.Warning, source.PartGroups, hides+"; allow DESCRIBE on the source's cluster, or name the groups that you expect with --groups")
	case hidden && slices.ContainsFunc(scope.Groups, func(pattern string) bool { return strings.ContainsAny(pattern, "*?[") }):
		found.Add(finding.Notice, source.PartGroups, hides)
	}
	if len(scope.Groups) == 0 {
		return found
	}
	groups, err := c.Source.Groups(ctx, source.Scope{})
	if err != nil {
		found.Add(finding.Notice, source.PartGroups, "cannot tell which are not selected: %v", err)
		return found
	}
	for _, pattern := range scope.Groups {
		one := source.Scope{Groups: []string{pattern}}
		if !slices.ContainsFunc(groups, func(g *source.Group) bool { return one.SelectsGroup(g.ID) }) {
			found.Add(finding.Warning, source.PartGroups, "%s matches no group that the login may describe", pattern)
		}
	}
	groups = slices.DeleteFunc(groups, func(g *source.Group) bool { return scope.SelectsGroup(g.ID) })
	c.Source.ReadOffsets(ctx, groups, topics, false)
	left := finding.Tally{}
	for _, g := range groups {
		if g.Offsets != nil || g.Err != nil {
			left.Add("not selected by --groups, so that their offsets are not copied", g.ID)
		}
	}
	found.AddAll(finding.Notice, source.PartGroups, "%s: %s", left)
	return found
}
