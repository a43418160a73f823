package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"chronik/internal/testing/clitest"
)

// A copy of a single node deletes nothing of the original, says why, and can continue with a copy
// of the bucket.
func TestCopyOfANode(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		bucket, data, copied, second := t.TempDir(), t.TempDir(), t.TempDir(), t.TempDir()
		quick := []string{"--set", "backup.interval.ms=1000", "--set", "remote.log.manager.task.interval.ms=100"}
		start := func(bucket, data string) (*running, string) {
			return startWithBucket(t, bucket, append([]string{"--data", data}, quick...)...)
		}
		copyDir := func(to, from string) {
			if err := os.CopyFS(to, os.DirFS(from)); err != nil {
				t.Fatal(err)
			}
		}
		original, addr := start(bucket, data)
		runSteps(t, addr, []step{
			{args: "topic create orders -p 1 -c remote.storage.enable=true"},
			{stdin: "first\n", args: "produce orders"},
			{args: "tier flush orders"},
		})
		original.stop(t)
		copyDir(copied, data)
		original, addr = start(bucket, data)
		runSteps(t, addr, []step{
			{stdin: "second\n", args: "produce orders"},
			{args: "tier flush orders"},
			{args: "cluster status --check"},
			{args: "tier claim --dry-run", want: "there is nothing to claim"},
		})

		older, other := start(bucket, copied)
		runSteps(t, other, []step{
			{args: "cluster status --check", code: 1, want: "the bucket has a newer history"},
			{args: "tier claim --dry-run", want: "run `chronik tier claim`"},
			{args: "tier verify", want: "delete no objects by hand"},
			{stdin: "other\n", args: "produce orders", code: 1},
		})
		older.stop(t)
		runSteps(t, addr, []step{{args: "tier verify", want: "2 objects"}, {args: "cluster status --check"}})
		original.stop(t)

		copyDir(second, bucket)
		_, other = start(second, copied)
		runSteps(t, other, []step{
			{args: "tier claim", want: "this cluster owns its directory"},
			{args: "cluster status --check"},
			{stdin: "other\n", args: "produce orders"},
			{args: "tier flush orders"},
			{args: "consume orders --from start -n 2", want: "=first\nother\n"},
		})
	})
}

func TestNodeWithoutItsBucket(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		bucket, data := t.TempDir(), t.TempDir()
		p, addr := startWithBucket(t, bucket, "--data", data)
		runSteps(t, addr, []step{
			{args: "topic create orders -p 1 -c remote.storage.enable=true"},
			{stdin: "first\n", args: "produce orders"},
			{args: "tier flush orders"},
		})
		p.stop(t)

		p = startNode(t, "--data", data)
		if code := p.wait(); code == 0 || !strings.Contains(p.stderr.String(), `has no bucket, but topic "orders" uses one`) {
			t.Errorf("without a bucket: exit code %d\n%s", code, &p.stderr)
		}

		typo := t.TempDir()
		p, addr = startWithBucket(t, typo, "--data", data)
		runSteps(t, addr, []step{{args: "cluster status --check", code: 1, want: typo + " has no backup of cluster"}})
		p.stop(t)
		if written, _ := filepath.Glob(typo + "/*/backups/*"); len(written) > 0 {
			t.Errorf("the wrong bucket has %v", written)
		}

		_, addr = startWithBucket(t, bucket, "--data", data)
		runSteps(t, addr, []step{{args: "cluster status --check"}, {args: "tier flush orders"}})
	})
}
