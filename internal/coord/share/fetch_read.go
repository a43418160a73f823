package share

import (
	"cmp"
	"context"
	"errors"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/replica"
)

const (
	// readBytes is the size of one read. The log verifies all of it, although few records may be
	// needed.
	readBytes = 1 << 20
	// readsMax limits the reads in one visit of a partition, which may have only delayed or aborted
	// records.
	readsMax = 16
	// unreadableAfter is how long reads must stall before Status reports it. A download from the
	// bucket takes less.
	unreadableAfter = 5 * time.Second
)

// acquire locks records of a partition, and adds them to the response.
func (f *fetch) acquire(ctx context.Context, p *partition) error {
	if p.reading.TakeOrEnd(ctx) != nil {
		return nil // nobody reads the response
	}
	defer p.reading.Free()
	r := f.request.Fetch
	if clock := f.service.opts.Clock; r.Worked != nil {
		defer func(began time.Time) { *r.Worked += clock.Now().Sub(began) }(clock.Now())
	}
	c := claim{member: f.session.member, left: int64(r.MaxRecords) - f.records, exact: r.Exact, batchSize: int64(r.BatchSize), others: f.records}
	from, stalled := kafka.Offset(0), false
	defer func() { p.noteRead(stalled, f.since) }()
	var tierErr error
	for range readsMax {
		next, ok, err := f.plan(p, from, c.left)
		if !ok {
			return cmp.Or(err, tierErr)
		}
		read, err := f.read(p, &next, min(readBytes, r.MaxBytes-f.bytes))
		if (err != nil || read.Pending) && next.first < next.localStart {
			// Records that wait for the bucket do not hold up those on the disk.
			from, stalled, tierErr = next.localStart, true, err
			continue
		}
		if err == nil {
			f.cramped = f.cramped || read.Full && read.Records.Len() == 0
			from, err = f.take(ctx, p, next, read, &c)
		}
		if stalled = stalled || err != nil; err != nil || from == next.first || c.left <= 0 || f.yielding {
			return cmp.Or(err, tierErr)
		}
	}
	f.loading = true
	chans.Signal(f.wake)
	return nil
}

// noteRead keeps track of how long reads have failed or waited for the bucket.
func (p *partition) noteRead(stalled bool, since time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch now := p.mu.window.now; {
	case !stalled && p.needsWriteLocked(since): // the fetch has not tried yet
	case !stalled:
		p.mu.stalled, p.mu.unreadable = time.Time{}, false
	case p.mu.stalled.IsZero():
		p.mu.stalled = now
	default:
		p.mu.unreadable = now.Sub(p.mu.stalled) >= unreadableAfter
	}
}

// plan calls window.plan, and limits the result to the records that the log has now.
func (f *fetch) plan(p *partition, from kafka.Offset, n int64) (next plan, ok bool, err error) {
	bounds, err := p.log.Snapshot(p.epoch)
	if err != nil {
		return plan{}, false, err
	}
	var removed int64
	err = p.change(func(w *window) {
		removed = w.trim(bounds.LogStart)
		if !f.awaitsWriteLocked(p) {
			next, ok = w.plan(from, n)
		}
	})
	p.noteLoss(removed, "logStart", bounds.LogStart)
	next.localStart = bounds.LocalStart
	return next, ok && next.first < bounds.HighWatermark, err
}

func (f *fetch) read(p *partition, next *plan, maxBytes int) (replica.FetchResult, error) {
	r := replica.FetchRequest{
		From: next.first, MaxBytes: maxBytes, MinOneBatch: f.bytes == 0, Isolation: replica.ReadUncommitted,
		LeaderEpoch: p.epoch, LastFetchedEpoch: kafka.NoLeaderEpoch, Wake: f.wake,
	}
	if next.rules.ReadCommitted {
		r.Isolation = replica.ReadCommitted
	}
	result, err := p.log.Fetch(r)
	if result.Pending || errors.Is(err, kafka.ErrOffsetOutOfRange) { // a new log start wakes the fetch, too
		f.loading = true
		return replica.FetchResult{Next: next.first, Pending: result.Pending}, nil
	}
	return result, err
}

// take acquires records of a read, and returns the offset at which to continue.
func (f *fetch) take(ctx context.Context, p *partition, next plan, read replica.FetchResult, c *claim) (kafka.Offset, error) {
	s := f.service
	e := s.excerpts.Get().(*excerpt)
	defer s.excerpts.Put(e)
	invalid, removed, before := kafka.NoOffset, int64(0), c.count
	scanner := scanner{rules: &next.rules, codecs: s.opts.Codecs, seed: s.seed, now: s.opts.Clock.Now(), findRemoved: !p.holds(&next.rules)}
	err := scanner.scan(e, next, &read)
	if err == nil && len(e.removed) > 0 {
		if err := p.askHolds(ctx, &next.rules); err != nil { // not for clients; see refusal
			p.warn("cannot ask the coordinator whether compaction waits for a share group; its members wait", "error", err)
			read.Records.Release()
			return next.first, nil
		}
		if p.holds(&next.rules) {
			e.removed = e.removed[:0]
		}
	}
	if err == nil {
		err = p.change(func(w *window) {
			if w.rules != next.rules { // the excerpt may lack what the new settings need
				e.end = e.first
				chans.Signal(f.wake)
				return
			}
			// A session that ends after this check releases its records under the same mutex.
			if invalid, removed = w.learn(e); !f.session.hasEnded() && ctx.Err() == nil && !f.awaitsWriteLocked(p) && !f.yielding {
				w.acquire(c, e)
			}
		})
	}
	p.noteLoss(removed, "compactedBelow", e.end)
	if invalid != kafka.NoOffset {
		p.warn("a not-before header is neither milliseconds since 1970 nor RFC 3339, or more than 366 days ahead",
			"offset", invalid, "header", next.rules.NotBeforeHeader, "delivered", next.rules.DeadLetterTopic == "")
	}
	if c.count == before {
		read.Records.Release()
		return e.end, err
	}
	f.response.LockDuration = next.rules.LockDuration
	sections, size := e.used()
	result := f.response.of(p.key.Partition)
	result.Acquired, result.Reads = c.acquired, append(result.Reads, Read{read.Records, sections})
	f.records, f.bytes = f.records+c.count-before, f.bytes+size
	return e.end, nil
}

// available estimates the bytes that a partition could deliver, up to enough.
func (f *fetch) available(p *partition, enough int) (int, error) {
	next, ok, err := f.plan(p, 0, 1)
	if !ok || enough <= 0 {
		return 0, err
	}
	read, err := f.read(p, &next, enough)
	defer read.Records.Release()
	if err != nil && next.first < next.localStart { // acquire reports the error, or passes over it
		return enough, nil
	}
	if read.Full || read.More {
		return enough, err
	}
	return read.Records.Len(), err
}
