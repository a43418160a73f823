package console

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/node/http/api"
)

func overviewResponses() map[string]any {
	now := time.Now()
	return map[string]any{
		"GET /v1/health": api.HealthView{Status: "ok", Nodes: []api.NodeHealth{{ID: 1, DiskBytes: 4 << 30, FreeBytes: 1 << 30}}},
		"GET /v1/cluster": api.ClusterView{Controller: 1, Topics: 1, Health: api.Health{Partitions: 2}, Brokers: []api.BrokerView{
			{ID: 1, State: api.StateLive, Rack: markup, Why: markup}, {ID: 2, State: api.StateFenced, Draining: true},
		}},
		"GET /v1/rates": api.RatesView{StepSeconds: 10, Points: []api.RatePoint{{Time: now.Add(-time.Hour)}, {Time: now, BytesIn: 2048}}},
		"GET /v1/timeline": api.TimelineView{Next: "17", Entries: []api.TimelineEntry{
			{Time: now, Last: now, Summary: markup, Cause: markup, Count: 7, Examples: []string{"orders/0"}},
		}},
		"GET /v1/consumer-groups": api.GroupPage{Groups: []api.GroupSummary{{GroupRow: api.GroupRow{Group: markup, Lag: 1<<53 + 1}}}},
		"GET /v1/may-stop/1":      api.MayStopView{Reasons: []string{"no majority"}},
	}
}

func TestOverview(t *testing.T) {
	with := func(route string, response any) *site {
		responses := overviewResponses()
		responses[route] = response
		return newSite(t, responses)
	}
	newSite(t, overviewResponses()).get("").want(200, "All is well", "1 GiB free", "2 KiB", "1 h ago", markup, "9,007,199,254,740,993")
	with("GET /v1/health", api.HealthView{Status: "critical", Problems: []api.HealthProblem{{
		Severity: "critical", Summary: "7 partitions are offline", Since: time.Unix(0, 0), AtLeast: true, Why: markup, Next: "Start it.",
		Partitions: 7, Examples: []string{"orders/0"},
	}}}).get("").want(200, "7 partitions are offline", "<dt>Since</dt><dd>1970-01-01", " or earlier", "Start it.", "explain?partition=0&topic=orders", "and 6 more").
		lacks("All is well")
	busy := &api.StatusError{Status: 503, Text: "too busy"}
	with("GET /v1/health", busy).get("").want(200, "is unknown", "Too busy.", "Node 2").lacks("All is well")
	for _, route := range []string{"cluster", "rates", "timeline", "consumer-groups"} {
		with("GET /v1/"+route, busy).get("").want(200, "All is well", "Too busy.")
	}
	with("GET /v1/cluster", api.ClusterView{}).get("").want(200, "No topics yet", "topic-create")
}

func TestOverviewOfOwnTopics(t *testing.T) {
	denied := &api.StatusError{Status: http.StatusForbidden, Text: "alice lacks the permission"}
	s := newSite(t, map[string]any{
		"GET /v1/health": api.HealthView{Status: "ok", OwnTopics: true}, "GET /v1/consumer-groups": api.GroupPage{},
		"GET /v1/topic-summaries": api.TopicPage{Topics: []api.TopicSummary{{Name: "orders"}}}, "GET /v1/": denied,
	})
	s.get("").want(200, "All is well with your topics", "orders", "No consumer groups").lacks("lacks the permission")
	if len(s.calls) != 2 {
		t.Errorf("the page asks for what is refused: %q", s.calls)
	}
	for _, page := range []string{"timeline", "nodes", "moves"} {
		s.get(page).want(200, "DESCRIBE on the cluster")
	}
	newSite(t, map[string]any{"GET /v1/": denied}).get("").want(200, "You have no permissions").lacks("data-refresh")
}

func TestTimelinePage(t *testing.T) {
	s := newSite(t, overviewResponses())
	s.get("timeline?category=moves&after=99").want(200, markup, "and 6 more", "timeline?after=17&category=moves", "knows the events since")
	if want := "GET /v1/timeline?category=moves&limit=50&until=99"; s.calls[0] != want {
		t.Errorf("%s, want %s", s.calls[0], want)
	}
}

func TestClientsPage(t *testing.T) {
	var v api.ClientsView
	for i := range mapTopics {
		topic := api.TopicClients{Topic: fmt.Sprint("topic-", i), MoreGroups: true}
		for j := range mapClients {
			topic.Writers = append(topic.Writers, api.WriterView{Client: markup + fmt.Sprint(j), Principal: markup})
			topic.Groups = append(topic.Groups, api.ReaderView{Group: markup + fmt.Sprint("-", i, "-", j)})
		}
		v.Topics = append(v.Topics, topic)
	}
	page := newSite(t, map[string]any{"GET /v1/clients": v}).get("clients").
		want(200, markup, href("group", "group", markup+"-0-0"), "clients?topic=topic-0")
	if page.Body.Len() > 300_000 {
		t.Errorf("the fullest page has %d bytes", page.Body.Len())
	}
	m := drawClients(v.Topics)
	if len(m.Boxes) != mapClients+mapTopics*(1+mapClients) || len(m.Edges) != 2*mapTopics*mapClients {
		t.Errorf("%d boxes and %d edges; a writer of several topics is one box", len(m.Boxes), len(m.Edges))
	}
	for i, a := range m.Boxes {
		overlaps := func(b clientBox) bool { return a.X == b.X && max(a.Y-b.Y, b.Y-a.Y) < mapRow }
		if slices.ContainsFunc(m.Boxes[:i], overlaps) || a.Y+42 > m.Height {
			t.Errorf("%+v overlaps another box or the border", a)
		}
	}
	newSite(t, map[string]any{"GET /v1/clients": api.ClientsView{}}).get("clients").want(200, "No clients in the last hour")
	silent := api.ClientsView{Missing: []string{"node 2 is not included"}}
	newSite(t, map[string]any{"GET /v1/clients": silent}).get("clients").want(200, "Node 2").lacks("No clients")
}

func TestNodePages(t *testing.T) {
	s := newSite(t, overviewResponses())
	s.get("nodes").want(200, "controller", "down", "drained")
	s.get("node?node=1").want(200, "No majority.", "chronik cluster may-stop 1", "node-drain?node=1", markup)
	s.get("node?node=2").want(200, "down already", "node-undrain?node=2")
	s.get("node?node=3").want(404, "no node 3")
	s.get("node?node=x").want(400, "the ID of a node")
}

func TestMovesPage(t *testing.T) {
	from, to := []kafka.BrokerID{1, 2}, []kafka.BrokerID{1, 3}
	plan := api.BalanceView{
		Disabled: true, Brokers: []api.LoadView{{ID: 1, ReplicasBefore: 4, Replicas: 2}, {ID: 2}},
		Moving:  slices.Repeat([]api.MovingView{{Topic: "orders", From: from, To: to, Bytes: 2048, Copied: 1024, Reasons: []string{markup}}}, 10_000),
		Planned: slices.Repeat([]api.MoveView{{Topic: "payments", From: from, To: to}}, 10_000),
		Unmet:   []api.UnmetView{{Topic: "big", Reason: "no space"}},
		Placed:  api.PlacedView{Topics: []api.PlacedTopicView{{Name: "pinned"}}},
	}
	page := newSite(t, map[string]any{"GET /v1/rebalance": plan}).get("moves").want(200,
		"1, 2 → 1, 3", "1 KiB of 2 KiB", "for 20,000 partitions",
		"move-cancel?partition=0&topic=orders", "and 9,980 more", "no space", "4 → 2", "10,000 → 0",
		"moves-release?topic=pinned", "Start rebalancing")
	if page.Body.Len() > 300_000 {
		t.Errorf("the page has %d bytes", page.Body.Len())
	}
	newSite(t, nil).get("moves").want(200, "A single node")
}

func TestNodeAndMoveActions(t *testing.T) {
	result := api.ResultView{Moves: []api.MoveView{{Topic: "orders"}}, Cancelled: []string{"orders/1"}}
	s := newSite(t, map[string]any{"/v1/": result})
	for _, c := range []struct{ page, fields, call, command string }{
		{"node-drain?node=2", "", "PUT /v1/nodes/2/drain", "drain 2"},
		{"node-undrain?node=2", "", "DELETE /v1/nodes/2/drain", "undrain 2"},
		{"node-remove?node=2", "", "DELETE /v1/nodes/2", "remove 2"},
		{"node-remove?node=2", "lost true", "DELETE /v1/nodes/2?lost=true", "remove 2 --lost"},
		{"move-start", "topic -a partition 1 to 3,1", `PUT /v1/moves/-a/1 {"to":[3,1]}`, "move --to 3,1 -- -a/1"},
		{"move-cancel?topic=a&partition=1", "", "DELETE /v1/moves/a/1", "move a/1 --cancel"},
		{"moves-stop", "", `PATCH /v1/rebalance {"enabled":false}`, "rebalance --stop"},
		{"moves-start", "", `PATCH /v1/rebalance?dry_run=false {"enabled":true}`, "rebalance --start"},
		{"moves-release?topic=a", "", `PATCH /v1/rebalance {"release":{"partitions":["a"]}}`, "release a"},
		{"moves-release", "", `PATCH /v1/rebalance {"release":{"all":true}}`, "release --all"},
	} {
		s.post(c.page, append(strings.Fields(c.fields), "step", "preview")...).want(200, "Dry run", "<code>chronik cluster "+c.command+"</code>")
		s.post(c.page, append(strings.Fields(c.fields), "step", "apply")...).want(200, "Done.")
		if got := slices.Compact(s.changes()); len(got) != 2 || !strings.Contains(got[0], "dry_run=true") || got[1] != c.call {
			t.Errorf("%s: %q, want a dry run and %s", c.page, got, c.call)
		}
	}
	s.post("move-start", "topic", "a", "partition", "1", "to", "1 x", "step", "apply").want(400, "not the ID of a node")
}
