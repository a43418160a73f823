package moveapi

import (
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/cluster/rebalance"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
	"chronik/internal/remote/tier"
	"chronik/internal/testing/webtest"
)

// TestPlanForRequest: a dry run shows what the change would do, or the error with which it would be
// refused.
func TestPlanForRequest(t *testing.T) {
	f := webtest.NewMetadata(0)
	f.Apply("", webtest.Registered(1), webtest.Registered(2), webtest.Registered(3), webtest.Registered(4), webtest.Created("orders", 1), &pb.Record{Kind: &pb.Record_LevelRaised{LevelRaised: &pb.LevelRaised{Level: 2}}},
		&pb.Record{Kind: &pb.Record_ConfigChanged{ConfigChanged: &pb.ConfigChanged{ResourceType: int32(metadata.BrokerResource), ResourceName: "4",
			Set: []*pb.ConfigEntry{{Key: metadata.DrainKey, Value: "true"}}}}})
	orders := f.Image().Topic("orders").TopicPartition(0)
	sizes := map[kafka.TopicPartition]int64{orders: 700}
	for query, want := range map[string]string{
		"":                                     "",
		"undrain=4&drain=3":                    "orders/0 [1 2 3] -> [1 2 4], 700 bytes, evacuate",
		"drain=3":                              "unmet on 3",
		"drain=9":                              "there is no node 9; the nodes are 1, 2, 3, 4",
		"drain=3&to=x":                         "there is no node x; the nodes are 1, 2, 3, 4",
		"topic=orders&partition=0&to=4,2":      "orders/0 [1 2 3] -> [4 2], 700 bytes, requested",
		"topic=orders&partition=0&to=1,1":      "includes the broker 1 more than once",
		"topic=orders&partition=0&to=1,9":      "no such broker is registered",
		"topic=orders&partition=0&to=":         "want the IDs of brokers",
		"topic=orders&partition=7&to=1":        "there is no partition 7",
		"topic=orders&partition=0&cancel=true": "no reassignment is in progress",
		"topic=other&partition=0&to=1":         "there is no topic other",
		"topic=orders&replicas=0":              "want a number of at least 1",
		"topic=orders&replicas=2":              "orders/0 [1 2 3] -> [1 2], 0 bytes, replication factor",
	} {
		q, err := url.ParseQuery(query)
		if err != nil {
			t.Fatal(err)
		}
		c, plan, err := planFor(rebalance.Cluster{Image: f.Image(), Sizes: sizes, Lost: map[kafka.BrokerID]bool{}}, q)
		var got []string
		for _, m := range plan.Moves {
			got = append(got, fmt.Sprintf("%s/%d %v -> %v, %d bytes, %s", m.Topic, m.Partition.Partition, m.From, m.To, m.Bytes, m.Goal))
		}
		for _, u := range plan.Unmet {
			got = append(got, fmt.Sprintf("unmet on %d", u.Broker))
		}
		text := strings.Join(got, "; ")
		if err != nil {
			text = err.Error()
		} else if plan.Offset != f.Image().Offset() || c.Image.Topic("orders") == nil {
			t.Errorf("?%s: planned at offset %d", query, plan.Offset)
		}
		if text != want && (err == nil || !strings.Contains(text, want)) {
			t.Errorf("?%s: %q, want %q", query, text, want)
		}
	}
}

// TestDrainIsNotBlamedForOthers: a node can be drained although the replicas of another one have
// nowhere to go.
func TestDrainIsNotBlamedForOthers(t *testing.T) {
	three, goal := kafka.BrokerID(3), rebalance.Evacuate.String()
	v := api.BalanceView{Brokers: []api.LoadView{{ID: 3, Replicas: 1}, {ID: 4, Replicas: 1}}, Unmet: []api.UnmetView{{Topic: "orders", Goal: goal, Broker: &three}}}
	if err := v.CheckDrain(4); err != nil {
		t.Error(err)
	}
	if err := v.CheckDrain(3); err == nil || !strings.Contains(err.Error(), "orders/0") {
		t.Errorf("node 3: %v", err)
	}
}

// Each partition changes for itself: an error says how many others were changed.
func TestResultOfMoves(t *testing.T) {
	img := webtest.Three().Image()
	topic := img.Topic("orders")
	cancel := func(index int32) metadata.Reassign { return metadata.Reassign{Partition: topic.TopicPartition(index)} }
	moves := []metadata.Reassign{cancel(0), cancel(1), cancel(2)}
	ended, stuck := kafka.ErrNoReassignmentInProgress, kafka.ErrInvalidReplicaAssignment.With("none of the replicas is in sync")
	if cancelled, err := resultOf(img, moves, []error{nil, ended, nil}); err != nil || strings.Join(cancelled, " ") != "orders/0 orders/2" {
		t.Errorf("a move that ended meanwhile: %v, %v", cancelled, err)
	}
	_, err := resultOf(img, moves, []error{nil, stuck, nil})
	if r := web.RefusalOf(err); err == nil || r.Problem.Error != "orders/1: none of the replicas is in sync; 2 other partitions were changed" || r.Problem.Code != stuck.Name || r.Status != 400 {
		t.Errorf("a move that cannot be cancelled: %+v", r)
	}
	if _, err := resultOf(img, moves[:1], []error{ended}); err == nil || web.RefusalOf(err).Status != 409 {
		t.Errorf("the only move has ended: %v", err)
	}
}

// The type of an event decides whether the stream ends.
func TestProgressKind(t *testing.T) {
	f := webtest.Three()
	drains := func(c *pb.ConfigChanged) {
		c.ResourceType, c.ResourceName = int32(metadata.BrokerResource), "3"
		f.Apply("drain", &pb.Record{Kind: &pb.Record_ConfigChanged{ConfigChanged: c}})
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

// TestMovingViewEnd: a move whose end is unknown must not look as if it were about to end.
func TestMovingViewEnd(t *testing.T) {
	p := &metadata.Partition{Reassignment: &metadata.Reassignment{}}
	for left, want := range map[time.Duration]int64{-1: -1, 0: 0, 90 * time.Second: 90} {
		if got := movingView(&metadata.Topic{}, p, rebalance.Progress{Left: left}).Seconds; got != want {
			t.Errorf("%v left: %d, want %d", left, got, want)
		}
	}
}

// Package api repeats some values of the packages that it must not import.
func TestValuesOfTheAPI(t *testing.T) {
	for got, want := range map[string]string{
		api.GoalEvacuate:      rebalance.Evacuate.String(),
		api.GoalDisks:         rebalance.Disks.String(),
		api.PostponedDisabled: rebalance.Disabled,
		api.FindingMissing:    string(tier.Missing),
		api.FindingDamaged:    string(tier.Damaged),
	} {
		if got != want {
			t.Errorf("package api has %q, the node sends %q", got, want)
		}
	}
}
