package format

import (
	"errors"
	"fmt"
	"io"

	"chronik/internal/base/crc32c"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/storage/log"
)

// Source is the log from which an object is written. store.Reader documents the methods.
type Source interface {
	ReadCopy(dst []byte, from kafka.Offset, maxBytes int, limit kafka.Offset, atLeastOne bool) (b []byte, next kafka.Offset, err error)
	AbortedTransactions(from, to kafka.Offset) ([]log.AbortedTransaction, error)
	EpochForOffset(offset kafka.Offset) kafka.LeaderEpoch
	EpochsIn(from, to kafka.Offset) []kafka.EpochOffset
}

// Range is the part of a partition's log that becomes an object. All of it must be below the last
// stable offset.
type Range struct {
	Partition  kafka.TopicPartition
	Start, End kafka.Offset
	Bytes      int64  // the size of the batches
	Producers  []byte // the state of the producers at End; see Segment.ReadProducers
}

// readBytes is how much a Writer reads at once. Only a larger batch takes more memory.
const readBytes = 512 << 10

// Writer produces a segment object. It is an io.Reader of Size bytes. It verifies each batch's
// checksum before returning the batch, and holds only one read of the log in memory.
type Writer struct {
	source Source
	r      Range
	footer Footer
	middle []byte // the encoded sections between the batches and the index

	next  kafka.Offset // the offset of the next batch to read
	read  int64        // bytes of batches that were read
	steps []Interval
	buf   []byte // the result of the last read
	rest  []byte // the bytes that Read returns next
	ended bool   // rest is the end of the object

	transactions bool // a batch belongs to a transaction
	untimed      bool // a batch has no timestamp
	err          error
}

// NewWriter returns the writer of an object.
func NewWriter(source Source, r Range) (*Writer, error) {
	aborted, err := source.AbortedTransactions(r.Start, r.End)
	if err != nil {
		return nil, err
	}
	w := &Writer{source: source, r: r, next: r.Start}
	w.footer = Footer{Partition: r.Partition, Start: r.Start, End: r.End, Bytes: r.Bytes, MaxTimestamp: record.NoTimestamp}
	w.add(sectionProducers, r.Producers)
	w.add(sectionEpochs, appendEpochs(nil, w.Epochs()))
	w.add(sectionAborted, log.AppendAborted(nil, aborted))
	w.footer.sections[sectionIndex].length = uint32(indexSize * indexEntries(r.Bytes))
	for _, s := range w.footer.sections {
		if s.length > sectionBytesMax {
			return nil, fmt.Errorf("the offsets %d to %d have too many producers or aborted transactions for an object: %d bytes, limit %d",
				r.Start, r.End, s.length, sectionBytesMax)
		}
	}
	return w, nil
}

func (w *Writer) add(i int, b []byte) {
	w.footer.sections[i] = section{uint32(len(b)), crc32c.Sum(b)}
	w.middle = append(w.middle, b...)
}

// Epochs returns the leader epochs of the object.
func (w *Writer) Epochs() Epochs {
	first := w.source.EpochForOffset(w.r.Start)
	var epochs Epochs
	if first != kafka.NoLeaderEpoch {
		epochs = append(epochs, kafka.EpochOffset{Epoch: first, Offset: w.r.Start})
	}
	return append(epochs, w.source.EpochsIn(w.r.Start+1, w.r.End)...)
}

// Size returns the size of the object in bytes.
func (w *Writer) Size() int64 { return w.footer.position(sections) + footerSize }

// Object describes the object under a key. Call it after Read has returned io.EOF.
func (w *Writer) Object(key string) Object {
	return Object{Key: key, Start: w.r.Start, End: w.r.End, Bytes: w.r.Bytes, Size: w.Size(), MaxTimestamp: w.footer.MaxTimestamp,
		Epochs: w.Epochs(), Aborted: w.footer.sections[sectionAborted].length > 0,
		Transactions: w.transactions, Untimed: w.untimed && w.footer.MaxTimestamp >= 0}
}

// Read implements io.Reader.
func (w *Writer) Read(p []byte) (int, error) {
	for len(w.rest) == 0 && w.err == nil {
		w.err = w.fill()
	}
	if len(w.rest) == 0 {
		return 0, w.err
	}
	n := copy(p, w.rest)
	w.rest = w.rest[n:]
	return n, nil
}

// fill reads more batches or, after the last batch, appends the sections that end the object.
func (w *Writer) fill() error {
	if w.ended {
		return io.EOF
	}
	if w.next >= w.r.End {
		return w.finish()
	}
	b, next, err := w.source.ReadCopy(w.buf[:0], w.next, readBytes, w.r.End, true)
	if err != nil {
		return err
	}
	if next <= w.next {
		return fmt.Errorf("the log has no complete batch from offset %d to %d", w.next, w.r.End)
	}
	w.buf = b
	for batch, err := range record.Batches(b) {
		if err != nil {
			return fmt.Errorf("read the log at offset %d: %w", w.next, err)
		}
		if err := w.include(batch); err != nil {
			return err
		}
	}
	w.next, w.rest = next, b
	return nil
}

// include verifies a batch and adds it to the index.
func (w *Writer) include(b record.Batch) error {
	if !b.VerifyCRC() || b.LastOffsetDelta() < 0 || b.NextOffset() <= w.next || b.NextOffset() > w.r.End {
		return kafka.ErrCorruptMessage.With("damaged record batch at offset %d", b.BaseOffset())
	}
	if w.read+int64(len(b)) > w.r.Bytes {
		return errChanged
	}
	for int64(len(w.steps)) <= w.read/IndexStep {
		w.steps = append(w.steps, Interval{Offset: b.BaseOffset(), MaxTimestamp: record.NoTimestamp})
	}
	s := &w.steps[len(w.steps)-1]
	s.Length += int64(len(b))
	s.CRC = crc32c.Update(s.CRC, b)
	if b.Count() > 0 {
		s.MaxTimestamp = max(s.MaxTimestamp, b.MaxTimestamp())
		w.footer.MaxTimestamp = max(w.footer.MaxTimestamp, b.MaxTimestamp())
		w.untimed = w.untimed || b.MaxTimestamp() < 0
	}
	w.transactions = w.transactions || b.Transactional()
	w.read += int64(len(b))
	w.next = b.NextOffset()
	return nil
}

var errChanged = errors.New("the log changed while it was read")

func (w *Writer) finish() error {
	if w.read != w.r.Bytes {
		return errChanged
	}
	for int64(len(w.steps)) < indexEntries(w.r.Bytes) {
		w.steps = append(w.steps, Interval{Offset: w.r.End, MaxTimestamp: record.NoTimestamp})
	}
	index := appendIndex(nil, w.steps)
	w.footer.sections[sectionIndex].crc = crc32c.Sum(index)
	w.rest = append(append(w.middle, index...), w.footer.encode()...)
	w.ended = true
	return nil
}
