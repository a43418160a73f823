package nodes

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/getkin/kin-openapi/openapi3"
	"github.com/getkin/kin-openapi/openapi3filter"
	"github.com/getkin/kin-openapi/routers"
	"github.com/getkin/kin-openapi/routers/gorillamux"
	"github.com/twmb/franz-go/pkg/kadm"

	"chronik/internal/base/compat"
	"chronik/internal/node/http/api"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// httpDocument is the OpenAPI document that nodes serve, and the operations that requests of the
// tests have used with success.
type httpDocument struct {
	*openapi3.T
	router routers.Router
	mu     sync.Mutex
	used   map[string]bool
}

// documentOf loads the document of a node. Fields that it does not describe are errors, although
// clients must accept them.
func documentOf(t *testing.T, n *nodetest.Node) *httpDocument {
	t.Helper()
	_, text := n.Get(t, "/v1/openapi.json")
	doc, err := openapi3.NewLoader().LoadFromData([]byte(text))
	if err != nil {
		t.Fatal(err)
	}
	if err := doc.Validate(t.Context(), openapi3.IsOpenAPI31OrLater()); err != nil {
		t.Fatal(err)
	}
	for _, s := range doc.Components.Schemas {
		if s.Value.Type.Is("object") {
			s.Value.AdditionalProperties = openapi3.AdditionalProperties{Has: new(false)}
		}
	}
	router, err := gorillamux.NewRouter(doc)
	if err != nil {
		t.Fatal(err)
	}
	return &httpDocument{T: doc, router: router, used: map[string]bool{}}
}

// check validates a request and its response. The requests that a test expects to fail may be
// invalid.
func (d *httpDocument) check(t *testing.T, req *http.Request, body string, resp *http.Response, answer []byte) {
	t.Helper()
	route, params, err := d.router.FindRoute(req)
	if err != nil {
		t.Errorf("%s %s is not in the document: %v", req.Method, req.URL, err)
		return
	}
	stream := resp.Header.Get("Content-Type") == "text/event-stream"
	options := &openapi3filter.Options{IncludeResponseStatus: true, AuthenticationFunc: openapi3filter.NoopAuthenticationFunc, ExcludeResponseBody: stream}
	req.Body = io.NopCloser(strings.NewReader(body))
	in := &openapi3filter.RequestValidationInput{Request: req, PathParams: params, Route: route, Options: options}
	if resp.StatusCode < 300 {
		if err := openapi3filter.ValidateRequest(t.Context(), in); err != nil {
			t.Errorf("%s %s %s contradicts the document: %v", req.Method, req.URL, body, err)
		}
		d.mu.Lock()
		d.used[req.Method+" "+route.Path] = true
		d.mu.Unlock()
	}
	out := &openapi3filter.ResponseValidationInput{RequestValidationInput: in, Status: resp.StatusCode, Header: resp.Header, Options: options,
		Body: io.NopCloser(bytes.NewReader(answer))}
	if err := openapi3filter.ValidateResponse(t.Context(), out); err != nil {
		t.Errorf("the response to %s %s contradicts the document: %v\n%s", req.Method, req.URL, err, answer)
	}
}

// events returns the events of a stream up to one of the type last. schema is that of their data.
func (d *httpDocument) events(t *testing.T, n *nodetest.Node, path, schema, last string) (types []string, data map[string]any) {
	t.Helper()
	_, addr := n.Serves()
	req, err := http.NewRequestWithContext(testkit.Context(t, time.Minute), http.MethodGet, "http://"+addr+path, nil)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := nodetest.HTTP(t).Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(resp.Body)
		t.Fatalf("%s: %s %s", path, resp.Status, text)
	}
	d.check(t, req, "", resp, nil)
	in := bufio.NewScanner(resp.Body)
	for in.Scan() {
		switch name, value, _ := strings.Cut(in.Text(), ": "); name {
		case "event":
			types = append(types, value)
		case "data":
			data = nil
			if err := json.Unmarshal([]byte(value), &data); err != nil {
				t.Fatal(err)
			}
			if err := d.Components.Schemas[schema].Value.VisitJSON(data, openapi3.EnableJSONSchema2020()); err != nil {
				t.Errorf("event %s of %s contradicts the document: %v", value, path, err)
			}
			if types[len(types)-1] == last {
				return types, data
			}
		}
	}
	t.Fatalf("%s ended without %s, after %v: %v", path, last, types, in.Err())
	return nil, nil
}

// TestHTTPDocument validates a successful response of each operation, and errors, against the
// document.
func TestHTTPDocument(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 3, "http.admin.tokens="+nodetest.TokenFile(t), "rebalance.delay.ms=0", "offsets.topic.replication.factor=2", "offsets.topic.num.partitions=1",
			"transaction.state.log.replication.factor=2", "transaction.state.log.num.partitions=1",
			"bucket=file:///bucket")
		doc := documentOf(t, c.Nodes[0])
		for _, n := range c.Nodes {
			n.Check = doc.check
		}
		n := c.Nodes[0]
		n.Change(t, "POST /v1/topics", `{"name": "orders", "partitions": 4, "replicas": 2, "config": {"retention.ms": "-1"}}`)
		c.AwaitFullISR("orders")
		n.Change(t, "POST /v1/topics/orders/records", `{"key": "a", "value": {"id": 1}, "headers": {"b": "c"}, "partition": 3}`)
		for _, route := range []string{"count?group_by=id&interval=1h", "latest?key=a", "latest/export"} {
			if status, text := n.Request(t, "GET /v1/topics/orders/"+route, ""); status != 200 {
				t.Errorf("%s: %d %s", route, status, text)
			}
		}
		offsets := kadm.Offsets{}
		offsets.AddOffset("orders", 0, 0, -1)
		if err := kadm.NewClient(c.Client()).CommitAllOffsets(testkit.Context(t, time.Minute), "readers", offsets); err != nil {
			t.Fatal(err)
		}
		for _, n := range c.Nodes { // one of them coordinates the group, the others return 421
			n.Request(t, "GET /v1/groups/readers", "")
			n.Request(t, "GET /v1/explain/orders/0", "")
		}
		requestGroups(t, c)
		requestDeadLetters(t, n)
		n.Change(t, "PUT /v1/nodes/3/drain", "")
		if types, data := doc.events(t, n, "/v1/rebalance/progress?node=3", "Progress", "done"); data["replicas"] != 0.0 {
			t.Errorf("events %v, the last with %v", types, data)
		}
		if status, _ := n.Request(t, "GET /v1/rebalance/progress?node=3", "", "Last-Event-ID", "end"); status != http.StatusNoContent {
			t.Errorf("reconnection to a stream that ended: %d", status)
		}
		before := n.Image().Offset()
		n.Change(t, "DELETE /v1/nodes/3/drain", "")
		doc.events(t, n, fmt.Sprintf("/v1/events?after=%d", before), "Event", "ConfigChanged")
		n.Change(t, "PATCH /v1/rebalance", `{"enabled": false}`)
		doc.events(t, n, "/v1/rebalance/progress", "Progress", "done") // planned moves do not start
		n.Change(t, "PATCH /v1/rebalance", `{"enabled": true}`)
		produceEach(t, c.Client(), "orders", "erased=1")
		postErasure(t, n, "", `{"keys": ["erased"]}`)
		n.WantJSON(t, "GET /v1/erasures/1", `200 "records": 1`)
		c.Stop(1)
		testkit.Eventually(t, "node 2 is fenced", func() bool { return n.Image().Broker(2).Fenced })
		n.Change(t, "PUT /v1/moves/orders/0", `{"to": [2]}`)
		for request, want := range map[string]int{
			"GET /v1/openapi.json": 200, "GET /v1/cluster": 200, "GET /v1/audit": 200, "GET /v1/audit?topic=x": 404, "GET /v1/backups": 200, "GET /v1/backups/topics": 200, "GET /v1/region": 200, "POST /v1/audit {}": 201, "GET /v1/search?topic=orders&query=x": 200, "GET /v1/trace?query=key:x": 200, "GET /v1/tier/verify": 200, "GET /v1/backups?directory=x": 502, "GET /v1/topics?limit=1": 200, "GET /v1/topics/orders": 200, "GET /v1/groups": 200,
			`POST /v1/erasures?dry_run=true {"keys":["x"]}`: 200, "GET /v1/erasures": 200, "GET /v1/erasures/9": 404,
			"GET /v1/health": 200, "GET /v1/differences": 200, "GET /v1/rates": 200, "GET /v1/rates?node=9": 404, "GET /v1/timeline": 200, "GET /v1/timeline?category=x": 400, "GET /v1/racks": 200, "GET /v1/racks?topic=none": 404, "GET /v1/clients": 200, "GET /v1/clients?limit=0": 400,
			"GET /v1/permissions?request=GET+/v1/users&request=x": 200, "GET /v1/client-metrics": 200, "GET /v1/client-metrics?after=x": 400,
			"GET /v1/rebalance": 200, "GET /v1/rebalance?topic=orders&replicas=1": 200, "GET /v1/may-stop/1": 200, "GET /v1/rebalance?topic=orders&partition=1&to=1": 200, "GET /v1/rebalance?undrain=3": 200, "DELETE /v1/moves/orders/0": 200,
			`PATCH /v1/topics/orders {"config":{"retention.ms":null}}`: 200, "DELETE /v1/topics/orders?dry_run=true": 200,
			fmt.Sprintf(`PATCH /v1/cluster?dry_run=true {"level":%d}`, compat.Newest): 200, "DELETE /v1/nodes/2?dry_run=true": 409, "DELETE /v1/nodes/2?dry_run=true&lost=true": 200,
			"GET /v1/topics?limit=x": 400, "GET /v1/topics/x": 404, "GET /v1/explain/orders/x": 400, "GET /v1/explain/x/0": 404, "GET /v1/groups/x": 0,
			"GET /v1/rebalance?topic=orders&replicas=9": 409, "GET /v1/rebalance?topic=orders&partition=1&to=9": 400, "GET /v1/rebalance?drain=9": 400, "GET /v1/may-stop/9": 404, "GET /v1/rebalance/progress?node=x": 400,
			"GET /v1/rebalance/progress?node=1": 409, "GET /v1/events?after=x": 400, `POST /v1/topics {"name":""}`: 400, "DELETE /v1/topics/x": 404,
		} {
			method, rest, _ := strings.Cut(request, " ")
			path, body, _ := strings.Cut(rest, " ")
			if status, text := n.Request(t, method+" "+path, body); status != want && want != 0 {
				t.Errorf("%s: %d, want %d: %s", request, status, want, text)
			}
		}
		requestTopicsAndSubjects(t, doc)
		requestSettings(t, doc)
		requestTables(t, doc)
		requestAccess(t, doc)
		requestLinks(t, doc)
		var unused []string
		for path, item := range doc.Paths.Map() {
			for method := range item.Operations() {
				if !doc.used[method+" "+path] {
					unused = append(unused, method+" "+path)
				}
			}
		}
		if slices.Sort(unused); len(unused) > 0 {
			t.Errorf("no request with success of %v", unused)
		}
	})
}

// requestTables requests the tables of a node with a bucket.
func requestTables(t *testing.T, doc *httpDocument) {
	fs := vfstest.NewMem(0)
	if err := fs.MkdirAll("/bucket"); err != nil {
		t.Fatal(err)
	}
	n := nodetest.StartNode(t, nodetest.Load(t, "/data", "bucket=file:///bucket", "http.admin.tokens="+nodetest.TokenFile(t), "log.retention.check.interval.ms=1000"), fs)
	n.Check = doc.check
	n.Change(t, "POST /v1/topics", `{"name": "a.b", "config": {"chronik.table": "iceberg", "chronik.table.interval.ms": "1000",
		"chronik.table.latest": "true"}}`)
	n.Change(t, "POST /v1/topics", `{"name": "empty", "config": {"chronik.table": "iceberg"}}`)
	n.Change(t, "POST /v1/topics", `{"name": "plain"}`)
	nodetest.Produce(t, n, "a.b", 0, 10)
	requestRecords(t, n, "a.b", "plain")
	const tables = "GET /iceberg/v1/namespaces/topics/tables"
	testkit.Eventually(t, "the table has all records", func() bool {
		status, text := n.Get(t, "/v1/tables/a.b") // without the validation, which is expensive
		return status == 200 && strings.Contains(text, `"records": 10,`) && strings.Contains(text, `/latest"`)
	})
	const latest = "GET /iceberg/v1/namespaces/latest/tables"
	n.WantJSON(t, "GET /v1/tables/a.b", "200")
	for request, want := range map[string]string{
		"GET /v1/tables": `200 "topic": "a.b"`, "GET /v1/tables/plain": "404 has no table", "GET /v1/tables/x": "404 there is no topic x",
		"GET /iceberg/v1/config?warehouse=x": "200 GET /v1/{prefix}/namespaces", "GET /iceberg/v1/namespaces": `200 "topics"`, "GET /iceberg/v1/namespaces?parent=topics": `200 "namespaces": []`,
		"GET /iceberg/v1/namespaces/topics": `200 "topics"`, "GET /iceberg/v1/namespaces/x": "404 NoSuchNamespaceException", tables: `200 "name": "a.b"`,
		tables + "/a.b": "200 .metadata.json", tables + "/plain": "404 NoSuchTableException",
		"GET /iceberg/v1/namespaces/topics%1Fa/tables/b": `200 "chronik.topic": "a.b"`, // engines split names at each dot
		tables + "/empty": `200 "total-records": "0"`,
		latest:            `200 "name": "a.b"`, latest + "/a.b": "200 /latest/metadata/v", latest + "/empty": "404 set chronik.table.latest=true",
	} {
		status, text := n.Request(t, request, "")
		if code, part, _ := strings.Cut(want, " "); fmt.Sprint(status) != code || !strings.Contains(text, part) {
			t.Errorf("%s: %d, want %s: %s", request, status, want, text)
		}
	}
	if _, text := n.Get(t, "/metrics"); !strings.Contains(text, `chronik_table_records{topic="a.b"} 10`) {
		t.Error("the metrics lack the table")
	}
}

// requestLinks uses each operation on links.
func requestLinks(t *testing.T, doc *httpDocument) {
	source, n := nodetest.Start(t), nodetest.Start(t, "http.admin.tokens="+nodetest.TokenFile(t))
	for _, topic := range []string{"opened", "orders"} {
		nodetest.CreateTopic(t, kadm.NewClient(source.Client(t)), topic, 1)
	}
	addrs, _ := source.Serves()
	link := fmt.Sprintf(`{"name":"old","source":[%q]}`, addrs[0])
	n.Check = doc.check
	n.Change(t, "POST /v1/link-check?dry_run=true", link)
	n.Change(t, "POST /v1/links", link)
	testkit.Eventually(t, "the copy", func() bool {
		lag := nodetest.ViewOf[api.LinkStatusView](t, n, "/v1/links/old").Lag
		return lag.Partitions == 2 && lag.Unknown == 0
	})
	n.WantJSON(t, "GET /v1/links/old", "200")
	n.WantJSON(t, "GET /v1/links", "200")
	n.Change(t, "PATCH /v1/links/old", `{"bytes_per_second":1000}`)
	n.Change(t, "POST /v1/links/old/resume?dry_run=true", `{"topic":"orders","action":"recopy"}`)
	n.Change(t, "POST /v1/links/old/account?dry_run=true", `{}`)
	n.Change(t, "POST /v1/links/old/verify", `{}`)
	n.Change(t, "POST /v1/links/old/cutover?dry_run=true", `{"topics":["orders"]}`)
	testkit.Eventually(t, "the cutover", func() bool {
		return n.Change(t, "POST /v1/links/old/cutover", `{"topics":["opened"]}`).Progress.Step == api.LinkStepDone
	})
	n.Change(t, "POST /v1/links/old/back?dry_run=true", `{"topics":["opened"]}`)
	n.Change(t, "DELETE /v1/links/old", `{"topics":true}`)
}
