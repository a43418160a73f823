package link

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// Recopy deletes a linked topic, so that the link copies it again. The warnings list the records
// and group offsets that are lost with it, because the source does not have them.
func (s *Service) Recopy(ctx context.Context, link, name string, validateOnly bool) (warnings []string, err error) {
	topic, t, err := Linked(s.o.Store.Image(), link, name)
	if err != nil {
		return nil, err
	}
	if t.State == metadata.LinkFollowing && t.Notes[fenceNote] != "" { // the controller refuses other states
		return nil, refusal("the fence of topic %s is still at the source; first run `chronik link cutover %[1]s --cancel` again", name)
	}
	if t.State == metadata.LinkFollowing {
		if warnings, err = s.replaceable(ctx, linkedTopic{topic, t}); err != nil {
			return nil, refusal("topic %s is not deleted, because link %s could not copy it anew: %s", name, link, text(err))
		}
	}
	if nodes, err := s.survey(ctx, surveyRequest{Groups: true, Topics: []string{name}}); err != nil {
		warnings = append(warnings, fmt.Sprintf("cannot tell which groups lose offsets that they have committed here: %v", err))
	} else {
		for _, g := range nodes.Own {
			var offsets []string
			for _, o := range g.Offsets {
				offsets = append(offsets, fmt.Sprintf("%s/%d at %d", o.Topic, o.Index, o.Offset))
			}
			warnings = append(warnings, fmt.Sprintf("group %q loses the offsets that it has committed here: %s; "+
				"stop its consumers, and set the offsets in the new copy with `chronik group reset-offsets`", g.ID, strings.Join(offsets, ", ")))
		}
	}
	return warnings, s.Change(ctx, metadata.ChangeLink{Link: link, Reason: "chronik link resume: recopy", Recopy: []kafka.TopicID{topic.ID}}, validateOnly)
}

// replaceable returns an error unless the source has a topic that the link can copy in place of t.
func (s *Service) replaceable(ctx context.Context, t linkedTopic) (warnings []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, inspectMax)
	defer cancel()
	status, err := s.Status(ctx, t.Link)
	if err != nil {
		return nil, err
	}
	source, err := s.Connect(ctx, status.Link)
	if err != nil {
		return nil, err
	}
	defer source.Close()
	catalog, err := source.Catalog(ctx, []string{t.Name})
	if err != nil {
		return nil, err
	}
	there := catalog.Topics[t.Name]
	switch missing, err := absent(t, there); {
	case err != nil:
		return nil, err
	case there == nil || there.Err != nil:
		return nil, fmt.Errorf("%s; keep this copy with `chronik link cutover %s --force`", missing, t.Name)
	}
	configs, err := source.TopicConfigs(ctx, []string{t.Name})
	if err != nil {
		return nil, err
	}
	if _, err := s.topicConfig(status.Link, t.Name, configs[t.Name], tally{}); err != nil {
		return nil, err
	}
	if source.unreadable(ctx, catalog, []metadata.FollowTopic{{Name: t.Name, Starts: []kafka.Offset{0}}}) != nil {
		return nil, errors.New("the login lacks READ at the source")
	}
	return source.onlyHere(ctx, status, catalog, []linkedTopic{t})
}

// onlyHere lists the copied records that the source no longer has, as warnings before their topics
// are deleted.
func (s *Source) onlyHere(ctx context.Context, status *Status, catalog *Catalog, topics []linkedTopic) (warnings []string, err error) {
	var lost []string
	var names []Name
	for _, t := range topics {
		if missing, err := absent(t, catalog.Topics[t.Name]); err != nil {
			return nil, err
		} else if missing != "" {
			lost = append(lost, "all of topic "+t.Name)
		} else {
			names = append(names, partitionsOf(t)[:min(t.Partitions.Len(), len(catalog.Topics[t.Name].Partitions))]...)
		}
	}
	starts, err := s.Offsets(ctx, Earliest, names)
	for _, n := range names {
		if p, ok := status.Partitions[n]; ok {
			if from, to := startOf(status.Image, status.Image.Topic(n.Topic), p), min(starts[n], p.End); from < to {
				lost = append(lost, fmt.Sprintf("%s offsets %d to %d", n, from, to-1))
			}
		}
	}
	if lost != nil {
		warnings = append(warnings, "the deletion loses records that the source no longer has: "+someOf(lost))
	}
	return warnings, err
}

// Removal is the result of the deletion of a link.
type Removal struct {
	Topics []string // that are deleted
	// Warnings list the data that is lost with the topics, and the problems that will no longer be
	// reported once the link is gone.
	Warnings []string
	Account  []Item // nil if the source does not respond
}

// Delete removes a link. With withTopics it abandons the migration, and also deletes the topics
// that were not cut over. Otherwise it refuses while the link has failed to copy something.
func (s *Service) Delete(ctx context.Context, link string, withTopics, validateOnly bool) (r Removal, err error) {
	cmd := metadata.ChangeLink{Link: link, Reason: "link " + link + " deleted", Delete: &metadata.DeleteLink{Topics: withTopics}}
	if err := s.Change(ctx, cmd, true); err != nil {
		return r, err
	}
	if r.Account, r.Warnings, err = s.finalAccount(ctx, link); err != nil { // the source may be switched off
		r.Warnings = append(r.Warnings, "cannot tell which records only one of the clusters has: "+text(err))
	}
	if failed := failures(r.Account); failed != "" && !withTopics {
		return r, refusal("link %s is not deleted, because it has not copied all that it selects:\n%s\n"+
			"To do without these, use `chronik link update %[1]s` with --exclude, --groups or --skip", link, failed)
	}
	for topic, t := range s.o.Store.Image().LinkedTopics(link) {
		if t.State != metadata.LinkOpen {
			r.Topics = append(r.Topics, topic.Name)
		}
		var rules []string
		for _, rule := range fenceRules(topic.Name, Fence(t.Notes[fenceNote])) {
			rules = append(rules, fmt.Sprint(rule.Permission, " ", rule.Operation))
		}
		if rules != nil && t.State != metadata.LinkOpen {
			r.Warnings = append(r.Warnings, fmt.Sprintf("the source keeps the fence of topic %s, %s for %s; remove that there to let its producers write",
				topic.Name, strings.Join(rules, " and "), acl.AnyPrincipal))
		}
	}
	slices.Sort(r.Topics)
	slices.Sort(r.Warnings)
	return r, s.Change(ctx, cmd, validateOnly)
}

// finalAccount lists the records that only one of the clusters has when a link is deleted.
func (s *Service) finalAccount(ctx context.Context, link string) (account []Item, warnings []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, inspectMax)
	defer cancel()
	status, source, catalog, err := s.visit(ctx, link)
	if err != nil {
		return nil, nil, err
	}
	defer source.Close()
	var open, others []linkedTopic
	for topic, t := range status.Image.LinkedTopics(link) {
		if t.State == metadata.LinkOpen {
			open = append(open, linkedTopic{topic, t})
		} else {
			others = append(others, linkedTopic{topic, t})
		}
	}
	var left []string
	for name, t := range catalog.Topics {
		if !t.Internal && !strings.HasPrefix(name, "_") && status.Image.Topic(name) == nil {
			left = append(left, name)
		}
	}
	if left != nil {
		warnings = append(warnings, "only the source has these topics: "+someOf(left))
	}
	grown, err := source.growth(ctx, status.Image, open)
	lost, failed := source.onlyHere(ctx, status, catalog, others)
	return s.account(ctx, status, source, catalog, nil), slices.Concat(warnings, grown, lost), errors.Join(err, failed)
}
