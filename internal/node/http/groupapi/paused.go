package groupapi

import (
	"context"
	"fmt"
	"strings"

	"chronik/internal/base/kafka"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/node/observe/health"
)

// pauseWaits returns the sentence that completes "waits for" if a group is paused.
func pauseWaits(g *api.GroupRow) []string {
	if g.Pause == nil || g.Pause.Runs != "" {
		return nil
	}
	return []string{fmt.Sprintf("the end of its pause: it was paused %v; `%s` ends the pause", g.Pause,
		api.GroupCommand("resume", g.Group, nil))}
}

// ignoredPause returns the cause for a group that runs although it is paused.
func ignoredPause(g *api.GroupRow) []string {
	if g.Pause == nil || g.Pause.Runs == "" {
		return nil
	}
	return []string{fmt.Sprintf("the group was paused %v; stop its consumers, or end the pause with `%s`", g.Pause,
		api.GroupCommand("resume", g.Group, nil))}
}

// ClusterProblems reports the problems of groups that the metadata show.
func (a *API) ClusterProblems(r *web.Request) []api.HealthProblem {
	return append(a.DeadLetterProblems(r), a.pauseProblems(r.Context())...)
}

// pausedGroupsMax limits the groups that pauseProblems names.
const pausedGroupsMax = 5

// pauseProblems reports the paused groups, so that a pause is not forgotten.
func (a *API) pauseProblems(ctx context.Context) []api.HealthProblem {
	f := health.Finding{Kind: &health.GroupPaused}
	var groups []string
	var pauses []*api.Pause
	for group, p := range a.Metadata.Image().Pauses() {
		groups = append(groups, group)
		pauses = append(pauses, kafkaapi.PauseView(p))
		if f.Since.IsZero() || p.Since.Before(f.Since) {
			f.Since = p.Since
		}
	}
	if groups == nil {
		return nil
	}
	var causes []string
	for i, why := range a.Groups.Running(ctx, groups[:min(len(groups), pausedGroupsMax)]) {
		pauses[i].Runs = why
		causes = append(causes, fmt.Sprintf("group %q was paused %v", web.Clip(groups[i]), pauses[i]))
	}
	if more := len(groups) - len(causes); more > 0 {
		causes = append(causes, fmt.Sprintf("and %d more", more))
	}
	f.Why = strings.Join(causes, "; ")
	b := health.NewBuilder(kafka.NoLeader, nil)
	b.Add(f)
	return b.Problems()
}
