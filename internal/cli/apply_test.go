package cli

import (
	"fmt"
	"io"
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
	"chronik/internal/testing/testkit"
)

// openNode starts a node with a registry and with access control that allows all.
func openNode(t testing.TB, args ...string) string {
	t.Helper()
	p := startNode(t, append([]string{"--data", filepath.Join(t.TempDir(), "data"), "--schemas", "127.0.0.1:0",
		"--set", "acl=true", "--set", "super.users=User:ANONYMOUS"}, args...)...)
	return p.ready(t)
}

func documentedState(t testing.TB) string {
	page, err := os.ReadFile("../../docs/operate/apply.md")
	if err != nil {
		t.Fatal(err)
	}
	_, file, _ := strings.Cut(string(page), "```yaml\n")
	file, _, _ = strings.Cut(file, "```")
	return file
}

func exportedState(t testing.TB, addr string) string {
	t.Helper()
	code, out, errs := run(t, "export", "-b", addr)
	if code != 0 {
		t.Fatalf("export: exit code %d: %s", code, errs)
	}
	return out
}

func TestApplyAndExport(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		file, addr := documentedState(t), openNode(t)
		inSchemaFiles(t)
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
		empty := exportedState(t, addr)
		runSteps(t, addr, []step{
			{stdin: file, args: "apply - --dry-run", code: 5, want: "+ topic orders\n    partitions: 6\n"},
			{stdin: file + "      - file: v1.avsc\n      - file: breaks.avsc\n", args: "apply -", code: 1, want: "schemas.orders-value.versions[2]: "},
			{stdin: strings.Replace(file, "replicas: 1", "replicas: 2", 1), args: "apply -", code: 1, want: "stdin:5: topics.orders: INVALID_REPLICATION_FACTOR"},
			{stdin: file + "typo: 1", args: "apply -", code: 2, want: "typo: unknown field"},
			{args: "export", want: "=" + empty},
			{stdin: file, args: "apply -", want: "applied\n"},
			{stdin: file, args: "apply - --dry-run --prune", want: "=no changes\n"},
			{args: "acl list alice", want: "payments-*"},
			{args: "quota list", want: "1048576"},
			{args: "topic describe orders", want: "retention.ms=2592000000"},
			{stdin: more, args: "apply - --json", want: `"done": true`},
			{stdin: more, args: "apply -", want: "=not in the file, and kept: schema orders-value\nno changes\n"},
			{args: "schema delete :.other:b@1"},
			{stdin: "topics: {orders: {partitions: 5}}", args: "apply -", code: 1, want: "cannot go down to 5"},
			{stdin: "topics: {orders: {partitions: 7}}", args: "apply -", want: "partitions: 6 -> 7"},
		})
		exported := exportedState(t, addr)
		for _, part := range []string{"partitions: 7", "deleted: true", "READONLY", "FORWARD", "consumer.session.timeout.ms: 50000", "log.retention.ms"} {
			if !strings.Contains(exported, part) {
				t.Errorf("the export lacks %q:\n%s", part, exported)
			}
		}
		runSteps(t, addr, []step{
			{stdin: exported, args: "apply - --prune", want: "=no changes\n"},
			{stdin: strings.Replace(exported, `"name":"Order"`, `"name":"Other"`, 1), args: "apply -", code: 1, want: "append a new version"},
			{stdin: "schemas: {a-value: {}}", args: "apply - --prune --yes", code: 1, want: "refers to money, which --prune would delete"},
		})
		runSteps(t, openNode(t), []step{
			{stdin: exported, args: "apply -", want: "applied\n"},
			{args: "export", want: "=" + exported},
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
		runSteps(t, addr, []step{
			{stdin: documentedState(t), args: "apply -"},
			{stdin: "a\n", args: "produce payments"},
			{args: "consume payments --from start --group g --count 1"},
			{stdin: "topics: {payments: {config: {retention.ms: 5}}}", args: "apply -", code: 1, want: "DELETES RECORDS: retention.ms goes from 1209600000 to 5"},
			{stdin: "topics: {payments: {config: {cleanup.policy: compact}}}", args: "apply -", code: 1, want: "Confirm with --yes"},
			{stdin: short, args: "apply -", code: 1, want: "which deletes older records, in payments\n"},
			{stdin: "cluster: {}", args: "apply - --prune", code: 1, want: "from 1209600000 to 604800000"},
			{stdin: short + pinned, args: "apply -", want: "(not set) -> -1\n~ cluster\n"},
			// The topic gives up its own retention only after the cluster's has grown.
			{stdin: long + "topics: {orders: {config: {cleanup.policy: 'compact,delete'}}, payments: {config: {retention.ms: -1}}}",
				args: "apply - --prune --yes", want: "=~ cluster\n    log.retention.ms: 1000 -> 10000000000\n" +
					"~ topic orders\n    retention.ms: 10000000000 -> (not set)\n2 changes, 1 with deletions\napplied\n"},
			{stdin: "topics:\nacls:\n", args: "apply - --prune --yes", want: "=no changes\n"},
			{stdin: "topics: {}", args: "apply - --yes", want: "kept: topic orders, topic payments\nno changes"},
			{stdin: "topics: {}", args: "apply - --prune", code: 1, want: " at " + addr + "; nothing was changed"},
			{args: "consume payments --from start", want: "=a\n"},
			{stdin: "{topics: {}, groups: {}, acls: [], quotas: [], schemas: {}}", args: "apply - --prune --yes", want: "applied"},
			{args: "export --only topics,groups,acls,quotas", want: "=topics: {}\ngroups: {}\nacls: []\nquotas: []\n"},
			{args: "topic list --internal", want: "__consumer_offsets"},
			{args: "schema list --json", want: "=[]\n"},
			{args: "schema get 1", want: "Order"},
		})
	})
}

// A run that fails at any request to the registry can be repeated.
func TestApplyIsRepeatable(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, registry := registryNode(t)
		for failAt := int32(1); ; failAt++ {
			var changes atomic.Int32
			proxy := proxyOf(t, registry, func(r *http.Request) int {
				if r.Method != http.MethodGet && changes.Add(1) == failAt {
					return http.StatusBadGateway
				}
				return 0
			})
			file := fmt.Sprintf(`{topics: {t%d: {}}, schemas: {s%[1]d: {compatibility: NONE, mode: READONLY, versions: [
  {version: 3, id: %d, schema: '{"type": "fixed", "name": "f", "size": %[1]d}'}, {schema: '"long"'}]}}}`, failAt, 100*failAt)
			code, out, errs := runWith(t, file, "apply", "-", "-b", addr, "--registry", proxy)
			if changes.Load() < failAt {
				if code != 0 || failAt < 7 {
					t.Errorf("without a failure, after %d: exit code %d: %s%s", failAt, code, out, errs)
				}
				return
			}
			if code != 1 {
				t.Errorf("failure at %d: exit code %d: %s%s", failAt, code, out, errs)
			}
			runSteps(t, addr, []step{
				{stdin: file, args: "apply -", want: "applied"},
				{stdin: file, args: "apply - --dry-run", want: "no changes"},
				{args: fmt.Sprintf("schema list s%d --json", failAt), want: `"version": 4`},
			})
		}
	})
}

func TestApplyKeepsItsUser(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		const admins = "acls:\n- {user: ANONYMOUS, allow: all, cluster: true}\n"
		runSteps(t, openNode(t, "--set", "super.users=", "--set", "allow.everyone.if.no.acl.found=true"), []step{
			{stdin: "acls: {user: bob, allow: all, cluster: true}", args: "apply -", code: 1, want: "would lock out you, User:ANONYMOUS"},
			{stdin: admins + "- {user: bob, allow: all, cluster: true}", args: "apply -", want: "applied"},
			{stdin: admins + "- {user: '*', deny: alter, cluster: true, host: 127.0.0.1}", args: "apply -", code: 1, want: "would lock out"},
			{stdin: "acls: {user: bob, allow: all, cluster: true}", args: "apply - --prune --yes", code: 1, want: "would lock out"},
			{stdin: admins, args: "apply - --prune --yes", want: "- acl ALLOW User:bob ALL on the cluster"},
		})
	})
}

func TestApplyFileInSecuredNode(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		dir, file := filepath.Join(t.TempDir(), "data"), filepath.Join(t.TempDir(), "state.yaml")
		writeState(t, file, documentedState(t))
		t.Setenv("CHRONIK_APPLY_FILE", file)
		t.Setenv("CHRONIK_SCHEMAS", "https://127.0.0.1:0")
		_, addr := startSecure(t, dir)
		t.Setenv(connect.EnvCommandConfig, filepath.Join(dir, secure.Dir, "admin.properties"))
		eventually(t, "payments-*", "acl", "list", "-b", addr)
		eventually(t, "no changes", "apply", file, "--dry-run", "-b", addr)
		runSteps(t, addr, []step{
			{stdin: "cluster: {config: {super.users: ['User:bob']}}", args: "apply - --prune --yes", code: 1, want: "would lock out you, User:admin"},
			{stdin: "cluster: {config: {super.users: ['User:bob']}}", args: "apply -", want: "+ super user User:bob"},
			{args: "acl super", want: "User:admin"},
		})
		if audit, err := os.ReadFile(filepath.Join(filepath.Dir(dir), "audit.log")); !strings.Contains(string(audit), "Node:apply.file") {
			t.Errorf("audit log: %s, %v", audit, err)
		}
	})
}

func writeState(t testing.TB, name, text string) {
	t.Helper()
	if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// A change by hand lasts until the next start, also while the node retries another part.
func TestApplyFileAndChangesByHand(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		dir, file := filepath.Join(t.TempDir(), "data"), filepath.Join(t.TempDir(), "state.yaml")
		start := func() (p *running, addr, web string) {
			p, addr, line := startUntilHints(t, "--data", dir, "--set", "apply.file="+file)
			return p, addr, regexp.MustCompile(`HTTP ([\d.:]+)`).FindStringSubmatch(line)[1]
		}
		topic := func(name string, config ...string) string {
			return "  " + name + ":\n    partitions: 1\n    replicas: 1\n" + strings.Join(append([]string{"    config:"}, config...), "\n      ") + "\n"
		}
		has := func(topics ...string) step {
			return step{args: "export --only topics", want: "=topics:\n" + strings.Join(topics, "")}
		}
		a, b, c := topic("a", "retention.ms: 9", "segment.ms: 77"), topic("b", "segment.ms: 88"), topic("c", "segment.ms: 99")

		writeState(t, file, "topics: {a: {config: {segment.ms: 66}}}")
		p, addr, web := start()
		eventually(t, "ready", "health", "--applied", web)
		runSteps(t, addr, []step{has(topic("a", "segment.ms: 66"))})

		// The node holds the change of a, which deletes records, and stays ready.
		writeState(t, file, "topics:\n"+a+b+c)
		awaitHealth(t, web, "a node deletes nothing", true)
		eventually(t, "ready", "health", "--applied", web)
		runSteps(t, addr, []step{
			has(topic("a", "segment.ms: 66"), b, c),
			{args: "topic delete b"}, {args: "topic alter c -c segment.ms=100"}, {args: "topic alter a -c retention.ms=9"},
		})
		awaitHealth(t, web, "apply_file", false) // a whole run has followed the changes
		runSteps(t, addr, []step{has(a, topic("c", "segment.ms: 100"))})

		p.stop(t)
		_, addr, web = start()
		eventually(t, "ready", "health", "--applied", web)
		runSteps(t, addr, []step{has(a, b, c)})
	})
}

// awaitHealth waits until /v1/health at an HTTP address has a text, or no longer has it.
func awaitHealth(t testing.TB, web, part string, has bool) {
	t.Helper()
	testkit.Eventually(t, "health with or without "+part, func() bool {
		resp, err := clitest.Client(t).Get("http://" + web + "/v1/health")
		if err != nil {
			return false
		}
		defer func() { _ = resp.Body.Close() }()
		body, _ := io.ReadAll(resp.Body)
		return resp.StatusCode == http.StatusOK && strings.Contains(string(body), part) == has
	})
}

func TestApplyFilesDiffer(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		dir := t.TempDir()
		cluster, web := []string{"127.0.0.1:9291", "127.0.0.1:9292"}, []string{"127.0.0.1:6092", "127.0.0.1:6093"}
		files := []string{filepath.Join(dir, "1.yaml"), filepath.Join(dir, "2.yaml")}
		writeState(t, files[0], "topics: {a: {config: {segment.ms: 66}}, b: {}}")
		writeState(t, files[1], "topics: {a: {config: {segment.ms: 77}}, b: {}}")
		for i, id := range []string{"1", "2"} {
			startNode(t, "--data", filepath.Join(dir, id), "--http", web[i], "--set", "node.id="+id,
				"--set", "cluster.voters=1@"+cluster[0]+",2@"+cluster[1], "--set", "apply.file="+files[i])
		}
		awaitHealth(t, web[0], "Nodes with equal files: (1), (2)", true)
		writeState(t, files[1], "# the same state\ntopics:\n  b: {}\n  a: {config: {segment.ms: 66}}")
		awaitHealth(t, web[0], `"ok"`, true)
	})
}

// An import stores what another registry holds, also if this one cannot parse it.
func TestApplyReadsExportOfForeignSchemas(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		source, empty := openNode(t), openNode(t)
		runSteps(t, source, []step{{args: "schema import -", want: "imported 2 versions", stdin: `{"exportFormat": 1, "versions": [
			{"subject": "plugin", "version": 1, "id": 1, "schemaType": "Thrift", "schema": "struct A {}"},
			{"subject": "latest", "version": 1, "id": 2, "schemaType": "JSON", "schema": "{\"$ref\":\"a\"}",
				"references": [{"name": "a", "subject": "gone", "version": -1}]}]}`}})
		file := exportedState(t, source)
		runSteps(t, source, []step{{stdin: file, args: "apply - --dry-run", want: "=no changes\n"}})
		runSteps(t, empty, []step{
			{stdin: file, args: "apply -", want: "only as text"},
			{args: "export", want: "=" + file},
			{stdin: "schemas: {s: {versions: [{type: thrift, schema: x}]}}", args: "apply -", code: 2, want: "want avro, protobuf or json"},
			{stdin: "schemas: {s: {versions: [{schema: x, references: [{name: a, subject: b, version: -1}]}]}}", args: "apply -", code: 2,
				want: "-1 is out of range"},
		})
	})
}

func TestApplyDryRunOfAReader(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		const file = "topics: {orders: {partitions: 2}}"
		runSteps(t, openNode(t, "--set", "super.users=", "--set", "allow.everyone.if.no.acl.found=true"), []step{
			{args: "topic create orders -p 1"},
			{args: "acl allow ANONYMOUS describe,describe-configs orders"},
			{stdin: file, args: "apply - --dry-run", code: 1, want: "--ignore-permissions prints the difference"},
			{stdin: file, args: "apply - --dry-run --ignore-permissions", code: 5, want: "partitions: 1 -> 2"},
			{stdin: file, args: "apply - --ignore-permissions", code: 2, want: "needs --dry-run"},
		})
	})
}

// An import also copies rules that this registry would refuse.
func TestApplyReadsExportOfInvalidRules(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		const rules = `"defaultRuleSet": {"domainRules": [{"name": "r"}]}`
		source, empty := openNode(t), openNode(t)
		runSteps(t, source, []step{{args: "schema import -", want: "imported 1 version", stdin: `{"exportFormat": 1,
			"settings": {"": {"config": {"compatibilityLevel": "FULL", ` + rules + `}}, "a": {"config": {` + rules + `}}},
			"versions": [{"subject": "a", "version": 1, "id": 1, "schemaType": "AVRO", "schema": "\"int\""}]}`}})
		file := exportedState(t, source)
		runSteps(t, source, []step{{stdin: file, args: "apply - --dry-run", want: "=no changes\n"}})
		runSteps(t, empty, []step{
			{stdin: file, args: "apply -", want: "defaultRuleSet"},
			{args: "export", want: "=" + file},
			{stdin: "schemas: {b: {settings: '{" + rules + "}'}}", args: "apply -", code: 2, want: "rule"},
			{stdin: `schemas: {b: {mode: SOME, settings: '{"verbatim": true, ` + rules + "}'}}", args: "apply -", code: 2, want: "SOME"},
		})
	})
}
