package share

import (
	"context"
	"errors"
	"time"

	"chronik/internal/base/kafka"
)

const (
	// loadWait is how long a fetch waits for share states and tiered records to load, even beyond
	// its MaxWait.
	loadWait = time.Second
	// confirmInterval is the longest time that a window in use goes without a write; see prepare.
	confirmInterval = 30 * time.Second
)

// fetch is the state of one ShareFetch.
type fetch struct {
	service  *Service
	request  *Request
	session  *session
	entries  []*entry
	response *Response

	wake    chan struct{}
	watched []*partition
	records int64 // acquired so far
	bytes   int
	refused int  // entries that do not exist, or that the client may not read
	loading bool // a state or tiered records are on their way
	moved   bool // the client must look for another leader

	since      time.Time // of the request, or of the event that ended its wait
	confirming bool      // records wait for a write; see confirmedFor
	// yielding is set once a partition waits for such a write. The later partitions of the round
	// then deliver nothing either. Otherwise the partition that a slow member has just acknowledged
	// would always be the only one with a recent write, and the others would starve. They still
	// read, and request their own writes, so that one commit serves all.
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
	for _, e := range f.entries {
		if e.partition != nil && e.partition.check() != nil {
			e.partition = nil
		}
	}
	for _, id := range f.request.Fetch.Forget {
		if p := f.service.find(Key{s.group, id}); p != nil {
			_ = p.check() // no later fetch may come to see that the leader has changed
		}
	}
	f.since = began
	if f.round(ctx, false); !f.done(ctx) {
		f.await(ctx, began)
	}
	for _, e := range f.entries {
		if !e.reported || f.response.index[e.id] != nil {
			e.reported = f.response.of(e.id).FetchErr == nil
		}
	}
}

func (f *fetch) done(ctx context.Context) bool {
	return f.records > 0 || f.moved || f.refused == len(f.entries) || f.request.Fetch.MaxRecords <= 0 || f.session.hasEnded() || ctx.Err() != nil
}

func (f *fetch) await(ctx context.Context, began time.Time) {
	clock, wait := f.service.opts.Clock, f.request.Fetch.MaxWait
	f.wake = make(chan struct{}, 1)
	for _, e := range f.entries {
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
		f.round(ctx, waited >= wait)
		left := wait - waited
		if left <= 0 && f.confirming { // the next fetch would need another write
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

// round visits each partition once. So that none starves, it begins with the first one that was
// passed over, or else after the last one that had records. Unless late is set, it acquires nothing
// until MinBytes are available.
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
		f.session.next, f.yielding = next, false // an estimate passes no partition over
		if found < r.MinBytes {
			return
		}
	}
	f.each(func(p *partition) error { return f.acquire(ctx, p) })
}

// each calls visit for the partitions that are ready, and reports the errors of all.
func (f *fetch) each(visit func(*partition) error) {
	first, opened := f.session.next, make([]*partition, 0, 16)
	for i := range f.entries {
		at := (first + i) % len(f.entries)
		e, before, passed := f.entries[at], f.records, f.passedOver()
		if r := f.response.index[e.id]; r != nil && r.FetchErr != nil {
			continue
		}
		ready, err := f.prepare(e)
		if ready && f.records < int64(f.request.Fetch.MaxRecords) {
			err = visit(e.partition)
		}
		if e.partition != nil {
			opened = append(opened, e.partition)
		}
		if !passed && f.records > before {
			f.session.next = at + 1
		} else if !passed && f.passedOver() {
			f.session.next = at
		}
		switch {
		case f.records > before: // clients ignore records beside an error; the next fetch meets it again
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
// A window learns of a reset, a deletion or a copied state only when a write is refused, and a
// stray session can keep the outdated window in memory. So a member that is new to a window waits
// for one write, and an idle window writes every confirmInterval.
func (f *fetch) prepare(e *entry) (ready bool, err error) {
	if err := f.request.Check(e.id); err != nil {
		if f.refused++; e.partition != nil {
			f.moved = f.moved || e.partition.check() != nil // the topic may be deleted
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
		_ = p.change(func(w *window) { // a load in flight needs no confirmation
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
	if w := p.mu.window; w.stored == w.version && w.now.Sub(p.mu.confirmed) > confirmInterval {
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
			err = kafka.ErrCorruptMessage // the message names files
		}
	}
	f.response.of(e.id).FetchErr = err
}
