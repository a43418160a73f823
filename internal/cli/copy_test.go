//go:build integration

package cli

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"chronik/internal/cli/connect"
	"chronik/internal/cli/consume"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/produce"
)

// A copy by JSON has the partitions, timestamps, headers, keys and null values of the original.
func TestCopyTopic(t *testing.T) {
	addr, _, _ := node(t)
	hourAgo := time.Now().Add(-time.Hour).UnixMilli()
	var lines strings.Builder
	for i := range 2000 {
		fmt.Fprintf(&lines, `{"key":"k%d","value":"v%d","partition":%d,"timestamp":%d,"headers":["a","%d","a",null]}`+"\n", i, i, i%3, hourAgo+int64(i), i)
	}
	input := lines.String()
	input += `{"key":"gone","value":null,"partition":1,"timestamp":0}` + "\n" + `{"key":"","value":"","partition":2,"timestamp":-1}` + "\n" +
		`{"key_base64":"/w==","value_base64":"/gA=","partition":0,"timestamp":1}` + "\n"
	runSteps(t, addr, []step{
		{args: "topic create t -p 3", want: "created"},
		{stdin: input, args: "produce t --format json", want: "="},
		{args: "topic create copy -p 3", want: "created"},
		{args: "topic create narrow -p 2", want: "created"},
	})
	perPartition := func(topic string) (all string) {
		for p := range 3 {
			code, out, errs := run("consume", topic, "--from", "start", "--format", "json", "-p", fmt.Sprint(p))
			if code != exit.OK || errs != "" {
				t.Fatalf("exit code %d, %s", code, errs)
			}
			all += out
		}
		return strings.ReplaceAll(all, `"topic":"`+topic+`"`, `"topic":"t"`)
	}
	original := perPartition("t")
	if n := strings.Count(original, "\n"); n != 2003 || !strings.Contains(original, fmt.Sprintf(`"partition":1,"offset":0,"timestamp":%d,"key":"k1"`, hourAgo+1)) {
		t.Fatalf("%d records:\n%.500s", n, original)
	}
	_, out, _ := run("consume", "t", "--from", "start", "--format", "json")
	runSteps(t, addr, []step{
		{stdin: out, args: "produce copy --format json", want: "="},
		{stdin: `{"value":"a","partition":1}` + "\n" + `{"value":"b","partition":2}` + "\n", args: "produce narrow --format json", code: 1,
			want: "standard input, line 2: partition 2: topic narrow has only 2 partitions: add some with `chronik topic alter narrow --partitions 3`"},
		{args: "consume narrow --from start --format %p%s", want: "=1a"},
		{stdin: `{"value":"b","partition":2}`, args: "produce narrow --format json --partition -1", want: "="},
		{stdin: `{"value":"b","partition":2}`, args: "produce none --format json", code: 1, want: "topic none does not exist: run `chronik topic create none --partitions 3`"},
		{stdin: `{"value":"b","partition":0}`, args: "produce made --format json", want: "="},
		{stdin: "x\n", args: "produce narrow -p 2", code: 1, want: "has only 2 partitions"},
	})
	if copied := perPartition("copy"); copied != original {
		t.Errorf("the copy differs: %d bytes, want %d", len(copied), len(original))
	}
}

// Lines arrive in order if they need several batches or are larger than a batch.
func TestProduceLargeLines(t *testing.T) {
	addr, _, _ := node(t)
	var lines strings.Builder
	for i := range 3000 {
		size := 2000
		if i%1000 == 500 {
			size = 1100 << 10
		}
		fmt.Fprintf(&lines, "%d%s\n", i, strings.Repeat("x", size))
	}
	runSteps(t, addr, []step{
		{args: "topic create small -c max.message.bytes=5000", want: "created"},
		{args: "topic create t", want: "created"},
		{stdin: lines.String(), args: "produce t -z lz4", want: "="},
		{args: "consume t --from start", want: "=" + lines.String()},
		{stdin: strings.Repeat(strings.Repeat("y", 1000)+"\n", 1000), args: "produce small", want: "="},
		{stdin: strings.Repeat("y", 6000) + "\nnext\n", args: "produce small", code: 1, want: "1 of 2 records were not acknowledged; first error: standard input, line 1: MESSAGE_TOO_LARGE"},
		{args: "consume small --from -1", want: "=next\n"},
	})
}

// The examples of produce and consume work as written.
func TestExamplesOfProduceAndConsume(t *testing.T) {
	addr, _ := registryNode(t)
	exe, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	for name, text := range map[string]string{
		"orders.txt": "a:1\nb:2\n", "cat.png": "\x89PNG\r\n\x1a\n", "chronik": "#!/bin/sh\nexec '" + exe + "' \"$@\"\n",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	shell := func(command string) (string, error) {
		cmd := exec.CommandContext(t.Context(), "bash", "-o", "pipefail", "-c", command)
		cmd.Dir = dir
		cmd.Env = append(os.Environ(), "CHRONIK_TEST_MAIN=1", connect.EnvBootstrap+"="+addr, "PATH="+dir+":"+os.Getenv("PATH"))
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	if out, err := shell("chronik topic create orders -p 3 && chronik group config workers -c share.auto.offset.reset=earliest && " +
		"echo {} | chronik schema register events-value - --type json"); err != nil {
		t.Fatal(out, err)
	}
	want := map[string]string{ // for examples with output
		"chronik topic create copy --partitions 3":  "created copy: 3 partitions, 1 replica\n",
		"chronik consume greetings --from start":    "hello\n",
		"chronik consume orders --from -10":         "1\n2\n",
		"chronik consume orders --from @2026-11-22": "1\n2\n",
		"chronik consume orders --from 42":          "chronik: there is no offset 42: orders/0 ends at 0\n",
		"chronik consume orders --from @2h":         "1\n2\n",
		"chronik consume orders --share":            "1\n2\n",
		"chronik consume orders --group billing":    "orders/1@0 a: 1\norders/2@0 b: 2\n",
	}
	for _, example := range strings.Split(produce.Command().Example+"\n"+consume.Command().Example, "\n") {
		command := strings.TrimSpace(example)
		if command == "" || command[0] == '#' {
			continue
		}
		if strings.Contains(command, "--group billing") {
			command += " --from start -n 2" // it would wait for more
		}
		expected := ""
		for prefix, text := range want {
			if strings.HasPrefix(command, prefix) {
				expected = text
			}
		}
		out, err := shell(command)
		lines := strings.SplitAfter(out, "\n")
		slices.Sort(lines)
		if sorted := strings.Join(lines, ""); err != nil || sorted != expected {
			t.Errorf("%s: %v\n%s\nwant\n%s", command, err, out, expected)
		}
	}
	for topic, records := range map[string]string{"images": "cat \x89PNG\r\n\x1a\n type=image/png;", "copy": "a 1 ;b 2 ;"} {
		out, err := shell("chronik consume " + topic + " --from start --format '%k %s %h;'")
		if err != nil || len(out) != len(records) || !strings.Contains(out, records[:4]) {
			t.Errorf("%s: %q, %v", topic, out, err)
		}
	}
}

// If the reader closes the pipe, as `| head` does, consume exits without an error, and commits only
// offsets of printed records.
func TestConsumeIntoClosedPipe(t *testing.T) {
	addr, _, _ := node(t)
	runSteps(t, addr, []step{{args: "topic create t", want: "created"}, {stdin: strings.Repeat(strings.Repeat("x", 1000)+"\n", 2000), args: "produce t", want: "="}})
	exe, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	for _, args := range []string{"--from start", "--from start --group g"} {
		cmd := exec.CommandContext(t.Context(), "bash", "-o", "pipefail", "-c", "'"+exe+"' consume t "+args+" | head -c 1")
		cmd.Env = append(os.Environ(), "CHRONIK_TEST_MAIN=1")
		if out, err := cmd.CombinedOutput(); err != nil || string(out) != "x" {
			t.Errorf("%s: %q, %v", args, out, err)
		}
	}
	runSteps(t, addr, []step{{args: "group list", want: "g      classic  Empty"}, {args: "group lag g", want: "g      Empty  0        0           -    ?"}})
}
