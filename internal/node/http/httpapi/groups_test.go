package httpapi

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/coord/group"
	"chronik/internal/node/http/api"
)

// fakeGroups coordinates the group a/b. Node 3 coordinates "theirs", and "orphan" has no
// coordinator.
type fakeGroups struct{ Groups }

func (fakeGroups) LeaderOf(id string) kafka.BrokerID {
	switch id {
	case "theirs":
		return 3
	case "orphan":
		return kafka.NoLeader
	}
	return 1
}

func (g fakeGroups) View(ctx context.Context, id string) (group.View, bool, error) {
	return g.Views(ctx)[0], id == "a/b", nil
}

func (fakeGroups) Views(context.Context) []group.View {
	return []group.View{{
		Group: "a/b", Type: "classic", State: "Stable", Epoch: 4,
		Members: []group.MemberView{{ID: "m", Client: "c", Host: "/h", Epoch: 4, Assigned: map[string]int{"orders": 3}}},
		History: []group.Rebalance{{Time: time.Unix(1, 0).UTC(), Epoch: 4, Cause: "member joined", Member: "m", Took: 250 * time.Millisecond}},
	}}
}

func (fakeGroups) Rebalances() group.Rebalances { return group.Rebalances{} }

func TestGroups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		starting, _ := serve(t, nil)
		var p api.Problem
		if code := starting.getJSON(t, "/v1/groups", &p); code != 503 {
			t.Errorf("before the node serves: %d %s", code, p.Error)
		}
		f := three()
		f.apply("first group", created(kafka.OffsetsTopic, 1))
		node, s := serve(t, f)
		s.Attach(Components{NodeID: 1, Metadata: f, Groups: fakeGroups{}})
		var list api.GroupList
		if code := node.getJSON(t, "/v1/groups", &list); code != 200 || list.Node != 1 || len(list.Groups) != 1 ||
			list.Groups[0] != (api.GroupRow{Group: "a/b", Type: "classic", State: "Stable", Epoch: 4, Members: 1}) {
			t.Errorf("list of groups: %d %+v", code, list)
		}
		var g api.GroupView
		if code := node.getJSON(t, "/v1/groups/a%2Fb", &g); code != 200 || g.Group != "a/b" || g.Epoch != 4 || len(g.MemberRows) != 1 || len(g.History) != 1 || g.History[0].Took != 0.25 {
			t.Errorf("group a/b: %d %+v", code, g)
		}
		for path, want := range map[string]string{
			"/v1/groups/theirs": "421 the coordinator of group theirs is node 3: send the request there",
			"/v1/groups/orphan": "503 group orphan has no coordinator at the moment",
			"/v1/groups/nope":   "404 there is no group nope",
		} {
			var p api.Problem
			if code := node.getJSON(t, path, &p); fmt.Sprint(code, " ", p.Error) != want {
				t.Errorf("%s: %d %s, want %s", path, code, p.Error, want)
			}
		}
	})
}

func TestLag(t *testing.T) {
	for _, c := range []struct {
		committed, start, end kafka.Offset
		want                  int64
	}{
		{5, 0, 8, 3},
		{8, 0, 8, 0},
		{100, 1000, 1000, 0}, // all records were deleted
		{100, 900, 1000, 100},
		{9, 0, 8, 0}, // the local high watermark lags
		{-1, 0, 8, -1},
	} {
		if got := api.Lag(c.committed, c.start, c.end); got != c.want {
			t.Errorf("committed %d, log %d to %d: lag %d, want %d", c.committed, c.start, c.end, got, c.want)
		}
	}
}
