package console

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"html"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/record/decoder"
	"chronik/internal/base/record/recordjson"
	"chronik/internal/node/http/api"
	"chronik/internal/views/search/query"
)

// stored is a record of a site. decoded is the JSON of a value with the schema 7.
type stored struct {
	record.Record
	decoded string
}

// described returns a record as /v1 does for a request.
func (s stored) described(r *http.Request, offset int) api.Record {
	cut, _ := strconv.Atoi(r.FormValue("cut"))
	cut = cmp.Or(cut, 1<<30)
	out := api.Record{Topic: r.PathValue("topic"), Partition: 1, Offset: kafka.Offset(offset), Timestamp: 1798099200000}
	part := func(data []byte) (*string, string, *api.PartInfo) {
		text, encoded := api.Text(data[:min(len(data), cut)])
		return text, encoded, &api.PartInfo{Type: api.TypeOf(data), Size: len(data), Cut: len(data) > cut}
	}
	out.Key, out.KeyBase64, out.KeyInfo = part(s.Key)
	out.Value, out.ValueBase64, out.ValueInfo = part(s.Value)
	if s.decoded != "" {
		out.ValueInfo.Type, out.ValueInfo.SchemaID, out.ValueJSON = api.TypeSchema, "7", json.RawMessage(s.decoded)
	}
	for _, h := range s.Headers {
		if cut -= len(h.Key) + len(h.Value); cut < 0 {
			out.HeadersCut = true
			break
		}
		out.Headers = append(out.Headers, api.HeaderOf([]byte(h.Key), h.Value))
	}
	return out
}

// siteWith returns a site on which each topic has some records in its partition 1.
func siteWith(t *testing.T, all ...stored) *site {
	list := func(r *http.Request) (records []api.Record) {
		for i, s := range all {
			records = append(records, s.described(r, i))
		}
		return records
	}
	reply := func(f func(r *http.Request) any) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) { _, _ = w.Write(plainJSON(f(r))) }
	}
	return newSite(t, map[string]any{
		"GET /v1/topics/{topic}/records": reply(func(r *http.Request) any { return api.RecordsView{Records: list(r)} }),
		"GET /v1/topics/{topic}/records/1/{offset}": reply(func(r *http.Request) any {
			offset, _ := strconv.Atoi(r.PathValue("offset"))
			return all[offset%len(all)].described(r, offset)
		}),
		"GET /v1/topics/{topic}/stream": http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			fmt.Fprintf(w, "data: %s\n\n", plainJSON(api.RecordsEvent{Records: list(r)}))
		}),
		"GET /v1/trace": reply(func(r *http.Request) any {
			r.Form = url.Values{"cut": {"4000"}} // more would only take time
			var found api.SearchView
			for _, each := range slices.Concat(list(r), list(r)) {
				found.Records = append(found.Records, api.FoundRecord{
					Topic: longTopic, Partition: 1, Offset: each.Offset, Key: each.Key, Value: each.Value, Headers: each.Headers,
				})
			}
			return found
		}),
		"GET /v1/subjects/orders-value":   api.SubjectDetail{Versions: []api.SubjectVersion{{Version: 2, ID: 7, Type: "AVRO"}}},
		"POST /v1/topics/{topic}/records": api.ProducedView{},
		"GET /v1/topics/{topic}":          api.TopicView{},
	})
}

var longTopic = strings.Repeat("t", 249)

func storedOf(key, value string, headers ...record.Header) stored {
	return stored{Record: record.Record{Key: []byte(key), Value: []byte(value), Headers: headers}}
}

func header(name, value string) record.Header { return record.Header{Key: name, Value: []byte(value)} }

const bigKey = "\x01\x00\x00\x00\x00\x00\x00\x01" // 72057594037927937, which a float64 rounds

func TestColumnsAndDecoders(t *testing.T) {
	padding := strings.Repeat("x", 1000)
	s := siteWith(t,
		storedOf(bigKey, `{"pad":"`+padding+`","id":73314510714175489,"items":[{"n":"tea"},{"n":`+string(plainJSON(markup))+`}],"to":{"a":[1]}}`,
			header("trace", "ab"), header("trace", "cd")),
		storedOf(`{"id":"eu"}`, `{"id":5,"pad":"`+strings.Repeat(padding, 40)+`","to":1}`))
	const columns = "&columns=id,items.n,to,key.id,header.trace"
	cells := func(texts ...string) string {
		return `<td class="column mono">` + strings.Join(texts, `</td><td class="column mono">`) + "</td>"
	}
	for _, page := range []string{"records?topic=orders", "records-live?topic=orders"} {
		s.get(page+columns).want(200, ">int64?</span> <code><bdi>72057594037927937<",
			cells("73314510714175489", "tea, "+markup, `{"a":[1]}`, "", "ab, cd"), cells("5", "…", "…", "eu", ""))
		s.get(page+"&key_decoder=hex").want(200, "01 00 00 00 00 00 00 01", "7b 22 69 64", "record?key_decoder=hex&")
		s.get(page+"&key_decoder=text").want(200, "␁␀␀")
	}
	s.get("records?topic=orders").want(200, "--key-decoder auto").lacks("--value-decoder")
	s.get("records?topic=orders&live=true&columns=id&value_decoder=uuid").want(200,
		`data-stream="records-live?columns=id&topic=orders&value_decoder=uuid"`, "records?columns=id&from=0", "--value-decoder uuid")
	s.get("records?topic=orders&columns=a,b").want(200, `href="records?columns=b&topic=orders" aria-label="Remove the column a"`)
	s.get("records?topic=orders&columns=1,2,3,4,5,6,7,8,9").want(200, `"9" is left out`)
	s.get("records?topic=orders&key_decoder=long").want(200, "want one of auto")

	const record = "record?topic=orders&partition=1&offset=0"
	s.get(record).want(200, "guessed from <code>01 00 00 00 00 00 00 01")
	s.get(record+"&key_decoder=int32").want(200, "int32 needs 4 bytes, not 8", "01 00 00 00")
	s.get(record+"&key_decoder=registry").want(200, "name no schema")
}

func TestOpenedRow(t *testing.T) {
	encoded := storedOf("k", "\x00\x00\x00\x00\x07\x02", header(markup, markup))
	encoded.decoded = `{"id":{"long":1}}`
	s := siteWith(t, storedOf("a", "b"), encoded)
	const list = "?topic=orders&q=&from=5&columns=x"
	s.get("records"+list).want(200, `value="1@1" aria-expanded="false"`).lacks(`class="opened"`)
	for _, page := range []string{"records", "record-row"} {
		s.get(page+list+"&open=1@1").want(200, `class="opened"`, "AVRO schema 7: orders-value, version 2", markup,
			`value="(id=1 OR id.long=1)"`, `name="add" value="id.long"`, `value="key=k"`, "record-again?at=1%401&columns=x&topic=orders",
			"readers?offset=1&partition=1&topic=orders")
		s.get(page+list+"&open=1@2").want(200, "Offset 2 of partition 1") // has left the list
		s.get(page+list+"&open=1").want(200, "want PARTITION@OFFSET")
	}
	for given, want := range map[string]string{
		"q=a+OR+b&and=id%3D1&columns=x":                         "columns=x&q=%28a+OR+b%29+AND+id%3D1",
		"and=id%3D1&from=5&before=9&live=true&uncommitted=true": "q=id%3D1",
		"and=id%3D1&from=2h&partition=1&cursor=c":               "from=2h&partition=1&q=id%3D1",
		"add=id&columns=x&cursor=c":                             "columns=x%2Cid&cursor=c",
	} {
		if got := s.get("records-refine?" + given).want(303).Header().Get("Location"); got != "records?"+want {
			t.Errorf("%s leads to %s", given, got)
		}
	}
}

// The query of each button finds its record, and no record with other values.
func TestFiltersFindTheirRecord(t *testing.T) {
	matches := func(text string, s stored) bool {
		q, err := query.Parse(text, decoder.Choice{})
		if err != nil {
			t.Fatalf("%s: %v", text, err)
		}
		b := record.NewBuilder()
		b.Add(0, s.Key, s.Value, s.Headers...)
		batch, found := record.Batch(b.Build()), false
		if err := batch.Views(batch.Records(), func(v *record.View) bool { found = (&query.Scanner{Query: q}).Matches(v); return true }); err != nil {
			t.Fatal(err)
		}
		return found
	}
	value := `{"id":73314510714175489,"a":{"b":[1.50,{"c":"x \"y\" \\ \u00fc"}],"d.e":-1},"key":true,"Partition":"","2026":null,` +
		`"two words":"(a)","OR":"AND","T":"*","@t":"http://x","é":"a=b","n":{"no query":1},"":1}`
	original, other := storedOf(`{"id":"k"}`, value, header("trace-id", "a b")), storedOf("k", `{"id":73314510714175488}`)
	page := siteWith(t, original).get("record?topic=orders&partition=1&offset=0").want(200)
	buttons := regexp.MustCompile(`name="and" value="([^"]*)"`).FindAllStringSubmatch(page.Body.String(), -1)
	for _, button := range buttons {
		if text := html.UnescapeString(button[1]); !matches(text, original) || matches(text, other) {
			t.Errorf("%s does not select the record", text)
		}
	}
	if len(buttons) != 14 {
		t.Errorf("%d buttons: %q", len(buttons), buttons)
	}
}

func TestPagesOfLargeRecords(t *testing.T) {
	quotes := strings.Repeat("'", 40<<10)
	var fields []string
	var headers []record.Header
	for i := range 150 {
		fields = append(fields, fmt.Sprintf(`"%c%d":"%.*s"`, 'a'+i%8, i/8, 300/(1+i/8), quotes))
		headers = append(headers, header("'", "'"))
	}
	for name, each := range map[string]stored{
		"quotes": storedOf(quotes, quotes, header("a", quotes[:30<<10])),
		"fields": storedOf("{"+strings.Join(fields[:4], ",")+"}", "{"+strings.Join(fields[:120], ",")+"}", headers...),
		"lines":  storedOf("["+strings.Repeat("1,", 250)+"1]", "{"+strings.Repeat(`"a":1,`, 900)+`"a":1}`, headers...),
		"deep":   storedOf(strings.Repeat("[", 9000)+strings.Repeat("]", 9000), strings.Repeat(`{"a":`, 9000)+"1"+strings.Repeat("}", 9000)),
		"binary": storedOf(strings.Repeat("\x00'", 8<<10), strings.Repeat("\x00'", 40<<10)),
	} {
		s := siteWith(t, each)
		if name == "fields" { // the largest rows
			s = siteWith(t, slices.Repeat([]stored{each}, pageRows)...)
		}
		const columns = "&columns=a0,b0,c0,d0,e0,f0,g0,h0"
		for _, page := range []string{
			"records?open=1@0" + columns, "records?open=1@0", "record-row?open=1@0", "record?partition=1&offset=0", "record-again?at=1@0",
			"trace?key=a&open=" + longTopic + "/1@0" + columns,
		} {
			if size := s.get(page + "&topic=" + longTopic).want(200).Body.Len(); size > 200_000 {
				t.Errorf("%s: %.30s has %d bytes", name, page, size)
			}
		}
	}
}

var inputs = regexp.MustCompile(`(?s)<(?:input|textarea|select) id="field-\w+" name="(\w+)"` +
	`(?:[^>]*? value="([^"]*)"|[^>]*>\n(.*?)</textarea>|.*?<option value="(\w+)" selected|)`)

// sendAgain submits the form "Produce again" as a browser does, with some changed fields, and
// returns the record and the path of the request to /v1.
func sendAgain(t *testing.T, original stored, changes ...string) (recordjson.Record, string) {
	t.Helper()
	s, values := siteWith(t, original), url.Values{"step": {"apply"}}
	const target = "record-again?topic=orders&at=1@0"
	for _, m := range inputs.FindAllStringSubmatch(s.get(target).want(200).Body.String(), -1) {
		values.Set(m[1], strings.ReplaceAll(withLF(html.UnescapeString(m[2]+m[3]+m[4])), "\n", "\r\n"))
	}
	var pairs []string
	for change := range slices.Chunk(changes, 2) {
		values.Set(change[0], change[1])
	}
	for name := range values {
		pairs = append(pairs, name, values.Get(name))
	}
	s.post(target, pairs...).want(200)
	path, body, _ := strings.Cut(strings.TrimPrefix(s.changes()[0], "POST /v1/topics/"), " ")
	var in recordjson.Input
	if err := json.Unmarshal([]byte(body), &in); err != nil {
		t.Fatal(err)
	}
	got, err := in.Record(recordjson.Verbatim)
	got.Value = append(got.Value, in.ValueJSON...) // an edit has both
	if err != nil {
		t.Fatal(err)
	}
	return got, path
}

func TestProduceAgain(t *testing.T) {
	same := func(a, b []byte) bool { return bytes.Equal(a, b) && (a == nil) == (b == nil) }
	headers := []record.Header{
		header("a", "1=2"), header("a", ""), {Key: "null"}, header("b=c", "\x00\xff"), header("\xff", "x\r\ny"), header("", " "), header(`{"name":"x`, `"}`),
	}
	encoded := storedOf(bigKey, "\x00\x00\x00\x00\x07\x02")
	encoded.decoded = `{"id":73314510714175489}`
	for name, original := range map[string]stored{
		"null": {}, "empty": storedOf("", ""), "line ends": storedOf("\na\rb", "\na\r\nb\n\r", headers...), "schema": encoded,
		"binary": storedOf("\xff", "\x00\xfe"), "markup": storedOf(markup, markup+"</textarea>&amp;"),
		"large": storedOf("k", strings.Repeat("x", 100<<10), header("h", strings.Repeat("y", 40<<10))),
	} {
		got, path := sendAgain(t, original)
		sameHeaders := slices.EqualFunc(got.Headers, original.Headers, func(a, b record.Header) bool { return a.Key == b.Key && same(a.Value, b.Value) })
		if !same(got.Key, original.Key) || !same(got.Value, original.Value) || !sameHeaders || got.Partition != 1 || path != "orders/records" {
			t.Errorf("%s: %s gets %.200q", name, path, fmt.Sprint(got))
		}
		if got, _ := sendAgain(t, original, "key", "new", "key_format", "text"); string(got.Key) != "new" || !same(got.Value, original.Value) || got.Partition != -1 {
			t.Errorf("%s with another key: %.200q", name, fmt.Sprint(got))
		}
	}
	got, path := sendAgain(t, encoded, "key", "72057594037927938", "value", `{"id":1}`, "to", "retry")
	const again = "retry/records?partitioner=auto&schema=7"
	if string(got.Key) != bigKey[:7]+"\x02" || string(got.Value) != string(encoded.Value)+`{"id":1}` || path != again {
		t.Errorf("%s gets %q", path, fmt.Sprint(got))
	}
}

func TestEditKeepsLineEnds(t *testing.T) {
	for _, c := range [][3]string{
		{"a\rb\r", "a\nx\nb\n", "a\rx\rb\r"},
		{"a\r\nb\nc\rd", "a\nB\nc\nD", "a\r\nB\nc\rD"},
		{"a\r\nb\nc\rd", "b\nc\nd", "b\nc\rd"},
		{"a\r\nb", "a\nb\nc", "a\r\nb\r\nc"},
	} {
		typed := strings.ReplaceAll(c[1], "\n", "\r\n")
		if got, _ := sendAgain(t, storedOf(c[0], c[0]), "key", typed, "value", typed); string(got.Key) != c[2] || string(got.Value) != c[2] {
			t.Errorf("%q: %q and %q", c, got.Key, got.Value)
		}
	}
}

func TestTextsAreLegible(t *testing.T) {
	for text, want := range map[string]string{
		"user 1": "user 1", "user-1 ": "user-1␣", "user-1\n": "user-1␊", "\ufeffuser-1": "⟨U+FEFF⟩user-1",
		"us\u0435r\u20111": "us⟨U+0435⟩r⟨U+2011⟩1", "Иван-1": "Иван-1", "e\u0301": "e⟨U+0301⟩",
		`["\u674e\ud83d\ude00\\u674e\u0022\ud83d"]`: `["李😀\\u674e\u0022\ud83d"]`, "[\"a\u200b\"]": `["a\u200b"]`,
		`{"שם": "דן"}`: `{<bdi>"שם"</bdi>: <bdi>"דן"</bdi>}`,
	} {
		siteWith(t, storedOf(text, "")).get("records?topic=orders").want(200, "<code><bdi>"+want+"</bdi></code>")
	}
	page := siteWith(t, storedOf("a\rb", `["\u674e"]`)).get("record?topic=orders&partition=1&offset=0").want(200, "李", "a␍b")
	if !strings.Contains(page.Body.String(), "a&#13;b") {
		t.Error("a browser would turn the CR into LF")
	}
}

func TestTimeFields(t *testing.T) {
	s := siteWith(t, storedOf("k", "v"))
	for typed, want := range map[string]string{
		"1798099200000": "until=@1798099200000", "2026-12-24 08:00": "until=2026-12-24T08:00Z", "7": "end_offset=7",
		"2026-12-24T08:00:01": "until=2026-12-24T08:00:01Z", "2026-12-24 08:00 +01:00": "until=2026-12-24 08:00 +01:00",
	} {
		s.calls = nil
		s.get(href("records", "topic", "orders", "before", typed)).want(200)
		if calls, _ := url.QueryUnescape(strings.Join(s.calls, " ")); !strings.Contains(calls, want) {
			t.Errorf("%s: %s", typed, calls)
		}
	}
	s.get("records?topic=orders&before=1798099200").want(400, "far beyond the end")
}

func TestCellsOfOddRecords(t *testing.T) {
	l := look{Columns: []string{"price"}}
	text := "\ufeff" + `{"score":NaN,"price":5}`
	null := &api.PartInfo{Type: api.TypeNull}
	for want, r := range map[string]*api.Record{
		"5": {KeyInfo: null, Value: &text, ValueInfo: &api.PartInfo{Type: api.TypeText, Size: len(text)}},
		"-12.50": {
			KeyInfo: null, ValueBase64: "AAAAAAEACggKAvseEAQYAg==", ValueInfo: &api.PartInfo{Type: api.TypeSchema, Size: 16},
			ValueJSON: []byte(`{"price":{"value":"+x4=","precision":4,"scale":2}}`),
		},
	} {
		if got := l.cells(r, 1000)[0].Text; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
