package cli

import (
	"path/filepath"
	"testing"

	"chronik/internal/cli/connect"
	"chronik/internal/cli/secure"
	"chronik/internal/testing/clitest"
)

// Each refusal names the right that leads further, and none skips the letter.
func TestQueueRights(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		dir := filepath.Join(t.TempDir(), "data")
		p, addr, _ := startUntilHints(t, "--data", dir, "--secure")
		defer p.stop(t)
		t.Setenv(connect.EnvCommandConfig, filepath.Join(dir, secure.Dir, "admin.properties"))
		t.Setenv(connect.EnvPassword, "of alice")
		const header, retry = " -H __dlq.errors.", "queue retry workers --skip-missing --user alice"
		steps := []step{
			{stdin: "of alice\n", args: "user add alice"},
			{stdin: workersState, args: "apply -"},
			{stdin: "a\n", args: "produce jobs"},
			{args: "consume jobs --share -g workers -n 1"},
			{stdin: "x\n", args: "produce dlq.jobs" + header + "topic=jobs" + header + "partition=0" + header + "offset=0" + header + "group=workers"},
		}
		lacks := func(command string, rights ...string) {
			for _, right := range rights {
				steps = append(steps, step{args: command, code: 1, want: "acl why alice " + right + "`"}, step{args: "acl allow alice " + right})
			}
		}
		lacks("queue dead workers --user alice", "describe-configs --group workers", "read dlq.jobs", "describe --group workers.chronik-retry")
		steps = append(steps, step{args: "queue dead workers --user alice", want: "jobs/0@0"})
		lacks(retry, "describe --group workers", "write --transactional-id workers.chronik-retry", "write jobs", "read jobs",
			"read --group workers.chronik-retry")
		runSteps(t, addr, append(steps, step{args: retry, want: "sent 1 record back, skipped 0"}))
	})
}
