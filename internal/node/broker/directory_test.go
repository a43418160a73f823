package broker_test

import (
	"path"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/vfs"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/vfstest"
)

// addConflicts does what tools that synchronize folders do: it puts copies with similar names
// beside each file, and their own files into each directory.
func (o orders) addConflicts(disk *vfstest.Mem, dir string) {
	names, err := disk.ReadDir(dir)
	o.must(err)
	for _, name := range names {
		name = path.Join(dir, name)
		info, err := disk.Stat(name)
		o.must(err)
		if info.Dir {
			o.addConflicts(disk, name)
			o.must(disk.Mkdir(name + " (1)"))
			continue
		}
		content, err := vfs.ReadFile(disk, name)
		o.must(err)
		stem, extension := strings.TrimSuffix(name, path.Ext(name)), path.Ext(name)
		for _, mark := range []string{" (1)", ".sync-conflict-20260101-120000-ABC"} {
			o.must(vfs.ReplaceFile(disk, stem+mark+extension, content))
		}
		o.must(vfs.ReplaceFile(disk, path.Join(dir, "._"+path.Base(name)), []byte("attributes")))
	}
	o.must(vfs.ReplaceFile(disk, path.Join(dir, ".DS_Store"), []byte("view")))
}

func TestFilesOfSyncToolsAreIgnored(t *testing.T) {
	for _, end := range []string{"stopped", "killed"} {
		nodetest.Sub(t, end, func(t *testing.T) {
			o, disk := orders{t: t}, vfstest.NewMem(0)
			for _, dir := range []string{"/data/wal", "/data/partitions"} { // even before the first start
				o.must(disk.MkdirAll(dir))
			}
			o.addConflicts(disk, "/data/wal")
			o.addConflicts(disk, "/data/partitions")
			runAlone(t, disk, func(n *nodetest.Node) {
				nodetest.ProduceAll(t, n.Client(t, kgo.AllowAutoTopicCreation()), "orders", 0, 10)
				if end == "killed" {
					disk = disk.Clone().Kill()
				}
			})
			o.addConflicts(disk, "/data")
			n := nodetest.StartNode(t, smallNode(t), disk)
			nodetest.ProduceAll(t, n.Client(t), "orders", 10, 20)
			nodetest.ConsumeSet(t, n.Client(t, kgo.ConsumeTopics("orders")), 20)
			n.AwaitProblems(t)
			if log := n.Log.String(); !strings.Contains(log, "00000001 (1).wal") ||
				strings.Contains(log, "level=ERROR") {
				t.Errorf("the log:\n%s", log)
			}
		})
	}
}
