//go:build integration

package memory

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/testing/testkit"
	"chronik/test/lib/node"
)

// expander is a schema with the records of at most 1 MB that take the most memory to convert.
type expander struct {
	name, kind, schema string
	// text is JSON for a value, and payload the bytes after a schema's ID. Each may be missing.
	text    string
	payload []byte
	outcome outcome
}

// outcome is what the node must do with the records of an expander.
type outcome int

const (
	survives outcome = iota // it may refuse them
	serves                  // it encodes the text and decodes the payload
	searches                // it also finds the payload's fields
)

func list(item string, n int) string {
	return `{"items":[` + strings.Repeat(item+",", n-1) + item + "]}"
}

func fields(format, separator string) string {
	all := make([]string, 50)
	for i := range all {
		all[i] = fmt.Sprintf(format, i+1)
	}
	return strings.Join(all, separator)
}

func avroList(items string) string {
	return `{"type":"record","name":"All","fields":[{"name":"items","type":{"type":"array","items":` + items + `}}]}`
}

func avroItems(n int, item string) []byte {
	return append(append(binary.AppendVarint(nil, int64(n)), strings.Repeat(item, n)...), 0)
}

// message returns the payload of a schema's first message.
func message(start, field string, n int) []byte {
	return []byte("\x00" + start + strings.Repeat(field, n))
}

func expanders() []expander {
	const proto3 = `syntax = "proto3"; import "google/protobuf/struct.proto"; `
	sparse := proto3 + "message All { repeated Item items = 1; Item one = 2; } " +
		"message Item { " + fields("int32 field_%d = %[1]d;", " ") + " }"
	numbers := proto3 + "message All { repeated int32 items = 1; }"
	wide := avroList(`{"type":"record","name":"Item","fields":[` +
		fields(`{"name":"field_%d","type":["null","int"]}`, ",") + `]}`)
	defaults := avroList(`{"type":"record","name":"Item","fields":[{"name":"note","type":"string","default":"` +
		strings.Repeat("x", 2000) + `"}]}`)
	digits := list("1", 450_000)
	const inPieces = "\x12\x00\x12\x00" // which only the library merges
	return []expander{
		{"protobuf-numbers", "PROTOBUF", numbers, digits, message("", "\x08\x01", 450_000), searches},
		{"protobuf-fractions", "PROTOBUF", numbers, list("1.0", 220_000), nil, searches},
		{"protobuf-values", "PROTOBUF", proto3 + "message All { google.protobuf.ListValue items = 1; int32 n = 2; }",
			`{"n":1.0,` + list("1", 190_000)[1:], nil, survives},
		{"protobuf-sparse", "PROTOBUF", sparse, list("{}", 300_000), message("", "\x0a\x00", 24_000), searches},
		{"protobuf-sparser", "PROTOBUF", sparse, "", message("", "\x0a\x00", 180_000), survives},
		{"protobuf-pieces", "PROTOBUF", strings.ReplaceAll(sparse, "int32", "optional int32"),
			"", message(inPieces, "\x0a\x02\x08\x01", 100_000), searches},
		{"avro-numbers", "AVRO", avroList(`"int"`), digits, avroItems(900_000, "\x02"), searches},
		{"avro-sparse", "AVRO", wide, "", avroItems(19_000, strings.Repeat("\x00", 50)), searches},
		{"avro-nulls", "AVRO", avroList(`{"type":"array","items":"null"}`), "", avroItems(100_000, "\x3e\x00"), serves},
		{"avro-defaults", "AVRO", defaults, list("{}", 300_000), nil, survives},
		{"json-numbers", "JSON", `{"properties":{"items":{"items":{"type":"integer"}}}}`,
			digits, []byte(digits), searches},
	}
}

// clients is the number of requests that ask for the same at once.
const clients = 4

// single is one node with a registry.
type single struct {
	*cluster
	registry string
}

func startSingle(t *testing.T) single {
	if runtime.GOOS != "linux" {
		t.Skip("reads the resident memory in /proc")
	}
	registry := node.FreeAddr(t)
	n := node.New(t, t.TempDir(), "--schemas", registry, "--set", fmt.Sprint("memory.limit.bytes=", limit))
	n.Env = []string{"GOMEMLIMIT=", "GOGC="}
	n.Start()
	client, err := kgo.NewClient(kgo.SeedBrokers(n.Kafka))
	must(t, err)
	t.Cleanup(client.Close)
	return single{&cluster{Cluster: &node.Cluster{Members: []*node.Member{&n.Member}}, t: t, client: client}, registry}
}

// prepare creates the topic "t" and its schema, and returns the schema's ID.
func (s single) prepare(e expander) uint32 {
	body, err := json.Marshal(map[string]string{"schemaType": e.kind, "schema": e.schema})
	must(s.t, err)
	resp, err := http.Post("http://"+s.registry+"/subjects/t-value/versions", "application/json", bytes.NewReader(body))
	must(s.t, err)
	defer resp.Body.Close()
	var registered struct{ ID uint32 }
	if err := json.NewDecoder(resp.Body).Decode(&registered); err != nil || registered.ID == 0 {
		s.t.Fatalf("register the schema: %s, %v", resp.Status, err)
	}
	s.request(1, "POST", "/v1/topics", []byte(`{"name":"t","partitions":1,"config":{"chronik.search":"true",`+
		`"max.message.bytes":"4000000","confluent.value.schema.validation":"payload"}}`))
	return registered.ID
}

// busy are the statuses for a full pool, and for a read that has waited too long for its turn.
var busy = []int{http.StatusTooManyRequests, http.StatusServiceUnavailable, http.StatusGatewayTimeout}

// ask sends a request from several clients, which repeat it while the node is busy. If want is not
// empty, each response must contain it; a stream is read only so far.
func (s single) ask(method, path, contentType, body, want string) {
	s.t.Helper()
	s.together(clients, func(ctx context.Context, _ int) error {
		for url := "http://" + s.Member(1).HTTP + path; ; {
			req, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
			if err != nil {
				return err
			}
			req.Header.Set("Content-Type", contentType)
			resp, err := http.DefaultClient.Do(req)
			if err != nil {
				return err
			}
			start, found := scan(resp.Body, want)
			resp.Body.Close()
			switch {
			case slices.Contains(busy, resp.StatusCode):
				time.Sleep(200 * time.Millisecond)
			case !found || resp.StatusCode >= 500:
				return fmt.Errorf("%s %s: status %d without %s: %s", method, path, resp.StatusCode, want, start)
			default:
				return nil
			}
		}
	})
	s.checkPeaks(method + " " + path)
}

// scan reads lines until one has a text, and returns the start of the input.
func scan(in io.Reader, want string) (start string, found bool) {
	for lines := bufio.NewReader(in); ; {
		line, err := lines.ReadString('\n')
		start += line[:min(len(line), 400-len(start))]
		if found = strings.Contains(line, want); found || err != nil {
			return start, found
		}
	}
}

func (s single) write(e expander, id uint32) {
	const plain = "application/json"
	ifServed := func(want string) string {
		if e.outcome >= serves {
			return want
		}
		return ""
	}
	s.ask("POST", "/v1/topics/t/records?schema=t-value", plain, `{"value":`+e.text+`}`, ifServed(`"written"`))
	format := map[string]string{"AVRO": "avro", "PROTOBUF": "protobuf", "JSON": "jsonschema"}[e.kind]
	s.ask("POST", "/topics/t", "application/vnd.kafka."+format+".v2+json",
		fmt.Sprintf(`{"value_schema_id":%d,"records":[{"value":%s}]}`, id, e.text), ifServed(`"error":null`))
	path, value := s.proxyPath(), `"value":{"data":`+e.text+`}`
	s.ask("POST", path, plain, "{"+value+"}", ifServed(`"offset"`))
	s.ask("POST", path+":batch", plain, `{"entries":[{"id":"a",`+value+`}]}`, ifServed(`"offset"`))
}

// proxyPath returns the path of the topic's records in version 3 of the REST Proxy.
func (s single) proxyPath() string {
	_, text, err := s.http("GET", "/v3/clusters", nil)
	must(s.t, err)
	var all struct {
		Data []struct {
			ID string `json:"cluster_id"`
		}
	}
	must(s.t, json.Unmarshal([]byte(text), &all))
	return "/v3/clusters/" + all.Data[0].ID + "/topics/t/records"
}

func (s single) read(e expander, id uint32) {
	value := append(binary.BigEndian.AppendUint32([]byte{0}, id), e.payload...)
	r := &kgo.Record{Topic: "t", Key: []byte("k"), Value: value}
	must(s.t, s.client.ProduceSync(testkit.Context(s.t, node.Patience), r).FirstErr())
	decoded, counted := `"value_json":{"items":[`, `"count":1`
	if e.outcome < serves {
		decoded = `"value_base64":"`
	}
	if e.outcome < searches {
		counted = `"undecodable":1`
	}
	const topic = "/v1/topics/t/"
	for _, ask := range [][2]string{
		{topic + "records?timeout=1m", decoded},
		{topic + "records/0/0", decoded},
		{topic + "records/0/0?cut=100", `"value_info"`},
		{topic + "stream?offset=0&format=jsonl", decoded},
		{topic + "export", decoded},
		{topic + "export?format=csv", "t,0,0,"},
		{topic + "export?format=csv&columns=offset,items,value", "0,"},
		{topic + "count?query=items:*&timeout=2m", counted},
		{topic + "latest?key=k", `"present"`},
		{topic + "latest/export", `"offset":0`},
		{"/v1/search?topic=t&query=k+OR+absent&timeout=2m", `"offset": 0`},
		{"/v1/trace?query=key=k&timeout=2m", `"offset": 0`},
		{"/console/records?topic=t", "</html>"},
		{"/console/record?topic=t&partition=0&offset=0", "</html>"},
	} {
		s.ask("GET", ask[0], "", "", ask[1])
	}
}

// Each route that encodes or decodes gets the worst records of each format, from several clients.
func TestRecordsThatExpand(t *testing.T) {
	for _, e := range expanders() {
		run := func(name string, use func(single, expander, uint32)) {
			t.Run(e.name+"/"+name, func(t *testing.T) {
				s := startSingle(t)
				use(s, e, s.prepare(e))
			})
		}
		if e.text != "" {
			run("write", single.write)
		}
		if e.payload != nil {
			run("read", single.read)
		}
	}
}

// A record of twelve bytes takes hundreds on its way, and in the response.
func TestManySmallRecordsOverHTTP(t *testing.T) {
	s := startSingle(t)
	s.request(1, "POST", "/v1/topics", []byte(`{"name":"t","partitions":1}`))
	s.request(clients, "POST", "/v1/topics/t/records", []byte(strings.Repeat(`{"value":1}`, 100_000)))
	s.wantRecords("t", clients*100_000)
	s.checkPeaks("requests of 100,000 records")
}

// Two bytes of a body can be a header, which takes forty.
func TestMillionsOfHeadersOverHTTP(t *testing.T) {
	const plain, bodyBytes, refused = "application/json", 3_900_000, "send them in several requests"
	items := func(item string) string { return "[" + strings.Repeat(item+",", bodyBytes/(len(item)+1)) + item + "]" }
	s := startSingle(t)
	s.request(1, "POST", "/v1/topics", []byte(`{"name":"t","partitions":1}`))
	s.ask("POST", "/v1/topics/t/records", plain, `{"headers":{"a":`+items("1")+`}}`, refused)
	s.ask("POST", "/v1/topics/t/records", plain, `{"Headers":`+items(`"",1`)+`}`, refused)
	s.ask("POST", s.proxyPath(), plain, `{"headers":`+items(`{"name":""}`)+`}`, `"offset"`)
	s.ask("POST", s.proxyPath()+":batch", plain, `{"entries":[{"id":"a","headers":`+items("{}")+`}]}`, "has no name")
}
