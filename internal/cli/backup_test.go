package cli

import (
	"testing"
	"time"

	"chronik/internal/testing/clitest"
)

func TestBackupCommands(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		bucket := t.TempDir()
		lost, addr := startWithBucket(t, bucket, "--data", t.TempDir())
		runSteps(t, addr, []step{
			{args: "topic create orders -p 1"},
			{args: "topic create private -p 1 -c chronik.backup=false"},
			{stdin: "first\n", args: "produce orders"},
			{args: "backup status", want: "its records are only on the disks"},
			{args: "backup status --check", code: 1, want: "not protected: orders, private"},
			{args: "backup on", want: "saves all topics"},
			{args: "backup on"},
			{args: "region publish off", want: "still publishes"},
		})
		time.Sleep(10 * time.Second)
		runSteps(t, addr, []step{
			{args: "backup status --check", want: "opted_out"},
			{args: "backup status --json", want: `"state": "protected"`},
		})
		lost.stop(t)
		_, addr = startWithBucket(t, bucket, "--data", t.TempDir())
		runSteps(t, addr, []step{
			{args: "restore"},
			{args: "consume orders --from start -n 1", want: "=first\n"},
			{args: "backup status", want: "backup is on"},
			{args: "backup off", want: "being deleted"},
			{args: "backup status", want: "backup is off"},
		})
	})
}
