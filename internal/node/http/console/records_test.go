package console

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"testing"

	"chronik/internal/node/http/api"
)

// recordWith returns a record as /v1 does with the parameter cut.
func recordWith(value []byte, cut int) api.Record {
	r := api.Record{
		Topic: "orders", Offset: 9007199254740993, Key: new(markup), KeyInfo: &api.PartInfo{Type: api.TypeText, Size: len(markup)},
		ValueInfo: &api.PartInfo{Type: api.TypeOf(value), Size: len(value), Cut: len(value) > cut},
		Headers:   []api.FoundHeader{api.HeaderOf([]byte(markup), []byte(markup)), api.HeaderOf([]byte("twice"), nil), api.HeaderOf([]byte("twice"), []byte{0, 1})},
	}
	r.Value, r.ValueBase64 = api.Text(value[:min(len(value), cut)])
	return r
}

func TestRecordPage(t *testing.T) {
	const indented = "{\n  \"z\": 73314510714175488,\n  \"a\": 1.10\n}"
	deep := strings.Repeat("[", 9000) + strings.Repeat("]", 9000)
	for name, tc := range map[string]struct {
		value []byte
		want  []string
	}{
		"large number": {[]byte(`{"z":73314510714175488,"a":1.10}`), []string{">73314510714175488<", "9007199254740993"}},
		"markup":       {[]byte("<order>" + markup), []string{"<order>" + markup, "<bdi>twice</bdi></code></dt><dd><span class=\"badge\">null", "00 01"}},
		"null":         {nil, []string{"Value</h2>\n  <div class=\"row\"><span class=\"badge\">null"}},
		"empty":        {[]byte{}, []string{">empty<"}},
		"binary":       {[]byte("\xff\x00ab"), []string{"ff 00 61 62", "|..ab|"}},
		"huge":         {[]byte(strings.Repeat("x", 5<<20)), []string{"all 5,242,880 bytes", "record-download?offset=1&part=value"}},
		"deep":         {[]byte(deep), []string{deep}},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t, map[string]any{"GET /v1/topics/orders/records/0/1": recordWith(tc.value, pageBytes)})
			if page := s.get("record?topic=orders&partition=0&offset=1").want(200, tc.want...); page.Body.Len() > 100<<10 {
				t.Errorf("%d bytes", page.Body.Len())
			} else if text := textOf(page.Body.String()); name == "large number" && !strings.Contains(text, indented) {
				t.Errorf("the JSON is not indented:\n%s", text)
			}
		})
	}
}

func TestRecordList(t *testing.T) {
	decoded := recordWith([]byte{0, 0, 0, 0, 1, 2}, rowBytes)
	decoded.ValueInfo.Type, decoded.ValueJSON = api.TypeSchema, json.RawMessage(`{"id":73314510714175488}`)
	s := newSite(t, map[string]any{
		"GET /v1/topics/orders/records": api.RecordsView{
			Records: []api.Record{recordWith([]byte(markup), rowBytes), decoded}, More: true, Next: "NEXT", Newer: "NEWER",
			Partitions: []api.PartitionRead{{To: 2}, {Partition: 1, Error: "node 2 does not respond"}},
		},
		"GET /v1/topics/new/records":    api.RecordsView{Partitions: []api.PartitionRead{{}}},
		"GET /v1/topics/secret/records": &api.StatusError{Status: 403, Text: "alice may not read secret"},
		"GET /v1/topics/orders/stream": http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprintf(w, "id: C\ndata: %s\n\n", plainJSON(api.RecordsEvent{Records: []api.Record{decoded}, Skipped: 1200}))
		}),
	})
	s.get("records?topic=orders&from=2h&before=7&partition=0,1").want(200, markup, `{"id":73314510714175488}`,
		"Partition 1 is missing from this list: node 2 does not respond", "cursor=NEXT", "records-export?before=7&format=csv&from=2h")
	if want := "GET /v1/topics/orders/records?cut=200&end_offset=7&limit=50&partition=0%2C1&since=2h"; !slices.Contains(s.calls, want) {
		t.Errorf("calls %q, want %s", s.calls, want)
	}
	s.get("records?topic=orders&live=true").want(200, `data-stream="records-live?cursor=NEWER&topic=orders"`, "data-keep")
	s.get("records-live?topic=orders&cursor=NEWER").want(200, "id: C\n", `{"id":73314510714175488}`, "Skipped 1,200 offsets")
	s.get("records?topic=new").want(200, "echo hello | chronik produce new")
	s.get("records?topic=secret").want(403, "may not read secret", "Partitions") // the tabs remain
}

// A filter is a query of search and nothing else, and a key cannot change the query.
func TestSearchAndTrace(t *testing.T) {
	var asked url.Values
	found := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		asked = r.URL.Query()
		_ = json.NewEncoder(w).Encode(api.SearchView{
			Records: []api.FoundRecord{{Topic: "payments", Key: new(markup), Value: new(strings.Repeat("x", 1<<20))}},
			Missing: []api.MissingView{{Topic: "orders", Reason: "no leader"}},
		})
	})
	s := newSite(t, map[string]any{"GET /v1/search": found, "GET /v1/trace": found})
	page := s.get("records?topic=orders&q=a+OR+b&partition=1&from=2h").want(200, markup, "was not searched: no leader",
		"chronik search orders '(a OR b) AND (partition:1)' --limit 50 --oldest --since 2h")
	if asked.Get("query") != "(a OR b) AND (partition:1)" || asked.Get("since") != "2h" || page.Body.Len() > 50<<10 {
		t.Errorf("%v gives %d bytes", asked, page.Body.Len())
	}
	s.get("records?topic=orders&q=a&from=12").want(400, "times, not offsets")
	s.get(href("trace", "key", `a" OR \`)).want(200, "record?offset=0&partition=0&topic=payments")
	if got := asked.Get("query"); got != `key="a\" OR \\"` {
		t.Errorf("query %s", got)
	}
}

func TestPagesOfSearch(t *testing.T) {
	s := newSite(t, map[string]any{"GET /v1/search": http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		from, _ := strconv.Atoi(r.FormValue("cursor"))
		limit, _ := strconv.Atoi(r.FormValue("limit"))
		var v api.SearchView
		for i := from; i < min(from+limit, 120); i++ {
			v.Records = append(v.Records, api.FoundRecord{Topic: "orders", Value: new("match " + strconv.Itoa(i) + ".")})
		}
		if v.More = from+limit < 120; v.More {
			v.Next = strconv.Itoa(from + limit)
		}
		_ = json.NewEncoder(w).Encode(v)
	})})
	const list = "records?topic=orders&q=match&cursor="
	s.get(list).want(200, "match 49.", "cursor=50", "50 records on this page").lacks("match 50.")
	s.get(list+"50").want(200, "match 50.", "cursor=100", "50 records on this page").lacks("match 49.")
	s.get(list+"100").want(200, "match 119.", "20 records on this page").lacks("cursor=150")
	s.get(list+"120").want(200, "No more records match")
}

func TestExportOfSearch(t *testing.T) {
	found := &api.SearchView{Records: []api.FoundRecord{
		{Topic: "orders", Offset: 7, Key: new("=1+1"), ValueBase64: "AP8=", ValueDecoded: `{"id":73314510714175488}`},
	}}
	s := newSite(t, map[string]any{"GET /v1/search": found})
	const export = "records-export?q=id&topic=orders"
	s.get("records?topic=orders&q=id").want(200, export).lacks("Copy to a topic")
	s.get(export).want(200, `"offset":7`, `"key":"=1+1"`, `"value_json":{"id":73314510714175488}`).lacks("error")
	s.get(export+"&format=csv").want(200, "topic,partition,", `'=1+1,text,"{""id"":73314510714175488}",schema`).lacks("error")
	s.get("records?topic=orders&q=id&columns=id").want(200, "records-export?columns=id&format=csv", "Whole records")
	s.get(export+"&format=csv&columns=id,offset").want(200, "partition,offset,timestamp,key,id,value.offset\n", "'=1+1,73314510714175488,\n")
	s.get(export+"&format=xml").want(400, "want jsonl or csv")

	found.More, found.Missing, found.Records[0].ValueSize = true, []api.MissingView{{Reason: "no leader"}}, 2<<20
	s.get(export).want(200, `"cut":true`, `{"error":"the export is incomplete: more records`, "no leader", "values are cut")
	s.get(export+"&format=csv").want(200, "error: the export is incomplete")
}

func TestProduceForm(t *testing.T) {
	s := newSite(t, map[string]any{
		"GET /v1/topics/orders":          api.TopicView{},
		"POST /v1/topics/orders/records": api.ProducedView{Records: []api.ProducedRecord{{Partition: 2, Offset: 7}}},
	})
	for want, fields := range map[string][]string{
		` {"key":"k","value":"{\"id\": 73314510714175488}\n","headers":[{"name":"a","value":"1=2"},{"name":"a","value":""}],"partition":2}`: {
			"key", "k", "value", "{\"id\": 73314510714175488}\r\n", "headers", "a=1=2\r\n\r\na=", "partition", "2"},
		` {"value":""}`: {},
		`?partitioner=auto {"key_base64":"AP8=","value":null}`: {
			"key", "00 ff", "key_format", "hex", "value_format", "null"},
		`?partitioner=crc32 {"key":"k","value":""}`: {"key", "k", "partitioner", "crc32"},
		`?schema=orders-value {"value":"{}"}`:       {"value", "{}", "value_format", "schema"},
	} {
		s.post("produce?topic=orders", append(fields, "step", "apply")...).want(200, "record?offset=7&partition=2&topic=orders", "| chronik produce orders --format json")
		if got := s.changes(); !slices.Equal(got, []string{"POST /v1/topics/orders/records" + want}) {
			t.Errorf("%q, want %s", got, want)
		}
	}
	for want, fields := range map[string][]string{
		"hexadecimal digits": {"value", "0g", "value_format", "hex"}, "has no text": {"value", "x", "value_format", "null"},
		"NAME=VALUE": {"headers", "a"}, "used only if": {"schema", "s"},
	} {
		if s.post("produce?topic=orders", append(fields, "step", "apply")...).want(400, want); len(s.changes()) > 0 {
			t.Errorf("%v was produced", fields)
		}
	}
}

func TestCopyForm(t *testing.T) {
	s := newSite(t, map[string]any{"POST /v1/topics/orders/copy": api.CopyView{Records: 1234}})
	s.post("records-copy?topic=orders", "partition", "1", "offset", "5", "last", "9", "to", "retry", "step", "preview").want(200, "1,234", "curl ")
	want := `POST /v1/topics/orders/copy?dry_run=true {"to":"retry","partition":1,"offset":5,"end_offset":10,` +
		`"partitioner":"auto"}`
	if got := s.changes(); !slices.Equal(got, []string{want}) {
		t.Errorf("%q", got)
	}
}
