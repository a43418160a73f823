package wal_test

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"math/rand/v2"
	"path"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/storage/wal"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// TestHistory runs seeded random histories of a log on the crashable file system and compares them
// with a model: several writers, records in the log and by reference, release and reuse of files,
// clean closes, kills and power losses during any call, and interrupted recoveries. After each
// reopening it checks that
//
//   - every record that was reported durable is there, with its content and LSN;
//   - there are no other records, neither from an earlier use of a file nor from a timeline that a
//     crash ended;
//   - no broken reference is below the LSN up to which the log reports references as synced.
//
// CHRONIK_SEEDS=n runs n seeds, CHRONIK_SEED=s only that one. The test detects each of these
// faults: a missing sync of the group, of the directory or of its parent; references that are not
// synced, or whose groups complete although an earlier one failed; entries that complete before the
// references of their stream; a "synced until" that covers the group's own references; files that
// are not synced, or not dropped from the page cache, before the log or its headers are read; files
// released one group too early; file numbers that are reused before the removal of the files is
// synced. It does not detect a stale salt alone, because LSNs are reused only where there was no
// complete group.
func TestHistory(t *testing.T) {
	seeds, backlogs, prepared := 0, 0, 0
	for seed := range testkit.Seeds(t, 400, 40) {
		synctest.Test(t, func(t *testing.T) {
			h := newHistory(t, seed)
			defer func() {
				if t.Failed() {
					t.Logf("seed %d:\n%s\nreplay: CHRONIK_SEED=%d go test -count=30 -run 'TestHistory$' ./internal/storage/wal", seed, strings.Join(h.trace, "\n"), seed)
				}
			}()
			h.run()
			if seeds++; h.hadBacklog.Load() {
				backlogs++
			}
			if h.hadPrepared.Load() {
				prepared++
			}
		})
		if t.Failed() {
			return
		}
	}
	if seeds >= 40 && (backlogs < seeds/4 || prepared < seeds/10) {
		t.Errorf("of %d histories, only %d had a backlog and %d a prepared group", seeds, backlogs, prepared)
	}
}

const historyDir = "data/wal"

// history is one run: the machine, the log, and what the log has reported as durable.
type history struct {
	t       *testing.T
	rng     *rand.Rand
	disk    *vfstest.Mem
	log     *wal.Log
	faulty  *vfstest.Fault // over disk
	slow    bool           // syncs take time, so that groups gather
	behind  bool           // a few records count as a backlog
	direct  bool           // large groups are written past the page cache
	closing bool
	ailing  bool // a sync of this process will fail
	fatals  int  // of this process
	trace   []string

	hadBacklog  atomic.Bool // an entry was stored by reference because the disk was behind
	hadPrepared atomic.Bool

	groupMax  int
	fileSize  int64
	filesMax  int
	reference int64

	mu struct {
		sync.Mutex
		entries map[string]*historyEntry // by head: all records that may be in the log
	}
	serial  int
	durable wal.LSN // the log's end when opened, or a later WaitDurable
	from    wal.LSN // the owner's checkpoint: earlier records were released
	clean   wal.LSN // the end of the log after a clean close, according to the checkpoint; else 0
}

// historyEntry is a record submitted in the current timeline.
type historyEntry struct {
	stream   string
	body     string
	lsn      wal.LSN // 0 until Submit returned
	promised bool    // reported durable
	found    bool    // in the last replay
}

func newHistory(t *testing.T, seed uint64) *history {
	rng := rand.New(rand.NewPCG(seed, 0xA1))
	h := &history{
		t: t, rng: rng, disk: vfstest.NewMem(0), slow: rng.IntN(2) == 0, durable: 1,
		fileSize: int64(8+rng.IntN(40)) << 10, filesMax: 2 + rng.IntN(4), reference: int64(1+rng.IntN(4)) << 10,
	}
	h.behind, h.direct = seed%2 == 1, seed%3 == 0
	if h.groupMax = 4 << 10; seed%4 == 2 { // groups of several pages gather during the syncs
		h.groupMax, h.fileSize, h.reference, h.slow = 24<<10, 4*h.fileSize, 5<<10, true
	}
	h.mu.entries = map[string]*historyEntry{}
	return h
}

func (h *history) note(format string, args ...any) {
	h.trace = append(h.trace, fmt.Sprintf(format, args...))
}

// die accepts the errors that a history may cause: those of a killed process, and of one with a
// failed sync.
func (h *history) die(err error) {
	switch {
	case errors.Is(err, vfstest.ErrKilled), h.ailing && errors.Is(err, syscall.EIO):
	case h.closing && errors.Is(err, syscall.ENOSPC): // Close does not wait for space
	default:
		h.t.Errorf("unexpected error: %v", err)
	}
}

// fatal checks that Fatal is called once per process.
func (h *history) fatal(err error) {
	h.die(err)
	if h.fatals++; h.fatals > 1 {
		h.t.Errorf("Fatal called again: %v", err)
	}
}

func (h *history) run() {
	defer func() {
		if h.t.Failed() && h.log != nil {
			h.disk.Kill()
			_ = h.log.Close() // ends its goroutines
		}
	}()
	h.die(errors.Join(h.disk.MkdirAll("data"), h.disk.SyncDir("/"), vfstest.ErrKilled)) // the owner's directory
	if h.rng.IntN(4) > 0 {
		h.addSpare()
	}
	for range 4 + h.rng.IntN(6) {
		if l := h.open(true); l != nil {
			h.work(l)
		}
		if h.t.Failed() {
			return
		}
	}
	if l := h.open(false); l != nil {
		h.note("last: %d records", len(h.mu.entries))
		h.die(errors.Join(l.Close(), vfstest.ErrKilled))
	}
}

// addSpare creates a preallocated file. Only such files are reused, and a log whose files are as
// small as here preallocates none before it has one.
func (h *history) addSpare() {
	if err := h.disk.MkdirAll(historyDir); err != nil {
		h.t.Fatal(err)
	}
	f, err := h.disk.Create(path.Join(historyDir, "00000001.wal"))
	if err != nil {
		h.t.Fatal(err)
	}
	_, err = f.WriteAt(make([]byte, h.fileSize), 0)
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		h.t.Fatal(err)
	}
}

// open recovers the log and compares it with the model; nil if the process crashed.
func (h *history) open(mayDie bool) *wal.Log {
	if mayDie && h.rng.IntN(4) == 0 {
		h.disk.KillAfter(1+h.rng.Int64N(30), rand.New(rand.NewPCG(h.rng.Uint64(), 0)))
	}
	h.faulty, h.ailing, h.closing, h.fatals = vfstest.NewFault(h.disk, clock.System{}), false, false, 0
	if err := h.settle(); err != nil {
		h.die(err)
		h.crash()
		return nil
	}
	if h.slow {
		h.faulty.Add(vfstest.Rule{Op: vfstest.OpSync, Delay: time.Millisecond})
	}
	l, err := wal.Open(wal.Options{
		FS: h.faulty, Dir: historyDir, FileSize: h.fileSize, FilesMax: h.filesMax, ReferenceBytes: h.reference,
		GroupBytesMax: h.groupMax, From: h.from, Clean: h.clean, Fatal: h.fatal,
		SparesCache: func() bool { return h.direct },
	})
	if err == nil {
		h.log = l
		if h.behind {
			wal.ShrinkBacklog(l)
		}
		if err = h.compare(l); err != nil {
			_ = l.Close() // the first error is the one to report
		}
	}
	if errors.Is(err, vfstest.ErrKilled) {
		h.note("died while opening")
		h.crash()
		return nil
	}
	if err != nil {
		h.t.Fatalf("open: %v", err)
	}
	return l
}

// settle syncs the files with bodies, as their owner must after a crash.
func (h *history) settle() error {
	names, err := h.disk.ReadDir("data")
	if err != nil {
		return err
	}
	for _, name := range names {
		if !strings.HasPrefix(name, "segment") {
			continue
		}
		f, err := h.disk.OpenReadWrite(path.Join("data", name))
		if err != nil {
			return err
		}
		if err := errors.Join(f.Sync(), f.DropCache(0, 0), f.Close()); err != nil {
			return err
		}
	}
	return h.disk.SyncDir("data")
}

func (h *history) compare(l *wal.Log) error {
	end := l.Next()
	h.note("opened from %d: ends at %d, clean %v", max(h.from, h.clean), end, l.Clean())
	next := max(h.from, h.clean, 1)
	broken := map[string]wal.LSN{} // by stream: the first record whose body is missing
	for _, e := range h.mu.entries {
		e.found = false
	}
	err := l.Replay(h.from, func(r wal.Record) error {
		if r.LSN != next {
			h.t.Fatalf("replay yields record %d, want %d", r.LSN, next)
		}
		next++
		e, whole, err := h.match(r)
		if err != nil || whole {
			return err
		}
		if r.LSN < r.ReferencesUntil || r.LSN < h.durable {
			h.t.Fatalf("the body of record %d is broken although references below %d were synced, or records below %d durable", r.LSN, r.ReferencesUntil, h.durable)
		}
		if broken[e.stream] == 0 {
			broken[e.stream] = r.LSN
		}
		return nil
	})
	if err != nil {
		return err
	}
	if next != end {
		h.t.Fatalf("replay ends at %d, the log at %d", next, end)
	}
	if end < h.durable {
		h.t.Fatalf("the log ends at %d, but all below %d was durable", end, h.durable)
	}
	for head, e := range h.mu.entries {
		behind := broken[e.stream] != 0 && e.lsn >= broken[e.stream]
		switch gone := e.lsn < max(h.from, h.clean); {
		case !gone && e.promised && (!e.found || behind):
			h.t.Fatalf("durable record %d (%s) is missing; broken bodies: %v", e.lsn, head, broken)
		case gone, !e.found, behind:
			delete(h.mu.entries, head) // must not reappear
		}
	}
	if len(broken) > 0 { // the owner makes a checkpoint and drops what follows
		h.from, h.clean = end, 0
	}
	h.durable = end
	return nil
}

// match compares a record with the entry submitted under its head. whole is false if its body in
// another file does not match.
func (h *history) match(r wal.Record) (e *historyEntry, whole bool, err error) {
	head, body, _ := strings.Cut(string(r.Data), "|")
	e = h.mu.entries[head]
	if e == nil || e.lsn != r.LSN {
		h.t.Fatalf("record %d is %.60q, which was not submitted there", r.LSN, r.Data)
	}
	e.found = true
	if !r.ByReference {
		if body != e.body {
			h.t.Fatalf("record %d (%s) has a wrong body of %d bytes, want %d bytes", r.LSN, head, len(body), len(e.body))
		}
		return e, true, nil
	}
	var serial int
	var name string
	var at, length int64
	var sum uint32
	if _, err := fmt.Sscanf(head, "%d %s %d %d %d", &serial, &name, &at, &length, &sum); err != nil {
		h.t.Fatalf("record %d: %q: %v", r.LSN, head, err)
	}
	f, err := h.disk.Open(path.Join("data", name))
	if errors.Is(err, fs.ErrNotExist) {
		return e, false, nil
	}
	if err != nil {
		return e, false, err
	}
	defer f.Close()
	b := make([]byte, length)
	if _, err := f.ReadAt(b, at); err != nil && err != io.EOF {
		return e, false, err
	}
	return e, crc32.ChecksumIEEE(b) == sum, nil
}

// work runs several writers until they are done or the process dies, and ends the process.
func (h *history) work(l *wal.Log) {
	if h.rng.IntN(3) > 0 {
		h.disk.KillAfter(1+h.rng.Int64N(150), rand.New(rand.NewPCG(h.rng.Uint64(), 0)))
	}
	switch h.rng.IntN(6) {
	case 0:
		h.note("a sync fails")
		h.ailing = true
		h.faulty.Add(vfstest.Rule{Op: vfstest.OpSync | vfstest.OpSyncDir, After: h.rng.IntN(40), Times: 1, Err: syscall.EIO})
	case 1:
		h.note("no space for a while")
		h.disk.SetCapacity(h.disk.Used() + h.rng.Int64N(2*h.fileSize))
		defer time.AfterFunc(time.Second, func() { h.disk.SetCapacity(0) }).Stop()
		defer func() { h.disk.SetCapacity(0) }()
	}
	var writers, owner sync.WaitGroup
	for range 1 + h.rng.IntN(3) {
		writers.Go(h.newWriter(l).run)
	}
	stop := make(chan struct{})
	rng := rand.New(rand.NewPCG(h.rng.Uint64(), 1))
	died := h.disk.Died()
	owner.Go(func() { h.release(l, died, rng, stop) })
	writers.Wait()
	closed := h.rng.IntN(3) == 0
	if !closed {
		h.crash()
	}
	h.closing = true
	err := l.Close() // may wait for Release; after a crash only the goroutines must end
	close(stop)
	owner.Wait()
	if closed && err == nil {
		end := l.Next()
		h.note("closed at %d", end)
		h.from, h.clean, h.durable = end, end, end
		if h.rng.IntN(2) == 0 {
			h.disk = h.disk.Kill() // the next process
			return
		}
	}
	if err != nil {
		h.die(err)
	}
	if closed {
		h.crash()
	}
}

// release makes a durable checkpoint and calls Release from time to time.
func (h *history) release(l *wal.Log, died <-chan struct{}, rng *rand.Rand, stop chan struct{}) {
	l.Release(max(h.from, h.clean))
	for {
		select {
		case <-stop:
			return
		case <-time.After(time.Duration(rng.IntN(4)) * time.Millisecond):
		}
		from := l.Durable()
		select {
		case <-died:
			l.Release(from) // lets a blocked writer find out that the process is dead
			continue
		default:
		}
		if rng.IntN(2) == 0 {
			from -= min(from-1, wal.LSN(rng.IntN(20)))
		}
		if from > max(h.from, h.clean) {
			h.from, h.clean = from, 0
			l.Release(from)
		}
	}
}

// crash kills the process, unless it is dead, and may cut the power.
func (h *history) crash() {
	switch h.rng.IntN(4) {
	case 0:
		h.note("kill; durable to %d", h.durable)
		h.disk = h.disk.Kill()
	case 1:
		h.note("kill, then power loss; durable to %d", h.durable)
		h.disk = h.disk.Kill().PowerLoss(h.rng)
	default:
		h.note("power loss; durable to %d", h.durable)
		h.disk = h.disk.PowerLoss(h.rng)
	}
}
