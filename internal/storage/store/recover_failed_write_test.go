package store

import (
	"fmt"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/testing/vfstest"
)

// failLargeWrite acknowledges a batch in the pages 0 to 5 of a segment, and fails the sync of one
// in the pages 5 to 10. It returns the disk as it is at the moment when a node would exit.
func failLargeWrite(t *testing.T) *vfstest.Mem {
	mem := vfstest.NewMem(0)
	disk, exited := vfstest.NewFault(mem, clock.System{}), make(chan *vfstest.Mem)
	s := openStore(t, disk, func(o *testOptions) { o.Fatal = func(error) { exited <- mem.Kill() } })
	defer s.Close()
	p := create(t, s, 1)
	produce(t, p, 0, 20<<10, "acknowledged")
	waitDurable(t, p)
	disk.Add(vfstest.Rule{Path: firstSegment(1), Op: vfstest.OpSync, Delay: time.Millisecond, Err: syscall.EIO})
	produce(t, p, 0, 20<<10, "failed")
	return <-exited
}

func unreadablePage(mem *vfstest.Mem, page int64) *vfstest.BadSector {
	return vfstest.NewBadSector(mem, vfstest.Sector{Name: firstSegment(1), Page: page}, vfstest.Unreadable)
}

// Until it is mounted again, ext4 cannot read what it has failed to write.
func TestFailedWriteIsDropped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := failLargeWrite(t)
		s := openStore(t, unreadablePage(mem, 6), nil)
		p := s.Partition(id(1))
		if p.LogEnd() != 1 || len(p.Damaged()) > 0 {
			t.Errorf("the log ends at %d, damage %+v", p.LogEnd(), p.Damaged())
		}
		produce(t, p, 0, 20<<10, "next")
		waitDurable(t, p)
		mem = mem.PowerLoss(nil)
		_ = s.Close()

		// The next batch is unconfirmed too, but the earlier failure says nothing about it.
		s = openStore(t, unreadablePage(mem.Clone(), 6), nil)
		if p = s.Partition(id(1)); p.LogEnd() != 2 || len(p.Damaged()) != 1 {
			t.Errorf("with a bad sector, the log ends at %d, damage %+v", p.LogEnd(), p.Damaged())
		}
		must(t, s.Close())
		s = openStore(t, mem, nil)
		defer s.Close()
		if got := fmt.Sprint(content(t, s.Partition(id(1)))); got != "[acknowledged next]" {
			t.Errorf("records after a reboot: %s", got)
		}
	})
}

func TestFailedWriteHidesNoDamage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openStore(t, unreadablePage(failLargeWrite(t), 2), nil)
		defer s.Close()
		if p := s.Partition(id(1)); p.LogEnd() != 1 || len(p.Damaged()) != 1 {
			t.Errorf("the log ends at %d, damage %+v", p.LogEnd(), p.Damaged())
		}
	})
}

// The note about the failure goes to a disk that may hang.
func TestFailureIsReportedOnHungDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk, exited := vfstest.NewFault(vfstest.NewMem(0), clock.System{}), make(chan error, 1)
		s := openStore(t, disk, func(o *testOptions) { o.Fatal = func(err error) { exited <- err } })
		defer s.Close()
		p := create(t, s, 1)
		produce(t, p, 0, 20<<10, "acknowledged")
		waitDurable(t, p)
		defer disk.Add(vfstest.Rule{Path: "*.wal", Op: vfstest.OpWrite, Hang: true})()
		produce(t, p, 0, 20<<10, "waiting")
		go s.fail(syscall.EIO)
		select {
		case <-exited:
		case <-time.After(5 * time.Second):
			t.Error("the store has not reported its failure")
		}
	})
}
