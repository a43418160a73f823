package nodes

import (
	"strings"
	"testing"
	"time"

	"chronik/internal/base/vfs"
	"chronik/internal/cli/process"
	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

// slowListing needs longer to list the second partition of a topic in the bucket than a command
// waits for a response.
type slowListing struct {
	vfs.FS
	bucket string
}

func (s slowListing) ReadDir(name string) ([]string, error) {
	if strings.HasPrefix(name, s.bucket) && strings.Contains(name, "/topics/") && strings.HasSuffix(name, "/1") {
		time.Sleep(25 * time.Second)
	}
	return s.FS.ReadDir(name)
}

func TestSlowListing(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		bucket := t.TempDir()
		node, addr := harness.StartWithBucket(t, bucket)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic create orders -p 2 -c remote.storage.enable=true"},
			{Stdin: "a\n", Args: "produce orders --partition 0"},
			{Stdin: "b\n", Args: "produce orders --partition 1"},
			{Args: "tier flush orders"},
		})
		node.Stop(t)
		sandbox, _ := process.SandboxOf(t.Context())
		sandbox.FS = slowListing{sandbox.FS, bucket}
		t = clitest.With(t, sandbox)
		const progress = "searching the bucket: "

		node, addr = harness.StartWithBucket(t, bucket)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "restore --timeout 10s", Want: progress},
			{Args: "restore", Want: "with 2 records"},
		})
		node.Stop(t)

		_, addr = harness.StartWithBucket(t, bucket)
		harness.RunSteps(t, addr, []harness.Step{{Args: "region follow", Want: progress}})
		harness.AwaitOutput(t, "region status", "0 records of 2 partitions")
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "region promote --dry-run", Want: "with 2 records"},
			{Args: "region promote", Want: progress},
			{Args: "consume orders --from start --partition 1", Want: "=b\n"},
		})
	})
}
