package record

import (
	"cmp"
	"iter"
	"math"
	"slices"

	"chronik/internal/base/kafka"
)

// Batches iterates over the batches in buf, without verifying their CRCs. It ends after an error of
// [Next]. Only a fetch response may end inside a batch; anywhere else, [ErrPartial] is damage.
func Batches(buf []byte) iter.Seq2[Batch, error] {
	return func(yield func(Batch, error) bool) {
		for unread := buf; len(unread) > 0; {
			b, rest, err := Next(unread)
			if !yield(b, err) || err != nil {
				return
			}
			unread = rest
		}
	}
}

// Marker is the end of a transaction in a log.
type Marker struct {
	EndTransaction
	Offset   kafka.Offset
	Producer kafka.Producer
	Millis   int64
}

// Commits reports whether m is a commit marker. It is false for the zero value.
func (m Marker) Commits() bool { return m.Type == ControlCommit }

// ReadMarker returns the marker that a batch is. A control batch ends no transaction if it has no
// producer, is of another type, or has lost its record to compaction. For those and for all other
// batches, ReadMarker returns the zero value and false.
func (c *Codecs) ReadMarker(b Batch) (m Marker, ok bool, err error) {
	if !b.Control() || !b.HasProducerID() {
		return Marker{}, false, nil
	}
	end, millis, ok, err := c.ReadEndTransaction(b)
	if !ok {
		return Marker{}, false, err
	}
	return Marker{end, b.BaseOffset(), kafka.Producer{ID: b.ProducerID(), Epoch: b.ProducerEpoch()}, millis}, true, nil
}

// Aborted is an aborted transaction. It has the fields of the type that logs list theirs with, so
// that an [AbortFilter] can use those lists without a copy.
type Aborted = struct {
	ProducerID                          kafka.ProducerID
	FirstOffset, LastOffset, LastStable kafka.Offset
}

// UntilMarker is the LastOffset of a transaction in a fetch response, which does not say where the
// transaction ends.
const UntilMarker kafka.Offset = math.MaxInt64

// AbortFilter finds the batches of aborted transactions in one read of a log.
//
// Suppose that a fetch response lists producer 7 with offset 100. Its transactional batches are
// aborted from offset 100 up to its next marker. Those after the marker are a new transaction,
// although they may have the same producer epoch.
type AbortFilter[T ~Aborted] struct {
	coming []T                               // the transactions that begin after the last batch
	until  map[kafka.ProducerID]kafka.Offset // the end of each producer's last transaction that has begun
}

// NewAbortFilter returns a filter for the aborted transactions of a read. It sorts them in place.
func NewAbortFilter[T ~Aborted](aborted []T) (f AbortFilter[T]) {
	f.Reset(aborted)
	return f
}

// Reset is like NewAbortFilter, but reuses the memory of f.
func (f *AbortFilter[T]) Reset(aborted []T) {
	slices.SortFunc(aborted, func(a, b T) int { return cmp.Compare(Aborted(a).FirstOffset, Aborted(b).FirstOffset) })
	f.coming = aborted
	clear(f.until)
}

// Aborts reports whether a batch has records of an aborted transaction; it is false for markers. It
// reads only the header. The batches must come in the order of the log, and must include the
// markers if a transaction lasts [UntilMarker].
func (f *AbortFilter[T]) Aborts(b Batch) bool {
	for ; len(f.coming) > 0 && Aborted(f.coming[0]).FirstOffset <= b.LastOffset(); f.coming = f.coming[1:] {
		if f.until == nil {
			f.until = map[kafka.ProducerID]kafka.Offset{}
		}
		t := Aborted(f.coming[0])
		f.until[t.ProducerID] = max(f.until[t.ProducerID], t.LastOffset)
	}
	last, begun := f.until[b.ProducerID()]
	if b.Control() && last == UntilMarker {
		delete(f.until, b.ProducerID())
	}
	return begun && b.BaseOffset() <= last && b.Transactional() && !b.Control()
}
