package store

import (
	"cmp"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/kafka"
	"chronik/internal/base/pace"
	"chronik/internal/storage/log"
)

const (
	// scrubDelay is the pause before the first scrub, so that it does not compete with the start of
	// the node.
	scrubDelay = 10 * time.Minute
	// scrubRateMin is the minimum rate, in bytes per second. If a small amount of data were spread
	// over a whole interval, damage would be found late.
	scrubRateMin = 1 << 20
	// scrubNowRate is the rate of requested passes if the background scrub is disabled.
	scrubNowRate = 32 << 20
	// scrubOpenBytes is the number of bytes that opening a partition's log counts as, for the rate
	// limit.
	scrubOpenBytes = 64 << 10
)

var errScrubStopped = errors.New("scrub stopped")

// scrubber is one goroutine that reads all segments and verifies their checksums. Damage is logged
// and counted, and the log does not serve it. After a restart, the next pass finds again any damage
// that the log has not saved.
//
// A background pass is spread over log.scrub.interval.ms, at a rate between scrubRateMin and
// log.scrub.bytes.per.second. A requested pass runs at the full rate, and ends the pass in
// progress. Each pass starts at a different partition, so that the scrub reaches all partitions on
// a node that restarts often.
type scrubber struct {
	bytes  atomic.Int64 // bytes read by all passes
	passes atomic.Int64 // number of completed passes over all partitions
	damage atomic.Int64 // number of damaged ranges found
	state  atomic.Pointer[ScrubState]
	wanted atomic.Pointer[scrubRequest] // the last request
	wake   chan struct{}                // one-slot signal: wanted has changed

	// Used only by the goroutine.
	serving *scrubRequest // the last request that was started
	rate    pace.Rate     // the read rate, in bytes per second
	limiter pace.Limiter
	buf     []byte
}

// scrubRequest is a request for a pass.
type scrubRequest struct {
	id   string
	only *kafka.TopicID // nil for all topics
}

// ScrubNow verifies all partitions, or those of one topic, without delay. Once the pass is
// complete, ScrubState.Request equals the argument request.
func (s *Store) ScrubNow(request string, only *kafka.TopicID) {
	s.scrub.wanted.Store(&scrubRequest{request, only})
	chans.Signal(s.scrub.wake)
}

func (s *Store) scrubLoop() {
	interval := s.o.Config.ScrubInterval
	due := s.o.Clock.Now().Add(min(scrubDelay, interval))
	for {
		request := s.awaitScrub(due)
		if s.stopping() {
			return
		}
		begun := s.o.Clock.Now()
		if s.scrubPass(request) {
			due = begun.Add(interval)
		}
		if soon := s.o.Clock.Now().Add(time.Second); due.Before(soon) {
			due = soon
		}
	}
}

// awaitScrub returns a new request, or nil when the background pass is due or the store is closed.
func (s *Store) awaitScrub(due time.Time) *scrubRequest {
	var fires <-chan time.Time
	if s.o.Config.ScrubBytesPerSecond > 0 {
		t := s.o.Clock.NewTimer(due.Sub(s.o.Clock.Now()))
		defer t.Stop()
		fires = t.C()
	}
	for {
		if r := s.scrub.wanted.Load(); r != s.scrub.serving {
			s.scrub.serving = r
			return r
		}
		select {
		case <-fires:
			return nil
		case <-s.stop:
			return nil
		case <-s.scrub.wake:
		}
	}
}

// ScrubState describes the passes of the scrub.
type ScrubState struct {
	Running bool
	Started time.Time // start of the last pass; zero if none has started
	Ended   time.Time // end of the last complete pass over all partitions
	Request string    // the last completed request
	// Bytes is the size of the partitions of the last pass, and Read the number of these bytes read
	// so far.
	Bytes, Read int64

	from int64 // scrubber.bytes at the start of the pass
}

// ScrubState returns the current state.
func (s *Store) ScrubState() ScrubState {
	state := s.scrub.state.Load()
	if state == nil {
		return ScrubState{}
	}
	now := *state
	if now.Running {
		now.Read = min(s.scrub.bytes.Load()-now.from, now.Bytes)
	}
	return now
}

func (s *Store) stopping() bool { return chans.Closed(s.stop) }

// scrubPass reads all partitions once, or those of a request. It reports whether all partitions
// were read.
func (s *Store) scrubPass(request *scrubRequest) (all bool) {
	list := s.Partitions()
	if request != nil && request.only != nil {
		list = slices.DeleteFunc(list, func(p *Partition) bool { return p.id.Topic != *request.only })
	}
	c, now, state := &s.scrub, s.o.Clock.Now(), s.ScrubState()
	state.Running, state.Started, state.Bytes, state.Read, state.from = true, now, 0, 0, c.bytes.Load()
	for _, p := range list {
		// Closed logs count too: after a restart, they are most of the data.
		bytes, err := p.Bytes()
		if err != nil {
			s.o.Logger.Warn("cannot read the size of a partition to pace the scrub", "partition", p.name(), "error", err)
		}
		state.Bytes += bytes
	}
	c.rate = pace.Rate{PerSecond: float64(s.scrubRate(request, state.Bytes))}
	c.limiter.Forgive(0)
	c.state.Store(&state)
	first := 0
	if len(list) > 0 {
		first = int(uint64(now.UnixNano()) % uint64(len(list)))
	}
	for i := range list {
		if s.scrubEnds() != nil {
			break
		}
		list[(first+i)%len(list)].scrub()
	}
	c.buf = nil
	ended := s.ScrubState()
	ended.Running = false
	if s.scrubEnds() == nil {
		if all = request == nil || request.only == nil; all {
			ended.Ended = s.o.Clock.Now()
			c.passes.Add(1)
		}
		if request != nil {
			ended.Request = request.id
		}
	}
	c.state.Store(&ended)
	return all
}

// scrubRate returns the rate of a pass over the given number of bytes.
func (s *Store) scrubRate(request *scrubRequest, bytes int64) int64 {
	cfg := s.o.Config
	if request != nil {
		return cmp.Or(cfg.ScrubBytesPerSecond, scrubNowRate)
	}
	spread := int64(float64(bytes) / max(cfg.ScrubInterval.Seconds(), 1e-3))
	return max(min(max(spread, scrubRateMin), cfg.ScrubBytesPerSecond), 1)
}

// scrubEnds returns errScrubStopped if the pass in progress has to end.
func (s *Store) scrubEnds() error {
	if s.stopping() || s.failed() != nil || s.scrub.wanted.Load() != s.scrub.serving {
		return errScrubStopped
	}
	return nil
}

// scrub reads one partition. An empty partition costs nothing.
func (p *Partition) scrub() {
	if p.usable() != nil {
		return
	}
	if p.LogEnd() == p.LogStart() {
		p.scrubbed.Store(p.s.o.Clock.Now().UnixNano())
		return
	}
	s := p.s
	if p.log.Load() == nil && s.scrubPace(scrubOpenBytes) != nil {
		return
	}
	l, err := p.opened()
	if err != nil {
		if broken, ok := errors.AsType[*log.Corruption](err); ok && !p.deleting.Load() {
			p.damaged(log.Damage{File: broken.File, Position: broken.Position, First: broken.Offset, End: kafka.NoOffset, Reason: broken.Reason})
		}
		return
	}
	o := log.ScrubOptions{Buf: s.scrub.buf, Found: p.damaged, Pace: func(n int64) error {
		err := s.scrubPace(n)
		if err == nil {
			s.scrub.bytes.Add(n)
		}
		return err
	}}
	err = p.scrubLog(l, &o)
	s.scrub.buf = o.Buf
	if err != nil {
		return
	}
	if l.Outdated() { // an idle node may not write a checkpoint for long
		p.markDirty()
		s.requestCheckpoint()
	}
	p.scrubbed.Store(s.o.Clock.Now().UnixNano())
	if f := p.onScrubbed.Load(); f != nil {
		(*f)(s.scrubPace)
	}
}

// scrubPace waits until the next n bytes may be read.
func (s *Store) scrubPace(n int64) error {
	c := &s.scrub
	s.pause(c.rate.Time(c.limiter.Reserve(s.o.Clock.Now(), c.rate, float64(n))))
	return s.scrubEnds()
}

func (p *Partition) damaged(d log.Damage) {
	p.s.scrub.damage.Add(1)
	p.s.o.Logger.Error("damaged range in a segment; it is no longer served. "+
		"In a cluster it is repaired from another replica. Otherwise restore the file from a "+
		"backup while the node is stopped, let consumers skip the range, or delete it with DeleteRecords. Check the disk",
		"partition", p.name(), "file", d.File, "position", d.Position, "bytes", d.Length,
		"firstOffset", int64(d.First), "endOffset", int64(d.End), "reason", d.Reason)
	if f := p.onDamaged.Load(); f != nil {
		(*f)()
	}
}

// Scrub reads the partition's log immediately, because a read has found damage.
func (p *Partition) Scrub() error {
	l, err := p.opened()
	if err != nil {
		return storageError(err)
	}
	return p.scrubLog(l, &log.ScrubOptions{Found: p.damaged, Pace: func(int64) error {
		if p.s.stopping() {
			return errScrubStopped
		}
		return nil
	}})
}
