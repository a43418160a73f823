package store_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/storage/store"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// TestHistory runs seeded random histories of a node's storage on a crashable file system against a
// model: concurrent appends to several partitions (as a leader with idempotent producers, as a
// follower, in bulk by reference), epochs, truncations, resets, log starts, retention, deletions
// and recreations, checkpoints and WAL recycling, clean shutdowns, kills and power losses during
// any call, failed syncs, a full disk, moves of the WAL, and interrupted recoveries. After each
// reopening it checks for every partition that
//
//   - everything reported durable exists byte for byte, and nothing that was not appended, was
//     truncated or deleted;
//   - with sync=interval, a kill loses nothing that a leader has acknowledged;
//   - with sync=background, a kill loses nothing that was acknowledged, and a power loss nothing
//     from before the last background sync;
//   - an operation that had not returned took effect completely or not at all;
//   - epoch history, log start and producer state agree with the log: a repeated batch is a
//     duplicate, a sequence gap is rejected;
//   - `log verify` finds no damage after a clean shutdown, and none in the WAL and the node's own
//     files after a crash.
//
// CHRONIK_SEEDS=n runs n seeds, CHRONIK_SEED=s only that one. It fails if the code is broken in
// these ways: no sync of the WAL's groups, a segment, the checkpoint, the identity, a directory
// after a rename, or the name of a partition's directory; trusting pages of a dead process without
// dropping them from the page cache; ignoring generations, or reusing them for a recreated
// partition; not marking a partition dirty; a checkpoint that starts after the durable end; replay
// that continues after a missing reference.
func TestHistory(t *testing.T) {
	for seed := range testkit.Seeds(t, 100, 30) {
		synctest.Test(t, func(t *testing.T) {
			h := newHistory(t, seed)
			defer func() {
				if t.Failed() {
					t.Logf("seed %d:\n%s\nreplay: CHRONIK_SEED=%d go test -count=30 -run 'TestHistory$' ./internal/storage/store", seed, strings.Join(h.trace, "\n"), seed)
				}
			}()
			h.run()
		})
	}
}

// history is one run: the machine, the store, and what the store has reported.
type history struct {
	t      *testing.T
	rng    *rand.Rand
	disk   *vfstest.Mem
	faulty *vfstest.Fault // on top of disk
	config config.Config
	parts  []*modelPartition
	store  *store.Store
	direct bool // writes go past the page cache, most of the time
	asked  atomic.Int64
	moves  bool // starts set, change and remove wal.dir

	resting atomic.Int32 // partitions that wait for the background sync

	traceMu sync.Mutex
	trace   []string

	// Of the current process:
	slow   bool        // syncs take time, so that group commits grow
	ailing atomic.Bool // one of its syncs fails
	full   bool        // its disk is full for a while
	piece  int64       // bytes that are written to the disk at a time
	fatals atomic.Int32
	failed chan struct{} // closed by Fatal
	died   <-chan struct{}
}

func newHistory(t *testing.T, seed uint64) *history {
	rng := rand.New(rand.NewPCG(seed, 0xD4))
	h := &history{t: t, rng: rng, disk: vfstest.NewMem(0), slow: rng.IntN(2) == 0}
	h.moves, h.direct = seed%2 == 1, seed%5 < 2
	c := *config.Default()
	c.WALFileBytes = int64(16+rng.IntN(64)) << 10
	c.WALMaxBytes = c.WALFileBytes * int64(2+rng.IntN(4))
	c.WALReferenceMinBytes = int64(1+rng.IntN(8)) << 10
	c.WALReferenceSyncs = []int{0, 20, 500}[seed%3]
	c.CheckpointBytes = int64(8+rng.IntN(120)) << 10
	c.FreeSpaceReserveBytes = 0
	c.FollowerCacheBytes = c.WALFileBytes / 4
	c.OpenFilesMax = 2 + rng.IntN(20)
	c.Topic.SegmentBytes = int32(24+rng.IntN(32)) << 10
	c.Topic.IndexIntervalBytes = int32(512 + rng.IntN(4096))
	c.Topic.RetentionMillis, c.Topic.RetentionBytes = -1, -1
	h.config, h.piece = c, int64(1+rng.IntN(8))<<10
	for i := range 1 + rng.IntN(4) {
		h.parts = append(h.parts, newModelPartition(h, i))
	}
	return h
}

func (h *history) sparesCache() bool { return h.direct && h.asked.Add(1)%100 < 80 }

func (h *history) note(format string, args ...any) {
	h.traceMu.Lock()
	defer h.traceMu.Unlock()
	h.trace = append(h.trace, fmt.Sprintf(format, args...))
}

func (h *history) run() {
	defer func() {
		if h.t.Failed() && h.store != nil {
			h.disk.Kill()
			_ = h.store.Close() // its goroutines must end
		}
	}()
	for range 3 + h.rng.IntN(6) {
		if h.open(true) {
			h.work()
		}
		if h.t.Failed() {
			return
		}
	}
	if h.open(false) {
		if err := h.store.Close(); err != nil {
			h.t.Errorf("close: %v", err)
		}
		h.store = nil
		h.verify(true)
	}
}

// fatal is called by the store when nothing can be made durable any more.
func (h *history) fatal(err error) {
	h.note("fatal: %v", err)
	if h.fatals.Add(1) > 1 {
		h.t.Errorf("fatal again: %v", err)
		return
	}
	dead := h.ended() // before the store could report it
	if !dead && !(h.ailing.Load() && errors.Is(err, syscall.EIO)) {
		h.t.Errorf("fatal without a cause: %v", err)
	}
	close(h.failed)
}

// ended reports whether the process is dead.
func (h *history) ended() bool {
	select {
	case <-h.died:
		return true
	case <-h.failed:
		return true
	default:
		return false
	}
}

// open starts a process and compares its state with the model. It returns false if a crash
// interrupted that.
func (h *history) open(mayFail bool) bool {
	h.faulty = vfstest.NewFault(h.disk, clock.System{})
	h.ailing.Store(false)
	h.full, h.failed = false, make(chan struct{})
	h.died = h.disk.Died()
	h.fatals.Store(0)
	if mayFail {
		switch h.rng.IntN(8) {
		case 0:
			h.disk.KillAfter(1+h.rng.Int64N(60), rand.New(rand.NewPCG(h.rng.Uint64(), 0)))
		case 1:
			h.ailing.Store(true)
			for _, m := range h.parts {
				m.cached = 0 // unsynced records that cannot be read are lost
			}
			ops := []vfstest.Operation{vfstest.OpSync | vfstest.OpSyncDir, vfstest.OpRead, vfstest.OpAny}[h.rng.IntN(3)]
			h.faulty.Add(vfstest.Rule{Op: ops, After: h.rng.IntN(40), Times: 1, Err: syscall.EIO})
		}
	}
	if h.slow {
		h.faulty.Add(vfstest.Rule{Op: vfstest.OpSync, Delay: time.Millisecond})
	}
	if h.moves && h.rng.IntN(2) == 0 {
		h.config.WALDir = []string{"", "/a/wal", "/b/wal"}[h.rng.IntN(3)]
		h.note("wal.dir=%s", h.config.WALDir)
	}
	config := h.config
	s, err := store.Open(context.Background(), store.Options{
		FS: h.faulty, Dir: "/var/lib/chronik", NodeID: 1, Config: &config, Fatal: h.fatal,
		ReplayBytes:    h.rng.Int64N(64 << 10),
		RecoverySyncs:  h.rng.IntN(3) - 1, // also none, or few
		WriteBackBytes: h.piece,
		TailAfter:      h.rng.IntN(4),
		SparesCache:    h.sparesCache,
	})
	if err == nil {
		go s.Run(context.Background()) // until Close
		h.store = s
		h.note("opened, unclean: %v", s.Unclean())
		if h.rng.IntN(2) == 0 {
			s.ForgetUnsynced()
			s.ForgetCrash()
		}
		// Otherwise they are first used by the operations that follow.
		deep := !mayFail || h.rng.IntN(2) == 0
		err = h.pendingForGood()
		for _, m := range h.parts {
			if err == nil && !m.compare(s, deep) {
				err = errors.New("reading back")
			}
		}
	}
	if h.t.Failed() {
		return false
	}
	if err == nil {
		h.faulty.Clear()
		if h.slow {
			h.faulty.Add(vfstest.Rule{Op: vfstest.OpSync, Delay: time.Millisecond})
		}
		time.Sleep(10 * time.Millisecond) // a checkpoint in the background may just have failed
		err = h.pendingForGood()
	}
	if err == nil {
		h.ailing.Store(false)
		return true
	}
	select {
	case <-h.disk.Died():
	default:
		if !h.ailing.Load() || h.store == nil && !errors.Is(err, syscall.EIO) {
			h.t.Fatalf("open: %v", err)
		}
	}
	h.note("failed to open: %v", err)
	h.crash()
	h.closeDead()
	return false
}

// pendingForGood returns the error of a partition whose replay has met a failed sync that cannot be
// made up for. Such an error asks the operator for a restart, after which nothing may be missing.
func (h *history) pendingForGood() error {
	if !h.ailing.Load() {
		return nil
	}
	for _, p := range h.store.Partitions() {
		if _, err := p.Log(); err != nil && strings.Contains(err.Error(), "start the node again") {
			return err
		}
	}
	return nil
}

// work runs operations on every partition, and the node's housekeeping, until they are finished or
// the process ends.
func (h *history) work() {
	switch h.rng.IntN(8) {
	case 0, 1, 2, 3:
		h.disk.KillAfter(1+h.rng.Int64N(400), rand.New(rand.NewPCG(h.rng.Uint64(), 0)))
	case 4:
		h.note("a sync fails")
		h.ailing.Store(true)
		path := []string{"", "/wal/", "/partitions/", "checkpoint"}[h.rng.IntN(4)]
		h.faulty.Clear()
		h.faulty.Add(vfstest.Rule{Path: path, Op: vfstest.OpSync | vfstest.OpSyncDir, After: h.rng.IntN(60), Times: 1, Err: syscall.EIO})
	case 5:
		h.note("no space for a while")
		h.full = true
		if h.config.WALDir != "" && h.rng.IntN(2) == 0 {
			h.note("only on the WAL's disk")
			time.AfterFunc(2*time.Second, h.faulty.Add(vfstest.Rule{
				Path: h.config.WALDir, Op: vfstest.OpWrite | vfstest.OpCreate, After: h.rng.IntN(30), Err: syscall.ENOSPC,
			}))
			break
		}
		h.disk.SetCapacity(h.disk.Used() + h.rng.Int64N(4*h.config.WALFileBytes))
		defer time.AfterFunc(2*time.Second, func() { h.disk.SetCapacity(0) }).Stop()
		defer func() { h.disk.SetCapacity(0) }()
	}
	var actors sync.WaitGroup
	stop := make(chan struct{})
	for _, m := range h.parts {
		steps := 5 + h.rng.IntN(60)
		m.rng = rand.New(rand.NewPCG(h.rng.Uint64(), 1))
		actors.Go(func() { m.act(h.store, steps) })
	}
	var keeper sync.WaitGroup
	rng := rand.New(rand.NewPCG(h.rng.Uint64(), 2))
	keeper.Go(func() { h.keep(rng, stop) })
	actors.Wait()
	close(stop)
	keeper.Wait()
	if h.full {
		h.disk.SetCapacity(0)
		time.Sleep(3 * time.Second)
		h.heal()
	}
	if !h.ended() && h.rng.IntN(3) == 0 {
		h.shutdown()
		return
	}
	h.crash()
	h.closeDead()
}

// keep runs housekeeping besides the store's own.
func (h *history) keep(rng *rand.Rand, stop chan struct{}) {
	for {
		select {
		case <-stop:
			return
		case <-h.failed:
			return
		case <-time.After(time.Duration(1+rng.IntN(20)) * time.Millisecond):
		}
		if h.resting.Load() > 0 { // a checkpoint would do the work of the background sync
			time.Sleep(time.Second)
		} else if rng.IntN(2) == 0 {
			h.store.ApplyRetention()
		} else if err := h.store.Checkpoint(); err != nil && !h.ended() && !errors.Is(err, syscall.ENOSPC) {
			h.t.Errorf("checkpoint: %v", err)
		}
	}
}

// heal checks that appends work once there is space again.
func (h *history) heal() {
	for _, m := range h.parts {
		if h.ended() {
			return
		}
		m.step(h.store, m.append)
		if m.refused && !h.ended() {
			h.t.Errorf("partition %d rejects appends although there is space again", m.n)
		}
	}
}

// shutdown closes the store: everything is durable then, acknowledged or not.
func (h *history) shutdown() {
	err := h.store.Close()
	h.store = nil
	if err != nil {
		if !h.ended() && !h.ailing.Load() {
			h.t.Errorf("close: %v", err)
		}
		h.crash()
		return
	}
	h.note("closed")
	h.verify(true)
	for _, m := range h.parts {
		m.closed()
	}
	if h.rng.IntN(2) == 0 {
		h.crash()
	} else {
		h.disk = h.disk.Kill() // for the next process
	}
}

// crash kills the process, if it is alive, and perhaps cuts the power.
func (h *history) crash() {
	kind := h.rng.IntN(4)
	for _, m := range h.parts {
		if m.freeze(); kind != 0 || h.ailing.Load() {
			m.cached = 0
		}
	}
	switch kind {
	case 0:
		h.note("kill")
		h.disk = h.disk.Kill()
	case 1:
		h.note("kill, then power loss")
		h.disk = h.disk.Kill().PowerLoss(h.rng)
	default:
		h.note("power loss")
		h.disk = h.disk.PowerLoss(h.rng)
	}
	if !h.ailing.Load() {
		h.verify(false)
	}
}

func (h *history) closeDead() {
	if h.store != nil {
		_ = h.store.Close() // the process is dead, only its goroutines have to end
		h.store = nil
	}
}

// verify runs `log verify` after the process: a crash must not look like damage.
func (h *history) verify(clean bool) {
	left := h.disk.Clone()
	if _, err := left.Stat("/var/lib/chronik/checkpoint"); err != nil {
		return
	}
	_, err := store.Verify(context.Background(), left, "/var/lib/chronik", "", nil, func(p store.Problem) {
		// A crash may leave truncated records in a partition's files, which the next start
		// truncates again.
		if clean || !strings.Contains(p.File, "/partitions/") {
			h.t.Errorf("verify: %v", p)
		}
	})
	if err != nil {
		h.t.Errorf("verify: %v", err)
	}
}
