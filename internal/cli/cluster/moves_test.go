package cluster

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"chronik/internal/base/kafka"
	"chronik/internal/cli/connect"
	"chronik/internal/node/http/api"
)

func TestSecondsLeft(t *testing.T) {
	move := func(to kafka.BrokerID, bytes, seconds int64) api.MovingView {
		return api.MovingView{WaitsFor: []kafka.BrokerID{to}, Bytes: bytes, Seconds: seconds}
	}
	for name, tc := range map[string]struct {
		moves []api.MovingView
		want  int64
	}{
		"a slow move gets the rate of a fast one": {[]api.MovingView{move(1, 990, 10), move(1, 1000, 1000)}, 20},
		"one has just begun":                      {[]api.MovingView{move(1, 100, 10), move(1, 100, -1)}, 20},
		"nodes do not share their rates":          {[]api.MovingView{move(1, 990, 10), move(2, 1000, 1000)}, 1000},
		"no rate is known":                        {[]api.MovingView{move(1, 100, 10), move(2, 100, -1)}, -1},
		"all is copied":                           {[]api.MovingView{move(1, 0, -1)}, 0},
	} {
		if got := secondsLeft(tc.moves); got != tc.want {
			t.Errorf("%s: %d seconds, want %d", name, got, tc.want)
		}
	}
}

func TestTimeLeftWithPlannedMoves(t *testing.T) {
	moving := []api.MovingView{{WaitsFor: []kafka.BrokerID{3}, Bytes: 1000, Rate: 100, Seconds: 10}}
	starts, off := api.MoveView{Bytes: 6000}, api.MoveView{Bytes: 6000, Postponed: api.PostponedDisabled}
	for _, tc := range []struct {
		name string
		v    api.BalanceView
		want string
	}{
		{"at the rate of the moves in progress", api.BalanceView{Moving: moving, Planned: []api.MoveView{starts}, Seconds: 5}, "; in all, 1m10s left"},
		{"at the limits of the nodes", api.BalanceView{Planned: []api.MoveView{starts}, Seconds: 5}, "; in all, 5s left"},
		{"only those that may start", api.BalanceView{Planned: []api.MoveView{starts, off}, Seconds: 10}, "; in all, 5s left"},
		{"none may start", api.BalanceView{Moving: moving, Planned: []api.MoveView{off}}, "10s left; 1 are planned (5.9 KiB)"},
		{"none is planned", api.BalanceView{Moving: moving}, "10s left; 0 are planned (0 B)"},
	} {
		if got, _, _ := strings.Cut(progressText(&tc.v), "\n"); !strings.HasSuffix(got, tc.want) {
			t.Errorf("%s: %q, want the end %q", tc.name, got, tc.want)
		}
	}
}

func TestBalancedOnlyIfGoalsAreMet(t *testing.T) {
	disk := api.UnmetView{Goal: api.GoalDisks, Reason: "the disk stays full"}
	stays := api.UnmetView{Topic: "orders", Partition: 1, Goal: api.GoalEvacuate, Broker: new(kafka.BrokerID(3)), Reason: "too few nodes"}
	waits := stays
	waits.Broker, waits.WaitsFor, waits.Reason = new(kafka.BrokerID(2)), []kafka.BrokerID{4}, "node 4 is down"
	for _, tc := range []struct {
		unmet    []api.UnmetView
		out, err string
	}{
		{nil, "the cluster is balanced\n", ""},
		{[]api.UnmetView{disk}, "nothing more can move\nnot possible: the disk stays full\n", ""},
		{[]api.UnmetView{stays, waits}, "nothing more can move\nnot possible: orders/1: too few nodes\nwaits: orders/1: node 4 is down\n",
			"replicas remain on nodes that are lost, removed or draining: 2,3"},
	} {
		var out strings.Builder
		err := tellBalance(&out, &api.BalanceView{Unmet: tc.unmet})
		if out.String() != tc.out || (err == nil) != (tc.err == "") || err != nil && err.Error() != tc.err {
			t.Errorf("%q, %v; want %q, %s", &out, err, tc.out, tc.err)
		}
	}
}

func TestPlanAndProgress(t *testing.T) {
	v := &api.BalanceView{
		Offset: 77, Seconds: 90,
		Moving: []api.MovingView{
			{Topic: "orders", Partition: 0, From: []kafka.BrokerID{1, 2}, To: []kafka.BrokerID{1, 3}, WaitsFor: []kafka.BrokerID{3}, Bytes: 3 << 30, Copied: 1 << 30, Rate: 8 << 20, Seconds: 256},
			{Topic: "orders", Partition: 1, From: []kafka.BrokerID{2, 1}, To: []kafka.BrokerID{3, 1}, WaitsFor: []kafka.BrokerID{3}, Bytes: 1 << 30, Copied: 1 << 29, Rate: 4 << 20, Seconds: 128},
		},
		Planned: []api.MoveView{{Topic: "orders", Partition: 2, From: []kafka.BrokerID{2}, To: []kafka.BrokerID{3}, Bytes: 5 << 20, Goal: "evacuate", Postponed: "a disk is slow"}},
		Unmet:   []api.UnmetView{{Topic: "wide", Partition: 4, Reason: "too few nodes"}},
		Brokers: []api.LoadView{{ID: 3, ReplicasBefore: 2, Replicas: 3, PreferredBefore: 1, Preferred: 2, DiskBefore: 10, Disk: 40, DiskPeak: 50, DiskCapacity: 200}},
	}
	const progress = "2 partitions are moving: 1.5 GiB of 4 GiB copied, 12 MiB/s, 3m33s left; 1 are planned (5 MiB); in all, end unknown\n  planned moves wait: a disk is slow\n"
	if got := progressText(v); got != progress {
		t.Errorf("progress:\n%swant:\n%s", got, progress)
	}
	v.Moving[1].Rate, v.Moving[1].Seconds, v.Moving[1].Reasons = 0, -1, []string{"node 3 is down"}
	if got := progressText(v); !strings.Contains(got, "8 MiB/s, end unknown") || !strings.Contains(got, "  orders/1 waits: node 3 is down\n") {
		t.Errorf("progress of a move that stands still:\n%s", got)
	}

	const plan = `PARTITION  FROM  TO   BYTES  STATE
orders/0   1,2   1,3  3 GiB  1 GiB copied, 8 MiB/s, 4m16s left
orders/1   2,1   3,1  1 GiB  512 MiB copied, 0 B/s, end unknown; node 3 is down
orders/2   2     3    5 MiB  planned: evacuate; waits: a disk is slow

NODE  REPLICAS  LEADERS  DISK
3     0 -> 3    0 -> 2   5% -> 20% (peak 25%)
not possible: wide/4: too few nodes
planned at metadata offset 77; with the limits of the nodes, the planned moves take about 1m30s
`
	var out strings.Builder
	cmd := &cobra.Command{}
	cmd.SetOut(&out)
	if err := printPlan(cmd, new(connect.ClusterFlags), v); err != nil || out.String() != plan {
		t.Errorf("plan: %v\n%swant:\n%s", err, &out, plan)
	}
}
