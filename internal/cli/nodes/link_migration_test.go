package nodes

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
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
		addr, _ := harness.RegistryNode(t)
		file := exportWith(`"": {"config": {"compatibilityLevel": "FULL", "validateRules": true, "aliasForDeks": "x", "newerKey": 7}}`,
			"AVRO", `"int"`, "PROTOBUF", hyphenated, "JSON", `{"oneOf": [], "type": 7}`)
		harness.RunSteps(t, addr, []harness.Step{
			{Stdin: file, Args: "schema import - --dry-run", Want: "neither decoded nor compared: s2@1 (ID 2)"},
			{Stdin: file, Args: "schema import -", Want: "imported 3 versions"},
			{Stdin: file, Args: "schema import -", Want: "and the settings of 0 scopes; 3 of the versions were here already"},
			{Stdin: file, Args: "schema import -", Want: "neither decoded nor compared: s3@1 (ID 3)"},
			{Stdin: file, Args: "schema import -", Want: "does not support it: newerKey=7 of the default context"},
			{Args: "schema get 2", Want: "package shop-db;"},
			{Stdin: hyphenated + "\n", Args: "schema register s2 - --type protobuf", Want: "already registered as s2@1 with the ID 2"},
		})
		exported := harness.ExportedState(t, addr)
		other, _ := harness.RegistryNode(t)
		harness.RunSteps(t, other, []harness.Step{{Stdin: exported, Args: "apply -", Want: "version 1 with the ID 2, only as text"}})
		if got := harness.ExportedState(t, other); got != exported || !strings.Contains(got, "FULL") {
			t.Errorf("the copy has\n%s\nwant\n%s", got, exported)
		}
	})
}

// A registry can hold what it would not accept today.
func TestSchemaImportCopiesWhatARequestCannotHave(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _ := harness.RegistryNode(t)
		file := strings.NewReplacer(
			`"id": 2,`, `"id": 2, "references": [{"name": "Gone", "subject": "gone", "version": 3}],`,
			`"id": 3,`, `"id": 3, "references": [{"name": "Gone", "subject": "s2", "version": 1}], "deleted": true,`,
			`"id": 4,`, `"id": 4, "ruleSet": {"domainRules": [{"name": "r", "type": "CEL", "kind": "AUDIT", "mode": "READ", "disabled": false}]},`,
		).Replace(exportWith("", "XSD", "<a/>", "AVRO", `["Gone"]`, "AVRO", `["null", "Gone"]`, "AVRO", `"int"`))
		harness.RunSteps(t, addr, []harness.Step{
			{Stdin: file, Args: "schema import - --dry-run", Want: "neither decoded nor compared: s1@1 (ID 1)"},
			{Stdin: file, Args: "schema import -", Want: "imported 4 versions, 1 deletion"},
			{Stdin: file, Args: "schema import -", Want: "4 of the versions were here already"},
			{Stdin: file, Args: "schema import -", Want: "s2@1 (ID 2): the reference Gone has no schema"},
			{Args: "schema get 1", Want: "<a/>"},
			{Args: "schema export", Want: `"subject": "gone"`},
			{Args: "schema export", Want: "AUDIT"},
			{Stdin: "\x00\x00\x00\x00\x02x\n", Args: "produce t"},
			{Args: "consume t --from start -n 1", Want: "x\n"},
		})
	})
}

func TestLinkAccountsForEverything(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		source, _ := harness.RegistryNode(t)
		addr, _ := harness.RegistryNode(t)
		harness.RunSteps(t, source, []harness.Step{
			{Stdin: "a\n", Args: "produce orders"},
			{Stdin: "a\n", Args: "produce scratch"},
			{Args: "group reset-offsets billing --topic orders --to end"},
			{Args: "group reset-offsets trial --topic scratch --to end"},
			{Stdin: exportWith("", "AVRO", `"int"`, "PROTOBUF", hyphenated), Args: "schema import -"},
		})
		harness.RunSteps(t, addr, []harness.Step{
			{Stdin: `"long"`, Args: "schema register own - --type avro"},
			{Args: "link create --exclude scratch " + source},
			{Stdin: "b\n", Args: "produce refunds"},
			{Args: "topic create early"},
			{Stdin: "a\n", Args: "produce refunds -b " + source},
			{Stdin: "a\n", Args: "produce early -b " + source},
			{Args: "link cutover --all", Code: 1, Want: "topics: 1 failed (refunds): this cluster has another topic"},
			{Args: "link cutover orders", Code: 1, Want: "schemas: 1 failed (s1 version 1 (ID 1)): their IDs belong to other schemas"},
			{Args: "link update --schema-context .old"},
			{Args: "link verify", Code: 1, Want: "1 failed (refunds)"},
			{Args: "link cutover orders", Want: "1 failed (refunds)"},
			{Args: "link cutover --all --force", Code: 1, Want: "1 failed (refunds)"},
			{Args: "link delete kafka", Code: 1, Want: "topics refunds: this cluster has another topic"},
			{Args: "topic delete refunds"},
			{Args: "link cutover --all", Want: "topics: 3 copied\n"},
			{Args: "consume refunds --from start -n 1", Want: "=a\n"},
			{Args: "consume early --from start -n 1", Want: "=a\n"},
		})
		_, out, _ := harness.Run(t, "link", "delete", "kafka")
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
		_, source := harness.StartWithBucket(t, t.TempDir())
		_, addr := harness.StartWithBucket(t, t.TempDir(), "--set", "offset.metadata.max.bytes=4")
		harness.RunSteps(t, source, []harness.Step{
			{Stdin: "a\n", Args: "produce orders"},
			{Args: "group reset-offsets classic --topic orders --to end"},
			{Args: "group reset-offsets queue --share --topic orders --to end"},
		})
		for group, metadata := range map[string]string{"wordy": "12345", "brief": "äöüß"} {
			offsets := kadm.Offsets{"orders": {0: {Topic: "orders", At: 1, LeaderEpoch: -1, Metadata: metadata}}}
			if err := kadm.NewClient(harness.Connect(t, source)).CommitAllOffsets(t.Context(), group, offsets); err != nil {
				t.Fatal(err)
			}
		}
		const both = "groups: 2 failed (classic, queue): this cluster has a group of that name and of another type"
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic create own"},
			{Args: "group reset-offsets classic --share --topic own --to end"},
			{Args: "group reset-offsets queue --topic own --to end"},
			{Args: "link check " + source, Want: "delete it with `chronik group delete` (classic, queue)"},
			{Args: "link create " + source, Want: "offset.metadata.max.bytes (wordy)"},
			{Args: "link verify", Code: 1, Want: both},
			{Args: "link cutover --all", Code: 1, Want: both},
			{Args: "link status", Want: "orders  following"},
			{Args: "group delete classic queue"},
			{Args: "link cutover --all", Code: 1, Want: "groups: 1 failed (wordy): the metadata"},
			{Args: "link update --groups classic,queue,brief"},
			{Args: "link cutover --all", Want: "groups: 3 copied\n"},
		})
	})
}

func TestLinkBackAccountsForEverything(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		source, _ := harness.RegistryNode(t)
		addr, _ := harness.RegistryNode(t)
		harness.RunSteps(t, source, []harness.Step{
			{Stdin: "a\n", Args: "produce orders"},
			{Stdin: "a\n", Args: "produce payments"},
			{Stdin: "a\n", Args: "produce refunds"},
			{Stdin: "a\n", Args: "produce scratch"},
			{Args: "group reset-offsets billing --topic orders --to end"},
			{Args: "group reset-offsets trial --topic scratch --to end"},
			{Stdin: exportWith("", "AVRO", `"int"`), Args: "schema import -"},
		})
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "link create --exclude scratch " + source},
			{Args: "link cutover orders payments"},
			{Stdin: "b\n", Args: "produce orders"},
			{Stdin: "b\n", Args: "produce own"},
			{Stdin: `"long"`, Args: "schema register own - --type avro"},
			{Args: "group reset-offsets billing --topic orders --to end"},
			{Args: "group reset-offsets local --topic own --to end"},
			{Args: "group reset-offsets mixed --topic orders --to end"},
			{Args: "group reset-offsets mixed --share --topic scratch --to end -b " + source},
			{Args: "link back orders", Code: 1, Want: "groups: 1 failed (mixed): the source has a group of that name and of another type"},
			{Stdin: "c\n", Args: "produce payments"},
			{Args: "link update --groups billing,local,late"},
			{Args: "link back orders --dry-run", Want: "groups: 1 pending (billing): not returned yet"},
		})
		code, out, errs := harness.Run(t, "link", "back", "orders", "-b", addr)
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
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "group reset-offsets late --topic orders --to end"},
			{Args: "link back --all", Code: 1, Want: "groups: 1 failed (late): the source lacks some of their offsets"},
			{Args: "link back --all --force", Code: 1, Want: "topics: 2 returned\n"},
			{Args: "consume payments --from 1 -n 1 -b " + source, Want: "=c\n"},
		})
	})
}
