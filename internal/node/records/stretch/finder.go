package stretch

import (
	"context"
	"errors"
	"runtime"
	"sync"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/replica"
)

// CallTime is how long a leader works on the questions of one request.
const CallTime = 250 * time.Millisecond

const (
	readBytes  = 512 << 10
	readersMax = 4
	// An answer ends at these limits, so that the client fetches the records while they are cached.
	answerBytes     = 16 << 20
	answerStretches = 256
	// gapBytes is the size of the largest gap within a stretch. It costs less than another fetch.
	gapBytes = 32 << 10
	// A leader reads so much of a partition, and all leaders of a topic, beyond the point where a
	// client would stop by itself. The export of a minute must not read years of records.
	laterPartitionBytes, laterTopicBytes = 256 << 20, 1 << 30
)

// Finder answers the questions about the partitions that a node leads.
type Finder struct {
	codecs  *record.Codecs
	readers chans.Semaphore // leaves processors and memory to other requests
	buffers sync.Pool
	cache   cache
}

// NewFinder returns a finder. It runs nothing in the background.
func NewFinder(codecs *record.Codecs) *Finder {
	f := &Finder{codecs: codecs, readers: make(chans.Semaphore, min(max(runtime.GOMAXPROCS(0)/2, 1), readersMax))}
	f.buffers.New = func() any { return new([]byte) }
	return f
}

// Find answers as much of a question as it can until ctx ends. p's topic has that many partitions.
func (f *Finder) Find(ctx context.Context, p *replica.Partition, partitions int, q Question) (Answer, error) {
	s, err := p.Snapshot(kafka.NoLeaderEpoch)
	if err != nil {
		return Answer{}, err
	}
	disk, err := p.Log()
	if err != nil {
		return Answer{}, err
	}
	return f.find(ctx, p, partitions, history{p.ID(), s.LeaderEpoch, disk.Generation()}, q), nil
}

// partition is a *[replica.Partition].
type partition interface {
	Fetch(replica.FetchRequest) (replica.FetchResult, error)
	LogStart() kafka.Offset
}

// finding is the work on one question.
type finding struct {
	*Finder
	p      partition
	q      Question
	answer Answer
	chosen int // the size of the answer's stretches
	gap    int // the bytes after the last of them
	wake   chan struct{}

	laterMax float64 // the bytes past the horizon that it may read
}

var (
	errPending    = errors.New("the records are being downloaded")
	errUnreadable = errors.New("the leader has no records at this offset yet")
)

func (f *Finder) find(ctx context.Context, p partition, partitions int, h history, q Question) Answer {
	w := finding{Finder: f, p: p, q: q, answer: Answer{Next: q.From}, wake: make(chan struct{}, 1)}
	w.laterMax = min(laterPartitionBytes, laterTopicBytes/float64(partitions))
	a := &w.answer
	for a.Next < q.To && ctx.Err() == nil && !w.full() {
		s, known := f.cache.at(h, a.Next)
		to := min(s.to, q.To)
		if known && !s.overlap(q.Times) {
			a.Next = to
			w.gap += s.bytes
			continue
		}
		switch read, err := w.read(ctx, to); {
		case err == nil && !known:
			f.cache.add(h, read)
		case err == nil, ctx.Err() != nil:
		case errors.Is(err, errPending):
			select {
			case <-w.wake:
			case <-ctx.Done():
			}
		case errors.Is(err, kafka.ErrCorruptMessage) && w.pastHorizon(h):
			a.Damaged = true
			return *a
		default:
			end := min(max(a.Next+1, p.LogStart()), q.To)
			a.Stretches = append(a.Stretches, Stretch{From: a.Next, To: end})
			a.Next = end
			return *a
		}
	}
	return *a
}

// pastHorizon reports whether the batch before the answer's end is past the horizon. Damage that
// follows it may never be repaired, and must not fail the exports of all earlier days.
func (w *finding) pastHorizon(h history) bool {
	horizon, stops := w.q.Times.Horizon()
	before, known := w.cache.at(h, w.answer.Next-1)
	return stops && known && before.to == w.answer.Next && before.last >= horizon
}

func (w *finding) full() bool {
	return w.answer.Unaided || w.chosen >= answerBytes || len(w.answer.Stretches) >= answerStretches
}

// read adds the next batches below to to the answer, and returns their span.
func (w *finding) read(ctx context.Context, to kafka.Offset) (span, error) {
	if err := w.readers.Acquire(ctx); err != nil {
		return span{}, err
	}
	defer w.readers.Release()
	buffer := w.buffers.Get().(*[]byte)
	defer func() {
		if cap(*buffer) <= 4*readBytes { // do not keep the memory of a huge batch
			w.buffers.Put(buffer)
		}
	}()
	res, err := w.fetch(buffer)
	if err != nil {
		return span{}, err
	}
	s := span{from: w.answer.Next, to: min(res.Next, to), bounds: noRecords}
	for b, err := range record.Batches(*buffer) {
		if err != nil {
			return span{}, err
		}
		if b.BaseOffset() >= s.to {
			break
		}
		of, wanted := w.examine(ctx, b)
		if of == anyTime && ctx.Err() != nil { // the time ran out in the wait for memory
			return span{}, ctx.Err()
		}
		s.bounds = s.with(of)
		s.bytes += len(b)
		if of != noRecords {
			s.last = of.lowest
		}
		w.pass(Stretch{max(b.BaseOffset(), w.answer.Next), min(b.NextOffset(), s.to), len(b)}, wanted)
	}
	w.answer.Next = s.to
	w.answer.Unaided = w.tooFar(s, &res)
	return s, nil
}

// fetch copies the next batches into a buffer.
func (w *finding) fetch(buffer *[]byte) (replica.FetchResult, error) {
	res, err := w.p.Fetch(replica.FetchRequest{
		From: w.answer.Next, MaxBytes: readBytes, MinOneBatch: true, Isolation: replica.ReadUncommitted,
		LeaderEpoch: kafka.NoLeaderEpoch, LastFetchedEpoch: kafka.NoLeaderEpoch, Wake: w.wake,
	})
	if err != nil {
		return res, err
	}
	defer res.Records.Release()
	switch {
	case res.Pending:
		return res, errPending
	case res.Next <= w.answer.Next:
		return res, errUnreadable
	}
	*buffer, err = res.Records.AppendTo((*buffer)[:0])
	return res, err
}

// examine returns the bounds of a batch, and whether it has a record in the range. A batch that
// cannot be decoded may have any record.
func (w *finding) examine(ctx context.Context, b record.Batch) (of bounds, wanted bool) {
	of = noRecords
	if b.Control() {
		return of, false
	}
	var plain record.Buffer
	defer plain.Release()
	data, err := w.codecs.Borrow(ctx, &plain, b, 0)
	if err != nil {
		return anyTime, true
	}
	var v record.View
	c := b.Cursor(data)
	for c.Next() && c.View(&v) {
		of = of.with(bounds{v.Timestamp, v.Timestamp})
		wanted = wanted || w.q.Times.Has(v.Timestamp)
	}
	if c.Err != nil {
		return anyTime, true
	}
	return of, wanted
}

// pass moves the answer over a batch, and adds the batch if it is wanted.
func (w *finding) pass(batch Stretch, wanted bool) {
	a := &w.answer
	a.Next = max(a.Next, batch.To)
	if !wanted || batch.From >= batch.To {
		w.gap += batch.Bytes
		return
	}
	if n := len(a.Stretches); n > 0 && w.gap <= gapBytes {
		a.Stretches[n-1].To = batch.To
		a.Stretches[n-1].Bytes += w.gap + batch.Bytes
	} else {
		a.Stretches = append(a.Stretches, batch)
	}
	w.chosen += batch.Bytes
	w.gap = 0
}

// tooFar reports whether a span is past the horizon of an export, and more than laterMax follow it.
// It takes the later records to be as large as the span's, unless the disk has fewer bytes.
func (w *finding) tooFar(s span, fetched *replica.FetchResult) bool {
	horizon, stops := w.q.Times.Horizon()
	size := float64(w.q.To-s.to) * float64(s.bytes) / float64(s.to-s.from)
	if s.from >= fetched.LocalStart {
		size = min(size, float64(fetched.Behind))
	}
	return stops && s.bounds != noRecords && s.lowest >= horizon && size > w.laterMax
}
