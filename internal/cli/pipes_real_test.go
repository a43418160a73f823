//go:build integration

package cli

import (
	"bytes"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/cli/connect"
	"chronik/internal/cli/consume"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/produce"
	"chronik/internal/testing/clitest/harness"
	"chronik/internal/testing/testkit"
)

// consume --group commits and leaves the group on the first interrupt.
func TestFollowEndsOnInterrupt(t *testing.T) {
	addr, _, _ := harness.PlainNode(harness.OnRealSockets(t))
	harness.RunSteps(t, addr, []harness.Step{{Args: "topic create t", Want: "created"}, {Stdin: "1\n", Args: "produce t", Want: "="}})
	exe, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	for _, args := range [][]string{{"--group", "g", "--from", "start"}, {"--follow", "--from", "start"}} {
		p := &harness.Process{Cmd: exec.Command(exe, append([]string{"consume", "t"}, args...)...)}
		p.Cmd.Env = append(os.Environ(), "CHRONIK_TEST_MAIN=1")
		p.Cmd.Stderr = &p.Stderr
		p.Cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
		out, err := p.Cmd.StdoutPipe()
		if err != nil {
			t.Fatal(err)
		}
		if err := p.Cmd.Start(); err != nil {
			t.Fatal(err)
		}
		one := make([]byte, 2)
		if _, err := out.Read(one); err != nil || string(one) != "1\n" {
			t.Fatalf("%q, %v", one, err)
		}
		_ = p.Cmd.Process.Signal(syscall.SIGINT)
		done := make(chan struct{})
		go func() { _ = p.Cmd.Wait(); close(done) }()
		select {
		case <-done:
		case <-testkit.Context(t, time.Minute).Done():
			_ = p.Cmd.Process.Kill()
			t.Fatal("consume has not exited")
		}
		if code := p.Cmd.ProcessState.ExitCode(); code != exit.OK || p.Stderr.Len() > 0 {
			t.Errorf("%v: exit code %d, %s", args, code, &p.Stderr)
		}
	}
	harness.RunSteps(t, addr, []harness.Step{{Args: "group describe g", Want: "g  Empty, 0 members"}, {Args: "group describe g --json", Want: `"committed": 1`}})
}

func TestRepeatedInterruptsEndABlockedConsume(t *testing.T) {
	addr, _, _ := harness.PlainNode(harness.OnRealSockets(t))
	harness.RunSteps(t, addr, []harness.Step{{Stdin: strings.Repeat("x", 500_000) + "\n", Args: "produce t"}}) // more than a pipe holds
	p := harness.StartCommand(t, "consume", "t", "--from", "start", "--follow")
	if _, err := p.Stdout.ReadByte(); err != nil {
		t.Fatal(err)
	}
	p.Stdout.Reset(strings.NewReader("")) // nothing more is read
	if code := p.SignalUntilEnd(t, syscall.SIGTERM); code != -1 {
		t.Errorf("exit code %d, not the signal's: %s", code, &p.Stderr)
	}
}

// The examples of produce and consume work as written.
func TestExamplesOfProduceAndConsume(t *testing.T) {
	addr, _ := harness.RegistryNode(harness.OnRealSockets(t))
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
		"chronik consume orders/1@0":                "1\n",
		"chronik consume orders --from @2h":         "1\n2\n",
		"chronik consume orders --until @1h":        "key,customer.id\n",
		"chronik consume orders --share":            "1\n2\n",
		"chronik consume orders --group billing":    "orders/1@0 a: 1\norders/2@0 b: 2\n",
	}
	examples := strings.ReplaceAll(produce.Command().Example+"\n"+consume.Command().Example, "\\\n", "")
	for _, example := range strings.Split(examples, "\n") {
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
	addr, _, _ := harness.PlainNode(harness.OnRealSockets(t))
	harness.RunSteps(t, addr, []harness.Step{{Args: "topic create t", Want: "created"}, {Stdin: strings.Repeat(strings.Repeat("x", 1000)+"\n", 2000), Args: "produce t", Want: "="}})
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
	harness.RunSteps(t, addr, []harness.Step{{Args: "group list", Want: "g      classic  Empty"}, {Args: "group lag g", Want: "g      Empty  0        0           -    ?"}})
}

// After an interrupt, produce still sends the lines that it has read.
func TestProduceIsInterrupted(t *testing.T) {
	c, _ := harness.FakeCluster(harness.OnRealSockets(t))
	asked := c.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Err: kerr.NotEnoughReplicas, Count: 3}) // takes a while
	exe, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), exe, "produce", "t")
	cmd.Env = append(os.Environ(), "CHRONIK_TEST_MAIN=1")
	var errs bytes.Buffer
	cmd.Stderr = &errs
	in, err := cmd.StdinPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err == nil {
		_, err = io.WriteString(in, "last\n")
	}
	if err == nil {
		err = asked.Wait(t.Context(), 1)
	}
	if err != nil {
		t.Fatal(err)
	}
	_ = cmd.Process.Signal(syscall.SIGINT)
	_ = cmd.Wait()
	if code := cmd.ProcessState.ExitCode(); code != exit.Failure || !strings.Contains(errs.String(), "interrupted before the end of the input, after 1 record") {
		t.Errorf("exit code %d, %s", code, &errs)
	}
	if _, out, _ := harness.Run(t, "consume", "t", "--from", "-1"); !strings.Contains(out, "last\n") {
		t.Error(out)
	}
}

func TestVerifyWithFailingFaults(t *testing.T) {
	addr, _, _ := harness.PlainNode(harness.OnRealSockets(t))
	harness.RunSteps(t, addr, []harness.Step{
		{Args: "verify --duration 1s --every 300ms --fault false", Code: 1, Want: "fault commands failed"},
	})
}
