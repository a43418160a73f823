package console

import (
	"fmt"
	"html"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/node/http/api"
)

func markupGroup() api.GroupView {
	return api.GroupView{
		GroupRow: api.GroupRow{Group: markup, State: "Stable", Members: 1, Lag: 5}, WaitsFor: []string{markup}, Protocol: markup,
		Offsets: []api.GroupOffset{{Topic: "orders", Offset: 1<<53 + 1, End: 1<<53 + 6, Lag: 5, LagSeconds: new(90.0)}},
		MemberRows: []api.GroupMember{
			{ID: markup, Instance: markup, Client: markup, Waits: markup, Partitions: map[string][]int32{"orders": {0, 1, 2, 7}}},
		},
		History: []api.RebalanceView{{Cause: "member joined", Member: markup, Reason: markup, Took: 0.25}},
	}
}

func TestGroupPages(t *testing.T) {
	g := markupGroup()
	s := newSite(t, map[string]any{
		"GET /v1/consumer-groups": api.GroupPage{
			Groups: []api.GroupSummary{{GroupRow: g.GroupRow, Topics: []string{"a", "b", "c", "d"}, LagPartial: true}},
			Total:  10_000, Next: "5.YQ", Missing: []string{"the groups of node 2 are missing"},
		},
		"GET /v1/consumer-groups/{group}": g,
		"GET /v1/lag/{group}":             &api.StatusError{Status: http.StatusForbidden, Text: "no history for you"},
	})
	s.get("topic-groups?topic=orders&q=a%26b").want(200, markup, "at least 5", "10,000 groups", "node 2 are missing", "after=5.YQ")
	calls := slices.DeleteFunc(s.calls, func(call string) bool { return !strings.Contains(call, "group") })
	if want := []string{"GET /v1/consumer-groups?limit=50&name=a%26b&sort=lag&topic=orders"}; !slices.Equal(calls, want) {
		t.Errorf("calls %q, want %q", calls, want)
	}
	s.get("groups").want(200, href("group", "group", markup), "and 1 more")
	s.get(href("group", "group", markup)).want(200, "No history for you", "9,007,199,254,740,993", "1 min 30 s", "orders/7")
	s.get(href("group-members", "group", markup)).want(200, "0–2, 7")
	s.get(href("explain-group", "group", markup)).want(200, "member joined", "250 ms")
}

func TestEmptyGroupPages(t *testing.T) {
	s := newSite(t, map[string]any{
		"GET /v1/consumer-groups": api.GroupPage{}, "GET /v1/transactions": api.TransactionPage{}, "GET /v1/topics/orders": struct{}{},
		"GET /v1/consumer-groups/g": api.GroupView{GroupRow: api.GroupRow{Group: "g"}}, "GET /v1/lag/g": api.LagHistory{},
	})
	for target, want := range map[string]string{
		"groups": "No groups yet", "groups?state=empty": "No group matches", "topic-groups?topic=orders": "No group reads this topic",
		"group?group=g": "nothing committed", "group-members?group=g": "No members", "explain-group?group=g": "waits for nothing",
		"transactions": "No transactions yet",
	} {
		s.get(target).want(200, want)
	}
	s.get("topic-groups?topic=none").want(404)
}

func TestLargeGroupIsPaged(t *testing.T) {
	g := api.GroupView{GroupRow: api.GroupRow{Group: "g"}}
	for p := range int32(10_000) {
		g.Offsets = append(g.Offsets, api.GroupOffset{Topic: "orders", Partition: p, Lag: int64(p)})
		g.MemberRows = append(g.MemberRows, api.GroupMember{ID: fmt.Sprint(p), Partitions: map[string][]int32{"orders": {p}}})
		g.WaitsFor = append(g.WaitsFor, "the heartbeat of a member with a name of the usual length")
	}
	s := newSite(t, map[string]any{"GET /v1/consumer-groups/g": g})
	for target, want := range map[string]string{
		"group?group=g&sort=lag": "orders/9999", "group-members?group=g": "1 to 50 of 10,000", "explain-group?group=g": "…",
	} {
		if size := s.get(target).want(200, want).Body.Len(); size > 100<<10 {
			t.Errorf("%s has %d bytes", target, size)
		}
	}
}

func TestLagCharts(t *testing.T) {
	now := time.Unix(1_800_000_007, 0)
	h := api.LagHistory{Since: now.Add(-time.Minute), Interval: 10, Samples: []api.LagSample{
		{Time: now.Add(-time.Minute), Lag: 10}, {Time: now.Add(-10 * time.Second), Lag: 5}, {Time: now.Add(time.Minute), Seconds: new(2.0)},
	}}
	charts := lagCharts(&h, now)
	if got := charts[0].Lines[0].Path + " " + charts[1].Lines[0].Path; got != "M500 0h0M916 50 1000 100h0 M1000 0h0" {
		t.Errorf("paths %s", got)
	}
}

// The confirmation applies the offsets of the preview, not the position.
func TestResetAppliesItsPreview(t *testing.T) {
	s := newSite(t, map[string]any{"PATCH /v1/offsets/{group}": api.ResultView{Reset: &api.ResetView{
		Basis: "b", Skipped: 7, Partitions: []api.PartitionReset{{Topic: "orders", Partition: 3, From: 1, To: 1<<53 + 1, Skipped: 7}},
	}}})
	target, form := href("group-reset", "group", "-a b"), []string{"position", "last", "value", "5", "topics", "orders/3, x"}
	preview := s.post(target, append(form, "step", "preview")...).want(200, "skips 7",
		"chronik group reset-offsets --to=-5 --topic=orders/3 --topic=x -- '-a b'")
	s.post(target, append(form, "step", "apply")...).want(400, "preview the change first")
	previewed := regexp.MustCompile(`name="previewed" value="([^"]*)"`).FindStringSubmatch(preview.Body.String())[1]
	s.post(target, append(form, "step", "apply", "previewed", html.UnescapeString(previewed))...).want(200, "Done")
	want := []string{
		`PATCH /v1/offsets/-a%20b?dry_run=true {"to":"-5","topics":["orders/3","x"]}`,
		`PATCH /v1/offsets/-a%20b {"offsets":{"orders":{"3":9007199254740993}},"basis":"b"}`,
	}
	if got := s.changes(); !slices.Equal(got, want) {
		t.Errorf("changes %q, want %q", got, want)
	}
	for _, bad := range []string{"end 5", "time yesterday", "offset -1", "last 0", "middle "} {
		position, value, _ := strings.Cut(bad, " ")
		s.post(target, "position", position, "value", value, "step", "preview").want(400)
	}
	if got := s.changes(); got != nil {
		t.Errorf("changes after invalid forms: %q", got)
	}
}

func TestDeleteGroupBeginsWithDryRun(t *testing.T) {
	s := newSite(t, map[string]any{
		"DELETE /v1/consumer-groups/{group}": api.ResultView{Group: &api.DeletedGroup{Group: markup, Offsets: 3, Topics: []string{"orders"}}},
	})
	s.get("group-delete?group=..").want(200, markup, "orders", "chronik group delete ..")
	s.post("group-delete?group=..", "step", "apply").want(200, "Done")
	if got, want := s.changes(), []string{"DELETE /v1/consumer-groups/%2E%2E?dry_run=true", "DELETE /v1/consumer-groups/%2E%2E"}; !slices.Equal(got, want) {
		t.Errorf("changes %q, want %q", got, want)
	}
}

func TestExplainPages(t *testing.T) {
	change := api.ChangeView{Time: time.Now(), Cause: markup, Leader: 1, ISR: []kafka.BrokerID{1}}
	e := api.Explanation{
		Node: 1, PartitionView: api.PartitionView{Leader: 1, Replicas: []kafka.BrokerID{1, 2}, ISR: change.ISR},
		LeaderSince: &change, History: []api.ChangeView{change}, WaitsFor: []string{"broker 2", markup}, Notes: []string{markup},
		OutOfSync: []api.Absent{{Broker: 2, Eligible: true, Why: "it is fenced"}},
		Live: &api.LiveView{
			Followers: []api.FollowerView{{Broker: 2, Durable: -1, Lag: -1}}, Storage: &api.Description{WaitingBytes: 9, Waits: "it is night"},
		},
	}
	silent := api.Explanation{Node: 3, PartitionView: e.PartitionView}
	open := api.TransactionRow{ID: markup, State: "Ongoing", Started: new(time.Now())}
	s := newSite(t, map[string]any{
		"GET /v1/explain/orders/0": e, "GET /v1/explain/orders/1": silent,
		"GET /v1/health": api.HealthView{Problems: []api.HealthProblem{
			{Summary: "Its uploads fail", Examples: []string{"orders/0"}},
			{Summary: "Elsewhere", Examples: []string{"other/0"}},
		}},
		"GET /v1/transactions": api.TransactionPage{Transactions: []api.TransactionRow{open, {ID: "idle"}}},
		"GET /v1/transactions/{id}": api.TransactionView{
			TransactionRow: open, WaitsFor: []string{"its producer"}, Partitions: []api.TransactionPartition{{Topic: "orders", Start: 4}},
		},
	})
	s.get("explain?topic=orders&partition=0").want(200, markup, "can still be elected", "Not replicating",
		"because it is night").
		want(200, "Its uploads fail").lacks("Elsewhere")
	if want := []string{"GET /v1/explain/orders/0?leader=true",
		"GET /v1/health?about=orders%2F0"}; !slices.Equal(s.calls, want) {
		t.Errorf("calls %q, want %q", s.calls, want)
	}
	s.get("explain?topic=orders&partition=1").want(200, "node 1, does not respond").lacks("waits for nothing")
	s.get("explain?topic=orders").want(400)
	s.get("transactions").want(200, href("transaction", "id", markup))
	s.get(href("transaction", "id", markup)).want(200, "its producer", "wait at offset 4", "chronik txn abort")
}

func TestLagBeforeTheFirstCommit(t *testing.T) {
	g := api.GroupView{
		GroupRow:      api.GroupRow{Group: "g", Members: 1, Lag: 1, Uncommitted: 777},
		MemberRows:    []api.GroupMember{{ID: "m", Partitions: map[string][]int32{"t": {0, 1}}}},
		Offsets:       []api.GroupOffset{{Topic: "t", End: 1, Lag: 1}},
		WithoutCommit: []api.LogRange{{Topic: "t", Partition: 1, Start: 100, End: 877}},
	}
	s := newSite(t, map[string]any{
		"GET /v1/consumer-groups/g": g, "GET /v1/lag/g": api.LagHistory{},
		"GET /v1/consumer-groups": api.GroupPage{Groups: []api.GroupSummary{{GroupRow: g.GroupRow}}},
	})
	s.get("group?group=g").want(200, "1 to 778", ">877<", ">0 to 777<")
	s.get("group-members?group=g").want(200, ">1 to 778</td>")
	s.get("groups").want(200, "1 to 778")
}
