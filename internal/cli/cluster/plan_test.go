package cluster

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"chronik/internal/base/kafka"
	"chronik/internal/cli/connect"
	"chronik/internal/node/http/api"
)

// TestPlanWithoutMoves: "nothing to move" is said only if nothing has to.
func TestPlanWithoutMoves(t *testing.T) {
	stays := func(partition int32, on kafka.BrokerID) api.UnmetView {
		return api.UnmetView{Topic: "orders", Partition: partition, Goal: "evacuate", Broker: &on, WaitsFor: []kafka.BrokerID{5}}
	}
	for _, tc := range []struct {
		unmet       []api.UnmetView
		first, last string
	}{
		{nil, "nothing to move", "NODE"},
		{[]api.UnmetView{{Partition: -1, Goal: "disks"}}, "a disk is too full, and no replica can move off it", "not possible"},
		{[]api.UnmetView{stays(0, 4), stays(0, 3), stays(1, 3)}, "2 partitions should move and cannot: orders/0, orders/1",
			"node 4 would keep 1 replica until other nodes return: orders/0;"},
	} {
		var out strings.Builder
		cmd := &cobra.Command{}
		cmd.SetOut(&out)
		err := printDrain(cmd, new(connect.ClusterFlags), &api.BalanceView{Unmet: tc.unmet}, 4)
		if lines := strings.Split(strings.TrimSpace(out.String()), "\n"); err != nil || lines[0] != tc.first || !strings.HasPrefix(lines[len(lines)-1], tc.last) {
			t.Errorf("want %q and %q: %v\n%s", tc.first, tc.last, err, &out)
		}
	}
}

// TestPlanOfRefusedDrain: a dry run names every partition that blocks the drain, and fails.
func TestPlanOfRefusedDrain(t *testing.T) {
	plan := &api.BalanceView{Brokers: []api.LoadView{{ID: 4, Replicas: 9}}}
	for partition := range int32(9) {
		plan.Unmet = append(plan.Unmet, api.UnmetView{Topic: "orders", Partition: partition, Goal: "evacuate", Broker: new(kafka.BrokerID(4))})
	}
	var out strings.Builder
	cmd := &cobra.Command{}
	cmd.SetOut(&out)
	if err := printDrain(cmd, new(connect.ClusterFlags), plan, 4); err == nil || !strings.Contains(out.String(), "orders/8") {
		t.Errorf("%v\n%s", err, &out)
	}
}
