//go:build integration

package broker

import (
	"bufio"
	"bytes"
	"encoding/csv"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/node/api"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// recordsPage requests a page that has all its partitions.
func (n *testNode) recordsPage(t *testing.T, topic, query string) (page api.RecordsView) {
	t.Helper()
	testkit.Eventually(t, "all partitions can be read", func() bool {
		status, text := n.httpRequest(t, "GET /v1/topics/"+topic+"/records?"+query, "")
		if page = (api.RecordsView{}); status != 200 && status != 503 || json.Unmarshal([]byte(text), &page) != nil {
			t.Fatalf("%s?%s: %d %s", topic, query, status, text)
		}
		return status == 200 && !slices.ContainsFunc(page.Partitions, func(p api.PartitionRead) bool { return p.Error != "" })
	})
	return page
}

// allValues follows the cursors of a query.
func (n *testNode) allValues(t *testing.T, topic, query string) string {
	t.Helper()
	var values []string
	for page := (api.RecordsView{More: true}); page.More; {
		page = n.recordsPage(t, topic, query+"&cursor="+page.Next)
		for _, r := range page.Records {
			values = append(values, *r.Value)
		}
	}
	return strings.Join(values, " ")
}

// open starts a GET whose body the test reads bit by bit.
func (n *testNode) open(t *testing.T, path string, headers ...string) *http.Response {
	t.Helper()
	_, addr := n.Serves()
	req, err := http.NewRequestWithContext(testkit.Context(t, 3*time.Minute), http.MethodGet, "http://"+addr+path, nil)
	if err != nil {
		t.Fatal(err)
	}
	for i := 0; i < len(headers); i += 2 {
		req.Header.Set(headers[i], headers[i+1])
	}
	resp, err := (&http.Client{Transport: &http.Transport{DisableKeepAlives: true}}).Do(req)
	if err != nil || resp.StatusCode != 200 {
		t.Fatalf("%s: %+v, %v", path, resp, err)
	}
	t.Cleanup(func() { _ = resp.Body.Close() })
	return resp
}

// recordStream is a client of server-sent events.
type recordStream struct {
	*bufio.Scanner
	id string
}

// next returns the sorted values of the next records, or the error that ends the stream.
func (s *recordStream) next(t *testing.T, count int) string {
	t.Helper()
	var values []string
	for len(values) < count && s.Scan() {
		switch name, data, _ := strings.Cut(s.Text(), ": "); name {
		case "id":
			s.id = data
		case "data":
			var e api.RecordsEvent
			if err := json.Unmarshal([]byte(data), &e); err != nil {
				t.Fatal(err)
			}
			if e.Error != "" {
				return e.Error
			}
			for _, r := range e.Records {
				values = append(values, *r.Value)
			}
		}
	}
	slices.Sort(values)
	return strings.Join(values, " ")
}

func mustProduce(t *testing.T, client *kgo.Client, records ...*kgo.Record) {
	t.Helper()
	if err := client.ProduceSync(testkit.Context(t, time.Minute), records...).FirstErr(); err != nil {
		t.Fatal(err)
	}
}

func TestReadRecordsOverHTTP(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, "http.admin.tokens="+tokenFile(t), "schemas=127.0.0.1:0",
		"transaction.state.log.num.partitions=1", "offsets.topic.num.partitions=1")
	doc := documentOf(t, c.nodes[0])
	for _, n := range c.nodes {
		n.document = doc
	}
	for _, topic := range []string{"orders", "odd", "copies", "again", "transfers", "live"} {
		c.nodes[0].change(t, "POST /v1/topics", `{"name": "`+topic+`", "partitions": 3, "replicas": 3}`)
	}
	client := c.client(kgo.RecordPartitioner(kgo.ManualPartitioner()))
	t.Run("pages", func(t *testing.T) { readPages(t, c) })
	t.Run("transactions", func(t *testing.T) { readTransactions(t, c) })
	t.Run("odd records", func(t *testing.T) { readOddRecords(t, c, client) })
	t.Run("refusals", func(t *testing.T) { refuseReads(t, c.nodes[0]) })
	if groups, err := kadm.NewClient(client).ListGroups(testkit.Context(t, time.Minute)); err != nil || len(groups) > 0 {
		t.Errorf("groups after reading: %v, %v", groups, err)
	}
	t.Run("stream", func(t *testing.T) { streamThroughFailover(t, c, client) })
}

func readPages(t *testing.T, c *testCluster) {
	start := time.Now().Add(-time.Hour).UnixMilli()
	for i, codec := range []kgo.CompressionCodec{kgo.NoCompression(), kgo.GzipCompression(), kgo.SnappyCompression(), kgo.Lz4Compression(), kgo.ZstdCompression()} {
		var records []*kgo.Record
		for n := 2 * i; n < 2*i+2; n++ { // a key that compresses
			records = append(records, &kgo.Record{Topic: "orders", Partition: int32(n % 3), Key: make([]byte, 500), Value: fmt.Append(nil, n), Timestamp: time.UnixMilli(start + int64(n))})
		}
		mustProduce(t, c.client(kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchCompression(codec)), records...)
	}
	for query, want := range map[string]string{
		"limit=3": "9 8 7 6 5 4 3 2 1 0", "limit=4&order=oldest": "0 1 2 3 4 5 6 7 8 9", "max_bytes=1&partition=2,0": "9 8 6 5 3 2 0",
		"partition=0&offset=1&end_offset=3": "3 6", "offset=99": "", "end_offset=1": "2 1 0",
		fmt.Sprintf("limit=2&since=%d&until=%d", start+3, start+8): "3 4 5 6 7", fmt.Sprintf("until=%d", start+2): "1 0", "since=1m": "",
	} {
		for i, n := range c.nodes {
			if got := n.allValues(t, "orders", query); got != want {
				t.Errorf("node %d, %s: %s, want %s", i+1, query, got, want)
			}
		}
	}
}

func readTransactions(t *testing.T, c *testCluster) {
	client, ctx := c.client(kgo.TransactionalID("t"), kgo.RecordPartitioner(kgo.ManualPartitioner())), testkit.Context(t, time.Minute)
	write := func(value string) {
		if err := client.BeginTransaction(); err != nil {
			t.Fatal(err)
		}
		mustProduce(t, client, &kgo.Record{Topic: "transfers", Value: []byte(value)})
	}
	end := func(commit kgo.TransactionEndTry) {
		if err := client.EndTransaction(ctx, commit); err != nil {
			t.Fatal(err)
		}
	}
	write("committed")
	end(kgo.TryCommit)
	write("aborted")
	end(kgo.TryAbort)
	write("open")
	n := c.nodes[1]
	if got := n.allValues(t, "transfers", "isolation=read_uncommitted"); got != "open aborted committed" {
		t.Errorf("uncommitted: %s", got)
	}
	for _, order := range []string{"newest", "oldest"} { // the last offset below the open transaction is a marker
		if page := n.recordsPage(t, "transfers", "partition=0&order="+order); len(page.Records) != 1 || page.More || page.Partitions[0].To != 4 {
			t.Errorf("%s: %+v", order, page)
		}
	}
	n.wantRefused(t, map[string]string{"GET /v1/topics/transfers/records/0/2": "404 OFFSET_OUT_OF_RANGE"})
	end(kgo.TryAbort)
}

// Records that were read can be written again without loss: from a page, from an export and by a
// copy.
func readOddRecords(t *testing.T, c *testCluster, client *kgo.Client) {
	n := c.nodes[2]
	_, text := registryOf(t, n).send("POST", "/subjects/odd-value/versions", `{"schema":"{\"type\":\"record\",\"name\":\"R\",\"fields\":[{\"name\":\"id\",\"type\":\"long\"}]}"}`)
	if !strings.Contains(text, `"id":1`) {
		t.Fatal(text)
	}
	avro := []byte{0, 0, 0, 0, 1, 0xfe, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1}
	values := [][]byte{nil, {}, []byte("=1+1 <a>\u2028"), []byte(`{"id": 73314510714175488}`), {0xff, 0}, avro, {0, 0, 0, 0, 9, 1}, bytes.Repeat([]byte("x"), 300_000)}
	for _, v := range values {
		mustProduce(t, client, &kgo.Record{Topic: "odd", Key: v[:min(len(v), 3)], Value: v,
			Headers: []kgo.RecordHeader{{Key: "a"}, {Key: "a", Value: []byte{}}, {Key: "\xff", Value: []byte{0xfe}}}})
	}
	page := n.recordsPage(t, "odd", "order=oldest")
	var types []string
	for i, r := range page.Records {
		types = append(types, r.ValueInfo.Type)
		status, raw := n.httpRequest(t, fmt.Sprintf("GET /v1/topics/odd/records/0/%d/value", i), "")
		if raw != string(values[i]) || (status == 204) != (values[i] == nil) {
			t.Errorf("the download of value %d: %d %.50q", i, status, raw)
		}
	}
	if got := strings.Join(types, " "); got != "null empty text json binary schema binary text" {
		t.Fatalf("types %s", got)
	}
	if got, unknown := string(page.Records[5].ValueJSON), page.Records[6].ValueInfo; got != `{"id":9223372036854775807}` || unknown.SchemaID != "9" || unknown.Error == "" {
		t.Errorf("decoded %s; unknown schema: %+v", got, unknown)
	}
	_, cut := n.httpRequest(t, "GET /v1/topics/odd/records/0/7?cut=100", "")
	n.document = nil // it has only one form of the body
	if status, text := n.httpRequest(t, "POST /v1/topics/again/records", cut); len(cut) > 1000 || status != 400 {
		t.Errorf("a cut record of %d bytes is produced with %d %s", len(cut), status, text)
	}

	_, exported := n.httpRequest(t, "GET /v1/topics/odd/export", "")
	list, _ := json.Marshal(page.Records)
	for partition, body := range []string{exported, string(list)} {
		if status, text := n.httpRequest(t, fmt.Sprintf("POST /v1/topics/again/records?partition=%d", partition), body); status != 200 {
			t.Fatalf("%d %s", status, text)
		}
	}
	n.document = c.nodes[0].document
	const copying = `{"partition": 0, "offset": 0, "end_offset": 100, "to": "copies", "to_partition": 1, "keep_timestamps": true}`
	for _, query := range []string{"?dry_run=true", ""} {
		if status, text := n.httpRequest(t, "POST /v1/topics/odd/copy"+query, copying); status != 200 || !strings.Contains(text, `"records": 8`) {
			t.Errorf("copy%s: %d %s", query, status, text)
		}
	}
	for _, place := range [][2]string{{"again", "0"}, {"again", "1"}, {"copies", "1"}} {
		got := n.recordsPage(t, place[0], "order=oldest&partition="+place[1]).Records
		for i := range got {
			got[i].Topic, got[i].Partition = "odd", 0
		}
		if !reflect.DeepEqual(got, page.Records) {
			t.Errorf("the %d records in %v differ from the originals", len(got), place)
		}
	}
	_, text = n.httpRequest(t, "GET /v1/topics/odd/export?format=csv&offset=2&limit=4", "")
	rows, err := csv.NewReader(strings.NewReader(text)).ReadAll()
	if err != nil || len(rows) != 5 || rows[1][6] != "'=1+1 <a>\u2028" || rows[3][6] != "/wA=" || rows[4][6] != `{"id":9223372036854775807}` {
		t.Errorf("CSV %q, %v", rows, err)
	}
}

func refuseReads(t *testing.T, n *testNode) {
	const orders, invalid = "GET /v1/topics/orders/", "400 INVALID_REQUEST "
	backwards := n.recordsPage(t, "orders", "limit=1").Next
	copying := func(fields string) string { return `POST /v1/topics/orders/copy {"partition":0,` + fields + `}` }
	n.wantRefused(t, map[string]string{
		"GET /v1/topics/none/records": "404 UNKNOWN_TOPIC_OR_PARTITION", orders + "records?partition=3": "404 UNKNOWN_TOPIC_OR_PARTITION",
		orders + "records?limit=10001": invalid + "limit", orders + "records?offset=-1": invalid + "offset", orders + "records?from=1": invalid + "from",
		orders + "records?offset=1&since=1h": invalid + "since", orders + "records?offset=2&end_offset=1": invalid + "end_offset",
		"GET /v1/topics/odd/records?cursor=" + backwards: invalid + "cursor", orders + "stream?cursor=" + backwards: invalid + "cursor",
		orders + "records?order=oldest&cursor=" + backwards: invalid + "order", orders + "export?format=xml": invalid + "format",
		orders + "records/0/99": "404 OFFSET_OUT_OF_RANGE", orders + "records/0/0/header": invalid + "part",
		copying(`"to":"copies"`): invalid + "offset", copying(`"offset":99,"to":"copies"`): "404 OFFSET_OUT_OF_RANGE",
		copying(`"offset":0,"to":"none"`): "404 UNKNOWN_TOPIC_OR_PARTITION", copying(`"offset":0,"to":"copies","to_partition":3`): invalid + "to_partition",
	})
}

func streamThroughFailover(t *testing.T, c *testCluster, client *kgo.Client) {
	write := func(round string) {
		for p := range int32(3) {
			mustProduce(t, client, &kgo.Record{Topic: "live", Partition: p, Value: fmt.Append(nil, round, p)})
		}
	}
	c.awaitFullISR("live")
	write("a")
	newer := c.nodes[0].recordsPage(t, "live", "").Newer
	survivor := &recordStream{Scanner: bufio.NewScanner(c.nodes[0].open(t, "/v1/topics/live/stream").Body)}
	doomed := &recordStream{Scanner: bufio.NewScanner(c.nodes[1].open(t, "/v1/topics/live/stream?cursor="+newer).Body)}
	write("b")
	if got := survivor.next(t, 3) + "," + doomed.next(t, 3); got != "b0 b1 b2,b0 b1 b2" {
		t.Fatal(got)
	}
	c.stop(1)
	write("c")
	resumed := &recordStream{Scanner: bufio.NewScanner(c.nodes[2].open(t, "/v1/topics/live/stream", "Last-Event-ID", doomed.id).Body)}
	if got := survivor.next(t, 3) + "," + doomed.next(t, 1) + "," + resumed.next(t, 3); got != "c0 c1 c2,,c0 c1 c2" {
		t.Fatal(got)
	}
	lines := c.nodes[0].open(t, "/v1/topics/live/stream?format=jsonl&partition=1&offset=2")
	var first api.Record
	rest := json.NewDecoder(lines.Body)
	if err := rest.Decode(&first); err != nil || *first.Value != "c1" {
		t.Fatal(first, err)
	}
	c.nodes[0].change(t, "DELETE /v1/topics/live", "")
	var last api.RecordsEvent
	if got, err := survivor.next(t, 1), rest.Decode(&last); got != "the topic was deleted" || last.Error != got {
		t.Errorf("after the deletion: %q, %+v, %v", got, last, err)
	}
}

func TestOneUserCannotTakeAllStreams(t *testing.T) {
	t.Parallel()
	const path = "/v1/topics/payroll/stream"
	n := startSecured(t)
	_, addr := n.Serves()
	open := func(login func(*http.Request)) *http.Response {
		req, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+addr+path, nil)
		login(req)
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = resp.Body.Close() })
		return resp
	}
	reader := func(r *http.Request) { r.SetBasicAuth("reader", "of reader") }
	var last *http.Response
	for i := range 16 {
		if last = open(reader); last.StatusCode != http.StatusOK {
			t.Fatalf("stream %d: status %d", i, last.StatusCode)
		}
	}
	if got := open(reader).StatusCode; got != http.StatusTooManyRequests {
		t.Errorf("one more stream: status %d", got)
	}
	if got := open(func(r *http.Request) { r.Header.Set("Authorization", "Bearer "+aliceToken) }).StatusCode; got != http.StatusOK {
		t.Errorf("the stream of another user: status %d", got)
	}
	_ = last.Body.Close()
	testkit.Eventually(t, "a closed stream no longer counts", func() bool { return open(reader).StatusCode == http.StatusOK })
}

func TestStreamOfRecordsEndsWithAccess(t *testing.T) {
	t.Parallel()
	n := startSecured(t)
	req := &http.Request{Header: http.Header{}}
	req.SetBasicAuth("reader", "of reader")
	s := &recordStream{Scanner: bufio.NewScanner(n.open(t, "/v1/topics/payroll/stream?offset=0", "Authorization", req.Header.Get("Authorization")).Body)}
	if got := s.next(t, 1); !strings.Contains(got, recordValue) {
		t.Fatal(got)
	}
	// The client may still describe the topic, so the requests of an idle stream do not fail.
	adm, ctx := kadm.NewClient(n.admin), testkit.Context(t, time.Minute)
	deny := kadm.NewACLs().Topics("payroll").Deny("User:reader").DenyHosts().Operations(kadm.OpRead).ResourcePatternType(kadm.ACLPatternLiteral)
	if _, err := adm.CreateACLs(ctx, deny); err != nil {
		t.Fatal(err)
	}
	if got := s.next(t, 1); !strings.Contains(got, "has ended") {
		t.Errorf("the stream ends with %q", got)
	}

	// A copy needs both rights.
	const copying = `{"partition": 0, "offset": 0, "to": "payroll"}`
	for _, right := range []kadm.ACLOperation{kadm.OpRead, kadm.OpWrite} {
		rule := kadm.NewACLs().Topics("payroll").Allow("User:nobody").AllowHosts().Operations(right).ResourcePatternType(kadm.ACLPatternLiteral)
		if _, err := adm.CreateACLs(ctx, rule); err != nil {
			t.Fatal(err)
		}
		if status, text := n.send(t, caller{token: nobodyToken}, "POST", "/v1/topics/payroll/copy", copying); status != 403 {
			t.Errorf("a copy with only %v: %d %s", right, status, text)
		}
		if _, err := adm.DeleteACLs(ctx, rule); err != nil {
			t.Fatal(err)
		}
	}
}

func TestTieredRecordsOverHTTP(t *testing.T) {
	t.Parallel()
	disk := vfstest.NewMem(0)
	if err := disk.MkdirAll("/bucket"); err != nil {
		t.Fatal(err)
	}
	// Fetches return before their downloads end, which must not be taken for gaps.
	n := startNode(t, load(t, "/data", "bucket=file:///bucket", "log.retention.check.interval.ms=100",
		"remote.fetch.max.wait.ms=1", "http.admin.tokens="+tokenFile(t)), disk)
	defer n.stop(t)
	client := n.client(t, kgo.RecordDeliveryTimeout(0)) // the timestamps are from 1970
	defer client.Close()
	tieredTopic(t, client, "orders", 1)
	fill(t, client, "orders", 0, 600)
	p := n.partition(t, "orders")
	testkit.Eventually(t, "the first records are only in the bucket", func() bool { return p.LocalStart() > 200 })
	if got := n.allValues(t, "orders", "end_offset=103&cut=10&offset=101&order=newest"); got != "record 102 record 101" {
		t.Errorf("backwards: %s", got)
	}
	if got := strings.Count(n.allValues(t, "orders", "cut=6&limit=250"), "record"); got != 600 {
		t.Errorf("%d records", got)
	}

	// An export that fails midway says so, and does not end like a complete response. The node
	// cannot be far ahead of its client: as JSON, the records are much larger than socket buffers.
	n.change(t, "POST /v1/topics", `{"name": "large"}`)
	for range 12 {
		mustProduce(t, client, &kgo.Record{Topic: "large", Value: bytes.Repeat([]byte{0x1b}, 900_000)})
	}
	export := n.open(t, "/v1/topics/large/export")
	n.change(t, "DELETE /v1/topics/large", "")
	text, err := io.ReadAll(export.Body)
	if err == nil || !bytes.HasSuffix(text, []byte(`{"error":"the export is incomplete: partition 0: the topic was deleted"}`+"\n")) {
		t.Errorf("the export ends with %q, %v", text[max(0, len(text)-100):], err)
	}
}

// A fork has no files, and compaction may have removed the records at its end. That gap must not be
// taken for a download.
func TestForkThatEndsInGapOverHTTP(t *testing.T) {
	t.Parallel()
	disk := vfstest.NewMem(0)
	if err := disk.MkdirAll("/bucket"); err != nil {
		t.Fatal(err)
	}
	n := startNode(t, load(t, "/data", "bucket=file:///bucket", "log.retention.check.interval.ms=100",
		"log.cleaner.backoff.ms=50", "http.admin.tokens="+tokenFile(t)), disk)
	defer n.stop(t)
	n.change(t, "POST /v1/topics", `{"name": "source", "config": {"cleanup.policy": "compact", "retention.ms": "-1",
		"segment.bytes": "1048576", "min.cleanable.dirty.ratio": "0.01"}}`)
	produce := func(key, value string, timestamp int) {
		t.Helper()
		body := fmt.Sprintf(`{"key": %q, "value": %q, "timestamp": %d}`, key, value, timestamp)
		if status, text := n.httpRequest(t, "POST /v1/topics/source/records", body); status != 200 {
			t.Fatal(text)
		}
	}
	filler := strings.Repeat("x", 700_000)
	for i, r := range [][2]string{{"a", "kept"}, {"b", "replaced"}, {"b", filler}, {"b", filler}, {"c", filler}} {
		produce(r[0], r[1], 1000*(i+1))
	}
	testkit.Eventually(t, "the topic is compacted", func() bool {
		return n.allValues(t, "source", "end_offset=3&cut=10") == "kept"
	})
	n.change(t, "PATCH /v1/topics/source", `{"config": {"cleanup.policy": "delete", "remote.storage.enable": "true"}}`)
	n.change(t, "POST /v1/topics", `{"name": "fork", "fork_of": "source", "at": "3500"}`)
	status, text := n.httpRequest(t, "GET /v1/topics/fork/records", "")
	if status != 200 || !strings.Contains(text, `"value":"kept"`) || !strings.Contains(text, `"more":false`) ||
		!strings.Contains(text, `"end":3`) {
		t.Errorf("%d %s", status, text)
	}
	if status, text := n.httpRequest(t, "GET /v1/topics/fork/export", ""); status != 200 || strings.Count(text, "\n") != 1 {
		t.Errorf("export: %d %s", status, text)
	}
}

// requestRecords uses each operation that reads records, for TestHTTPDocument.
func requestRecords(t *testing.T, n *testNode, topic, other string) {
	path := "/v1/topics/" + topic
	for _, route := range []string{"/records", "/records/0/0", "/records/0/0/value", "/export"} {
		n.httpRequest(t, "GET "+path+route, "")
	}
	n.httpRequest(t, "POST "+path+"/copy", `{"partition": 0, "offset": 0, "to": "`+other+`"}`)
	stream := n.open(t, path+"/stream")
	n.document.check(t, stream.Request, "", stream, nil)
	_ = stream.Body.Close()
}
