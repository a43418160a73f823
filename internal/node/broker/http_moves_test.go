//go:build integration

package broker

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/testing/testkit"
)

func TestHTTPChangesWithCordonedNode(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, "http.admin.tokens="+tokenFile(t), "rebalance.enable=false")
	n := c.nodes[0]
	cordon := metadata.SetConfig{Resource: metadata.BrokerConfig(3), Values: map[string]*string{metadata.CordonKey: new("*")}}
	if err := n.controller.SetConfig(testkit.Context(t, time.Minute), cordon, false); err != nil {
		t.Fatal(err)
	}
	n.change(t, "POST /v1/topics", `{"name": "orders", "replicas": 1}`)
	n.wantRefused(t, map[string]string{
		`POST /v1/topics {"name": "wide", "replicas": 3}`: "400 INVALID_REPLICATION_FACTOR",
		`PATCH /v1/topics/orders {"replicas": 3}`:         "409 INVALID_REPLICATION_FACTOR",
		`PUT /v1/moves/orders/0 {"to": [3]}`:              "400 INVALID_REPLICA_ASSIGNMENT",
		`PUT /v1/nodes/2/drain {"to": 3}`:                 "400 INVALID_REQUEST to",
	})
}

// TestResizeRestsOnItsPlan: a change of the number of replicas does not undo a move that came
// between its plan and its start.
func TestResizeRestsOnItsPlan(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, "http.admin.tokens="+tokenFile(t), "rebalance.enable=false")
	n := c.nodes[0]
	n.change(t, "POST /v1/topics", `{"name": "orders", "replicas": 3}`)
	c.awaitFullISR("orders")
	orders := n.Image().Topic("orders").TopicPartition(0)
	before := n.Image().Partition(orders)
	want := fmt.Sprintf(`"partition_epoch":%d`, before.PartitionEpoch)
	if _, plan := n.httpRequest(t, "GET /v1/rebalance?topic=orders&replicas=2", ""); !strings.Contains(strings.Join(strings.Fields(plan), ""), want) {
		t.Errorf("the plan lacks %s: %s", want, plan)
	}
	moved := slices.Clone(before.Replicas)
	slices.Reverse(moved)
	volume := n.handlers.Volume
	n.handlers.Volume = func() (int64, int64, error) { // a plan asks for the disks after it has taken the image
		move := metadata.Reassign{Partition: orders, Replicas: moved, Base: before.PartitionEpoch}
		if _, err := n.controller.ReassignPartitions(testkit.Context(t, time.Minute), metadata.ReassignPartitions{Partitions: []metadata.Reassign{move}}); err != nil {
			t.Error(err)
		}
		return volume()
	}
	status, text := n.httpRequest(t, "PATCH /v1/topics/orders", `{"replicas": 2}`)
	if now := n.Image().Partition(orders).Replicas; status != 409 || !strings.Contains(text, "INVALID_UPDATE_VERSION") || !slices.Equal(now, moved) {
		t.Errorf("%d %s; the replicas are %v, want %v", status, text, now, moved)
	}
	n.change(t, "PATCH /v1/topics/orders", `{"replicas": 2}`)
}

func TestHTTPMoveToFullDisk(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, "http.admin.tokens="+tokenFile(t), "rebalance.enable=false")
	n := c.nodes[0]
	n.change(t, "POST /v1/topics", `{"name": "orders", "replicas": 1}`)
	c.awaitFullISR("orders")
	on := n.Image().Topic("orders").Partitions.At(0).Replicas[0]
	full, free := on%3+1, (on+1)%3+1
	for _, id := range []kafka.BrokerID{on, full} {
		c.nodes[id-1].handlers.Volume = func() (int64, int64, error) { return 100 << 30, 4 << 30, nil }
	}
	toFull := fmt.Sprintf(`{"to": [%d]}`, full)
	n.wantRefused(t, map[string]string{
		"PUT /v1/moves/orders/0 " + toFull:              "409 INVALID_REPLICA_ASSIGNMENT",
		"PUT /v1/moves/orders/0?dry_run=true " + toFull: "409 INVALID_REPLICA_ASSIGNMENT",
	})
	if _, text := n.httpRequest(t, "PUT /v1/moves/orders/0", toFull); !strings.Contains(text, fmt.Sprintf("the disk of broker %d would be more than 95 %% full", full)) {
		t.Errorf("the refusal does not say why: %s", text)
	}
	n.change(t, "PUT /v1/moves/orders/0", fmt.Sprintf(`{"to": [%d, %d]}`, on, free)) // a replica may stay on a full disk
}
