package nodes

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

func TestBackupCommands(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		bucket := t.TempDir()
		lost, addr := harness.StartWithBucket(t, bucket, "--data", t.TempDir())
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic create orders -p 1"},
			{Args: "topic create private -p 1 -c chronik.backup=false"},
			{Stdin: "first\n", Args: "produce orders"},
			{Args: "backup status", Want: "its records are only on the disks"},
			{Args: "backup status --check", Code: 1, Want: "not protected: orders, private"},
			{Args: "backup on", Want: "saves all topics"},
			{Args: "backup on"},
			{Args: "region publish off", Want: "still publishes"},
		})
		time.Sleep(10 * time.Second)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "backup status --check", Want: "opted_out"},
			{Args: "backup status --json", Want: `"state": "protected"`},
		})
		lost.Stop(t)
		_, addr = harness.StartWithBucket(t, bucket, "--data", t.TempDir())
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "restore"},
			{Args: "consume orders --from start -n 1", Want: "=first\n"},
			{Args: "backup status", Want: "backup is on"},
			{Args: "backup off --dry-run", Want: "their backups can be restored for"},
			{Args: "backup off", Want: "their backups can be restored for"},
			{Args: "backup status", Want: "backup is off"},
			{Args: "backup status", Want: "the backup that was turned off can be restored until"},
			{Args: "topic restore orders --as kept", Want: "from the backup that was turned off"},
			{Args: "consume kept --from start -n 1", Want: "=first\n"},
		})
		_, status, _ := harness.Run(t, "backup", "status")
		_, rest, _ := strings.Cut(status, "; ID ")
		ended, _, _ := strings.Cut(rest, "\n")
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic delete --purge " + ended, Want: "=deleted " + ended + " for good\n"},
			{Args: "consume orders --from start -n 1", Want: "=first\n"},
		})
	})
}

// One leader cannot reach the bucket. The checks say so, whichever node they ask.
func TestOneLeaderWithoutBucket(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		bucket, mounts := t.TempDir(), t.TempDir()
		mount := func(id int) string {
			path := filepath.Join(mounts, fmt.Sprint(id))
			if err := os.Symlink(bucket, path); err != nil {
				t.Fatal(err)
			}
			return path
		}
		for id := 1; id <= 3; id++ {
			harness.StartNode(t, "--data", t.TempDir(), "--kafka", fmt.Sprint("127.0.0.1:", 9100+id),
				"--set", fmt.Sprint("node.id=", id), "--set", "cluster.voters=1@127.0.0.1:7101,2@127.0.0.1:7102,3@127.0.0.1:7103",
				"--set", "bucket=file://"+mount(id), "--set", "backup.enable=true")
		}
		harness.AwaitOutput(t, "cluster status --check -b 127.0.0.1:9101", "")
		harness.RunSteps(t, "127.0.0.1:9101", []harness.Step{{Args: "topic create orders -p 3"}})
		harness.AwaitOutput(t, "backup status --check -b 127.0.0.1:9101", "protected")
		if err := os.Remove(filepath.Join(mounts, "3")); err != nil {
			t.Fatal(err)
		}
		harness.RunSteps(t, "127.0.0.1:9101", []harness.Step{{Stdin: "a\n", Args: "produce orders -p 0"},
			{Stdin: "b\n", Args: "produce orders -p 1"}, {Stdin: "c\n", Args: "produce orders -p 2"}})
		time.Sleep(30 * time.Second)
		for _, addr := range []string{"127.0.0.1:9101", "127.0.0.1:9103"} {
			harness.RunSteps(t, addr, []harness.Step{
				{Args: "backup status --check", Code: 1, Want: "not protected: orders"},
				{Args: "backup status", Want: filepath.Join(mounts, "3")},
				{Args: "cluster status --check", Code: 1, Want: "broker 3 cannot use its bucket"},
			})
		}
		mount(3)
		harness.AwaitOutput(t, "backup status --check -b 127.0.0.1:9101", "protected")
	})
}

func TestUndoCommands(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		_, addr := harness.StartWithBucket(t, t.TempDir())
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic create orders -p 1"},
			{Args: "topic restore orders --as other", Code: 1, Want: "--config backup.keep.ms=1d"},
			{Stdin: "a\n", Args: "produce emptied"},
			{Args: "topic empty emptied --dry-run", Want: "emptied: this cannot be undone"},
			{Args: "backup on", Want: "can be restored for a day"},
			{Args: "topic empty emptied --dry-run", Want: "'chronik topic restore emptied --as NEW' brings back"},
			{Args: "topic empty emptied"},
			{Args: "topic restore emptied --as refilled"},
			{Args: "consume refilled --from start -n 1", Want: "=a\n"},
			{Stdin: "first\nsecond\n", Args: "produce orders"},
			{Args: "consume orders --group readers --from start -n 1", Want: "=first\n"},
			{Args: "topic restore orders", Code: 1, Want: "choose another name with --as"},
			{Args: "topic delete orders", Want: "'chronik topic restore orders' undoes that"},
			{Args: "backup status", Want: "can be restored until"},
			{Stdin: "cluster: {config: {backup.keep.ms: 1000}}", Args: "apply -", Code: 1, Want: "erases the topics and records that were deleted"},
			{Stdin: "cluster: {config: {backup.enable: false}}", Args: "apply -", Code: 1, Want: "deletes the backups"},
			{Args: "topic restore orders --dry-run", Want: "would restore orders (deleted "},
			{Args: "topic restore orders --at soon", Code: 2, Want: "--at soon"},
			{Args: "topic describe orders", Code: 1},
			{Args: "topic restore orders", Want: "with the offsets of 1 group\nPARTITION  START  END\n0          0      2\n"},
			{Args: "consume orders --group readers -n 1", Want: "=second\n"},
			{Args: "topic restore orders --at 2h --as early", Code: 1, Want: "check the time"},
			{Args: "topic delete orders"},
			{Args: "topic create orders"},
			{Args: "topic delete orders --purge", Code: 1, Want: "purge each by its ID"},
			{Args: "topic create scratch"},
			{Args: "topic delete scratch --purge", Want: "=deleted scratch for good\n"},
			{Args: "topic restore scratch", Code: 1, Want: "no topic scratch exists or is kept"},
		})
	})
}

// A restore that meets a damaged object names it, and the steps that it advises work.
func TestUndoDamaged(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		bucket := t.TempDir()
		_, addr := harness.StartWithBucket(t, bucket)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "backup on"},
			{Args: "topic create orders -p 1 -c segment.ms=1"}, // an object for each record
			{Stdin: "first\n", Args: "produce orders"},
			{Args: "tier flush orders"},
			{Stdin: "second\n", Args: "produce orders"},
			{Args: "topic delete orders"},
		})
		objects, _ := filepath.Glob(filepath.Join(bucket, "*", "*", "*", "*", "*.segment"))
		if len(objects) != 2 {
			t.Fatalf("the bucket has the objects %q, want two", objects)
		}
		content, err := os.ReadFile(objects[0])
		if err == nil {
			err = os.WriteFile(objects[0], bytes.Replace(content, []byte("first"), []byte("frost"), 1), 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic restore orders --as copy", Code: 1, Want: filepath.Base(objects[0])},
			{Args: "backup status", Want: "leaves out the offsets below 1"},
			{Args: "topic delete copy --purge"},
		})
		packs, _ := filepath.Glob(filepath.Join(bucket, "*", "packs")) // they have the record too
		for _, name := range append(packs, objects[0]) {
			if err := os.RemoveAll(name); err != nil {
				t.Fatal(err)
			}
		}
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic restore orders", Want: "1 offsets are not restored"},
			{Args: "consume orders --from start -n 1", Want: "=second\n"},
		})
	})
}

// The keys of a cluster that has lost its bucket to another one would change nothing.
func TestBackupOfReplacedCluster(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		bucket := t.TempDir()
		_, old := harness.StartWithBucket(t, bucket, "--data", t.TempDir())
		harness.RunSteps(t, old, []harness.Step{{Args: "topic create orders -p 1"}, {Args: "backup on"}})
		time.Sleep(10 * time.Second)
		_, addr := harness.StartWithBucket(t, bucket, "--data", t.TempDir())
		harness.RunSteps(t, addr, []harness.Step{{Args: "restore --take-over"}})
		time.Sleep(3 * time.Minute)
		harness.RunSteps(t, old, []harness.Step{
			{Args: "backup off", Code: 1, Want: "nothing is changed"},
			{Args: "backup on", Code: 1, Want: "nothing is changed"},
		})
	})
}
