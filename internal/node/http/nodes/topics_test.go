package nodes

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"chronik/internal/node/http/api"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// topicJSON returns the successful response to a GET.
func topicJSON[T any](t *testing.T, n *nodetest.Node, path string) (v T) {
	t.Helper()
	status, text := n.Request(t, "GET "+path, "")
	if err := json.Unmarshal([]byte(text), &v); err != nil || status != http.StatusOK {
		t.Fatalf("%s: status %d: %s", path, status, text)
	}
	return v
}

func summaryNames(page api.TopicPage) string {
	var names []string
	for _, t := range page.Topics {
		names = append(names, t.Name)
	}
	return fmt.Sprintf("%v of %d, next %q", names, page.Total, page.Next)
}

// Any node reports the sizes of all replicas, and says which node is missing.
func TestTopicSizesOfAllNodes(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 3, "http.admin.tokens="+nodetest.TokenFile(t))
		n := c.Nodes[0]
		n.Change(t, "POST /v1/topics", `{"name": "Orders", "partitions": 3, "replicas": 3, "config": {"chronik.search": "true"}}`)
		n.Change(t, "POST /v1/topics", `{"name": "single", "partitions": 3, "replicas": 1}`)
		c.AwaitFullISR("Orders")
		nodetest.ProduceTo(t, n, "Orders", 1, 7)
		nodetest.ProduceTo(t, n, "Orders", 2, 5)

		var orders api.TopicPartitions
		testkit.Eventually(t, "all replicas report", func() bool {
			orders = topicJSON[api.TopicPartitions](t, n, "/v1/topics/Orders/partitions?after=0&limit=1")
			return len(orders.Missing) == 0 && !orders.Topic.Partial
		})
		var bytes int64
		for _, node := range c.Nodes {
			for _, p := range node.Replicas.Partitions() {
				if p.Topic() == "Orders" {
					bytes += p.Size()
				}
			}
		}
		if got := orders.Topic; got.Offsets != 12 || got.DiskBytes != bytes || bytes == 0 || !slices.Equal(got.Features, []string{"indexed"}) {
			t.Errorf("%+v, want 12 offsets in %d bytes", got, bytes)
		}
		if p := orders.Partitions; len(p) != 1 || p[0].Partition != 1 || p[0].End != 7 || len(p[0].DiskBytes) != 3 || slices.Min(p[0].DiskBytes) <= 0 || orders.Next != "1" {
			t.Errorf("the second page: %+v", orders)
		}
		for query, want := range map[string]string{
			"limit=1": `[Orders] of 2, next "Orders"`, "limit=1&after=Orders": `[single] of 2, next ""`,
			"contains=oRD": `[Orders] of 1, next ""`, "topic=single": `[single] of 1, next ""`, "topic=sing": `[] of 0, next ""`,
		} {
			if got := summaryNames(topicJSON[api.TopicPage](t, n, "/v1/topic-summaries?"+query)); got != want {
				t.Errorf("%s: %s, want %s", query, got, want)
			}
		}

		c.Stop(2)
		var page api.TopicPage
		testkit.Eventually(t, "both topics have problems, and only node 3 is missing", func() bool {
			page = topicJSON[api.TopicPage](t, n, "/v1/topic-summaries?problems=true")
			return page.Total == 2 && len(page.Missing) == 1 && page.Topics[0].Offsets == 12
		})
		if !strings.Contains(page.Missing[0], "node 3") || page.Topics[0].DiskBytes != bytes/3*2 || !page.Topics[1].Partial {
			t.Errorf("without node 3: %+v", page)
		}
		for _, p := range topicJSON[api.TopicPartitions](t, n, "/v1/topics/single/partitions").Partitions {
			if p.Replicas[0] == 3 && (p.End != -1 || p.DiskBytes[0] != -1) {
				t.Errorf("a partition without a node: %+v", p)
			}
		}
	})
}

// requestTopicsAndSubjects is the part of TestHTTPDocument for the summaries of topics, and for
// schemas.
func requestTopicsAndSubjects(t *testing.T, doc *httpDocument) {
	n := nodetest.Start(t, "schemas=127.0.0.1:0", "log.retention.hours=1", "http.admin.tokens="+nodetest.TokenFile(t))
	n.Check = doc.check
	if page := topicJSON[api.SubjectPage](t, n, "/v1/subjects"); page.Total != 0 {
		t.Errorf("an unused registry has %+v", page)
	}
	n.Change(t, "POST /v1/topics", `{"name": "orders", "config": {"retention.ms": "9223372036854775807"}}`)
	registry := nodetest.RegistryOf(t, n)
	for i := range 4 {
		registry.Register("orders-value", i+1)
	}
	registry.Want("DELETE", "/subjects/orders-value/versions/3", "", "3")
	registry.Register("orders-2-value", 1)
	registry.Register("a%2Fb%20&%25", 1)
	for request, want := range map[string][]string{
		"/v1/topic-summaries":                        {"200", `"total": 1`},
		"/v1/topic-summaries?internal=maybe":         {"400", "want true or false"},
		"/v1/topic-summaries?limit=1001":             {"400", "from 1 to 1000"},
		"/v1/topics/orders/partitions":               {"200", `"end_offset": 0`},
		"/v1/topics/x/partitions":                    {"404", "there is no topic x"},
		"/v1/replica-sizes?topic=orders&limit=1":     {"200", `"leads": 1`, `"partition": 0`},
		"/v1/topics/orders/config":                   {"200", `"value": "9223372036854775807", "source": "topic", "inherited": "3600000"`},
		"/v1/subjects?limit=2":                       {"200", `"total": 3, "next": "orders-2-value"`},
		"/v1/subjects?topic=orders":                  {"200", `"total": 1`, `"topic": "orders", "latest": { "version": 4`, `"BACKWARD"`},
		"/v1/subjects/a%2Fb%20&%25":                  {"200", `"diff": ""`, `"type": "AVRO"`},
		"/v1/subjects/orders-value":                  {"200", `"from": 2`, `- \"name\": \"f2_\",\n+ \"name\": \"f4_\"`, `"deleted": true`},
		"/v1/subjects/orders-value?version=1&from=3": {"200", `--- orders-value@3\n+++ orders-value@1`},
		"/v1/subjects/orders-value?from=9":           {"404", "Version 9 not found"},
		"/v1/subjects/x":                             {"404", "not found"},
	} {
		status, text := n.Request(t, "GET "+request, "")
		text = strings.Join(strings.Fields(text), " ")
		if fmt.Sprint(status) != want[0] || slices.ContainsFunc(want[1:], func(part string) bool { return !strings.Contains(text, part) }) {
			t.Errorf("%s: %d, want %q: %.2000s", request, status, want, text)
		}
	}
}

// A user sees the topics and subjects that the user may describe, and keys only with the right.
func TestOwnTopicsAndSubjects(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.StartSecured(t, "schemas=127.0.0.1:0")
		nodetest.CreateTopic(t, kadm.NewClient(n.Admin), "secret", 1)
		registry := nodetest.RegistryOf(t, n.Node)
		registry.Header.Set("Authorization", "Bearer "+nodetest.AliceToken)
		registry.Register("payroll-value", 1)
		registry.Register("secret-value", 2)
		for _, c := range []struct {
			user, path string
			status     int
			has, lacks string
		}{
			{"reader", "/v1/topic-summaries?internal=true", 200, `"total": 1`, "tiered"},
			{"reader", "/v1/replica-sizes?topic=secret&topic=payroll", 200, "payroll", "secret"},
			{"reader", "/v1/topics/payroll/partitions", 200, `"end_offset": 1`, "tiered"},
			{"reader", "/v1/topics/secret/partitions", 403, "DESCRIBE", "offset"},
			{"reader", "/v1/topics/absent/partitions", 403, "DESCRIBE", "no topic"},
			{"reader", "/v1/topics/payroll/config", 403, "DESCRIBE_CONFIGS", "iceberg"},
			{"reader", "/v1/subjects", 200, "payroll-value", "secret"},
			{"reader", "/v1/subjects/payroll-value", 200, "f1_", "secret"},
			{"reader", "/v1/subjects/secret-value", 403, "DESCRIBE", "f2_"},
			{"admin", "/v1/topic-summaries", 200, "tiered", "_schemas-"},
			{"admin", "/v1/topics/payroll/config", 200, "iceberg", nodetest.RegistryPassword},
			{"monitor", "/v1/topic-summaries", 200, `"total": 0`, "payroll"},
			{"monitor", "/v1/topics/payroll/config", 403, "DESCRIBE_CONFIGS", "iceberg"},
			{"reader", "/v1/topics", 200, "config_withheld", "secret"},
			{"monitor", "/v1/subjects", 200, `"total": 0`, "payroll"},
			{"nobody", "/v1/topic-summaries", 403, "DESCRIBE", "payroll"},
		} {
			status, text := n.Send(t, nodetest.User(c.user, ""), "GET", c.path, "")
			if status != c.status || !strings.Contains(text, c.has) || strings.Contains(text, c.lacks) {
				t.Errorf("%+v: status %d: %.500s", c, status, text)
			}
		}
	})
}
