package httpapi

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"chronik/internal/node/http/api"
	"chronik/internal/node/observe/telemetry"
)

// getClientMetrics lists the clients of all nodes. Metrics name topics and groups, so a user who
// may not describe the cluster sees only the clients with the same principal.
func getClientMetrics(c *Components, r *http.Request) (any, int, error) {
	if c.Server == nil {
		return nil, http.StatusServiceUnavailable, c.starting()
	}
	q := queryReader{Values: r.URL.Query()}
	limit := q.number("limit", summariesDefault, 1, summariesMax)
	if q.err != nil {
		return nil, statusRefused, q.err
	}
	after, err := api.ParsePageKey(cmp.Or(q.Get("after"), api.PageKey{}.String()))
	if err != nil {
		return nil, http.StatusBadRequest, fmt.Errorf("after: %w", err)
	}
	all, own := c.mayDescribeCluster(r), clientFor(r).Principal
	only, part := q.Get("instance"), strings.ToLower(q.Get("q"))
	local := func(context.Context) []api.ClientInstanceView {
		var found []api.ClientInstanceView
		for _, report := range c.API.Telemetry.Reports() {
			if !all && report.Principal != own || only != "" && report.Instance.String() != only {
				continue
			}
			v := c.instanceView(&report, only != "")
			if instanceKey(v) > after.Name && strings.Contains(strings.ToLower(v.Client+"\n"+v.Principal), part) {
				found = append(found, v)
			}
		}
		return firstInstances(found, limit+1)
	}
	if forwarded(r) {
		return local(r.Context()), 0, nil
	}
	reports, silent := askLive(c, r, "/v1/client-metrics?"+q.Encode(), local)
	v := api.ClientMetricsView{Subscribed: telemetry.ConfigsOf(c.Metadata.Image()) != nil, Missing: missingNodes(silent)}
	if v.Clients = firstInstances(slices.Concat(slices.Collect(maps.Values(reports))...), limit+1); len(v.Clients) > limit {
		v.Clients, v.Next = v.Clients[:limit], api.PageKey{Name: instanceKey(v.Clients[limit-1])}.String()
	}
	return v, 0, nil
}

func instanceKey(v api.ClientInstanceView) string {
	return v.Client + "\x00" + v.Instance + v.Principal
}

// firstInstances returns the first n instances in order. Of a client that has changed its node, the
// latest report counts.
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

func (c *Components) instanceView(r *telemetry.Report, withMetrics bool) api.ClientInstanceView {
	v := api.ClientInstanceView{
		Instance: r.Instance.String(), Client: r.ID, Principal: r.Principal, Host: r.Host,
		Software: r.SoftwareName, SoftwareVersion: r.SoftwareVersion, Attributes: r.Resource.Map(), Node: c.NodeID,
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

func (c *Components) telemetrySamples(out samples) {
	s := c.API.Telemetry.Stats()
	if s.Instances == 0 && telemetry.ConfigsOf(c.Metadata.Image()) == nil {
		return
	}
	out.gauge("chronik_telemetry_clients", "Clients that this node has asked for their metrics, or that send them to it.", int64(s.Instances))
	out.gauge("chronik_telemetry_series", "Series of clients that this node keeps. A long series counts several times.", int64(s.Series))
	out.gauge("chronik_telemetry_series_limit", "The limit of the series of clients. A user may have 3/4 of what the others leave.", int64(s.SeriesMax))
	out.counter("chronik_telemetry_pushes_total", "Accepted pushes of the metrics of clients.", s.Pushes)
	for why, n := range s.Refused {
		out.counter("chronik_telemetry_refused_total", "Refused telemetry requests, by reason.", n, "reason", telemetry.Refusal(why).String())
	}
	for why, n := range s.Dropped {
		out.counter("chronik_telemetry_dropped_total", "Values of accepted pushes that were not stored, by reason.", n,
			"reason", telemetry.Drop(why).String())
	}
	for _, r := range c.API.Telemetry.Reports() {
		out.simple(prometheus.GaugeValue, telemetry.InfoName, "A client that sends its metrics; the value is 1.", 1, r.InfoLabels())
		for _, series := range r.Series {
			kind := prometheus.GaugeValue
			if series.Counter() {
				kind = prometheus.CounterValue
			}
			out.simple(kind, series.Name, "Reported by a client.", series.Value, r.Labels(series.Labels))
		}
	}
}
