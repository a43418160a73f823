//go:build integration

package cli

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/remote/format"
	"chronik/internal/testing/clitest/harness"
)

func permissiveNode(t testing.TB, bucket string, args ...string) (*harness.Node, string) {
	return harness.StartWithBucket(t, bucket, append(args, permissive...)...)
}

// savedCluster returns the bucket of a cluster that has stopped after some steps.
func savedCluster(t testing.TB, last ...harness.Step) (bucket string, orders kafka.TopicID) {
	bucket = t.TempDir()
	p, addr := permissiveNode(t, bucket, "--set", "backup.interval.ms=1000")
	harness.RunSteps(t, addr, []harness.Step{
		{Args: "topic create orders -p 1 -c remote.storage.enable=true"},
		{Stdin: "a\n", Args: "produce orders"},
		{Args: "tier flush orders"},
	})
	harness.RunSteps(t, addr, last)
	client := harness.Connect(t, addr)
	topics, err := kadm.NewClient(client).ListTopics(t.Context(), "orders")
	if client.Close(); err != nil {
		t.Fatal(err)
	}
	time.Sleep(3 * time.Second)
	p.Stop(t)
	return bucket, kafka.TopicID(topics["orders"].ID)
}

func afterALoss(t testing.TB) (addr, _ string) {
	bucket, _ := savedCluster(t)
	_, addr = permissiveNode(t, bucket)
	return addr, ""
}

// refuseWrites makes a bucket in a directory refuse all writes, also those of root: a file takes
// the place of the directory in which objects are prepared.
func refuseWrites(t testing.TB, bucket string) {
	uploads := filepath.Join(bucket, ".uploads")
	if err := errors.Join(os.RemoveAll(uploads), os.WriteFile(uploads, nil, 0o666)); err != nil {
		t.Fatal(err)
	}
}

const cannotWrite = "cannot write to the bucket"

// brokenBucket starts a node whose bucket is damaged once it has the records of the topic orders.
func brokenBucket(damage func(testing.TB, string)) func(testing.TB) (addr, _ string) {
	return func(t testing.TB) (addr, _ string) {
		bucket := filepath.Join(t.TempDir(), "bucket")
		if err := os.Mkdir(bucket, 0o777); err != nil {
			t.Fatal(err)
		}
		_, addr = permissiveNode(t, bucket)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic create orders -p 1 -c remote.storage.enable=true"}, {Args: "backup on"},
			{Stdin: "a\n", Args: "produce orders"}, {Args: "tier flush orders"},
		})
		time.Sleep(time.Second)
		damage(t, bucket)
		return addr, ""
	}
}

// The errors of both runs name the bucket.
var withBrokenBucket = []rehearsal{
	{args: "topic fork orders debug", refused: "file://"},
	{args: "topic restore orders --as whole", refused: "file://"},
	{stdin: "topics: {}", args: "apply - --prune --yes", refused: "file://"},
}

// readOnlyAfterALoss starts a new cluster that can only read the bucket of a lost one.
func readOnlyAfterALoss(t testing.TB) (addr, _ string) {
	bucket, _ := savedCluster(t)
	refuseWrites(t, bucket)
	_, addr = permissiveNode(t, bucket)
	return addr, ""
}

// oneRecord is a log with a record of a leader epoch at any offset.
type oneRecord kafka.LeaderEpoch

func (epoch oneRecord) ReadCopy(dst []byte, from kafka.Offset, _ int, _ kafka.Offset, _ bool) ([]byte, kafka.Offset, error) {
	b := record.NewBuilder()
	b.BaseOffset, b.LeaderEpoch = from, kafka.LeaderEpoch(epoch)
	b.Add(1, nil, fmt.Append(nil, epoch))
	return append(dst, b.Build()...), from + 1, nil
}

// keepingRegion starts a standby that keeps the topic clicks, which has left the backup.
func keepingRegion(t testing.TB) (addr, _ string) {
	bucket := t.TempDir()
	_, primary := permissiveNode(t, bucket)
	harness.RunSteps(t, primary, []harness.Step{
		{Args: "backup on"}, {Stdin: "a\n", Args: "produce clicks"}, {Stdin: "a\n", Args: "produce orders"},
		{Args: "backup status --wait"},
	})
	_, addr = permissiveNode(t, bucket)
	harness.RunSteps(t, addr, []harness.Step{{Args: "region follow"}})
	time.Sleep(20 * time.Second)
	harness.RunSteps(t, primary, []harness.Step{{Args: "topic alter clicks -c chronik.backup=false --yes"}})
	time.Sleep(20 * time.Second)
	harness.RunSteps(t, addr, []harness.Step{{Args: "region erase clicks", Code: 2, Want: "add --yes"}})
	return addr, ""
}

// differingRegion starts a cluster that follows one which has lost the record at orders/0@1.
func differingRegion(last ...harness.Step) func(testing.TB) (addr, _ string) {
	return func(t testing.TB) (addr, _ string) {
		bucket, orders := savedCluster(t, last...)
		backups, _ := filepath.Glob(bucket + "/*/backups")
		cluster, at := filepath.Base(filepath.Dir(backups[0])), kafka.TopicPartition{Topic: orders}
		_, addr = permissiveNode(t, bucket)
		harness.RunSteps(t, addr, []harness.Step{{Args: "region follow"}})
		for i, then := range []harness.Step{{Args: "topic describe orders", Want: " 2\n"}, {Args: "region status", Want: "discard"}} {
			var w format.PackWriter
			epoch, now := kafka.LeaderEpoch(5+i), time.Now().UnixMilli()
			_, added := w.Add(oneRecord(epoch), at, epoch, 1, 2, 1<<20)
			pack, err := w.Finish(cluster, 1, now, []format.PackEnd{{Partition: at, LeaderEpoch: epoch, Start: 1, End: 2, HighWatermark: 2}})
			name := filepath.Join(bucket, format.PackKey(cluster, cluster, 1, now))
			if err := errors.Join(added, err, os.MkdirAll(filepath.Dir(name), 0o777), os.WriteFile(name, pack, 0o666)); err != nil {
				t.Fatal(err)
			}
			time.Sleep(10 * time.Second)
			harness.RunSteps(t, addr, []harness.Step{then})
		}
		return addr, ""
	}
}

// replacedCluster starts a cluster beside another one, which was restored from its bucket.
func replacedCluster(t testing.TB) (addr, _ string) {
	addr, _ = replace(t, t.TempDir())
	return addr, ""
}

func replace(t testing.TB, bucket string) (addr string, other *harness.Node) {
	quick := []string{"--set", "backup.interval.ms=1000"}
	own := append([]string{"--data", t.TempDir()}, quick...)
	p, addr := permissiveNode(t, bucket, own...)
	harness.RunSteps(t, addr, []harness.Step{
		{Args: "topic create orders -p 1 -c remote.storage.enable=true"}, {Args: "backup on"}, {Stdin: "a\n", Args: "produce orders"}, {Args: "tier flush orders"},
	})
	time.Sleep(3 * time.Second)
	p.Stop(t)
	time.Sleep(3 * time.Second)
	other, addr = permissiveNode(t, bucket, quick...)
	harness.RunSteps(t, addr, []harness.Step{{Args: "restore"}})
	_, addr = permissiveNode(t, bucket, own...)
	return addr, other
}
