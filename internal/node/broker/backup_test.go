//go:build integration

package broker

import (
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/clock"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// A single node can start from a backup of its whole data directory.
func TestStartFromBackup(t *testing.T) {
	t.Parallel()
	disk := vfstest.NewMem(0)
	cfg := load(t, "/data")
	n := startNode(t, cfg, disk)
	produce(t, n, "orders", 0, 50)
	n.stop(t)
	backup := disk.Clone()
	n = startNode(t, cfg, disk)
	produce(t, n, "orders", 50, 100)
	n.stop(t)
	n = startNode(t, cfg, backup)
	defer n.stop(t)
	produce(t, n, "orders", 50, 60)
	consume(t, n, 60, kgo.ConsumeTopics("orders"))
}

func TestStartOnFullDisk(t *testing.T) {
	t.Parallel()
	disk := vfstest.NewMem(0)
	cfg := load(t, "/data")
	n := startNode(t, cfg, disk)
	produce(t, n, "orders", 0, 50)
	n.stop(t)
	full := vfstest.NewFault(disk, clock.System{})
	full.Add(vfstest.Rule{Path: "/data", Op: vfstest.OpCreate | vfstest.OpRename, Err: syscall.ENOSPC})
	n = newNode(cfg, full)
	started := make(chan error, 1)
	go func() { started <- n.Start(testkit.Context(t, time.Minute)) }()
	select {
	case err := <-started:
		if err != nil {
			t.Fatal(err)
		}
		consume(t, n, 50, kgo.ConsumeTopics("orders"))
		full.Clear()
	case <-time.After(3 * time.Second):
		full.Clear() // a node that must write metadata waits for space
		if err := <-started; err != nil {
			t.Fatal(err)
		}
	}
	produce(t, n, "orders", 50, 60)
	consume(t, n, 60, kgo.ConsumeTopics("orders"))
	n.stop(t)
}

// A node does not create a data directory below an unused mount point, but it uses existing data
// there.
func TestDiskNotMounted(t *testing.T) {
	t.Parallel()
	disk := vfstest.NewMem(0)
	cfg := load(t, "/mnt/disk/chronik")
	n := newNode(cfg, disk)
	n.deps.Unmounted = func(string) string { return "/mnt/disk" }
	if err := n.Start(testkit.Context(t, time.Minute)); err == nil || !strings.Contains(err.Error(), "/mnt/disk") {
		t.Errorf("start without data: %v", err)
	}
	if names, err := disk.ReadDir("/"); err != nil || len(names) > 0 {
		t.Errorf("the failed start left files: %v, %v", names, err)
	}
	startNode(t, cfg, disk).stop(t)
	n = newNode(cfg, disk)
	n.deps.Unmounted = func(string) string { return "/mnt/disk" }
	if err := n.Start(testkit.Context(t, time.Minute)); err != nil || !strings.Contains(n.log.String(), "no disk is mounted") {
		t.Errorf("start with existing data: %v\n%s", err, n.log)
	}
	n.stop(t)
}
