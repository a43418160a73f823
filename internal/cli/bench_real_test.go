//go:build integration

package cli

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"chronik/internal/cli/bench"
	"chronik/internal/cli/exit"
	"chronik/internal/testing/clitest/harness"
	"chronik/internal/testing/testkit"
)

func TestBenchConsumesItsRecords(t *testing.T) {
	harness.FakeCluster(harness.OnRealSockets(t))
	cmd, _, err := newRoot().Find([]string{"bench", "consume"})
	if err != nil {
		t.Fatal(err)
	}
	// The default of --duration, made too short for any record, must not apply.
	if err := cmd.Flag("duration").Value.Set("1ns"); err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	cmd.Root().SetOut(&out)
	cmd.Root().SetArgs(strings.Fields("bench consume --records 100 --record-size 10 --batch 10 --warmup 0 --json"))
	if err := cmd.Root().Execute(); err != nil {
		t.Fatal(err)
	}
	var r bench.Report
	if err := json.Unmarshal([]byte(out.String()), &r); err != nil || r.Records < 100 {
		t.Errorf("%s: %v", &out, err)
	}
}

func TestBenchSchemas(t *testing.T) {
	t.Setenv("CHRONIK_TEST_MAIN", "1")
	dir := t.TempDir()
	code, out, stderr := harness.Run(t, "bench", "schemas", "--schemas", "50", "--rounds", "1", "--duration", "20ms", "--dir", dir)
	left, err := os.ReadDir(dir)
	if code != exit.OK || strings.Count(out, "| produce with validation") != 2 || strings.Contains(out, "had errors") ||
		!strings.Contains(out, "| start with 50 schemas") || len(left) > 0 || err != nil {
		t.Errorf("exit code %d, left %v, %v\n%s%s", code, left, err, out, stderr)
	}
}

func TestInterruptedSuiteRemovesItsData(t *testing.T) {
	dir := t.TempDir()
	p := harness.StartCommand(t, "bench", "suite", "--dir", dir, "--only", "fdatasync", "--duration", "1h")
	testkit.Eventually(t, "the suite writes records", func() bool {
		found, _ := filepath.Glob(filepath.Join(dir, "chronik-bench-*", "data", "partitions", "*"))
		return len(found) > 0
	})
	if err := p.Cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	code := p.Wait(t)
	left, err := os.ReadDir(dir)
	if code != exit.Failure || !strings.Contains(p.Stderr.String(), "interrupted") || len(left) > 0 || err != nil {
		t.Errorf("exit code %d, left %v, %v: %s", code, left, err, &p.Stderr)
	}
}

// TestBenchAuthentication checks that benchmarks use the flags for TLS and authentication, or
// refuse them.
func TestBenchAuthentication(t *testing.T) {
	addr, dir := secured(harness.OnRealSockets(t))
	secure := []string{"-b", addr, "--tls-ca", filepath.Join(dir, "cert.pem"), "--user", "alice", "--password-file", filepath.Join(dir, "password")}
	for _, tc := range []struct {
		args string
		code int
	}{
		{"produce --duration 100ms --warmup 0s", exit.OK},
		{"transactions --duration 100ms --warmup 0s", exit.OK},
		{"latency --duration 100ms --warmup 0s", exit.OK},
		{"produce --driver raw", exit.Invalid},
		{"produce --verify", exit.Invalid},
		{"commit", exit.Invalid},
		{"members", exit.Invalid},
	} {
		if code, _, stderr := harness.Run(t, append(append([]string{"bench"}, strings.Fields(tc.args)...), secure...)...); code != tc.code {
			t.Errorf("bench %s: exit code %d: %s", tc.args, code, stderr)
		}
	}
}

// TestBenchFailover interrupts each of three nodes once and loses no record.
func TestBenchFailover(t *testing.T) {
	t.Setenv("CHRONIK_TEST_MAIN", "1")
	code, out, errs := harness.Run(t, "bench", "failover", "--count", "3", "--dir", t.TempDir())
	if code != exit.OK || strings.Count(out, "all replicas in sync") != 3 || !strings.Contains(out, "acknowledged records, each at its offset") {
		t.Errorf("exit code %d\n%s%s", code, out, errs)
	}
	if code, _, errs := harness.Run(t, "bench", "failover", "--kill", "true"); code != exit.Failure || !strings.Contains(errs, "--kill and --restart require each other") {
		t.Errorf("exit code %d, %s", code, errs)
	}
	code, out, errs = harness.Run(t, "bench", "cold-start", "--count", "1", "--dir", t.TempDir())
	if code != exit.OK || !strings.Contains(out, "1 cold starts of three nodes") {
		t.Errorf("exit code %d\n%s%s", code, out, errs)
	}
}
