package format

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"sort"

	"chronik/internal/base/crc32c"
	"chronik/internal/base/cursor"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
	"chronik/internal/storage/log"
)

// IndexStep is the number of bytes between the entries of an object's index.
const IndexStep = 256 << 10

const (
	sections   = 4 // producers, epochs, aborted, index: in this order after the batches
	footerSize = 100
	indexSize  = 32 // the size of an index entry
	epochSize  = 12
	// tailBytes is how much Open reads first: nearly always enough for the footer and the sections
	// that Open needs.
	tailBytes = 192 << 10
	// sectionBytesMax limits the memory of one section.
	sectionBytesMax = 128 << 20
)

const (
	sectionProducers = iota
	sectionEpochs
	sectionAborted
	sectionIndex
)

var footerFormat = vfs.Format{Magic: "chronARC", Version: 1, HeaderSize: footerSize - 4, Order: binary.BigEndian}

// Footer is the last part of a segment object.
type Footer struct {
	Partition    kafka.TopicPartition // the partition that wrote the object
	Start, End   kafka.Offset
	Bytes        int64 // the size of the record batches at the start of the object
	MaxTimestamp int64 // milliseconds since 1970; -1 if there is none

	sections [sections]section
}

type section struct {
	length uint32 // bytes
	crc    uint32
}

func (f *Footer) encode() []byte {
	be := binary.BigEndian
	b := append(make([]byte, 0, footerSize), footerFormat.Magic...)
	b = be.AppendUint16(b, footerFormat.Version)
	b = append(b, 0, 0)
	b = be.AppendUint32(b, uint32(f.Partition.Partition))
	b = append(b, f.Partition.Topic[:]...)
	b = be.AppendUint64(b, uint64(f.Start))
	b = be.AppendUint64(b, uint64(f.End))
	b = be.AppendUint64(b, uint64(f.Bytes))
	b = be.AppendUint64(b, uint64(f.MaxTimestamp))
	for _, s := range f.sections {
		b = be.AppendUint32(b, s.length)
		b = be.AppendUint32(b, s.crc)
	}
	return footerFormat.Seal(b)
}

// decodeFooter decodes the footer of an object of size bytes.
func decodeFooter(b []byte, size int64) (f Footer, err error) {
	c, err := footerFormat.Open(b)
	if err != nil {
		return f, fmt.Errorf("footer: %w", err)
	}
	c.Skip(2)
	f.Partition.Partition, f.Partition.Topic = c.Int32(), c.ID()
	f.Start, f.End, f.Bytes, f.MaxTimestamp = c.Offset(), c.Offset(), c.Int64(), c.Int64()
	total := int64(footerSize)
	for i := range f.sections {
		s := section{c.Uint32(), c.Uint32()}
		if s.length > sectionBytesMax {
			return f, fmt.Errorf("footer: a section has %d bytes, limit %d", s.length, sectionBytesMax)
		}
		f.sections[i] = s
		total += int64(s.length)
	}
	if f.Start < 0 || f.End <= f.Start || f.Bytes < 0 || f.Bytes != size-total {
		return f, fmt.Errorf("footer: offsets %d to %d and %d bytes of records do not fit an object of %d bytes", f.Start, f.End, f.Bytes, size)
	}
	return f, nil
}

// position returns the byte position at which a section begins in the object.
func (f *Footer) position(section int) int64 {
	at := f.Bytes
	for _, s := range f.sections[:section] {
		at += int64(s.length)
	}
	return at
}

// Interval is the range of a segment object that one entry of its index describes: complete record
// batches, about IndexStep bytes.
type Interval struct {
	Offset       kafka.Offset // the offset of the first batch
	Position     int64        // the byte position of the batches in the object
	Length       int64        // the size of the batches in bytes
	MaxTimestamp int64        // milliseconds since 1970; -1 if there is none
	CRC          uint32       // CRC-32C of the bytes
}

// End returns the position after the interval.
func (i Interval) End() int64 { return i.Position + i.Length }

// Segment describes a segment object, without its batches and producers.
type Segment struct {
	Footer
	Intervals []Interval // all batches, ascending
	// Aborted are the aborted transactions with records in the object, in the order of their
	// markers. A marker may lie after the object's end.
	Aborted []log.AbortedTransaction
	Epochs  Epochs
}

// Open reads the footer and index at the end of a segment object. size is the object's size in
// bytes.
func Open(r io.ReaderAt, size int64) (*Segment, error) {
	if size < footerSize {
		return nil, fmt.Errorf("an object of %d bytes is not a segment object", size)
	}
	tail, err := readTail(r, size, nil, min(size, tailBytes))
	if err != nil {
		return nil, err
	}
	f, err := decodeFooter(tail[len(tail)-footerSize:], size)
	if err != nil {
		return nil, err
	}
	if tail, err = readTail(r, size, tail, size-f.position(sectionEpochs)); err != nil {
		return nil, err
	}
	s := &Segment{Footer: f}
	part := func(i int) ([]byte, error) {
		at := int64(len(tail)) - (size - f.position(i))
		return f.sections[i].check(tail[at:][:f.sections[i].length], i)
	}
	epochs, err1 := part(sectionEpochs)
	aborted, err2 := part(sectionAborted)
	index, err3 := part(sectionIndex)
	if err := errors.Join(err1, err2, err3); err != nil {
		return nil, err
	}
	if err := errors.Join(s.decodeEpochs(epochs), s.decodeAborted(aborted), s.decodeIndex(index)); err != nil {
		return nil, err
	}
	return s, nil
}

// Object returns the manifest entry for the object with this key. The index does not show whether
// it has transactions or batches without a timestamp, so Transactions and Untimed are both set.
func (s *Segment) Object(key string, size int64) Object {
	return Object{Key: key, Start: s.Start, End: s.End, Bytes: s.Bytes, Size: size, MaxTimestamp: s.MaxTimestamp,
		Epochs: s.Epochs, Aborted: len(s.Aborted) > 0, Transactions: true, Untimed: true}
}

// ReadProducers returns the state of the producers at the object's end
// (internal/storage/log/format-producer-snapshot.md), without open transactions; empty if there are
// none.
func (s *Segment) ReadProducers(r io.ReaderAt) ([]byte, error) {
	b := make([]byte, s.sections[sectionProducers].length)
	if err := readAt(r, b, s.Bytes); err != nil {
		return nil, err
	}
	return s.sections[sectionProducers].check(b, sectionProducers)
}

// readTail returns the last n bytes of an object of size bytes. known has the bytes at its end that
// were already read.
func readTail(r io.ReaderAt, size int64, known []byte, n int64) ([]byte, error) {
	missing := n - int64(len(known))
	if missing <= 0 {
		return known[-missing:], nil
	}
	tail := make([]byte, n)
	copy(tail[missing:], known)
	return tail, readAt(r, tail[:missing], size-n)
}

func readAt(r io.ReaderAt, b []byte, at int64) error {
	if len(b) == 0 {
		return nil
	}
	n, err := r.ReadAt(b, at)
	switch {
	case n == len(b):
		return nil
	case err == nil || errors.Is(err, io.EOF):
		return fmt.Errorf("the object ends after %d bytes: %w", at+int64(n), io.ErrUnexpectedEOF)
	}
	return err
}

func (s section) check(b []byte, i int) ([]byte, error) {
	if crc32c.Sum(b) != s.crc {
		return nil, fmt.Errorf("checksum mismatch in the section of the %s", [sections]string{"producers", "leader epochs", "aborted transactions", "index"}[i])
	}
	return b, nil
}

// Find returns the index in Intervals at which to begin reading for an offset of the object.
func (s *Segment) Find(offset kafka.Offset) int {
	return max(0, sort.Search(len(s.Intervals), func(i int) bool { return s.Intervals[i].Offset > offset })-1)
}

// Read returns verified batches, starting with the [Interval] that contains the offset from. It
// reads about maxBytes, but at least one interval, and also returns the offset to continue from.
func (s *Segment) Read(r io.ReaderAt, from kafka.Offset, maxBytes int64) (batches []byte, next kafka.Offset, err error) {
	if len(s.Intervals) == 0 { // compaction has removed all batches
		return nil, s.End, nil
	}
	first := s.Find(from)
	at, end := s.Intervals[first].Position, first+1
	for end < len(s.Intervals) && s.Intervals[end].End()-at <= maxBytes {
		end++
	}
	batches = make([]byte, s.Intervals[end-1].End()-at)
	if err := readAt(r, batches, at); err != nil {
		return nil, 0, err
	}
	for i := first; i < end; i++ {
		if err := s.Check(i, batches[s.Intervals[i].Position-at:][:s.Intervals[i].Length]); err != nil {
			return nil, 0, err
		}
	}
	if end == len(s.Intervals) {
		return batches, s.End, nil
	}
	return batches, s.Intervals[end].Offset, nil
}

// FindTime returns the index of the first [Interval] that has a record with at least the given
// timestamp; ok is false if there is none.
func (s *Segment) FindTime(millis int64) (i int, ok bool) {
	for i := range s.Intervals {
		if s.Intervals[i].MaxTimestamp >= millis {
			return i, true
		}
	}
	return 0, false
}

// Check returns why b is not the content of s.Intervals[i]; nil if it is. The checksum of the
// interval covers the checksums of the batches, which the writer has verified.
func (s *Segment) Check(i int, b []byte) error { return s.CheckSummed(i, b, Sum(0, b)) }

// Sum updates the checksum of an [Interval], which starts at 0, with the bytes b. Call it right
// after reading b: it is much faster while b is in the processor's caches.
func Sum(sum uint32, b []byte) uint32 { return crc32c.Update(sum, b) }

// CheckSummed is like Check, for a caller that has already computed the checksum of b.
func (s *Segment) CheckSummed(i int, b []byte, sum uint32) error {
	at := s.Intervals[i]
	if int64(len(b)) != at.Length || sum != at.CRC {
		return fmt.Errorf("checksum mismatch in the %d bytes from position %d", at.Length, at.Position)
	}
	end := s.End
	if i+1 < len(s.Intervals) {
		end = s.Intervals[i+1].Offset
	}
	for next := at.Offset; len(b) > 0; {
		batch, rest, err := record.Next(b)
		if err != nil {
			return fmt.Errorf("position %d: %w", at.Position+at.Length-int64(len(b)), err)
		}
		if batch.BaseOffset() < next || batch.LastOffsetDelta() < 0 || batch.NextOffset() > end {
			return fmt.Errorf("damaged record batch at position %d", at.Position+at.Length-int64(len(b)))
		}
		next, b = batch.NextOffset(), rest
	}
	return nil
}

func appendEpochs(b []byte, list Epochs) []byte {
	for _, e := range list {
		b = binary.BigEndian.AppendUint32(b, uint32(e.Epoch))
		b = binary.BigEndian.AppendUint64(b, uint64(e.Offset))
	}
	return b
}

func (s *Segment) decodeEpochs(b []byte) error {
	if len(b)%epochSize != 0 {
		return errors.New("the section of the leader epochs has a wrong size")
	}
	s.Epochs = make(Epochs, 0, len(b)/epochSize)
	for c := cursor.BigEndian(b); c.Len() > 0; {
		s.Epochs = append(s.Epochs, c.EpochOffset())
	}
	if !s.Epochs.ascend() {
		return errors.New("the leader epochs are not ascending")
	}
	return nil
}

func (s *Segment) decodeAborted(b []byte) error {
	var ok bool
	if s.Aborted, ok = log.ReadAborted(b); !ok {
		return errors.New("the section of the aborted transactions has a wrong size")
	}
	return nil
}

// The index has one entry for every IndexStep bytes of batches, which describes the batches that
// begin there. The index's size thus depends only on the size of the batches. That matters because
// an upload must declare the object's size before the batches are read.
func indexEntries(bytes int64) int64 { return (bytes + IndexStep - 1) / IndexStep }

func appendIndex(b []byte, steps []Interval) []byte {
	for _, x := range steps {
		b = binary.BigEndian.AppendUint64(b, uint64(x.Offset))
		b = binary.BigEndian.AppendUint64(b, uint64(x.MaxTimestamp))
		b = binary.BigEndian.AppendUint64(b, uint64(x.Length))
		b = binary.BigEndian.AppendUint32(b, x.CRC)
		b = append(b, 0, 0, 0, 0)
	}
	return b
}

func (s *Segment) decodeIndex(b []byte) error {
	if int64(len(b)) != indexSize*indexEntries(s.Bytes) {
		return errors.New("the index has a wrong size")
	}
	var position int64
	for c := cursor.BigEndian(b); c.Len() > 0; {
		x := Interval{Offset: c.Offset(), MaxTimestamp: c.Int64(), Position: position, Length: c.Int64(), CRC: c.Uint32()}
		c.Skip(4)
		if x.Length == 0 { // a batch that began earlier covers all IndexStep bytes of this entry
			continue
		}
		if n := len(s.Intervals); x.Length < 0 || x.Length > s.Bytes-position || x.Offset >= s.End || n > 0 && x.Offset <= s.Intervals[n-1].Offset {
			return fmt.Errorf("invalid index entry for position %d", position)
		}
		s.Intervals = append(s.Intervals, x)
		position += x.Length
	}
	if position != s.Bytes {
		return fmt.Errorf("the index ends at position %d, the record batches at %d", position, s.Bytes)
	}
	return nil
}
