package store

import (
	"errors"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/record"
	"chronik/internal/storage/wal"
	"chronik/internal/testing/vfstest"
)

// slowCheckpoint is a checkpoint in progress, on a disk where a segment's fsync takes c.fsync.
type slowCheckpoint struct {
	*Store
	mem   *vfstest.Mem
	fault *vfstest.Fault
	ended chan error
	fsync atomic.Int64

	mu    sync.Mutex
	syncs int // of segments, begun since the last call of nextSyncs
}

const slowLogs = 40

func beginSlowCheckpoint(t *testing.T, walBytes int64) *slowCheckpoint {
	// With more processors, more than syncParallel fsyncs would run at once.
	processors := runtime.GOMAXPROCS(min(runtime.GOMAXPROCS(0), syncParallel))
	t.Cleanup(func() { runtime.GOMAXPROCS(processors) })
	c := &slowCheckpoint{mem: vfstest.NewMem(0), ended: make(chan error, 1)}
	c.fsync.Store(int64(time.Millisecond))
	c.fault = vfstest.NewFault(c.mem, clock.System{})
	c.Store = openStore(t, c.fault, func(o *testOptions) {
		o.NoBackground = true
		o.Config.WALMaxBytes = walBytes
		o.Config.WALReferenceMinBytes = -1
	})
	for n := range slowLogs {
		produce(t, create(t, c.Store, n), 0, 0, "before")
	}
	synctest.Wait()
	c.fault.Add(vfstest.Rule{Path: "*.log", Op: vfstest.OpSync, Hook: func(vfstest.Operation, string) {
		c.mu.Lock()
		c.syncs++
		c.mu.Unlock()
		time.Sleep(time.Duration(c.fsync.Load()))
	}})
	go func() { c.ended <- c.Checkpoint() }()
	t.Cleanup(func() { _ = c.Close() })
	c.nextSyncs()
	return c
}

// nextSyncs waits for the running fsyncs, and returns how many begin after them.
func (c *slowCheckpoint) nextSyncs() int {
	time.Sleep(time.Duration(c.fsync.Load()))
	synctest.Wait()
	c.mu.Lock()
	defer c.mu.Unlock()
	n := c.syncs
	c.syncs = 0
	return n
}

func TestCheckpointSyncsOnlyAsFastAsNeeded(t *testing.T) {
	appends := func(t *testing.T, c *slowCheckpoint) { produce(t, c.Partition(id(0)), 0, 16<<10, "during") }
	for _, tc := range []struct {
		name       string
		walBytes   int64
		event      func(*testing.T, *slowCheckpoint)
		then, last int // the fsyncs of the next two rounds
	}{
		{"nothing waits", 64 << 20, func(*testing.T, *slowCheckpoint) {}, 1, 1},
		// 16 KiB are an eighth of the spread, and a quarter with the small WAL. Two logs are done.
		{"appends", 64 << 20, appends, slowLogs/8 - 2, 1},
		{"appends to a small WAL", 192 << 10, appends, slowLogs/4 - 2, 1},
		{"a slow disk", 64 << 20, func(_ *testing.T, c *slowCheckpoint) { c.fsync.Store(int64(spreadTime / 4)) }, 1, slowLogs/4 - 3},
		{"a full WAL", 64 << 20, func(_ *testing.T, c *slowCheckpoint) { c.onWALFull() }, syncParallel, syncParallel},
		{"a stop", 64 << 20, func(_ *testing.T, c *slowCheckpoint) { go c.Close() }, syncParallel, syncParallel},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := beginSlowCheckpoint(t, tc.walBytes)
			tc.event(t, c)
			if then, last := c.nextSyncs(), c.nextSyncs(); then != tc.then || last != tc.last {
				t.Errorf("%s: %d and %d fsyncs at once, want %d and %d", tc.name, then, last, tc.then, tc.last)
			}
			if err := <-c.ended; err != nil {
				t.Errorf("%s: %v", tc.name, err)
			}
			synctest.Wait()
		})
	}
}

func TestCheckpointSharesSyncsUnderABulkLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := beginSlowCheckpoint(t, 64<<20)
		for !c.wal.Bulk() { // not through a partition, whose appends would make more syncs due
			lsn, err := c.submitEntry(&wal.Entry{Head: noOperation.encode(nil), Body: make([]byte, 1<<20)})
			if err := errors.Join(err, c.wal.WaitDurable(t.Context(), lsn)); err != nil {
				t.Fatal(err)
			}
		}
		if got := c.nextSyncs(); got != bulkSyncs {
			t.Errorf("%d fsyncs at once, want %d", got, bulkSyncs)
		}
		if err := <-c.ended; err != nil {
			t.Error(err)
		}
	})
}

func TestFailedSyncEndsSpreadCheckpointSoon(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := beginSlowCheckpoint(t, 64<<20)
		c.fault.Add(vfstest.Rule{Path: "*.index", Op: vfstest.OpSync, Err: syscall.EIO, Times: 1})
		if got := c.nextSyncs(); got != syncParallel {
			t.Errorf("%d fsyncs at once, want %d", got, syncParallel)
		}
		if err := <-c.ended; err == nil || c.failed() == nil {
			t.Errorf("the store survives a failed fsync: %v", err)
		}
	})
}

// Records arrive for logs that the checkpoint has synced already, and for logs that it has not.
func TestPowerLossAroundSpreadCheckpoint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := beginSlowCheckpoint(t, 64<<20)
		written := c.written.Load()
		for _, p := range c.Partitions() {
			produce(t, p, 0, 1000, "during")
		}
		if err := <-c.ended; err != nil {
			t.Fatal(err)
		}
		if got, want := c.sinceCheckpoint.Load(), c.written.Load()-written; got != want {
			t.Errorf("%d bytes count towards the next checkpoint, but a recovery replays %d", got, want)
		}
		s := openStore(t, c.mem.PowerLoss(nil), nil)
		defer s.Close()
		for n := range slowLogs {
			if got := fmt.Sprint(content(t, s.Partition(id(n)))); got != "[before during]" {
				t.Errorf("partition %d has %s", n, got)
			}
		}
	})
}

// A second sync of the directory would succeed, so it must not lead to an acknowledgement.
func TestFailedSyncStopsAppendsBeforeTheCheckpointEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fault := vfstest.NewFault(vfstest.NewMem(0), clock.System{})
		s := openStore(t, fault, func(o *testOptions) { o.NoBackground = true })
		for n := range 2 {
			produce(t, create(t, s, n), 0, 0, "before")
		}
		fault.Add(vfstest.Rule{Path: id(0).String(), Op: vfstest.OpSyncDir, Times: 1, Err: syscall.EIO})
		resume := fault.Add(vfstest.Rule{Path: id(1).String(), Op: vfstest.OpSync, Hang: true})
		ended := make(chan error, 1)
		go func() { ended <- s.Checkpoint() }()
		synctest.Wait()
		large := batch(int(s.o.Config.WALReferenceMinBytes), "by reference")
		if _, err := s.Partition(id(0)).Append(large, 0, record.FromClient); err == nil {
			t.Error("the partition takes records after the sync of its directory has failed")
		}
		resume()
		if err := <-ended; !errors.Is(err, syscall.EIO) {
			t.Errorf("the checkpoint returns %v", err)
		}
	})
}

// A scrape of the metrics asks for the sizes in the order in which the checkpoint syncs the logs.
// If it waited for one of them, it would wait for all.
func TestSizeDoesNotWaitForTheSyncOfAPostponedReplay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		options := func(o *testOptions) { o.RecoverySyncs, o.NoBackground = 1, true }
		mem := vfstest.NewMem(0)
		s := openStore(t, mem, options)
		for n := range 2 {
			produce(t, create(t, s, n), 0, 0, "before")
			waitDurable(t, s.Partition(id(n)))
		}
		fault := vfstest.NewFault(mem.PowerLoss(nil), clock.System{})
		s.Close()
		s = openStore(t, fault, options)
		defer s.Close()
		resume := fault.Add(vfstest.Rule{Path: "*.log", Op: vfstest.OpSync, Hang: true})
		ended := make(chan error, 1)
		go func() { ended <- s.Checkpoint() }()
		synctest.Wait()
		var size atomic.Int64
		go func() {
			bytes, _ := s.Partition(id(0)).Bytes()
			size.Store(bytes)
		}()
		synctest.Wait()
		if got, want := size.Load(), len(batch(0, "before")); got != int64(want) {
			t.Errorf("during the sync, the size is %d, want %d", got, want)
		}
		resume()
		must(t, <-ended)
	})
}
