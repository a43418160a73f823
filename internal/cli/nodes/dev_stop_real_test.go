//go:build integration

package nodes

import (
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"chronik/internal/cli/connect"
	"chronik/internal/cli/devcluster"
	"chronik/internal/cli/exit"
	"chronik/internal/testing/clitest/harness"
	"chronik/internal/testing/testkit"
)

// If `chronik dev` is killed, its nodes stop cleanly. A node that was started separately keeps
// running.
func TestDevIsKilled(t *testing.T) {
	dir, alone := t.TempDir(), t.TempDir()
	byHand := harness.StartProcess(t, "--data", alone, "--kafka", "127.0.0.1:0", "--http", "none")
	if line, err := byHand.Stdout.ReadString('\n'); err != nil || !strings.Contains(line, "serves") {
		t.Fatalf("%q, %v, %s", line, err, &byHand.Stderr)
	}
	t.Setenv("CHRONIK_LOG_LEVEL", "info") // writing to the closed output must not matter
	d := startDev(t, "--data", dir)
	d.await("3 nodes ready", 1)
	if err := syscall.Kill(pidOf(t, dir, 2), syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	d.await("node 2: ready", 2) // the second process also ends with its parent
	if err := d.cmd.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	for id := 1; id <= 3; id++ {
		n := devcluster.Node{ID: id, Dir: filepath.Join(dir, fmt.Sprintf("node-%d", id))}
		testkit.Eventually(t, fmt.Sprintf("node %d stops", id), func() bool { return n.Running() == 0 })
		if _, err := os.Stat(filepath.Join(n.Dir, "chronik.pid")); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("node %d did not stop cleanly: %v", id, err)
		}
	}
	if n := (devcluster.Node{Dir: alone}); n.Running() != byHand.Cmd.Process.Pid {
		t.Error("the separately started node has stopped")
	}
}

// All nodes stop together, without warnings: the last ones do not wait for a quorum.
func TestDevStopsAllAtOnce(t *testing.T) {
	dir := t.TempDir()
	d := startDev(t, "--data", dir)
	d.await("3 nodes ready", 1)
	t.Setenv(connect.EnvBootstrap, kafkaAddr(t, dir, 1))
	harness.Eventually(t, "created", "topic", "create", "orders", "--partitions", "9")
	harness.Eventually(t, "3 of 3 brokers live", "cluster", "status", "--check")
	if err := d.cmd.Process.Signal(syscall.SIGINT); err != nil {
		t.Fatal(err)
	}
	if code := d.end(); code != exit.OK {
		t.Errorf("exit code %d", code)
	}
	if _, end, _ := strings.Cut(d.said(), ": stops"); strings.Contains(end, "level=WARN") {
		t.Errorf("warnings:\n%s", end)
	}
}

func TestDevNamesTheForgottenOne(t *testing.T) {
	// Under nohup, a child would inherit that SIGHUP is ignored. It does not inherit a handler.
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	defer signal.Stop(hangups)
	dir := t.TempDir()
	first := startDev(t, "--nodes", "1", "--data", dir)
	first.await("Press Ctrl-C", 1)
	second := startDev(t, "--nodes", "1", "--data", dir)
	if second.end() == exit.OK || !strings.Contains(second.said(), fmt.Sprintf("(kill %d)", first.cmd.Process.Pid)) {
		t.Errorf("the advice: %s", second.said())
	}
	if err := first.cmd.Process.Signal(syscall.SIGHUP); err != nil || first.end() != exit.OK {
		t.Fatalf("no clean stop after SIGHUP: %v", err)
	}
	startDev(t, "--nodes", "1", "--data", dir).await("Press Ctrl-C", 1)
}

func TestDevOutlivesItsOutput(t *testing.T) {
	dir := t.TempDir()
	p := harness.StartCommand(t, "dev", "--nodes", "1", "--data", dir, "--kafka-port", "0", "--cluster-port",
		"0", "--http-port", "0")
	for line := ""; !strings.Contains(line, "Press Ctrl-C"); {
		var err error
		if line, err = p.Stdout.ReadString('\n'); err != nil {
			t.Fatal(err)
		}
	}
	if err := p.Output.Close(); err != nil {
		t.Fatal(err)
	}
	if err := p.Cmd.Process.Signal(syscall.SIGTERM); err != nil { // it then prints the nodes' states
		t.Fatal(err)
	}
	if code := p.Wait(t); code != exit.OK {
		t.Errorf("exit code %d: %s", code, &p.Stderr)
	}
}
