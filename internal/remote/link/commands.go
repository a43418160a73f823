package link

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/base/login"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/link/check"
	"chronik/internal/remote/link/cutover"
	"chronik/internal/remote/link/finding"
	"chronik/internal/remote/link/settings"
	"chronik/internal/remote/link/source"
	"chronik/internal/remote/link/target"
)

// Put creates a link if l.Offset is 0, and otherwise replaces it. sent has new credentials for the
// source, or nil. If try is set, the source must respond; a new link is also refused if it could
// not copy a selected topic, or if a node cannot connect. The returned plan is nil unless try is
// set.
func (s *Service) Put(ctx context.Context, l metadata.Link, sent login.Properties, try, validateOnly bool) (plan *settings.Plan, err error) {
	cmd := metadata.ChangeLink{Link: l.Name, Put: &l, Reason: "link " + l.Name + " set up"}
	if err := s.Change(ctx, cmd, true); err != nil { // before any connection is made
		return nil, err
	}
	if err := s.CheckTopic("", l.TopicConfig); err != nil {
		return nil, kafka.ErrInvalidConfig.With("%v", err)
	}
	if try {
		if plan, err = s.TryPlan(ctx, &l, sent); err != nil {
			return nil, err
		}
	}
	if sent != nil && !validateOnly {
		err = s.Logins.Save(&l, sent, func() error { return s.Change(ctx, cmd, false) })
	} else {
		err = s.Change(ctx, cmd, validateOnly)
	}
	if err == nil && plan != nil {
		// Check this last, since another link may have been created meanwhile.
		plan.Findings = append(settings.Contested(s.Store.Image(), &l, plan), plan.Findings...)
	}
	return plan, err
}

// Recopy deletes a linked topic, so that the link copies it again. The warnings list the records
// and group offsets that are lost with it, because the source does not have them.
func (s *Service) Recopy(ctx context.Context, link, name string, validateOnly bool) (warnings []string, err error) {
	topic, t, err := target.Linked(s.Store.Image(), link, name)
	if err != nil {
		return nil, err
	}
	if t.State == metadata.LinkFollowing && t.Notes[cutover.FenceNote] != "" { // the controller refuses other states
		return nil, finding.Refusal("the fence of topic %s is still at the source; first run `chronik link cutover %[1]s --cancel` again", name)
	}
	if t.State == metadata.LinkFollowing {
		if warnings, err = s.replaceable(ctx, target.Topic{Topic: topic, LinkedTopic: t}); err != nil {
			return nil, finding.Refusal("topic %s is not deleted, because link %s could not copy it anew: %s", name, link, finding.Text(err))
		}
	}
	if nodes, err := s.Survey(ctx, target.SurveyRequest{Groups: true, Topics: []string{name}}); err != nil {
		warnings = append(warnings, fmt.Sprintf("cannot tell which groups lose offsets that they have committed here: %v", err))
	} else {
		for _, g := range nodes.Own {
			offsets := lists.Map(g.Offsets, func(o source.Offset) string { return fmt.Sprintf("%s/%d at %d", o.Topic, o.Index, o.Offset) })
			warnings = append(warnings, fmt.Sprintf("group %q loses the offsets that it has committed here: %s; "+
				"stop its consumers, and set the offsets in the new copy with `chronik group reset-offsets`", g.ID, strings.Join(offsets, ", ")))
		}
	}
	return warnings, s.Change(ctx, metadata.ChangeLink{Link: link, Reason: "chronik link resume: recopy", Recopy: []kafka.TopicID{topic.ID}}, validateOnly)
}

// replaceable returns an error unless the source has a topic that the link can copy in place of t.
func (s *Service) replaceable(ctx context.Context, t target.Topic) (warnings []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, target.InspectMax)
	defer cancel()
	status, err := s.Status(ctx, t.Link)
	if err != nil {
		return nil, err
	}
	src, err := s.Connect(ctx, status.Link)
	if err != nil {
		return nil, err
	}
	defer src.Close()
	catalog, err := src.Catalog(ctx, []string{t.Name})
	if err != nil {
		return nil, err
	}
	there := catalog.Topics[t.Name]
	switch missing, err := target.Absent(t, there); {
	case err != nil:
		return nil, err
	case there == nil || there.Err != nil:
		return nil, fmt.Errorf("%s; keep this copy with `chronik link cutover %s --force`", missing, t.Name)
	}
	if err := checkOwnRecords(status, catalog, t); err != nil {
		return nil, err
	}
	configs, err := src.TopicConfigs(ctx, []string{t.Name})
	if err != nil {
		return nil, err
	}
	if _, err := settings.NewCopier(s.Cluster, status.Link, src).TopicConfig(t.Name, configs[t.Name], finding.Tally{}); err != nil {
		return nil, err
	}
	if src.Unreadable(ctx, catalog, []metadata.FollowTopic{{Name: t.Name, Starts: []kafka.Offset{0}}}) != nil {
		return nil, errors.New("the login lacks READ at the source")
	}
	return onlyHere(ctx, src, status, catalog, []target.Topic{t})
}

// checkOwnRecords returns an error if a topic that seems to be only a copy may have records of this
// cluster's clients. It asks the leaders, because the link may be paused, or may not have compared
// the logs yet. A partition that the catalog lacks counts as one with few elections.
func checkOwnRecords(status *target.Status, catalog *source.Catalog, t target.Topic) error {
	there := cmp.Or(catalog.Topics[t.Name], &source.Topic{})
	// The epochs of a recreated source topic say nothing about the old one's records.
	if !t.State.Fed() || target.Recreated(t.LinkedTopic, there) {
		return nil
	}
	for i, n := range target.PartitionsOf(t) {
		p, answered := status.Partitions[n]
		if !answered {
			return fmt.Errorf("the leader of %s does not respond", n)
		}
		var sourceEpoch kafka.LeaderEpoch
		if i < len(there.Partitions) {
			sourceEpoch = there.Partitions[i].LeaderEpoch
		}
		if p.Start < p.End && target.IsOwnEpoch(p.LastEpoch, sourceEpoch) {
			return fmt.Errorf("%s has records that were probably written in this cluster, after a cutover "+
				"that a restore or promotion has missed. Keep them with `chronik link cutover %s --force`, "+
				"or exclude the topic from the link and delete it", n, t.Name)
		}
	}
	return nil
}

// onlyHere lists the copied records that the source no longer has, as warnings before their topics
// are deleted.
func onlyHere(ctx context.Context, src *source.Client, status *target.Status, catalog *source.Catalog, topics []target.Topic) (warnings []string, err error) {
	var lost []string
	var names []source.Name
	for _, t := range topics {
		if missing, err := target.Absent(t, catalog.Topics[t.Name]); err != nil {
			return nil, err
		} else if missing != "" {
			lost = append(lost, "all of topic "+t.Name)
		} else {
			names = append(names, target.PartitionsOf(t)[:min(t.Partitions.Len(), len(catalog.Topics[t.Name].Partitions))]...)
		}
	}
	starts, err := src.Offsets(ctx, source.Earliest, names)
	for _, n := range names {
		if p, ok := status.Partitions[n]; ok {
			if from, to := target.StartOf(status.Image, status.Image.Topic(n.Topic), p), min(starts[n], p.End); from < to {
				lost = append(lost, fmt.Sprintf("%s offsets %d to %d", n, from, to-1))
			}
		}
	}
	if lost != nil {
		warnings = append(warnings, "the deletion loses records that the source no longer has: "+finding.SomeOf(lost))
	}
	return warnings, err
}

// Removal is the result of the deletion of a link.
type Removal struct {
	Topics []string // the topics that are deleted with the link
	// Warnings list the data that is lost with the topics, and the problems that will no longer be
	// reported once the link is gone.
	Warnings []string
	Account  []check.Item // the outcome for each topic, group and schema; nil if the source does not respond
}

// Delete removes a link. With withTopics it abandons the migration, and also deletes the topics
// that were not cut over. Otherwise it refuses while the link has failed to copy something.
func (s *Service) Delete(ctx context.Context, link string, withTopics, validateOnly bool) (r Removal, err error) {
	cmd := metadata.ChangeLink{Link: link, Reason: "link " + link + " deleted", Delete: &metadata.DeleteLink{Topics: withTopics}}
	if err := s.Change(ctx, cmd, true); err != nil {
		return r, err
	}
	if r.Account, r.Warnings, err = s.finalAccount(ctx, link); err != nil { // the source may be switched off
		r.Warnings = append(r.Warnings, "cannot tell which records only one of the clusters has: "+finding.Text(err))
	}
	if failed := check.Failures(r.Account); failed != "" && !withTopics {
		return r, finding.Refusal("link %s is not deleted, because it has not copied all that it selects:\n%s\n"+
			"To do without these, use `chronik link update %[1]s` with --exclude, --groups or --skip", link, failed)
	}
	for topic, t := range s.Store.Image().LinkedTopics(link) {
		if t.State != metadata.LinkOpen {
			r.Topics = append(r.Topics, topic.Name)
		}
		rules := lists.Map(cutover.FenceACLs(topic.Name, cutover.Fence(t.Notes[cutover.FenceNote])), func(rule acl.Rule) string { return fmt.Sprint(rule.Permission, " ", rule.Operation) })
		if rules != nil && t.State != metadata.LinkOpen {
			r.Warnings = append(r.Warnings, fmt.Sprintf("the source keeps the fence of topic %s, %s for %s; remove that there to let its producers write",
				topic.Name, strings.Join(rules, " and "), acl.AnyPrincipal))
		}
	}
	slices.Sort(r.Topics)
	slices.Sort(r.Warnings)
	return r, s.Change(ctx, cmd, validateOnly)
}

// finalAccount returns, for a link that is being deleted, the outcome for each topic, group and
// schema, and warnings about records that only one of the clusters has.
func (s *Service) finalAccount(ctx context.Context, link string) (account []check.Item, warnings []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, target.InspectMax)
	defer cancel()
	status, src, catalog, err := s.Visit(ctx, link)
	if status == nil {
		return nil, nil, err
	}
	topics := target.TopicsOf(status.Image, link)
	for _, t := range topics {
		if own := checkOwnRecords(status, cmp.Or(catalog, &source.Catalog{}), t); own != nil {
			warnings = append(warnings, own.Error())
		}
	}
	if err != nil {
		return nil, warnings, err
	}
	defer src.Close()
	open := target.InState(topics, metadata.LinkOpen)
	others := lists.Filter(topics, func(t target.Topic) bool { return t.State != metadata.LinkOpen })
	var left []string
	for name, t := range catalog.Topics {
		if !t.Internal && !strings.HasPrefix(name, "_") && status.Image.Topic(name) == nil {
			left = append(left, name)
		}
	}
	if left != nil {
		warnings = append(warnings, "only the source has these topics: "+finding.SomeOf(left))
	}
	grown, err := cutover.Growth(ctx, src, status.Image, open)
	lost, failed := onlyHere(ctx, src, status, catalog, others)
	return s.AccountOf(ctx, status, src, catalog, nil), slices.Concat(warnings, grown, lost), errors.Join(err, failed)
}
