package console

import (
	"math"
	"slices"
	"strings"
	"time"

	"chronik/internal/base/contain"
	"chronik/internal/node/http/api"
	"chronik/internal/node/observe/health"
)

func overviewRoutes() []route {
	return []route{
		{path: "", section: "", page: overviewPage},
		{path: "timeline", section: "timeline", page: timelinePage, needs: needs{"GET /v1/timeline"}},
		{path: "clients", section: "clients", page: clientsPage, needs: needs{"GET /v1/clients"}},
		{path: "racks", section: "racks", page: racksPage, needs: needs{"GET /v1/racks"}},
		{path: "client-metrics", section: "client-metrics", page: clientMetricsPage, needs: needs{"GET /v1/client-metrics"}},
		{path: "client-instance", section: "client-metrics", page: clientInstancePage, needs: needs{"GET /v1/client-metrics"}},
	}
}

// overviewRows is the length of the lists on the first page.
const overviewRows = 5

type overviewView struct {
	Health   part[api.HealthView]
	Cluster  part[api.ClusterView]
	Rates    part[api.RatesView]
	Timeline part[api.TimelineView]
	Lags     part[api.GroupPage]
	Topics   part[api.TopicPage] // only for a visitor who may not describe the cluster
}

func overviewPage(r *request) (*page, error) {
	v := &overviewView{}
	var loading contain.Group
	defer loading.Wait()
	loading.Go(func() {
		v.Lags = load[api.GroupPage](r, href(v1("consumer-groups"), "sort", "lag", "limit", overviewRows))
		// A position of retries has no lag, so it has not displaced a group with lag.
		v.Lags.Value.Groups = slices.DeleteFunc(v.Lags.Value.Groups, func(g api.GroupSummary) bool { return g.RetriesOf != "" })
	})
	// The page refreshes itself, so it avoids requests that would be refused: each refusal is a
	// line in the audit log.
	switch v.Health = r.health(); {
	case refused(v.Health.Err):
		return &page{Title: "Overview", Template: "empty", Data: newEmpty("You have no permissions in this cluster yet",
			"Ask its operator for the permission to read or write a topic, or to describe the cluster.")}, nil
	case v.Health.Value.OwnTopics:
		v.Topics = load[api.TopicPage](r, href(v1("topic-summaries"), "limit", 2*overviewRows))
	default:
		v.Rates = load[api.RatesView](r, v1("rates"))
		v.Cluster = load[api.ClusterView](r, v1("cluster"))
		v.Timeline = load[api.TimelineView](r, href(v1("timeline"), "limit", overviewRows))
		v.Timeline.Value.Entries = v.Timeline.Value.Entries[:min(len(v.Timeline.Value.Entries), overviewRows)]
	}
	p := &page{Title: "Overview", Template: "overview", Data: v}
	if !v.Health.Value.OwnTopics {
		p.Command = command("cluster", "status", "--check")
	}
	return p, nil
}

// UserTopics and UserPartitions leave out the internal topics, as the list of topics does.
func (v *overviewView) UserTopics() int {
	return v.Cluster.Value.Topics - v.Cluster.Value.InternalTopics
}

func (v *overviewView) UserPartitions() int {
	return v.Cluster.Value.Partitions - v.Cluster.Value.InternalPartitions
}

// verdict is the answer to "is all well?".
type verdict struct {
	Tone, Title, Text string
	Problems          []healthProblem
}

func (v *overviewView) Verdict() verdict {
	h, c := &v.Health.Value, &v.Cluster.Value
	if v.Health.Err != nil {
		return verdict{Tone: "warn", Title: "The health of the cluster is unknown", Text: sentence(v.Health.Err)}
	}
	answer := verdict{Tone: severityTone(h.Status), Problems: healthProblems(h.Problems)}
	switch n := len(h.Problems); {
	case h.Status == api.HealthCritical:
		answer.Title, answer.Text = "Clients are affected", counted(n, "problem")+", the most urgent first."
	case n > 0:
		answer.Title, answer.Text = "The cluster needs attention", counted(n, "problem")+" to look into."
	case h.OwnTopics:
		answer.Title, answer.Text = "All is well with your topics", "Their partitions have leaders, and all replicas are in sync."
	case v.Cluster.Err != nil:
		answer.Title = "All is well"
	default:
		nodes, partitions := "The node is live", ""
		if len(c.Brokers) > 1 {
			nodes = "All " + counted(len(c.Brokers), "node") + " are live"
		}
		if c.Partitions > 0 {
			partitions = ", every partition has a leader, and all replicas are in sync"
		}
		answer.Title, answer.Text = "All is well", nodes+partitions+"."
	}
	if h.OwnTopics {
		answer.Text += " You see only what concerns your topics."
	}
	return answer
}

func severityTone(severity string) string {
	switch severity {
	case api.HealthOK:
		return "ok"
	case api.HealthCritical:
		return "bad"
	}
	return "warn"
}

type healthProblem struct {
	api.HealthProblem
	Tone  string
	Links []anchor
	More  int // number of further partitions, which get no link
}

func healthProblems(problems []api.HealthProblem) (all []healthProblem) {
	for _, p := range health.Grouped(problems) {
		all = append(all, healthProblem{
			HealthProblem: p, Tone: severityTone(p.Severity),
			Links: exampleLinks(p.Examples), More: p.Partitions - len(p.Examples),
		})
	}
	return all
}

// exampleLinks links topics, and partitions given as TOPIC/PARTITION.
func exampleLinks(names []string) (links []anchor) {
	for _, name := range names {
		target := href("topic", "topic", name)
		if topic, partition, ok := strings.Cut(name, "/"); ok {
			target = href("explain", "topic", topic, "partition", partition)
		}
		links = append(links, anchor{Label: name, URL: target})
	}
	return links
}

func (v *overviewView) Nodes() []nodeRow {
	return nodeRows(&v.Cluster.Value, &v.Health.Value, &v.Rates.Value)
}

func (v *overviewView) Charts() []chart { return rateCharts(&v.Rates.Value) }

func (v *overviewView) Events() []timelineRow { return timelineRows(v.Timeline.Value.Entries) }

// LargestLag returns the largest lag, to which the lag bars are scaled.
func (v *overviewView) LargestLag() (most int64) {
	for _, g := range v.Lags.Value.Groups {
		most = max(most, g.Lag)
	}
	return most
}

// rateCharts shows the last hour, or a shorter time that has all points.
func rateCharts(v *api.RatesView) []chart {
	if len(v.Points) == 0 || v.StepSeconds <= 0 {
		return nil
	}
	step, end := time.Duration(v.StepSeconds)*time.Second, v.Points[len(v.Points)-1].Time
	spans := []time.Duration{2 * time.Minute, 4 * time.Minute, 10 * time.Minute, 30 * time.Minute, time.Hour}
	i, _ := slices.BinarySearch(spans, end.Sub(v.Points[0].Time))
	span := spans[min(i, len(spans)-1)]
	of := func(name string, value func(*api.RatePoint) float64) series {
		s := series{Name: name, Values: slices.Repeat([]float64{math.NaN()}, int(span/step)+1)}
		for _, p := range v.Points {
			if at := len(s.Values) - 1 - int(end.Sub(p.Time)/step); at >= 0 {
				s.Values[at] = value(&p)
			}
		}
		return s
	}
	measured := func(latency float64) float64 {
		if latency == 0 { // there were no requests
			return math.NaN()
		}
		return latency
	}
	return []chart{
		lineChart("Bytes per second", span, size,
			of("In", func(p *api.RatePoint) float64 { return p.BytesIn }),
			of("Out", func(p *api.RatePoint) float64 { return p.BytesOut })),
		lineChart("Records per second", span, compact,
			of("In", func(p *api.RatePoint) float64 { return p.RecordsIn }),
			of("Out", func(p *api.RatePoint) float64 { return p.RecordsOut })),
		lineChart("Produce latency", span, seconds,
			of("p50", func(p *api.RatePoint) float64 { return measured(p.ProduceP50) }),
			of("p99", func(p *api.RatePoint) float64 { return measured(p.ProduceP99) })),
	}
}

type timelineRow struct {
	api.TimelineEntry
	Tone  string
	Clock string // the time of day
	Day   string // set in the first row of each day
	Took  time.Duration
	Links []anchor
	More  int // number of further subjects, which get no link
}

func timelineRows(entries []api.TimelineEntry) (rows []timelineRow) {
	day := ""
	for _, e := range entries {
		row := timelineRow{TimelineEntry: e, Clock: e.Time.UTC().Format(time.TimeOnly), Took: e.Last.Sub(e.Time)}
		if e.Severity != api.HealthOK || e.Kind == "node_live" || e.Kind == "in_sync" || e.Kind == "online" {
			row.Tone = severityTone(e.Severity)
		}
		if own := e.Time.UTC().Format("Monday, 2 January 2006"); own != day {
			day, row.Day = own, own
		}
		if row.Links = exampleLinks(e.Examples); len(row.Links) > 0 {
			row.More = e.Count - len(row.Links)
		}
		for i, name := range e.Examples {
			if e.Kind == "topic_deleted" || slices.Contains(e.Gone, name) {
				row.Links[i].URL = ""
			}
		}
		rows = append(rows, row)
	}
	return rows
}

func timelinePage(r *request) (*page, error) {
	category, node := r.param("category"), r.param("node")
	var view struct {
		part[api.TimelineView]
		Rows     []timelineRow
		Pager    pager
		Filtered bool
	}
	view.part = load[api.TimelineView](r, href(v1("timeline"),
		"category", category, "node", node, "until", r.param("after"), "limit", pageRows))
	p := &page{Title: "Timeline", Subtitle: "What has happened in the cluster, and why.", Template: "timeline", Data: &view}
	if refused(view.Err) {
		return operatorsOnly(p), nil
	}
	if view.Err != nil {
		return nil, view.Err
	}
	view.Rows, view.Pager = timelineRows(view.Value.Entries), r.pagerAfter(view.Value.Next, "")
	view.Filtered, p.Command = category != "" || node != "", command("cluster", "watch")
	for _, tab := range []option{
		{"", "All"}, {api.TimelineNodes, "Nodes"}, {api.TimelinePartitions, "Partitions"}, {api.TimelineTopics, "Topics"},
		{api.TimelineConfiguration, "Configuration"}, {api.TimelineMoves, "Moves"},
	} {
		p.Tabs = append(p.Tabs, anchor{Label: tab.Label, URL: r.with("category", tab.Value, "after", ""), Current: tab.Value == category})
	}
	if node != "" {
		p.Badges = []badge{{"info", "node " + node}}
		p.Buttons = []anchor{{Label: "Show all nodes", URL: r.with("node", "", "after", "")}}
	}
	return p, nil
}

// operatorsOnly replaces a page of the navigation for a visitor who may not describe the cluster.
// It is not an error page, because following a link in the navigation is no mistake.
func operatorsOnly(p *page) *page {
	return &page{Title: p.Title, Template: "empty", Data: newEmpty("This page is about the whole cluster",
		"It needs the permission DESCRIBE on the cluster, which you do not have. The overview shows the health of your topics.")}
}
