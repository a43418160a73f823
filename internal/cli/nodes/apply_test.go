package nodes

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"chronik/internal/cli/connect"
	"chronik/internal/cli/secure"
	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

// openNode starts a node with a registry and with access control that allows all.
func openNode(t testing.TB, args ...string) string {
	t.Helper()
	p := harness.StartNode(t, append([]string{"--data", filepath.Join(t.TempDir(), "data"), "--schemas", "127.0.0.1:0",
		"--set", "acl=true", "--set", "super.users=User:ANONYMOUS"}, args...)...)
	return p.Ready(t)
}

func documentedState(t testing.TB) string {
	page, err := os.ReadFile("../../../docs/operate/apply.md")
	if err != nil {
		t.Fatal(err)
	}
	_, file, _ := strings.Cut(string(page), "```yaml\n")
	file, _, _ = strings.Cut(file, "```")
	return file
}

func TestApplyAndExport(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		file, addr := documentedState(t), openNode(t)
		harness.InSchemaFiles(t)
		const more = `
schemas:
  ":.:": {compatibility: forward}
  a-value:
    mode: READONLY
    settings: '{"normalize": true}'
    versions: {file: payment.proto, references: {name: money.proto, subject: money, version: 1}}
  money: {versions: {file: money.proto}}
  ":.other:b": {versions: [{file: v1.avsc}, {file: v2.avsc}]}
`
		empty := harness.ExportedState(t, addr)
		harness.RunSteps(t, addr, []harness.Step{
			{Stdin: file, Args: "apply - --dry-run", Code: 5, Want: "+ topic orders\n    partitions: 6\n"},
			{Stdin: file + "      - file: v1.avsc\n      - file: breaks.avsc\n", Args: "apply -", Code: 1, Want: "schemas.orders-value.versions[2]: "},
			{Stdin: strings.Replace(file, "replicas: 1", "replicas: 2", 1), Args: "apply -", Code: 1, Want: "stdin:5: topics.orders: INVALID_REPLICATION_FACTOR"},
			{Stdin: file + "typo: 1", Args: "apply -", Code: 2, Want: "typo: unknown field"},
			{Args: "export", Want: "=" + empty},
			{Stdin: file, Args: "apply -", Want: "applied\n"},
			{Stdin: file, Args: "apply - --dry-run --prune", Want: "=no changes\n"},
			{Args: "acl list alice", Want: "payments-*"},
			{Args: "quota list", Want: "1048576"},
			{Args: "topic describe orders", Want: "retention.ms=2592000000"},
			{Stdin: more, Args: "apply - --json", Want: `"done": true`},
			{Stdin: more, Args: "apply -", Want: "=not in the file, and kept: schema orders-value\nno changes\n"},
			{Args: "schema delete :.other:b@1"},
			{Stdin: "topics: {orders: {partitions: 5}}", Args: "apply -", Code: 1, Want: "cannot go down to 5"},
			{Stdin: "topics: {orders: {partitions: 7}}", Args: "apply -", Want: "partitions: 6 -> 7"},
		})
		exported := harness.ExportedState(t, addr)
		for _, part := range []string{"partitions: 7", "deleted: true", "READONLY", "FORWARD", "consumer.session.timeout.ms: 50000", "log.retention.ms"} {
			if !strings.Contains(exported, part) {
				t.Errorf("the export lacks %q:\n%s", part, exported)
			}
		}
		harness.RunSteps(t, addr, []harness.Step{
			{Stdin: exported, Args: "apply - --prune", Want: "=no changes\n"},
			{Stdin: strings.Replace(exported, `"name":"Order"`, `"name":"Other"`, 1), Args: "apply -", Code: 1, Want: "append a new version"},
			{Stdin: "schemas: {a-value: {}}", Args: "apply - --prune --yes", Code: 1, Want: "refers to money, which --prune would delete"},
		})
		harness.RunSteps(t, openNode(t), []harness.Step{
			{Stdin: exported, Args: "apply -", Want: "applied\n"},
			{Args: "export", Want: "=" + exported},
		})
	})
}

func TestApplyDeletesOnlyIfAsked(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr := openNode(t)
		const (
			long   = "cluster: {config: {log.retention.ms: 1e10}}\n"
			short  = "cluster: {config: {log.retention.ms: 1000}}\n"
			pinned = "topics: {orders: {config: {retention.ms: 1e10}}, payments: {config: {retention.ms: -1}}}\n"
		)
		harness.RunSteps(t, addr, []harness.Step{
			{Stdin: documentedState(t), Args: "apply -"},
			{Stdin: "a\n", Args: "produce payments"},
			{Args: "consume payments --from start --group g --count 1"},
			{Stdin: "topics: {payments: {config: {retention.ms: 5}}}", Args: "apply -", Code: 1, Want: "DELETES RECORDS: retention.ms goes from 1209600000 to 5"},
			{Stdin: "topics: {payments: {config: {cleanup.policy: compact}}}", Args: "apply -", Code: 1, Want: "Confirm with --yes"},
			{Stdin: short, Args: "apply -", Code: 1, Want: "which deletes older records, in payments\n"},
			{Stdin: "cluster: {}", Args: "apply - --prune", Code: 1, Want: "from 1209600000 to 604800000"},
			{Stdin: short + pinned, Args: "apply -", Want: "(not set) -> -1\n~ cluster\n"},
			// The topic gives up its own retention only after the cluster's has grown.
			{Stdin: long + "topics: {orders: {config: {cleanup.policy: 'compact,delete'}}, payments: {config: {retention.ms: -1}}}",
				Args: "apply - --prune --yes", Want: "=~ cluster\n    log.retention.ms: 1000 -> 10000000000\n" +
					"~ topic orders\n    retention.ms: 10000000000 -> (not set)\n2 changes, 1 with deletions\napplied\n"},
			{Stdin: "topics:\nacls:\n", Args: "apply - --prune --yes", Want: "=no changes\n"},
			{Stdin: "topics: {}", Args: "apply - --yes", Want: "kept: topic orders, topic payments\nno changes"},
			{Stdin: "topics: {}", Args: "apply - --prune", Code: 1, Want: " at " + addr + "; nothing was changed"},
			{Args: "consume payments --from start", Want: "=a\n"},
			{Stdin: "{topics: {}, groups: {}, acls: [], quotas: [], schemas: {}}", Args: "apply - --prune --yes", Want: "applied"},
			{Args: "export --only topics,groups,acls,quotas", Want: "=topics: {}\ngroups: {}\nacls: []\nquotas: []\n"},
			{Args: "topic list --internal", Want: "__consumer_offsets"},
			{Args: "schema list --json", Want: "=[]\n"},
			{Args: "schema get 1", Want: "Order"},
		})
	})
}

// A run that fails at any request to the registry can be repeated.
func TestApplyIsRepeatable(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, registry := harness.RegistryNode(t)
		for failAt := int32(1); ; failAt++ {
			var changes atomic.Int32
			proxy := harness.ProxyOf(t, registry, func(r *http.Request) int {
				if r.Method != http.MethodGet && changes.Add(1) == failAt {
					return http.StatusBadGateway
				}
				return 0
			})
			file := fmt.Sprintf(`{topics: {t%d: {}}, schemas: {s%[1]d: {compatibility: NONE, mode: READONLY, versions: [
  {version: 3, id: %d, schema: '{"type": "fixed", "name": "f", "size": %[1]d}'}, {schema: '"long"'}]}}}`, failAt, 100*failAt)
			code, out, errs := harness.RunWith(t, file, "apply", "-", "-b", addr, "--registry", proxy)
			if changes.Load() < failAt {
				if code != 0 || failAt < 7 {
					t.Errorf("without a failure, after %d: exit code %d: %s%s", failAt, code, out, errs)
				}
				return
			}
			if code != 1 {
				t.Errorf("failure at %d: exit code %d: %s%s", failAt, code, out, errs)
			}
			harness.RunSteps(t, addr, []harness.Step{
				{Stdin: file, Args: "apply -", Want: "applied"},
				{Stdin: file, Args: "apply - --dry-run", Want: "no changes"},
				{Args: fmt.Sprintf("schema list s%d --json", failAt), Want: `"version": 4`},
			})
		}
	})
}

func TestApplyListsNewerSchemaVersions(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		file := func(versions string) string {
			return "schemas: {s: {compatibility: NONE, versions: [" + versions + "]}}"
		}
		const first, second, third = `{schema: '"int"'}`, `{schema: '"long"'}`, `{schema: '"double"'}`
		const dry = "apply - --dry-run"
		harness.RunSteps(t, openNode(t), []harness.Step{
			{Stdin: file(first + "," + second + "," + third), Args: "apply -", Want: "applied"},
			{Stdin: file(second), Args: dry + " --prune", Want: "=not in the file, and kept: schema s@3\nno changes\n"},
			{Stdin: file(`{schema: '"long"', id: 2, version: 2}`), Args: dry, Want: "kept: schema s@3\n"},
			{Stdin: file(third), Args: dry, Want: "=no changes\n"},
			{Stdin: "schemas: {s: {compatibility: NONE}}", Args: dry, Want: "=no changes\n"},
		})
	})
}

func TestApplyKeepsItsUser(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		const admins = "acls:\n- {user: ANONYMOUS, allow: all, cluster: true}\n"
		harness.RunSteps(t, openNode(t, "--set", "super.users=", "--set", "allow.everyone.if.no.acl.found=true"), []harness.Step{
			{Stdin: "acls: {user: bob, allow: all, cluster: true}", Args: "apply -", Code: 1, Want: "would lock out you, User:ANONYMOUS"},
			{Stdin: admins + "- {user: bob, allow: all, cluster: true}", Args: "apply -", Want: "applied"},
			{Stdin: admins + "- {user: '*', deny: alter, cluster: true, host: 127.0.0.1}", Args: "apply -", Code: 1, Want: "would lock out"},
			{Stdin: "acls: {user: bob, allow: all, cluster: true}", Args: "apply - --prune --yes", Code: 1, Want: "would lock out"},
			{Stdin: admins, Args: "apply - --prune --yes", Want: "- acl ALLOW User:bob ALL on the cluster"},
		})
	})
}

func TestApplyFileInSecuredNode(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		dir, file := filepath.Join(t.TempDir(), "data"), filepath.Join(t.TempDir(), "state.yaml")
		harness.WriteState(t, file, documentedState(t))
		t.Setenv("CHRONIK_APPLY_FILE", file)
		t.Setenv("CHRONIK_SCHEMAS", "https://127.0.0.1:0")
		_, addr := harness.StartSecure(t, dir)
		t.Setenv(connect.EnvCommandConfig, filepath.Join(dir, secure.Dir, "admin.properties"))
		harness.Eventually(t, "payments-*", "acl", "list", "-b", addr)
		harness.Eventually(t, "no changes", "apply", file, "--dry-run", "-b", addr)
		harness.RunSteps(t, addr, []harness.Step{
			{Stdin: "cluster: {config: {super.users: ['User:bob']}}", Args: "apply - --prune --yes", Code: 1, Want: "would lock out you, User:admin"},
			{Stdin: "cluster: {config: {super.users: ['User:bob']}}", Args: "apply -", Want: "+ super user User:bob"},
			{Args: "acl super", Want: "User:admin"},
		})
		if audit, err := os.ReadFile(filepath.Join(filepath.Dir(dir), "audit.log")); !strings.Contains(string(audit), "Node:apply.file") {
			t.Errorf("audit log: %s, %v", audit, err)
		}
	})
}

// A change by hand lasts until the next start, also while the node retries another part.
func TestApplyFileAndChangesByHand(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		dir, file := filepath.Join(t.TempDir(), "data"), filepath.Join(t.TempDir(), "state.yaml")
		start := func() (p *harness.Node, addr, web string) {
			p, addr, line := harness.StartUntilHints(t, "--data", dir, "--set", "apply.file="+file)
			return p, addr, regexp.MustCompile(`HTTP ([\d.:]+)`).FindStringSubmatch(line)[1]
		}
		topic := func(name string, config ...string) string {
			return "  " + name + ":\n    partitions: 1\n    replicas: 1\n" + strings.Join(append([]string{"    config:"}, config...), "\n      ") + "\n"
		}
		has := func(topics ...string) harness.Step {
			return harness.Step{Args: "export --only topics", Want: "=topics:\n" + strings.Join(topics, "")}
		}
		a, b, c := topic("a", "retention.ms: 9", "segment.ms: 77"), topic("b", "segment.ms: 88"), topic("c", "segment.ms: 99")

		harness.WriteState(t, file, "topics: {a: {config: {segment.ms: 66}}}")
		p, addr, web := start()
		harness.Eventually(t, "ready", "health", "--applied", web)
		harness.RunSteps(t, addr, []harness.Step{has(topic("a", "segment.ms: 66"))})

		// The node holds the change of a, which deletes records, and stays ready.
		harness.WriteState(t, file, "topics:\n"+a+b+c)
		harness.AwaitHealth(t, web, "a node deletes nothing", true)
		harness.Eventually(t, "ready", "health", "--applied", web)
		harness.RunSteps(t, addr, []harness.Step{
			has(topic("a", "segment.ms: 66"), b, c),
			{Args: "topic delete b"}, {Args: "topic alter c -c segment.ms=100"}, {Args: "topic alter a -c retention.ms=9"},
		})
		harness.AwaitHealth(t, web, "apply_file", false) // a whole run has followed the changes
		harness.RunSteps(t, addr, []harness.Step{has(a, topic("c", "segment.ms: 100"))})

		p.Stop(t)
		_, addr, web = start()
		harness.Eventually(t, "ready", "health", "--applied", web)
		harness.RunSteps(t, addr, []harness.Step{has(a, b, c)})
	})
}

func TestApplyFilesDiffer(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		dir := t.TempDir()
		cluster, web := []string{"127.0.0.1:9291", "127.0.0.1:9292"}, []string{"127.0.0.1:6092", "127.0.0.1:6093"}
		files := []string{filepath.Join(dir, "1.yaml"), filepath.Join(dir, "2.yaml")}
		harness.WriteState(t, files[0], "topics: {a: {config: {segment.ms: 66}}, b: {}}")
		harness.WriteState(t, files[1], "topics: {a: {config: {segment.ms: 77}}, b: {}}")
		for i, id := range []string{"1", "2"} {
			harness.StartNode(t, "--data", filepath.Join(dir, id), "--http", web[i], "--set", "node.id="+id,
				"--set", "cluster.voters=1@"+cluster[0]+",2@"+cluster[1], "--set", "apply.file="+files[i])
		}
		harness.AwaitHealth(t, web[0], "Nodes with equal files: (1), (2)", true)
		harness.WriteState(t, files[1], "# the same state\ntopics:\n  b: {}\n  a: {config: {segment.ms: 66}}")
		harness.AwaitHealth(t, web[0], `"ok"`, true)
	})
}

// An import stores what another registry holds, also if this one cannot parse it.
func TestApplyReadsExportOfForeignSchemas(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		source, empty := openNode(t), openNode(t)
		harness.RunSteps(t, source, []harness.Step{{Args: "schema import -", Want: "imported 2 versions", Stdin: `{"exportFormat": 1, "versions": [
			{"subject": "plugin", "version": 1, "id": 1, "schemaType": "Thrift", "schema": "struct A {}"},
			{"subject": "latest", "version": 1, "id": 2, "schemaType": "JSON", "schema": "{\"$ref\":\"a\"}",
				"references": [{"name": "a", "subject": "gone", "version": -1}]}]}`}})
		file := harness.ExportedState(t, source)
		harness.RunSteps(t, source, []harness.Step{{Stdin: file, Args: "apply - --dry-run", Want: "=no changes\n"}})
		harness.RunSteps(t, empty, []harness.Step{
			{Stdin: file, Args: "apply -", Want: "only as text"},
			{Args: "export", Want: "=" + file},
			{Stdin: "schemas: {s: {versions: [{type: thrift, schema: x}]}}", Args: "apply -", Code: 2, Want: "want avro, protobuf or json"},
			{Stdin: "schemas: {s: {versions: [{schema: x, references: [{name: a, subject: b, version: -1}]}]}}", Args: "apply -", Code: 2,
				Want: "-1 is out of range"},
		})
	})
}

func TestApplyDryRunOfAReader(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		const file = "topics: {orders: {partitions: 2}}"
		harness.RunSteps(t, openNode(t, "--set", "super.users=", "--set", "allow.everyone.if.no.acl.found=true"), []harness.Step{
			{Args: "topic create orders -p 1"},
			{Args: "acl allow ANONYMOUS describe,describe-configs orders"},
			{Stdin: file, Args: "apply - --dry-run", Code: 1, Want: "--ignore-permissions prints the difference"},
			{Stdin: file, Args: "apply - --dry-run --ignore-permissions", Code: 5, Want: "partitions: 1 -> 2"},
			{Stdin: file, Args: "apply - --ignore-permissions", Code: 2, Want: "needs --dry-run"},
		})
	})
}

// An import also copies rules that this registry would refuse.
func TestApplyReadsExportOfInvalidRules(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		const rules = `"defaultRuleSet": {"domainRules": [{"name": "r"}]}`
		source, empty := openNode(t), openNode(t)
		harness.RunSteps(t, source, []harness.Step{{Args: "schema import -", Want: "imported 1 version", Stdin: `{"exportFormat": 1,
			"settings": {"": {"config": {"compatibilityLevel": "FULL", ` + rules + `}}, "a": {"config": {` + rules + `}}},
			"versions": [{"subject": "a", "version": 1, "id": 1, "schemaType": "AVRO", "schema": "\"int\""}]}`}})
		file := harness.ExportedState(t, source)
		harness.RunSteps(t, source, []harness.Step{{Stdin: file, Args: "apply - --dry-run", Want: "=no changes\n"}})
		harness.RunSteps(t, empty, []harness.Step{
			{Stdin: file, Args: "apply -", Want: "defaultRuleSet"},
			{Args: "export", Want: "=" + file},
			{Stdin: "schemas: {b: {settings: '{" + rules + "}'}}", Args: "apply -", Code: 2, Want: "rule"},
			{Stdin: `schemas: {b: {mode: SOME, settings: '{"verbatim": true, ` + rules + "}'}}", Args: "apply -", Code: 2, Want: "SOME"},
		})
	})
}
