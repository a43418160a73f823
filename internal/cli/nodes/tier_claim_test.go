package nodes

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

// A copy of a single node deletes nothing of the original, says why, and can continue with a copy
// of the bucket.
func TestCopyOfANode(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		bucket, data, copied, second := t.TempDir(), t.TempDir(), t.TempDir(), t.TempDir()
		quick := []string{"--set", "backup.interval.ms=1000", "--set", "remote.log.manager.task.interval.ms=100"}
		start := func(bucket, data string) (*harness.Node, string) {
			return harness.StartWithBucket(t, bucket, append([]string{"--data", data}, quick...)...)
		}
		copyDir := func(to, from string) {
			if err := os.CopyFS(to, os.DirFS(from)); err != nil {
				t.Fatal(err)
			}
		}
		original, addr := start(bucket, data)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic create orders -p 1 -c remote.storage.enable=true"},
			{Stdin: "first\n", Args: "produce orders"},
			{Args: "tier flush orders"},
		})
		original.Stop(t)
		copyDir(copied, data)
		original, addr = start(bucket, data)
		harness.RunSteps(t, addr, []harness.Step{
			{Stdin: "second\n", Args: "produce orders"},
			{Args: "tier flush orders"},
			{Args: "cluster status --check"},
			{Args: "tier claim --dry-run", Want: "there is nothing to claim"},
		})

		older, other := start(bucket, copied)
		harness.RunSteps(t, other, []harness.Step{
			{Args: "cluster status --check", Code: 1, Want: "the bucket has a newer history"},
			{Args: "tier claim --dry-run", Want: "run `chronik tier claim`"},
			{Args: "tier verify", Want: "delete no objects by hand"},
			{Stdin: "other\n", Args: "produce orders", Code: 1},
		})
		older.Stop(t)
		harness.RunSteps(t, addr, []harness.Step{{Args: "tier verify", Want: "2 objects"}, {Args: "cluster status --check"}})
		original.Stop(t)

		copyDir(second, bucket)
		_, other = start(second, copied)
		harness.RunSteps(t, other, []harness.Step{
			{Args: "topic create clicks -p 1 -c chronik.table=iceberg"},
			{Args: "tier claim --dry-run", Want: "the rows that it has added to Iceberg tables"},
			{Args: "tier claim", Want: "this cluster owns its directory"},
			{Args: "cluster status --check"},
			{Stdin: "other\n", Args: "produce orders"},
			{Args: "tier flush orders"},
			{Args: "consume orders --from start -n 2", Want: "=first\nother\n"},
		})
	})
}

func TestNodeWithoutItsBucket(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		bucket, data := t.TempDir(), t.TempDir()
		p, addr := harness.StartWithBucket(t, bucket, "--data", data)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic create orders -p 1 -c remote.storage.enable=true"},
			{Stdin: "first\n", Args: "produce orders"},
			{Args: "tier flush orders"},
		})
		p.Stop(t)

		p = harness.StartNode(t, "--data", data)
		if code := p.Wait(); code == 0 || !strings.Contains(p.Stderr.String(), `has no bucket, but topic "orders" uses one`) {
			t.Errorf("without a bucket: exit code %d\n%s", code, &p.Stderr)
		}

		typo := t.TempDir()
		p, addr = harness.StartWithBucket(t, typo, "--data", data)
		harness.RunSteps(t, addr, []harness.Step{{Args: "cluster status --check", Code: 1, Want: typo + " has no backup of cluster"}})
		p.Stop(t)
		if written, _ := filepath.Glob(typo + "/*/backups/*"); len(written) > 0 {
			t.Errorf("the wrong bucket has %v", written)
		}

		_, addr = harness.StartWithBucket(t, bucket, "--data", data)
		harness.RunSteps(t, addr, []harness.Step{{Args: "cluster status --check"}, {Args: "tier flush orders"}})
	})
}
