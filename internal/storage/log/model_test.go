package log

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/testing/vfstest"
)

// walOp is an operation as in the store's WAL.
type walOp struct {
	kind   string // append, reference, compacted, compacted reference, epoch, truncate, reset, start
	batch  []byte
	gap    CompactedRange // of a compacted range; without its batches if they are logged by reference
	at     Placement
	epoch  kafka.EpochOffset
	offset kafka.Offset
	base   Checkpoint // synced state, for truncate
	gen    uint64
}

// sent is an accepted batch of an idempotent producer.
type sent struct {
	id    kafka.ProducerID
	epoch kafka.ProducerEpoch
	first int32
	n     int32
	at    kafka.Offset
	txn   bool
	ends  bool // a marker
	abort bool
}

// machine compares a log with a model through crashes. It acts as the store and keeps a WAL that
// survives them.
type machine struct {
	rt  *rapid.T
	fs  *vfstest.Mem
	l   *Log
	cfg Config

	wal        []walOp
	checkpoint Checkpoint
	lastEpoch  kafka.EpochOffset // from the checkpoint

	batches [][]byte // the whole content, from the first segment ever deleted on
	start   kafka.Offset
	end     kafka.Offset
	epochs  epochHistory
	sent    []sent
	gen     uint64
	stamp   int64
	// Producers below it wrote only to deleted segments, so a rebuild may or may not know them.
	producer  kafka.ProducerID
	uncertain bool
	logged    strings.Builder
}

func newMachine(rt *rapid.T) *machine {
	m := &machine{rt: rt, fs: vfstest.NewMem(0), lastEpoch: kafka.EpochOffset{Epoch: -1}}
	m.cfg = Config{
		SegmentBytes:       int64(rapid.SampledFrom([]int{700, 3000, 50000}).Draw(rt, "segment bytes")),
		IndexIntervalBytes: int64(rapid.SampledFrom([]int{1, 150, 4096}).Draw(rt, "interval")),
		TailAfter:          rapid.IntRange(0, 3).Draw(rt, "tail after"),
	}
	m.check(m.fs.MkdirAll("data/partitions"))
	for _, dir := range []string{"data", "."} {
		m.check(m.fs.SyncDir(dir))
	}
	m.open(false)
	return m
}

// killed is the panic value if the process dies during an action.
type killed struct{}

func (m *machine) check(err error) {
	m.rt.Helper()
	if errors.Is(err, vfstest.ErrKilled) {
		panic(killed{})
	}
	if err != nil {
		m.rt.Fatal(err)
	}
}

// open opens the log like the store: at the checkpoint or the base of the last truncation, followed
// by replay.
func (m *machine) open(unclean bool) {
	from, ops := m.checkpoint, m.wal
	for i := range m.wal {
		switch op := &m.wal[i]; op.kind {
		case "truncate":
			from, ops = op.base, m.wal[i:]
		case "reset":
			from, ops = Checkpoint{Segment: op.offset, EndOffset: op.offset, LogStart: op.offset, Generation: op.gen}, m.wal[i+1:]
		}
	}
	o := options(m.fs, m.cfg)
	o.Clock = idleClock{}
	o.Checkpoint, o.Unclean, o.Logger = &from, unclean, testLogger(&m.logged)
	l, err := Open(o)
	m.check(err)
	m.l = l
	l.files.SparesCache = func() bool { return m.end%16 > 2 }
	defer func() {
		if p := recover(); p != nil {
			_ = l.Close()
			panic(p)
		}
	}()
	if m.lastEpoch.Epoch > l.Epoch().Epoch && m.lastEpoch.Offset <= l.LogEnd() { // otherwise its operation is replayed
		m.check(l.StartEpoch(m.lastEpoch.Epoch, m.lastEpoch.Offset))
	}
	for _, op := range ops {
		switch op.kind {
		case "append":
			_, err = l.Replay(bytes.Clone(op.batch), op.at.Base, op.at.Position)
		case "reference":
			_, err = l.ReplayReference(nil, op.at.Base, op.at.Position, op.at.Length, op.at.CRC)
		case "compacted", "compacted reference":
			if op.at.EndOffset <= l.LogEnd() {
				continue
			}
			if op.kind == "compacted" {
				op.gap.Batches = bytes.Clone(op.gap.Batches)
				_, err = l.ReplayCompacted(&op.gap, op.at.Base, op.at.Position)
			} else {
				_, err = l.ReplayReference(&op.gap, op.at.Base, op.at.Position, op.at.Length, op.at.CRC)
			}
		case "epoch":
			if op.epoch.Epoch > l.Epoch().Epoch {
				err = l.StartEpoch(op.epoch.Epoch, op.epoch.Offset)
			}
		case "truncate":
			_, err = l.TruncateTo(op.offset)
		case "start":
			err = l.SetLogStart(op.offset)
		}
		if err != nil && !errors.Is(err, vfstest.ErrKilled) {
			m.rt.Fatalf("replay %s %+v: %v", op.kind, op.at, err)
		}
		m.check(err)
	}
	m.check(l.FinishRecovery())
	if unclean {
		_, err := l.Sync()
		m.check(err)
		m.takeCheckpoint()
	}
	m.fs.KillAfter(1<<40, nil)
	m.compare()
}

func (m *machine) takeCheckpoint() {
	m.checkpoint = m.l.Synced()
	m.lastEpoch = kafka.EpochOffset{Epoch: -1}
	for _, e := range m.l.Epochs() { // epochs that begin after the synced end are in the WAL
		if e.Offset <= m.checkpoint.EndOffset {
			m.lastEpoch = e
		}
	}
	for i := len(m.wal) - 1; i >= 0; i-- {
		if m.wal[i].kind == "truncate" || m.wal[i].kind == "reset" {
			m.wal = m.wal[i+1:]
			break
		}
	}
	// Everything after the synced end must be replayed.
	m.wal = slices.DeleteFunc(m.wal, func(op walOp) bool {
		switch op.kind {
		case "append", "reference", "compacted", "compacted reference":
			return op.at.EndOffset <= m.checkpoint.EndOffset || op.at.Generation < m.checkpoint.Generation
		case "epoch":
			return op.epoch.Offset <= m.checkpoint.EndOffset // the checkpoint includes it
		}
		return true
	})
}

// compare compares the log with the model.
func (m *machine) compare() {
	m.rt.Helper()
	l := m.l
	if l.LogEnd() != m.end || l.LogStart() != m.start || l.Generation() != m.gen {
		m.rt.Fatalf("log [%d, %d) generation %d, want [%d, %d) generation %d", l.LogStart(), l.LogEnd(), l.Generation(), m.start, m.end, m.gen)
	}
	// Epochs that end at the log's start may still be known.
	got, wanted := epochHistory(l.Epochs()), slices.Clone(m.epochs)
	got.truncateStart(m.start)
	wanted.truncateStart(m.start)
	if fmt.Sprint(got) != fmt.Sprint(wanted) {
		m.rt.Fatalf("epochs %v, want %v", got, wanted)
	}
	var want []byte
	for _, b := range m.batches {
		if record.Batch(b).NextOffset() > m.start {
			want = append(want, b...)
		}
	}
	if m.start < m.end {
		if got := readAll(m.rt, l, m.start, 700); !bytes.Equal(got, want) {
			m.rt.Fatalf("%d bytes, want %d", len(got), len(want))
		}
	}
	if err := l.Verify(context.Background(), func(c *Corruption) { m.rt.Errorf("verify: %v", c) }); err != nil {
		m.rt.Error(err)
	}
	if s := m.logged.String(); strings.Contains(s, "level=WARN") && !strings.Contains(s, "killed") {
		m.rt.Fatalf("damage after a crash: %s", s)
	}
	m.l.mu.Lock()
	first := m.end
	if len(m.l.mu.segments) > 0 {
		first = m.l.mu.segments[0].base
	}
	m.l.mu.Unlock()
	for _, s := range m.sent {
		if s.at < first && s.id >= m.producer {
			m.producer = s.id + 1
		}
	}
	m.compareTransactions()
}

// compareTransactions derives open and aborted transactions from the list of sent batches.
func (m *machine) compareTransactions() {
	m.rt.Helper()
	open := map[kafka.ProducerID]kafka.Offset{}
	var aborted []string
	if m.uncertain || slices.ContainsFunc(m.sent, func(s sent) bool { return s.id < m.producer }) {
		return
	}
	for _, s := range m.sent {
		first, isOpen := open[s.id]
		switch {
		case s.ends && isOpen:
			if s.abort {
				aborted = append(aborted, fmt.Sprint(s.id, first, s.at))
			}
			delete(open, s.id)
		case s.txn && !isOpen:
			open[s.id] = s.at
		}
	}
	unstable := kafka.NoOffset
	for _, first := range open {
		if unstable == kafka.NoOffset || first < unstable {
			unstable = first
		}
	}
	m.l.OnHighWatermark(m.end)
	if unstable != kafka.NoOffset {
		unstable = max(unstable, m.start)
	}
	if got := m.l.FirstUnstable(); got != unstable {
		m.rt.Fatalf("first unstable offset %d, want %d", got, unstable)
	}
	// Transactions in deleted segments may be listed or not.
	list, err := m.l.AbortedTransactions(m.start, m.end)
	m.check(err)
	var got []string
	for _, a := range list {
		got = append(got, fmt.Sprint(a.ProducerID, a.FirstOffset, a.LastOffset))
	}
	want := slices.DeleteFunc(aborted, func(s string) bool {
		var id, first, last kafka.Offset
		_, _ = fmt.Sscan(s, &id, &first, &last)
		return last < m.start
	})
	if fmt.Sprint(got) != fmt.Sprint(want) {
		m.rt.Fatalf("aborted %v, want %v", got, want)
	}
}

func (m *machine) epoch() kafka.LeaderEpoch { return max(m.epochs.last().Epoch, 0) }

// try runs an action and reports whether the process died.
func (m *machine) try(do func()) (died bool) {
	defer func() {
		if p := recover(); p != nil {
			if _, died = p.(killed); !died {
				panic(p)
			}
		}
	}()
	do()
	select {
	case <-m.fs.Died(): // in a call whose error does not matter
		return true
	default:
		return false
	}
}

func (m *machine) rng() *rand.Rand {
	return rand.New(rand.NewPCG(rapid.Uint64().Draw(m.rt, "seed"), 1))
}

// crash ends the process and starts the next one, which may die during recovery.
func (m *machine) crash(power bool) {
	doomed := rapid.IntRange(0, 12).Draw(m.rt, "recovery dies at")
	for again := true; again; {
		m.logged.Reset()
		if power {
			m.fs = m.fs.PowerLoss(m.rng())
		} else {
			m.fs = m.fs.Kill()
		}
		_ = m.l.Close()
		if doomed > 0 {
			m.fs.KillAfter(int64(doomed), m.rng())
			doomed = 0
		}
		again = m.try(func() { m.open(true) })
		m.fs.KillAfter(1<<40, nil)
	}
}

func (m *machine) actions() map[string]func(*rapid.T) {
	return map[string]func(*rapid.T){
		"append":      m.appendPlain,
		"append more": m.appendPlain,
		"idempotent":  m.appendIdempotent,
		"end":         m.endTransaction,
		"epoch":       m.startEpoch,
		"truncate":    m.truncate,
		"reset":       m.reset,
		"log start":   m.setLogStart,
		"compacted":   m.appendCompacted,
		"skip":        m.appendCompacted,
		"roll":        func(*rapid.T) { m.check(m.l.Roll()) },
		"sync oldest": func(rt *rapid.T) {
			_, _, err := m.l.SyncOldest()
			m.check(err)
			if rapid.Bool().Draw(rt, "checkpoint") {
				m.takeCheckpoint()
			}
		},
		"snapshot": func(*rapid.T) { m.check(m.l.Snapshot()) },
		"reopen": func(*rapid.T) {
			_, err := m.l.Sync()
			m.check(err)
			m.check(m.l.Snapshot())
			m.takeCheckpoint()
			m.check(m.l.Close())
			m.open(false)
		},
	}
}

// lose appends a batch that never gets into the WAL, may sync it, and crashes.
func (m *machine) lose(rt *rapid.T) {
	b := record.NewBuilder()
	b.ProducerID, b.ProducerEpoch, b.BaseSequence = m.producer+kafka.ProducerID(rapid.IntRange(1, 3).Draw(rt, "producer")), 9, 0
	b.Transactional = true
	for range rapid.IntRange(1, 3).Draw(rt, "records") {
		b.Add(m.stamp+1000, nil, []byte("lost"))
	}
	if rapid.Bool().Draw(rt, "new epoch") {
		m.check(m.l.StartEpoch(m.epoch()+7, m.end))
	}
	if _, err := m.l.Append(b.Build(), max(m.l.Epoch().Epoch, 0), record.FromClient); err != nil && !errors.Is(err, kafka.ErrInvalidTxnState) {
		rt.Fatal(err)
	}
	for _, do := range []func() error{m.l.Roll, func() error { _, err := m.l.Sync(); return err }, m.l.Snapshot} {
		if rapid.Bool().Draw(rt, "then") {
			m.check(do())
		}
	}
	m.crash(rapid.Bool().Draw(rt, "power"))
}

// TestModel runs random histories with crashes between and during operations.
func TestModel(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		m := newMachine(rt)
		actions := m.actions()
		names := slices.Sorted(maps.Keys(actions))
		actions["compare"] = func(*rapid.T) { m.compare() }
		actions["kill"] = func(*rapid.T) { m.crash(false) }
		actions["power"] = func(*rapid.T) { m.crash(true) }
		actions["kill, then power"] = func(*rapid.T) { m.fs = m.fs.Kill(); m.crash(true) }
		actions["lose"] = m.lose
		actions["die in"] = func(rt *rapid.T) {
			do := actions[rapid.SampledFrom(names).Draw(rt, "action")]
			m.fs.KillAfter(int64(rapid.IntRange(1, 12).Draw(rt, "operations")), m.rng())
			died := m.try(func() { do(rt) })
			m.fs.KillAfter(1<<40, nil)
			if died {
				m.crash(rapid.Bool().Draw(rt, "power"))
			}
		}
		rt.Repeat(actions)
		m.compare()
		_ = m.l.Close()
	})
}
