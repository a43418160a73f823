package httpapi

import (
	"fmt"
	"net/url"
	"strings"
	"testing"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/cluster/rebalance"
	"chronik/internal/node/http/api"
)

// TestPlanForRequest: a dry run shows what the change would do, or the error with which it would be
// refused.
func TestPlanForRequest(t *testing.T) {
	f := newFake(0)
	f.apply("", registered(1), registered(2), registered(3), registered(4), created("orders", 1), &pb.Record{Kind: &pb.Record_LevelRaised{LevelRaised: &pb.LevelRaised{Level: 2}}},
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
