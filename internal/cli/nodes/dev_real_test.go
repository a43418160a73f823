//go:build integration

package nodes

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/secure"
	"chronik/internal/testing/clitest/harness"
	"chronik/internal/testing/testkit"
)

// devProcess is `chronik dev` on free ports.
type devProcess struct {
	t    *testing.T
	cmd  *exec.Cmd
	done chan struct{}
	mu   struct {
		sync.Mutex
		lines []string
	}
}

func startDev(t *testing.T, args ...string) *devProcess {
	t.Helper()
	exe, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	d := &devProcess{t: t, done: make(chan struct{})}
	d.cmd = exec.Command(exe, append([]string{"dev", "--kafka-port", "0", "--cluster-port", "0", "--http-port", "0"}, args...)...)
	d.cmd.Env = append(os.Environ(), "CHRONIK_TEST_MAIN=1", "CHRONIK_SHUTDOWN_MAX_MS=50000")
	d.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
	out, err := d.cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	d.cmd.Stderr = d.cmd.Stdout
	if err := d.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	go func() {
		defer close(d.done)
		for in := bufio.NewScanner(out); in.Scan(); {
			d.mu.Lock()
			d.mu.lines = append(d.mu.lines, in.Text())
			d.mu.Unlock()
		}
		_ = d.cmd.Wait()
	}()
	t.Cleanup(func() {
		_ = d.cmd.Process.Signal(syscall.SIGTERM)
		<-d.done
		if t.Failed() {
			t.Logf("output of chronik dev:\n%s", d.said())
		}
	})
	return d
}

func (d *devProcess) said() string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return strings.Join(d.mu.lines, "\n")
}

// await waits until the output contains text n times.
func (d *devProcess) await(text string, n int) {
	d.t.Helper()
	testkit.Eventually(d.t, fmt.Sprintf("the output contains %q %d times", text, n), func() bool { return strings.Count(d.said(), text) >= n })
}

// end waits for the process and returns the exit code.
func (d *devProcess) end() int {
	d.t.Helper()
	select {
	case <-d.done:
		return d.cmd.ProcessState.ExitCode()
	case <-testkit.Context(d.t, time.Minute).Done():
		d.t.Fatal("chronik dev has not exited")
		return -1
	}
}

func kafkaAddr(t *testing.T, dir string, id int) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(dir, fmt.Sprintf("node-%d", id), "node.toml"))
	if err != nil {
		t.Fatal(err)
	}
	_, rest, _ := strings.Cut(string(text), `"kafka" = "`)
	addr, _, _ := strings.Cut(rest, `"`)
	return addr
}

func pidOf(t *testing.T, dir string, id int) int {
	t.Helper()
	var pid int
	text, err := os.ReadFile(filepath.Join(dir, fmt.Sprintf("node-%d", id), "chronik.pid"))
	if err == nil {
		_, err = fmt.Sscan(string(text), &pid)
	}
	if err != nil {
		t.Fatal(err)
	}
	return pid
}

// TestDevCluster runs the commands for clusters on three nodes.
func TestDevCluster(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "cluster")
	d := startDev(t, "--data", dir, "--set", "num.partitions=2")
	d.await("3 nodes ready", 1)
	addr := kafkaAddr(t, dir, 1)
	d.await("produce greetings -b "+addr, 1)
	t.Setenv(connect.EnvBootstrap, addr+","+kafkaAddr(t, dir, 2))
	harness.Eventually(t, "3 of 3 brokers live", "cluster", "status", "--check")
	harness.RunSteps(t, addr, []harness.Step{
		{Args: "topic create orders", Want: "=created orders: 2 partitions, 3 replicas\n"},
		{Stdin: "hello\n", Args: "produce orders -p 0", Want: "="},
		{Args: "cluster status", Want: "1 topic, 2 partitions: 0 under-replicated, 0 below min.insync.replicas, 0 without a leader"},
		{Args: "cluster status --json", Want: `"voters": [`},
		{Args: "explain orders/0", Want: "waits for nothing"},
		{Args: "explain orders/0", Want: "high watermark 1"},
		{Args: "explain orders/1 --json", Want: `"role": "leader"`},
		{Args: "explain orders/7", Code: 1, Want: "topic orders has no partition 7, only 0 to 1"},
		{Args: "explain nope/0", Code: 1, Want: "there is no topic nope"},
		{Args: "consume orders -g billing --from start -n 1", Want: "\n"},
		{Args: "explain billing", Want: "group billing: Empty (classic protocol), generation "},
		{Args: "explain billing", Want: "member left"},
		{Args: "explain billing --json", Want: `"cause": "member joined"`},
		{Args: "explain none", Code: 1, Want: "there is no group none"},
		{Args: "explain --group orders/0", Code: 1, Want: "there is no group orders/0"},
		{Args: "explain --group ..", Code: 1, Want: "there is no group .."},
		{Args: "explain orders", Code: 2, Want: "want TOPIC/PARTITION"},
		{Args: "__complete explain ord", Want: "orders/0\norders/1\n"},
		{Args: "__complete cluster elect ord", Want: "orders/0\norders/1\n"},
		{Args: "cluster elect orders/0", Want: "orders/0 needs no election"},
		{Args: "cluster elect", Code: 2, Want: "want partitions"},
		{Args: "cluster elect --all --unclean orders", Code: 2, Want: "not both"},
		{Args: "cluster elect --unclean orders/0", Want: "orders/0 needs no election"},
		{Args: "cluster elect orders/9", Code: 1, Want: "orders/9"},
		{Args: "cluster watch --after x", Code: 2, Want: "invalid argument"},
	})
	watched := watch(t)
	victim := pidOf(t, dir, 3)
	if err := syscall.Kill(victim, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	d.await("node 3: exited (signal: killed); restarting", 1)
	d.await("node 3: ready", 2)
	harness.Eventually(t, "3 of 3 brokers live", "cluster", "status", "--check")
	harness.Eventually(t, "", "cluster", "elect", "--all") // instead of waiting for the next check
	harness.Eventually(t, "waits for nothing", "explain", "orders/0")
	watched()

	if err := d.cmd.Process.Signal(syscall.SIGINT); err != nil {
		t.Fatal(err)
	}
	if code := d.end(); code != exit.OK {
		t.Errorf("exit code %d", code)
	}
	for id := 1; id <= 3; id++ {
		if _, err := os.Stat(filepath.Join(dir, fmt.Sprintf("node-%d", id), "chronik.pid")); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("node %d has not removed its process file: %v", id, err)
		}
	}

	// After a restart the cluster has the same addresses.
	d = startDev(t, "--data", dir)
	d.await("3 nodes ready", 1)
	if again := kafkaAddr(t, dir, 1); again != addr {
		t.Errorf("node 1 is at %s, it was at %s before", again, addr)
	}
	harness.RunSteps(t, addr, []harness.Step{{Args: "consume orders --from start -n 1", Want: "=hello\n"}})
}

// watch checks that `cluster watch` prints the failure and the return of a node, with causes, also
// if it is connected to that node.
func watch(t *testing.T) (finish func()) {
	t.Helper()
	exe, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(exe, "cluster", "watch", "--type", "BrokerFenced,BrokerUnfenced,ISRUpdated", "--after", "1")
	cmd.Env = append(os.Environ(), "CHRONIK_TEST_MAIN=1")
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	in := bufio.NewScanner(out)
	if !in.Scan() { // connected
		t.Fatal("no event")
	}
	return func() {
		late := time.AfterFunc(5*time.Minute, func() { _ = cmd.Process.Kill() })
		defer late.Stop()
		var seen []string
		for _, want := range []string{"BrokerFenced           broker 3", "BrokerUnfenced         broker 3"} {
			for found := false; !found && in.Scan(); {
				seen = append(seen, in.Text())
				found = strings.Contains(in.Text(), want)
			}
			if len(seen) == 0 || !strings.Contains(seen[len(seen)-1], want) {
				t.Errorf("missing event %q:\n%s", want, strings.Join(seen, "\n"))
			}
		}
		_ = cmd.Process.Signal(syscall.SIGINT)
		for in.Scan() {
		}
		if err := cmd.Wait(); err != nil {
			t.Errorf("watch exited with %v", err)
		}
	}
}

// TestDevSecure: clients authenticate and have only their rights, and the nodes have certificates
// for each other.
func TestDevSecure(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "cluster")
	d := startDev(t, "--data", dir, "--secure")
	d.await("3 nodes ready", 1)
	_, addr, _ := strings.Cut(kafkaAddr(t, dir, 2), "://")
	settings := filepath.Join(dir, secure.Dir, "admin.properties")
	if code, _, stderr := harness.Run(t, "topic", "list", "-b", addr); code != exit.Failure {
		t.Errorf("without authentication: exit code %d: %s", code, stderr)
	}
	t.Setenv(connect.EnvCommandConfig, settings)
	t.Setenv(connect.EnvBootstrap, addr)
	harness.RunSteps(t, addr, []harness.Step{
		{Args: "topic create orders", Want: "=created orders: 1 partition, 3 replicas\n"},
		{Args: "cluster status", Want: "3 of 3 brokers live"},
		{Stdin: "of alice\n", Args: "user add alice", Want: ""},
		{Args: "acl why alice write orders", Want: "no ACL allows it"},
	})
	for id := 1; id <= 3; id++ {
		text, err := os.ReadFile(filepath.Join(dir, fmt.Sprintf("node-%d", id), "node.toml"))
		info, statErr := os.Stat(filepath.Join(dir, fmt.Sprintf("node-%d", id), "node.toml"))
		if err != nil || statErr != nil || !strings.Contains(string(text), `"cluster.tls" = "required"`) || info.Mode().Perm()&0o077 != 0 {
			t.Errorf("node %d: %v, %v, mode %v:\n%s", id, err, statErr, info.Mode(), text)
		}
	}

	if err := d.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	d.end()
	startDev(t, "--data", dir, "--set", "http.reads.authorize=true").await("3 of 3 brokers live", 1) // without the flag
	if !strings.HasPrefix(kafkaAddr(t, dir, 2), "sasl+tls://") {
		t.Errorf("without --secure, node 2 listens on %s", kafkaAddr(t, dir, 2))
	}
	harness.RunSteps(t, addr, []harness.Step{{Args: "cluster status", Want: "3 of 3 brokers live"}})
}

func TestDevRestartsAfterACrash(t *testing.T) {
	dir := t.TempDir()
	d := startDev(t, "--data", dir, "--nodes", "1")
	d.await("1 node ready", 1)
	if err := syscall.Kill(pidOf(t, dir, 1), syscall.SIGABRT); err != nil { // the runtime ends as after a panic
		t.Fatal(err)
	}
	d.await("node 1: exited (crashed: SIGABRT: abort); restarting", 1)
	d.await("node 1: ready", 2)
}

func TestDevWithoutRestart(t *testing.T) {
	dir := t.TempDir()
	// Once this process has ended, another `chronik dev` may take the registry's default port.
	d := startDev(t, "--data", dir, "--nodes", "1", "--no-restart", "--schemas-port", "0")
	d.await("1 node ready", 1)
	if err := syscall.Kill(pidOf(t, dir, 1), syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	if code := d.end(); code != exit.Failure || !strings.Contains(d.said(), "not restarting") || !strings.Contains(d.said(), "all nodes are down") {
		t.Errorf("exit code %d", code)
	}
	// The node can be started separately.
	p := harness.StartProcess(t, "--config", filepath.Join(dir, "node-1", "node.toml"))
	if line, err := p.Stdout.ReadString('\n'); err != nil || !strings.Contains(line, "serves") {
		t.Errorf("%q, %v, %s", line, err, &p.Stderr)
	}
}

func TestDevEphemeral(t *testing.T) {
	tmp := t.TempDir()
	t.Setenv("TMPDIR", tmp)
	d := startDev(t, "--ephemeral", "--nodes", "1")
	d.await("1 node ready", 1)
	if made, _ := filepath.Glob(filepath.Join(tmp, "chronik-dev-*", "node-1", "node.toml")); len(made) != 1 {
		t.Errorf("created %v", made)
	}
	_ = d.cmd.Process.Signal(syscall.SIGTERM)
	if code := d.end(); code != exit.OK {
		t.Errorf("exit code %d", code)
	}
	if left, _ := filepath.Glob(filepath.Join(tmp, "chronik-dev-*")); len(left) != 0 {
		t.Errorf("left %v", left)
	}
}

func TestDevRejects(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	_, port, _ := net.SplitHostPort(l.Addr().String())
	for _, tc := range []struct {
		args string
		code int
		want string
	}{
		{"--kafka-port " + port, exit.Failure, "the Kafka port of node 1 is taken"},
		{"--nodes 0", exit.Invalid, "0 nodes"},
		{"--nodes 0 --secure", exit.Invalid, "0 nodes"},
		{"--set num.partition=1", exit.Invalid, "did you mean num.partitions?"},
		{"--set node.id=4", exit.Invalid, "each node gets its own node.id"},
		{"--ephemeral", exit.Invalid, "none of the others can be"},
	} {
		args := append([]string{"dev", "--data", t.TempDir(), "--cluster-port", "0", "--http-port", "0"}, strings.Fields(tc.args)...)
		if code, out, errs := harness.Run(t, args...); code != tc.code || !strings.Contains(out+errs, tc.want) {
			t.Errorf("%s: exit code %d, want %d with %q:\n%s%s", tc.args, code, tc.code, tc.want, out, errs)
		}
	}
}

func TestApplyFileOnThreeNodes(t *testing.T) {
	dir, file := filepath.Join(t.TempDir(), "cluster"), filepath.Join(t.TempDir(), "state.yaml")
	const schemas = `schemas: {s: {compatibility: NONE, versions: [{version: 1, id: 9, schema: '"int"'}, {schema: '"long"'}]}}` + "\n"
	harness.WriteState(t, file, schemas+"topics: {a: {partitions: 3}, b: {replicas: 1}}")
	d := startDev(t, "--data", dir, "--schemas-port", "0", "--set", "apply.file="+file)
	d.await("3 nodes ready", 1)
	addr := kafkaAddr(t, dir, 1)
	settings, _ := os.ReadFile(filepath.Join(dir, "node-1", "node.toml"))
	web := string(regexp.MustCompile(`"http" = "(.*)"`).FindSubmatch(settings)[1])
	harness.Eventually(t, "a      3           3\nb      1           1\n", "topic", "list", "-b", addr)
	harness.Eventually(t, "no changes", "apply", file, "--dry-run", "-b", addr)
	harness.Eventually(t, "s        2        10", "schema", "list", "-b", addr)

	harness.WriteState(t, file, "topics:\n  a: {partitons: 3}")
	harness.AwaitHealth(harness.OnRealSockets(t), web, "state.yaml:2: topics.a.partitons", true)

	harness.WriteState(t, file, "topics: {a: {config: {retention.ms: 1}}, b: {replicas: 3}, c: {}}")
	harness.AwaitHealth(harness.OnRealSockets(t), web, "a node deletes nothing", true)
	harness.Eventually(t, "b      1           3\nc      1           3\n", "topic", "list", "-b", addr)
	harness.RunSteps(t, addr, []harness.Step{
		{Args: "apply --dry-run " + file, Code: 5, Want: "retention.ms: (not set) -> 1\n"},
		{Stdin: "topics: {d: {replicas: 1}}", Args: "apply - --dry-run", Code: 5, Want: "replicas: 1; each partition is offline"},
		{Stdin: "topics: {c: {replicas: 2}}", Args: "apply - --yes", Want: "copies of its records are deleted"},
	})
	harness.Eventually(t, "c      1           2\n", "topic", "list", "-b", addr)

	// A confirmation ends the problem.
	harness.RunSteps(t, addr, []harness.Step{{Stdin: "topics: {a: {config: {retention.ms: 1}}}", Args: "apply - --yes", Want: "applied"}})
	harness.AwaitHealth(harness.OnRealSockets(t), web, "apply_file", false)
}
