package nodes

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
	"chronik/internal/testing/txntest"
)

// A restore names the topics and groups that it cannot restore, and returns once the new cluster
// has saved what was published. So does a promotion.
func TestRestoreReport(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		bucket := t.TempDir()
		node, addr := harness.StartWithBucket(t, bucket)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "region publish 10ms", Code: 2, Want: "at least a second"},
			{Args: "region publish 1s", Want: "every 1s"},
			{Args: "topic create orders -p 1 -c remote.storage.enable=true"},
			{Args: "topic create local -p 1"},
			{Stdin: "a\nb\nc\n", Args: "produce orders"},
			{Stdin: "a\n", Args: "produce local"},
			{Args: "group reset-offsets readers --topic local --to start"},
		})
		_, next := harness.StartWithBucket(t, bucket)
		harness.AwaitOutput(t, "restore --dry-run -b "+next, "with 3 records")
		node.Stop(t)
		harness.RunSteps(t, next, []harness.Step{
			{Args: "restore --dry-run --json", Want: `"empty_topics": [` + "\n    \"local\""},
			{Args: "restore", Want: `group "readers" loses its offsets in topics whose records are lost: local`},
			{Args: "restore --json", Want: `"saving": false`},
		})

		_, back := harness.StartWithBucket(t, bucket)
		harness.RunSteps(t, back, []harness.Step{{Args: "region follow", Want: "with 3 records"}})
		harness.AwaitOutput(t, "region status", "0 records of 2 partitions")
		harness.RunSteps(t, back, []harness.Step{
			{Args: "region promote --dry-run", Want: "2 topics with 3 records and the offsets of 0 groups can be taken over"},
			{Args: "region promote", Want: "all their records are lost: local\nno record of the other topics is known to be lost"},
			{Args: "region promote --json", Want: `"saving": false`},
		})
	})
}

// A restore beside the running cluster is refused, and the rehearsal that it suggests leaves that
// cluster alone.
func TestRehearsal(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		bucket := t.TempDir()
		_, production := harness.StartWithBucket(t, bucket)
		harness.RunSteps(t, production, []harness.Step{
			{Args: "backup on"}, {Args: "topic create orders -p 1"}, {Stdin: "a\n", Args: "produce orders"},
		})
		time.Sleep(10 * time.Second)
		_, rehearsal := harness.StartWithBucket(t, bucket, "--set", "restore.await=true")
		harness.RunSteps(t, rehearsal, []harness.Step{
			{Args: "restore --dry-run", Want: "a real restore needs the original cluster stopped"},
			{Args: "restore --dry-run --json", Want: "a real restore needs the original cluster stopped"},
			{Args: "restore --dry-run --take-over", Want: "with 1 record"},
			{Args: "restore", Code: 1, Want: "'chronik region follow'"},
			{Args: "region follow"},
		})
		time.Sleep(2 * time.Minute)
		harness.RunSteps(t, rehearsal, []harness.Step{{Args: "consume orders --from start -n 1", Want: "=a\n"}})
		harness.RunSteps(t, production, []harness.Step{{Stdin: "b\n", Args: "produce orders"}})
		time.Sleep(10 * time.Second)
		_, next := harness.StartWithBucket(t, bucket)
		harness.RunSteps(t, next, []harness.Step{{Args: "restore --take-over", Want: "with 2 records"}})
	})
}

// A standby needs the primary's settings, also those that the primary gets later.
func TestStandbyNeedsTheSettings(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		const setting = "delete.topic.enable=false"
		bucket := t.TempDir()
		first, addr := harness.StartWithBucket(t, bucket)
		harness.RunSteps(t, addr, []harness.Step{{Args: "backup on"}, {Args: "topic create orders -p 1"}})
		_, standby := harness.StartWithBucket(t, bucket)
		harness.RunSteps(t, standby, []harness.Step{{Args: "region follow --wait"}})
		first.Stop(t)
		_, primary := harness.StartWithBucket(t, bucket, "--set", setting)
		harness.RunSteps(t, primary, []harness.Step{{Args: "restore"}})

		harness.AwaitOutput(t, "region status -b "+standby, setting)
		harness.RunSteps(t, standby, []harness.Step{
			{Args: "region promote --dry-run", Code: 1, Want: setting},
			{Args: "region promote --accept-loss orders", Code: 1, Want: setting},
		})
		if code, out, _ := harness.Run(t, "cluster", "config", "-b", standby); code != 0 || strings.Contains(out, "orders") {
			t.Errorf("a refused promotion has left its consent: exit code %d\n%s", code, out)
		}
		_, lacking := harness.StartWithBucket(t, bucket)
		harness.RunSteps(t, lacking, []harness.Step{
			{Args: "region follow --dry-run", Code: 1, Want: setting},
			{Args: "region follow", Code: 1, Want: setting},
		})
		_, explicit := harness.StartWithBucket(t, bucket, "--set", "delete.topic.enable=true")
		harness.RunSteps(t, explicit, []harness.Step{{Args: "region follow", Want: setting}, {Args: "region status --wait"}, {Args: "region promote --dry-run"}})
		harness.RunSteps(t, standby, []harness.Step{
			{Args: "region promote --dry-run --accept-missing-settings", Want: setting},
			{Args: "region promote --accept-missing-settings", Want: "this cluster accepts writes"},
		})
	})
}

// A restore refuses to begin with a gap in a compacted topic, and a promotion stops before it.
func TestAcceptLoss(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		bucket := t.TempDir()
		node, addr := harness.StartWithBucket(t, bucket)
		harness.RunSteps(t, addr, []harness.Step{{Args: "backup on"}, {Args: "topic create users -p 1 -c cleanup.policy=compact"}})
		_, current := harness.StartWithBucket(t, bucket)
		harness.RunSteps(t, current, []harness.Step{{Args: "region follow --wait"}})
		for _, value := range []string{"a", "<lost>", "c"} {
			harness.RunSteps(t, addr, []harness.Step{{Stdin: value + "\n", Args: "produce users --key k"}})
			time.Sleep(10 * time.Second)
		}
		node.Stop(t)
		harmPacks(t, bucket, os.Remove)
		harness.RunSteps(t, current, []harness.Step{{Args: "region promote --dry-run"}}) // it has the record
		second := t.TempDir()
		if err := os.CopyFS(second, os.DirFS(bucket)); err != nil {
			t.Fatal(err)
		}
		_, next := harness.StartWithBucket(t, bucket)
		harness.RunSteps(t, next, []harness.Step{
			{Args: "restore --dry-run", Code: 1, Want: "users/0: the offsets 1 to 1 are lost"},
			{Args: "restore --accept-loss other", Code: 1, Want: "--accept-loss other,users"},
			{Args: "restore --accept-loss users", Want: "with up to 2 records"},
		})
		_, standby := harness.StartWithBucket(t, second)
		harness.RunSteps(t, standby, []harness.Step{{Args: "region follow"}})
		time.Sleep(10 * time.Second)
		harness.RunSteps(t, standby, []harness.Step{
			{Args: "region promote --dry-run", Code: 1, Want: "again with --accept-loss users"},
			{Args: "region promote --dry-run --accept-loss users"},
			{Args: "region promote", Code: 1, Want: "again with --accept-loss users"},
			{Args: "region promote --accept-loss users", Want: "with up to 2 records"},
		})
	})
}

// With a damaged pack, a restore has the exit code of its dry run.
func TestDamagedPack(t *testing.T) {
	for policy, code := range map[string]int{"delete": 6, "compact": 1} {
		t.Run(policy, func(t *testing.T) {
			clitest.Bubble(t, func(t testing.TB) {
				bucket := t.TempDir()
				node, addr := harness.StartWithBucket(t, bucket)
				harness.RunSteps(t, addr, []harness.Step{{Args: "backup on"}, {Args: "topic create users -p 1 -c cleanup.policy=" + policy}})
				for _, value := range []string{"a", "<lost>", "c"} {
					harness.RunSteps(t, addr, []harness.Step{{Stdin: value, Args: "produce users --key k"}})
					time.Sleep(10 * time.Second)
				}
				node.Stop(t)
				harmPacks(t, bucket, func(path string) error { return os.Truncate(path, 40) })
				_, next := harness.StartWithBucket(t, bucket)
				harness.RunSteps(t, next, []harness.Step{
					{Args: "restore --dry-run", Code: code},
					{Args: "restore --dry-run --accept-loss users", Want: "is damaged: more records may be lost"},
					{Args: "restore", Code: code},
					{Args: "restore --accept-loss users", Want: "is damaged: more records may be lost"},
				})
			})
		})
	}
}

// harmPacks calls harm for the packs with the value "<lost>".
func harmPacks(t testing.TB, bucket string, harm func(path string) error) {
	packs, _ := filepath.Glob(filepath.Join(bucket, "*", "packs", "*", "*", "*"))
	for _, path := range packs {
		if content, _ := os.ReadFile(path); bytes.Contains(content, []byte("<lost>")) {
			if err := harm(path); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// The check passes, because scripts wait for it before they run the restore.
func TestStatusWhileClientsWait(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		const note = "Node 1 keeps Kafka clients waiting"
		bucket := t.TempDir()
		node, addr := harness.StartWithBucket(t, bucket)
		harness.RunSteps(t, addr, []harness.Step{{Args: "backup on"}, {Args: "topic create orders -p 1"}, {Args: "backup status --wait"}})
		node.Stop(t)
		_, next := harness.StartWithBucket(t, bucket, "--set", "restore.await=true")
		harness.RunSteps(t, next, []harness.Step{
			{Args: "cluster status --wait", Want: note},
			{Args: "cluster status --check", Want: note},
			{Args: "cluster status --json", Want: `"awaits_restore": true`},
			{Args: "restore"},
		})
		if code, out, errs := harness.Run(t, "cluster", "status"); code != 0 || strings.Contains(out+errs, note) {
			t.Errorf("after the restore: exit code %d\n%s%s", code, out, errs)
		}
	})
}

// Lost cuts or packs stop a promotion before it begins, so that they can still be put back.
func TestPromotionWithoutCutsOrPacks(t *testing.T) {
	for name, pattern := range map[string]string{"cuts": "*/packs/*/cuts", "packs": "*/packs/*/0*"} {
		t.Run(name, func(t *testing.T) {
			clitest.Bubble(t, func(t testing.TB) {
				bucket := t.TempDir()
				node, addr := harness.StartWithBucket(t, bucket)
				harness.RunSteps(t, addr, []harness.Step{{Args: "backup on"}, {Args: "topic create orders -p 1"}, {Args: "backup status --wait"}})
				commitOrder(t, addr)
				time.Sleep(20 * time.Second)
				node.Stop(t)
				lost, _ := filepath.Glob(filepath.Join(bucket, pattern))
				if len(lost) != 1 {
					t.Fatalf("%s matches %q", pattern, lost)
				}
				aside := filepath.Join(t.TempDir(), name)
				if err := os.Rename(lost[0], aside); err != nil {
					t.Fatal(err)
				}
				_, standby := harness.StartWithBucket(t, bucket)
				harness.RunSteps(t, standby, []harness.Step{{Args: "region follow"}})
				time.Sleep(20 * time.Second)
				harness.RunSteps(t, standby, []harness.Step{
					{Args: "region promote --dry-run", Code: 1, Want: "again with --accept-loss orders"},
					{Args: "region promote", Code: 1, Want: "was not promoted, because the backup is incomplete"},
				})
				if err := os.Rename(aside, lost[0]); err != nil {
					t.Fatal(err)
				}
				time.Sleep(20 * time.Second)
				if _, out, _ := harness.Run(t, "region", "status", "--json", "-b", standby); strings.Contains(out, "stalled") {
					t.Errorf("the standby has not recovered: %s", out)
				}
				harness.RunSteps(t, standby, []harness.Step{{Args: "region promote"}, {Args: "consume orders --from start", Want: "=paid\n"}})
			})
		})
	}
}

func commitOrder(t testing.TB, addr string) {
	client, err := harness.NewClient(t, txntest.OneEpoch.Producer("shop", kgo.SeedBrokers(addr))...)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	txntest.OneEpoch.Alternate(t, client, "orders", "paid")
}
