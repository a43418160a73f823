package replica

import (
	"slices"
	"sync"

	"chronik/internal/base/erased"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
)

// This file keeps empty batches, which are headers without records, from consumers
// (FetchRequest.SkipEmpty). KafkaJS does not advance past a response that has only those, kafka-go
// goes back to offset 1 after such a response and misreads two in a row, and kafka-python and
// aiokafka fail on an empty transaction marker. No client needs one, except to move its position to
// the end of a log that ends with them (storage/log/decision-empty-batches.md).
//
// Suppose that offsets 10 and 12 have empty batches, and 11 and 13 have records. A fetch from 10
// gets the batches at 11 and 13, even if they are in a later segment. Without 13, a fetch from 12
// gets the empty batch.

// Section is a range of the bytes of Records.
type Section struct{ Position, Length int }

// emptiness decides which batches have nothing for a fetch from an offset.
type emptiness struct {
	from   kafka.Offset
	erased erased.List
}

// of also counts a batch in which the fetch begins, if the rest of it is erased. kafka-go does not
// pass the missing end of a compressed batch, and would ask for the same batch forever.
func (e emptiness) of(head record.Batch) bool {
	if head.Count() == 0 || e.from <= head.BaseOffset() {
		return head.Count() == 0
	}
	for offset := e.from; offset < head.NextOffset(); offset++ {
		if !e.erased.Has(head.LeaderEpoch(), offset) {
			return false
		}
	}
	return true
}

// emptyRun is a range of offsets that has only empty batches and gaps. A partition remembers the
// last one, or a fetch that is repeated would pass it again each time: because its consumer stays
// at the log's end, because the next batch does not fit, or once for each download of a long run.
type emptyRun struct {
	from, to kafka.Offset
	last     record.Batch // the last batch in the range; nil if there is none
	log      logVersion
}

// logVersion changes whenever committed offsets may have got other batches.
type logVersion struct {
	epoch             kafka.LeaderEpoch
	generation, swaps uint64
}

// The reads that pass an emptyRun double in size, from probeMin to probeMax bytes.
const (
	probeMin = 4 << 10
	probeMax = 1 << 20
)

// skipEmpty continues a fetch whose result may have empty batches.
func (p *Partition) skipEmpty(r FetchRequest, res FetchResult, e emptiness) (FetchResult, error) {
	r.LastFetchedEpoch = kafka.NoLeaderEpoch // it applies only to the first read
	for {
		sections, err := res.Records.nonEmpty(e)
		if err == nil && len(sections) > 0 {
			res.Sections = sections
			return res, nil
		}
		if res.Records.Release(); err != nil {
			return FetchResult{}, err
		}
		run, end, err := p.passEmpty(r, res.Snapshot, e)
		if err != nil {
			return FetchResult{}, err
		}
		if end != nil {
			return run.ending(r.From, *end), nil
		}
		r.From = run.to
		if res, err = p.fetchStored(r); err != nil || !res.MayHaveEmpty {
			return res, err
		}
	}
}

// passEmpty returns the run that begins at r.From or before. If a batch with records follows, it
// begins at run.to. Otherwise end is the result of the read that returned nothing there.
func (p *Partition) passEmpty(r FetchRequest, s Snapshot, e emptiness) (run emptyRun, end *FetchResult, err error) {
	l, err := p.disk.Log()
	if err != nil {
		return run, nil, err
	}
	run = emptyRun{from: r.From, to: r.From, log: logVersion{s.LeaderEpoch, l.Generation(), l.Swaps()}}
	limit := s.HighWatermark
	if r.Isolation == ReadCommitted {
		limit = s.LastStable
	}
	known := p.emptyRun.Load()
	if known != nil && known.log == run.log && known.from <= r.From && r.From < known.to && known.to <= limit {
		run = *known
	}
	defer func() { p.emptyRun.Store(new(run)) }()
	r.MinOneBatch, r.probe = true, true
	for r.MaxBytes = probeMin; ; r.MaxBytes = min(2*r.MaxBytes, probeMax) {
		r.From = run.to
		res, err := p.fetchStored(r)
		if err != nil || res.Records.Len() == 0 {
			return run, &res, err
		}
		ended, err := run.extend(&res, e)
		if res.Records.Release(); ended || err != nil {
			return run, nil, err
		}
	}
}

// extend adds the empty batches at the start of a read from run.to, and reports whether a batch
// with records follows them.
func (run *emptyRun) extend(res *FetchResult, e emptiness) (ended bool, err error) {
	to, last := res.Next, slices.Clone(run.last) // other fetches may be reading run.last
	err = res.Records.eachHeader(func(head record.Batch, _ int) bool {
		if ended = !e.of(head); ended {
			to = head.BaseOffset()
		} else {
			last = record.AppendEmpty(last[:0], head)
		}
		return !ended
	})
	if err == nil {
		run.to, run.last = max(run.to, to), last
	}
	return ended, err
}

// ending returns the result of a fetch from an offset in a run that no readable batch follows.
// nothing is the result of the read at its end.
func (run *emptyRun) ending(from kafka.Offset, nothing FetchResult) FetchResult {
	if nothing.Pending || run.last == nil || run.last.NextOffset() <= from {
		return nothing
	}
	last := slices.Clone(run.last)
	if last.Control() {
		last.Absorb(run.last) // makes it an ordinary batch
	}
	nothing.Records, nothing.OnlyEmpty = CopiedRecords(last), true
	return nothing
}

// nonEmpty returns the sections that remain without the empty batches.
func (r *Records) nonEmpty(e emptiness) (sections []Section, err error) {
	err = r.eachHeader(func(head record.Batch, position int) bool {
		switch n := len(sections); {
		case e.of(head):
		case n > 0 && sections[n-1].Position+sections[n-1].Length == position:
			sections[n-1].Length += head.Size()
		default:
			sections = append(sections, Section{position, head.Size()})
		}
		return true
	})
	return sections, err
}

// headerChunk is the number of bytes that eachHeader reads at once after a small batch.
const headerChunk = 16 << 10

var headerBuffers = sync.Pool{New: func() any { return new([headerChunk]byte) }}

// eachHeader calls visit with the header and the position of each batch, until it returns false. A
// header is valid only during the call.
func (r *Records) eachHeader(visit func(head record.Batch, position int) bool) error {
	back := headerBuffers.Get().(*[headerChunk]byte)
	defer headerBuffers.Put(back)
	chunk, chunkAt := r.copied, 0
	for position, size := 0, 0; position < r.Len(); position += size {
		if r.Len()-position < record.HeaderSize {
			return kafka.ErrCorruptMessage.With("a read ends inside the header of a batch")
		}
		if position+record.HeaderSize > chunkAt+len(chunk) {
			n := record.HeaderSize
			if size < headerChunk/4 {
				n = min(headerChunk, r.Len()-position)
			}
			part := r.Section(position, n)
			read, err := part.AppendTo(back[:0])
			if err != nil {
				return kafka.ErrKafkaStorageError.With("read the header of a batch: %v", err)
			}
			chunk, chunkAt = read, position
		}
		head := record.Batch(chunk[position-chunkAt:][:record.HeaderSize])
		if size = head.Size(); size < record.HeaderSize || size > r.Len()-position {
			return kafka.ErrCorruptMessage.With("the batch at offset %d has the length %d", head.BaseOffset(), size)
		}
		if !visit(head, position) {
			break
		}
	}
	return nil
}
