package share

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sort"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/kafka"
	"chronik/internal/base/wall"
	"chronik/internal/cluster/replica"
)

const (
	// loadWait is how long a fetch waits for share states and tiered records to load, even beyond
	// its MaxWait.
	loadWait = time.Second
	// confirmInterval is the longest time that a share partition in use goes without a write of its
	// state, by which it learns of a reset; see prepare.
	confirmInterval = 30 * time.Second
)

// fetch is the state of one ShareFetch.
type fetch struct {
	service    *Service
	request    *Request
	session    *session
	assignment *assignment
	response   *Response

	wake    chan struct{}
	watched []*partition
	records int64 // acquired so far
	bytes   int
	refused int  // entries that do not exist, or that the client may not read
	loading bool // a partition's state or tiered records are still loading
	moved   bool // the client must look for another leader

	since      time.Time // the time of the request, or of the event that ended its wait
	confirming bool      // records wait for a write that proves this node's leadership; see confirmedFor
	// yielding is set once a partition waits for a write that proves this node's leadership (see
	// confirmedFor). The later partitions of the round then deliver nothing either. Otherwise the
	// partition that a slow member has just acknowledged would always be the only one with a recent
	// write, and the others would starve. They still read, and request their own writes, so that
	// one commit serves all.
	yielding bool
	cramped  bool // a batch did not fit; only a response's first batch may exceed MaxBytes
}

// run acquires records, and waits if there are none.
func (f *fetch) run(ctx context.Context, began time.Time) {
	s := f.session
	if s.fetching.TakeOrEnd(ctx) != nil {
		return
	}
	defer s.fetching.Free()
	f.rebase(began)
	f.admit()
	for _, e := range s.awake {
		if e.partition != nil && e.partition.check() != nil {
			e.partition = nil
		}
	}
	for _, id := range f.request.Fetch.Forget {
		if p := f.service.find(Key{s.group, id}); p != nil {
			_ = p.check() // drops the partition if its leader has changed; there may be no later fetch to do so
		}
	}
	f.since = began
	if f.round(ctx, false); !f.done(ctx) {
		f.await(ctx, began)
	}
	for _, e := range s.awake {
		if !e.reported || f.response.index[e.id] != nil {
			e.reported = f.response.of(e.id).FetchErr == nil
		}
	}
	s.awake = slices.DeleteFunc(s.awake, s.sleep)
}

func (f *fetch) done(ctx context.Context) bool {
	return f.records > 0 || f.moved || f.refused == len(f.assignment.entries) || f.request.Fetch.MaxRecords <= 0 || f.session.hasEnded() || ctx.Err() != nil
}

func (f *fetch) await(ctx context.Context, began time.Time) {
	clock, wait := f.service.opts.Clock, f.request.Fetch.MaxWait
	f.wake = make(chan struct{}, 1)
	f.session.wakeups.notify(f.wake)
	defer f.session.wakeups.notify(nil)
	for _, e := range f.session.awake {
		f.watch(e.partition)
	}
	defer func() {
		for _, p := range f.watched {
			p.unwatch(f.wake)
		}
	}()
	timer := clock.NewTimer(wait)
	defer timer.Stop()
	for {
		waited := clock.Now().Sub(began)
		if !f.confirming {
			f.since = began.Add(waited)
		}
		f.admit()
		f.round(ctx, waited >= wait)
		left := wait - waited
		if left <= 0 && f.confirming { // wait for the write even beyond MaxWait, or the next fetch would need another one
			left = acknowledgeTimeout - clock.Now().Sub(f.since)
		} else if left <= 0 && f.loading {
			left = loadWait - waited
		}
		if left <= 0 || f.done(ctx) {
			return
		}
		timer.Reset(left)
		select {
		case <-f.wake:
		case <-timer.C():
		case <-f.session.ended:
			return
		case <-ctx.Done():
			return
		}
	}
}

func (f *fetch) watch(p *partition) {
	if p != nil && f.wake != nil {
		p.watch(f.wake)
		f.watched = append(f.watched, p)
	}
}

// passedOver reports whether a partition of this round has records that the fetch cannot take.
func (f *fetch) passedOver() bool { return f.yielding || f.cramped }

// round visits each partition that is awake. So that none starves, it begins with the first one
// that was passed over, or else after the last one that had records. Unless late is set, it
// acquires nothing until MinBytes are available.
func (f *fetch) round(ctx context.Context, late bool) {
	r := f.request.Fetch
	f.loading, f.confirming, f.yielding = false, false, false
	if r.MinBytes > 1 && !late {
		found, next := 0, f.session.next
		f.each(func(p *partition) error {
			n, err := f.available(p, r.MinBytes-found)
			found += n
			return err
		})
		f.session.next, f.yielding = next, false // an estimate must not change the order of partitions
		if found < r.MinBytes {
			return
		}
	}
	f.each(func(p *partition) error { return f.acquire(ctx, p) })
}

// each calls visit for the partitions that are ready, and reports the errors of all.
func (f *fetch) each(visit func(*partition) error) {
	awake := f.session.awake
	first := sort.Search(len(awake), func(i int) bool { return awake[i].position >= f.session.next })
	opened := make([]*partition, 0, 16)
	for i := range awake {
		e := awake[(first+i)%len(awake)]
		before := f.records
		passed := f.passedOver()
		if r := f.response.index[e.id]; r != nil && r.FetchErr != nil {
			continue
		}
		ready, err := f.prepare(e)
		if ready && f.records < int64(f.request.Fetch.MaxRecords) {
			err = visit(e.partition)
		}
		if !ready && err == nil { // without a lease, the state may never load
			_, _, err = f.service.leaderLog(e.id)
		}
		if e.partition != nil {
			opened = append(opened, e.partition)
		}
		if !passed && f.records > before {
			f.session.next = e.position + 1
		} else if !passed && f.passedOver() {
			f.session.next = e.position
		}
		switch {
		case f.records > before: // clients ignore records that come with an error, so leave the error to the next fetch
		case err != nil:
			f.fail(e, err)
		case !ready:
			f.loading = true
		}
	}
	f.service.store(opened...)
}

// prepare opens an entry's partition, and reports whether it can deliver.
//
// A share partition's state in memory (the window) learns of a reset, a deletion or a copied state
// only when a write is refused, and a leftover session can keep the outdated window in memory. So a
// member that is new to a window waits for one write, and an idle window writes every
// confirmInterval.
func (f *fetch) prepare(e *entry) (ready bool, err error) {
	if err := f.request.Check(e.id); err != nil {
		if f.refused++; e.partition != nil {
			f.moved = f.moved || e.partition.check() != nil // the topic may have been deleted
		}
		return false, err
	}
	if e.partition != nil && e.confirmation > 0 && e.partition.check() != nil {
		e.partition = nil
	}
	if e.partition == nil {
		p, err := f.service.open(Key{f.session.group, e.id})
		if err != nil {
			return false, err
		}
		f.watch(p)
		e.partition, e.confirmation = p, 0
		// Request the write that the member waits for. change fails if the window is still loading,
		// but then it cannot be outdated. If the partition was dropped, check reports that below.
		_ = p.change(func(w *window) {
			w.version++
			e.confirmation, p.mu.confirming = w.version, w.version
		})
	}
	p := e.partition
	if err := p.check(); err != nil {
		return false, err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.fetched = f.service.opts.Clock.Now()
	if p.mu.window == nil || p.mu.window.stored < e.confirmation {
		return false, nil
	}
	if w := p.mu.window; w.stored == w.version && w.now.Sub(p.mu.confirmed) > confirmInterval-sleepMax {
		w.version++
	}
	e.confirmation = 0
	return true, nil
}

// fail reports a partition's error. Only a change of the leader ends the fetch's wait: on other
// errors, clients would fetch again at once, in a tight loop.
func (f *fetch) fail(e *entry, err error) {
	switch kafka.CodeOf(err) {
	case kafka.ErrNotLeaderOrFollower.Code, kafka.ErrFencedLeaderEpoch.Code:
		f.moved = true
	case kafka.ErrUnknownTopicID.Code, kafka.ErrUnknownTopicOrPartition.Code, kafka.ErrTopicAuthorizationFailed.Code,
		kafka.ErrOffsetNotAvailable.Code:
	default:
		if e.partition != nil {
			e.partition.warn("cannot read records for a share group", "error", err)
		}
		if !errors.Is(err, kafka.ErrCorruptMessage) { // Java's consumer throws on codes that it does not expect
			err = kafka.ErrKafkaStorageError
		} else {
			err = kafka.ErrCorruptMessage // drop the original message, which names files
		}
	}
	f.response.of(e.id).FetchErr = err
}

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
		return nil // nobody would read the response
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
	case !stalled && p.needsWriteLocked(since): // the fetch waits for a write, and has not tried to read yet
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
	list := p.log.Erased()
	err = p.change(func(w *window) {
		w.passErased(list, bounds.LogStart)
		removed = w.trim(bounds.LogStart)
		if !w.rules.Paused && !f.awaitsWriteLocked(p) {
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
	if result.Pending || errors.Is(err, kafka.ErrOffsetOutOfRange) { // a new log start also wakes the fetch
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
	scanner := scanner{rules: &next.rules, codecs: s.opts.Codecs, seed: s.seed, now: wall.Now(s.opts.Clock)}
	scanner.erased = p.log.Erased()
	scanner.findRemoved = next.retried || !p.holds(&next.rules) || scanner.erased.Overlaps(next.first, read.Next)
	scanner.shortened = p.log.HasShortenedBatches()
	err := scanner.scan(e, next, &read)
	if err == nil && len(e.removed) > 0 {
		if err := p.askHolds(ctx, &next.rules); err != nil { // Java's consumer would throw on this error
			p.warn("cannot ask the coordinator whether compaction waits for a share group; its members wait", "error", err)
			read.Records.Release()
			return next.first, nil
		}
	}
	if err == nil {
		err = p.change(func(w *window) {
			if w.rules != next.rules { // the excerpt may lack what the new settings need
				e.end = e.first
				chans.Signal(f.wake)
				return
			}
			if p.holds(&next.rules) {
				e.removed = w.retriedIn(e.removed)
			}
			// A session that ends after this check releases its records under the same mutex.
			if invalid, removed = w.learn(e); !f.session.hasEnded() && ctx.Err() == nil && !f.awaitsWriteLocked(p) && !f.yielding {
				w.acquire(c, e)
			}
		})
	}
	p.noteLoss(removed, "compactedBelow", e.end)
	if invalid != kafka.NoOffset {
		p.warn("a not-before header is neither a Unix time nor RFC 3339, or too far ahead",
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
	if err != nil && next.first < next.localStart { // acquire reports the error, or skips these records
		return enough, nil
	}
	if read.Full || read.More {
		return enough, err
	}
	return read.Records.Len(), err
}
