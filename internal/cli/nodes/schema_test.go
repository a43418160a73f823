package nodes

import (
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

func TestSchemaCommands(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _ := harness.RegistryNode(t)
		harness.InSchemaFiles(t)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "schema list --json", Want: "=[]\n"},
			{Args: "schema check orders-value v1.avsc", Want: "=v1.avsc: valid as the first version of orders-value\n"},
			{Args: "schema register orders-value v1.avsc --dry-run", Want: "valid as the first version"},
			{Args: "schema register orders-value v1.avsc", Want: "=registered orders-value@1 with the ID 1\n"},
			{Args: "schema register orders-value v1.avsc", Want: "=already registered as orders-value@1 with the ID 1\n"},
			{Args: "schema register orders-value breaks.avsc", Code: 1, Want: "To pass:"},
			{Args: "schema register orders-value none.avsc", Code: 2, Want: "no such file"},
			{Args: "schema register orders-value -", Code: 2, Want: "set --type"},
			{Args: "schema check orders-value v1.avsc orders-value v2.avsc",
				Want: "=v1.avsc: already registered as orders-value@1\nv2.avsc: compatible with orders-value\n"},
			{Args: "schema check orders-value breaks.avsc orders-value v2.avsc", Code: 1,
				Want: "breaks.avsc: refused for orders-value\n  READER_FIELD_MISSING_DEFAULT_VALUE"},
			{Args: "schema check orders-value wrong.avsc new wrong.avsc", Code: 1, Want: "2 of 2 schemas would be refused"},
			{Args: "schema check orders-value breaks.avsc --json", Code: 1, Want: `"passes": false`},
			{Args: "schema check v1.avsc breaks.avsc", Code: 2, Want: "want a subject before each file"},
			{Args: "schema check --by-name orders-value.json", Want: "=orders-value.json: compatible with orders-value\n"},
			{Args: "schema diff orders-value", Code: 1, Want: "no version before it"},
			{Stdin: harness.OrderV2, Args: "schema register orders-value - --type avro --json",
				Want: "\"version\": 2,\n  \"id\": 2,"},
			{Args: "schema register a/money.proto money.proto"},
			{Args: "schema register payments-value payment.proto", Code: 1, Want: "money.proto"},
			{Args: "schema register payments-value payment.proto -r money.proto=nope", Code: 1,
				Want: "--reference money.proto=nope"},
			{Args: "schema register payments-value payment.proto -r money.proto=a/money.proto@1"},
			{Args: "schema list", Want: "=SUBJECT         VERSION  ID  TYPE\na/money.proto   1        3   PROTOBUF\n" +
				"orders-value    2        2   AVRO\npayments-value  1        4   PROTOBUF\n"},
			{Args: "schema get orders-value@1", Want: "{\n  \"type\": \"record\",\n"},
			{Args: "schema get 4 --json", Want: `"subject": "a/money.proto"`},
			{Args: "schema get orders-value@9", Code: 1, Want: "Version 9 not found"},
			{Args: "schema diff orders-value", Want: "--- orders-value@1\n+++ orders-value@2\n"},
			{Args: "schema diff 1 v2.avsc --exit-code", Code: 1, Want: "\n+      \"name\": \"note\",\n"},
			{Args: "schema diff payments-value payment.proto --exit-code", Want: "="},
			{Args: "schema delete a/money.proto", Code: 1, Want: "refers to version 1"},
			{Args: "schema delete orders-value --force", Code: 2, Want: "--force needs --permanent"},
			{Args: "schema delete orders-value --permanent", Code: 1,
				Want: "run `chronik schema delete orders-value` first"},
			{Args: "schema delete orders-value --dry-run", Want: "=would delete versions 1,2 of orders-value\n"},
			{Args: "schema delete orders-value@latest", Want: "=deleted version 2 of orders-value\n"},
			{Args: "schema delete orders-value@2", Code: 1, Want: "deleted already"},
			{Args: "schema list orders-value --deleted", Want: "AVRO  false\norders-value  2        2   AVRO  true\n"},
			{Args: "schema delete orders-value@2 --permanent --force",
				Want: "=deleted version 2 of orders-value permanently\n"},
			{Args: "schema get 2", Code: 1, Want: "not found"},
		})
	})
}

func putSetting(t testing.TB, url, body string) {
	t.Helper()
	req, _ := http.NewRequestWithContext(t.Context(), http.MethodPut, url, strings.NewReader(body))
	resp, err := clitest.Client(t).Do(req)
	if err != nil || resp.StatusCode != http.StatusOK {
		t.Fatal(url, resp, err)
	}
	_ = resp.Body.Close()
}

func TestSchemaImport(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		oldAddr, oldURL := harness.RegistryNode(t)
		addr, newURL := harness.RegistryNode(t)
		harness.InSchemaFiles(t)
		harness.RunSteps(t, oldAddr, []harness.Step{
			{Args: "schema register orders-value v1.avsc"},
			{Args: "schema register orders-value v2.avsc"},
			{Args: "schema delete orders-value@1"},
			{Args: "schema register z-money money.proto"},
			{Args: "schema register payments-value payment.proto -r money.proto=z-money"},
			{Args: "schema register :.staging:z-money money.proto"},
			{Args: "schema register :.staging:gone payment.proto -r money.proto=z-money"},
			{Args: "schema delete :.staging:gone"},
			{Args: "schema delete :.staging:z-money"},
		})
		putSetting(t, oldURL+"/config", `{"compatibility": "BACKWARD"}`)
		putSetting(t, oldURL+"/config/:.__GLOBAL:", `{"compatibility": "FULL"}`)
		putSetting(t, oldURL+"/config/orders-value", `{"compatibility": "NONE", "normalize": true}`)
		putSetting(t, oldURL+"/mode/z-money", `{"mode": "READONLY"}`)
		putSetting(t, oldURL+"/mode", `{"mode": "READONLY"}`)
		guarded := harness.ProxyOf(t, oldURL, func(r *http.Request) int {
			if _, password, _ := r.BasicAuth(); password != "hunter2" || r.Method != http.MethodGet {
				return http.StatusUnauthorized
			}
			return 0
		})
		source := strings.Replace(guarded, "//", "//ann:hunter2@", 1)
		var writesLeft atomic.Int64
		failing := harness.ProxyOf(t, newURL, func(r *http.Request) int {
			if r.Method != http.MethodGet && !strings.HasPrefix(r.URL.Path, "/dry-run") && writesLeft.Add(-1) < 0 {
				return http.StatusBadGateway
			}
			return 0
		})

		empty := exportOf(t, newURL)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "schema import " + guarded, Code: 1, Want: "set CHRONIK_SOURCE_AUTH"},
			{Args: "schema import --dry-run " + source, Want: "would import 6 versions, 3 deletions"},
			{Args: "schema import event.json", Code: 2, Want: "not the output of `chronik schema export`"},
		})
		if exportOf(t, newURL) != empty {
			t.Error("a dry run has changed the registry")
		}
		for _, wrong := range []string{"ann:hunter2@old:8081", "http://ann:hunter2/x@old", "http://ann:1/hunter2@old",
			strings.Replace(source, "hunter2", "hunter23", 1), source + "/nowhere"} {
			if code, out, errs := harness.Run(t, "schema", "import", wrong); code == 0 || strings.Contains(out+errs, "hunter2") {
				t.Errorf("import %s: exit code %d\n%s%s", wrong, code, out, errs)
			}
		}

		// Each attempt is interrupted one write later than the one before.
		for writes := int64(0); ; writes++ {
			writesLeft.Store(writes)
			code, _, errs := harness.Run(t, "schema", "import", source, "--registry", failing)
			if code == 0 && writes > 3 {
				break
			}
			if !strings.Contains(errs, "502") || !strings.Contains(errs, "repeat the command") {
				t.Fatalf("after %d writes: exit code %d\n%s", writes, code, errs)
			}
		}
		if got, want := exportOf(t, newURL), exportOf(t, oldURL); got != want {
			t.Fatalf("the copy has\n%s\nwant\n%s", got, want)
		}

		// A later import brings what is new, although the copy is read-only like its source.
		putSetting(t, oldURL+"/mode", `{"mode": "READWRITE"}`)
		harness.RunSteps(t, oldAddr, []harness.Step{{Args: "schema register events-value event.json"}, {Args: "schema delete payments-value"}})
		putSetting(t, oldURL+"/mode", `{"mode": "READONLY"}`)
		file := exportOf(t, oldURL)
		harness.RunSteps(t, addr, []harness.Step{
			{Stdin: file, Args: "schema import -", Want: "imported 1 version, 1 deletion"},
			{Stdin: file, Args: "schema import - --registry " + failing, Want: "imported 0 versions, 0 deletions"},
			{Stdin: strings.NewReplacer("Order", "Other", "events-value", "new").Replace(file),
				Args: "schema import -", Code: 1,
				Want: "orders-value@1 has the ID 1, which here is another schema"},
			{Stdin: strings.Replace(file, `"id": 5`, `"id": 6`, 1), Args: "schema import -", Code: 1,
				Want: "events-value@1 has the ID 6 in the source, and 5 here"},
			{Stdin: strings.NewReplacer("BACKWARD", "NONE", "events-value", "new").Replace(file),
				Args: "schema import -", Code: 1,
				Want: "would also hold for events-value"},
		})
		if got := exportOf(t, newURL); got != file {
			t.Fatalf("the copy has\n%s\nwant\n%s", got, file)
		}
	})
}
