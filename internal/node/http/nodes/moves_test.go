package nodes

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

func TestHTTPChangesWithCordonedNode(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 3, "http.admin.tokens="+nodetest.TokenFile(t), "rebalance.enable=false")
		n := c.Nodes[0]
		cordon := metadata.SetConfig{Resource: metadata.BrokerConfig(3), Values: map[string]*string{metadata.CordonKey: new("*")}}
		if err := n.Controller.SetConfig(testkit.Context(t, time.Minute), cordon, false); err != nil {
			t.Fatal(err)
		}
		n.Change(t, "POST /v1/topics", `{"name": "orders", "replicas": 1}`)
		n.WantRefused(t, map[string]string{
			`POST /v1/topics {"name": "wide", "replicas": 3}`: "400 INVALID_REPLICATION_FACTOR",
			`PATCH /v1/topics/orders {"replicas": 3}`:         "409 INVALID_REPLICATION_FACTOR",
			`PUT /v1/moves/orders/0 {"to": [3]}`:              "400 INVALID_REPLICA_ASSIGNMENT",
			`PUT /v1/nodes/2/drain {"to": 3}`:                 "400 INVALID_REQUEST to",
		})
	})
}

// TestResizeRestsOnItsPlan: a change of the number of replicas does not undo a move that came
// between its plan and its start.
func TestResizeRestsOnItsPlan(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 3, "http.admin.tokens="+nodetest.TokenFile(t), "rebalance.enable=false")
		n := c.Nodes[0]
		n.Change(t, "POST /v1/topics", `{"name": "orders", "replicas": 3}`)
		c.AwaitFullISR("orders")
		orders := n.Image().Topic("orders").TopicPartition(0)
		before := n.Image().Partition(orders)
		want := fmt.Sprintf(`"partition_epoch":%d`, before.PartitionEpoch)
		if _, plan := n.Request(t, "GET /v1/rebalance?topic=orders&replicas=2", ""); !strings.Contains(strings.Join(strings.Fields(plan), ""), want) {
			t.Errorf("the plan lacks %s: %s", want, plan)
		}
		moved := slices.Clone(before.Replicas)
		slices.Reverse(moved)
		volume := n.Handlers.Volume
		n.Handlers.Volume = func() (int64, int64, error) { // a plan asks for the disks after it has taken the image
			move := metadata.Reassign{Partition: orders, Replicas: moved, Base: before.PartitionEpoch}
			if _, err := n.Controller.ReassignPartitions(testkit.Context(t, time.Minute), metadata.ReassignPartitions{Partitions: []metadata.Reassign{move}}); err != nil {
				t.Error(err)
			}
			return volume()
		}
		status, text := n.Request(t, "PATCH /v1/topics/orders", `{"replicas": 2}`)
		if now := n.Image().Partition(orders).Replicas; status != 409 || !strings.Contains(text, "INVALID_UPDATE_VERSION") || !slices.Equal(now, moved) {
			t.Errorf("%d %s; the replicas are %v, want %v", status, text, now, moved)
		}
		n.Change(t, "PATCH /v1/topics/orders", `{"replicas": 2}`)
	})
}

func TestHTTPMoveToFullDisk(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 3, "http.admin.tokens="+nodetest.TokenFile(t), "rebalance.enable=false")
		n := c.Nodes[0]
		n.Change(t, "POST /v1/topics", `{"name": "orders", "replicas": 1}`)
		c.AwaitFullISR("orders")
		on := n.Image().Topic("orders").Partitions.At(0).Replicas[0]
		full, free := on%3+1, (on+1)%3+1
		for _, id := range []kafka.BrokerID{on, full} {
			c.Nodes[id-1].Handlers.Volume = func() (int64, int64, error) { return 100 << 30, 4 << 30, nil }
		}
		toFull := fmt.Sprintf(`{"to": [%d]}`, full)
		n.WantRefused(t, map[string]string{
			"PUT /v1/moves/orders/0 " + toFull:              "409 INVALID_REPLICA_ASSIGNMENT",
			"PUT /v1/moves/orders/0?dry_run=true " + toFull: "409 INVALID_REPLICA_ASSIGNMENT",
		})
		if _, text := n.Request(t, "PUT /v1/moves/orders/0", toFull); !strings.Contains(text, fmt.Sprintf("the disk of broker %d would be more than 95 %% full", full)) {
			t.Errorf("the refusal does not say why: %s", text)
		}
		n.Change(t, "PUT /v1/moves/orders/0", fmt.Sprintf(`{"to": [%d, %d]}`, on, free)) // a replica may stay on a full disk
	})
}
