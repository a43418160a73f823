package log

import (
	"fmt"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// TestTruncationKeepsProducers truncates logs to any offset, after records were deleted, the log
// was opened again, also after a power loss, or was compacted. The producers are in the state that
// they had at that offset, those whose records were all deleted included.
func TestTruncationKeepsProducers(t *testing.T) {
	for seed := range testkit.Seeds(t, 200, 60) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			h := &snapshotHistory{t: t, rng: rand.New(rand.NewPCG(seed, 5)), fs: durableDir(t), at: map[kafka.Offset]string{}}
			defer func() {
				for _, line := range h.trace {
					if t.Failed() {
						t.Log(line)
					}
				}
			}()
			h.o = options(h.fs, Config{SegmentBytes: 700, IndexIntervalBytes: 200})
			h.l = openFresh(t, h.o)
			h.at[0] = h.state()
			for range 150 {
				h.step()
			}
		})
	}
}

// durableDir returns a file system with a durable directory for partitions.
func durableDir(t *testing.T) *vfstest.Mem {
	fs := vfstest.NewMem(0)
	for _, err := range []error{fs.MkdirAll("data/partitions"), fs.SyncDir("."), fs.SyncDir("data")} {
		if err != nil {
			t.Fatal(err)
		}
	}
	return fs
}

type snapshotHistory struct {
	t     *testing.T
	rng   *rand.Rand
	fs    *vfstest.Mem
	o     Options
	l     *Log
	at    map[kafka.Offset]string // the state of the producers, by log end
	trace []string
}

// state describes the producers.
func (h *snapshotHistory) state() string {
	var all []string
	for _, p := range h.l.ProducerStates() {
		all = append(all, fmt.Sprint(p.ID, "/", p.Epoch, " ", p.LastSequence, " ", p.TransactionStart))
	}
	return strings.Join(all, ", ")
}

func (h *snapshotHistory) note(format string, args ...any) {
	h.trace = append(h.trace, fmt.Sprintf(format, args...))
}

func (h *snapshotHistory) step() {
	end, start := h.l.LogEnd(), h.l.LogStart()
	switch r := h.rng.IntN(100); {
	case r < 70:
		h.produce()
		h.at[h.l.LogEnd()] = h.state()
	case r < 80:
		if _, err := h.l.Sync(); err != nil {
			h.t.Fatal(err)
		}
		if h.rng.IntN(2) == 0 {
			if err := h.l.Snapshot(); err != nil {
				h.t.Fatal(err)
			}
		}
	case r < 86:
		h.deleteTo(start + kafka.Offset(h.rng.Int64N(int64(end-start)+1)))
	case r < 93:
		to := start + kafka.Offset(h.rng.Int64N(int64(end-start)+1))
		h.note("truncate %d to %d to %d", start, end, to)
		if _, err := h.l.TruncateTo(to); err != nil {
			h.t.Fatal(err)
		}
		if got := h.state(); got != h.at[to] {
			h.t.Fatalf("after a truncation to offset %d, the producers are %s, not %s", to, got, h.at[to])
		}
	default:
		h.reopen()
	}
}

// produce appends a record of a producer, one of a transaction, or the end of a transaction. Each
// producer is active only for a while.
func (h *snapshotHistory) produce() {
	id := kafka.ProducerID(int(h.l.LogEnd())/15*3 + h.rng.IntN(3))
	p := h.l.mu.producers.get(id)
	var err error
	if p.txnFirst != kafka.NoOffset && h.rng.IntN(3) > 0 {
		err = end(h.l, id, p.epoch, record.ControlCommit, 1)
		h.l.OnHighWatermark(h.l.LogEnd())
	} else {
		_, err = produce(h.l, id, 0, p.lastSequence()+1, id%3 == 0)
	}
	if err != nil {
		h.t.Fatal(err)
	}
}

// deleteTo deletes records as package store does it.
func (h *snapshotHistory) deleteTo(offset kafka.Offset) {
	h.note("delete up to %d", offset)
	if _, err := h.l.Sync(); err != nil {
		h.t.Fatal(err)
	}
	if err := h.l.SetLogStart(offset); err != nil {
		h.t.Fatal(err)
	}
	if _, err := h.l.DropBelowLogStart(); err != nil {
		h.t.Fatal(err)
	}
	h.l.mu.Lock()
	defer h.l.mu.Unlock()
	if n, most := len(h.l.mu.snapshots), len(h.l.mu.segments)+snapshotsKept+1; n > most {
		h.t.Fatalf("%d snapshots of %d segments: %d", n, most-snapshotsKept-1, h.l.mu.snapshots)
	}
}

// reopen opens the log at its synced end, perhaps after a power loss.
func (h *snapshotHistory) reopen() {
	c, err := h.l.Sync()
	if err != nil {
		h.t.Fatal(err)
	}
	h.o.Checkpoint, h.o.Unclean = &c, h.rng.IntN(2) == 0
	if h.o.Unclean {
		h.fs = h.fs.PowerLoss(h.rng)
	}
	_ = h.l.Close()
	h.o.FS = h.fs
	h.note("reopen from %d to %d, unclean: %v", c.LogStart, c.EndOffset, h.o.Unclean)
	h.l = openFresh(h.t, h.o)
	if got := h.state(); got != h.at[c.EndOffset] {
		h.t.Fatalf("after a start at offset %d, the producers are %s, not %s", c.EndOffset, got, h.at[c.EndOffset])
	}
}

// Snapshots from before a reset must not count after it, even if a power loss undid their removal.
func TestSnapshotsBeforeReset(t *testing.T) {
	fs := durableDir(t)
	o := options(fs, Config{SegmentBytes: 300})
	l := openFresh(t, o)
	for i := range int32(20) {
		if _, err := produce(l, 7, 0, i, false); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := l.Sync(); err != nil {
		t.Fatal(err)
	}
	names, err := fs.ReadDir(o.Dir)
	if err != nil {
		t.Fatal(err)
	}
	old := slices.DeleteFunc(names, func(name string) bool { return path.Ext(name) != snapshotSuffix })
	if len(old) < 3 {
		t.Fatalf("snapshots: %v", old)
	}
	if err := l.Reset(l.LogEnd()); err != nil {
		t.Fatal(err)
	}
	c := l.Synced()
	_ = l.Close()
	fs = fs.PowerLoss(nil) // nothing of the removal was synced
	if names, _ = fs.ReadDir(o.Dir); !slices.Contains(names, old[0]) {
		t.Fatalf("%s was removed", old[0])
	}
	o.FS, o.Checkpoint, o.Unclean = fs, &c, true
	l = openFresh(t, o)
	if n := l.producerCount(); n > 0 {
		t.Errorf("%d producers from before a reset", n)
	}
}

// The snapshot at the start of a segment is lost, and then the older segments are deleted.
func TestProducersOutlastALostSnapshot(t *testing.T) {
	for _, loss := range []string{"crash before its sync", "damage found by a start", "damage found by the scrub"} {
		fs := durableDir(t)
		o := options(fs, Config{})
		l := openFresh(t, o)
		check := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		sync := func() {
			_, err := l.Sync()
			check(err)
		}
		write := func(producer kafka.ProducerID) {
			_, err := produce(l, producer, 0, 0, false)
			check(err)
			sync()
		}
		reopen := func() {
			c := l.Synced()
			fs = fs.Kill()
			o.FS, o.Checkpoint, o.Unclean = fs, &c, true
			l = openFresh(t, o)
		}
		write(7)
		check(l.Roll())
		next := l.LogEnd()
		if loss != "crash before its sync" {
			write(8)
			check(fs.Corrupt(l.snapshotPath(next), 20, 1))
		}
		if loss == "damage found by the scrub" {
			check(l.scrubSnapshots())
		} else {
			reopen()
		}
		write(9)
		check(l.SetLogStart(next))
		_, err := l.DropBelowLogStart()
		check(err)
		reopen()
		if !l.HasProducer(7) {
			t.Errorf("%s: the idle producer is forgotten, so its retry would be stored again", loss)
		}
	}
}

// A snapshot does not count if records between it and the first segment are deleted: a transaction
// that is open there would never end.
func TestSnapshotBeforeDeletedRecords(t *testing.T) {
	l := openFresh(t, options(vfstest.NewMem(0), Config{SegmentBytes: 300}))
	for i := range int32(40) {
		_, err := produce(l, 7, 0, i, false)
		switch i {
		case 0:
			_, err = produce(l, 9, 0, 0, true)
		case 12:
			err = end(l, 9, 0, record.ControlCommit, 1)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if _, err := l.Sync(); err != nil {
		t.Fatal(err)
	}
	// Earlier releases kept only the last snapshots.
	all := l.mu.snapshots
	early, last := all[1], all[len(all)-1]
	if early < 2 || early > 12 || last < 30 {
		t.Fatalf("snapshots: %d", all)
	}
	l.mu.snapshots = []kafka.Offset{early, last}
	if err := l.SetLogStart(20); err != nil {
		t.Fatal(err)
	}
	if _, err := l.DropBelowLogStart(); err != nil {
		t.Fatal(err)
	}
	if _, err := l.TruncateTo(25); err != nil {
		t.Fatal(err)
	}
	l.OnHighWatermark(25)
	if first := l.FirstUnstable(); first != kafka.NoOffset {
		t.Errorf("a transaction is open from offset %d on", first)
	}
}

// A snapshot that could not be removed is removed by a later truncation, because it would describe
// another history.
func TestSnapshotsThatCannotBeRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := vfstest.NewMem(0)
		fault := vfstest.NewFault(mem, clock.System{})
		o := options(fault, Config{})
		l := openFresh(t, o)
		fault.Add(vfstest.Rule{Path: "*" + snapshotSuffix, Op: vfstest.OpRemove, Err: syscall.EACCES})
		failed := false
		for i := range int32(6) {
			if _, err := produce(l, 7, 0, i, false); err != nil {
				t.Fatal(err)
			}
			failed = l.Snapshot() != nil || failed
		}
		fault.Clear()
		if _, err := l.TruncateTo(1); err != nil || !failed {
			t.Fatal(err, failed)
		}
		names, err := mem.ReadDir(o.Dir)
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range names {
			if at, ok := parseName(name, snapshotSuffix); ok && at > 1 {
				t.Errorf("%s is left", name)
			}
		}
	})
}
