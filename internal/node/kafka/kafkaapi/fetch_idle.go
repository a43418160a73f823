package kafkaapi

import (
	"cmp"
	"slices"
	"time"

	"chronik/internal/base/acl"
	"chronik/internal/base/chans"
	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/replica"
)

// A fetch reads only the partitions of its session that are awake. A partition falls asleep when a
// fetch has found nothing to report, and wakes when anything changes that the result depends on:
// the replica, the client's parameters for the partition, or the [fetchBasis].
//
// For example, a consumer has 3,000 partitions, and one of them gets records. Its first two fetches
// read all of them. Later fetches look up, authorize and read only that one, until an ACL is
// deleted: that changes the basis, so the next fetch authorizes all 3,000 again.

// sleepMax is how long a partition may sleep. Two details of a result change without a signal: the
// log start offset after retention, and whether a follower can be the preferred read replica.
const sleepMax = 10 * time.Second

// fetchBasis is what the results of all partitions of a fetch depend on.
type fetchBasis struct {
	metadata  metadata.Offset
	acls      *acl.Set
	conn      uint64 // stands for the client's address and listener
	leased    bool
	stale     bool
	version   int16
	isolation replica.Isolation
	replicaID int32
	rack      string
}

func (f *fetch) basis() fetchBasis {
	return fetchBasis{
		metadata:  f.h.Store.Image().Offset(),
		acls:      f.access.acls,
		conn:      f.conn.ID,
		leased:    f.h.LeaseValid == nil || f.h.LeaseValid(),
		stale:     f.h.Stale != nil && f.h.Stale(),
		version:   f.req.version,
		isolation: f.req.isolation,
		replicaID: f.req.replicaID,
		rack:      f.req.rack,
	}
}

// wakeups has the partitions that woke since their session last looked. Replicas take its mutex
// while they hold their own, so nothing is called under it.
type wakeups struct {
	contain.Mutex
	partitions []*sessionPartition
	signal     chan<- struct{} // of the session's newest request
}

// Wake implements replica.Sleeper.
func (p *sessionPartition) Wake() {
	w := p.wakeups
	w.Lock()
	defer w.Unlock()
	if p.sleepsOn.Swap(nil) != nil {
		w.partitions = append(w.partitions, p)
		chans.Signal(w.signal)
	}
}

// rouse wakes a partition although its replica has not changed. Afterwards the partition is either
// among the awake ones or in the wakeups.
func (p *sessionPartition) rouse() {
	if on := p.sleepsOn.Load(); on != nil {
		on.CancelWake(p)
		p.Wake()
	}
}

// idle reports whether a read found nothing, and will find nothing until something changes.
func (e *fetchEntry) idle() bool {
	if e.partition == nil || e.code != 0 || e.diverging != nil || e.readReplica != kafka.NoLeader {
		return false
	}
	if e.withAborted {
		return e.from >= e.lastStable
	}
	return e.from >= e.highWatermark
}

// stillIdle reports whether this fetch has found the partition idle, and it has not changed since.
// That saves a waiting fetch from reading it again, which matters for clients without sessions.
func (e *fetchEntry) stillIdle() bool {
	return e.highWatermark != kafka.NoOffset && e.idle() && e.changes == e.partition.Changes()
}

func (s *fetchSession) sleepLocked(p *sessionPartition, e *fetchEntry, now time.Time) {
	if changed := now.Add(-e.partition.Quiet()); changed.After(s.lastChange) {
		s.lastChange = changed
	}
	p.sleepsOn.Store(e.partition)
	e.partition.WakeOnChange(p, e.changes)
}

func (s *fetchSession) rouseAllLocked() {
	for _, p := range s.partitions {
		p.rouse()
	}
}

// rebaseLocked wakes all partitions unless the request would find what they found.
func (s *fetchSession) rebaseLocked(r *fetchRequest, now time.Time) {
	if s.basis == r.basis && slices.Equal(s.roles, r.roles) && now.Sub(s.based) < sleepMax {
		return
	}
	s.basis = r.basis
	s.roles = r.roles
	s.based = now
	s.rouseAllLocked()
}

// collectLocked moves the wakeups to the awake partitions, and returns them.
func (s *fetchSession) collectLocked(signal chan<- struct{}) []*sessionPartition {
	w := &s.wakeups
	w.Lock()
	defer w.Unlock()
	before := len(s.awake)
	s.awake = append(s.awake, w.partitions...)
	clear(w.partitions)
	w.partitions = w.partitions[:0]
	w.signal = signal
	return s.awake[before:]
}

// sleeping sums up the partitions of a session that a fetch does not read.
type sleeping struct {
	partitions int
	room       int       // the sum of their maxBytes
	lastChange time.Time // none of them has changed later
}

// woken calls each for the partitions that woke during the request, and returns the rest.
func (s *fetchSession) woken(r *fetchRequest, signal chan<- struct{}, each func(*sessionPartition)) sleeping {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.overtakenLocked(r) {
		return sleeping{}
	}
	for _, p := range s.collectLocked(signal) {
		each(p)
	}
	rest := sleeping{partitions: len(s.partitions) - len(s.awake), room: s.room, lastChange: s.lastChange}
	for _, p := range s.awake {
		rest.room -= int(p.maxBytes)
	}
	return rest
}

// admit adds the partitions of the session that have woken to the entries.
func (f *fetch) admit() {
	if f.session == nil {
		return
	}
	before := len(f.entries)
	f.sleeping = f.session.woken(f.req, f.wake, f.addEntry)
	added := f.entries[before:]
	if len(added) == 0 {
		return
	}
	f.resolve(added)
	for i := range added {
		added[i].refused = false // the topic was deleted during this fetch, which ends the wait
	}
	if f.wake != nil {
		f.watch(added)
	}
	slices.SortFunc(f.entries, func(a, b fetchEntry) int { return cmp.Compare(a.turn, b.turn) })
}

func (f *fetch) addEntry(p *sessionPartition) {
	f.entries = append(f.entries, fetchEntry{
		key: p.key, topic: p.topic, fetchParams: p.fetchParams, knownPartitions: p.knownPartitions, turn: p.turn,
	})
}
