package nodes

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/node/http/api"
	"chronik/internal/node/observe/telemetry"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

func subscribeToMetrics(t *testing.T, admin *kgo.Client, metrics string, nodes ...*nodetest.Node) {
	t.Helper()
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeClientMetrics, ResourceName: "s",
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{
			{Name: "metrics", Value: &metrics}, {Name: "interval.ms", Value: new("100")},
			{Name: "match", Value: new(`client_id=shop.*,client_source_address=127\..*,client_source_port=[1-9].*`)},
		},
	}}
	if resp, err := req.RequestWith(testkit.Context(t, time.Minute), admin); err != nil || resp.Resources[0].ErrorCode != 0 {
		t.Fatalf("%+v, %v", resp, err)
	}
	for _, n := range nodes {
		testkit.Eventually(t, "the node has the subscription", func() bool {
			s := telemetry.ConfigsOf(n.Image())["s"]
			return s != nil && s["metrics"] == metrics
		})
	}
}

// pushAs makes a node know a client.
func pushAs(t *testing.T, n *nodetest.Node, principal, client string) {
	t.Helper()
	c := telemetry.Client{Principal: principal, ID: client, Host: "127.0.0.1", Port: 1}
	terms, err := n.Handlers.Telemetry.Subscribe(c, telemetry.InstanceID{1})
	if err == nil {
		err = n.Handlers.Telemetry.Push(t.Context(), c, telemetry.Push{Instance: terms.Instance, Subscription: terms.ID})
	}
	if err != nil {
		t.Fatal(err)
	}
}

func TestTelemetryOfCluster(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 3)
		n, ctx, admin := c.Nodes[0], testkit.Context(t, time.Minute), c.Client()
		versions, err := kmsg.NewPtrApiVersionsRequest().RequestWith(ctx, admin)
		if err != nil || slices.ContainsFunc(versions.ApiKeys, func(k kmsg.ApiVersionsResponseApiKey) bool { return k.ApiKey == 71 }) {
			t.Fatalf("without a subscription: %+v, %v", versions, err)
		}
		subscribeToMetrics(t, admin, "", c.Nodes...)
		lagging, caughtUp := context.WithCancel(t.Context())
		defer caughtUp()
		shop := c.Client(kgo.ClientID("shop\xff"), kgo.AllowAutoTopicCreation(), kgo.UserMetricsFn(func() iter.Seq[kgo.Metric] {
			<-lagging.Done() // a node with the old subscription would refuse the only change of the sum
			return slices.Values([]kgo.Metric{
				{Name: "orders.total", Type: kgo.MetricTypeSum, ValueInt: 42, Attrs: map[string]any{"principal": "\"\n\xff", "shard": 3}},
				{Name: "orders.total", Type: kgo.MetricTypeGauge, ValueInt: 1}, {Name: "orders_total", Type: kgo.MetricTypeGauge, ValueInt: 2},
				{Name: "chronik_serving", Type: kgo.MetricTypeGauge, ValueFloat: 0.5},
				{Name: "chronik_serving", Type: kgo.MetricTypeGauge, ValueFloat: 0.5, Attrs: map[string]any{"more": true}},
			})
		}))
		if err := shop.ProduceSync(ctx, &kgo.Record{Topic: "orders"}).FirstErr(); err != nil {
			t.Fatal(err)
		}
		subscribeToMetrics(t, admin, "*", c.Nodes...) // while the client runs
		caughtUp()
		var v api.ClientMetricsView
		testkit.Eventually(t, "the client has pushed", func() bool {
			v = nodetest.ViewOf[api.ClientMetricsView](t, n, "/v1/client-metrics")
			return len(v.Clients) == 1
		})
		one := v.Clients[0]
		c.Nodes[one.Node-1].Get(t, "/metrics") // errors are counted after a scrape
		_, scrape := c.Nodes[one.Node-1].Get(t, "/metrics")
		for _, want := range []string{
			fmt.Sprintf(`kafka_client_orders_total{attribute_principal="\"\n?",client_id="shop?",client_instance_id=%q,principal="User:ANONYMOUS",shard="3"} 42`, one.Instance),
			"# TYPE kafka_client_orders_total counter", "# TYPE kafka_client_orders_total_value gauge", "kafka_client_chronik_serving{",
			"kafka_client_producer_connection_creation_total{", "kafka_client_info{", `promhttp_metric_handler_errors_total{cause="gathering"} 0`,
		} {
			if !strings.Contains(scrape, "\n"+want) {
				t.Errorf("/metrics lacks %s", want)
			}
		}
		for _, n := range c.Nodes {
			v := nodetest.ViewOf[api.ClientMetricsView](t, n, "/v1/client-metrics?instance="+one.Instance)
			if len(v.Clients) != 1 || !slices.ContainsFunc(v.Clients[0].Metrics, func(m api.ClientMetricView) bool { return m.Value == 42 }) {
				t.Errorf("%+v", v)
			}
			pushAs(t, n, "User:a", "shop-moving")
		}
		v = nodetest.ViewOf[api.ClientMetricsView](t, n, "/v1/client-metrics?limit=1")
		next := nodetest.ViewOf[api.ClientMetricsView](t, n, "/v1/client-metrics?limit=1&after="+v.Next)
		if v.Clients[0].Client != "shop-moving" || v.Clients[0].Node != 3 || next.Clients[0].Instance != one.Instance || next.Next != "" {
			t.Errorf("pages %+v and %+v", v, next)
		}
	})
}

func TestTelemetryOfOwnClients(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.StartSecured(t)
		subscribeToMetrics(t, n.Admin, "*", n.Node)
		pushAs(t, n.Node, "User:admin", "shop-admin")
		pushAs(t, n.Node, "User:reader", "shop-reader")
		for _, path := range []string{"/v1/client-metrics", "/v1/client-metrics?instance=" + telemetry.InstanceID{1}.String(), "/metrics"} {
			for name, want := range map[string][2]bool{"monitor": {true, true}, "reader": {false, path != "/metrics"}, "nobody": {}} {
				_, text := n.Send(t, nodetest.User(name, ""), "GET", path, "")
				if got := [2]bool{strings.Contains(text, "shop-admin"), strings.Contains(text, "shop-reader")}; got != want {
					t.Errorf("%s sees %v in %s, want %v", name, got, path, want)
				}
			}
		}
	})
}
