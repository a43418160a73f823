//go:build integration

package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"chronik/internal/testing/clitest/harness"
	"chronik/internal/testing/testkit"
)

// TestBucketCommands searches a topic, loses its cluster, and searches it again in a restored one,
// which has the records only in the bucket.
func TestBucketCommands(t *testing.T) {
	const first, second, last = `{"customer":42,"error":"timeout"}`, `{"customer":7,"error":"timeout"}`, `{"customer":42}`
	bucket := t.TempDir()
	lost, addr, _ := harness.StartServing(t, "--data", t.TempDir(), "--set", "bucket=file://"+bucket, "--set", "backup.interval.ms=1000")
	harness.RunSteps(t, addr, []harness.Step{
		{Args: "topic create orders -p 1 -c remote.storage.enable=true -c chronik.search=true -c chronik.table=iceberg -c chronik.table.interval.ms=1000"},
		{Stdin: "4711|" + first + "\n4712|" + second + "\n", Args: "produce orders -K |"},
		{Args: "tier flush orders"},
		{Stdin: "4711|" + last + "\n", Args: "produce orders -K |"},
		{Args: "topic describe orders", Want: "0          0 to 2 "},
		{Args: "topic describe orders", Want: "87 B: the active segment is not closed yet"},
		{Args: "search orders customer:42 --since 2h --format value", Want: "=" + last + "\n" + first + "\n"},
		{Args: "search orders timeout --until 2h", Want: "="},
		{Args: "trace key=4711 --format value", Want: "=" + first + "\n" + last + "\n"},
	})
	harness.AwaitOutput(t, "table list", "orders  3 ")
	harness.RunSteps(t, addr, []harness.Step{{Args: "table describe orders", Want: "\ncustomer "}, {Args: "topic alter orders -c chronik.table=none"}})
	written := time.Now()
	for _, kind := range []string{"backups", "nodes/*"} { // two later ones: the first may have been prepared before
		seen := map[string]bool{}
		testkit.Eventually(t, "new "+kind, func() bool {
			harness.RunSteps(t, addr, []harness.Step{{Args: fmt.Sprint("topic alter orders -c segment.ms=", time.Now().Unix())}})
			names, _ := filepath.Glob(bucket + "/*/" + kind + "/[0-9]*")
			for _, name := range names {
				if info, err := os.Stat(name); err == nil && info.ModTime().After(written) {
					seen[name] = true
				}
			}
			return len(seen) >= 2
		})
	}
	lost.SignalUntilEnd(t, syscall.SIGKILL)

	_, addr, _ = harness.StartServing(t, "--data", t.TempDir(), "--set", "bucket=file://"+bucket)
	harness.RunSteps(t, addr, []harness.Step{
		{Args: "restore s3://other", Code: 1, Want: "start them with --set bucket=s3://other"},
		{Args: "restore file://" + bucket + " --dry-run", Want: "1 topic with 2 records"},
		{Args: "restore file://" + bucket, Want: "orders  0          1        2 to 2 "},
	})
	segments, _ := filepath.Glob(bucket + "/*/topics/*/0/*.segment")
	if len(segments) != 1 {
		t.Fatalf("objects %v", segments)
	}
	move := func(from, to string) {
		if err := os.Rename(from, to); err != nil {
			t.Fatal(err)
		}
	}
	away := filepath.Join(t.TempDir(), "away")
	move(segments[0], away)
	harness.AwaitOutput(t, "search orders timeout", "not searched: orders/0, offsets 0 to 1")
	harness.RunSteps(t, addr, []harness.Step{{Args: "search orders timeout", Code: 1, Want: "not everything could be searched"}})
	move(away, segments[0])
	harness.AwaitOutput(t, "search orders timeout --format value", second+"\n"+first+"\n")
}
