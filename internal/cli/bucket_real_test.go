//go:build integration

package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"chronik/internal/testing/testkit"
)

// TestBucketCommands searches a topic, loses its cluster, and searches it again in a restored one,
// which has the records only in the bucket.
func TestBucketCommands(t *testing.T) {
	const first, second, last = `{"customer":42,"error":"timeout"}`, `{"customer":7,"error":"timeout"}`, `{"customer":42}`
	bucket := t.TempDir()
	lost, addr, _ := startServing(t, "--data", t.TempDir(), "--set", "bucket=file://"+bucket, "--set", "backup.interval.ms=1000")
	runSteps(t, addr, []step{
		{args: "topic create orders -p 1 -c remote.storage.enable=true -c chronik.search=true -c chronik.table=iceberg -c chronik.table.interval.ms=1000"},
		{stdin: "4711|" + first + "\n4712|" + second + "\n", args: "produce orders -K |"},
		{args: "tier flush orders"},
		{stdin: "4711|" + last + "\n", args: "produce orders -K |"},
		{args: "topic describe orders", want: "0          0 to 2 "},
		{args: "topic describe orders", want: "87 B: the active segment is not closed yet"},
		{args: "search orders customer:42 --since 2h --format value", want: "=" + last + "\n" + first + "\n"},
		{args: "search orders timeout --until 2h", want: "="},
		{args: "trace key=4711 --format value", want: "=" + first + "\n" + last + "\n"},
	})
	awaitOutput(t, "table list", "orders  3 ")
	runSteps(t, addr, []step{{args: "table describe orders", want: "\ncustomer "}, {args: "topic alter orders -c chronik.table=none"}})
	written := time.Now()
	for _, kind := range []string{"backups", "nodes/*"} { // two later ones: the first may have been prepared before
		seen := map[string]bool{}
		testkit.Eventually(t, "new "+kind, func() bool {
			runSteps(t, addr, []step{{args: fmt.Sprint("topic alter orders -c segment.ms=", time.Now().Unix())}})
			names, _ := filepath.Glob(bucket + "/*/" + kind + "/[0-9]*")
			for _, name := range names {
				if info, err := os.Stat(name); err == nil && info.ModTime().After(written) {
					seen[name] = true
				}
			}
			return len(seen) >= 2
		})
	}
	lost.signalUntilEnd(t, syscall.SIGKILL)

	_, addr, _ = startServing(t, "--data", t.TempDir(), "--set", "bucket=file://"+bucket)
	runSteps(t, addr, []step{
		{args: "restore s3://other", code: 1, want: "start them with --set bucket=s3://other"},
		{args: "restore file://" + bucket + " --dry-run", want: "1 topic with 2 records"},
		{args: "restore file://" + bucket, want: "orders  0          1        2 to 2 "},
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
	awaitOutput(t, "search orders timeout", "not searched: orders/0, offsets 0 to 1")
	runSteps(t, addr, []step{{args: "search orders timeout", code: 1, want: "not everything could be searched"}})
	move(away, segments[0])
	awaitOutput(t, "search orders timeout --format value", second+"\n"+first+"\n")
}
