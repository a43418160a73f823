package nodes

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/clock"
	"chronik/internal/node/http/api"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/txntest"
	"chronik/internal/testing/vfstest"
)

// found requests a search that must succeed, and returns the values of the records.
func found(t *testing.T, n *nodetest.Node, path string, query url.Values, headers ...string) (v api.SearchView, values string) {
	t.Helper()
	status, text := n.Request(t, "GET "+path+"?"+query.Encode(), "", headers...)
	if status != 200 {
		t.Fatalf("%s %v: %d %s", path, query, status, text)
	}
	if err := json.Unmarshal([]byte(text), &v); err != nil {
		t.Fatal(err)
	}
	var all []string
	for _, r := range v.Records {
		all = append(all, *r.Value)
	}
	if len(v.Missing) > 0 {
		t.Errorf("%v: missing %+v", query, v.Missing)
	}
	return v, strings.Join(all, " ")
}

// Every node searches the whole cluster, within the rights of the client.
func TestSearch(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 3, "http.admin.tokens="+nodetest.TokenFile(t), "acl=true", "super.users=User:ANONYMOUS")
		adm := kadm.NewClient(c.Client())
		ctx := testkit.Context(t, time.Minute)
		for _, topic := range []string{"orders", "payments"} {
			if _, err := adm.CreateTopic(ctx, 3, 3, map[string]*string{"chronik.search": new("true")}, topic); err != nil {
				t.Fatal(err)
			}
		}
		client := c.Client(kgo.RecordPartitioner(kgo.ManualPartitioner()))
		start := time.Now().Add(-time.Hour).Truncate(time.Second)
		for i := range 60 {
			r := &kgo.Record{Topic: []string{"orders", "payments"}[i%2], Partition: int32(i % 3), Key: fmt.Append(nil, i%10), Value: fmt.Appendf(nil, `{"n":%d}`, i), Timestamp: start.Add(time.Duration(i) * time.Second)}
			if err := client.ProduceSync(ctx, r).FirstErr(); err != nil {
				t.Fatal(err)
			}
		}
		anonymous := []string{"Authorization", ""}
		for _, n := range c.Nodes {
			if _, got := found(t, n, "/v1/search", url.Values{"topic": {"orders"}, "query": {"n:>50"}, "limit": {"3"}}, anonymous...); got != `{"n":58} {"n":56} {"n":54}` {
				t.Errorf("search: %s", got)
			}
			if _, got := found(t, n, "/v1/trace", url.Values{"query": {"key=7"}, "since": {fmt.Sprint(start.Add(20 * time.Second).UnixMilli())}}, anonymous...); got != `{"n":27} {"n":37} {"n":47} {"n":57}` {
				t.Errorf("trace: %s", got)
			}
		}
		n := c.Nodes[0]
		n.WantRefused(t, map[string]string{
			"GET /v1/search?topic=orders&query=(a": "400 INVALID_REQUEST query",
			"GET /v1/search?topic=none":            "404 UNKNOWN_TOPIC_OR_PARTITION",
			"GET /v1/search?limit=0":               "400 INVALID_REQUEST limit",
			"GET /v1/search?since=soon":            "400 INVALID_REQUEST since",
			"GET /v1/search?since=1h&until=2h":     "400 INVALID_REQUEST until",
			"GET /v1/trace":                        "400 INVALID_REQUEST query",
		}, anonymous...)

		for _, kind := range txntest.Kinds {
			topic := string(kind)
			if _, err := adm.CreateTopic(ctx, 1, 3, map[string]*string{"chronik.search": new("true")}, topic); err != nil {
				t.Fatal(err)
			}
			kind.Alternate(t, c.Client(kind.Producer(topic)...), topic, "sum-1 sum-2", "sum-3", "sum-4")
			testkit.Eventually(t, "the last marker", func() bool {
				stable, _ := adm.ListCommittedOffsets(ctx, topic)
				return stable[topic][0].Offset == 7
			})
			if _, got := found(t, n, "/v1/search", url.Values{"topic": {topic}, "query": {"sum"}}, anonymous...); got != "sum-4 sum-2 sum-1" {
				t.Errorf("search in %s: %s", topic, got)
			}
		}

		// alice may read what the rules allow her.
		n.WantRefused(t, map[string]string{"GET /v1/search?topic=orders": "403 TOPIC_AUTHORIZATION_FAILED"})
		if _, err := adm.CreateACLs(ctx, kadm.NewACLs().Topics("payments").Allow("User:alice").AllowHosts().Operations(kadm.OpRead).ResourcePatternType(kadm.ACLPatternLiteral)); err != nil {
			t.Fatal(err)
		}
		testkit.Eventually(t, "alice can read payments only", func() bool {
			v, _ := found(t, n, "/v1/trace", url.Values{"query": {"key=7"}})
			return len(v.Records) == 6 && v.Records[0].Topic == "payments"
		})
		n.WantRefused(t, map[string]string{"GET /v1/search?topic=payments": "401 SASL_AUTHENTICATION_FAILED"},
			"Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte("alice:secret"))) // there are no passwords
	})
}

// Producers and searches do not wait for the index (the mistake of systems that index while they
// write): here, its first file is never written.
func TestIndexWaitsAlone(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		disk := vfstest.NewFault(vfstest.NewMem(0), clock.System{})
		begun, end := make(chan struct{}, 100), make(chan struct{})
		disk.Add(vfstest.Rule{Path: "/search/", Op: vfstest.OpWrite, Hook: func(vfstest.Operation, string) {
			begun <- struct{}{}
			<-end
		}})
		n := nodetest.StartNode(t, nodetest.Load(t, "/data", "http.admin.tokens="+nodetest.TokenFile(t)), disk)
		defer close(end)
		client := n.Client(t)
		defer client.Close()
		ctx := testkit.Context(t, time.Minute)
		if _, err := kadm.NewClient(client).CreateTopic(ctx, 1, 1, map[string]*string{"chronik.search": new("true")}, "orders"); err != nil {
			t.Fatal(err)
		}
		for i := range 30 {
			if i == 20 {
				select {
				case <-begun:
				case <-ctx.Done():
					t.Fatal("no index is built")
				}
			}
			value := fmt.Appendf(nil, "n%d %s", i, strings.Repeat("x", 100_000))
			if err := client.ProduceSync(ctx, &kgo.Record{Topic: "orders", Value: value}).FirstErr(); err != nil {
				t.Fatal(err)
			}
		}
		if v, _ := found(t, n, "/v1/search", url.Values{"topic": {"orders"}, "query": {"n25"}}); len(v.Records) != 1 {
			t.Errorf("%d records found", len(v.Records))
		}
	})
}
