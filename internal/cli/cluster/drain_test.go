package cluster

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/node/http/api"
)

// TestDrainEnds: a command that waits for a drain ends when the node is empty, and also when it
// never will be.
func TestDrainEnds(t *testing.T) {
	ids := func(ids ...kafka.BrokerID) []kafka.BrokerID { return ids }
	four := kafka.BrokerID(4)
	brokers := func(replicas int, leaves bool) []api.LoadView {
		return []api.LoadView{{ID: 1, ReplicasBefore: 9, Replicas: 9}, {ID: 4, ReplicasBefore: replicas, Replicas: replicas, Leaves: leaves}}
	}
	stays := api.UnmetView{Topic: "orders", Partition: 3, Goal: api.GoalEvacuate, Broker: &four, Reason: "no broker can take it"}
	for _, tc := range []struct {
		name  string
		views []api.BalanceView // one after the other
		done  bool
		err   string
	}{
		{"not yet known to the node that responds", []api.BalanceView{{Brokers: brokers(2, false)}, {Brokers: brokers(2, false)}}, false, ""},
		{"planned", []api.BalanceView{{Brokers: brokers(2, true), Planned: []api.MoveView{{From: ids(4, 1), To: ids(2, 1)}}, Unmet: []api.UnmetView{stays}}}, false, ""},
		{"moving", []api.BalanceView{{Brokers: brokers(0, true), Moving: []api.MovingView{{From: ids(4, 1), To: ids(2, 1)}}}}, false, ""},
		{"empty", []api.BalanceView{{Brokers: brokers(2, true)}, {Brokers: brokers(0, true)}}, true, ""},
		{"ended by somebody else", []api.BalanceView{{Brokers: brokers(2, true)}, {Brokers: brokers(2, false)}}, false, "no longer drains"},
		{"stuck", []api.BalanceView{{Brokers: brokers(1, true), Unmet: []api.UnmetView{stays}}}, false, "orders/3 would stay on it: no broker can take it"},
	} {
		until := drained(4)
		var done bool
		var err error
		for i := range tc.views {
			done, err = until(&tc.views[i])
		}
		if done != tc.done || (err == nil) != (tc.err == "") || err != nil && !strings.Contains(err.Error(), tc.err) {
			t.Errorf("%s: %v, %v", tc.name, done, err)
		}
	}
}

// TestRebalanceEnds: waiting for moves that nobody allows would never end.
func TestRebalanceEnds(t *testing.T) {
	off, later := api.MoveView{Postponed: api.PostponedDisabled}, api.MoveView{Postponed: "broker 2 is down"}
	for _, tc := range []struct {
		name string
		v    api.BalanceView
		done bool
		err  string
	}{
		{"balanced", api.BalanceView{}, true, ""},
		{"postponed", api.BalanceView{Planned: []api.MoveView{off, later}}, false, ""},
		{"not allowed, but one is in progress", api.BalanceView{Planned: []api.MoveView{off}, Moving: []api.MovingView{{}}}, false, ""},
		{"not allowed", api.BalanceView{Planned: []api.MoveView{off, off}}, false, "2 moves planned, but none starts: rebalance.enable is false"},
	} {
		if done, err := nothingToMove(&tc.v); done != tc.done || (err == nil) != (tc.err == "") || err != nil && !strings.Contains(err.Error(), tc.err) {
			t.Errorf("%s: %v, %v", tc.name, done, err)
		}
	}
}

func TestMovesThatAStopLeaves(t *testing.T) {
	v := &api.ClusterView{Brokers: []api.BrokerView{{ID: 1}, {ID: 2}, {ID: 3, Draining: true}}}
	for _, tc := range []struct {
		name                       string
		replicas, adding, removing []int32
		want                       bool
	}{
		{"between nodes that stay", []int32{2, 1}, []int32{2}, []int32{1}, false},
		{"off a node that drains", []int32{2, 3}, []int32{2}, []int32{3}, true},
		{"beside a replica on a node that drains", []int32{2, 3, 1}, []int32{2}, []int32{1}, false},
		{"off a removed node", []int32{2, 1, 9}, []int32{2}, []int32{9}, true},
		{"to a removed node", []int32{9, 1}, []int32{9}, []int32{1}, false},
	} {
		p := kmsg.ListPartitionReassignmentsResponseTopicPartition{Replicas: tc.replicas, AddingReplicas: tc.adding, RemovingReplicas: tc.removing}
		if got := evacuates(v, &p); got != tc.want {
			t.Errorf("a move %s: left %v, want %v", tc.name, got, tc.want)
		}
	}
}
