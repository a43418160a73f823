package httpapi

import (
	"context"
	"net/http"
	"slices"

	"chronik/internal/base/acl"
	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/coord/group"
	"chronik/internal/node/http/api"
	"chronik/internal/node/observe/lag"
)

// watchedLags is the number of a coordinator's largest lags that a list makes it sample, so that
// these groups have a history when somebody opens them.
const watchedLags = 10

func getConsumerGroups(c *Components, r *http.Request) (*api.GroupPage, error) {
	values := r.URL.Query()
	given, err := parseListQuery(values, "lag", api.GroupStates)
	if err != nil {
		return nil, err
	}
	q := &lag.Query{
		Name: given.name, States: given.states, Topics: values["topic"],
		ByLag: given.ranked, After: given.after, Limit: given.limit,
	}
	pages, missing := fromCoordinators(c, r, groupNames(), func(ctx context.Context) api.GroupPage {
		return c.groupsHere(ctx, r, q)
	})
	all, more := &api.GroupPage{Topics: lag.MergeTopics(pages), Missing: orEmpty(missing)}, false
	for _, p := range pages {
		all.Groups, all.Missing = append(all.Groups, p.Groups...), append(all.Missing, p.Missing...)
		all.Total, more = all.Total+p.Total, more || p.Next != ""
	}
	all.Groups, all.Next = firstRows(all.Groups, more, q.Limit, func(g api.GroupSummary) api.PageKey {
		return q.Key(g.ExactName(), g.Lag)
	})
	return all, nil
}

// groupsHere returns the page of this node's groups.
func (c *Components) groupsHere(ctx context.Context, r *http.Request, q *lag.Query) api.GroupPage {
	shards, cancel := context.WithTimeout(ctx, shardsWait)
	defer cancel()
	views, responded := c.Groups.ShardViews(shards)
	offsets := func() (n int) {
		for i := range views {
			n += len(views[i].Offsets)
		}
		return n
	}
	all := offsets()
	views = c.visibleViews(r, views)
	whole := offsets() == all && len(q.Topics) == 0 // otherwise the lags lack topics
	page := lag.List(ctx, c.Metadata.Image(), c.lagFinder(), views, q, c.Now())
	page.Missing = c.loading(groupNames(), len(responded))
	for i := range page.Groups {
		page.Groups[i].Coordinator = c.NodeID
		if whole && q.ByLag && i < watchedLags && page.Groups[i].Lag > 0 {
			c.lags.Watch(page.Groups[i])
		}
	}
	return page
}

// ownGroup returns a group that this node coordinates.
func (c *Components) ownGroup(ctx context.Context, name string) (group.View, error) {
	switch v, ok, err := c.Groups.View(ctx, name); {
	case err != nil:
		return v, groupNames().unavailable(name)
	case !ok:
		return v, groupNames().notFound(name)
	default:
		return v, nil
	}
}

func getConsumerGroup(c *Components, r *http.Request) (api.GroupView, error) {
	name := r.PathValue("group")
	return atCoordinator(c, r, groupNames(), name, func(ctx context.Context) (api.GroupView, error) {
		return c.visibleGroup(ctx, r, name)
	})
}

// visibleGroup returns what a client may see of a group that this node coordinates.
func (c *Components) visibleGroup(ctx context.Context, r *http.Request, name string) (api.GroupView, error) {
	v, err := c.ownGroup(ctx, name)
	if err != nil {
		return api.GroupView{}, err
	}
	v.KeepTopics(c.describable(r, acl.Topic))
	logs := c.logsOf(ctx, v)
	logs.Time(ctx, v)
	return c.groupView(ctx, &v, logs, c.visibility(r)), nil
}

func getLagHistory(c *Components, r *http.Request) (api.LagHistory, error) {
	name := r.PathValue("group")
	return atCoordinator(c, r, groupNames(), name, func(ctx context.Context) (api.LagHistory, error) {
		v, err := c.ownGroup(ctx, name)
		if err != nil {
			return api.LagHistory{}, err
		}
		topics := c.describable(r, acl.Topic)
		if slices.ContainsFunc(v.Offsets, func(o group.OffsetView) bool { return !topics(o.Topic) }) {
			return api.LagHistory{}, refuse(http.StatusForbidden, kafka.ErrTopicAuthorizationFailed.With(
				"the history of group %s includes a topic on which %s lacks the right DESCRIBE", name, clientFor(r).Principal))
		}
		history, ok := c.lags.Of(name)
		if !ok {
			c.lags.Watch(c.summaries(ctx, v)...)
			history, _ = c.lags.Of(name)
		}
		history.Node = c.NodeID
		return history, nil
	})
}

func (c *Components) summaries(ctx context.Context, views ...group.View) (all []api.GroupSummary) {
	logs := c.logsOf(ctx, views...)
	logs.Time(ctx, views...)
	for i := range views {
		all = append(all, logs.Summary(&views[i], c.Now()))
	}
	return all
}

func (s *Server) newLagHistory(c *Components) *lag.History {
	measure := func(ctx context.Context, groups map[string]bool) []api.GroupSummary {
		ctx, cancel := context.WithTimeout(ctx, groupsWait)
		defer cancel()
		others := func(v group.View) bool { return !groups[v.Group] }
		return c.summaries(ctx, slices.DeleteFunc(c.Groups.Views(ctx), others)...)
	}
	return lag.NewHistory(lag.HistoryOptions{Clock: clock.System{}, Go: s.running.Go, Measure: measure})
}
