package broker_test

import (
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/clock"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// A single node can start from a backup of its whole data directory.
func TestStartFromBackup(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		disk := vfstest.NewMem(0)
		cfg := nodetest.Load(t, "/data")
		n := nodetest.StartNode(t, cfg, disk)
		nodetest.Produce(t, n, "orders", 0, 50)
		n.Stop(t)
		backup := disk.Clone()
		n = nodetest.StartNode(t, cfg, disk)
		nodetest.Produce(t, n, "orders", 50, 100)
		n.Stop(t)
		n = nodetest.StartNode(t, cfg, backup)
		nodetest.Produce(t, n, "orders", 50, 60)
		nodetest.Consume(t, n, 60, kgo.ConsumeTopics("orders"))
	})
}

func TestStartOnFullDisk(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		disk := vfstest.NewMem(0)
		cfg := nodetest.Load(t, "/data")
		n := nodetest.StartNode(t, cfg, disk)
		nodetest.Produce(t, n, "orders", 0, 50)
		n.Stop(t)
		full := vfstest.NewFault(disk, clock.System{})
		full.Add(vfstest.Rule{Path: "/data", Op: vfstest.OpCreate | vfstest.OpRename, Err: syscall.ENOSPC})
		n = nodetest.NewNode(t, cfg, full)
		started := make(chan error, 1)
		go func() { started <- n.Start(testkit.Context(t, time.Minute)) }()
		select {
		case err := <-started:
			if err != nil {
				t.Fatal(err)
			}
			nodetest.Consume(t, n, 50, kgo.ConsumeTopics("orders"))
			full.Clear()
		case <-time.After(3 * time.Second):
			full.Clear() // a node that must write metadata waits for space
			if err := <-started; err != nil {
				t.Fatal(err)
			}
		}
		nodetest.Produce(t, n, "orders", 50, 60)
		nodetest.Consume(t, n, 60, kgo.ConsumeTopics("orders"))
		n.Stop(t)
	})
}

// A node does not create a data directory below an unused mount point, but it uses existing data
// there.
func TestDiskNotMounted(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		disk := vfstest.NewMem(0)
		cfg := nodetest.Load(t, "/mnt/disk/chronik")
		n := nodetest.NewNode(t, cfg, disk)
		n.Deps.Unmounted = func(string) string { return "/mnt/disk" }
		if err := n.Start(testkit.Context(t, time.Minute)); err == nil || !strings.Contains(err.Error(), "/mnt/disk") {
			t.Errorf("start without data: %v", err)
		}
		if names, err := disk.ReadDir("/"); err != nil || len(names) > 0 {
			t.Errorf("the failed start left files: %v, %v", names, err)
		}
		nodetest.StartNode(t, cfg, disk).Stop(t)
		n = nodetest.NewNode(t, cfg, disk)
		n.Deps.Unmounted = func(string) string { return "/mnt/disk" }
		if err := n.Start(testkit.Context(t, time.Minute)); err != nil || !strings.Contains(n.Log.String(), "no disk is mounted") {
			t.Errorf("start with existing data: %v\n%s", err, n.Log)
		}
		n.Stop(t)
	})
}
