package cli

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

// exceptions has commands by the reason why they lack a flag. A name matches a command's path, its
// last word or its first. A new command needs the flag unless it is entered here.
type exceptions map[string]string

var withoutJSON = exceptions{
	"it runs nodes, whose logs have --log-format": "start, dev",
	"it prints a file in a format of its own":     "export, schema example, completion, man, help",
	"it writes files, and names them":             "cert authority, cert client, cert cluster, cert node",
	"its text is for developers, and may change":  "log dump, bench scale",
	"it only confirms what its arguments say": "add, allow, deny, set, password, on, off, flush, claim, " +
		"advertise, unregister, telemetry subscribe, telemetry unsubscribe, acl super remove, role remove, " +
		"quota delete, link update, link resume, log reset-wal, region erase, region publish",
}

var withoutDryRun = exceptions{
	"it only reads": "list, describe, status, show, get, check, diff, example, export, lag, dead, why, watch, " +
		"find-hanging, may-stop, may-shrink, dump, verify, search, trace, explain, audit, health, acl super, " +
		"erasures, version, completion, man, help",
	"it adds or sets something": "start, dev, produce, create, add, allow, deny, set, password, on, flush, " +
		"advertise, subscribe, publish, cert",
	"it moves the offsets of a group only by consuming":  "consume",
	"it deletes only its own topics":                     "bench",
	"without --accept-loss, it refuses to lose a record": "log reset-wal",
}

func TestCommandsShareTheirHabits(t *testing.T) {
	checkHabit(t, withoutJSON, "json", "format")
	checkHabit(t, withoutDryRun, "dry-run")
}

// checkHabit requires one of the flags of each command, and that each exception is needed.
func checkHabit(t *testing.T, except exceptions, flags ...string) {
	var names []string
	for _, list := range except {
		names = append(names, strings.Split(list, ", ")...)
	}
	needed := map[string]bool{}
	var walk func(*cobra.Command)
	walk = func(parent *cobra.Command) {
		for _, cmd := range parent.Commands() {
			walk(cmd)
			path := strings.TrimPrefix(cmd.CommandPath(), "chronik ")
			onlyGroups := cmd.HasSubCommands() && path != "acl super"
			has := slices.ContainsFunc(flags, func(flag string) bool { return cmd.Flag(flag) != nil })
			if has || onlyGroups || !cmd.Runnable() {
				continue
			}
			candidates := []string{path, cmd.Name(), strings.Fields(path)[0]}
			i := slices.IndexFunc(candidates, func(name string) bool { return slices.Contains(names, name) })
			if i < 0 {
				t.Errorf("chronik %s has no --%s", path, flags[0])
				continue
			}
			needed[candidates[i]] = true
		}
	}
	walk(newRoot())
	for _, name := range names {
		if !needed[name] {
			t.Errorf("%s needs no exception from --%s", name, flags[0])
		}
	}
}

func TestReportsAreOneJSONObject(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		node := harness.StartNode(t, "--data", t.TempDir(), "--set", "cluster.voters=1@127.0.0.1:7101")
		addr := node.Ready(t)
		harness.RunSteps(t, addr, []harness.Step{{Stdin: "k:a\nl:b\nm:c\n", Args: "produce t -K :"}})
		web := harness.HTTPClientOf(t, harness.Connect(t, addr)).Addr
		for _, row := range []struct {
			args string
			code int
			want string // a part of the compact JSON, whose keys are sorted
		}{
			{"group reset-offsets g --to t/0@1", 0, `[{"from":-1,"partition":0,"to":1,"topic":"t"}]`},
			{"group reset-offsets g --to end --dry-run", 0, `"to":3,"topic":"t"}],"skipped":2`},
			{"group reset-offsets g --to 2 --running", 0, `"group":"g","partitions":[{"from":1,"partition":0,"to":2,`},
			{"group copy-offsets g h", 0, `{"dry_run":false,"group":"h","partitions":[{"from":-1,`},
			{"group delete-offsets h --topic t", 0, `[{"deleted":2,"partition":0,"topic":"t"}]`},
			{"group delete g nobody", 1, `{"dry_run":false,"groups":["g"]}`},
			{"delete-key t k --dry-run", 0, `{"dry_run":true,"partitions":[0]}`},
			{"topic empty t --until t/0@2 --dry-run", 0, `"records":2`},
			{"topic alter t -c retention.bytes=1 --dry-run", 0, `{"dry_run":true`},
			{"cluster may-stop 1", 1, `"may_stop":false,"reasons":["`},
			{"cluster may-shrink 5", 0, `{"may_shrink":true,"reasons":[]}`},
			{"cluster rebalance", 0, `"plan":{`},
			{"cluster upgrade --dry-run", 0, `"nodes":[{`},
			{"cluster elect t/0 --dry-run", 0, `[{"elected":false,"partition":0,"topic":"t"}]`},
			{"health --wait " + web, 0, `"passed":true`},
			{"health " + harness.DeadAddress, 1, `"passed":false`},
			{"tier check --size 1 file://" + t.TempDir(), 0, `"checks":[{`},
			{"topic delete t --dry-run", 0, `"records":3`},
			{"topic delete t missing", 1, `{"dry_run":false,"topics":[{"kept_until":null,"name":"t"}]}`},
		} {
			code, out, errs := harness.Run(t, append(strings.Fields(row.args), "--json")...)
			var report map[string]any
			err := json.Unmarshal([]byte(out), &report)
			compact, _ := json.Marshal(report)
			if err != nil || code != row.code || !strings.Contains(string(compact), row.want) {
				t.Errorf("%s: exit code %d, %v; want %s in:\n%s\n%s", row.args, code, err, row.want, compact, errs)
			}
		}
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic delete missing --json", Code: 1, Want: "="},
			{Args: "topic empty u --until t/0@2", Code: 2, Want: "is not a record of u"},
			{Args: "group reset-offsets g --to t/0@1 --topic t", Code: 2, Want: "leave out --topic"},
		})
	})
}

// A broker that does not know chronik's dry run must not take it for a deletion.
func TestDryDeletionOnAnotherBroker(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		other, _ := harness.FakeCluster(t)
		harness.RunSteps(t, other.ListenAddrs()[0], []harness.Step{
			{Args: "topic create kept -r 1"},
			{Args: "topic delete kept --dry-run", Want: "=would delete kept\n"},
			{Args: "topic delete missing --dry-run", Code: 1, Want: "UNKNOWN_TOPIC"},
			{Args: "topic list", Want: "kept"},
		})
	})
}
