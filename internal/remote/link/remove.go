package link

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// Recopy deletes a topic that follows a link, which then copies it anew. The warnings name the
// offsets that go with the topic and that the source does not have.
func (s *Service) Recopy(ctx context.Context, link, name string, validateOnly bool) (warnings []string, err error) {
	topic, t, err := Linked(s.o.Store.Image(), link, name)
	if err != nil {
		return nil, err
	}
	if t.State == metadata.LinkFollowing && t.Notes[fenceNote] != "" { // the controller refuses other states
		return nil, refusal("the fence of topic %s is still at the source; first run `chronik link cutover %[1]s --cancel` again", name)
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

// Delete removes a link, and with withTopics its topics that are not open. The warnings name the
// fences of unfinished cutovers, which no command removes afterwards.
func (s *Service) Delete(ctx context.Context, link string, withTopics, validateOnly bool) (warnings []string, err error) {
	for topic, t := range s.o.Store.Image().LinkedTopics(link) {
		var rules []string
		for _, r := range fenceRules(topic.Name, t.Notes) {
			rules = append(rules, fmt.Sprint(r.PermissionType, " ", r.Operation))
		}
		if rules != nil && t.State != metadata.LinkOpen {
			warnings = append(warnings, fmt.Sprintf("the source keeps the fence of topic %s, %s for %s; remove that there to let its producers write",
				topic.Name, strings.Join(rules, " and "), everyone))
		}
	}
	slices.Sort(warnings)
	return warnings, s.Change(ctx, metadata.ChangeLink{Link: link, Reason: "link " + link + " deleted", Delete: &metadata.DeleteLink{Topics: withTopics}}, validateOnly)
}
