//go:build integration

package seeded

import (
	"errors"
	"os"
	"os/exec"
	"strings"
	"testing"
)

// TestSchedules: each source of chance gives the same result for one seed, and another one for the
// next seed.
func TestSchedules(t *testing.T) {
	binary, err := Build(t.Context(), t.TempDir(), "./testdata/chance", "")
	if errors.Is(err, ErrUnfit) {
		t.Skip(err)
	}
	if err != nil {
		t.Fatal(err)
	}
	run := func(seed uint64, env ...string) (digests, log string) {
		var stderr strings.Builder
		cmd := exec.CommandContext(t.Context(), binary, "-test.timeout=5m")
		cmd.Env, cmd.Stderr = append(append(os.Environ(), Env(seed)...), env...), &stderr
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("%v\n%s%s", err, out, &stderr)
		}
		return strings.TrimSuffix(string(out), "PASS\n"), stderr.String()
	}
	first, log := run(1, "CHRONIK_SCHEDULE_LOG=1")
	if _, again := run(1, "CHRONIK_SCHEDULE_LOG=1"); again != log || !strings.Contains(log, "chance_test.go:") {
		t.Errorf("the logs of two runs differ, or name no line of the test: %.500s", log)
	}
	for range 3 {
		if again, _ := run(1); again != first {
			t.Fatalf("two runs of a seed differ:\n%s\n%s", first, again)
		}
	}
	other, _ := run(2)
	for line := range strings.Lines(first) {
		if strings.Contains(other, line) {
			t.Errorf("two seeds have the same result: %s", line)
		}
	}
}
