package nodes

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// TestPlacedOverHTTP: what an operator has placed is shown, and only a release ends it.
func TestPlacedOverHTTP(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 3, "http.admin.tokens="+nodetest.TokenFile(t), "rebalance.enable=false")
		n := c.Nodes[0]
		n.Change(t, "POST /v1/topics", `{"name": "orders", "replicas": 1}`)
		c.AwaitFullISR("orders")
		from := n.Image().Topic("orders").Partitions.At(0).Replicas[0]
		shows := func(want bool) {
			t.Helper()
			for request, text := range map[string]string{
				"GET /v1/topics/orders":    `"placed":true`,
				"GET /v1/explain/orders/0": "chronikclusterreleaseorders/0",
				"GET /v1/cluster":          `"emptied":true`,
				"GET /v1/rebalance":        fmt.Sprintf(`"placed":{"topics":[{"name":"orders","partitions":[0]}],"emptied_nodes":[%d]}`, from),
			} {
				if _, body := n.Request(t, request, ""); strings.Contains(strings.Join(strings.Fields(body), ""), text) != want {
					t.Errorf("%s has %s: want %t: %s", request, text, want, body)
				}
			}
			req := kmsg.NewPtrDescribeConfigsRequest()
			req.Resources = []kmsg.DescribeConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "orders", ConfigNames: []string{kafkaapi.PlacedKey}}}
			req.SetVersion(kafkaapi.NewestVersion(req.Key()))
			resp, err := n.Server.Call(testkit.Context(t, time.Minute), &kafkaapi.Conn{}, "test", req)
			if err != nil {
				t.Fatal(err)
			}
			if got := *resp.(*kmsg.DescribeConfigsResponse).Resources[0].Configs[0].Value; (got == "[0]") != want {
				t.Errorf("%s is %s", kafkaapi.PlacedKey, got)
			}
		}
		n.Change(t, "PATCH /v1/topics/orders", `{"replicas": 2}`) // the cluster chooses the node
		shows(false)
		n.Change(t, "PUT /v1/moves/orders/0", fmt.Sprintf(`{"to": [%d, %d]}`, from%3+1, (from+1)%3+1))
		shows(true)
		n.WantRefused(t, map[string]string{
			`PATCH /v1/rebalance {"release": {}}`:                             "400 INVALID_REQUEST release",
			`PATCH /v1/rebalance {"release": {"all": true}, "enabled": true}`: "400 INVALID_REQUEST release",
			`PATCH /v1/rebalance {"release": {"partitions": ["orders/1"]}}`:   "404 UNKNOWN_TOPIC_OR_PARTITION",
			`PATCH /v1/rebalance {"release": {"nodes": [9]}}`:                 "404 BROKER_ID_NOT_REGISTERED",
		})
		if _, body := n.Request(t, "GET /v1/rebalance?release=orders", ""); !strings.Contains(strings.Join(strings.Fields(body), ""),
			`"released":{"topics":[{"name":"orders","partitions":[0]}],"emptied_nodes":[]}`) {
			t.Errorf("the plan of a release: %s", body)
		}
		release := fmt.Sprintf(`{"release": {"nodes": [%d]}}`, from)
		n.Change(t, "PATCH /v1/rebalance?dry_run=true", release)
		shows(true)
		if v := n.Change(t, "PATCH /v1/rebalance", release); len(v.Released.Topics) != 1 || len(v.Released.Emptied) != 1 {
			t.Errorf("released %+v", v.Released)
		}
		shows(false)
	})
}
