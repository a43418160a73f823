package replication

import (
	"slices"
	"sync"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/replica"
)

// admitters is the number of Follows that are answered at a time: an answer may have to open a log.
const admitters = 8

// admitter answers Follows. The Follows of one partition are answered in order, because the last
// Follow counts. The admitter's goroutine ends when the queue is empty.
type admitter struct {
	mu struct {
		sync.Mutex
		queue   []*feed
		running bool
	}
}

// admit queues a Follow.
func (s *Streams) admit(f *feed) {
	id := f.request.id
	a := &s.admitters[(uint32(id.Topic[15])+uint32(id.Partition))%admitters]
	a.mu.Lock()
	defer a.mu.Unlock()
	a.mu.queue = append(a.mu.queue, f)
	if !a.mu.running {
		a.mu.running = s.begin(func() { s.runAdmitter(a) })
	}
}

func (s *Streams) runAdmitter(a *admitter) {
	for {
		a.mu.Lock()
		if len(a.mu.queue) == 0 || s.ctx.Err() != nil {
			a.mu.running = false
			a.mu.queue = nil
			a.mu.Unlock()
			return
		}
		f := a.mu.queue[0]
		a.mu.queue[0] = nil
		a.mu.queue = a.mu.queue[1:]
		a.mu.Unlock()
		if s.enlist(f) {
			f.o.answer(f)
		}
	}
}

// enlist registers f as the follower's current feed for the partition, and ends its previous one.
// It returns false if a newer feed is already registered.
func (s *Streams) enlist(f *feed) bool {
	id := f.request.id
	s.led.Lock()
	old := s.led.feeds[id]
	var before *feed
	switch at := slices.IndexFunc(old, func(g *feed) bool { return g.o.follower == f.o.follower }); {
	case at < 0:
		s.led.feeds[id] = append(slices.Clone(old), f)
	case old[at].newer(f):
		s.led.Unlock()
		f.o.end(f)
		return false
	case old[at] != f:
		before = old[at]
		s.led.feeds[id] = append(slices.Delete(slices.Clone(old), at, at+1), f)
	}
	s.led.Unlock()
	if before != nil {
		before.o.end(before)
	}
	return true
}

// unlist removes a feed that has ended.
func (s *Streams) unlist(f *feed) {
	id := f.request.id
	s.led.Lock()
	defer s.led.Unlock()
	old := s.led.feeds[id]
	at := slices.Index(old, f)
	switch {
	case at < 0:
	case len(old) == 1:
		delete(s.led.feeds, id)
	default:
		s.led.feeds[id] = slices.Delete(slices.Clone(old), at, at+1)
	}
}

// decide asks the partition how to answer a Follow. If the partition is unknown here, this node's
// metadata may be behind the follower's, so the Follow is parked.
func (s *Streams) decide(f *feed) replica.FollowDecision {
	p, err := s.find(f.request.id)
	if err != nil {
		return replica.FollowDecision{Action: replica.FollowPark, LeaderEpoch: kafka.NoLeaderEpoch, Err: err}
	}
	return p.Follow(replica.FollowRequest{
		Follower: f.o.follower, BrokerEpoch: f.request.brokerEpoch, LeaderEpoch: f.request.leaderEpoch,
		LogEnd: f.request.logEnd, LastEpoch: f.request.lastEpoch,
	})
}

// refusalDelay is the time for which refusals are gathered before they are logged: when a broker
// starts or stops leading, its followers get one refusal for each partition.
const refusalDelay = time.Second

// refusals are the rejected replication requests that are not logged yet.
type refusals struct {
	mu struct {
		sync.Mutex
		groups []refusalGroup
		timer  clock.Timer
	}
}

// refusalGroup counts the requests that one leader rejected for one cause.
type refusalGroup struct {
	leader     kafka.BrokerID
	code       int16
	partitions int
	example    string // the first message
}

// refused logs a rejection soon, together with others of the same leader and cause.
func (s *Streams) refused(leader kafka.BrokerID, code int16, text string) {
	r := &s.refusals
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range r.mu.groups {
		if g := &r.mu.groups[i]; g.leader == leader && g.code == code {
			g.partitions++
			return
		}
	}
	r.mu.groups = append(r.mu.groups, refusalGroup{leader, code, 1, text})
	if len(r.mu.groups) == 1 {
		r.mu.timer = s.clock.AfterFunc(refusalDelay, s.logRefusals)
	}
}

func (s *Streams) logRefusals() {
	r := &s.refusals
	r.mu.Lock()
	groups := r.mu.groups
	r.mu.groups = nil
	r.mu.Unlock()
	for _, g := range groups {
		s.log.Info("leader rejected replication requests; retrying", "leader", g.leader,
			"partitions", g.partitions, "error", kafka.ByCode(g.code), "example", g.example)
	}
}

// endRefusals logs the remaining refusals when the streams close.
func (s *Streams) endRefusals() {
	r := &s.refusals
	r.mu.Lock()
	if r.mu.timer != nil {
		r.mu.timer.Stop()
	}
	r.mu.Unlock()
	s.logRefusals()
}
