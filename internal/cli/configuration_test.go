package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"chronik/internal/cli/exit"
	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

// A node does not start on a data directory of Apache Kafka.
func TestDirectoryOfApacheKafkaIsRejected(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, "meta.properties"), []byte("version=1\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		p := harness.StartNode(t, "--data", dir)
		if code := p.Wait(); code != exit.Invalid || !strings.Contains(p.Stderr.String(), "contains data of Apache Kafka") ||
			!strings.Contains(p.Stderr.String(), "`chronik link`") {
			t.Errorf("exit code %d, %s", code, &p.Stderr)
		}
	})
}

// Exported topic settings that only request the default behaviour are accepted and marked.
func TestHarmlessTopicSettings(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, stop := harness.PlainNode(t)
		defer stop()
		var steps []harness.Step
		for _, c := range []string{"flush.messages=1", "flush.ms=1000", "remote.storage.enable=false", "segment.jitter.ms=0", "compression.gzip.level=-1",
			"preallocate=false", "file.delete.delay.ms=60000", "segment.index.bytes=10485760", "local.retention.ms=-2"} {
			name, _, _ := strings.Cut(c, "=")
			steps = append(steps, harness.Step{Args: "topic create t-" + name + " -c " + c, Want: "created t-" + name})
		}
		harness.RunSteps(t, addr, append(steps,
			harness.Step{Args: "topic describe t-segment.jitter.ms", Want: "  segment.jitter.ms=0  (no effect: segments roll by segment.ms alone)\n"},
			harness.Step{Args: "topic describe t-compression.gzip.level", Want: "  compression.gzip.level=-1\n"},
			harness.Step{Args: "topic describe t-flush.ms --json", Want: `"no_effect": {`},
			harness.Step{Args: "topic alter t-flush.ms -c retention.ms=-1 -c remote.storage.enable=true", Code: 1, Want: "nothing was changed"},
		))
	})
}
