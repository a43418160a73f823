package httpapi

import (
	"testing"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/cluster/rebalance"
	"chronik/internal/node/http/api"
)

// The type of an event decides whether the stream ends.
func TestProgressKind(t *testing.T) {
	f := three()
	drains := func(c *pb.ConfigChanged) {
		c.ResourceType, c.ResourceName = int32(metadata.BrokerResource), "3"
		f.apply("drain", &pb.Record{Kind: &pb.Record_ConfigChanged{ConfigChanged: c}})
	}
	planned := func(goal rebalance.Goal, postponed string) api.BalanceView {
		return api.BalanceView{Planned: []api.MoveView{{Goal: goal.String(), Postponed: postponed}}}
	}
	check := func(name, want string, balance api.BalanceView, node kafka.BrokerID) {
		t.Helper()
		img := f.Image()
		if got := progressKind(img, balance, node, progressView(img, balance, node)); got != want {
			t.Errorf("%s: %s, want %s", name, got, want)
		}
	}
	check("nothing to move", progressDone, api.BalanceView{}, kafka.NoLeader)
	check("a move in progress", progressMoves, api.BalanceView{Moving: []api.MovingView{{}}}, kafka.NoLeader)
	check("a planned move", progressMoves, planned(rebalance.TopicSpread, "broker 2 is down"), kafka.NoLeader)
	check("a planned move while the balancer is off", progressDone, planned(rebalance.TopicSpread, rebalance.Disabled), kafka.NoLeader)
	check("a lost node while the balancer is off", progressDone, planned(rebalance.Evacuate, rebalance.Disabled), kafka.NoLeader)
	check("a drain while the balancer is off", progressMoves, planned(rebalance.Evacuate, ""), kafka.NoLeader)
	drains(&pb.ConfigChanged{Set: []*pb.ConfigEntry{{Key: metadata.DrainKey, Value: "true"}}})
	check("a node with replicas", progressMoves, api.BalanceView{}, 3)
	drains(&pb.ConfigChanged{Removed: []string{metadata.DrainKey}})
	check("a cancelled drain", progressCancelled, api.BalanceView{}, 3)
	check("an empty node", progressDone, api.BalanceView{}, 4)
}
