package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"chronik/internal/cli/exit"
	"chronik/internal/testing/clitest"
)

// A node does not start on a data directory of Apache Kafka.
func TestDirectoryOfApacheKafkaIsRejected(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, "meta.properties"), []byte("version=1\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		p := startNode(t, "--data", dir)
		if code := p.wait(); code != exit.Invalid || !strings.Contains(p.stderr.String(), "contains data of Apache Kafka") {
			t.Errorf("exit code %d, %s", code, &p.stderr)
		}
	})
}

// Exported topic settings that only request the default behaviour are accepted and marked.
func TestHarmlessTopicSettings(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, stop := node(t)
		defer stop()
		var steps []step
		for _, c := range []string{"flush.messages=1", "flush.ms=1000", "remote.storage.enable=false", "segment.jitter.ms=0", "compression.gzip.level=-1",
			"preallocate=false", "file.delete.delay.ms=60000", "segment.index.bytes=10485760", "local.retention.ms=-2"} {
			name, _, _ := strings.Cut(c, "=")
			steps = append(steps, step{args: "topic create t-" + name + " -c " + c, want: "created t-" + name})
		}
		runSteps(t, addr, append(steps,
			step{args: "topic describe t-segment.jitter.ms", want: "  segment.jitter.ms=0  (no effect: segments roll by segment.ms alone)\n"},
			step{args: "topic describe t-compression.gzip.level", want: "  compression.gzip.level=-1\n"},
			step{args: "topic describe t-flush.ms --json", want: `"no_effect": {`},
			step{args: "topic alter t-flush.ms -c retention.ms=-1 -c remote.storage.enable=true", code: 1, want: "the other keys were set"},
			step{args: "topic describe t-flush.ms", want: "  retention.ms=-1\n"},
		))
	})
}
