package store

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/storage/log"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// TestCrashes changes a few partitions at random, kills the process at a random call, with or
// without a power loss, reopens the store and compares it with a model: nothing durable is missing,
// and there is nothing that was not written.
func TestCrashes(t *testing.T) {
	for seed := range testkit.Seeds(t, 100, 50) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newCrashHistory(t, seed, false)
				for range 5 {
					h.live()
					h.crash()
				}
				h.s.Close()
			})
		})
	}
}

type model struct {
	start   kafka.Offset
	values  []string // by offset from base on
	base    kafka.Offset
	durable kafka.Offset // known to be durable
	epoch   kafka.LeaderEpoch
	exists  bool
	unsure  bool // a change was in progress when the process died
}

func (m *model) end() kafka.Offset { return m.base + kafka.Offset(len(m.values)) }

type crashHistory struct {
	t      *testing.T
	rng    *rand.Rand
	fs     *vfstest.Mem
	s      *Store
	models map[int]*model
	serial int

	saturated bool // appends come faster than the disk takes them
	direct    bool // from the next start on, most writes go past the page cache
}

func newCrashHistory(t *testing.T, seed uint64, saturated bool) *crashHistory {
	h := &crashHistory{t: t, rng: rand.New(rand.NewPCG(seed, 7)), fs: vfstest.NewMem(0), models: map[int]*model{}}
	h.saturated = saturated
	for n := range 3 {
		h.models[n] = &model{}
	}
	h.open()
	return h
}

func (h *crashHistory) open() {
	h.s = openStore(h.t, h.fs, func(o *testOptions) {
		o.Config.WALFileBytes, o.Config.CheckpointBytes = 32<<10, 64<<10
		o.Config.Topic.SegmentBytes = 40 << 10
		o.Config.Topic.IndexIntervalBytes = 1000
		o.RecoverySyncs = h.rng.IntN(3) - 1
		if h.saturated {
			o.FS = vfstest.NewLimited(h.fs, 100e6)
			o.Config.WALReferenceMinBytes, o.TailAfter = 4<<10, 1
			o.Config.WALFileBytes, o.Config.CheckpointBytes, o.Config.Topic.SegmentBytes = 256<<10, 512<<10, 200<<10
		}
		if h.direct {
			o.SparesCache, o.WriteBackBytes = func() bool { return time.Now().UnixMilli()%16 > 2 }, 4<<10
		}
	})
}

// live makes changes until the process dies or enough were made.
func (h *crashHistory) live() {
	if h.rng.IntN(4) > 0 {
		h.fs.KillAfter(1+h.rng.Int64N(400), rand.New(rand.NewPCG(h.rng.Uint64(), 1)))
	}
	for i := range 10 + h.rng.IntN(80) {
		if h.saturated && i%20 == 3 && !h.flood() {
			return
		}
		n := h.rng.IntN(len(h.models))
		m := h.models[n]
		p := h.s.Partition(id(n))
		if p == nil {
			var err error
			if p, err = h.s.CreatePartition(id(n), h.s.o.Config.Topic); err != nil {
				return
			}
			*m = model{exists: true, epoch: kafka.NoLeaderEpoch, unsure: true}
		}
		if !h.step(n, m, p) {
			return
		}
	}
}

func (h *crashHistory) step(n int, m *model, p *Partition) bool {
	switch h.rng.IntN(20) {
	case 0:
		epoch := m.epoch + 1
		if p.StartEpoch(background, epoch) != nil {
			m.unsure = true
			return false
		}
		m.epoch, m.unsure = epoch, false
	case 1:
		if m.end() == m.start {
			return true
		}
		to := m.start + kafka.Offset(h.rng.IntN(int(m.end()-m.start)))
		before := *m
		m.unsure = true
		if p.Truncate(background, to) != nil {
			return false
		}
		*m = before
		m.values = m.values[:to-m.base]
		m.durable, m.epoch = to, p.Epoch().Epoch
	case 2:
		to := m.start + kafka.Offset(h.rng.IntN(int(m.end()-m.start)+1))
		p.SetHighWatermark(to)
		before := *m
		m.unsure = true
		if p.SetLogStart(background, to) != nil {
			return false
		}
		*m = before
		m.start, m.durable = to, max(m.durable, to)
	case 3:
		if h.rng.IntN(3) > 0 {
			return true
		}
		at := m.end() + kafka.Offset(h.rng.IntN(10))
		m.unsure = true
		if p.Reset(background, log.ResetState{Offset: at}) != nil {
			return false
		}
		*m = model{exists: true, start: at, base: at, durable: at, epoch: p.Epoch().Epoch}
	case 4:
		if h.rng.IntN(3) > 0 {
			return true
		}
		m.unsure = true
		if h.s.DeletePartition(background, id(n)) != nil {
			return false
		}
		*m = model{}
	case 5:
		return h.s.Checkpoint() == nil
	case 6, 7:
		return h.waitFor(p, m)
	default:
		for range 1 + h.rng.IntN(6) {
			if !h.append(m, p) {
				return false
			}
		}
	}
	return h.s.failed() == nil
}

func (h *crashHistory) append(m *model, p *Partition) bool {
	size := h.rng.IntN(500)
	if h.rng.IntN(6) == 0 && !h.saturated {
		size = 9<<10 + h.rng.IntN(9<<10) // by reference
	}
	return h.appendSized(m, p, size)
}

func (h *crashHistory) appendSized(m *model, p *Partition, size int) bool {
	h.serial++
	v := fmt.Sprint(h.serial)
	epoch := max(m.epoch, 0)
	r, err := p.Append(batch(size, v), epoch, record.FromClient)
	if err != nil {
		m.values = append(m.values, v) // unless the append fails
		return false
	}
	if r.BaseOffset != m.end() {
		h.t.Fatalf("partition %s: append got offset %d, the log ended at %d", p.ID(), r.BaseOffset, m.end())
	}
	m.epoch = epoch
	m.values = append(m.values, v)
	return true
}

func (h *crashHistory) waitFor(p *Partition, m *model) bool {
	if h.s.wal.WaitDurable(background, h.s.wal.Next()-1) != nil {
		return false
	}
	m.durable, m.unsure = p.DurableEnd(), false
	if m.durable != p.LogEnd() {
		h.t.Fatalf("partition %s: durable up to %d of %d after the WAL was", p.ID(), m.durable, p.LogEnd())
	}
	return true
}

func (h *crashHistory) crash() {
	for n, m := range h.models {
		if p := h.s.Partition(id(n)); p != nil && m.exists && !m.unsure {
			m.durable = max(m.durable, p.DurableEnd())
		}
	}
	loss := rand.New(rand.NewPCG(h.rng.Uint64(), 2))
	how := h.rng.IntN(4)
	switch how {
	case 0:
		h.fs = h.fs.Kill()
	case 1:
		h.fs = h.fs.PowerLoss(loss)
	case 2:
		h.fs = h.fs.Kill().PowerLoss(loss)
	case 3: // kill the process during recovery
		h.fs = h.fs.Kill()
		h.s.Close()
		h.fs.KillAfter(1+h.rng.Int64N(100), loss)
		if s, err := (testOptions{Options: h.s.o}).open(); err == nil {
			s.Close()
		}
		o := h.s.o
		o.FS = h.fs
		if s, err := (testOptions{Options: o}).open(); err == nil {
			s.Close()
		}
		h.fs = h.fs.PowerLoss(rand.New(rand.NewPCG(h.rng.Uint64(), 3)))
	}
	h.s.Close()
	problems := 0
	if _, err := Verify(background, h.fs, "data", "", nil, func(p Problem) { problems++; h.t.Error("verify:", p) }); err != nil {
		if _, e := h.fs.Stat("data/node"); e == nil {
			h.t.Fatal(err)
		}
	}
	h.open()
	deep := h.rng.IntN(2) == 0
	for n, m := range h.models {
		h.compare(n, m, h.s.Partition(id(n)), deep)
	}
	if h.t.Failed() {
		h.t.FailNow()
	}
}

// compare opens the log if the comparison is deep, or if only that shows its records.
func (h *crashHistory) compare(n int, m *model, p *Partition, deep bool) {
	if p == nil {
		if m.exists && !m.unsure {
			h.t.Fatalf("partition %d is missing, %d offsets were durable", n, m.durable)
		}
		*m = model{}
		return
	}
	var got []string
	if deep || m.unsure {
		got = content(h.t, p)
	}
	if !m.unsure {
		if !m.exists {
			h.t.Fatalf("deleted partition %d exists again", n)
		}
		if p.LogStart() != m.start || p.LogEnd() < m.durable || p.LogEnd() > m.end() {
			h.t.Fatalf("partition %d has offsets %d to %d, want %d to %d-%d", n, p.LogStart(), p.LogEnd(), m.start, m.durable, m.end())
		}
		want := m.values[m.start-m.base : p.LogEnd()-m.base]
		if deep && !slices.Equal(got, want) {
			h.t.Fatalf("partition %d has %v, want %v", n, got, want)
		}
		got = slices.Clone(want)
		if e := p.Epoch(); m.epoch != kafka.NoLeaderEpoch && e.Epoch != m.epoch && p.LogEnd() > m.start {
			h.t.Fatalf("partition %d is in epoch %d, want %d", n, e.Epoch, m.epoch)
		}
	}
	if p.DurableEnd() != p.LogEnd() {
		h.t.Fatalf("partition %d: durable end %d, log end %d after recovery", n, p.DurableEnd(), p.LogEnd())
	}
	*m = model{exists: true, start: p.LogStart(), base: p.LogStart(), values: got, durable: p.LogEnd(), epoch: p.Epoch().Epoch}
}

// After a power loss a new segment is missing, because neither its name nor its bytes were durable.
// The segment before it was synced completely and cannot be continued, so the next append needs a
// new segment.
func TestSegmentThatNeverReachedTheDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := vfstest.NewMem(0)
		fault := vfstest.NewFault(mem, clock.System{})
		s := openStore(t, fault, nil)
		p := create(t, s, 1)
		var want []string
		for i := range 5 {
			produce(t, p, 0, 10<<10, fmt.Sprint(i))
			want = append(want, fmt.Sprint(i))
		}
		waitDurable(t, p)
		if err := s.Checkpoint(); err != nil {
			t.Fatal(err)
		}
		fault.Add(vfstest.Rule{Path: "00000000000000000005.log", Op: vfstest.OpWrite, Times: 1, Err: syscall.ENOSPC})
		if _, err := p.Append(batch(20<<10, "refused"), 0, record.FromClient); !errors.Is(err, kafka.ErrKafkaStorageError) {
			t.Fatalf("append: %v", err)
		}
		if err := s.Checkpoint(); err != nil {
			t.Fatal(err)
		}
		for i := range 3 {
			mem = mem.PowerLoss(nil)
			s.Close()
			s = openStore(t, mem, nil)
			p = s.Partition(id(1))
			if got := content(t, p); fmt.Sprint(got) != fmt.Sprint(want) {
				t.Fatalf("after power loss %d: %v, want %v", i+1, got, want)
			}
			v := fmt.Sprint("after ", i)
			produce(t, p, 0, 10, v)
			want = append(want, v)
			waitDurable(t, p)
			if err := s.Checkpoint(); err != nil { // so that the WAL no longer has it
				t.Fatal(err)
			}
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		if _, err := Verify(background, mem, "data", "", nil, func(p Problem) { t.Errorf("verify: %v", p) }); err != nil {
			t.Fatal(err)
		}
	})
}
