package cli

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"chronik/internal/testing/clitest"
)

func exportOf(t testing.TB, registry string) string {
	t.Helper()
	code, out, errs := run(t, "schema", "export", "--registry", registry)
	if code != 0 {
		t.Fatal(errs)
	}
	return out
}

func TestSchemaDeletionByForce(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _ := registryNode(t)
		inSchemaFiles(t)
		const order = `{"id":7,"item":"tea"}`
		runSteps(t, addr, []step{
			{stdin: order, args: "produce orders --schema v1.avsc"},
			{args: "schema delete orders-value"},
			{args: "schema delete orders-value --permanent", code: 1, want: "the records of topic orders"},
			{args: "schema delete orders-value@1 --permanent", code: 1, want: "--force sets force=true"},
			{args: "consume orders --from start", want: "=" + order + "\n"},
			{args: "schema delete orders-value --permanent --force", want: "=deleted version 1 of orders-value permanently\n"},
			{args: "consume orders --from start", want: "the value at orders/0@0 is printed as bytes"},
		})
	})
}

// A registry looks for a missing subject in other contexts, whose IDs mean nothing in this one.
func TestSchemaOfAnotherContext(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, url := registryNode(t)
		inSchemaFiles(t)
		runSteps(t, addr, []step{
			{args: "schema register other string.avsc"},
			{args: "schema register :.staging:orders-value v1.avsc"},
			{args: "schema register orders-value v1.avsc --registry " + url + "/contexts/.staging", want: "already"},
			{args: "schema check orders-value v1.avsc", want: "=v1.avsc: valid as the first version of orders-value\n"},
			{args: "schema register orders-value v1.avsc", want: "=registered orders-value@1 with the ID 2\n"},
		})
	})
}

func TestProduceRunsNoRules(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, url := registryNode(t)
		inSchemaFiles(t)
		for topic, rule := range map[string]string{
			"secret":  `"kind": "TRANSFORM", "type": "ENCRYPT", "mode": "WRITEREAD"`,
			"off":     `"kind": "TRANSFORM", "type": "ENCRYPT", "mode": "WRITEREAD", "disabled": true`,
			"read":    `"kind": "TRANSFORM", "type": "CEL_FIELD", "mode": "READ"`,
			"checked": `"kind": "CONDITION", "type": "CEL", "mode": "WRITE"`,
		} {
			putSetting(t, url+"/config/"+topic+"-value", `{"defaultRuleSet": {"domainRules": [{"name": "r", `+rule+`}]}}`)
		}
		const order, refusal = `{"id":7,"item":"tea"}`, `the rule "r" of type "ENCRYPT" changes records`
		runSteps(t, addr, []step{
			{stdin: order, args: "produce secret --schema v1.avsc", code: 1, want: refusal},
			{stdin: order, args: "produce secret --schema secret-value", code: 1, want: refusal},
			{stdin: order, args: "produce secret --schema 1", code: 1, want: refusal},
			{stdin: order, args: "produce off --schema v1.avsc"},
			{stdin: order, args: "produce read --schema v1.avsc"},
			{stdin: order, args: "produce checked --schema v1.avsc", want: `the rule "r" of checked-value@1 is not checked`},
		})
	})
}

func TestSchemaImportWithRateLimit(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, url := registryNode(t)
		inSchemaFiles(t)
		var requests atomic.Int64
		limited := proxyOf(t, url, func(*http.Request) int {
			if requests.Add(1)%4 == 0 {
				return http.StatusTooManyRequests
			}
			return 0
		})
		closed := proxyOf(t, url, func(*http.Request) int { return http.StatusTooManyRequests })
		runSteps(t, addr, []step{
			{args: "schema register orders-value v1.avsc"},
			{args: "schema import " + limited, want: "1 of the versions were here already"},
			{args: "schema import --timeout 200ms " + closed, code: 1, want: "read the source"},
		})
	})
}

// A subject that has become an alias keeps its versions, and records keep their IDs.
func TestSchemaImportWithAliases(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		oldAddr, oldURL := registryNode(t)
		addr, newURL := registryNode(t)
		inSchemaFiles(t)
		runSteps(t, oldAddr, []step{
			{args: "schema register orders v1.avsc"},
			{args: "schema register orders v2.avsc"},
			{args: "schema delete orders@1"},
			{args: "schema register orders-value string.avsc"},
		})
		putSetting(t, oldURL+"/config/orders", `{"alias": "orders-value"}`)
		runSteps(t, addr, []step{
			{args: "schema import " + oldURL, want: "imported 3 versions, 1 deletion"},
			{args: "schema import " + oldURL, want: "imported 0 versions, 0 deletions"},
			{args: "schema get 2", want: `"note"`},
		})
		if got, want := exportOf(t, newURL), exportOf(t, oldURL); got != want {
			t.Fatalf("the copy has\n%s\nwant\n%s", got, want)
		}
		putSetting(t, newURL+"/config/events", `{"alias": "absent"}`)
		runSteps(t, oldAddr, []step{{args: "schema register events event.json"}})
		runSteps(t, addr, []step{{args: "schema import " + oldURL, code: 1, want: "events is an alias here"}})
	})
}

// Some registries let a live version refer to a deleted one.
func TestSchemaImportWithDeletedReference(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _ := registryNode(t)
		version := func(subject string, id int, text, more string) string {
			quoted, _ := json.Marshal(text)
			return fmt.Sprintf(`{"subject": %q, "version": 1, "id": %d, "schemaType": "PROTOBUF", "schema": %s%s}`,
				subject, id, quoted, more)
		}
		const deleted, refers = `, "deleted": true`, `, "references": [{"name": "money.proto", "subject": "money", "version": 1}]`
		file := `{"exportFormat": 1, "versions": [` + strings.Join([]string{
			version("gone", 2, payment, refers+deleted), version("live", 2, payment, refers),
			version("money", 1, money, deleted), version("unused", 1, money, deleted),
		}, ",") + "]}"
		runSteps(t, addr, []step{
			{stdin: file, args: "schema import -", want: "imported 4 versions, 3 deletions"},
			{stdin: file, args: "schema import -", want: "imported 0 versions, 0 deletions"},
			{args: "schema list", want: "=SUBJECT  VERSION  ID  TYPE\nlive     1        2   PROTOBUF\n"},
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
		addr, _ := registryNode(t)
		const deleted, terse = `, "deleted": true`, `{"domainRules": [{"name": "r", "type": "CEL", "tags": ["b", "a"]}]}`
		const settings = `"a": {"config": {"compatibilityLevel": "NONE", "defaultRuleSet": {"domainRules": [{"name": "r"}]}}},
			"terse": {"config": {"compatibilityLevel": "NONE", "overrideRuleSet": ` + terse + `}}`
		file := schemaExport(settings,
			firstVersion("a", 1, `{"$ref":"b"}`, "", "b"), firstVersion("b", 2, `{"$ref":"a"}`, "", "a"),
			firstVersion("c", 3, `{"$ref":"d"}`, deleted, "d"), firstVersion("d", 4, `{"$ref":"c"}`, deleted, "c"),
			firstVersion("self", 5, `{"$ref":"self"}`, deleted, "self"), firstVersion("terse", 6, `{}`, `, "ruleSet": `+terse))
		runSteps(t, addr, []step{
			{stdin: file, args: "schema import - --dry-run", want: "a@1 (ID 1): limit exceeded: the references are circular"},
			{stdin: file, args: "schema import - --dry-run", want: "invalid rules, which clients may refuse: defaultRuleSet of a"},
			{stdin: file, args: "schema import -", want: "imported 6 versions, 3 deletions and the settings of 2 scopes"},
			{stdin: file, args: "schema import -", want: "imported 0 versions, 0 deletions and the settings of 0 scopes"},
			{args: "schema list", want: "=SUBJECT  VERSION  ID  TYPE\na        1        1   JSON\nb        1        2   JSON\nterse    1        6   JSON\n"},
			{args: "schema get 4", want: `"$ref": "c"`},
			{stdin: strings.Replace(file, `"type": "CEL"`, `"type": "CEL", "kind": "CONDITION"`, 2), args: "schema import -",
				code: 1, want: "terse@1 has the ID 6, which here is another schema"},
		})
	})
}

func TestSchemaImportOfLargeSchemas(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _ := registryNode(t)
		titled := func(size int) string { return `{"title":"` + strings.Repeat("<", size) + `"}` }
		file := schemaExport("", firstVersion("huge", 1, titled(4<<20), `, "deleted": true`), firstVersion("large", 2, titled(1<<20), ""),
			firstVersion("uses", 3, `{"$ref":"huge"}`, "", "huge"), firstVersion("z", 4, `{}`, ""))
		runSteps(t, addr, []step{
			{stdin: file, args: "schema import - --dry-run", code: 1, want: "not copied: huge@1: ID 1 is too large"},
			{stdin: file, args: "schema import -", code: 1, want: "imported 2 versions, 0 deletions"},
			{args: "schema list", want: "=SUBJECT  VERSION  ID  TYPE\nlarge    1        2   JSON\nz        1        4   JSON\n"},
			{args: "topic alter _schemas --config max.message.bytes=10000"},
			{stdin: schemaExport("", firstVersion("new", 5, titled(10000), "")), args: "schema import - --dry-run", code: 1,
				want: "raise max.message.bytes"},
		})
	})
}

func TestSchemaImportOfUnreadableSchema(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _ := registryNode(t)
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
		runSteps(t, addr, []step{
			{args: "schema import " + source.URL, code: 1, want: "not copied: s@1: the response has more than"},
			{args: "schema get s", want: "int"},
			{args: "schema export --registry " + source.URL, code: 1, want: "s@1: the response has more than"},
		})
	})
}
