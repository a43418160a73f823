package nodes

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/node/http/api"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// producing is a cluster with a registry, and a topic of its own for each step.
type producing struct {
	*nodetest.Cluster
	t     *testing.T
	topic string
}

// post sends a body to a node. In the path, TOPIC and CLUSTER are replaced. The response must have
// the status and contain the texts, which are written without white space between tokens.
func (p producing) post(node int, path, contentType, body string, status int, texts ...string) string {
	p.t.Helper()
	n := p.Nodes[node]
	path = strings.NewReplacer("TOPIC", p.topic, "CLUSTER", n.Image().ClusterID()).Replace(path)
	got, text := n.Request(p.t, "POST "+path, body, "Content-Type", contentType)
	compact := strings.ReplaceAll(strings.Join(strings.Fields(text), " "), `": `, `":`)
	compact = strings.ReplaceAll(compact, `, "`, `,"`)
	for _, want := range texts {
		if !strings.Contains(compact, want) {
			got = -got
		}
	}
	if got != status {
		p.t.Errorf("POST %s %.200s: status %d, want %d with %q: %.1000s", path, body, max(got, -got), status, texts, text)
	}
	return text
}

// v1 posts as `curl -d` does.
func (p producing) v1(query, body string, status int, texts ...string) string {
	p.t.Helper()
	return p.post(0, "/v1/topics/TOPIC/records"+query, "application/x-www-form-urlencoded", body, status, texts...)
}

// stored returns all records of the topic.
func (p producing) stored() (records []*kgo.Record) {
	p.t.Helper()
	ctx, client := testkit.Context(p.t, time.Minute), p.Client(kgo.ConsumeTopics(p.topic))
	defer client.Close()
	ends, err := kadm.NewClient(client).ListEndOffsets(ctx, p.topic)
	if err != nil || ends.Error() != nil {
		p.t.Fatal(err, ends.Error())
	}
	count := 0
	ends.Each(func(end kadm.ListedOffset) { count += int(end.Offset) })
	for len(records) < count && ctx.Err() == nil {
		records = append(records, client.PollFetches(ctx).Records()...)
	}
	return records
}

// wantStored compares the records of a topic with one partition with lines of key, value and
// headers.
func (p producing) wantStored(want ...string) {
	p.t.Helper()
	show := func(b []byte) string {
		if b == nil {
			return "null"
		}
		return fmt.Sprintf("%q", b)
	}
	var got []string
	for _, r := range p.stored() {
		line := show(r.Key) + " " + show(r.Value)
		for _, h := range r.Headers {
			line += " " + h.Key + "=" + show(h.Value)
		}
		got = append(got, line)
	}
	if got, want := strings.Join(got, "\n"), strings.Join(want, "\n"); got != want {
		p.t.Errorf("the topic has\n%.2000s\nwant\n%s", got, want)
	}
}

const countSchema = `{"type": "record", "name": "Count", "fields": [{"name": "n", "type": ["null", "long"]}]}`

func TestProduceOverHTTP(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 3, "http.admin.tokens="+nodetest.TokenFile(t), nodetest.WithRegistry)
		for _, test := range []struct {
			name, topic string
			run         func(producing)
		}{
			{"forms", `"partitions": 1`, producing.forms},
			{"refusals", `"partitions": 1`, producing.refusals},
			{"keys", `"partitions": 6`, producing.keys},
			{"hashes", `"partitions": 7`, producing.partitioners},
			{"search", `"partitions": 1`, producing.searchLines},
			{"rules", `"partitions": 1, "config": {"cleanup.policy": "compact", "max.message.bytes": "500"}`, producing.rules},
			{"schemas", `"partitions": 1, "config": {"confluent.value.schema.validation": "true"}`, producing.withSchemas},
			{"duplicates", `"partitions": 1, "config": {"chronik.dedup.header": "id"}`, producing.duplicates},
			{"v2", `"partitions": 1`, producing.v2},
			{"v3", `"partitions": 1`, producing.v3},
			{"confluent", `"partitions": 2`, producing.likeConfluent},
			{"expansion", `"partitions": 1`, producing.expansion},
			{"marked", `"partitions": 1`, producing.byteOrderMarks},
			{"reused", `"partitions": 1`, producing.reusedConnection},
			{"stream", `"partitions": 1`, producing.stream},
			{"quota", `"partitions": 1`, producing.quota},
			{"failover", `"partitions": 3`, producing.failover},
		} {
			nodetest.Step(t, test.name, func(t *testing.T) {
				c.Nodes[0].Change(t, "POST /v1/topics", fmt.Sprintf(`{"name": %q, %s}`, test.name, test.topic))
				test.run(producing{c, t, test.name})
			})
		}
	})
}

func (p producing) forms() {
	for node := range p.Nodes {
		p.post(node, "/v1/topics/TOPIC/records", "application/json", `{"value": "x"}`, 200, fmt.Sprintf(`"offset":%d,`, node))
	}
	p.v1("", `[{"key": "", "value": null, "timestamp": 1764576000000}, {"value": { "id":  73314510714175488 }}]`, 200,
		`"outcome":"written","partition":0,"offset":3,"timestamp":1764576000000`)
	p.v1("", `{"key_base64": "/w==", "headers": [{"name": "a", "value": null}, {"name": "a", "value_base64": "AA=="}]}
		{"topic": "read", "offset": 7, "key": null, "value": "<b>", "value_info": {"type": "text"}, "headers": {"b": ""}}`, 200)
	p.v1("?format=raw&key=k&header=a%3D1&header=a%3D2", "\xff{\n", 200)
	p.v1("?format=raw", "", 200)
	p.v1("?dry_run=true", `{"value": "no"}`, 200, `"outcome":"checked"`)
	p.wantStored(`null "x"`, `null "x"`, `null "x"`, `"" null`, `null "{ \"id\":  73314510714175488 }"`,
		`"\xff" null a=null a="\x00"`, `null "<b>" b=""`, `"k" "\xff{\n" a="1" a="2"`, `null ""`)
	p.post(1, "/v1/topics/created/records?dry_run=true", "", `{"value": "x"}`, 404)
	p.post(1, "/v1/topics/created/records", "", `{"value": "x"}`, 200)
}

func (p producing) refusals() {
	const good = `{"value": "good"}`
	for body, want := range map[string]string{
		"": "no record", "hello": "format=raw", `{"id": 1}`: "format=raw", "{}": "no key, value or headers", "[" + good: "no end",
		"[" + good + ",": "no end", good + "]": "after record 1", good + `{"value": "x", "cut": true}`: "record 2: the record was cut",
		good + `{"value_base64": "!"}`: "value_base64", "{\"value\": \"\xff\"}": "not UTF-8", `{"value_json": 1}`: "parameter schema",
		strings.Repeat(`{"key":1}`, 100_001): "more than 100000 records",
	} {
		p.v1("", body, 400, want)
	}
	for _, query := range []string{"dryrun=true", "format=x", "partition=x", "header=a", "message=M", "schema=0", "key=a&key=b", "schema=none"} {
		p.v1("?"+query, good, 400, `"field":`)
	}
	p.v1("", good+`{"value": "x", "partition": 1}`, 404, "no partition 1", "partition=-1")
	if status, text := p.Nodes[0].Request(p.t, "POST /v1/topics/refusals/records?format=raw", good,
		"Authorization", "Bearer "+nodetest.AliceToken, "Content-Encoding", "gzip"); status != 415 {
		p.t.Errorf("a compressed body: %d %s", status, text)
	}
	p.post(0, "/v1/topics/a%20b/records", "", good, 400, "INVALID_TOPIC")
	_, addr := p.Nodes[0].Serves()
	req, _ := http.NewRequest("POST", "http://"+addr+"/v1/topics/refusals/records?format=raw",
		io.MultiReader(strings.NewReader(strings.Repeat("x", 16<<20+1)))) // without Content-Length
	req.Header.Set("Authorization", "Bearer "+nodetest.AliceToken)
	req.Close = true
	if resp, err := nodetest.HTTP(p.t).Do(req); err != nil || resp.Body.Close() != nil || resp.StatusCode != 413 {
		p.t.Errorf("a large body: %v, %v", resp, err)
	}
	if status, text := p.Nodes[0].Request(p.t, "POST /v1/topics/refusals/records", good,
		"Authorization", "", "Sec-Fetch-Site", "cross-site"); status != 403 {
		p.t.Errorf("from another site: %d %s", status, text)
	}
	p.wantStored()
}

// keys sends several batches to each leader.
func (p producing) keys() {
	var body strings.Builder
	for i := range 400 {
		fmt.Fprintf(&body, `{"key": "%d", "value": "%s"}`, i, strings.Repeat("v", 20_000))
	}
	var view api.ProducedView
	_ = json.Unmarshal([]byte(p.v1("", body.String(), 200)), &view)
	records, reference := p.stored(), kgo.StickyKeyPartitioner(nil).ForTopic(p.topic)
	if len(records) != 400 || len(view.Records) != 400 {
		p.t.Fatalf("%d records, %d outcomes", len(records), len(view.Records))
	}
	for _, r := range records {
		var i int
		_, _ = fmt.Sscan(string(r.Key), &i)
		if out := view.Records[i]; out.Partition != r.Partition || int64(out.Offset) != r.Offset || int(r.Partition) != reference.Partition(r, 6) {
			p.t.Fatalf("key %d is at %d/%d, its outcome %+v", i, r.Partition, r.Offset, out)
		}
	}
}

func (p producing) withSchemas() {
	const v2 = "application/vnd.kafka.avro.v2+json"
	p.post(1, "/topics/TOPIC", v2, fmt.Sprintf(`{"value_schema": %q, "records": [{"value": {"n": {"long": 1}}}]}`, countSchema), 200,
		`"key_schema_id":null,"value_schema_id":1`)
	p.post(2, "/topics/TOPIC", v2, `{"value_schema_id": 1, "records": [{"value": {"n": 2}}]}`, 200, `"offset":1`)
	p.post(0, "/topics/TOPIC", v2, `{"value_schema_id": 1, "records": [{"key": 1}]}`, 422, "42201")
	p.post(0, "/topics/TOPIC", v2, `{"records": [{"value": 1}]}`, 422, "42202")
	p.post(0, "/topics/TOPIC", v2, `{"value_schema_id": 1, "records": [{"value": 1}]}`, 422, "42203")
	p.post(0, "/topics/TOPIC", v2, `{"value_schema": "{", "records": [{"value": 1}]}`, 422, "42205")
	p.post(0, "/topics/TOPIC", v2, `{"value_schema_id": 99, "records": [{"value": 1}]}`, 422, "42207")
	p.post(0, "/v3/clusters/CLUSTER/topics/TOPIC/records", "application/json", `{"value": {"data": {"n": 3}},
		"key": {"type": "PROTOBUF", "subject_name_strategy": "RECORD_NAME", "schema": "syntax = \"proto3\"; message K { int32 k = 1; }", "data": {"k": 1}}}`,
		200, `"value":{"type":"AVRO","subject":"schemas-value","schema_id":1,"schema_version":1,"size":7}`, `"subject":"K"`)
	p.v1("?schema=schemas-value@1&key_schema=2&key_message=K", `{"key": {"k": 2}, "value": {"n": 4}} {"key_json": {"k": 3}}`, 200)
	p.v1("?schema=schemas-value", `{"value": {"n": 5}} {"value": {"n": "x"}}`, 400, "record 2: the value does not fit version 1 of schemas-value")
	p.v1("", `{"value": "not encoded"}`, 400, "INVALID_RECORD")
	const avro, proto = `"\x00\x00\x00\x00\x01\x02`, `"\x00\x00\x00\x00\x02\x00\b`
	p.wantStored("null "+avro+`\x02"`, "null "+avro+`\x04"`, proto+`\x01" `+avro+`\x06"`, proto+`\x02" `+avro+`\b"`, proto+`\x03" null`)

	const payment = `{"type": "record", "name": "P", "fields": [{"name": "sum", "type": {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}}]}`
	p.post(0, "/v3/clusters/CLUSTER/topics/TOPIC/records/", "application/json",
		fmt.Sprintf(`{"key": {"type": "AVRO", "schema": %q, "data": {"sum": "09"}}}`, payment), 200, `"error_code":200`)
	p.post(0, "/topics/TOPIC/", v2, `{"key_schema_id": 3, "records": [{"key": {"sum": "09"}}]}`, 200)
	// The bytes beside the JSON have the unknown field 15.
	p.v1("?key_schema=2", `{"key": "\u0000\u0000\u0000\u0000\u0009\u0000\b\u0004x\u0001", "key_json": {"k": 4}}`, 200)
	for i, want := range []string{"\x00\x00\x00\x00\x03\x0409", "\x00\x00\x00\x00\x03\x0409", "\x00\x00\x00\x00\x02\x00\b\x04x\x01"} {
		if got := p.stored()[5+i].Key; string(got) != want {
			p.t.Errorf("key %d is %q, want %q", 5+i, got, want)
		}
	}
}

func (p producing) v2() {
	const binary, text = "application/vnd.kafka.binary.v2+json", "application/vnd.kafka.json.v2+json"
	p.post(1, "/topics/TOPIC", binary, `{"records": [{"key": "a2V5", "value": ""}, {"value": null, "partition": 0}]}`, 200,
		`{"offsets":[{"partition":0,"offset":0,"error_code":null,"error":null},{"partition":0,"offset":1,"error_code":null,"error":null}],`+
			`"key_schema_id":null,"value_schema_id":null}`)
	p.post(2, "/topics/TOPIC/partitions/0", text, `{"records": [{"key": "k", "value": {"id": 73314510714175488}}]}`, 200)
	p.post(0, "/topics/TOPIC", text, `{"records": [{"value": "`+strings.Repeat("x", 2<<20)+`"}]}`, 200, `"offset":null,"error_code":50002`)
	p.post(0, "/topics/TOPIC/partitions/1", text, `{"records": [{"value": 1}]}`, 404, `"error_code":40402`)
	p.post(0, "/topics/TOPIC", "text/plain", `{"records": [{"value": 1}]}`, 415, `"error_code":415`)
	p.post(0, "/topics/TOPIC?dry_run=true", text, `{"records": [{"value": 1}]}`, 400)
	for _, body := range []string{`{"records": []}`, `{"records": [null]}`, `{"records": [{"value": "!"}]}`, `{"records": [{"headers": []}]}`} {
		p.post(0, "/topics/TOPIC", binary, body, 422, `"error_code":422`)
	}
	if status, body := p.Nodes[0].Request(p.t, "POST /topics/v2", "{}", "Authorization", "Bearer wrong"); status != 401 ||
		!strings.Contains(body, `"error_code": 40101`) {
		p.t.Errorf("with a wrong token: %d %s", status, body)
	}
	p.wantStored(`"key" ""`, "null null", `"\"k\"" "{\"id\":73314510714175488}"`)
}

func (p producing) v3() {
	const path, kind = "/v3/clusters/CLUSTER/topics/TOPIC/records", "application/json"
	id := p.Nodes[0].Image().ClusterID()
	for path, want := range map[string]string{"": `"cluster_id":"` + id, "/" + id: `"kind":"KafkaCluster"`, "/x": `"error_code":404`, "/x/acls": `"error_code": 404`} {
		if _, text := p.Nodes[1].Get(p.t, "/v3/clusters"+path); !strings.Contains(text, want) {
			p.t.Errorf("GET /v3/clusters%s: %s", path, text)
		}
	}
	p.post(1, path, kind, `{"partition_id": 0, "headers": [{"name": "h", "value": "MQ=="}, {"name": "h"}], "timestamp": "2025-12-01T09:00:00+01:00",
		"key": {"type": "BINARY", "data": "Zm9v"}, "value": {"type": "JSON", "data": {"a": 1}}}`, 200,
		`{"error_code":200,"cluster_id":"`+id+`","topic_name":"v3","partition_id":0,"offset":0,"timestamp":"2025-12-01T08:00:00.000Z",`+
			`"key":{"type":"BINARY","size":3},"value":{"type":"JSON","size":7}}`)
	p.post(2, path+":batch", kind, `{"entries": [{"id": "a", "partition_id": 5}, {"id": "b", "value": {"type": "STRING", "data": "s"}},
		{"id": "c", "value": {"type": "AVRO", "data": 1}}]}`, 207,
		`"failures":[{"id":"a","error_code":40402,`, `{"id":"c","error_code":400,`, `"successes":[{"id":"b","cluster_id":`)
	p.post(0, path+":batch", kind, `{"entries": [{"id": "a"}, {"id": "a"}]}`, 400)
	p.post(0, path+":batch", kind, `{"entries": []}`, 400)
	p.post(0, path+":batch", kind, `{"entries": [],}`, 400, "at byte 16")
	p.post(0, "/v1/topics/TOPIC/copy", kind, `{"to": "v3",}`, 400, "at byte 13")
	p.post(0, path, kind, "", 422)
	p.post(0, path, kind, "nonsense", 400)
	p.post(0, "/v3/clusters/other/topics/TOPIC/records", kind, "{}", 404, id)
	p.wantStored(`"foo" "{\"a\":1}" h="1" h=null`, `null "s"`)
}

// likeConfluent has what clients of Confluent's proxy rely on without knowing it.
func (p producing) likeConfluent() {
	const v2, v3 = "application/vnd.kafka.json.v2+json", "/v3/clusters/CLUSTER/topics/TOPIC/records"
	p.post(0, "/topics/TOPIC/partitions/1", v2, `{"records": [{"partition": "0"}]}`, 200, `"partition":0,`)
	// The bytes of a key decide its partition, so they must not depend on the client's escapes.
	p.post(0, "/topics/TOPIC/partitions/0", v2, `{"records": [
		{"key": {"M\u00fcller": ["\u003c\/\u000a\u001b\"\\", "\ud83d\ude00", 73314510714175488]}},
		{"key": {"Müller": ["</\n\u001B\u0022\\", "😀", 73314510714175488]}}]}`, 200)
	report := p.post(0, v3, "application/json",
		`{"partition_id": "0", "timestamp": 1764576000.25, "key": {"type": "JSON", "data": null}}`, 200,
		`"timestamp":"2025-12-01T08:00:00.250Z"`, `"size":-1`)
	if !strings.HasSuffix(report, "}\r\n") {
		p.t.Errorf("the report ends with %q", report[len(report)-3:])
	}
	p.post(0, v3, "application/json", `{"timestamp": 1764576000000}`, 200, `"error_code":400`, "seconds")
	p.post(0, v3, "application/json", `{"timestamp": "1969-12-31T23:59:00Z"}`, 200, `"error_code":400`)
	p.post(0, v3, "application/json", `{"partition_id": "x"}`, 200, `"error_code":400`)
	key := fmt.Sprintf("%q null", `{"Müller":["</\n\u001B\"\\","\uD83D\uDE00",73314510714175488]}`)
	p.wantStored("null null", key, key, "null null")
}

// expansion sends small requests whose records would be huge.
func (p producing) expansion() {
	const want = "more than 64 MiB"
	long := strings.Repeat("x", 100_000)
	p.v1("?dry_run=true&key="+long, strings.Repeat(`{"value": 1}`, 1000), 413, want)
	p.v1("?dry_run=true"+strings.Repeat("&header=a%3D", 1000), strings.Repeat(`{"value": 1}`, 2000), 413, want)
	withDefault := `{"type": "record", "name": "D", "fields": [{"name": "d", "type": "string", "default": "` + long + `"}]}`
	p.post(0, "/topics/TOPIC", "application/vnd.kafka.avro.v2+json",
		fmt.Sprintf(`{"value_schema": %q, "records": [%s{}]}`, withDefault, strings.Repeat(`{"value": {}},`, 1000)), 413, want)
	var entries []string
	for i := range 1000 {
		entries = append(entries, fmt.Sprintf(`{"id": "%d", "value": {"data": {}}}`, i))
	}
	p.post(0, "/v3/clusters/CLUSTER/topics/TOPIC/records:batch", "application/json",
		`{"entries": [`+strings.Join(entries, ",")+`]}`, 413, want)
	p.wantStored()
}

// byteOrderMarks sends files that were saved on Windows.
func (p producing) byteOrderMarks() {
	const mark, v3 = "\ufeff", "/v3/clusters/CLUSTER/topics/TOPIC/records"
	p.v1("", mark+`[{"value": 1}]`, 200)
	p.post(0, "/topics/TOPIC", "application/vnd.kafka.json.v2+json", mark+`{"records": [{"value": 2}]}`, 200)
	p.post(0, v3, "application/json", mark+`{"value": {"type": "JSON", "data": 3}}`, 200)
	p.post(0, "/v1/topics/TOPIC/copy", "application/json", mark+`{"partition": 0, "offset": 0, "to": "marked"}`, 200)
	p.v1("?format=raw", mark, 200)
	p.wantStored(`null "1"`, `null "2"`, `null "3"`, `null "1"`, `null "\ufeff"`)
}

// reusedConnection sends further requests after a stream that has ended with an error.
func (p producing) reusedConnection() {
	_, addr := p.Nodes[0].Serves()
	client := &http.Client{Transport: &http.Transport{DialContext: nodetest.Dial(p.t)}}
	defer client.CloseIdleConnections()
	for range 300 {
		req, _ := http.NewRequest("POST", "http://"+addr+"/v3/clusters/"+p.Nodes[0].Image().ClusterID()+"/topics/reused/records",
			strings.NewReader(`{"value": {"type": "JSON", "data": 1}} }`))
		req.Header = http.Header{"Authorization": {"Bearer " + nodetest.AliceToken}, "Content-Type": {"application/json"}}
		resp, err := client.Do(req)
		if err != nil {
			p.t.Fatal(err)
		}
		text, _ := io.ReadAll(resp.Body)
		if _ = resp.Body.Close(); !strings.HasPrefix(string(text), `{"error_code":200`) {
			p.t.Fatal(string(text))
		}
	}
}

// stream gets each report before it sends the next record, and then sends many at once.
func (p producing) stream() {
	_, addr := p.Nodes[1].Serves()
	in, out := io.Pipe()
	defer out.Close()
	req, _ := http.NewRequestWithContext(testkit.Context(p.t, time.Minute), "POST",
		"http://"+addr+"/v3/clusters/"+p.Nodes[0].Image().ClusterID()+"/topics/stream/records", in)
	req.Header = http.Header{"Authorization": {"Bearer " + nodetest.AliceToken}, "Content-Type": {"application/json"}}
	req.Close = true
	const small = `{"value": {"type": "JSON", "data": 1}}`
	go io.WriteString(out, small)
	resp, err := nodetest.HTTP(p.t).Do(req)
	if err != nil {
		p.t.Fatal(err)
	}
	defer resp.Body.Close()
	reports := bufio.NewScanner(resp.Body)
	want := func(text string) {
		p.t.Helper()
		if !reports.Scan() || !strings.Contains(reports.Text(), text) {
			p.t.Fatalf("report %q, want %s: %v", reports.Text(), text, reports.Err())
		}
	}
	want(`"offset":0,`)
	_, _ = io.WriteString(out, `{"unknown": 1} null `)
	want(`"error_code":400`)
	want(`"error_code":400`)
	large := `{"value": {"type": "STRING", "data": "` + strings.Repeat("x", 300<<10) + `"}}`
	go io.WriteString(out, strings.Repeat(large+strings.Repeat(small, 1499), 2)+"}"+small)
	for i := range 3000 {
		want(fmt.Sprintf(`"offset":%d,`, i+1))
	}
	want(`"error_code":400`)
	if reports.Scan() || len(p.stored()) != 3001 {
		p.t.Errorf("the stream has continued after malformed JSON: %s", reports.Text())
	}
}

func (p producing) quota() {
	alter := func(op kadm.AlterClientQuotaOp) {
		op.Key = "producer_byte_rate"
		entry := kadm.AlterClientQuotaEntry{Entity: kadm.ClientQuotaEntity{{Type: "user", Name: new("alice")}}, Ops: []kadm.AlterClientQuotaOp{op}}
		if _, err := kadm.NewClient(p.Client()).AlterClientQuotas(testkit.Context(p.t, time.Minute), []kadm.AlterClientQuotaEntry{entry}); err != nil {
			p.t.Fatal(err)
		}
		nodetest.ImagesEqual(p.t, p.Cluster)
	}
	alter(kadm.AlterClientQuotaOp{Value: 100})
	defer alter(kadm.AlterClientQuotaOp{Remove: true})
	p.v1("?format=raw", strings.Repeat("x", 100_000), 200)
	p.v1("?format=raw", "x", 429, "producer_byte_rate", `"outcome":"failed"`)
}

// failover stops a leader under load. Every request succeeds, and no record is there twice.
func (p producing) failover() {
	p.AwaitFullISR(p.topic)
	var sent atomic.Int64
	var stopped atomic.Bool
	var writers sync.WaitGroup
	first := p.Nodes[0]
	for range 4 {
		writers.Go(func() {
			for !stopped.Load() {
				n := sent.Add(1)
				body := fmt.Sprintf(`{"value": "%d", "partition": %d}`, n, n%3)
				if status, text := first.Request(p.t, "POST /v1/topics/failover/records", body); status != 200 {
					p.t.Errorf("record %d: %d %s", n, status, text)
				}
			}
		})
	}
	progress := func() {
		from := sent.Load()
		testkit.Eventually(p.t, "records are written", func() bool { return sent.Load() > from+30 })
	}
	progress()
	p.Stop(1)
	progress()
	stopped.Store(true)
	writers.Wait()
	records, seen := p.stored(), map[string]bool{}
	for _, r := range records {
		seen[string(r.Value)] = true
	}
	if len(records) != int(sent.Load()) || len(seen) != len(records) {
		p.t.Errorf("%d records were sent; the topic has %d, %d of them different", sent.Load(), len(records), len(seen))
	}
}

// A user who may write one topic reaches neither other topics nor their schemas, and cannot hold
// more than the node's limits.
func TestProduceOverHTTPWithOneRight(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.StartSecured(t, nodetest.WithRegistry)
		rule := kadm.NewACLs().Topics("payroll").Allow("User:nobody").Operations(kadm.OpWrite).AllowHosts()
		if _, err := kadm.NewClient(n.Admin).CreateACLs(testkit.Context(t, time.Minute), rule.ResourcePatternType(kadm.ACLPatternLiteral)); err != nil {
			t.Fatal(err)
		}
		v3 := "/v3/clusters/" + n.Image().ClusterID() + "/topics/payroll/records"
		withSchema := func(subject string) string {
			return fmt.Sprintf(`{"value": {"type": "AVRO", "subject": %q, "schema": "\"long\"", "data": 1}}`, subject)
		}
		for _, step := range []struct{ token, path, body, want string }{
			{nodetest.AliceToken, v3, withSchema("secret-value"), `"schema_id":1`},
			{nodetest.NobodyToken, "/v1/topics/payroll/records", `{"value": "a"}`, `"written"`},
			{nodetest.NobodyToken, "/v1/topics/other/records", `{"value": "a"}`, "TOPIC_AUTHORIZATION_FAILED"},
			{nodetest.NobodyToken, "/v1/topics/payroll/records?schema=secret-value", `{"value": 1}`, "TOPIC_AUTHORIZATION_FAILED"},
			{nodetest.NobodyToken, "/v1/topics/payroll/records?schema=1", `{"value": 1}`, "not found in the subjects that the client may see"},
			{nodetest.NobodyToken, v3, withSchema("other-value"), `"error_code":40301`},
			{nodetest.NobodyToken, v3, withSchema("payroll-value"), `"error_code":200`},
		} {
			if _, text := n.Send(t, nodetest.Caller{Local: true, Token: step.token}, "POST", step.path, step.body); !strings.Contains(text, step.want) {
				t.Errorf("%s %s: %s, want %s", step.path, step.body, text, step.want)
			}
		}

		_, addr := n.Serves()
		answers := func(want int) func() bool {
			return func() bool {
				status, _ := n.Send(t, nodetest.Caller{Local: true, Token: nodetest.NobodyToken}, "POST", "/v1/topics/payroll/records?dry_run=true&format=raw", "x")
				return status == want
			}
		}
		var conns []net.Conn
		for range 128 {
			conn, err := nodetest.Dial(t)(t.Context(), "tcp", addr)
			if err != nil {
				t.Fatal(err)
			}
			conns = append(conns, conn)
			// The node asks for the body once the request has its slot.
			fmt.Fprintf(conn, "POST /v1/topics/payroll/records HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer %s\r\n"+
				"Expect: 100-continue\r\nContent-Length: 1\r\n\r\n", nodetest.NobodyToken)
			if line, _ := bufio.NewReader(conn).ReadString('\n'); !strings.Contains(line, " 100 ") {
				t.Fatalf("request %d: %s", len(conns), line)
			}
		}
		testkit.Eventually(t, "further requests are refused", answers(503))
		for _, conn := range conns {
			_ = conn.Close()
		}
		testkit.Eventually(t, "requests are served again", answers(200))
	})
}
