package format

import (
	"fmt"
	"io"
	"iter"
	"sort"

	"chronik/internal/base/erased"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/base/record"
	"chronik/internal/storage/log"
)

// Eraser leaves a partition's erased records out of what is written to the bucket. A log may still
// have them, long after their erasure: it may be on a disk that has just come back. An Eraser is
// not safe for concurrent use.
type Eraser struct {
	List   erased.List
	Filter record.Filter

	filtered []byte
}

// Batches returns a source with the same batch headers as source, but without the erased records.
func (e *Eraser) Batches(source PackSource) PackSource {
	if e.List.Empty() {
		return source
	}
	return erasedBatches{source, e}
}

type erasedBatches struct {
	source PackSource
	*Eraser
}

func (s erasedBatches) ReadCopy(
	dst []byte, from kafka.Offset, maxBytes int, limit kafka.Offset, atLeastOne bool,
) ([]byte, kafka.Offset, error) {
	at := len(dst)
	b, next, err := s.source.ReadCopy(dst, from, maxBytes, limit, atLeastOne)
	if err != nil {
		return b, next, err
	}
	if s.filtered, err = s.Append(s.filtered[:0], b[at:]); err != nil {
		return nil, 0, err
	}
	return append(b[:at], s.filtered...), next, nil
}

// Append appends batches to dst without the erased records.
func (e *Eraser) Append(dst, batches []byte) ([]byte, error) {
	for b, err := range record.Batches(batches) {
		if err == nil {
			dst, _, err = e.List.Filter(&e.Filter, dst, b)
		}
		if err != nil {
			return nil, err
		}
	}
	return dst, nil
}

// NewWriter is like [NewWriter], without the erased records.
func (e *Eraser) NewWriter(source Source, r Range) (*Writer, error) {
	if e.List.Empty() {
		return NewWriter(source, r)
	}
	for b, err := range e.touched(source, r.Start, r.End) { // an upload states its size in advance
		if err == nil {
			e.filtered, _, err = e.List.Filter(&e.Filter, e.filtered[:0], b)
		}
		if err != nil {
			return nil, err
		}
		r.Bytes += int64(len(e.filtered) - len(b))
	}
	return NewWriter(erasedSource{source, e.Batches(source)}, r)
}

type erasedSource struct {
	Source
	batches PackSource
}

func (s erasedSource) ReadCopy(
	dst []byte, from kafka.Offset, maxBytes int, limit kafka.Offset, atLeastOne bool,
) ([]byte, kafka.Offset, error) {
	return s.batches.ReadCopy(dst, from, maxBytes, limit, atLeastOne)
}

// Holds reports whether the batches of the offsets [start, end) still have an erased record.
func (e *Eraser) Holds(source PackSource, start, end kafka.Offset) (bool, error) {
	return e.HoldsAny(e.touched(source, start, end))
}

// HoldsAny reports whether any of the batches still has an erased record.
func (e *Eraser) HoldsAny(batches iter.Seq2[record.Batch, error]) (bool, error) {
	for b, err := range batches {
		holds := false
		if err == nil {
			holds, err = e.List.Holds(&e.Filter, b)
		}
		if holds || err != nil {
			return holds, err
		}
	}
	return false, nil
}

// touched yields the batches in [start, end) that have listed offsets, and reads few others.
func (e *Eraser) touched(source PackSource, start, end kafka.Offset) iter.Seq2[record.Batch, error] {
	return func(yield func(record.Batch, error) bool) {
		var batches []byte
		// The first batch is always read, because it may begin before start.
		for at := start; at < end && !e.List.Empty(); at = e.nextListed(at, end) {
			from, err := at, error(nil)
			if batches, at, err = source.ReadCopy(batches[:0], from, IndexStep, end, true); err == nil && at <= from {
				err = fmt.Errorf("there is no complete batch from offset %d to %d", from, end)
			}
			if err != nil {
				yield(nil, err)
				return
			}
			for b, err := range record.Batches(batches) {
				if (err != nil || e.List.Touches(b)) && (!yield(b, err) || err != nil) {
					return
				}
			}
		}
	}
}

// nextListed returns the first listed offset in [from, end), or else end.
func (e *Eraser) nextListed(from, end kafka.Offset) kafka.Offset {
	// The ranges ascend only within each leader epoch.
	return from + kafka.Offset(sort.Search(int(max(end-from, 0)), func(n int) bool {
		return e.List.Overlaps(from, from+kafka.Offset(n)+1)
	}))
}

// Stored is a segment object as the Source of another one.
type Stored struct {
	*Segment
	Epochs
	content io.ReaderAt
}

// OpenStored is like [Open].
func OpenStored(content io.ReaderAt, size int64) (*Stored, error) {
	s, err := Open(content, size)
	if err != nil {
		return nil, err
	}
	return &Stored{s, s.Epochs, content}, nil
}

// storedReadFactor turns a Writer's reads, which suit a disk, into requests of a few megabytes.
const storedReadFactor = 8

// ReadCopy implements Source. It returns no batch that ends at or before from, or after limit.
func (s *Stored) ReadCopy(
	dst []byte, from kafka.Offset, maxBytes int, limit kafka.Offset, _ bool,
) ([]byte, kafka.Offset, error) {
	if maxBytes >= readBytes {
		maxBytes *= storedReadFactor
	}
	batches, next, err := s.Read(s.content, from, int64(maxBytes))
	if err != nil {
		return nil, 0, err
	}
	for b, err := range record.Batches(batches) {
		switch {
		case err != nil:
			return nil, 0, err
		case b.BaseOffset() < limit && b.NextOffset() > limit:
			return nil, 0, fmt.Errorf("a batch spans offset %d", limit)
		case b.NextOffset() > from && b.NextOffset() <= limit:
			dst = append(dst, b...)
		}
	}
	return dst, min(next, limit), nil
}

// AbortedTransactions implements Source.
func (s *Stored) AbortedTransactions(_, to kafka.Offset) ([]log.AbortedTransaction, error) {
	return lists.Filter(s.Aborted, func(a log.AbortedTransaction) bool { return a.FirstOffset < to }), nil
}

// Below returns the range of a copy of the object that ends at an offset, without producers.
func (s *Stored) Below(end kafka.Offset) (Range, error) {
	r := Range{Partition: s.Partition, Start: s.Start, End: end, Bytes: s.Bytes}
	if end == s.End || len(s.Intervals) == 0 {
		return r, nil
	}
	last := s.Intervals[s.Find(end)]
	batches, _, err := s.ReadCopy(nil, last.Offset, 0, end, true)
	r.Bytes = last.Position + int64(len(batches))
	return r, err
}
