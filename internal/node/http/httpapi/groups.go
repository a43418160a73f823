package httpapi

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/coord/group"
	"chronik/internal/node/http/api"
	"chronik/internal/node/observe/lag"
)

// groupsWait bounds how long a request waits for the coordinators of groups.
const groupsWait = 3 * time.Second

func (s *Server) getGroups(_ *Components, r *http.Request) (any, int, error) {
	c := s.serving()
	if c == nil {
		return nil, http.StatusServiceUnavailable, errStarting
	}
	ctx, cancel := context.WithTimeout(r.Context(), groupsWait)
	defer cancel()
	list := api.GroupList{Node: c.NodeID, Groups: []api.GroupRow{}}
	views := c.visibleViews(r, c.Groups.Views(ctx))
	logs := c.logsOf(ctx, views...)
	for _, v := range views {
		list.Groups = append(list.Groups, logs.Summary(&v, time.Now()).GroupRow)
	}
	return list, 0, nil
}

func (s *Server) getGroup(_ *Components, r *http.Request) (any, int, error) {
	c := s.serving()
	if c == nil {
		return nil, http.StatusServiceUnavailable, errStarting
	}
	id := strings.TrimSuffix(r.PathValue("group"), "/")
	if err := c.mayRead(r, acl.Describe, acl.Group, id); err != nil {
		return nil, statusRefused, err
	}
	ctx, cancel := context.WithTimeout(r.Context(), groupsWait)
	defer cancel()
	unknown := fmt.Errorf("there is no group %s", id)
	noCoordinator := fmt.Errorf("group %s has no coordinator at the moment", id)
	switch coordinator := c.Groups.LeaderOf(id); {
	case coordinator == c.NodeID:
	case coordinator != kafka.NoLeader:
		return nil, http.StatusMisdirectedRequest, fmt.Errorf("the coordinator of group %s is node %d: send the request there", id, coordinator)
	case c.Metadata.Image().Topic(kafka.OffsetsTopic) == nil: // no group has been created in this cluster
		return nil, http.StatusNotFound, unknown
	default:
		return nil, http.StatusServiceUnavailable, noCoordinator
	}
	v, ok, err := c.Groups.View(ctx, id)
	switch {
	case err != nil:
		return nil, http.StatusServiceUnavailable, noCoordinator
	case !ok:
		return nil, http.StatusNotFound, unknown
	}
	v.KeepTopics(c.describable(r, acl.Topic))
	logs := c.logsOf(ctx, v)
	if v.Type == group.ShareType {
		logs.Time(ctx, v)
	}
	return c.groupView(ctx, &v, logs, c.visibility(r)), 0, nil
}

// visibility reports whether a client may describe a resource.
type visibility func(resource acl.Resource, name string) bool

func (c *Components) visibility(r *http.Request) visibility {
	return func(resource acl.Resource, name string) bool { return c.describable(r, resource)(name) }
}

// visibleViews keeps the groups, and their topics, that the client may describe.
func (c *Components) visibleViews(r *http.Request, views []group.View) []group.View {
	groups, topics := c.describable(r, acl.Group), c.visibleTopics(r)
	views = slices.DeleteFunc(views, func(v group.View) bool { return !groups(v.Group) })
	for i := range views {
		views[i].KeepTopics(topics)
	}
	return views
}

// groupView explains a group. Its sentences name only what is visible.
func (c *Components) groupView(ctx context.Context, v *group.View, logs *lag.Logs, visible visibility) api.GroupView {
	now := time.Now()
	offsets, summary := logs.Offsets(v, now), logs.Summary(v, now)
	waits := slices.Concat(v.WaitsFor, c.waitsOf(ctx, v, logs, offsets, visible))
	g := api.GroupView{
		Node: c.NodeID, GroupRow: summary.GroupRow, LagSeconds: summary.LagSeconds, Protocol: v.Protocol,
		WaitsFor: orEmpty(waits), Offsets: offsets, WithoutCommit: logs.WithoutCommit(v), Queue: summary.Queue,
		MemberRows: []api.GroupMember{}, History: []api.RebalanceView{}, StateSince: timeOrNull(v.StateSince),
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

// logsOf returns what the lag of groups in records is computed from.
func (c *Components) logsOf(ctx context.Context, views ...group.View) *lag.Logs {
	logs := lag.Find(ctx, c.Metadata.Image(), c.lagFinder(), time.Now(), views...)
	logs.Count(ctx, views...)
	return logs
}
