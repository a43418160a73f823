package cli

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"chronik/internal/admin"
	"chronik/internal/kafka"
)

func TestSecondsLeft(t *testing.T) {
	move := func(to kafka.BrokerID, bytes, seconds int64) admin.MovingView {
		return admin.MovingView{WaitsFor: []kafka.BrokerID{to}, Bytes: bytes, Seconds: seconds}
	}
	for name, tc := range map[string]struct {
		moves []admin.MovingView
		want  int64
	}{
		"a slow move gets the rate of a fast one": {[]admin.MovingView{move(1, 990, 10), move(1, 1000, 1000)}, 20},
		"one has just begun":                      {[]admin.MovingView{move(1, 100, 10), move(1, 100, -1)}, 20},
		"nodes do not share their rates":          {[]admin.MovingView{move(1, 990, 10), move(2, 1000, 1000)}, 1000},
		"no rate is known":                        {[]admin.MovingView{move(1, 100, 10), move(2, 100, -1)}, -1},
		"all is copied":                           {[]admin.MovingView{move(1, 0, -1)}, 0},
	} {
		if got := secondsLeft(tc.moves); got != tc.want {
			t.Errorf("%s: %d seconds, want %d", name, got, tc.want)
		}
	}
}

func TestPlanAndProgress(t *testing.T) {
	v := &admin.BalanceView{
		Offset: 77, Seconds: 90,
		Moving: []admin.MovingView{
			{Topic: "orders", Partition: 0, From: []kafka.BrokerID{1, 2}, To: []kafka.BrokerID{1, 3}, WaitsFor: []kafka.BrokerID{3}, Bytes: 3 << 30, Copied: 1 << 30, Rate: 8 << 20, Seconds: 256},
			{Topic: "orders", Partition: 1, From: []kafka.BrokerID{2, 1}, To: []kafka.BrokerID{3, 1}, WaitsFor: []kafka.BrokerID{3}, Bytes: 1 << 30, Copied: 1 << 29, Rate: 4 << 20, Seconds: 128},
		},
		Planned: []admin.MoveView{{Topic: "orders", Partition: 2, From: []kafka.BrokerID{2}, To: []kafka.BrokerID{3}, Bytes: 5 << 20, Goal: "evacuate", Postponed: "a disk is slow"}},
		Unmet:   []admin.UnmetView{{Topic: "wide", Partition: 4, Reason: "too few nodes"}},
		Brokers: []admin.LoadView{{ID: 3, ReplicasBefore: 2, Replicas: 3, Preferred: 2, DiskBefore: 10, Disk: 40, DiskPeak: 50, DiskCapacity: 200}},
	}
	const progress = "2 partitions are moving: 1.5 GiB of 4 GiB copied, 12 MiB/s, 3m33s left; 1 are planned (5 MiB)\n  planned moves wait: a disk is slow\n"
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
3     2 -> 3    0 -> 2   5% -> 20% (peak 25%)
not possible: wide/4: too few nodes
planned at metadata offset 77; with the limits of the nodes, the planned moves take about 1m30s
`
	var out strings.Builder
	cmd := &cobra.Command{}
	cmd.SetOut(&out)
	if err := new(clusterFlags).printPlan(cmd, v); err != nil || out.String() != plan {
		t.Errorf("plan: %v\n%swant:\n%s", err, &out, plan)
	}
}
