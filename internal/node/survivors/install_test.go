package survivors_test

import (
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/node/survivors"
	"chronik/internal/remote/bucket"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/vfstest"
)

// A survivor dies in each of its writes after the confirmation, and the operator runs the command
// again.
func TestCrashDuringTheCommand(t *testing.T) {
	t.Parallel()
	nodetest.Sub(t, "leader", func(t *testing.T) { crashEverywhere(t, 1) })
	nodetest.Sub(t, "other", func(t *testing.T) { crashEverywhere(t, 2) })
}

func crashEverywhere(t *testing.T, victim int) {
	c := newCluster(t, 4, withBucket()...)
	time.Sleep(2 * backupInterval)
	c.crash(1, 2, 3, 4)
	time.Sleep(2 * backupInterval)
	disks := slices.Clone(c.Disks)
	objects := c.objects()
	for at := int64(1); ; at++ {
		c.rewind(disks[:2], objects)
		rng := rand.New(rand.NewPCG(uint64(at), 0))
		disk := c.Disks[victim-1]
		req := naming(1, 2)
		req.Confirm = func(*survivors.Report) error {
			disk.KillAfter(at, rng)
			return nil
		}
		_, failure := c.together(req, 1, 2)
		select {
		case <-disk.Died():
		default:
			c.must(failure)
			return
		}
		t.Logf("crash in write %d", at)
		c.Disks[victim-1] = disk.PowerLoss(rng)
		_, err := c.together(naming(1, 2), 1, 2)
		c.must(err)
		c.start(1, 2)
		c.wantRecords(1, "orders", 10)
		c.awaitOwner(1)
		if n := c.node(1).Image().Lineage().Recoveries(); n != 1 {
			t.Fatalf("%d recoveries", n)
		}
		c.crash(1, 2)
	}
}

// rewind gives the first nodes copies of disks, and all a bucket with these objects.
func (c *cluster) rewind(disks []*vfstest.Mem, objects map[string]string) {
	for i, disk := range disks {
		c.Disks[i] = disk.Clone()
	}
	c.Bucket = buckettest.NewMem(clock.System{}, 0)
	for key, content := range objects {
		c.must(bucket.Write(c.ctx(), c.Bucket, key, []byte(content)))
	}
}

// The first survivor fails halfway, the operator tries to start it, and then the second is lost.
func TestInterruptedAndAnotherLoss(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newCluster(t, 4)
		c.crash(1, 2, 3, 4)
		c.adjust = func(n *nodetest.Node) {
			faulty := vfstest.NewFault(n.Deps.FS, clock.System{})
			faulty.Add(vfstest.Rule{Path: "/metadata/", Op: vfstest.OpWrite, Err: syscall.EIO})
			n.Deps.FS = faulty
		}
		_, err := c.together(naming(1, 2), 1, 2)
		wantError(t, err, "run the command again")
		c.adjust = nil
		wantError(t, c.process(1).Start(c.ctx()), "was interrupted")

		c.recover(1)
		c.start(1)
		c.wantRecords(1, "orders", 10)
	})
}
