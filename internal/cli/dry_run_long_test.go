//go:build integration

package cli

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
	"chronik/internal/testing/testkit"
)

// rehearsal is a command that runs first with --dry-run, and then without.
type rehearsal struct {
	before  []harness.Step
	stdin   string
	args    string // SOURCE stands for the address of the stage's other cluster
	refused string // part of the error of both runs; "" if both succeed
}

// stage is a cluster with rehearsals, which run in order.
type stage struct {
	name  string
	start func(testing.TB) (addr, source string)
	rows  []rehearsal
}

// permissive are the flags of a node whose clients may do all that no rule covers.
var permissive = []string{"--set", "acl=true", "--set", "allow.everyone.if.no.acl.found=true", "--set", "offsets.topic.num.partitions=1",
	"--set", "transaction.state.log.num.partitions=1"}

// only returns the step that leaves the clients of a permissive node some rights on a resource.
func only(rights, resource string) []harness.Step {
	return []harness.Step{{Args: "acl allow ANONYMOUS " + rights + " " + resource}}
}

var lookOnly = only("describe,describe-configs", "--cluster")

const lacksAlter, lacksAlterConfigs = "ALTER on the cluster", "ALTER_CONFIGS on the cluster"

// deadLetter starts a node whose group workers has the dead letter 0@0, of 2 KB without a key.
func deadLetter(args ...string) func(testing.TB) (addr, _ string) {
	return func(t testing.TB) (addr, _ string) {
		_, addr = permissiveNode(t, t.TempDir(), args...)
		harness.RunSteps(t, addr, []harness.Step{{Stdin: harness.WorkersState, Args: "apply -"}, {Stdin: "a\n", Args: "produce jobs"}, {Args: "consume jobs --share -g workers -n 1"}})
		harness.PostLetters(t, addr, harness.LetterOf("workers", "jobs", 0, strings.Repeat("a", 2000)))
		return addr, ""
	}
}

const newRule = "acls: [{user: alice, allow: [read], topics: [other]}]"

const oneImport = `{"exportFormat": 1, "versions": [{"subject": "a", "version": 1, "id": 50, "schemaType": "AVRO", "schema": "\"int\""},
	{"subject": "b", "version": 1, "id": 51, "schemaType": "AVRO", "schema": "\"long\"", "ruleSet": {"domainRules": [{"name": "r", "type": "CEL"}]}}]}`

var unsupportedRule = strings.Replace(oneImport, `"versions"`,
	`"settings": {"b": {"config": {"defaultRuleSet": {"domainRules": [{"name": "r"}]}}}}, "versions"`, 1)

var stages = []stage{
	{"topics and groups", func(t testing.TB) (addr, _ string) {
		_, addr = permissiveNode(t, t.TempDir())
		harness.RunSteps(t, addr, []harness.Step{{Args: "topic create orders -p 1 -c remote.storage.enable=true"}, {Stdin: "a\n", Args: "produce orders"}})
		harness.Connect(t, addr, kgo.ConsumerGroup("busy"), kgo.ConsumeTopics("orders")).PollFetches(t.Context())
		return addr, ""
	}, []rehearsal{
		{args: "group config g -c share.auto.offset.reset=earliest"},
		{args: "group config g -c share.auto.offset.reset=never", refused: "never"},
		{args: "group reset-offsets g --topic orders --to end"},
		{args: "group reset-offsets busy --topic orders --to start --running"},
		{args: "group skip busy orders/0@5", refused: "there is no record orders/0@5"},
		{args: "group skip busy orders/0@0"},
		{before: only("describe", "--group g"), args: "group reset-offsets g --to start", refused: "READ on group g"},
		{args: "group pause g", refused: "ALTER_CONFIGS on group g"},
		{args: "group pause busy --uncommitted start"},
		{args: "group resume busy"},
		{args: "group resume nobody", refused: "no group nobody"},
		{args: "group copy-offsets g busy", refused: "must have no members"},
		{args: "group delete-offsets g --topic orders", refused: "DELETE on group g"},
		{args: "group remove-member busy nobody", refused: "has no member"},
		{args: "group delete g", refused: "DELETE on group g"},
		{before: only("delete", "--group g"), args: "group delete g"},
		{args: "group delete g", refused: "GROUP_ID_NOT_FOUND"},
		{args: "group delete busy", refused: "must have no members"},
		{before: append([]harness.Step{{Args: "group reset-offsets q --share --topic orders --to start"}}, only("read", "--group q")...),
			args: "group delete q", refused: "DELETE on group q"},
		{before: only("delete", "--group q"), args: "group delete q"},
		{args: "topic alter orders --partitions 2"},
		{args: "topic alter orders --partitions 1", refused: "add partitions"},
		{args: "topic fork orders debug"},
		{args: "topic fork orders debug", refused: "exists"},
		{args: "topic empty debug"},
		{args: "topic empty nothing", refused: "UNKNOWN_TOPIC"},
		{before: []harness.Step{{Args: "topic create latest -c cleanup.policy=compact"}}, args: "topic empty latest", refused: "compact,delete"},
		{before: only("delete", "latest"), args: "topic empty latest", refused: "compact,delete"},
		{before: only("describe,write", "debug"), args: "topic empty debug", refused: "DELETE"},
		{before: []harness.Step{{Stdin: "a:1\nb:2\n", Args: "produce keyed -K :"}}, args: "delete-key keyed a"},
		{args: "delete-key keyed c", refused: "no committed record"},
		{before: only("read", "keyed"), args: "delete-key keyed b", refused: "WRITE"},
		{before: only("read", "keyed"), args: "erase --key b --topic keyed --yes", refused: "DELETE"},
		{before: only("delete", "keyed"), args: "erase --record keyed/0@99 --yes", refused: "no record at"},
		{args: "erase --key b --topic keyed --yes"},
		{args: "cluster config 1 -c log.retention.ms=30d"},
		{args: "cluster config -c http=:1", refused: "cannot be changed"},
		{args: "topic restore nothing", refused: "nothing"},
		{before: []harness.Step{{Args: "backup on"}, {Stdin: "a\n", Args: "produce gone"}, {Args: "topic delete gone"}},
			args: "topic restore gone --replicas 3", refused: "INVALID_REPLICATION_FACTOR"},
		{args: "topic restore gone --as orders", refused: "exists"},
		{args: "topic restore gone -c retention.ms=1 -c cleanup.policy=none", refused: "cleanup.policy"},
		{before: only("describe", "gone"), args: "topic restore gone --as other", refused: "READ"},
		{before: only("all", "gone"), args: "topic restore gone"},
		{args: "topic restore orders --as earlier --at 1d", refused: "no records"},
		{stdin: newRule, args: "apply -"},
		{before: only("describe,describe-configs", "orders"), args: "group reset-offsets h --topic orders --to start", refused: "TOPIC_AUTHORIZATION_FAILED"},
		{args: "tier claim"},
		{before: lookOnly, args: "tier claim", refused: lacksAlterConfigs},
		{args: "region discard", refused: "follows no other"},
		{args: "region erase orders --yes", refused: "follows no other"},
	}},
	{"removals", func(t testing.TB) (addr, _ string) {
		_, addr = permissiveNode(t, t.TempDir())
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic create a b c"}, {Args: "backup on"}, {Args: "role add staff ann bob"},
			{Stdin: "secret\n", Args: "user add ann"}, {Stdin: "secret\n", Args: "user add bob"},
			{Stdin: "secret\n", Args: "user add root"}, {Args: "acl super add root bob"},
			{Args: "acl allow ann read,write other"}, {Args: "quota set producer_byte_rate=1MiB --user ann"},
			{Args: "telemetry subscribe one"}, {Args: "telemetry subscribe two"},
		})
		for _, id := range []string{"one", "two"} {
			producer := harness.Connect(t, addr, kgo.TransactionalID(id), kgo.TransactionTimeout(10*time.Minute))
			record := &kgo.Record{Topic: "c"}
			if err := cmp.Or(producer.BeginTransaction(), producer.ProduceSync(t.Context(), record).FirstErr()); err != nil {
				t.Fatal(err)
			}
		}
		return addr, ""
	}, []rehearsal{
		{args: "txn abort one"},
		{args: "txn abort one", refused: "no open transaction"},
		{before: only("describe", "--transactional-id two"), args: "txn abort two", refused: "WRITE"},
		{args: "topic delete a"},
		{args: "topic delete a", refused: "UNKNOWN_TOPIC"},
		{args: "topic delete a --purge"},
		{args: "user remove ann"},
		{args: "user remove ann", refused: "unknown user"},
		{args: "user remove root", refused: "super user"},
		{args: "acl super remove bob"},
		{args: "acl super remove root", refused: "needs a super user"},
		{args: "acl remove ann read other"},
		{args: "acl remove ann read other", refused: "no such ACL"},
		{args: "role remove staff ann"},
		{args: "role remove staff ann", refused: "not a member"},
		{args: "quota delete producer_byte_rate --user ann"},
		{args: "telemetry unsubscribe one"},
		{args: "cluster elect c/0"},
		{args: "cluster elect c/9", refused: "UNKNOWN_TOPIC"},
		{args: "cluster unregister 1 --lose-data", refused: "is live"},
		{args: "cluster unregister 7", refused: "not currently registered"},
		{before: only("describe", "b"), args: "backup off"},
		{before: only("describe,describe-configs", "--cluster"), args: "user remove bob", refused: "ALTER"},
		{args: "topic delete b --purge", refused: "DELETE"},
		{args: "acl remove ann", refused: "ALTER"},
		{args: "role remove staff bob", refused: "ALTER"},
		{args: "quota delete producer_byte_rate --user ann", refused: "ALTER_CONFIGS"},
		{args: "telemetry unsubscribe two", refused: "ALTER_CONFIGS"},
		{args: "cluster unregister 7", refused: "ALTER"},
		{args: "txn abort c/0@1", refused: "ALTER"},
		{args: "backup off", refused: "ALTER_CONFIGS"},
	}},
	{"dead letters", deadLetter(), []rehearsal{
		{before: []harness.Step{{Args: "topic alter jobs -c max.message.bytes=70"}}, args: "queue retry workers", refused: "MESSAGE_TOO_LARGE"},
		{before: []harness.Step{{Args: "topic alter jobs -c max.message.bytes=140 -c cleanup.policy=compact"}},
			args: "queue retry workers", refused: "INVALID_RECORD"},
		{before: append([]harness.Step{{Args: "topic alter jobs -c cleanup.policy=delete"}}, only("read,describe-configs", "jobs")...),
			args: "queue retry workers", refused: "WRITE on topic jobs"},
		{before: append(only("write", "jobs"), only("describe", "--group workers.chronik-retry")...),
			args: "queue retry workers", refused: "READ on group workers.chronik-retry"},
		{args: "queue retry workers --skip 0@0", refused: "READ on group workers.chronik-retry"},
		{before: append(only("read", "--group workers.chronik-retry"), only("describe", "--transactional-id workers.chronik-retry")...),
			args: "queue retry workers", refused: "WRITE on transactional ID"},
		{before: only("write", "--transactional-id workers.chronik-retry"), args: "queue retry workers"}, // it fits with zstd
	}},
	{"skips", deadLetter(), []rehearsal{
		{args: "queue skip workers jobs/0@0", refused: "nothing to skip"},
		{before: []harness.Step{{Stdin: "b\nc\n", Args: "produce jobs"}}, args: "queue skip workers jobs/0@1"},
		{before: only("describe", "--group workers"), args: "queue skip workers jobs/0@2", refused: "READ on group workers"},
	}},
	{"short transactions", deadLetter("--set", "transaction.max.timeout.ms=1000"), []rehearsal{
		{args: "queue retry workers", refused: "INVALID_TRANSACTION_TIMEOUT"},
	}},
	{"schemas", func(t testing.TB) (addr, _ string) {
		_, addr = permissiveNode(t, t.TempDir(), "--schemas", "127.0.0.1:0", "--set", "delete.topic.enable=false")
		harness.InSchemaFiles(t)
		return addr, ""
	}, []rehearsal{
		{args: "schema register orders-value v1.avsc"},
		{args: "schema register money money.proto"},
		{args: "schema register pay payment.proto -r money.proto=money"},
		{args: "schema delete money", refused: "refers to version 1"},
		{args: "schema level pay FULL"},
		{args: "schema level pay SIDEWAYS", refused: "FULL_TRANSITIVE"},
		{args: "schema delete pay"},
		{before: []harness.Step{{Stdin: `{"id":7,"item":"tea"}`, Args: "produce orders --schema v1.avsc"}, {Args: "schema delete orders-value"}},
			args: "schema delete orders-value --permanent", refused: "the records of topic orders"},
		{stdin: "topics: {fresh: {}}", args: "apply - --prune --yes", refused: "delete.topic.enable"},
		{stdin: "schemas: {money: {mode: READONLY}}", args: "apply -"},
		{stdin: `syntax = "proto3"; message Money { int64 cents = 1; string more = 9; }`, args: "schema register frozen - --type protobuf"},
		{before: []harness.Step{{Stdin: "schemas: {frozen: {mode: READONLY}}", Args: "apply -"}},
			stdin: `syntax = "proto3"; message Money { int64 cents = 1; }`, args: "schema register frozen - --type protobuf", refused: "mode READONLY"},
		{args: "schema delete money", refused: "read-only"},
		{stdin: "schemas: {new: {versions: [{file: v1.avsc}]}}", args: "apply - --prune --yes", refused: "forbids its deletion"},
		{stdin: "schemas: {a: {compatibility: FULL}, money: {compatibility: NONE}}", args: "apply -", refused: "forbids a change of its settings"},
		{stdin: strings.Replace(oneImport, `"b"`, `"__GLOBAL"`, 1), args: "schema import -", refused: "reserved"},
		{stdin: strings.Replace(oneImport, `"versions"`, `"settings": {"b": {"config": {"compatibilityLevel": "SOME"}}}, "versions"`, 1),
			args: "schema import -", refused: "Invalid compatibility level"},
		{before: only("describe", "b"), stdin: oneImport, args: "schema import -", refused: "ALTER_CONFIGS"},
		{args: "schema register b v1.avsc", refused: "WRITE"},
		{stdin: "schemas: {a: {versions: [{file: v1.avsc}]}, b: {versions: [{file: v1.avsc}]}}", args: "apply -", refused: "WRITE"},
		{before: only("all", "b"), stdin: oneImport, args: "schema import -"},
		{stdin: unsupportedRule, args: "schema import -"},
		{before: lookOnly, stdin: "cluster: {config: {log.retention.ms: 999999999999}}", args: "apply -", refused: lacksAlterConfigs},
	}},
	{"links", func(t testing.TB) (addr, source string) {
		_, source = permissiveNode(t, t.TempDir())
		harness.RunSteps(t, source, []harness.Step{{Stdin: "a\n", Args: "produce orders"}, {Stdin: "a\n", Args: "produce taken"}})
		addr, _, _ = harness.PlainNode(t)
		harness.RunSteps(t, addr, []harness.Step{{Stdin: "b\n", Args: "produce taken"}})
		return addr, source
	}, []rehearsal{
		{args: "link create SOURCE", refused: "topic taken"},
		{args: "link create SOURCE --exclude taken"},
		{args: "link update --source " + harness.DeadAddress, refused: harness.DeadAddress},
		{args: "link update --unexclude taken"},
		{args: "link cutover --all", refused: "1 failed (taken)"},
		{args: "topic empty orders", refused: "follows link kafka"},
		{args: "link resume orders", refused: "has stopped"},
		{stdin: "topics: {fresh: {}}", args: "apply - --prune --yes", refused: "follows link kafka"},
		{args: "link back orders", refused: "no records of its own"},
		{args: "link cutover orders --fence deny", refused: "would lock all readers out of orders, including this link"},
		{before: []harness.Step{{Args: "acl allow ANONYMOUS describe,describe-configs orders -b SOURCE"}}, args: "link cutover orders", refused: "TOPIC_AUTHORIZATION_FAILED"},
		{before: []harness.Step{{Args: "acl allow ANONYMOUS all orders -b SOURCE"}}, args: "link cutover orders"},
		{args: "link delete kafka", refused: "topics taken"},
		{before: []harness.Step{{Args: "acl deny ANONYMOUS write orders -b SOURCE"}}, args: "link back orders", refused: "may not write at the source"},
		{before: []harness.Step{{Args: "group reset-offsets mixed --topic orders --to end"}, {Args: "group reset-offsets mixed --share --topic taken --to end -b SOURCE"}},
			args: "link back orders", refused: "groups: 1 failed (mixed)"},
		{before: []harness.Step{{Args: "link update --exclude taken"}}, args: "link delete kafka"},
	}},
	{"nodes", func(t testing.TB) (addr, _ string) {
		for id := 1; id <= 3; id++ {
			harness.StartNode(t, append([]string{"--data", t.TempDir(), "--kafka", fmt.Sprint("127.0.0.1:", 9100+id), "--set", fmt.Sprint("node.id=", id),
				"--set", "cluster.voters=1@127.0.0.1:7101,2@127.0.0.1:7102,3@127.0.0.1:7103"}, permissive...)...)
		}
		harness.AwaitOutput(t, "cluster status --check -b 127.0.0.1:9101", "")
		harness.RunSteps(t, "127.0.0.1:9101", []harness.Step{{Args: "topic create orders -p 1 --replicas 1"}})
		return "127.0.0.1:9101", ""
	}, []rehearsal{
		{args: "cluster upgrade"},
		{args: "cluster move orders/0 --to 2 --wait"},
		{args: "cluster move orders/0 --cancel", refused: "in progress"},
		{args: "cluster move orders/0 --to 9", refused: "9"},
		{args: "cluster elect --unclean --all --yes"},
		{args: "cluster elect --unclean orders/9", refused: "orders/9"},
		{args: "cluster drain 3"},
		{args: "cluster undrain 3"},
		{args: "cluster rebalance --stop"},
		{args: "cluster rebalance --start"},
		{args: "cluster remove 3", refused: "it is running"},
		{args: "cluster replace 3 --with 4", refused: "node 4 is not running"},
		{before: lookOnly, args: "cluster drain 3", refused: lacksAlterConfigs},
		{args: "cluster undrain 3", refused: lacksAlterConfigs},
		{args: "cluster rebalance --stop", refused: lacksAlterConfigs},
		{args: "cluster rebalance --start", refused: lacksAlterConfigs},
		{args: "cluster move orders/0 --to 1", refused: lacksAlter},
		{args: "cluster elect --unclean orders --yes", refused: lacksAlter},
		{args: "cluster release orders", refused: lacksAlter},
		{args: "cluster remove 3 --wait", refused: lacksAlter},
		{args: "cluster replace 2 --with 3", refused: lacksAlter},
		{args: "cluster upgrade", refused: lacksAlter},
		{args: "topic alter orders --replicas 2", refused: lacksAlter},
		{stdin: "topics: {fresh: {}, orders: {replicas: 2}}", args: "apply -", refused: lacksAlter},
	}},
	{"a restore", afterALoss, []rehearsal{
		{args: "recover --data no-such-directory --yes", refused: "not the data directory of a node"},
		{args: "restore"},
	}},
	{"a read-only bucket", brokenBucket(refuseWrites), withBrokenBucket},
	{"an unreachable bucket", brokenBucket(func(t testing.TB, bucket string) {
		if err := os.Rename(bucket, bucket+"-unmounted"); err != nil {
			t.Fatal(err)
		}
	}), withBrokenBucket},
	{"a new cluster with a read-only bucket", readOnlyAfterALoss, []rehearsal{
		{args: "restore", refused: cannotWrite},
		{args: "region follow"},
		{args: "region promote", refused: cannotWrite},
	}},
	{"a replaced cluster with a read-only bucket", func(t testing.TB) (addr, _ string) {
		bucket := t.TempDir()
		addr, other := replace(t, bucket)
		other.Stop(t)
		time.Sleep(time.Minute)
		refuseWrites(t, bucket)
		return addr, ""
	}, []rehearsal{{args: "tier claim", refused: "file://"}}},
	{"a replaced cluster", replacedCluster, []rehearsal{
		{args: "tier claim", refused: "stop its nodes"},
		{args: "topic fork orders debug", refused: "may not write to the bucket"},
		{args: "topic restore orders --as whole", refused: "may not write to the bucket"},
	}},
	{"a second region", afterALoss, []rehearsal{
		{args: "region follow"},
		{stdin: newRule, args: "apply -", refused: "this cluster follows"},
		{args: "topic empty orders", refused: "only follows another one"},
		{args: "tier claim", refused: "this cluster follows"},
		{args: "topic restore orders --as whole", refused: "this cluster follows"},
		{args: "region promote"},
	}},
	{"a region with a kept topic", keepingRegion, []rehearsal{
		{args: "region erase orders --yes", refused: "no kept copy"},
		{args: "region erase clicks --yes"},
	}},
	{"a region that differs", differingRegion(), []rehearsal{{args: "region discard"}}},
	{"a region without permissions", differingRegion(lookOnly...), []rehearsal{{args: "region discard", refused: lacksAlterConfigs}}},
	{"a region with rules", differingRegion(only("all", "orders")...), []rehearsal{
		{stdin: "acls: []", args: "apply - --prune --yes", refused: "this cluster follows"},
	}},
	{"a new cluster without permissions", afterALoss, []rehearsal{
		{args: "region promote", refused: "follows no other"},
		{before: lookOnly, args: "restore", refused: lacksAlterConfigs},
		{args: "region follow", refused: lacksAlterConfigs},
	}},
}

// A dry run changes nothing, and fails exactly if the command does, which then changes nothing.
func TestDryRunIsTheRealPlan(t *testing.T) {
	refusable := map[string]bool{}
	for _, s := range stages {
		for _, row := range s.rows {
			if cmd, _, err := newRoot().Find(strings.Fields(row.args)); err == nil && row.refused != "" {
				refusable[cmd.CommandPath()] = true
			}
		}
		t.Run(s.name, func(t *testing.T) {
			clitest.Bubble(t, func(t testing.TB) {
				addr, source := s.start(t)
				t.Setenv(connect.EnvBootstrap, addr)
				for _, row := range s.rows {
					row.run(t, addr, source)
				}
			})
		})
	}
	var check func(*cobra.Command)
	check = func(c *cobra.Command) {
		if c.Flag("dry-run") != nil && !refusable[c.CommandPath()] {
			t.Errorf("%s has --dry-run, and no stage has a row in which it is refused", c.CommandPath())
		}
		for _, sub := range c.Commands() {
			check(sub)
		}
	}
	check(newRoot())
}

func (r rehearsal) run(t testing.TB, addr, source string) {
	t.Helper()
	for _, s := range r.before {
		s.Args = strings.ReplaceAll(s.Args, "SOURCE", source)
		harness.RunSteps(t, addr, []harness.Step{s})
	}
	state := func() string {
		_, exported, _ := harness.Run(t, "export")
		_, links, _ := harness.Run(t, "link", "list")
		return exported + links
	}
	time.Sleep(time.Second) // for the effects of the previous row
	before := state()
	_, jobs, _ := harness.Run(t, "topic", "describe", "jobs") // a retry that fails may leave an aborted transaction
	for _, flag := range []string{" --dry-run", ""} {
		code, out, errs := harness.RunWith(t, r.stdin, testkit.Words(strings.ReplaceAll(r.args, "SOURCE", source)+flag)...)
		if fails := code != exit.OK && code != exit.Differs; fails != (r.refused != "") || !strings.Contains(errs, r.refused) {
			t.Errorf("chronik %s%s: exit code %d, want the refusal %q:\n%s%s", r.args, flag, code, r.refused, out, errs)
		}
		if _, after, _ := harness.Run(t, "topic", "describe", "jobs"); flag != "" && after != jobs {
			t.Errorf("chronik %s%s has changed\n%s\nto\n%s", r.args, flag, jobs, after)
		}
		if flag == "" && r.refused == "" {
			break
		}
		if after := state(); after != before {
			t.Errorf("chronik %s%s has changed\n%s\nto\n%s", r.args, flag, before, after)
		}
	}
}

// A new standby must not claim that the primary does not publish before it has looked.
func TestPromotionKnowsWhetherThePrimaryPublishes(t *testing.T) {
	for _, last := range [][]harness.Step{nil, {{Args: "region publish"}, {Stdin: "b\n", Args: "produce orders"}}} {
		clitest.Bubble(t, func(t testing.TB) {
			bucket, _ := savedCluster(t, last...)
			_, addr := permissiveNode(t, bucket)
			harness.RunSteps(t, addr, []harness.Step{{Args: "region follow"}})
			var said []bool
			for range 50 {
				_, out, _ := harness.Run(t, "region", "promote", "--dry-run", "-b", addr)
				said = append(said, strings.Contains(out, "does not publish its records"))
				time.Sleep(100 * time.Millisecond)
			}
			if publishes := last != nil; publishes && slices.Contains(said, true) || !publishes && !said[len(said)-1] {
				t.Errorf("the primary publishes: %t; the dry runs say that it does not: %v", publishes, said)
			}
		})
	}
}
