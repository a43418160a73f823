package cli

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"chronik/internal/testing/clitest"
)

// exportWith returns the file of an export. Each version has a type and a text, and gets a subject
// and an ID by its place.
func exportWith(settings string, typesAndTexts ...string) string {
	var versions []string
	for i := 0; i < len(typesAndTexts); i += 2 {
		text, _ := json.Marshal(typesAndTexts[i+1])
		versions = append(versions, fmt.Sprintf(`{"subject": "s%d", "version": 1, "id": %[1]d, "schemaType": %q, "schema": %s}`, i/2+1, typesAndTexts[i], text))
	}
	return `{"exportFormat": 1, "settings": {` + settings + `}, "versions": [` + strings.Join(versions, ",") + "]}"
}

const hyphenated = "syntax = \"proto3\";\npackage shop-db;\nmessage A { string id = 1; }"

func TestSchemaImportCopiesEverything(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _ := registryNode(t)
		file := exportWith(`"": {"config": {"compatibilityLevel": "FULL", "validateRules": true, "aliasForDeks": "x", "newerKey": 7}}`,
			"AVRO", `"int"`, "PROTOBUF", hyphenated, "JSON", `{"oneOf": [], "type": 7}`)
		runSteps(t, addr, []step{
			{stdin: file, args: "schema import - --dry-run", want: "neither decoded nor compared: s2@1 (ID 2)"},
			{stdin: file, args: "schema import -", want: "imported 3 versions"},
			{stdin: file, args: "schema import -", want: "and the settings of 0 scopes; 3 of the versions were here already"},
			{stdin: file, args: "schema import -", want: "neither decoded nor compared: s3@1 (ID 3)"},
			{stdin: file, args: "schema import -", want: "does not support it: newerKey=7 of the default context"},
			{args: "schema get 2", want: "package shop-db;"},
			{stdin: hyphenated + "\n", args: "schema register s2 - --type protobuf", want: "already registered as s2@1 with the ID 2"},
		})
		exported := exportedState(t, addr)
		other, _ := registryNode(t)
		runSteps(t, other, []step{{stdin: exported, args: "apply -", want: "version 1 with the ID 2, only as text"}})
		if got := exportedState(t, other); got != exported || !strings.Contains(got, "FULL") {
			t.Errorf("the copy has\n%s\nwant\n%s", got, exported)
		}
	})
}

// A registry can hold what it would not accept today.
func TestSchemaImportCopiesWhatARequestCannotHave(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _ := registryNode(t)
		file := strings.NewReplacer(
			`"id": 2,`, `"id": 2, "references": [{"name": "Gone", "subject": "gone", "version": 3}],`,
			`"id": 3,`, `"id": 3, "references": [{"name": "Gone", "subject": "s2", "version": 1}], "deleted": true,`,
			`"id": 4,`, `"id": 4, "ruleSet": {"domainRules": [{"name": "r", "type": "CEL", "kind": "AUDIT", "mode": "READ", "disabled": false}]},`,
		).Replace(exportWith("", "XSD", "<a/>", "AVRO", `["Gone"]`, "AVRO", `["null", "Gone"]`, "AVRO", `"int"`))
		runSteps(t, addr, []step{
			{stdin: file, args: "schema import - --dry-run", want: "neither decoded nor compared: s1@1 (ID 1)"},
			{stdin: file, args: "schema import -", want: "imported 4 versions, 1 deletion"},
			{stdin: file, args: "schema import -", want: "4 of the versions were here already"},
			{stdin: file, args: "schema import -", want: "s2@1 (ID 2): the reference Gone has no schema"},
			{args: "schema get 1", want: "<a/>"},
			{args: "schema export", want: `"subject": "gone"`},
			{args: "schema export", want: "AUDIT"},
			{stdin: "\x00\x00\x00\x00\x02x\n", args: "produce t"},
			{args: "consume t --from start -n 1", want: "x\n"},
		})
	})
}

func TestLinkAccountsForEverything(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		source, _ := registryNode(t)
		addr, _ := registryNode(t)
		runSteps(t, source, []step{
			{stdin: "a\n", args: "produce orders"},
			{stdin: "a\n", args: "produce scratch"},
			{args: "group reset-offsets billing --topic orders --to end"},
			{args: "group reset-offsets trial --topic scratch --to end"},
			{stdin: exportWith("", "AVRO", `"int"`, "PROTOBUF", hyphenated), args: "schema import -"},
		})
		runSteps(t, addr, []step{
			{stdin: `"long"`, args: "schema register own - --type avro"},
			{args: "link create --exclude scratch " + source},
			{stdin: "b\n", args: "produce refunds"},
			{args: "topic create early"},
			{stdin: "a\n", args: "produce refunds -b " + source},
			{stdin: "a\n", args: "produce early -b " + source},
			{args: "link cutover --all", code: 1, want: "topics: 1 failed (refunds): this cluster has another topic"},
			{args: "link cutover orders", code: 1, want: "schemas: 1 failed (s1 version 1 (ID 1)): their IDs belong to other schemas"},
			{args: "link update --schema-context .old"},
			{args: "link verify", code: 1, want: "1 failed (refunds)"},
			{args: "link cutover orders", want: "1 failed (refunds)"},
			{args: "link cutover --all --force", code: 1, want: "1 failed (refunds)"},
			{args: "link delete kafka", code: 1, want: "topics refunds: this cluster has another topic"},
			{args: "topic delete refunds"},
			{args: "link cutover --all", want: "topics: 3 copied\n"},
			{args: "consume refunds --from start -n 1", want: "=a\n"},
			{args: "consume early --from start -n 1", want: "=a\n"},
		})
		_, out, _ := run(t, "link", "delete", "kafka")
		for _, want := range []string{"topics: 3 copied\n", "topics: 1 left out (scratch): excluded", "groups: 1 copied\n", "groups: 1 left out (trial)",
			"schemas: 1 copied\n", "schemas: 1 copied (:.old:s2 version 1 (ID 2)): as text", "deleted link kafka"} {
			if !strings.Contains(out, want) {
				t.Errorf("link delete does not say %q:\n%s", want, out)
			}
		}
	})
}

func TestLinkAccountsForGroupsThatTakeNoOffsets(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		_, source := startWithBucket(t, t.TempDir())
		_, addr := startWithBucket(t, t.TempDir(), "--set", "offset.metadata.max.bytes=4")
		runSteps(t, source, []step{
			{stdin: "a\n", args: "produce orders"},
			{args: "group reset-offsets classic --topic orders --to end"},
			{args: "group reset-offsets queue --share --topic orders --to end"},
		})
		for group, metadata := range map[string]string{"wordy": "12345", "brief": "äöüß"} {
			offsets := kadm.Offsets{"orders": {0: {Topic: "orders", At: 1, LeaderEpoch: -1, Metadata: metadata}}}
			if err := kadm.NewClient(workersClient(t, source)).CommitAllOffsets(t.Context(), group, offsets); err != nil {
				t.Fatal(err)
			}
		}
		const both = "groups: 2 failed (classic, queue): this cluster has a group of that name and of another type"
		runSteps(t, addr, []step{
			{args: "topic create own"},
			{args: "group reset-offsets classic --share --topic own --to end"},
			{args: "group reset-offsets queue --topic own --to end"},
			{args: "link check " + source, want: "delete it with `chronik group delete` (classic, queue)"},
			{args: "link create " + source, want: "offset.metadata.max.bytes (wordy)"},
			{args: "link verify", code: 1, want: both},
			{args: "link cutover --all", code: 1, want: both},
			{args: "link status", want: "orders  following"},
			{args: "group delete classic queue"},
			{args: "link cutover --all", code: 1, want: "groups: 1 failed (wordy): the metadata"},
			{args: "link update --groups classic,queue,brief"},
			{args: "link cutover --all", want: "groups: 3 copied\n"},
		})
	})
}

func TestLinkBackAccountsForEverything(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		source, _ := registryNode(t)
		addr, _ := registryNode(t)
		runSteps(t, source, []step{
			{stdin: "a\n", args: "produce orders"},
			{stdin: "a\n", args: "produce payments"},
			{stdin: "a\n", args: "produce refunds"},
			{stdin: "a\n", args: "produce scratch"},
			{args: "group reset-offsets billing --topic orders --to end"},
			{args: "group reset-offsets trial --topic scratch --to end"},
			{stdin: exportWith("", "AVRO", `"int"`), args: "schema import -"},
		})
		runSteps(t, addr, []step{
			{args: "link create --exclude scratch " + source},
			{args: "link cutover orders payments"},
			{stdin: "b\n", args: "produce orders"},
			{stdin: "b\n", args: "produce own"},
			{stdin: `"long"`, args: "schema register own - --type avro"},
			{args: "group reset-offsets billing --topic orders --to end"},
			{args: "group reset-offsets local --topic own --to end"},
			{args: "group reset-offsets mixed --topic orders --to end"},
			{args: "group reset-offsets mixed --share --topic scratch --to end -b " + source},
			{args: "link back orders", code: 1, want: "groups: 1 failed (mixed): the source has a group of that name and of another type"},
			{stdin: "c\n", args: "produce payments"},
			{args: "link update --groups billing,local,late"},
			{args: "link back orders --dry-run", want: "groups: 1 pending (billing): not returned yet"},
		})
		code, out, errs := run(t, "link", "back", "orders", "-b", addr)
		for _, want := range []string{
			"returned 1 record of orders-0", "topics: 1 returned\n", "topics: 1 left out (own): only this cluster has them",
			"topics: 1 left out (payments): not named", "topics: 1 left out (refunds): not cut over", "topics: 1 left out (scratch): only the source",
			"groups: 1 returned\n", "groups: 1 left out (local): no offsets", "groups: 1 left out (mixed): not selected", "groups: 1 left out (trial): only the source",
			"schemas: 1 left out (s1 version 1 (ID 1)): the source has them", "schemas: 1 left out (own version 1 (ID ",
		} {
			if code != 0 || !strings.Contains(out, want) {
				t.Errorf("link back exits with %d, and should say %q:\n%s%s", code, want, out, errs)
			}
		}
		runSteps(t, addr, []step{
			{args: "group reset-offsets late --topic orders --to end"},
			{args: "link back --all", code: 1, want: "groups: 1 failed (late): the source lacks some of their offsets"},
			{args: "link back --all --force", code: 1, want: "topics: 2 returned\n"},
			{args: "consume payments --from 1 -n 1 -b " + source, want: "=c\n"},
		})
	})
}
