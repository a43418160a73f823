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
	"chronik/internal/testing/testkit"
)

func TestBenchRefusesFlags(t *testing.T) {
	t.Chdir(t.TempDir())
	for args, want := range map[string]string{
		"suite --rounds 0":                       "--rounds 0: want more than 0",
		"suite --rounds -1":                      "--rounds -1: want more than 0",
		"suite --duration 0":                     "--duration 0s: want more than 0",
		"suite --within -1s":                     "--within -1s: must not be negative",
		"suite --kafka-jars none":                "--kafka-jars none: want a directory with jars",
		"suite --plot p.svg":                     "--plot needs --peer",
		"suite --plot none/p.svg --peer unused:": "--plot: stat none",
		"suite --only zzz":                       `--only "zzz" matches no row`,
		"scale --only zzz":                       `--only "zzz": want partitions`,
		"schemas --schemas 0":                    "--schemas 0: want more than 0",
		"cold-start --count 0":                   "--count 0: want more than 0",
	} {
		code, _, stderr := run(strings.Fields("bench " + args + " --dir none")...)
		if code != exit.Invalid || !strings.Contains(stderr, want) {
			t.Errorf("%s: exit code %d: %s", args, code, stderr)
		}
	}
}

func TestBenchConsumesItsRecords(t *testing.T) {
	fakeCluster(t)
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
	code, out, stderr := run("bench", "schemas", "--schemas", "50", "--rounds", "1", "--duration", "20ms", "--dir", dir)
	left, err := os.ReadDir(dir)
	if code != exit.OK || strings.Count(out, "| produce with validation") != 2 || strings.Contains(out, "had errors") ||
		!strings.Contains(out, "| start with 50 schemas") || len(left) > 0 || err != nil {
		t.Errorf("exit code %d, left %v, %v\n%s%s", code, left, err, out, stderr)
	}
}

func TestInterruptedSuiteRemovesItsData(t *testing.T) {
	dir := t.TempDir()
	p := startCommand(t, "bench", "suite", "--dir", dir, "--only", "fdatasync", "--duration", "1h")
	testkit.Eventually(t, "the suite writes records", func() bool {
		found, _ := filepath.Glob(filepath.Join(dir, "chronik-bench-*", "data", "partitions", "*"))
		return len(found) > 0
	})
	if err := p.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	code := p.wait(t)
	left, err := os.ReadDir(dir)
	if code != exit.Failure || !strings.Contains(p.stderr.String(), "interrupted") || len(left) > 0 || err != nil {
		t.Errorf("exit code %d, left %v, %v: %s", code, left, err, &p.stderr)
	}
}
