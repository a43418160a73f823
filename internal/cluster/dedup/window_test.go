package dedup

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"unsafe"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
)

var codecs record.Codecs

// batchOf returns a batch with a record for each ID; "" has none.
func batchOf(producer kafka.ProducerID, ids ...string) (record.Batch, *Batch) {
	b := record.NewBuilder()
	if producer != kafka.NoProducerID {
		b.ProducerID, b.ProducerEpoch, b.BaseSequence, b.Transactional = producer, 0, 0, true
	}
	for _, x := range ids {
		b.Add(0, []byte("key"), []byte(x), record.Header{Key: "id", Value: []byte(x)})
	}
	batch, found := record.Batch(b.Build()), NewBatch("id")
	if err := found.Complete(&codecs, batch); err != nil {
		panic(err)
	}
	return batch, found
}

func TestWhatMakesAnID(t *testing.T) {
	of := func(key []byte, headers ...string) id {
		b := record.NewBuilder()
		var all []record.Header
		for _, h := range headers {
			name, value, _ := strings.Cut(h, "=")
			all = append(all, record.Header{Key: name, Value: []byte(value)})
		}
		b.Add(0, key, nil, all...)
		ids := NewBatch("id")
		if err := ids.Complete(&codecs, b.Build()); err != nil {
			t.Fatal(err)
		}
		return ids.ids[0]
	}
	k := []byte("k")
	distinct := []id{
		{}, of(k, "id=1"), of(k, "id=2"), of(nil, "id=1"), of([]byte{}, "id=1"), of([]byte("1k"), "id=1"),
		of(k, "id=11"), of(k, "id=1", "id=1"), of(k, "id=2", "id=1"), of(nil, "id=1", "id=k"),
	}
	for i, x := range distinct {
		if first := slices.Index(distinct, x); first != i {
			t.Errorf("the records %d and %d have the same ID", first, i)
		}
	}
	if of(k, "id=1") != of(k, "trace=7", "id=1", "ID=2") {
		t.Error("other headers change the ID")
	}
	for _, none := range [][]string{nil, {"id="}, {"ID=1"}, {"id=1", RetryHeader + "=x"},
		{DeadLetterHeader + "=x", "id=1"}} {
		if of(k, none...) != (id{}) {
			t.Errorf("a record with the headers %q has an ID", none)
		}
	}
}

// model is a log with a window, which it compares with a search of its records.
type model struct {
	*testing.T
	rng     *rand.Rand
	size    int32
	budget  *Budget
	w       *Window
	end     kafka.Offset
	batches []record.Batch
	records []*modelRecord
}

type modelRecord struct {
	id      string
	offset  kafka.Offset
	batch   kafka.Offset
	open    kafka.ProducerID
	aborted bool
}

// want returns whether a record repeats one from an offset on, and whether that is undecided.
func (m *model) want(x string, producer kafka.ProducerID, from kafka.Offset) (repeats, undecided bool) {
	for _, r := range slices.Backward(m.records) {
		if r.offset >= from && r.id == x && x != "" && !r.aborted {
			undecided = r.open != kafka.NoProducerID && r.open != producer
			return !undecided, undecided
		}
	}
	return false, false
}

func (m *model) produce() {
	producer, ids := kafka.ProducerID(m.rng.IntN(3)-1), make([]string, 1+m.rng.IntN(6))
	for i := range ids {
		if m.rng.IntN(8) > 0 {
			ids[i] = fmt.Sprint(m.rng.IntN(3 * int(m.size)))
		}
	}
	b, found := batchOf(producer, ids...)
	if floor := m.w.Floor(m.batchStart()); m.w.Start() < m.end-kafka.Offset(m.size) || m.budget.Limit > 1e6 &&
		m.w.Start() > floor {
		m.Fatalf("the window starts at %d, want %d", m.w.Start(), floor)
	}
	dropped, undecided := m.w.Judge(b, found, Removed{})
	waits := false
	for i, x := range ids {
		repeats, open := m.want(x, producer, m.w.Start())
		waits = waits || open
		if repeats = repeats || x != "" && slices.Contains(ids[:i], x); dropped.Has(int32(i)) != repeats {
			m.Fatalf("record %d of %q at offset %d: dropped is %v", i, ids, m.end, !repeats)
		}
	}
	if waits != (undecided != nil) {
		m.Fatalf("%q at offset %d: undecided is %v", ids, m.end, undecided)
	}
	if !waits && !dropped.All() {
		m.store(b, found, ids, dropped)
	}
}

func (m *model) batchStart() kafka.Offset {
	if len(m.batches) == 0 {
		return m.end
	}
	return m.batches[0].BaseOffset()
}

func (m *model) store(b record.Batch, found *Batch, ids []string, dropped Dropped) {
	base := m.end - kafka.Offset(dropped.Leading())
	b, err := codecs.Shorten(b, dropped.Leading(), dropped.Has)
	if err != nil || !b.VerifyCRC() {
		m.Fatal(err)
	}
	b.SetBaseOffset(m.end)
	for r, err := range codecs.Records(b, 0) {
		if i := int32(r.Offset - base); err != nil || dropped.Has(i) || string(r.Value) != ids[i] {
			m.Fatalf("%q has become %+v, %v", ids, r, err)
		}
		m.records = append(m.records,
			&modelRecord{id: string(r.Value), offset: r.Offset, batch: m.end, open: b.ProducerID()})
	}
	if last := m.records[len(m.records)-1]; last.offset != b.LastOffset() {
		m.Fatalf("the batch ends at %d, and its last record is at %d", b.LastOffset(), last.offset)
	}
	m.batches, m.end = append(m.batches, b), b.NextOffset()
	m.w.Add(b, found, dropped, base)
}

func (m *model) endTransaction() {
	producer, end := kafka.ProducerID(m.rng.IntN(2)), record.EndTransaction{Type: record.ControlType(m.rng.IntN(2))}
	b := record.Batch(record.AppendEndTransaction(nil, producer, 0, end, 0))
	b.SetBaseOffset(m.end)
	for _, r := range m.records {
		if r.open == producer {
			r.open, r.aborted = kafka.NoProducerID, end.Type == record.ControlAbort
		}
	}
	m.batches, m.end = append(m.batches, b), m.end+1
	if err := m.w.Replay(&codecs, b); err != nil {
		m.Fatal(err)
	}
}

// reload builds the window as a new leader does.
func (m *model) reload() {
	stable := m.end
	for _, r := range m.records {
		if r.open != kafka.NoProducerID {
			stable = min(stable, r.batch)
		}
	}
	m.w.Close()
	m.w = NewWindow("id", m.size, max(stable, m.end-kafka.Offset(m.size)), m.budget)
	for _, b := range m.batches {
		if b.NextOffset() > m.w.End() && m.w.Replay(&codecs, b) != nil {
			m.Fatal("cannot replay")
		}
	}
	var older Older
	for more := true; more && m.w.Start() > m.w.Floor(m.batchStart()); more = m.w.Extend(&older) {
		older.Reset("id", max(m.batchStart(), m.w.Start()-7), m.w.Start())
		for _, b := range m.batches {
			aborted := slices.ContainsFunc(m.records, func(r *modelRecord) bool {
				return r.batch == b.BaseOffset() &&
					r.aborted
			})
			if b.NextOffset() > older.From && !aborted && older.Read(&codecs, b) != nil {
				m.Fatal("cannot read")
			}
		}
	}
}

// The window answers as a search of the log does, also when it lacks memory, and when the low bits
// of its offsets wrap around.
func TestWindowAgainstItsLog(t *testing.T) {
	for seed := range uint64(24) {
		m := &model{T: t, rng: rand.New(rand.NewPCG(seed, 1)), budget: &Budget{Limit: 1 << 30}, end: 1<<32 - 100}
		if m.size = 8 + m.rng.Int32N(60); seed%3 == 0 {
			m.budget.Limit = int64(seed) * config.DedupIDBytes
		}
		m.w = NewWindow("id", m.size, m.end, m.budget)
		for range 300 {
			switch choice := m.rng.IntN(40); {
			case choice == 0:
				m.reload()
			case choice < 12:
				m.endTransaction()
			default:
				m.produce()
			}
		}
		if used := m.budget.Used(); used > m.budget.Limit {
			t.Errorf("seed %d: %d bytes are in use", seed, used)
		}
		if m.w.Close(); m.budget.Used() != 0 {
			t.Errorf("seed %d: %d bytes remain in use", seed, m.budget.Used())
		}
	}
}

func TestRingNumbersWrapAround(t *testing.T) {
	r := ring{entries: make([]entry, 4), heads: make([]uint32, 4), first: math.MaxUint32 - 6}
	for n := range uint64(20) {
		if r.full() {
			r.dropOldest()
		}
		r.push(id{n << 61, n | 1<<8}, uint32(n))
		for old := range n + 1 {
			if found := r.find(id{old << 61, old | 1<<8}) != nil; found != (n-old < 4) {
				t.Fatalf("after entry %d, entry %d is found: %v", n, old, found)
			}
		}
	}
}

func TestMemoryOfAnID(t *testing.T) {
	if size := unsafe.Sizeof(entry{}) + unsafe.Sizeof(uint32(0)); size != config.DedupIDBytes {
		t.Fatalf("an ID takes %d bytes", size)
	}
	budget := &Budget{Limit: 1 << 30}
	w, hungry := NewWindow("id", 1_000_000, 0, budget), true
	for n := range kafka.Offset(1_100_000) {
		w.advance(n + 1)
		w.push(id{rand.Uint64(), 1}, n, &hungry)
		if n >= leastCapacity && budget.Used() > 50*int64(w.IDs()) {
			t.Fatalf("%d IDs take %d bytes", w.IDs(), budget.Used())
		}
	}
	if w.IDs() != 1_000_000 || budget.Used() != 1_000_000*config.DedupIDBytes {
		t.Errorf("the full window has %d IDs in %d bytes", w.IDs(), budget.Used())
	}
}
