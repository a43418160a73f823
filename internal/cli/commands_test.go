package cli

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/output"
	"chronik/internal/testing/clitest"
	"chronik/internal/testing/testkit"
)

// step is a command line with its input and expected output.
type step struct {
	stdin string
	args  string // separated by spaces
	code  int
	want  string // part of both outputs; "=TEXT" is the whole standard output
}

func runSteps(t testing.TB, addr string, steps []step) {
	t.Helper()
	t.Setenv(connect.EnvBootstrap, addr)
	for _, s := range steps {
		var out, errs bytes.Buffer
		code := execute(t.Context(), testkit.Words(s.args), strings.NewReader(s.stdin), &out, &errs)
		exact, all := strings.CutPrefix(s.want, "=")
		if code != s.code || all && out.String() != exact || !all && !strings.Contains(out.String()+errs.String(), s.want) {
			t.Errorf("chronik %s: exit code %d, want %d with %q:\n%s%s", s.args, code, s.code, s.want, &out, &errs)
		}
	}
}

func TestTopicCommands(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := node(t)
		runSteps(t, addr, []step{
			{args: "topic list", want: "=TOPIC  PARTITIONS  REPLICAS\n"},
			{args: "cluster watch --type Bogus", code: 2, want: "unknown event type"},
			{args: "topic create a-json -p 2 --json", want: "\"partitions\": 2,\n    \"replicas\": 1\n"},
			{args: "topic create a-json --json", code: 1, want: "[]\nchronik: create a-json: TOPIC_ALREADY_EXISTS"},
			{args: "topic delete a-json", want: "deleted a-json"},
			{args: "topic create orders -p 3 -c retention.ms=777", want: "=created orders: 3 partitions, 1 replica\n"},
			{args: "topic create orders", code: 1, want: "TOPIC_ALREADY_EXISTS"},
			{args: "topic create orders --if-missing", want: "="},
			{args: "topic create no/good", code: 1, want: `"no/good"`},
			{args: "topic create orders -c retention.ms", code: 2, want: "want KEY=VALUE"},
			{args: "topic create", code: 2, want: "requires at least 1 arg"},
			{args: "topic list", want: "orders  3           1\n"},
			{args: "topic list --json", want: `"partitions": 3`},
			{args: "topic describe orders", want: "  retention.ms=777\nPARTITION  LEADER  EPOCH  REPLICAS  ISR  START  END  RECORDS\n"},
			{args: "topic describe orders --json", want: `"retention.ms": "777"`},
			{args: "topic describe nope", code: 1, want: "`chronik topic list` shows all topics"},
			{args: "__complete topic describe or", want: "=orders\n:4\n"},
			{args: "__complete consume x", want: "=:4\n"},
			{args: "__complete produce o", want: "=orders\n:4\n"},
			{args: "__complete produce orders f", want: "=:0\n"},
			{args: "topic alter orders -p 5 -c segment.bytes=2097152 --delete-config retention.ms", want: "=altered orders\n"},
			{args: "topic describe orders", want: "  segment.bytes=2097152\n"},
			{args: "topic alter orders -p 2", code: 1, want: "INVALID_PARTITIONS"},
			{args: "topic alter orders -c retention.ms=x", code: 1, want: `"x" is not a number`},
			{args: "topic alter orders", code: 2, want: "nothing to change"},
			{args: "topic delete orders nope", code: 1, want: "deleted orders"},
			{args: "topic list", want: "=TOPIC  PARTITIONS  REPLICAS\n"},
		})
	})
}

func TestProduceAndConsumeCommands(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := node(t)
		whole := filepath.Join(t.TempDir(), "whole")
		if err := os.WriteFile(whole, []byte("two\nlines\xff"), 0o600); err != nil {
			t.Fatal(err)
		}
		before := time.Now().UnixMilli()
		runSteps(t, addr, []step{
			{args: "topic create t", want: "created"},
			{args: "consume t --from start", want: "="},
			{stdin: "a:1\nb:2\nc:3\n", args: "produce t -K :", want: "="},
			{stdin: "4\n", args: "produce t -k d -H x=y -z zstd --acks 1", want: "="},
			{args: "produce t --whole " + whole, want: "="},
			{stdin: "no separator\n", args: "produce t -K :", code: 1, want: `standard input, line 1: missing separator ":"`},
			{args: "produce t " + whole + " nothere", code: 1, want: "open nothere: no such file or directory; the arguments after the topic are files"},
			{args: "produce t --acks 3", code: 2, want: "want 0, 1 or all"},
			{args: "produce t -z brotli", code: 2, want: "want none, gzip"},
			{args: "produce t --format xml", code: 2, want: "want line or json"},
			{stdin: "x\n", args: "produce no/good", code: 1, want: "1 of 1 records were not acknowledged"},
			{args: "consume t --from start", want: "=1\n2\n3\n4\ntwo\nlines\xff\n"},
			{args: "consume t --from start -n 2 --format key-value", want: "=a\t1\nb\t2\n"},
			{args: "consume t --from 1 -n 1 --format %t/%p@%o,%k=%s,%S%%\\n", want: "=t/0@1,b=2,1%\n"},
			{args: "consume t --from 3 -n 1 --format %h", want: "=x=y"},
			{args: "consume t --from -2 -n 1", want: "=4\n"},
			{args: "consume t --from @0 -n 1", want: "=1\n"},
			{args: "consume t --from @2020-01-02T03:04:05Z -n 1", want: "=1\n"},
			{args: "consume t --from @4000000000000", want: "="},
			{args: "consume t --from sideways", code: 2, want: "want start, end"},
			{args: "consume t --from @noon", code: 2, want: "a time such as"},
			{args: "consume t --from start --format nothing", code: 2, want: "want value, key-value, json"},
			{args: "consume t --from start --format %x", code: 2, want: `unknown field "%x"`},
			{args: "consume t --from start -p 7", code: 2, want: "has no partition 7"},
			{args: "consume nope --from start", code: 1, want: "UNKNOWN_TOPIC_OR_PARTITION"},
		})
		// A copy by JSON has the same keys, values, headers and timestamps.
		_, first, _ := run(t, "consume", "t", "--from", "start", "--format", "json")
		var one output.Record
		if err := json.Unmarshal([]byte(strings.SplitN(first, "\n", 2)[0]), &one); err != nil || *one.Key != "a" || one.Timestamp < before {
			t.Errorf("%v in %s", err, first)
		}
		runSteps(t, addr, []step{
			{args: "topic create copy", want: "created"},
			{stdin: first, args: "produce copy --format json", want: "="},
			{args: "consume copy --from start --format json", want: "=" + strings.ReplaceAll(first, `"topic":"t"`, `"topic":"copy"`)},
			{stdin: "{", args: "produce copy --format json", code: 1, want: "standard input, line 1"},
			// A script whose variable is empty runs produce with --key "". Records keep their keys.
			{args: "topic create keys", want: "created"},
			{stdin: "a:1\n", args: "produce keys --key= -K :", want: "="},
			{stdin: `{"key":"b","value":"2"}`, args: "produce keys --key= --format json", want: "="},
			{args: "consume keys --from start --format key-value", want: "=a\t1\nb\t2\n"},
		})
	})
}

// Scripts may have flags that do nothing together.
func TestFlagsWithoutEffect(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := node(t)
		runSteps(t, addr, []step{
			{args: "topic create t", want: "created"},
			{stdin: `{"value":"a:1"}`, args: "produce t --format json -K :", want: "chronik: --key-separator has no effect"},
			{stdin: "b:2", args: "produce t --whole -K : -", want: "chronik: --key-separator has no effect"},
			{stdin: `{"value":"c"}`, args: "produce t --whole --format json -", want: "chronik: --format json has no effect"},
			{stdin: "d\n", args: "produce t --partition -2", want: "="},
			{args: "consume t --from start -n -1", want: "=a:1\nb:2\n{\"value\":\"c\"}\nd\n"},
		})
	})
}

func TestGroupCommands(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := node(t)
		runSteps(t, addr, []step{
			{args: "group list", want: "=GROUP  TYPE  STATE  PROTOCOL  COORDINATOR\n"},
			{args: "group lag", want: "=GROUP  STATE  MEMBERS  PARTITIONS  LAG  BEHIND\n"},
			{args: "group describe g", code: 1, want: "GROUP_ID_NOT_FOUND"},
			{args: "topic create t", want: "created"},
			{stdin: "1\n2\n3\n4\n", args: "produce t", want: "="},
			{args: "consume t -g g --from start -n 2", want: "=1\n2\n"},
			{args: "consume t -g g --from start -n 1", want: "=3\n"},
			{args: "consume t -g g -p 0", code: 2, want: "exclude each other"},
			{args: "group list", want: "g      classic  Empty"},
			{args: "group list --type consumer", want: "=GROUP  TYPE  STATE  PROTOCOL  COORDINATOR\n"},
			{args: "group list --state empty", want: "g      classic  Empty"},
			{args: "__complete group describe g", want: "=g\n:4\n"},
			{args: "group list --json", want: `"state": "Empty"`},
			{args: "group describe g", want: "t      0          3          4    1\n"},
			{args: "group describe g --json", want: `"total_lag": 1`},
			{args: "group lag g", want: "g      Empty  0        1           1    "},
			{args: "group lag -p", want: "g      t      0          3          4    1    "},
			{args: "group lag g --json", want: `"lag_seconds": `},
			{args: "group lag none", code: 1, want: "unknown group none"},
			{args: "group reset-offsets g --to start --dry-run", want: "t      0          3     0\nchronik: nothing was changed\n"},
			{args: "group describe g --json", want: `"committed": 3`},
			{args: "group reset-offsets g --to 1", want: "t      0          3     1\n"},
			{args: "group reset-offsets g --to end --topic t", want: "t      0          1     4\n"},
			{args: "group reset-offsets g --to -3 --topic t:0", want: "t      0          4     1\n"},
			{args: "group reset-offsets g --to @0", want: "t      0          1     0\n"},
			{args: "group reset-offsets g --to 99", want: "t      0          0     4\n"},
			{args: "group lag g", want: "g      Empty  0        1           0    0\n"},
			{args: "group reset-offsets g --to bad", code: 2, want: "want start, end"},
			{args: "group reset-offsets g", code: 2, want: "--to is required"},
			{args: "group reset-offsets g --to start --topic t:x", code: 2, want: "want TOPIC or TOPIC/PARTITION"},
			{args: "group reset-offsets g --to start --topic t/7", code: 2, want: "topic t has no partition 7, only 0 to 0"},
			{args: "group reset-offsets g --to start --topic nope/0", code: 1, want: "reset nope: UNKNOWN_TOPIC_OR_PARTITION"},
			{args: "group reset-offsets none --to start", code: 1, want: "has no committed offsets"},
			{args: "group delete g", want: "=deleted g\n"},
			{args: "group delete g", code: 1, want: "GROUP_ID_NOT_FOUND"},
		})
	})
}

func TestLogCommands(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, dir, stop := node(t)
		runSteps(t, addr, []step{
			{args: "topic create t", want: "created"},
			{stdin: strings.Repeat("some text\n", 1000), args: "produce t", want: "="},
			{args: "log verify " + dir, code: 2, want: "a node is using"},
		})
		stop()
		runSteps(t, addr, []step{
			{args: "log verify " + dir, want: "no problem found"},
			{args: "log verify --json " + dir, want: `"problems": []`},
			{args: "log dump " + dir, want: "topic t: id"},
			{args: "log verify " + t.TempDir(), code: 2, want: "not a data directory of chronik"},
		})
		segments, err := filepath.Glob(filepath.Join(dir, "partitions", "*", "*.log"))
		if err != nil || len(segments) == 0 {
			t.Fatal(segments, err)
		}
		raw, err := os.ReadFile(segments[0])
		if err != nil {
			t.Fatal(err)
		}
		raw[100] ^= 1
		if err := os.WriteFile(segments[0], raw, 0o600); err != nil {
			t.Fatal(err)
		}
		runSteps(t, addr, []step{
			{args: "log verify " + dir, code: 1, want: filepath.Base(segments[0])},
			{args: "log verify --json " + dir, code: 1, want: `"problems": [`},
		})
	})
}

// Without a broker, every command fails within seconds and names the next step.
func TestNoBroker(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr := deadAddress
		limit := testkit.NewLimit(2 * time.Minute) // each has a limit of a few seconds
		for _, args := range []string{"topic list", "produce t", "consume t", "group list"} {
			runSteps(t, addr, []step{{args: args, code: 1, want: "no broker responds at " + addr}})
		}
		if limit.Over() {
			t.Error("it took more than two minutes")
		}
	})
}

// eventually runs a command until its output contains want.
func eventually(t testing.TB, want string, args ...string) string {
	t.Helper()
	for limit := testkit.NewLimit(time.Minute); ; time.Sleep(100 * time.Millisecond) {
		var out, errs bytes.Buffer
		if code := execute(t.Context(), args, strings.NewReader(""), &out, &errs); code == exit.OK && strings.Contains(out.String(), want) {
			return out.String()
		}
		if limit.Over() {
			t.Fatalf("output of chronik %s never contained %q:\n%s%s", strings.Join(args, " "), want, &out, &errs)
		}
	}
}

// awaitOutput repeats a command until its output contains a text.
func awaitOutput(t testing.TB, args, want string) {
	t.Helper()
	testkit.Eventually(t, args+" prints "+want, func() bool {
		var out bytes.Buffer
		execute(t.Context(), testkit.Words(args), nil, &out, &out)
		return strings.Contains(out.String(), want)
	})
}
