package backup

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// A node reports a group until it knows that the group is gone, or another node has had time to
// report it.
func TestReportKeepsGroups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := mem()
		var groups, loaded, elsewhere []string
		serves := true
		start := func(cluster string) *Service {
			o := newCluster(t, b, cluster, 1).nodes[1].o
			o.Report = func(context.Context) (Local, bool) {
				l := Local{Loaded: func(g string) bool { return slices.Contains(loaded, g) }, Elsewhere: func(g string) bool { return slices.Contains(elsewhere, g) }}
				for _, g := range groups {
					l.Groups = append(l.Groups, Group{ID: Text(g), Offsets: []Offset{{Topic: "orders"}}})
				}
				return l, serves
			}
			return New(o)
		}
		s := start("a")
		check := func(when string, after time.Duration, want string) {
			t.Helper()
			time.Sleep(after)
			mustDo(t, s.report(t.Context(), "a"))
			all, err := reports(t.Context(), b, "a")
			mustDo(t, err)
			if got := fmt.Sprint(slices.Sorted(maps.Keys(merge(all).offsets))); got != want {
				t.Errorf("%s: groups %s, want %s", when, got, want)
			}
		}
		groups = []string{"deleted", "leaderless", "loading", "moved"}
		loaded = groups
		check("at first", time.Minute, "[deleted leaderless loading moved]")
		groups, serves = nil, false
		check("without a quorum", time.Hour, "[deleted leaderless loading moved]")
		s, serves, loaded, elsewhere = start("a"), true, []string{"deleted"}, []string{"moved"}
		check("after a restart", time.Minute, "[leaderless loading moved]")
		check("a minute later", time.Minute, "[leaderless loading moved]")
		groups, loaded = []string{"loading"}, []string{"loading"}
		check("after the hand-over", handOverMin, "[leaderless loading]")
		check("an hour later", time.Hour, "[leaderless loading]")
		s = start("b")
		check("in a restored cluster", time.Minute, "[loading]")
	})
}
