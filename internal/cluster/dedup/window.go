package dedup

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sort"

	"chronik/internal/base/erased"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
)

// Window has the IDs of the records at a log's last offsets. It grows at its new end with Add and
// Replay, and at its old end with Extend. It is not safe for concurrent use.
//
// The IDs of an open transaction are undecided. Suppose that producer 7 has written order 12 in a
// transaction, and producer 8 repeats it. If the repetition were dropped and the transaction then
// aborted, the order would be lost. So Judge refuses the batch until the marker has arrived. An
// abort marker removes the transaction's IDs.
type Window struct {
	hasher
	size   int32 // in offsets
	budget *Budget
	ring   ring
	// The window has all IDs of the offsets in [start, end).
	start, end kafka.Offset
	slid       bool // start has risen, so nothing older may be added
	starved    bool // the budget has refused memory the last time that it was asked
	open       map[kafka.ProducerID]*transaction
	transacted kafka.Offset // the end of the last batch or marker of a transaction that it has seen
}

// transaction is an open transaction with batches in a window.
type transaction struct {
	epoch   kafka.ProducerEpoch
	batches []span
}

type span struct{ first, end kafka.Offset }

// NewWindow returns a window of size offsets, which is empty and ends at an offset. The caller must
// call Close.
func NewWindow(header string, size int32, end kafka.Offset, budget *Budget) *Window {
	return &Window{hasher: hasher{header: header}, size: size, budget: budget, start: end, end: end}
}

// Close returns the window's memory to the budget.
func (w *Window) Close() {
	w.budget.give(len(w.ring.entries))
	w.ring = ring{}
}

// Restart empties the window, and makes it end at a later offset.
func (w *Window) Restart(end kafka.Offset) {
	w.Close()
	w.start, w.end, w.slid, w.open = end, end, true, nil
}

// Start returns the offset from which the window has all IDs.
func (w *Window) Start() kafka.Offset { return w.start }

// End returns the offset of the next batch that the window expects.
func (w *Window) End() kafka.Offset { return w.end }

// Floor returns the offset at which a complete window starts.
func (w *Window) Floor(logStart kafka.Offset) kafka.Offset {
	return max(logStart, w.end-kafka.Offset(w.size))
}

// Starved reports whether the window lacks memory.
func (w *Window) Starved() bool { return w.starved }

// IDs returns the number of IDs in the window.
func (w *Window) IDs() int { return int(w.ring.count) }

func (w *Window) offsetOf(e *entry) kafka.Offset {
	return w.end - kafka.Offset(uint32(w.end)-e.offset)
}

// leastCapacity is the number of IDs with which a ring begins.
const leastCapacity = 16

// grow makes room for another ID, if the budget allows it. A ring grows by half, so that it never
// needs more than 42 bytes for each ID.
func (w *Window) grow() bool {
	have := len(w.ring.entries)
	want := min(max(have+have/2, leastCapacity), int(w.size))
	if want == have {
		return false
	}
	if w.starved = !w.budget.take(want - have); !w.starved {
		w.ring.resize(want)
	}
	return !w.starved
}

// advance moves the window's end, and forgets what has left it.
func (w *Window) advance(end kafka.Offset) {
	floor := end - kafka.Offset(w.size)
	if floor > w.start {
		w.start, w.slid = floor, true
	}
	for w.ring.count > 0 && w.offsetOf(w.ring.at(w.ring.first)) < floor {
		w.ring.dropOldest()
	}
	w.end = end
}

// push adds the ID of an offset below the window's end. Without memory, it takes the oldest ID's
// place. hungry says whether the budget is worth asking.
func (w *Window) push(x id, offset kafka.Offset, hungry *bool) {
	if offset < w.start {
		return
	}
	if w.ring.full() && *hungry {
		*hungry = w.grow()
	}
	if w.ring.full() {
		w.slid = true
		if w.ring.count == 0 {
			w.start = offset + 1
			return
		}
		w.start = w.offsetOf(w.ring.at(w.ring.first)) + 1
		w.ring.dropOldest()
	}
	w.ring.push(x, uint32(offset))
}

// Add adds a client's batch that was stored at the window's end, without its dropped records. base
// is the offset of the record with the index 0, even if that was dropped.
func (w *Window) Add(stored record.Batch, ids *Batch, dropped Dropped, base kafka.Offset) {
	w.advance(stored.NextOffset())
	hungry := true
	for i, x := range ids.ids {
		if x != (id{}) && !dropped.Has(int32(i)) {
			w.push(x, base+kafka.Offset(i), &hungry)
		}
	}
	w.noteTransaction(stored)
}

// Replay adds the next batch of the log, which may be a marker. After an error, the window needs a
// Restart.
func (w *Window) Replay(codecs *record.Codecs, b record.Batch) error {
	from, hungry := w.end, true
	w.advance(max(w.end, b.NextOffset()))
	if b.Control() {
		w.transacted = w.end
		m, ends, err := codecs.ReadMarker(b)
		if ends && m.Commits() {
			delete(w.open, b.ProducerID())
		} else if b.HasProducerID() { // an abort, or a marker that does not say
			w.Abort(b.ProducerID())
		}
		return err
	}
	w.noteTransaction(b)
	return eachView(codecs, b, func(v *record.View) {
		if x := w.of(v.Key, v.RawHeaders()); x != (id{}) && from <= v.Offset && v.Offset < w.end {
			w.push(x, v.Offset, &hungry)
			from = v.Offset + 1
		}
	})
}

// Skip moves the window's end over offsets that have no batches.
func (w *Window) Skip(end kafka.Offset) { w.advance(max(w.end, end)) }

func (w *Window) noteTransaction(b record.Batch) {
	if !b.Transactional() {
		return
	}
	w.transacted = w.end
	t := w.open[b.ProducerID()]
	if t == nil {
		if w.open == nil {
			w.open = map[kafka.ProducerID]*transaction{}
		}
		maps.DeleteFunc(w.open, func(_ kafka.ProducerID, t *transaction) bool {
			return t.batches[len(t.batches)-1].end <= w.start
		})
		t = &transaction{}
		w.open[b.ProducerID()] = t
	}
	for len(t.batches) > 0 && t.batches[0].end <= w.start {
		t.batches = t.batches[1:]
	}
	t.epoch = b.ProducerEpoch()
	if n := len(t.batches); n > 0 && t.batches[n-1].end == b.BaseOffset() {
		t.batches[n-1].end = b.NextOffset()
	} else {
		t.batches = append(t.batches, span{b.BaseOffset(), b.NextOffset()})
	}
}

// Abort forgets the IDs of a producer's open transaction.
func (w *Window) Abort(producer kafka.ProducerID) {
	t, r := w.open[producer], &w.ring
	if t == nil {
		return
	}
	delete(w.open, producer)
	for _, s := range t.batches {
		i := sort.Search(int(r.count), func(i int) bool { return w.offsetOf(r.at(r.first+uint32(i))) >= s.first })
		for n := r.first + uint32(i); r.has(n) && w.offsetOf(r.at(n)) < s.end; n++ {
			r.at(n).id = id{}
		}
	}
}

// Older collects the IDs of the offsets just below a window's start, for Extend.
type Older struct {
	hasher
	From, To   kafka.Offset
	found      []olderID
	transacted kafka.Offset // as in Window
}

type olderID struct {
	id     id
	offset kafka.Offset
}

// Reset prepares o for the offsets in [from, to).
func (o *Older) Reset(header string, from, to kafka.Offset) {
	o.header, o.From, o.To, o.found = header, from, to, o.found[:0]
	o.transacted = 0
}

// Read adds the next batch. It must not belong to an open or aborted transaction.
func (o *Older) Read(codecs *record.Codecs, b record.Batch) error {
	if b.Transactional() {
		o.transacted = b.NextOffset()
	}
	if b.Control() {
		return nil
	}
	from := o.From
	if n := len(o.found); n > 0 {
		from = o.found[n-1].offset + 1
	}
	return eachView(codecs, b, func(v *record.View) {
		if v.Offset < from || v.Offset >= o.To {
			return
		}
		if x := o.of(v.Key, v.RawHeaders()); x != (id{}) {
			o.found = append(o.found, olderID{x, v.Offset})
			from = v.Offset + 1
		}
	})
}

// Extend adds older IDs, and reports whether the window could take even older ones.
func (w *Window) Extend(o *Older) bool {
	if w.slid || o.To != w.start {
		return false
	}
	floor := max(o.From, w.Floor(0))
	w.transacted = max(w.transacted, o.transacted)
	for _, f := range slices.Backward(o.found) {
		if f.offset < floor {
			break
		}
		if w.ring.full() && !w.grow() {
			w.start, w.slid = f.offset+1, true
			return false
		}
		w.ring.pushOldest(f.id, uint32(f.offset))
	}
	w.start = min(w.start, floor)
	return true
}

// Undecided is the error for a record whose ID is in another producer's open transaction.
type Undecided struct {
	Index    int32        // of the record in its batch
	Offset   kafka.Offset // of the record in the transaction
	Producer kafka.ProducerID
}

func (u *Undecided) Error() string {
	return fmt.Sprintf("record %d has the key and ID of the record at offset %d, which is in an open transaction "+
		"of producer %d", u.Index, u.Offset, u.Producer)
}

// Removed describes the records that a log has given up. A window may still have their IDs.
type Removed struct {
	Below  kafka.Offset // the log's start
	Erased erased.List
}

func (r Removed) has(offset kafka.Offset) bool {
	return offset < r.Below || r.Erased.Overlaps(offset, offset+1)
}

// original returns the offset of the record that record i of a batch repeats; NoOffset if there is
// none.
func (w *Window) original(b record.Batch, ids *Batch, i int32, removed Removed) (kafka.Offset, *Undecided) {
	e := w.ring.find(ids.ids[i])
	if e == nil || removed.has(w.offsetOf(e)) {
		return kafka.NoOffset, nil
	}
	offset := w.offsetOf(e)
	for producer, t := range w.open {
		own := b.Transactional() && producer == b.ProducerID() && t.epoch == b.ProducerEpoch()
		if !own && t.has(offset) {
			return kafka.NoOffset, &Undecided{i, offset, producer}
		}
	}
	return offset, nil
}

func (t *transaction) has(offset kafka.Offset) bool {
	i := sort.Search(len(t.batches), func(i int) bool { return t.batches[i].end > offset })
	return i < len(t.batches) && t.batches[i].first <= offset
}

// Judge returns the records of a client's batch that repeat one in the window, unless that was
// removed, or an earlier one of the batch. It changes nothing. Undecided records count as new, and
// the first of them is returned.
func (w *Window) Judge(b record.Batch, ids *Batch, removed Removed) (dropped Dropped, first *Undecided) {
	ids.forgetSeen()
	for i := range int32(len(ids.ids)) {
		if ids.ids[i] == (id{}) {
			continue
		}
		offset, undecided := w.original(b, ids, i, removed)
		first = cmp.Or(first, undecided)
		if offset != kafka.NoOffset || ids.repeats(i, w.size) {
			dropped.add(i, len(ids.ids))
		}
	}
	return dropped, first
}

// PrecedeTransaction reports whether a transaction has written to the log with or after each record
// that a batch repeats.
func (w *Window) PrecedeTransaction(ids *Batch) bool {
	return !slices.ContainsFunc(ids.ids, func(x id) bool {
		e := w.ring.find(x)
		return e != nil && w.offsetOf(e) >= w.transacted
	})
}

// Recognize returns the records that were dropped from a batch which its producer now sends again.
// The log has kept the indexes in [from, to), apart from duplicates, and base is the offset of the
// index 0. doubted are the records outside that range which the window lacks. w may be nil.
func (w *Window) Recognize(
	b record.Batch, ids *Batch, from, to int32, base kafka.Offset, removed Removed,
) (dropped, doubted Dropped) {
	for i := range b.Count() {
		offset := kafka.NoOffset
		if w != nil && ids.ids[i] != (id{}) {
			offset, _ = w.original(b, ids, i, removed)
		}
		switch kept := from <= i && i < to; {
		case !kept && offset == kafka.NoOffset:
			doubted.add(i, int(b.Count()))
		case !kept, offset != kafka.NoOffset && offset < base+kafka.Offset(i):
			dropped.add(i, int(b.Count()))
		}
	}
	return dropped, doubted
}
