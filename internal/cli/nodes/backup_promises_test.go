package nodes

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/cli/exit"
	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
	"chronik/internal/testing/txntest"
)

// However a backup is turned on, it keeps deletions for a day, unless a value is stated.
func TestBackupHasUndo(t *testing.T) {
	const day, none = "can be restored for a day", "there is no undo"
	on := harness.Step{Args: "backup on"}
	set := harness.Step{Args: "cluster config --config backup.enable=true"}
	file := "cluster: {config: {backup.enable: true}}"
	for name, row := range map[string]struct {
		settings, want string
		steps          []harness.Step
	}{
		"in the file":          {"backup.enable=true", day, nil},
		"in the file, with 0":  {"backup.enable=true backup.keep.ms=0", none, nil},
		"in the file, with 2d": {"backup.enable=true backup.keep.ms=2d", "for 2 days", nil},
		"by a client":          {"", day, []harness.Step{set}},
		"by a client, with 0":  {"backup.keep.ms=0", none, []harness.Step{set}},
		"by command, with 0":   {"backup.keep.ms=0", none, []harness.Step{on}},
		"by apply": {"", day, []harness.Step{
			{Stdin: file, Args: "apply -"}, {Stdin: file, Args: "apply - --prune --dry-run"},
		}},
		"an existing one": {"", none, []harness.Step{
			on, {Args: "cluster config --delete-config backup.keep.ms --yes"}, set, {Stdin: file, Args: "apply -"},
		}},
	} {
		t.Run(name, func(t *testing.T) {
			clitest.Bubble(t, func(t testing.TB) {
				var args []string
				for setting := range strings.FieldsSeq(row.settings) {
					args = append(args, "--set", setting)
				}
				_, addr := harness.StartWithBucket(t, t.TempDir(), args...)
				harness.RunSteps(t, addr, row.steps)
				time.Sleep(2 * time.Minute)
				harness.RunSteps(t, addr, []harness.Step{
					{Args: "backup status", Want: "backup is on"}, {Args: "backup status", Want: row.want},
				})
			})
		})
	}
}

// filesWith returns the files below dir with one text in their path, and another in their content.
func filesWith(t testing.TB, dir, inPath, inContent string) (files []string) {
	err := filepath.WalkDir(dir, func(path string, e os.DirEntry, err error) error {
		if err != nil || e.IsDir() || !strings.Contains(path, inPath) {
			return err
		}
		content, err := os.ReadFile(path)
		if bytes.Contains(content, []byte(inContent)) {
			files = append(files, path)
		}
		return err
	})
	if err != nil || files == nil {
		t.Fatalf("no file %s with %q: %v", inPath, inContent, err)
	}
	return files
}

func TestRestoreExitsWithItsLoss(t *testing.T) {
	for name, row := range map[string]struct {
		flush   bool
		lose    map[string]string // parts of paths, and of contents
		records string
	}{
		"nothing":       {records: "with 3 records"},
		"a pack":        {lose: map[string]string{"/packs/": "<second>"}, records: "with 2 records"},
		"the last pack": {lose: map[string]string{"/packs/": "<third>"}, records: "with 2 records"},
		"all packs":     {lose: map[string]string{"/packs/": ""}, records: "with 0 records"},
		"all objects":   {flush: true, lose: map[string]string{"/packs/": "", ".segment": ""}, records: "with 0 records"},
	} {
		t.Run(name, func(t *testing.T) {
			clitest.Bubble(t, func(t testing.TB) {
				bucket, left := t.TempDir(), t.TempDir()
				node, addr := harness.StartWithBucket(t, bucket)
				harness.RunSteps(t, addr, []harness.Step{{Args: "backup on"}, {Args: "topic create orders -p 1"}})
				for _, value := range []string{"<first>", "<second>", "<third>"} {
					harness.RunSteps(t, addr, []harness.Step{{Stdin: value, Args: "produce orders"}})
					time.Sleep(70 * time.Second)
				}
				if row.flush {
					harness.RunSteps(t, addr, []harness.Step{{Args: "tier flush orders"}})
				}
				if err := os.CopyFS(left, os.DirFS(bucket)); err != nil { // a clean stop would upload more
					t.Fatal(err)
				}
				node.Stop(t)
				code := exit.OK
				for inPath, inContent := range row.lose {
					code = exit.Missing
					for _, file := range filesWith(t, left, inPath, inContent) {
						if err := os.Remove(file); err != nil {
							t.Fatal(err)
						}
					}
				}
				_, addr = harness.StartWithBucket(t, left)
				harness.RunSteps(t, addr, []harness.Step{
					{Args: "restore --dry-run", Code: code, Want: row.records},
					{Args: "restore --dry-run --accept-loss other", Code: code},
					{Args: "restore --dry-run --accept-loss orders"},
					{Args: "restore", Code: code, Want: row.records},
					{Stdin: "new", Args: "produce orders"},
					{Args: "restore --accept-loss orders"},
				})
			})
		})
	}
}

// Records that were never uploaded are reported as lost, but no object is missing.
func TestLastSecondsAreNoMissingObject(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		bucket := t.TempDir()
		_, addr := harness.StartWithBucket(t, bucket, "--set", "region.publish.interval.ms=10m")
		harness.RunSteps(t, addr, []harness.Step{{Args: "backup on"}, {Args: "topic create orders -p 1"}})
		time.Sleep(time.Minute)
		harness.RunSteps(t, addr, []harness.Step{{Stdin: "a", Args: "produce orders"}})
		time.Sleep(2 * time.Minute)
		_, next := harness.StartWithBucket(t, bucket)
		harness.RunSteps(t, next, []harness.Step{{Args: "restore --dry-run", Want: "lost with the original cluster:"}})
	})
}

// The marker that aborts an open transaction takes the offset of a record that was never uploaded.
func TestAbortMarkerIsNoMissingObject(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		bucket, left := t.TempDir(), t.TempDir()
		node, addr := harness.StartWithBucket(t, bucket, "--set", "region.publish.interval.ms=5m")
		harness.RunSteps(t, addr, []harness.Step{{Args: "backup on"}, {Args: "topic create orders -p 1"}})
		client := harness.Connect(t, addr, txntest.OneEpoch.Producer("t", kgo.TransactionTimeout(15*time.Minute))...)
		err := client.BeginTransaction()
		if err == nil {
			err = client.ProduceSync(t.Context(), &kgo.Record{Topic: "orders"}).FirstErr()
		}
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(6 * time.Minute)
		harness.RunSteps(t, addr, []harness.Step{{Stdin: "late", Args: "produce orders"}})
		time.Sleep(2 * time.Minute)
		if err := os.CopyFS(left, os.DirFS(bucket)); err != nil {
			t.Fatal(err)
		}
		client.Close()
		node.Stop(t)
		_, addr = harness.StartWithBucket(t, left)
		harness.RunSteps(t, addr, []harness.Step{{Args: "restore --take-over", Want: "1 to 1"}})
	})
}

// Waiting cannot upload the damaged records of an only replica.
func TestRestoreAsNamesDamage(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		bucket, data := t.TempDir(), t.TempDir()
		_, addr := harness.StartWithBucket(t, bucket, "--data", data)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "backup on"}, {Args: "topic create orders -p 1"}, {Stdin: "<first>", Args: "produce orders"},
		})
		time.Sleep(2 * time.Minute)
		file := filesWith(t, data, "/partitions/", "<first>")[0]
		content, err := os.ReadFile(file)
		if err == nil {
			err = os.WriteFile(file, bytes.Replace(content, []byte("<first>"), []byte("?first>"), 1), 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic restore orders --as saved", Code: 1, Want: `see "Save records from the backup"`},
		})
	})
}
