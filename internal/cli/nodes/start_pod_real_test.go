//go:build integration

package nodes

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"chronik/internal/cli/exit"
	"chronik/internal/testing/clitest/harness"
)

func TestCheckSettings(t *testing.T) {
	dir := t.TempDir()
	veto := filepath.Join(dir, "veto")
	if err := os.WriteFile(veto, []byte("this would turn logins off\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for flag, want := range map[string]string{
		"--veto-file=" + veto + "-absent": "",
		"--veto-file=" + veto:             "this would turn logins off",
		"--veto-file=" + dir:              "is a directory",
		"--set=num.partitons=3":           "did you mean num.partitions?",
		"--set=num.partitions=many":       "num.partitions",
	} {
		code, _, stderr := harness.Run(t, "start", "--check-settings", "--data", filepath.Join(dir, "data"), flag)
		if (code == exit.OK) != (want == "") || !strings.Contains(stderr, want) {
			t.Errorf("%s: exit code %d, %s", flag, code, stderr)
		}
	}
	if files, err := os.ReadDir(dir); err != nil || len(files) != 1 {
		t.Errorf("the checks have left %v: %v", files, err)
	}
}

func TestMaintenance(t *testing.T) {
	dir := t.TempDir()
	marker := filepath.Join(t.TempDir(), "maintenance")
	args := []string{"--data", dir, "--maintenance-file", marker}
	p, _, _ := harness.StartServing(t, args...)
	p.Stop(t)
	if err := os.WriteFile(marker, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	p, web, _ := harness.StartServing(t, args...)
	for command, want := range map[string]int{
		"health " + web:         exit.OK,
		"health --ready " + web: exit.Failure,
		"log verify " + dir:     exit.OK,
	} {
		if code, stdout, stderr := harness.Run(t, strings.Fields(command)...); code != want {
			t.Errorf("%s: exit code %d, %s%s", command, code, stdout, stderr)
		}
	}
	p.Stop(t)
}
