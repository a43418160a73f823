package link

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// This file names the topics and groups that a link leaves at the source. A check, the status, a
// cutover and the deletion of the link all use the same words.

// Keys of running.found besides the parts that are copied.
const (
	leftTopics = "names of topics"
	leftGroups = "names of groups"
)

// topicsLeft lists the source's topics that the link does not select, and that no other link has
// copied.
func topicsLeft(img *metadata.Image, l *metadata.Link, catalog *Catalog) (found findings) {
	left, scope := tally{}, ScopeOf(l)
	for name, t := range catalog.Topics {
		if rule, usual := ruleFor(img, l, scope, t); rule != "" && !usual {
			left.add(rule, name)
		}
	}
	found.addAll(Notice, "topics", "%s: %s", left)
	return found
}

// ruleFor returns why a link skips a topic of the source; "" if it does not. usual is true if
// clients cannot miss the topic, as with internal topics.
func ruleFor(img *metadata.Image, l *metadata.Link, scope Scope, t *SourceTopic) (rule string, usual bool) {
	switch other, patterns := linkOf(img, t.Name), (&metadata.Link{Topics: l.Topics}); {
	case t.Internal, kafka.IsInternalTopic(t.Name):
		return "internal", true
	case other != nil && other.ClusterID == l.ClusterID:
		return "copied by link " + other.Name, true
	case l.Selects(t.Name):
		return "", false
	case t.Name == scope.schemasTopic() && !scope.skips(partSchemas):
		return "read for its schemas", true
	case patterns.Selects(t.Name) && !l.Created.IsZero():
		return "excluded, by --exclude or by a deletion here; `chronik link update " + l.Name + " --unexclude` takes that back", false
	case strings.HasPrefix(t.Name, "_") && !patterns.Selects(t.Name) && patterns.Selects("x"+t.Name):
		return "names that begin with _ are copied only if a pattern of --topics does", false
	}
	return "not selected", false
}

// linkOf returns the link that has created a topic; nil if there is none.
func linkOf(img *metadata.Image, name string) *metadata.Link {
	if topic := img.Topic(name); topic != nil {
		if t := img.LinkedTopic(topic.ID); t != nil {
			return img.Link(t.Link)
		}
	}
	return nil
}

// contested warns about planned topics that another link to the same source may create first.
func contested(img *metadata.Image, l *metadata.Link, plan *Plan) (found findings) {
	rivals := tally{}
	for other := range img.Links() {
		for _, f := range plan.Follow {
			if other.Name != l.Name && other.ClusterID == l.ClusterID && other.Selects(f.Name) {
				rivals.add(other.Name, f.Name)
			}
		}
	}
	found.addAll(Warning, "topics", "link %s selects these, too, and only one link gets each: %s; leave them out of one with --exclude", rivals)
	return found
}

func (c *copier) nameGroupsLeft(ctx context.Context, e *ownership) (findings, error) {
	found := c.source.groupsLeft(ctx, ScopeOf(c.link), e.topics.linked)
	for i := 0; e.moved && i < len(found); i++ { // the operator may be taking the source down
		found[i].Severity = Notice
	}
	return found, nil
}

// warnOfGroupsLeft warns about groups whose offsets are not copied. It is the last chance: no
// offsets are copied after a cutover.
func (c *steps) warnOfGroupsLeft(ctx context.Context, topics []linkedTopic) {
	for _, f := range c.source.groupsLeft(ctx, ScopeOf(c.link), namesOf(topics)) {
		c.warn("%s: %s", f.About, f.Text)
	}
}

// groupsLeft lists the groups that have offsets in the topics, but that the link's scope excludes.
// topics must be sorted.
func (s *Source) groupsLeft(ctx context.Context, scope Scope, topics []string) (found findings) {
	if scope.skips(partGroups) {
		found.add(Notice, partGroups, "no offsets are copied, because of --skip groups")
		return found
	}
	hidden := s.hidesGroups(ctx)
	const hides = "the source shows only the groups on which the login has DESCRIBE, and the offsets of others are not copied"
	switch {
	case hidden && len(scope.Groups) == 0:
		found.add(Warning, partGroups, hides+"; allow DESCRIBE on the source's cluster, or name the groups that you expect with --groups")
	case hidden && slices.ContainsFunc(scope.Groups, func(pattern string) bool { return strings.ContainsAny(pattern, "*?[") }):
		found.add(Notice, partGroups, hides)
	}
	if len(scope.Groups) == 0 {
		return found
	}
	groups, err := s.groups(ctx, Scope{})
	if err != nil {
		found.add(Notice, partGroups, "cannot tell which are not selected: %v", err)
		return found
	}
	for _, pattern := range scope.Groups {
		one := Scope{Groups: []string{pattern}}
		if !slices.ContainsFunc(groups, func(g *sourceGroup) bool { return one.selectsGroup(g.id) }) {
			found.add(Warning, partGroups, "%s matches no group that the login may describe", pattern)
		}
	}
	groups = slices.DeleteFunc(groups, func(g *sourceGroup) bool { return scope.selectsGroup(g.id) })
	s.readOffsets(ctx, groups, topics, false)
	left := tally{}
	for _, g := range groups {
		if g.offsets != nil || g.err != nil {
			left.add("not selected by --groups, so that their offsets are not copied", g.id)
		}
	}
	found.addAll(Notice, partGroups, "%s: %s", left)
	return found
}

// hidesGroups reports whether the login lacks DESCRIBE on the cluster, without which the list of
// groups is silently incomplete. It tries DescribeAcls, which needs the same permission and returns
// an error in every release.
func (s *Source) hidesGroups(ctx context.Context) bool {
	_, err := s.rulesOn(ctx, acl.Cluster)
	return errors.Is(err, kerr.ClusterAuthorizationFailed)
}
