package broker

import (
	"testing"
	"time"

	"chronik/internal/metadata"
	"chronik/internal/testkit"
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
