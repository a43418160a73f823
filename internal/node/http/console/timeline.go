package console

import (
	"time"

	"chronik/internal/node/http/api"
)

type timelineRow struct {
	api.TimelineEntry
	Tone  string
	Clock string // the time of day
	Day   string // set in the first row of each day
	Took  time.Duration
	Links []anchor
	More  int // subjects without a link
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
		if e.Kind == "topic_deleted" {
			for i := range row.Links {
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
	view.part = load[api.TimelineView](r, link(v1("timeline"),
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
// Following such a link is no mistake, so the page is no error page.
func operatorsOnly(p *page) *page {
	return &page{Title: p.Title, Template: "empty", Data: newEmpty("This page is about the whole cluster",
		"It needs the right DESCRIBE on the cluster, which you do not have. The overview shows the health of your topics.")}
}
