package cli

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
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
			startNode(t, "--data", t.TempDir(), "--kafka", fmt.Sprint("127.0.0.1:", 9100+id),
				"--set", fmt.Sprint("node.id=", id), "--set", "cluster.voters=1@127.0.0.1:7101,2@127.0.0.1:7102,3@127.0.0.1:7103",
				"--set", "bucket=file://"+mount(id), "--set", "backup.enable=true")
		}
		awaitOutput(t, "cluster status --check -b 127.0.0.1:9101", "")
		runSteps(t, "127.0.0.1:9101", []step{{args: "topic create orders -p 3"}})
		awaitOutput(t, "backup status --check -b 127.0.0.1:9101", "protected")
		if err := os.Remove(filepath.Join(mounts, "3")); err != nil {
			t.Fatal(err)
		}
		runSteps(t, "127.0.0.1:9101", []step{{stdin: "a\n", args: "produce orders -p 0"},
			{stdin: "b\n", args: "produce orders -p 1"}, {stdin: "c\n", args: "produce orders -p 2"}})
		time.Sleep(30 * time.Second)
		for _, addr := range []string{"127.0.0.1:9101", "127.0.0.1:9103"} {
			runSteps(t, addr, []step{
				{args: "backup status --check", code: 1, want: "not protected: orders"},
				{args: "backup status", want: filepath.Join(mounts, "3")},
				{args: "cluster status --check", code: 1, want: "broker 3 cannot use its bucket"},
			})
		}
		mount(3)
		awaitOutput(t, "backup status --check -b 127.0.0.1:9101", "protected")
	})
}

func TestUndoCommands(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		_, addr := startWithBucket(t, t.TempDir())
		runSteps(t, addr, []step{
			{args: "topic create orders -p 1"},
			{args: "topic restore orders --as other", code: 1, want: "`chronik backup on` sets it"},
			{args: "backup on", want: "can be restored for a day"},
			{stdin: "first\nsecond\n", args: "produce orders"},
			{args: "consume orders --group readers --from start -n 1", want: "=first\n"},
			{args: "topic restore orders", code: 1, want: "choose another name with --as"},
			{args: "topic delete orders", want: "'chronik topic restore orders' undoes that"},
			{args: "backup status", want: "can be restored until"},
			{stdin: "cluster: {config: {backup.keep.ms: 1000}}", args: "apply -", code: 1, want: "erases deleted topics"},
			{stdin: "cluster: {config: {backup.enable: false}}", args: "apply -", code: 1, want: "deletes the backups"},
			{args: "topic restore orders --dry-run", want: "would restore orders (deleted "},
			{args: "topic restore orders --at soon", code: 2, want: "--at soon"},
			{args: "topic describe orders", code: 1},
			{args: "topic restore orders", want: "with the offsets of 1 group\nPARTITION  START  END\n0          0      2\n"},
			{args: "consume orders --group readers -n 1", want: "=second\n"},
			{args: "topic restore orders --at 2h --as early", code: 1, want: "check the time"},
			{args: "topic delete orders --purge", code: 1, want: "purge each by its ID"},
			{args: "topic create scratch"},
			{args: "topic delete scratch --purge", want: "=deleted scratch for good\n"},
			{args: "topic restore scratch", code: 1, want: "no topic scratch exists or is kept"},
		})
	})
}

// A restore that meets a damaged object names it, and the steps that it advises work.
func TestUndoDamaged(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		bucket := t.TempDir()
		_, addr := startWithBucket(t, bucket)
		runSteps(t, addr, []step{
			{args: "backup on"},
			{args: "topic create orders -p 1"},
			{stdin: "first\n", args: "produce orders"},
			{args: "tier flush orders"},
			{stdin: "second\n", args: "produce orders"},
			{args: "topic delete orders"},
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
		runSteps(t, addr, []step{
			{args: "topic restore orders --as copy", code: 1, want: filepath.Base(objects[0])},
			{args: "backup status", want: "leaves out the offsets below 1"},
			{args: "topic delete copy --purge"},
		})
		if err := os.Remove(objects[0]); err != nil {
			t.Fatal(err)
		}
		runSteps(t, addr, []step{
			{args: "topic restore orders", want: "1 offsets are not restored"},
			{args: "consume orders --from start -n 1", want: "=second\n"},
		})
	})
}

// The keys of a cluster that has lost its bucket to another one would change nothing.
func TestBackupOfReplacedCluster(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		bucket := t.TempDir()
		_, old := startWithBucket(t, bucket, "--data", t.TempDir())
		runSteps(t, old, []step{{args: "topic create orders -p 1"}, {args: "backup on"}})
		time.Sleep(10 * time.Second)
		_, addr := startWithBucket(t, bucket, "--data", t.TempDir())
		runSteps(t, addr, []step{{args: "restore"}})
		time.Sleep(3 * time.Minute)
		runSteps(t, old, []step{
			{args: "backup off", code: 1, want: "nothing is changed"},
			{args: "backup on", code: 1, want: "nothing is changed"},
		})
	})
}
