package nodes

import (
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"chronik/internal/cli/connect"
	"chronik/internal/cli/secure"
	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
	"chronik/internal/testing/testkit"
)

func TestEventsKeepTheirType(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _ := harness.RegistryNode(t)
		harness.InSchemaFiles(t)
		const lowered, cancelled = `{"Lowered":{"n":5}}`, `{"@type":"type.googleapis.com/Cancelled","id":"7"}`
		const unknown = `\u0000\u0000\u0000\u0000\u0002\u0002\u0002\n\u00017x\u0001` // with the field 15
		harness.RunSteps(t, addr, []harness.Step{
			{Stdin: lowered, Args: "produce avro --schema events.avsc"},
			{Stdin: `{"n":5}`, Args: "produce avro --schema events.avsc", Code: 1, Want: "fits both Raised and Lowered"},
			{Args: "consume avro --from start", Want: "=" + lowered + "\n"},
			{Args: "search avro n=5 --format value", Want: "=" + lowered + "\n"},

			{Stdin: `{"id":"7"}`, Args: "produce proto --schema events.proto --message Cancelled"},
			{Stdin: cancelled, Args: "produce proto --schema events.proto"},
			{Stdin: `{"value":"` + unknown + `","value_json":` + cancelled + "}", Args: "produce proto --format json --schema 2"},
			{Args: "consume proto --from start --format %S%j", Want: "=10" + cancelled + "10" + cancelled + "12" + cancelled},
		})
	})
}

func TestRecordsWithSchemas(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, url := harness.RegistryNode(t)
		harness.InSchemaFiles(t)
		const order, encoded = `{"id":7,"item":"a<b"}`, "\x00\x00\x00\x00\x01\x0e\x06a<b"
		harness.RunSteps(t, addr, []harness.Step{
			{Stdin: order + "\n\n" + `{"id":8,"item":"tea"}`, Args: "produce orders --schema v1.avsc",
				Want: "registered v1.avsc as orders-value@1"},
			{Args: "consume orders --from start", Want: "=" + order + "\n" + `{"id":8,"item":"tea"}` + "\n"},
			{Args: "consume orders --from start -n 1 --registry " + url, Want: "=" + order + "\n"},
			{Args: "consume orders --from start -n 1 --raw", Want: "=" + encoded + "\n"},
			{Args: "consume orders --from start -n 1 --format %S:%s:%j", Want: "=10:" + encoded + ":" + order},
			{Args: "consume orders --from start -n 1 --format json",
				Want: `"value":"\u0000\u0000\u0000\u0000\u0001\u000e\u0006a<b","value_json":` + order},
			{Args: "consume orders --raw --registry " + url, Code: 2, Want: "exclude each other"},
			{Args: "search orders id:7..7 --format value", Want: "=" + order + "\n"},
			{Args: "search orders item=tea", Want: `orders/0@1  -  {"id":8,"item":"tea"}`},
			{Args: "search orders id=7 --format value --raw", Want: "=" + encoded + "\n"},

			{Stdin: order + "\n" + `{"id":"x","item":""}`, Args: "produce bad --schema orders-value@1", Code: 1,
				Want: "standard input, line 2: the value does not fit schema orders-value@1: field id"},
			{Stdin: order, Args: "produce bad --schema nope", Code: 1, Want: "`chronik schema list` shows"},
			{Stdin: order, Args: "produce bad --schema nope.avsc", Code: 2, Want: "write nope.avsc@latest"},
			{Stdin: order, Args: "produce bad --schema 1 --message A", Code: 1, Want: "only Protobuf has messages"},
			{Stdin: order, Args: "produce bad --key-schema 1", Code: 2, Want: "needs keys"},
			{Stdin: order, Args: "produce orders --schema breaks.avsc", Code: 1,
				Want: "READER_FIELD_MISSING_DEFAULT_VALUE"},

			{Stdin: "[\n" + order + "\n]", Args: "produce bad --schema 1", Code: 1, Want: "Each line is one value"},
			{Args: "topic create strict -c confluent.value.schema.validation=true"},
			{Stdin: order, Args: "produce strict", Code: 1,
				Want: "Topic strict validates records (confluent.value.schema.validation=true)"},
			{Args: "topic create keyed -c cleanup.policy=compact"},
			{Stdin: order, Args: "produce keyed", Code: 1, Want: "A compacted topic needs keys"},
			{Args: "topic create capped"},
			{Args: "cluster config -c max.decompressed.message.bytes=1000"},
			{Stdin: strings.Repeat("a", 5000), Args: "produce capped --compression zstd", Code: 1,
				Want: "refuses a compressed record above 1000 bytes (max.decompressed.message.bytes)"},
			{Args: "cluster config --delete-config max.decompressed.message.bytes"},

			{Stdin: "\ufeff{\r\n" + order[1:] + "\r\n", Args: "produce whole --whole --schema 1"},
			{Args: "consume whole --from start", Want: "=" + order + "\n"},

			// keys, Protobuf with a reference, and JSON Schema
			{Args: "schema register payments-value payment.proto", Code: 1, Want: "the flag --reference NAME=SUBJECT"},
			{Args: "schema register money money.proto"},
			{Args: "schema register payments-value payment.proto -r money.proto=money"},
			{Stdin: `ab:{"sum":{"cents":5}}`,
				Args: "produce payments -K : --key-schema string.avsc --schema payments-value --message Payment"},
			{Args: "consume payments --from start --format key-value", Want: "=\"ab\"\t{\"sum\":{\"cents\":5}}\n"},
			{Args: "trace key=ab --format %j", Want: `={"sum":{"cents":5}}`},
			{Stdin: `{"sum":1}`, Args: "produce payments --schema payments-value", Code: 1,
				Want: `payments-value: unknown field "sum"`},
			{Stdin: `{"n":1}` + "\n" + `{"n":"x"}`, Args: "produce events --schema event.json", Code: 1, Want: "line 2"},
			{Args: "consume events --from start", Want: "={\"n\":1}\n"},

			// A copy is exact; with a schema, the JSON is encoded anew. Nulls stay null.
			{Stdin: `{"value":"bytes","value_json":` + order + "}", Args: "produce copy --format json"},
			{Stdin: `{"value":"bytes","value_json":` + order + `}{"key":"k"}`,
				Args: "produce copy --format json --schema 1"},
			{Args: "consume copy --from start --format %S:%s,", Want: "=5:bytes,10:" + encoded + ",0:,"},
			{Stdin: `{"value_json":1}`, Args: "produce copy --format json", Code: 1, Want: "value_json needs --schema"},

			// An unknown ID, excess bytes, and a number of 8 bytes that would fit schema 1 remain
			// bytes.
			{Stdin: "\x00\x00\x00\x00\x63x\n" + encoded + "x\n\x00\x00\x00\x00\x01\x02\x02x\n" + encoded,
				Args: "produce odd --encoding binary"},
			{Args: "consume odd --from start",
				Want: "=\x00\x00\x00\x00\x63x\n" + encoded + "x\n\x00\x00\x00\x00\x01\x02\x02x\n" + order + "\n"},
			{Args: "consume odd --from start", Want: "the value at odd/0@0 is printed as bytes"},

			// The same ID in another context.
			{Args: "schema register :.other:staged-value event.json"},
			{Stdin: `{"n":12345}`, Args: "produce staged --schema :.other:staged-value"},
			{Args: "consume staged --from start", Want: "={\"n\":12345}\n"},
			{Args: "search staged n=12345 --format value", Want: "={\"n\":12345}\n"},

			{Args: "topic alter orders -c chronik.table=iceberg -c chronik.table.value=registry -c chronik.table.interval.ms=1000"},
		})
		testkit.Eventually(t, "the table has the fields of the schema", func() bool {
			_, out, _ := harness.Run(t, "table", "describe", "orders", "--json")
			return strings.Contains(out, `"item"`)
		})
	})
}

// Without a registry nothing changes, and another registry never gets the cluster's credentials.
func TestRecordsWithoutRegistry(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := harness.PlainNode(t)
		var misses atomic.Int64
		other := clitest.Serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Header.Get("Authorization") != "" && r.Header.Get("Authorization") != "Bearer other" {
				t.Errorf("the other registry gets %q", r.Header.Get("Authorization"))
			}
			if r.Header.Get("Authorization") == "" {
				w.WriteHeader(http.StatusUnauthorized)
			}
			if r.URL.Path != "/schemas/ids/1" {
				misses.Add(1)
				http.Error(w, `{"error_code": 40403}`, http.StatusNotFound)
				return
			}
			fmt.Fprintf(w, `{"schema": %q}`, `"string"`)
		}))
		const encoded = "\x00\x00\x00\x00\x01\x06abc"
		t.Setenv("CHRONIK_HTTP_TOKEN", "own")
		harness.RunSteps(t, addr, []harness.Step{
			{Stdin: "plain\n" + encoded, Args: "produce orders --encoding binary"},
			{Args: "schema list", Code: 1, Want: "start a node with --schemas true"},
			{Args: "topic alter orders -c chronik.table.value=registry", Code: 1, Want: "needs a schema registry"},
			{Args: "consume orders --from start --registry " + other.URL, Code: 1,
				Want: "plain\nchronik: the value at orders/0@1"},
			{Args: "consume orders --registry old:8081", Code: 2, Want: "want http://"},
		})
		if code, out, errs := harness.Run(t, "consume", "orders", "--from", "start"); code != 0 || out != "plain\n"+encoded+"\n" || errs != "" {
			t.Errorf("exit code %d, %q, %q", code, out, errs)
		}
		t.Setenv(connect.EnvRegistryAuth, "other")
		harness.RunSteps(t, addr, []harness.Step{{Args: "consume orders --from start --registry " + other.URL, Want: "=plain\n\"abc\"\n"}})

		var hashes strings.Builder
		for i := range 500 {
			fmt.Fprintf(&hashes, "\x00%04d hash\n", i)
		}
		harness.RunSteps(t, addr, []harness.Step{
			{Stdin: hashes.String() + encoded, Args: "produce hashes --encoding binary"},
			{Args: "consume hashes --from start --registry " + other.URL, Want: "=" + hashes.String() + "\"abc\"\n"},
		})
		if n := misses.Load(); n > 200 {
			t.Errorf("%d requests for 500 hashes", n)
		}
	})
}

// A user who may only read a topic finds the registry and logs in there.
func TestSchemasWithReadRight(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		dir := filepath.Join(t.TempDir(), "data")
		p, addr, _ := harness.StartUntilHints(t, "--data", dir, "--secure", "--schemas", "https://127.0.0.1:0")
		defer p.Stop(t)
		harness.InSchemaFiles(t)
		t.Setenv(connect.EnvCommandConfig, filepath.Join(dir, secure.Dir, "admin.properties"))
		t.Setenv(connect.EnvPassword, "of alice")
		const order = `{"id":7,"item":"tea"}`
		harness.RunSteps(t, addr, []harness.Step{
			{Stdin: "of alice\n", Args: "user add alice"},
			{Args: "acl allow alice read orders"},
			{Args: "schema register payroll-value string.avsc"},
			{Stdin: `"abc"`, Args: "produce orders --schema payroll-value"},
			{Stdin: order, Args: "produce orders --schema v1.avsc"},
			{Args: "consume orders --from start --user alice", Want: "=\x00\x00\x00\x00\x01\x06abc\n" + order + "\n"},
			{Args: "search orders partition:0 --oldest --format value --user alice",
				Want: "=\x00\x00\x00\x00\x01\x06abc\n" + order + "\n"},
			{Args: "search orders partition:0 --user alice", Want: "schema 1 are not decoded"},
			{Args: "search orders partition:0 --oldest --format value", Want: "=\"abc\"\n" + order + "\n"},
			{Args: "search orders --group-by value --user alice", Code: 1, Want: "schema 1 needs the permission DESCRIBE"},
			{Args: "search orders id:7 --group-by item --user alice", Want: "tea   1"},
			{Stdin: `"abc"`, Args: "produce orders -k a --schema payroll-value"},
			{Args: "get orders a", Want: "=\"abc\"\n"},
			{Args: "get orders --user alice", Want: "=a\t\x00\x00\x00\x00\x01\x06abc\n"},
			{Args: "schema list --user alice", Want: "=SUBJECT       VERSION  ID  TYPE\norders-value  1        2   AVRO\n"},
			{Args: "schema register orders-value v2.avsc --user alice", Code: 1,
				Want: "lacks the permission WRITE on topic orders"},
		})
	})
}
