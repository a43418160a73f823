package nodes

import (
	"errors"
	"fmt"
	"path"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/kafka"
	"chronik/internal/base/vfs"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/format"
	"chronik/internal/remote/restore"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// replicate copies a directory bucket as a store would, optionally without segment objects. It
// deletes nothing.
func replicate(t *testing.T, from, to string, segments bool) {
	t.Helper()
	disk := nodetest.Disk(t)
	var walk func(key string) error
	walk = func(key string) error {
		source, copied := path.Join(from, key), path.Join(to, key)
		info, err := disk.Stat(source)
		if err != nil {
			return err
		}
		if info.Dir {
			names, err := disk.ReadDir(source)
			for _, name := range names {
				err = errors.Join(err, walk(path.Join(key, name)))
			}
			return err
		}
		name, ok := format.ParseKey(key)
		if _, err := disk.Stat(copied); err == nil || !segments && ok && !name.Manifest {
			return nil
		}
		content, err := vfs.ReadFile(disk, source)
		if err != nil {
			return err
		}
		return errors.Join(disk.MkdirAll(path.Dir(copied)), vfs.ReplaceFile(disk, copied, content))
	}
	synctest.Wait() // no object is being written
	if err := walk(""); err != nil {
		t.Fatal(err)
	}
}

// reportedEnd returns where orders/0 of the first cluster ends, according to a node's bucket.
func (r *regions) reportedEnd(n *nodetest.Node) kafka.Offset {
	f := restore.NewFollower(n.Controller, n.Bucket, r.a.Image().ClusterID())
	if f.Read(r.ctx) != nil {
		return kafka.NoOffset
	}
	l, _, _ := f.Log(r.a.Image().Topic("orders").TopicPartition(0))
	return l.End
}

// In a replicated bucket, a backup may arrive before the objects that it names. They count once
// they are there; a promotion reports the others as lost.
func TestBackupArrivesBeforeObjects(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		first, second := nodetest.Dir(t), nodetest.Dir(t)
		r := &regions{t: t, ctx: testkit.Context(t, 3*time.Minute)}
		r.a = nodetest.Start(t, "bucket=file://"+first, "backup.interval.ms=1000")
		r.b = nodetest.Start(t, "bucket=file://"+second, "backup.interval.ms=1000")
		r.admA, r.admB = kadm.NewClient(r.a.Client(t)), kadm.NewClient(r.b.Client(t))
		client := r.a.Client(t, kgo.RecordPartitioner(kgo.ManualPartitioner()))
		end := func(n *nodetest.Node) kafka.Offset {
			if tier := n.Image().Topic("orders").Partitions.At(0).Tier; tier != nil {
				return tier.End
			}
			return 0
		}
		save := func() {
			t.Helper()
			offset := r.a.Image().Offset()
			testkit.Eventually(t, "a backup", func() bool { return r.a.Backups.Saved() >= offset })
		}
		// upload returns once the second cluster has a backup with more records, but not their
		// objects. The topic after them shows that.
		upload := func(from, to int) {
			t.Helper()
			r.produce(client, "orders", 0, from, to)
			if err := r.a.Uploads.FlushTopic(r.ctx, r.a.Image().Topic("orders")); err != nil {
				t.Fatal(err)
			}
			mark := fmt.Sprint("saved-", to)
			r.create(mark, nil)
			save()
			testkit.Eventually(t, "the backup and the report in the second cluster", func() bool {
				replicate(t, first, second, false)
				return r.b.Image().Topic(mark) != nil && r.reportedEnd(r.b) == kafka.Offset(to)
			})
			if got := end(r.b); got != kafka.Offset(from) {
				t.Fatalf("the tier ends at offset %d, but the objects at %d", got, from)
			}
		}
		r.create("orders", tiered())
		save()
		replicate(t, first, second, true)
		if err := alterCluster(r.ctx, r.admB, metadata.FollowsKey, r.a.Image().ClusterID()); err != nil {
			t.Fatal(err)
		}
		testkit.Eventually(t, "the topic in the second cluster", func() bool { return r.b.Image().Topic("orders") != nil })

		upload(0, 10)
		replicate(t, first, second, true)
		testkit.Eventually(t, "the objects count", func() bool { return end(r.b) == 10 })
		upload(10, 20)
		r.promote()
		o, err := r.b.Restores.Overview(r.ctx)
		if err != nil {
			t.Fatal(err)
		}
		result := ""
		for _, c := range o.Clusters {
			if c.Restored != nil {
				result = fmt.Sprint(c.Restored.Lost, c.Restored.Failed)
			}
		}
		if !strings.Contains(result, "{orders 0 10 20") || !strings.Contains(result, "has not arrived") {
			t.Errorf("result of the promotion: %s", result)
		}
		r.produce(r.b.Client(t, kgo.RecordPartitioner(kgo.ManualPartitioner())), "orders", 0, 10, 15)
		r.consume(r.b, "orders", 0, 15)
	})
}
