package share

import (
	"context"
	"slices"
	"sync"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/wall"
)

// partition is a share partition in one leader epoch.
type partition struct {
	service *Service
	key     Key
	log     Log
	epoch   kafka.LeaderEpoch
	// reading serializes fetches, because concurrent ones would all read the same records.
	// Acknowledgements do not wait for it.
	reading clock.Slot
	// holdsByDefault says whether retention keeps the group's unfinished records if its settings
	// leave that open. It is nil until askHolds needs it. It is guarded by reading.
	holdsByDefault *bool

	mu struct {
		sync.Mutex
		window   *window // nil until the state is loaded
		id       uint64  // see Loaded.ID
		dropped  error
		fetches  []chan<- struct{} // to wake the fetches that wait
		sleepers []*entry          // see idle.go
		full     bool              // the window had no room after the last change
		// written is closed after the next write; nil unless someone waits for it.
		written chan struct{}
		// confirming is the highest version of the state (window.version) that must be committed
		// before a waiting fetch may deliver.
		confirming  uint64
		confirmed   time.Time // when the last committed load or write was sent
		sentVersion uint64
		sent        time.Time // when sentVersion was first sent
		configured  int64     // the Options.ConfigVersion of the settings that window has
		timer       clock.Timer
		timerAt     time.Time // zero unless the timer is set
		fetched     time.Time // when the partition was last fetched
		stalled     time.Time // since when all fetches have failed to read some record
		unreadable  bool

		storing, lettering  bool // whether a goroutine is writing the state, and whether one is writing dead letters
		storeErr, letterErr error
	}
}

func (p *partition) leads() bool {
	_, epoch, led := p.log.Leader()
	return led && epoch == p.epoch
}

// check drops the partition if its leader epoch has ended, and returns why it was dropped.
func (p *partition) check() error {
	if !p.leads() {
		p.drop(kafka.ErrNotLeaderOrFollower.With("leader epoch %d of %s-%d has ended", p.epoch, p.log.Topic(), p.key.Partition.Partition))
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.dropped
}

// drop ends the partition. Requests that wait for it get err.
func (p *partition) drop(err error) {
	p.service.mu.Lock()
	defer p.service.mu.Unlock()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.dropLocked(err)
}

// dropLocked is like drop. The caller also holds Service.mu.
func (p *partition) dropLocked(err error) {
	if p.mu.dropped != nil {
		return
	}
	p.mu.dropped = err
	if p.mu.timer != nil {
		p.mu.timer.Stop()
	}
	p.wakeFetchesLocked()
	p.wakeWritersLocked()
	delete(p.service.mu.queues[p.key.Group].partitions, p.key.Partition)
	p.service.forgetIfEmptyLocked(p.key.Group)
}

var errLoading = kafka.ErrInvalidRecordState.With("this leader has no locks of the member; the records will be delivered again")

// change advances the window to the current time and calls f with it. It then wakes fetches, starts
// dead letters and sets the timer as needed. The caller must call Service.store afterwards, once
// for all partitions of a request.
func (p *partition) change(f func(*window)) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	w := p.mu.window
	if p.mu.dropped != nil {
		return p.mu.dropped
	} else if w == nil {
		return errLoading
	}
	before := *w.survey()
	if o := &p.service.opts; o.ConfigVersion() != p.mu.configured {
		p.mu.configured = o.ConfigVersion()
		w.configure(o.Config(p.key.Group))
	}
	w.correction = wall.Correction(p.service.opts.Clock)
	w.advance(p.service.opts.Clock.Now())
	f(w)

	after := w.survey()
	room, _ := w.room()
	if *after != before && after.wanted < len(w.spans) || p.mu.full && room > 0 {
		p.wakeFetchesLocked()
	}
	p.mu.full = room == 0
	if after.archiving > 0 && !p.mu.lettering {
		p.mu.lettering = p.service.running.Go(p.writeLetters)
	}
	p.setTimerLocked()
	return nil
}

// update is like change, but also stores the window. It is for changes outside of a request.
func (p *partition) update(f func(*window)) (ok bool) {
	if p.check() != nil || p.change(f) != nil {
		return false
	}
	p.service.store(p)
	return true
}

// setTimerLocked makes the window advance when a lock or a delay ends. A timer that fires too early
// does no harm, so it is never postponed.
func (p *partition) setTimerLocked() {
	wait, ok := p.mu.window.nextEvent()
	at := p.mu.window.now.Add(wait)
	if !ok || !p.mu.timerAt.IsZero() && !at.Before(p.mu.timerAt) {
		return
	}
	if p.mu.timerAt = at; p.mu.timer != nil {
		p.mu.timer.Reset(wait)
		return
	}
	p.mu.timer = p.service.opts.Clock.AfterFunc(wait, func() {
		p.update(func(*window) { p.mu.timerAt = time.Time{} })
	})
}

// watch signals wake when a fetch may have a new result.
func (p *partition) watch(wake chan<- struct{}) {
	p.log.Watch(wake)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.fetches = append(p.mu.fetches, wake)
}

func (p *partition) unwatch(wake chan<- struct{}) {
	p.log.Unwatch(wake)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.fetches = slices.DeleteFunc(p.mu.fetches, func(c chan<- struct{}) bool { return c == wake })
}

func (p *partition) wakeFetchesLocked() {
	for _, wake := range p.mu.fetches {
		chans.Signal(wake)
	}
	for _, e := range p.mu.sleepers {
		e.Wake()
	}
}

func (p *partition) wakeWritersLocked() {
	if p.mu.written != nil {
		close(p.mu.written)
		p.mu.written = nil
	}
}

func (p *partition) warn(message string, args ...any) { p.service.warn(p.key, p.log, message, args...) }

// warn logs a message at most once a minute for the group.
func (s *Service) warn(key Key, l Log, message string, args ...any) {
	if suppressed, ok := s.warnings.Allow(warning{key.Group, message}, s.opts.Clock.Now()); ok {
		where := []any{"group", key.Group, "topic", l.Topic(), "partition", key.Partition.Partition}
		s.opts.Logger.Warn(message, slices.Concat(where, args, []any{"suppressed", suppressed})...)
	}
}

// confirmedFor is how long a leader may deliver records after sending a write that the coordinator
// then commits. The next leader's load fences such writes, and that leader then waits for
// confirmedFor too. So two leaders never deliver at the same time. A busy queue writes more often
// anyway.
//
// The broker's lease does not suffice. A leader that is replaced while it is alive, or is wrongly
// taken for dead, still has its lease, and would deliver records that its successor has finished.
const confirmedFor = 100 * time.Millisecond

// needsWriteLocked reports whether the window has records to deliver, but its last committed write
// is too old to rule out a newer leader at the given time.
func (p *partition) needsWriteLocked(at time.Time) bool {
	w := p.mu.window
	return at.Sub(p.mu.confirmed) >= confirmedFor && w.survey().wanted < len(w.spans)
}

// awaitsWriteLocked reports whether the fetch must wait for a write of the state, which proves that
// this node still leads (see confirmedFor). If so, it requests one, whose commit wakes the fetch.
func (f *fetch) awaitsWriteLocked(p *partition) bool {
	if !p.needsWriteLocked(f.since) {
		return false
	}
	w := p.mu.window
	if w.version == p.mu.sentVersion && f.since.Sub(p.mu.sent) >= confirmedFor {
		w.version++
	}
	f.confirming, p.mu.confirming = true, w.version
	f.yielding = f.yielding || p.mu.storeErr == nil
	return true
}

// awaitEarlierLeaders is called after a load. It returns once earlier leaders can deliver nothing
// more.
func (p *partition) awaitEarlierLeaders(ctx context.Context) error {
	if p.epoch > 0 && !clock.Sleep(ctx, p.service.opts.Clock, confirmedFor) {
		return ctx.Err()
	}
	return nil
}
