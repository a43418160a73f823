package clientapi

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/coord/group"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
	"chronik/internal/node/kafka/listener"
	"chronik/internal/node/observe/lag"
	"chronik/internal/node/observe/metrics"
	"chronik/internal/node/observe/telemetry"
	"chronik/internal/node/observe/traffic"
)

// API serves the routes.
type API struct {
	*web.Node
	Rates *traffic.Rates
	// Groups visits this node's groups in batches, and returns a warning if some are missing.
	Groups func(ctx context.Context, visit func([]group.View)) (missing []string)
}

// Feature returns the routes and the metrics.
func (a *API) Feature() web.Feature {
	return web.Feature{Metrics: a.collect, Routes: []web.Route{
		web.Read("GET /v1/rates", a.getRates),
		web.Filtered("GET /v1/clients", a.getClients),
		web.Filtered("GET /v1/client-metrics", a.getClientMetrics),
	}}
}

// The most writers, and the most groups, that are returned per topic: in a list of topics, and for
// a single topic.
const clientsInList, clientsOfTopic = 10, 200

func (a *API) getRates(r *web.Request) (any, error) {
	if r.Forwarded() {
		return a.Rates.Intervals(), nil
	}
	only := kafka.NoLeader
	if given := r.URL.Query().Get("node"); given != "" {
		id, err := web.FindNode(a.Metadata.Image(), given)
		if err != nil {
			return nil, web.WithoutCode(err)
		}
		only = id
	}
	reports, silent := web.AskLive(r, "/v1/rates", func(context.Context) []traffic.Interval { return a.Rates.Intervals() })
	if only != kafka.NoLeader {
		maps.DeleteFunc(reports, func(id kafka.BrokerID, _ []traffic.Interval) bool { return id != only })
		maps.DeleteFunc(silent, func(id kafka.BrokerID, _ error) bool { return id != only })
	}
	v := traffic.Sum(reports, listener.LatencyBounds[:])
	v.Missing = web.MissingNodes(silent)
	return v, nil
}

func (a *API) getClients(r *web.Request) (any, error) {
	q := r.Query()
	limit := q.PageLimit()
	if q.Err != nil {
		return nil, q.Err
	}
	visible, clientsMax := r.VisibleTopics(), clientsInList
	only, after, part := q.Get("topic"), q.Get("after"), strings.ToLower(q.Get("q"))
	if only != "" {
		clientsMax = clientsOfTopic
	}
	wanted := func(topic string) bool {
		return topic > after && (only == "" || topic == only) && (part == "" || strings.Contains(strings.ToLower(topic), part)) &&
			visible(topic)
	}
	local := func(ctx context.Context) api.ClientsView {
		v := traffic.MergeClients([]api.ClientsView{a.writers(r, wanted)}, limit, clientsMax)
		missing := a.Groups(ctx, func(views []group.View) {
			v = traffic.MergeClients([]api.ClientsView{v, a.readers(r, views, wanted)}, limit, clientsMax)
		})
		v.Missing = append(v.Missing, missing...)
		return v
	}
	if r.Forwarded() {
		return local(r.Context()), nil
	}
	reports, silent := web.AskLive(r, "/v1/clients?"+q.Encode(), local)
	v := traffic.MergeClients(slices.Collect(maps.Values(reports)), limit, clientsMax)
	v.Missing = append(v.Missing, web.MissingNodes(silent)...)
	slices.Sort(v.Missing)
	return v, nil
}

// writers returns who writes to this node. Kafka's API does not tell a user who else writes, so a
// client that may not describe the cluster sees only the writers with its own principal.
func (a *API) writers(r *web.Request, wanted func(topic string) bool) (v api.ClientsView) {
	img, now, own := a.Metadata.Image(), a.Now(), r.Client.Principal
	all := r.DescribesCluster
	v.WritersSince = a.Rates.CountsSince()
	for w, last := range a.Kafka.Traffic.Writers(now) {
		if t := img.TopicByID(w.Topic); t != nil && (all || w.Principal == own) && wanted(t.Name) {
			view := api.WriterView{Client: w.Client, Principal: w.Principal, LastWrite: last}
			if w.Host.IsValid() {
				view.Host = w.Host.String()
			}
			v.Topics = append(v.Topics, api.TopicClients{Topic: t.Name, Writers: []api.WriterView{view}})
		}
	}
	if a.Kafka.Traffic.Overflowed(now) {
		v.Missing = []string{fmt.Sprintf("node %d has more writers than it remembers", a.NodeID)}
	}
	return v
}

// readers returns groups by the topics of their committed offsets.
func (a *API) readers(r *web.Request, views []group.View, wanted func(topic string) bool) (v api.ClientsView) {
	img, visible := a.Metadata.Image(), r.Describable(acl.Group)
	for _, g := range views {
		if lag.RetriesOf(&g) != "" {
			continue
		}
		var reader *api.ReaderView // the entry for the previous offset's topic; nil if that topic is not shown
		for i, o := range g.Offsets {
			if i == 0 || o.Topic != g.Offsets[i-1].Topic {
				reader = nil
				if wanted(o.Topic) && img.Topic(o.Topic) != nil && visible(g.Group) {
					groups := []api.ReaderView{{Group: g.Group, Members: len(g.Members)}}
					reader, v.Topics = &groups[0], append(v.Topics, api.TopicClients{Topic: o.Topic, Groups: groups})
					_, reader.GroupBase64 = api.Text([]byte(g.Group))
				}
			}
			if reader != nil && o.Committed.After(reader.LastCommit) {
				reader.LastCommit = o.Committed.UTC()
			}
		}
	}
	return v
}

// getClientMetrics lists the clients of all nodes. Metrics name topics and groups, so a user who
// may not describe the cluster sees only the clients with the same principal.
func (a *API) getClientMetrics(r *web.Request) (any, error) {
	q := r.Query()
	limit := q.PageLimit()
	if q.Err != nil {
		return nil, q.Err
	}
	after, err := api.ParsePageKey(cmp.Or(q.Get("after"), api.PageKey{}.String()))
	if err != nil {
		return nil, web.Errorf(http.StatusBadRequest, "after: %w", err)
	}
	all, own := r.DescribesCluster, r.Client.Principal
	only, part := q.Get("instance"), strings.ToLower(q.Get("q"))
	local := func(context.Context) []api.ClientInstanceView {
		var found []api.ClientInstanceView
		for _, report := range a.Kafka.Telemetry.Reports() {
			if !all && report.Principal != own || only != "" && report.Instance.String() != only {
				continue
			}
			v := a.instanceView(&report, only != "")
			if instanceKey(v) > after.Name && strings.Contains(strings.ToLower(v.Client+"\n"+v.Principal), part) {
				found = append(found, v)
			}
		}
		return firstInstances(found, limit+1)
	}
	if r.Forwarded() {
		return local(r.Context()), nil
	}
	reports, silent := web.AskLive(r, "/v1/client-metrics?"+q.Encode(), local)
	v := api.ClientMetricsView{Subscribed: telemetry.ConfigsOf(a.Metadata.Image()) != nil, Missing: web.MissingNodes(silent)}
	if v.Clients = firstInstances(slices.Concat(slices.Collect(maps.Values(reports))...), limit+1); len(v.Clients) > limit {
		v.Clients, v.Next = v.Clients[:limit], api.PageKey{Name: instanceKey(v.Clients[limit-1])}.String()
	}
	return v, nil
}

func instanceKey(v api.ClientInstanceView) string {
	return v.Client + "\x00" + v.Instance + v.Principal
}

// firstInstances returns the first n instances in order. If a client has reported to several nodes,
// its latest report is used.
func firstInstances(all []api.ClientInstanceView, n int) []api.ClientInstanceView {
	latest := map[string]*api.ClientInstanceView{}
	for i, v := range all {
		if key := instanceKey(v); latest[key] == nil || v.LastPush.After(latest[key].LastPush) {
			latest[key] = &all[i]
		}
	}
	first := []api.ClientInstanceView{}
	for _, key := range slices.Sorted(maps.Keys(latest))[:min(n, len(latest))] {
		first = append(first, *latest[key])
	}
	return first
}

func (a *API) instanceView(r *telemetry.Report, withMetrics bool) api.ClientInstanceView {
	v := api.ClientInstanceView{
		Instance: r.Instance.String(), Client: r.ID, Principal: r.Principal, Host: r.Host,
		Software: r.SoftwareName, SoftwareVersion: r.SoftwareVersion, Attributes: r.Resource.Map(), Node: a.NodeID,
		LastPush: r.Pushed.UTC(), IntervalMillis: r.Interval.Milliseconds(), Closed: r.Closed, Series: len(r.Series), Dropped: r.Dropped,
	}
	if withMetrics {
		for _, s := range r.Series {
			v.Metrics = append(v.Metrics,
				api.ClientMetricView{Name: s.Metric, Series: s.Name, Labels: s.Labels.Map(), Counter: s.Counter(), Value: s.Value})
		}
	}
	return v
}

func (a *API) collect(out metrics.Samples) {
	s := a.Kafka.Telemetry.Stats()
	if s.Instances == 0 && telemetry.ConfigsOf(a.Metadata.Image()) == nil {
		return
	}
	out.Gauge("chronik_telemetry_clients", "Clients that this node has asked for their metrics, or that send them to it.", int64(s.Instances))
	out.Gauge("chronik_telemetry_series", "Client metric series stored on this node. One with long labels counts several times.", int64(s.Series))
	out.Gauge("chronik_telemetry_series_limit",
		"The number of client metric series that this node can store. One user may fill 3/4 of the room that other users leave.", int64(s.SeriesMax))
	out.Counter("chronik_telemetry_pushes_total", "Accepted client telemetry pushes.", s.Pushes)
	for why, n := range s.Refused {
		out.Counter("chronik_telemetry_refused_total", "Refused telemetry requests, by reason.", n, "reason", telemetry.Refusal(why).String())
	}
	for why, n := range s.Dropped {
		out.Counter("chronik_telemetry_dropped_total", "Values of accepted pushes that were not stored, by reason.", n,
			"reason", telemetry.Drop(why).String())
	}
	for _, r := range a.Kafka.Telemetry.Reports() {
		out.Foreign(false, telemetry.InfoName, "A client that sends its metrics; the value is 1.", 1, r.InfoLabels())
		for _, series := range r.Series {
			out.Foreign(series.Counter(), series.Name, "Reported by a client.", series.Value, r.Labels(series.Labels))
		}
	}
}
