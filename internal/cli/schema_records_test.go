package cli

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/cli/connect"
	"chronik/internal/cli/secure"
	"chronik/internal/testing/clitest"
	"chronik/internal/testing/testkit"
)

const (
	orderV1 = `{"type":"record","name":"Order","fields":[{"name":"id","type":"long"},{"name":"item","type":"string"}]}`
	orderV2 = `{"type":"record","name":"Order","fields":[{"name":"id","type":"long"},{"name":"item","type":"string"},` +
		`{"name":"note","type":"string","default":""}]}`
	money   = "syntax = \"proto3\";\nmessage Money { int32 cents = 1; }\n"
	payment = "syntax = \"proto3\";\nimport \"money.proto\";\n" +
		"message Refund { string why = 1; }\nmessage Payment { Money sum = 1; }\n"
)

// registryNode starts a node with a registry, and returns its address and the registry's URL.
func registryNode(t testing.TB) (addr, url string) {
	t.Helper()
	_, addr = startWithBucket(t, t.TempDir(), "--schemas", "127.0.0.1:0")
	client, err := newClient(t, kgo.SeedBrokers(addr))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	described, err := kadm.NewClient(client).DescribeBrokerConfigs(t.Context(), 1)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range described[0].Configs {
		if c.Key == "schemas" {
			url = "http://" + c.MaybeValue()
		}
	}
	return addr, url
}

// inSchemaFiles changes to a directory with files of schemas.
func inSchemaFiles(t testing.TB) {
	t.Chdir(t.TempDir())
	for name, text := range map[string]string{
		"v1.avsc": orderV1, "v2.avsc": orderV2, "orders-value.json": "\ufeff" + orderV2, "string.avsc": `"string"`,
		"breaks.avsc": strings.Replace(orderV2, `"note","type":"string","default":""`, `"price","type":"int"`, 1),
		"wrong.avsc":  `{"type":"recrod"}`, "money.proto": money, "payment.proto": payment,
		"events.avsc": `[{"type":"record","name":"Raised","fields":[{"name":"n","type":"int"}]},` +
			`{"type":"record","name":"Lowered","fields":[{"name":"n","type":"int"}]}]`,
		"events.proto": `syntax = "proto3"; message Created { string id = 1; } message Cancelled { string id = 1; }`,
		"event.json":   `{"type":"object","properties":{"n":{"type":"integer"}}}`,
	} {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

func TestEventsKeepTheirType(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _ := registryNode(t)
		inSchemaFiles(t)
		const lowered, cancelled = `{"Lowered":{"n":5}}`, `{"@type":"type.googleapis.com/Cancelled","id":"7"}`
		const unknown = `\u0000\u0000\u0000\u0000\u0002\u0002\u0002\n\u00017x\u0001` // with the field 15
		runSteps(t, addr, []step{
			{stdin: lowered, args: "produce avro --schema events.avsc"},
			{stdin: `{"n":5}`, args: "produce avro --schema events.avsc", code: 1, want: "fits both Raised and Lowered"},
			{args: "consume avro --from start", want: "=" + lowered + "\n"},
			{args: "search avro n=5 --format value", want: "=" + lowered + "\n"},

			{stdin: `{"id":"7"}`, args: "produce proto --schema events.proto --message Cancelled"},
			{stdin: cancelled, args: "produce proto --schema events.proto"},
			{stdin: `{"value":"` + unknown + `","value_json":` + cancelled + "}", args: "produce proto --format json --schema 2"},
			{args: "consume proto --from start --format %S%j", want: "=10" + cancelled + "10" + cancelled + "12" + cancelled},
		})
	})
}

func TestRecordsWithSchemas(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, url := registryNode(t)
		inSchemaFiles(t)
		const order, encoded = `{"id":7,"item":"a<b"}`, "\x00\x00\x00\x00\x01\x0e\x06a<b"
		runSteps(t, addr, []step{
			{stdin: order + "\n\n" + `{"id":8,"item":"tea"}`, args: "produce orders --schema v1.avsc",
				want: "registered v1.avsc as orders-value@1"},
			{args: "consume orders --from start", want: "=" + order + "\n" + `{"id":8,"item":"tea"}` + "\n"},
			{args: "consume orders --from start -n 1 --registry " + url, want: "=" + order + "\n"},
			{args: "consume orders --from start -n 1 --raw", want: "=" + encoded + "\n"},
			{args: "consume orders --from start -n 1 --format %S:%s:%j", want: "=10:" + encoded + ":" + order},
			{args: "consume orders --from start -n 1 --format json",
				want: `"value":"\u0000\u0000\u0000\u0000\u0001\u000e\u0006a<b","value_json":` + order},
			{args: "consume orders --raw --registry " + url, code: 2, want: "exclude each other"},
			{args: "search orders id:7..7 --format value", want: "=" + order + "\n"},
			{args: "search orders item=tea", want: `orders/0@1  -  {"id":8,"item":"tea"}`},
			{args: "search orders id=7 --format value --raw", want: "=" + encoded + "\n"},

			{stdin: order + "\n" + `{"id":"x","item":""}`, args: "produce bad --schema orders-value@1", code: 1,
				want: "standard input, line 2: the value does not fit schema orders-value@1: field id"},
			{stdin: order, args: "produce bad --schema nope", code: 1, want: "`chronik schema list` shows"},
			{stdin: order, args: "produce bad --schema nope.avsc", code: 2, want: "write nope.avsc@latest"},
			{stdin: order, args: "produce bad --schema 1 --message A", code: 1, want: "only Protobuf has messages"},
			{stdin: order, args: "produce bad --key-schema 1", code: 2, want: "needs keys"},
			{stdin: order, args: "produce orders --schema breaks.avsc", code: 1,
				want: "READER_FIELD_MISSING_DEFAULT_VALUE"},

			{stdin: "[\n" + order + "\n]", args: "produce bad --schema 1", code: 1, want: "Each line is one value"},
			{args: "topic create strict -c confluent.value.schema.validation=true"},
			{stdin: order, args: "produce strict", code: 1,
				want: "Topic strict validates records (confluent.value.schema.validation=true)"},
			{args: "topic create keyed -c cleanup.policy=compact"},
			{stdin: order, args: "produce keyed", code: 1, want: "A compacted topic needs keys"},

			{stdin: "\ufeff{\r\n" + order[1:] + "\r\n", args: "produce whole --whole --schema 1"},
			{args: "consume whole --from start", want: "=" + order + "\n"},

			// keys, Protobuf with a reference, and JSON Schema
			{args: "schema register payments-value payment.proto", code: 1, want: "the flag --reference NAME=SUBJECT"},
			{args: "schema register money money.proto"},
			{args: "schema register payments-value payment.proto -r money.proto=money"},
			{stdin: `ab:{"sum":{"cents":5}}`,
				args: "produce payments -K : --key-schema string.avsc --schema payments-value --message Payment"},
			{args: "consume payments --from start --format key-value", want: "=\"ab\"\t{\"sum\":{\"cents\":5}}\n"},
			{args: "trace key=ab --format %j", want: `={"sum":{"cents":5}}`},
			{stdin: `{"sum":1}`, args: "produce payments --schema payments-value", code: 1,
				want: `payments-value: unknown field "sum"`},
			{stdin: `{"n":1}` + "\n" + `{"n":"x"}`, args: "produce events --schema event.json", code: 1, want: "line 2"},
			{args: "consume events --from start", want: "={\"n\":1}\n"},

			// A copy is exact; with a schema, the JSON is encoded anew. Nulls stay null.
			{stdin: `{"value":"bytes","value_json":` + order + "}", args: "produce copy --format json"},
			{stdin: `{"value":"bytes","value_json":` + order + `}{"key":"k"}`,
				args: "produce copy --format json --schema 1"},
			{args: "consume copy --from start --format %S:%s,", want: "=5:bytes,10:" + encoded + ",0:,"},
			{stdin: `{"value_json":1}`, args: "produce copy --format json", code: 1, want: "value_json needs --schema"},

			// An unknown ID, excess bytes, and a number of 8 bytes that would fit schema 1 remain
			// bytes.
			{stdin: "\x00\x00\x00\x00\x63x\n" + encoded + "x\n\x00\x00\x00\x00\x01\x02\x02x\n" + encoded,
				args: "produce odd --encoding binary"},
			{args: "consume odd --from start",
				want: "=\x00\x00\x00\x00\x63x\n" + encoded + "x\n\x00\x00\x00\x00\x01\x02\x02x\n" + order + "\n"},
			{args: "consume odd --from start", want: "the value at odd/0@0 is printed as bytes"},

			// The same ID in another context.
			{args: "schema register :.other:staged-value event.json"},
			{stdin: `{"n":12345}`, args: "produce staged --schema :.other:staged-value"},
			{args: "consume staged --from start", want: "={\"n\":12345}\n"},
			{args: "search staged n=12345 --format value", want: "={\"n\":12345}\n"},

			{args: "topic alter orders -c chronik.table=iceberg -c chronik.table.value=registry -c chronik.table.interval.ms=1000"},
		})
		testkit.Eventually(t, "the table has the fields of the schema", func() bool {
			_, out, _ := run(t, "table", "describe", "orders", "--json")
			return strings.Contains(out, `"item"`)
		})
	})
}

// Without a registry nothing changes, and another registry never gets the cluster's credentials.
func TestRecordsWithoutRegistry(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := node(t)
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
		runSteps(t, addr, []step{
			{stdin: "plain\n" + encoded, args: "produce orders --encoding binary"},
			{args: "schema list", code: 1, want: "start a node with --schemas true"},
			{args: "topic alter orders -c chronik.table.value=registry", code: 1, want: "needs a schema registry"},
			{args: "consume orders --from start --registry " + other.URL, code: 1,
				want: "plain\nchronik: the value at orders/0@1"},
			{args: "consume orders --registry old:8081", code: 2, want: "want http://"},
		})
		if code, out, errs := run(t, "consume", "orders", "--from", "start"); code != 0 || out != "plain\n"+encoded+"\n" || errs != "" {
			t.Errorf("exit code %d, %q, %q", code, out, errs)
		}
		t.Setenv(connect.EnvRegistryAuth, "other")
		runSteps(t, addr, []step{{args: "consume orders --from start --registry " + other.URL, want: "=plain\n\"abc\"\n"}})

		var hashes strings.Builder
		for i := range 500 {
			fmt.Fprintf(&hashes, "\x00%04d hash\n", i)
		}
		runSteps(t, addr, []step{
			{stdin: hashes.String() + encoded, args: "produce hashes --encoding binary"},
			{args: "consume hashes --from start --registry " + other.URL, want: "=" + hashes.String() + "\"abc\"\n"},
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
		p, addr, _ := startUntilHints(t, "--data", dir, "--secure", "--schemas", "https://127.0.0.1:0")
		defer p.stop(t)
		inSchemaFiles(t)
		t.Setenv(connect.EnvCommandConfig, filepath.Join(dir, secure.Dir, "admin.properties"))
		t.Setenv(connect.EnvPassword, "of alice")
		const order = `{"id":7,"item":"tea"}`
		runSteps(t, addr, []step{
			{stdin: "of alice\n", args: "user add alice"},
			{args: "acl allow alice read orders"},
			{args: "schema register payroll-value string.avsc"},
			{stdin: `"abc"`, args: "produce orders --schema payroll-value"},
			{stdin: order, args: "produce orders --schema v1.avsc"},
			{args: "consume orders --from start --user alice", want: "=\x00\x00\x00\x00\x01\x06abc\n" + order + "\n"},
			{args: "search orders partition:0 --oldest --format value --user alice",
				want: "=\x00\x00\x00\x00\x01\x06abc\n" + order + "\n"},
			{args: "search orders partition:0 --user alice", want: "schema 1 are not decoded"},
			{args: "search orders partition:0 --oldest --format value", want: "=\"abc\"\n" + order + "\n"},
			{args: "schema list --user alice", want: "=SUBJECT       VERSION  ID  TYPE\norders-value  1        2   AVRO\n"},
			{args: "schema register orders-value v2.avsc --user alice", code: 1,
				want: "lacks the permission WRITE on topic orders"},
		})
	})
}
