package groupapi

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"chronik/internal/base/acl"
	"chronik/internal/base/budget"
	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/bounds"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/group"
	"chronik/internal/coord/share"
	"chronik/internal/coord/txn"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
	"chronik/internal/node/observe/lag"
	"chronik/internal/node/records"
)

// API serves the routes.
type API struct {
	*web.Node
	Groups       Groups
	Transactions *txn.Service
	Bounds       *bounds.Finder
	ShareLeaders *lag.Leaders
	Shares       *share.Service
	Retention    *share.Retention
	Skipper      *share.Skipper
	ReaderOf     func(web.Client, *metadata.Topic) *records.Reader // decodes dead letters
	// RefusesCommits reports whether this node's disk is too full for commits. It may be nil.
	RefusesCommits func() bool

	// LocalBytes returns the size of this node's replica; 0 if it has none.
	LocalBytes func(kafka.TopicPartition) int64

	lags  *lag.History
	tails lag.Tails
	// Scrapes and health look at different groups, so each has its own arrivals.
	scraped, checked lag.Arrivals
}

// These changes wait for members, which may hang. One poison record can stop many groups at once,
// and the skips in them must keep out neither a pause nor any other change.
var (
	movePool  = web.Pool{Name: "moves of offsets", Size: 8}
	pausePool = web.Pool{Name: "pauses", Size: 8}
)

// Feature returns the routes and the metrics.
func (a *API) Feature() web.Feature {
	a.lags = lag.NewHistory(lag.HistoryOptions{Clock: clock.System{}, Go: a.Go, Measure: a.measure})
	serving := func(pattern string, get web.Handler) web.Route {
		return web.Filtered(pattern, func(r *web.Request) (any, error) {
			if !a.Serves() {
				return nil, web.Errorf(http.StatusServiceUnavailable, "%v", a.Starting())
			}
			return get(r)
		}).Early()
	}
	return web.Feature{Metrics: a.collect, Routes: append(append(a.deadLetterRoutes(), a.configRoutes()...),
		web.Read("GET /v1/groups", a.getGroups).Early().Counting(a.countGroups),
		web.Read("GET /v1/groups/{group...}", a.getGroup).Early().Needing(web.OnGroup(acl.Describe).Later()).
			Counting(a.countOffsets),
		serving("GET /v1/consumer-groups", a.getConsumerGroups),
		serving("GET /v1/consumer-groups/{group...}", a.getConsumerGroup).Needing(web.OnGroup(acl.Describe).Later()).
			Counting(a.countOffsets),
		web.Change("DELETE /v1/consumer-groups/{group...}", a.deleteGroup).Needing(web.OnGroup(acl.Delete)),
		web.Change("PATCH /v1/consumer-groups/{group...}", a.skipInGroup).In(movePool).
			Needing(web.OnGroup(acl.Read), web.OnAny(acl.Read, acl.Topic)),
		serving("GET /v1/group-pauses/{group...}", a.getPause).Needing(web.OnGroup(acl.Describe).Later()),
		web.Change("PUT /v1/group-pauses/{group...}", a.pauseGroup).In(pausePool).
			Needing(web.OnGroup(acl.AlterConfigs)),
		web.Change("DELETE /v1/group-pauses/{group...}", a.resumeGroup).Needing(web.OnGroup(acl.AlterConfigs)),
		serving("GET /v1/lag/{group...}", a.getLagHistory).Needing(web.OnGroup(acl.Describe).Later()),
		web.Change("PATCH /v1/offsets/{group...}", a.resetOffsets).In(movePool).
			Needing(web.OnGroup(acl.Read), web.OnAny(acl.Read, acl.Topic)),
		web.Change("PATCH /v1/queues/{group...}", a.skipRecord).Needing(web.OnGroup(acl.Read), web.OnAny(acl.Read, acl.Topic)),
		serving("GET /v1/readers/{topic}/{partition}/{offset}", a.getReaders).Needing(web.OnTopic(acl.Describe).Later()),
		serving("GET /v1/transactions", a.getTransactions),
		serving("GET /v1/transactions/{id...}", a.getTransaction).Needing(web.On(acl.Describe, pathTransaction).Later()),
	)}
}

// Groups is a *[group.Service].
type Groups interface {
	LeaderOf(group string) kafka.BrokerID
	View(ctx context.Context, group string) (v group.View, ok bool, err error)
	VisitViews(ctx context.Context, wait time.Duration, visit func([]group.View)) (complete int)
	Coordinator(ctx context.Context, group string) (kafka.BrokerID, error)
	ViewsOf(ctx context.Context, groups []string) []group.View
	Census(ctx context.Context, offsetsMax int64) group.Census
	Operate(ctx context.Context, op *group.Operation) (*group.Status, error)
	PrepareResume(ctx context.Context, id string, logs *bounds.Finder, dryRun bool) (group.Resumption, error)
	Running(ctx context.Context, groups []string) []string
	Rebalances() group.Rebalances
	Budget() *budget.Budget
	SizeOf(group string) int64
	Displaced() *group.Displaced
}

func (a *API) countGroups(*http.Request) int { return int(a.Groups.Budget().Items()) }

// offsetBytes is about what a committed offset adds to the size of a group.
const offsetBytes = 100

func (a *API) countOffsets(r *http.Request) int {
	return int(a.Groups.SizeOf(strings.TrimSuffix(r.PathValue("group"), "/")) / offsetBytes)
}

// VisitViews calls visit for batches of the groups that this node coordinates, and returns a
// warning if some are missing. In all views, the first unfinished offsets of a share group count as
// committed offsets.
func (a *API) VisitViews(ctx context.Context, visit func([]group.View)) (missing []string) {
	complete := a.Groups.VisitViews(ctx, shardsWait, func(views []group.View) {
		for i := range views {
			lag.AddStarts(&views[i])
		}
		visit(views)
	})
	missing = a.loading(groupNames(), complete)
	if missing != nil && ctx.Err() != nil {
		return []string{fmt.Sprintf("some groups are missing: node %d has not listed them in time; use `chronik group list`", a.NodeID)}
	}
	return missing
}

// groupsWait bounds how long a request waits for the coordinators of groups.
const groupsWait = 3 * time.Second

// getGroups and getGroup are older than /v1/consumer-groups, and know only this node's groups.
func (a *API) getGroups(r *web.Request) (any, error) {
	if !a.Serves() {
		return nil, web.Errorf(http.StatusServiceUnavailable, "%v", web.ErrStarting)
	}
	list := api.GroupList{Node: a.NodeID, Groups: []api.GroupRow{}}
	finder := lag.ForBatches(a.lagFinder())
	list.Missing = a.VisitViews(r.Context(), func(views []group.View) {
		// The list has no pages, so the time limit applies to each batch.
		ctx, cancel := context.WithTimeout(r.Context(), groupsWait)
		defer cancel()
		views = a.visibleViews(r, views)
		now := time.Now()
		logs := lag.Find(ctx, a.Metadata.Image(), finder, now, views...)
		logs.Count(ctx, views...)
		for i := range views {
			list.Groups = append(list.Groups, logs.Summary(&views[i], now).GroupRow)
		}
	})
	return list, nil
}

func (a *API) getGroup(r *web.Request) (any, error) {
	if !a.Serves() {
		return nil, web.Errorf(http.StatusServiceUnavailable, "%v", web.ErrStarting)
	}
	id := strings.TrimSuffix(r.PathValue("group"), "/")
	if err := r.MayRead(acl.Describe, acl.Group, id); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(r.Context(), groupsWait)
	defer cancel()
	var v group.View
	err := groupNames().unavailable(id)
	switch coordinator := a.Groups.LeaderOf(id); {
	case coordinator == a.NodeID:
		v, err = a.ownGroup(ctx, id)
	case coordinator != kafka.NoLeader:
		return nil, web.Errorf(http.StatusMisdirectedRequest, "the coordinator of group %s is node %d: send the request there", id, coordinator)
	case a.Metadata.Image().Topic(kafka.OffsetsTopic) == nil: // no group has been created in this cluster
		err = groupNames().notFound(id)
	}
	if err != nil { // this route's errors have neither a code nor advice
		return nil, web.Errorf(web.RefusalOf(err).Status, "%s", strings.TrimSuffix(err.Error(), "; try again"))
	}
	return a.groupView(ctx, r, &v, v.Type == group.ShareType), nil
}

// visibleViews keeps the groups, and their topics, that the client may describe.
func (a *API) visibleViews(r *web.Request, views []group.View) []group.View {
	groups, topics := r.Describable(acl.Group), r.VisibleTopics()
	views = slices.DeleteFunc(views, func(v group.View) bool { return !groups(v.Group) })
	for i := range views {
		views[i].KeepTopics(topics)
	}
	return views
}

// groupView explains a group. Its sentences name only what the client may see. timed
// adds the lags in seconds, for which the leaders must read records.
func (a *API) groupView(ctx context.Context, r *web.Request, v *group.View, timed bool) api.GroupView {
	v.KeepTopics(r.Describable(acl.Topic))
	logs := a.logsOf(ctx, *v)
	if timed {
		logs.Time(ctx, *v)
	}
	now := time.Now()
	offsets, summary := logs.Offsets(v, now), logs.Summary(v, now)
	waits := slices.Concat(pauseWaits(&summary.GroupRow), v.WaitsFor, a.spaceWaits(kafka.OffsetsTopic, v.Group),
		a.waitsOf(ctx, r, v, logs, offsets))
	g := api.GroupView{
		Node: a.NodeID, GroupRow: summary.GroupRow, LagSeconds: summary.LagSeconds, Protocol: v.Protocol,
		WaitsFor: api.OrEmpty(waits), Offsets: offsets, WithoutCommit: logs.WithoutCommit(v), Queue: summary.Queue,
		MemberRows: []api.GroupMember{}, History: []api.RebalanceView{}, StateSince: api.TimeOrNull(v.StateSince),
	}
	for _, m := range v.Members {
		g.MemberRows = append(g.MemberRows, api.GroupMember(m))
	}
	for _, r := range v.History {
		g.History = append(g.History, api.RebalanceView{
			Time: r.Time, Epoch: r.Epoch, Cause: r.Cause, Member: r.Member, Client: r.Client, Reason: r.Reason, Took: r.Took.Seconds(),
		})
	}
	return g
}

// logsOf fetches the start and end offsets of the partitions that the groups read, and counts each
// group's lag in records.
func (a *API) logsOf(ctx context.Context, views ...group.View) *lag.Logs {
	logs := lag.Find(ctx, a.Metadata.Image(), a.lagFinder(), time.Now(), views...)
	logs.Tails = &a.tails
	logs.Count(ctx, views...)
	return logs
}

// watchedLags is how many groups, those with the largest lag, get their lag history recorded as
// soon as someone lists the groups. The user is likely to open these next.
const watchedLags = 10

func (a *API) getConsumerGroups(r *web.Request) (any, error) {
	values := r.URL.Query()
	given, err := parseListQuery(values, "lag", api.GroupStates)
	if err != nil {
		return nil, err
	}
	flags := web.Query{Values: values}
	allTopics := flags.Flag("all_topics", false)
	if flags.Err != nil {
		return nil, flags.Err
	}
	q := &lag.Query{
		Name: given.name, States: given.states, Topics: values["topic"], AllTopics: allTopics,
		ByLag: given.ranked, After: given.after, Limit: given.limit,
	}
	pages, missing := fromCoordinators(a, r, groupNames(), func(ctx context.Context) api.GroupPage {
		return a.groupsHere(ctx, r, q)
	}, nil)
	all := mergePages(q, pages...)
	all.Missing = api.OrEmpty(append(missing, all.Missing...))
	return &all, nil
}

// mergePages combines the pages that a query has returned for different groups.
func mergePages(q *lag.Query, pages ...api.GroupPage) api.GroupPage {
	all := api.GroupPage{Topics: lag.MergeTopics(pages)}
	more := false
	for _, p := range pages {
		all.Groups, all.Missing = append(all.Groups, p.Groups...), append(all.Missing, p.Missing...)
		all.Total, more = all.Total+p.Total, more || p.Next != ""
	}
	all.Groups, all.Next = firstRows(all.Groups, more, q.Limit, func(g api.GroupSummary) api.PageKey {
		return q.Key(g.ExactName(), g.Lag)
	})
	return all
}

func countOffsets(views []group.View) (n int) {
	for i := range views {
		n += len(views[i].Offsets)
	}
	return n
}

// groupsHere returns the page of this node's groups.
func (a *API) groupsHere(ctx context.Context, r *web.Request, q *lag.Query) api.GroupPage {
	var page api.GroupPage
	finder := lag.ForBatches(a.lagFinder())
	whole := len(q.Topics) == 0 // the lags are complete only if no topic was filtered out
	missing := a.VisitViews(ctx, func(views []group.View) {
		all := countOffsets(views)
		views = a.visibleViews(r, views)
		whole = whole && countOffsets(views) == all
		page = mergePages(q, page, lag.List(ctx, a.Metadata.Image(), finder, views, q, a.Now()))
	})
	page.Missing = missing
	for i := range page.Groups {
		page.Groups[i].Coordinator = a.NodeID
		if whole && q.ByLag && i < watchedLags && page.Groups[i].Lag > 0 {
			a.lags.Watch(page.Groups[i])
		}
	}
	return page
}

// ownGroup returns a group that this node coordinates.
func (a *API) ownGroup(ctx context.Context, name string) (group.View, error) {
	switch v, ok, err := a.Groups.View(ctx, name); {
	case err != nil:
		return v, groupNames().unavailable(name)
	case !ok:
		return v, groupNames().notFound(name)
	default:
		lag.AddStarts(&v)
		return v, nil
	}
}

func (a *API) getConsumerGroup(r *web.Request) (any, error) {
	name := r.PathValue("group")
	g, err := atCoordinator(a, r, groupNames(), name, func(ctx context.Context) (api.GroupView, error) {
		v, err := a.ownGroup(ctx, name)
		if err != nil {
			return api.GroupView{}, err
		}
		offsets := len(v.Offsets)
		g := a.groupView(ctx, r, &v, true)
		a.addCauses(r, &v, &g)
		if len(v.Offsets) < offsets {
			g.NotRuledOut = append(g.NotRuledOut, "lag in other topics: the group has offsets in topics that you may not describe")
		}
		return g, nil
	})
	return g, a.withRefusals(r, name, err)
}

// visibleGroup returns a group that this node coordinates, without the topics that the client may
// not describe.
func (a *API) visibleGroup(ctx context.Context, r *web.Request, name string) (api.GroupView, error) {
	v, err := a.ownGroup(ctx, name)
	if err != nil {
		return api.GroupView{}, err
	}
	return a.groupView(ctx, r, &v, true), nil
}

func (a *API) getLagHistory(r *web.Request) (any, error) {
	name := r.PathValue("group")
	return atCoordinator(a, r, groupNames(), name, func(ctx context.Context) (api.LagHistory, error) {
		v, err := a.ownGroup(ctx, name)
		if err != nil {
			return api.LagHistory{}, err
		}
		topics := r.Describable(acl.Topic)
		if slices.ContainsFunc(v.Offsets, func(o group.OffsetView) bool { return !topics(o.Topic) }) {
			return api.LagHistory{}, web.Refuse(http.StatusForbidden, kafka.ErrTopicAuthorizationFailed.With(
				"the history of group %s includes a topic on which %s lacks the permission DESCRIBE", name, r.Client.Principal))
		}
		history, ok := a.lags.Of(name)
		if !ok {
			a.lags.Watch(a.summaries(ctx, v)...)
			history, _ = a.lags.Of(name)
		}
		history.Node = a.NodeID
		return history, nil
	})
}

func (a *API) summaries(ctx context.Context, views ...group.View) (all []api.GroupSummary) {
	logs := a.logsOf(ctx, views...)
	logs.Time(ctx, views...)
	for i := range views {
		all = append(all, logs.Summary(&views[i], a.Now()))
	}
	return all
}

// measure returns the current lags of the given groups, for their history.
func (a *API) measure(ctx context.Context, groups map[string]bool) []api.GroupSummary {
	ctx, cancel := context.WithTimeout(ctx, groupsWait)
	defer cancel()
	views := a.Groups.ViewsOf(ctx, slices.Sorted(maps.Keys(groups)))
	for i := range views {
		lag.AddStarts(&views[i])
	}
	return a.summaries(ctx, views...)
}
