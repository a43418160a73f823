package groupapi

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"chronik/internal/base/acl"
	"chronik/internal/base/config"
	"chronik/internal/base/human"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/group"
	"chronik/internal/node/http/web"
	"chronik/internal/node/observe/health"
	"chronik/internal/node/observe/lag"
	"chronik/internal/node/observe/metrics"
)

const (
	// behindStep limits each step of CheckBehind, because a node has 2 s for its whole report.
	behindStep = 300 * time.Millisecond
	// behindNamed limits the groups of a node that get a problem of their own, with its cause.
	behindNamed = 10
)

// breach is a group that is further behind than its config.MaxBehindKey allows.
type breach struct {
	group string
	limit time.Duration
	late  []lag.Progress // the oldest first
}

// CheckBehind adds the problems of this node's groups that are too far behind.
func (a *API) CheckBehind(r *web.Request, b *health.Builder) {
	groups, topics := r.Describable(acl.Group), r.VisibleTopics()
	var all []breach
	for _, found := range a.breaches(r.Context()) {
		if !r.DescribesCluster {
			found.late = lists.Filter(found.late, func(p lag.Progress) bool {
				return groups(found.group) && topics(p.Topic)
			})
		}
		if len(found.late) > 0 {
			all = append(all, found)
		}
	}
	named, others := all[:min(len(all), behindNamed)], all[min(len(all), behindNamed):]
	var evidence lag.Case
	if len(named) > 0 && r.DescribesCluster { // other clients are shown no causes
		evidence.Refusals, evidence.RefusalsMissing = visibleRefusals(r)
	}
	ctx, cancel := context.WithTimeout(r.Context(), 2*behindStep)
	defer cancel()
	for _, found := range named {
		why := fmt.Sprintf("its oldest unprocessed record is %v old, and %s allows %v",
			found.late[0].Age.Round(time.Second), config.MaxBehindKey, found.limit)
		if r.DescribesCluster && groups(found.group) {
			why = health.Join(why, a.firstCause(ctx, r, found.group, evidence))
		}
		kind := b.OfGroup(health.GroupBehind, found.group)
		for _, p := range found.late {
			b.Add(health.Finding{Kind: kind, Topic: p.Topic, Partition: p.Partition, Why: why})
		}
	}
	if len(others) > 0 {
		names := lists.Map(others, func(found breach) string { return fmt.Sprintf("%q", web.Clip(found.group)) })
		b.Add(health.Finding{Kind: &health.MoreBehind, Topic: others[0].late[0].Topic, Why: human.List(names, 50)})
	}
}

// limits returns the groups of this node that have a limit.
func (a *API) limits() (names []string, limits map[string]time.Duration) {
	img := a.Metadata.Image()
	limits = map[string]time.Duration{}
	for r := range img.ConfiguredResources() {
		own := img.Config(r)
		if r.Type != metadata.GroupResource || own[config.MaxBehindKey] == "" {
			continue
		}
		limit := a.Kafka.Config.Load().ResolveGroup(own).MaxBehind
		if limit > 0 && a.Groups.LeaderOf(r.Name) == a.NodeID {
			names = append(names, r.Name)
			limits[r.Name] = limit
		}
	}
	return names, limits
}

// breaches returns the groups of this node that exceed their limits, the furthest behind first.
func (a *API) breaches(ctx context.Context) (all []breach) {
	names, limits := a.limits()
	if names == nil {
		return nil
	}
	// Each step has its own time, so that a silent leader does not hide the other partitions.
	step := func(run func(context.Context)) {
		ctx, cancel := context.WithTimeout(ctx, behindStep)
		defer cancel()
		run(ctx)
	}
	var views []group.View
	var logs *lag.Logs
	now := time.Now()
	step(func(ctx context.Context) {
		views = a.Groups.ViewsOf(ctx, names)
		a.prepareForAlarms(views)
		logs = lag.Find(ctx, a.Metadata.Image(), a.lagFinder(), now, views...)
	})
	step(func(ctx context.Context) { logs.Survey(ctx, &a.checked, views) })
	step(func(ctx context.Context) { logs.Refine(ctx, now, views) })
	for i := range views {
		found := breach{group: views[i].Group, limit: limits[views[i].Group]}
		found.late, _ = logs.Late(&views[i], now, found.limit)
		if found.late != nil {
			slices.SortStableFunc(found.late, func(a, b lag.Progress) int { return cmp.Compare(b.Age, a.Age) })
			all = append(all, found)
		}
	}
	slices.SortFunc(all, func(a, b breach) int {
		return cmp.Or(cmp.Compare(b.late[0].Age, a.late[0].Age), strings.Compare(a.group, b.group))
	})
	return all
}

// withLimited appends the groups with a limit that views lack, so that a node with too many groups
// for one scrape still reports each breach.
func (a *API) withLimited(ctx context.Context, views []group.View, limits map[string]time.Duration) []group.View {
	missing := maps.Clone(limits)
	for i := range views {
		delete(missing, views[i].Group)
	}
	return append(views, a.Groups.ViewsOf(ctx, slices.Sorted(maps.Keys(missing)))...)
}

// breachSamples collects how the groups with a limit keep it.
func breachSamples(out metrics.Samples, logs *lag.Logs, views []group.View, limits map[string]time.Duration) {
	now := time.Now()
	for i := range views {
		v := &views[i]
		if limits[v.Group] == 0 {
			continue
		}
		if late, complete := logs.Late(v, now, limits[v.Group]); complete || late != nil {
			out.Gauge("chronik_group_late_partitions",
				"Partitions in which a group or a queue is further behind than its chronik.max.behind.ms allows. "+
					"Absent without that setting, and instead of 0 while an age is unknown.",
				int64(len(late)), "group", v.Group)
		}
	}
}

// firstCause returns the line with which `chronik explain` begins for a group; "" if there is none,
// or no time to find it.
func (a *API) firstCause(ctx context.Context, r *web.Request, name string, evidence lag.Case) string {
	v, err := a.ownGroup(ctx, name)
	if err != nil {
		return ""
	}
	g := a.groupView(ctx, r, &v, true)
	evidence.View = &v
	evidence.Shown = &g
	a.explain(ctx, evidence)
	switch logins, others := g.SplitCauses(); {
	case len(logins) > 0:
		return logins[0]
	case ctx.Err() != nil: // what was not read in time would seem to be missing
		return ""
	case len(g.WaitsFor) > 0:
		return "it waits for " + g.WaitsFor[0]
	case len(others) > 0:
		return others[0]
	}
	return ""
}
