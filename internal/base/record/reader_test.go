package record_test

import (
	"errors"
	"math/rand/v2"
	"slices"
	"testing"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/testing/testkit"
)

// written is a batch, and what its writer knows of it.
type written struct {
	record.Batch
	aborted bool
	marker  *record.Marker
}

// history is a log in which producers interleave transactions, without changing their epochs.
type history struct {
	batches []written
	aborted []record.Aborted // in the order of their markers, as a log lists them
	open    map[kafka.ProducerID][]int
	end     kafka.Offset
}

func newHistory(rng *rand.Rand) *history {
	h := &history{open: map[kafka.ProducerID][]int{}}
	const producers = 4
	for range 60 {
		id := kafka.ProducerID(rng.IntN(producers))
		if rng.IntN(3) == 0 {
			h.finish(rng, id)
		} else {
			h.produce(id, 1+rng.IntN(3), rng.IntN(5) > 0)
		}
		if rng.IntN(10) == 0 { // compaction leaves gaps
			h.end += 2
		}
	}
	for id := range kafka.ProducerID(producers) {
		h.finish(rng, id)
	}
	return h
}

func (h *history) append(w written) {
	w.SetBaseOffset(h.end)
	h.batches = append(h.batches, w)
	h.end = w.NextOffset()
}

func (h *history) produce(id kafka.ProducerID, records int, transactional bool) {
	b := record.NewBuilder()
	b.ProducerID = id
	b.ProducerEpoch = 3
	b.Transactional = transactional
	for range records {
		b.Add(0, nil, nil)
	}
	if transactional {
		h.open[id] = append(h.open[id], len(h.batches))
	}
	h.append(written{Batch: b.Build()})
}

func (h *history) finish(rng *rand.Rand, id kafka.ProducerID) {
	m := &record.Marker{Offset: h.end, Producer: kafka.Producer{ID: id, Epoch: 3}, Millis: rng.Int64N(1000)}
	m.CoordinatorEpoch = rng.Int32()
	if rng.IntN(2) == 0 {
		m.Type = record.ControlCommit
		m.Decision = record.Decision{Cluster: 1, Offset: h.end}
	} else if open := h.open[id]; len(open) > 0 {
		h.aborted = append(h.aborted, record.Aborted{ProducerID: id, FirstOffset: h.batches[open[0]].BaseOffset(), LastOffset: h.end})
		for _, i := range open {
			h.batches[i].aborted = true
		}
	}
	delete(h.open, id)
	w := written{Batch: record.AppendEndTransaction(nil, id, 3, m.EndTransaction, m.Millis), marker: m}
	if rng.IntN(8) == 0 { // compaction has removed the record
		w = written{Batch: record.AppendEmpty(nil, w.Batch)}
	}
	h.append(w)
}

// read returns some batches, and the aborted transactions that have records or a marker among them.
func (h *history) read(rng *rand.Rand) (batches []written, buf []byte, aborted []record.Aborted) {
	batches = h.batches[rng.IntN(len(h.batches)):]
	batches = batches[:1+rng.IntN(len(batches))]
	for _, w := range batches {
		buf = append(buf, w.Batch...)
	}
	for _, a := range h.aborted {
		if a.LastOffset >= batches[0].BaseOffset() && a.FirstOffset <= batches[len(batches)-1].LastOffset() {
			aborted = append(aborted, a)
		}
	}
	return batches, buf, aborted
}

// A reader learns from any part of a log what the writer knew, whether the list of aborted
// transactions has their ends or not. One filter serves all reads.
func TestReaderAgainstModel(t *testing.T) {
	var codecs record.Codecs
	var filter record.AbortFilter[record.Aborted]
	for seed := range testkit.Seeds(t, 2000, 200) {
		rng := rand.New(rand.NewPCG(seed, 0))
		h := newHistory(rng)
		for read := range 10 {
			want, buf, aborted := h.read(rng)
			if read%2 == 0 {
				for i := range aborted {
					aborted[i].LastOffset = record.UntilMarker
				}
			}
			filter.Reset(aborted)
			for b, err := range record.Batches(buf) {
				if err != nil || len(want) == 0 || !slices.Equal(b, want[0].Batch) {
					t.Fatalf("seed %d: a wrong batch, with %d left: %v", seed, len(want), err)
				}
				w := want[0]
				want = want[1:]
				if got := filter.Aborts(b[:record.HeaderSize]); got != w.aborted {
					t.Fatalf("seed %d: offset %d is aborted: %v, with the list %v", seed, b.BaseOffset(), got, aborted)
				}
				m, ok, err := codecs.ReadMarker(b)
				if err != nil || ok != (w.marker != nil) || ok && m != *w.marker || !ok && m.Commits() {
					t.Fatalf("seed %d: offset %d has the marker %+v, %v, %v; want %+v", seed, b.BaseOffset(), m, ok, err, w.marker)
				}
			}
			if len(want) > 0 {
				t.Fatalf("seed %d: %d batches were not read", seed, len(want))
			}
		}
	}
}

// Wherever a buffer is cut, the reader gets the whole batches, and then an error unless the cut is
// between two batches.
func TestCutOffBatchIsAnError(t *testing.T) {
	var buf []byte
	ends := []int{0}
	for _, w := range newHistory(rand.New(rand.NewPCG(1, 0))).batches[:5] {
		buf = append(buf, w.Batch...)
		ends = append(ends, len(buf))
	}
	for size := range len(buf) + 1 {
		var read int
		var errs []error
		for b, err := range record.Batches(buf[:size]) {
			read += len(b)
			if err != nil {
				errs = append(errs, err)
			}
		}
		i, whole := slices.BinarySearch(ends, size)
		if whole && (read != size || errs != nil) || !whole && (read != ends[i-1] || len(errs) != 1 || !errors.Is(errs[0], record.ErrPartial)) {
			t.Fatalf("read %d of %d bytes, with the errors %v", read, size, errs)
		}
	}
}

// The log takes a control batch of an unknown type for no marker, so the transaction continues.
func TestOtherControlBatchesEndNoTransaction(t *testing.T) {
	h := &history{open: map[kafka.ProducerID][]int{}}
	h.produce(7, 1, true)
	h.append(written{Batch: record.AppendEndTransaction(nil, 7, 3, record.EndTransaction{Type: 5}, 0)})
	h.produce(7, 1, true)
	h.append(written{Batch: record.AppendEndTransaction(nil, kafka.NoProducerID, -1, record.EndTransaction{Type: record.ControlCommit}, 0)})
	filter := record.NewAbortFilter([]record.Aborted{{ProducerID: 7, LastOffset: 4}})
	for _, w := range h.batches {
		m, ok, err := new(record.Codecs).ReadMarker(w.Batch)
		if aborted := filter.Aborts(w.Batch); aborted == w.Control() || ok || m.Commits() || err != nil {
			t.Errorf("offset %d is aborted: %v, and has the marker %+v, %v, %v", w.BaseOffset(), aborted, m, ok, err)
		}
	}
}
