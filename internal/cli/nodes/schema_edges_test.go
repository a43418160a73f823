package nodes

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

func exportOf(t testing.TB, registry string) string {
	t.Helper()
	code, out, errs := harness.Run(t, "schema", "export", "--registry", registry)
	if code != 0 {
		t.Fatal(errs)
	}
	return out
}

func TestSchemaDeletionByForce(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _ := harness.RegistryNode(t)
		harness.InSchemaFiles(t)
		const order = `{"id":7,"item":"tea"}`
		harness.RunSteps(t, addr, []harness.Step{
			{Stdin: order, Args: "produce orders --schema v1.avsc"},
			{Args: "schema delete orders-value"},
			{Args: "schema delete orders-value --permanent", Code: 1, Want: "the records of topic orders"},
			{Args: "schema delete orders-value@1 --permanent", Code: 1, Want: "add --force, which sets force=true"},
			{Args: "consume orders --from start", Want: "=" + order + "\n"},
			{Args: "schema delete orders-value --permanent --force", Want: "=deleted version 1 of orders-value permanently\n"},
			{Args: "consume orders --from start", Want: "the value at orders/0@0 is printed as bytes"},
		})
	})
}

// A registry looks for a missing subject in other contexts, whose IDs mean nothing in this one.
func TestSchemaOfAnotherContext(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, url := harness.RegistryNode(t)
		harness.InSchemaFiles(t)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "schema register other string.avsc"},
			{Args: "schema register :.staging:orders-value v1.avsc"},
			{Args: "schema register orders-value v1.avsc --registry " + url + "/contexts/.staging", Want: "already"},
			{Args: "schema check orders-value v1.avsc", Want: "=v1.avsc: valid as the first version of orders-value\n"},
			{Args: "schema register orders-value v1.avsc", Want: "=registered orders-value@1 with the ID 2\n"},
		})
	})
}

func TestProduceRunsNoRules(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, url := harness.RegistryNode(t)
		harness.InSchemaFiles(t)
		for topic, rule := range map[string]string{
			"secret":  `"kind": "TRANSFORM", "type": "ENCRYPT", "mode": "WRITEREAD"`,
			"off":     `"kind": "TRANSFORM", "type": "ENCRYPT", "mode": "WRITEREAD", "disabled": true`,
			"read":    `"kind": "TRANSFORM", "type": "CEL_FIELD", "mode": "READ"`,
			"checked": `"kind": "CONDITION", "type": "CEL", "mode": "WRITE"`,
		} {
			putSetting(t, url+"/config/"+topic+"-value", `{"defaultRuleSet": {"domainRules": [{"name": "r", `+rule+`}]}}`)
		}
		const order, refusal = `{"id":7,"item":"tea"}`, `the rule "r" of type "ENCRYPT" changes records`
		harness.RunSteps(t, addr, []harness.Step{
			{Stdin: order, Args: "produce secret --schema v1.avsc", Code: 1, Want: refusal},
			{Stdin: order, Args: "produce secret --schema secret-value", Code: 1, Want: refusal},
			{Stdin: order, Args: "produce secret --schema 1", Code: 1, Want: refusal},
			{Stdin: order, Args: "produce off --schema v1.avsc"},
			{Stdin: order, Args: "produce read --schema v1.avsc"},
			{Stdin: order, Args: "produce checked --schema v1.avsc", Want: `the rule "r" of checked-value@1 is not checked`},
		})
	})
}

func TestSchemaImportWithRateLimit(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, url := harness.RegistryNode(t)
		harness.InSchemaFiles(t)
		var requests atomic.Int64
		limited := harness.ProxyOf(t, url, func(*http.Request) int {
			if requests.Add(1)%4 == 0 {
				return http.StatusTooManyRequests
			}
			return 0
		})
		closed := harness.ProxyOf(t, url, func(*http.Request) int { return http.StatusTooManyRequests })
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "schema register orders-value v1.avsc"},
			{Args: "schema import " + limited, Want: "1 of the versions were here already"},
			{Args: "schema import --timeout 200ms " + closed, Code: 1, Want: "read the source"},
		})
	})
}

// A subject that has become an alias keeps its versions, and records keep their IDs.
func TestSchemaImportWithAliases(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		oldAddr, oldURL := harness.RegistryNode(t)
		addr, newURL := harness.RegistryNode(t)
		harness.InSchemaFiles(t)
		harness.RunSteps(t, oldAddr, []harness.Step{
			{Args: "schema register orders v1.avsc"},
			{Args: "schema register orders v2.avsc"},
			{Args: "schema delete orders@1"},
			{Args: "schema register orders-value string.avsc"},
		})
		putSetting(t, oldURL+"/config/orders", `{"alias": "orders-value"}`)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "schema import " + oldURL, Want: "imported 3 versions, 1 deletion"},
			{Args: "schema import " + oldURL, Want: "imported 0 versions, 0 deletions"},
			{Args: "schema get 2", Want: `"note"`},
		})
		if got, want := exportOf(t, newURL), exportOf(t, oldURL); got != want {
			t.Fatalf("the copy has\n%s\nwant\n%s", got, want)
		}
		putSetting(t, newURL+"/config/events", `{"alias": "absent"}`)
		harness.RunSteps(t, oldAddr, []harness.Step{{Args: "schema register events event.json"}})
		harness.RunSteps(t, addr, []harness.Step{{Args: "schema import " + oldURL, Code: 1, Want: "events is an alias here"}})
	})
}

// Some registries let a live version refer to a deleted one.
func TestSchemaImportWithDeletedReference(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _ := harness.RegistryNode(t)
		version := func(subject string, id int, text, more string) string {
			quoted, _ := json.Marshal(text)
			return fmt.Sprintf(`{"subject": %q, "version": 1, "id": %d, "schemaType": "PROTOBUF", "schema": %s%s}`,
				subject, id, quoted, more)
		}
		const deleted, refers = `, "deleted": true`, `, "references": [{"name": "money.proto", "subject": "money", "version": 1}]`
		file := `{"exportFormat": 1, "versions": [` + strings.Join([]string{
			version("gone", 2, harness.Payment, refers+deleted), version("live", 2, harness.Payment, refers),
			version("money", 1, harness.Money, deleted), version("unused", 1, harness.Money, deleted),
		}, ",") + "]}"
		harness.RunSteps(t, addr, []harness.Step{
			{Stdin: file, Args: "schema import -", Want: "imported 4 versions, 3 deletions"},
			{Stdin: file, Args: "schema import -", Want: "imported 0 versions, 0 deletions"},
			{Args: "schema list", Want: "=SUBJECT  VERSION  ID  TYPE\nlive     1        2   PROTOBUF\n"},
		})
	})
}

// schemaExport returns the file of an export.
func schemaExport(settings string, versions ...string) string {
	return `{"exportFormat": 1, "settings": {` + settings + `}, "versions": [` + strings.Join(versions, ",") + "]}"
}

// firstVersion returns a JSON Schema of an export, which refers to the first versions of subjects.
func firstVersion(subject string, id int, text, more string, references ...string) string {
	for i, name := range references {
		references[i] = fmt.Sprintf(`{"name": %[1]q, "subject": %[1]q, "version": 1}`, name)
	}
	return fmt.Sprintf(`{"subject": %q, "version": 1, "id": %d, "schemaType": "JSON", "schema": %q, "references": [%s]%s}`,
		subject, id, text, strings.Join(references, ","), more)
}

func TestSchemaImportOfCyclesAndRules(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _ := harness.RegistryNode(t)
		const deleted, terse = `, "deleted": true`, `{"domainRules": [{"name": "r", "type": "CEL", "tags": ["b", "a"]}]}`
		const settings = `"a": {"config": {"compatibilityLevel": "NONE", "defaultRuleSet": {"domainRules": [{"name": "r"}]}}},
			"terse": {"config": {"compatibilityLevel": "NONE", "overrideRuleSet": ` + terse + `}}`
		file := schemaExport(settings,
			firstVersion("a", 1, `{"$ref":"b"}`, "", "b"), firstVersion("b", 2, `{"$ref":"a"}`, "", "a"),
			firstVersion("c", 3, `{"$ref":"d"}`, deleted, "d"), firstVersion("d", 4, `{"$ref":"c"}`, deleted, "c"),
			firstVersion("self", 5, `{"$ref":"self"}`, deleted, "self"), firstVersion("terse", 6, `{}`, `, "ruleSet": `+terse))
		harness.RunSteps(t, addr, []harness.Step{
			{Stdin: file, Args: "schema import - --dry-run", Want: "a@1 (ID 1): limit exceeded: the references are circular"},
			{Stdin: file, Args: "schema import - --dry-run", Want: "invalid rules, which clients may refuse: defaultRuleSet of a"},
			{Stdin: file, Args: "schema import -", Want: "imported 6 versions, 3 deletions and the settings of 2 scopes"},
			{Stdin: file, Args: "schema import -", Want: "imported 0 versions, 0 deletions and the settings of 0 scopes"},
			{Args: "schema list", Want: "=SUBJECT  VERSION  ID  TYPE\na        1        1   JSON\nb        1        2   JSON\nterse    1        6   JSON\n"},
			{Args: "schema get 4", Want: `"$ref": "c"`},
			{Stdin: strings.Replace(file, `"type": "CEL"`, `"type": "CEL", "kind": "CONDITION"`, 2), Args: "schema import -",
				Code: 1, Want: "terse@1 has the ID 6, which here is another schema"},
		})
	})
}

// Records that use one version of a cycle need all of them.
func TestSchemaDeleteOfACycle(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _ := harness.RegistryNode(t)
		file := schemaExport("", firstVersion("a", 1, `{"$ref":"t-value"}`, "", "t-value"), firstVersion("t-value", 2, `{"$ref":"a"}`, "", "a"))
		harness.RunSteps(t, addr, []harness.Step{
			{Stdin: file, Args: "schema import -", Want: "imported 2 versions"},
			{Stdin: "x\n", Args: "produce t"},
			{Args: "schema delete a"},
			{Args: "schema delete a --permanent --force", Code: 1, Want: "the ID 2 refers"},
			{Args: "schema delete t-value"},
			{Args: "schema delete a --permanent", Code: 1, Want: "the records of topic t"},
			{Args: "topic delete t"},
			{Args: "schema delete a --permanent --dry-run", Want: "would delete"},
			{Args: "schema delete a --permanent --dry-run", Want: "only in the topics that the subject is named after"},
			{Args: "schema delete a --permanent"},
			{Args: "schema delete t-value --permanent"},
			{Args: "schema get 1", Code: 1}, {Args: "schema get 2", Code: 1},
			{Stdin: file, Args: "schema import -", Want: "imported 2 versions"},
			{Stdin: "schemas: {}", Args: "apply - --prune --yes"},
			{Args: "schema list", Want: "=SUBJECT  VERSION  ID  TYPE\n"},
		})
	})
}

func TestSchemaImportOfLargeSchemas(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _ := harness.RegistryNode(t)
		titled := func(size int) string { return `{"title":"` + strings.Repeat("<", size) + `"}` }
		file := schemaExport("", firstVersion("huge", 1, titled(4<<20), `, "deleted": true`), firstVersion("large", 2, titled(1<<20), ""),
			firstVersion("uses", 3, `{"$ref":"huge"}`, "", "huge"), firstVersion("z", 4, `{}`, ""))
		harness.RunSteps(t, addr, []harness.Step{
			{Stdin: file, Args: "schema import - --dry-run", Code: 1, Want: "not copied: huge@1: ID 1 is too large"},
			{Stdin: file, Args: "schema import -", Code: 1, Want: "imported 2 versions, 0 deletions"},
			{Args: "schema list", Want: "=SUBJECT  VERSION  ID  TYPE\nlarge    1        2   JSON\nz        1        4   JSON\n"},
			{Stdin: `"long"`, Args: "schema register own - --type avro", Want: "100003"},
			{Args: "topic alter _schemas --config max.message.bytes=10000"},
			{Stdin: schemaExport("", firstVersion("new", 5, titled(10000), "")), Args: "schema import - --dry-run", Code: 1,
				Want: "raise max.message.bytes"},
		})
	})
}

func TestSchemaImportOfUnreadableSchema(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _ := harness.RegistryNode(t)
		source := clitest.Serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			body, ok := map[string]string{
				"/subjects": `["s"]`, "/subjects/s/versions": `[1, 2]`, "/subjects/s/versions/2": `{"id": 2, "schema": "\"int\""}`,
			}[r.URL.Path]
			if r.URL.Path == "/subjects/s/versions/1" {
				body = strings.Repeat(" ", 16<<20) + "{}"
			} else if !ok {
				w.WriteHeader(http.StatusNotFound)
			}
			_, _ = w.Write([]byte(body)) // the client may have gone
		}))
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "schema import " + source.URL, Code: 1, Want: "not copied: s@1: the response has more than"},
			{Args: "schema get s", Want: "int"},
			{Args: "schema export --registry " + source.URL, Code: 1, Want: "s@1: the response has more than"},
		})
	})
}
