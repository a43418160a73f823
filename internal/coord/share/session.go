package share

import (
	"context"
	"maps"
	"math"
	"slices"

	"chronik/internal/base/chans"
	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
)

// The share session epochs with which a request opens and closes a session.
const (
	InitialEpoch = 0
	FinalEpoch   = -1
)

// session is a member's set of partitions on this node.
type session struct {
	group  string
	member *member
	ended  chan struct{} // closed when the session is closed or replaced

	// Service.mu guards these. entries is replaced, never changed.
	epoch   int32
	entries []*entry
	index   map[kafka.TopicPartition]*entry
	detach  func() bool // detaches the session from its connection

	// fetching guards the following, and the fields of the entries.
	fetching clock.Slot
	next     int // the entry that the next fetch reads first
}

// entry is a partition of a session.
type entry struct {
	id        kafka.TopicPartition
	partition *partition // nil until it is opened
	// confirmation is the version of the share partition's state (window.version) that must be
	// stored before this member gets records.
	confirmation uint64
	// reported is set if the last response that named the partition had no error.
	reported bool
}

func (s *session) hasEnded() bool { return chans.Closed(s.ended) }

// enter returns a request's session with its partitions, and advances the session's epoch.
func (s *Service) enter(r *Request, maxSessions int) (*session, []*entry, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var current *session
	if q := s.mu.queues[r.Group]; q != nil {
		current = q.sessions[r.Member]
	}
	switch {
	case r.Epoch == InitialEpoch && r.Fetch == nil:
		return nil, nil, kafka.ErrInvalidShareSessionEpoch.With("only ShareFetch opens a session")
	case r.Epoch == InitialEpoch && r.acknowledges():
		return nil, nil, kafka.ErrInvalidRequest.With("the request that opens a session cannot acknowledge records")
	case r.Epoch == InitialEpoch && current == nil && s.mu.sessions >= maxSessions:
		return nil, nil, kafka.ErrShareSessionLimitReached.With("the node has %d share sessions: raise group.share.max.share.sessions", s.mu.sessions)
	case r.Epoch == InitialEpoch:
	case current == nil:
		return nil, nil, kafka.ErrShareSessionNotFound
	case r.Epoch == FinalEpoch:
		return current, nil, nil
	case r.Epoch != current.epoch:
		return nil, nil, kafka.ErrInvalidShareSessionEpoch.With("the session expects epoch %d, not %d", current.epoch, r.Epoch)
	}
	if limit := s.opts.SessionPartitions(); r.Fetch != nil && current.growth(r) > max(0, limit-s.mu.entries) {
		return nil, nil, kafka.ErrShareSessionLimitReached.With("the node's share sessions would have more than %d partitions: raise fetch.session.partitions.max", limit)
	}
	if r.Epoch == InitialEpoch {
		current = s.openSessionLocked(r, current)
	}
	current.epoch = current.epoch%math.MaxInt32 + 1
	if r.Fetch != nil {
		s.mu.entries += current.update(r)
	}
	return current, current.entries, nil
}

// openSessionLocked adds a session, which takes over the locks of the one that it replaces.
func (s *Service) openSessionLocked(r *Request, replaced *session) *session {
	opened := &session{group: r.Group, member: &member{r.Member}, ended: make(chan struct{}), index: make(map[kafka.TopicPartition]*entry)}
	if replaced != nil {
		opened.member = replaced.member
		s.removeLocked(replaced)
	}
	s.queueLocked(r.Group).sessions[r.Member] = opened
	s.mu.sessions++
	opened.detach = context.AfterFunc(r.Connection, func() { s.closeSession(opened) })
	return opened
}

func (s *Service) removeLocked(removed *session) {
	close(removed.ended)
	removed.detach()
	delete(s.mu.queues[removed.group].sessions, removed.member.id)
	s.mu.sessions--
	s.mu.entries -= len(removed.entries)
}

// closeSession releases the member's records, unless the session was replaced.
func (s *Service) closeSession(closed *session) {
	s.mu.Lock()
	if closed.hasEnded() {
		s.mu.Unlock()
		return
	}
	s.removeLocked(closed)
	// The member may still hold locks in partitions that it has removed from its session.
	partitions := slices.Collect(maps.Values(s.mu.queues[closed.group].partitions))
	s.forgetIfEmptyLocked(closed.group)
	s.mu.Unlock()

	for _, p := range partitions {
		if p.check() == nil {
			_ = p.change(func(w *window) { w.releaseAll(closed.member) }) // it fails only if no state is loaded, so there are no locks to release
		}
		s.dropIfUnused(p)
	}
	s.store(partitions...)
}

// growth returns the maximum number of partitions that a fetch can add to the session. s may be
// nil.
func (s *session) growth(r *Request) (n int) {
	if s == nil {
		return len(r.Partitions)
	} else if r.Epoch == InitialEpoch {
		return len(r.Partitions) - len(s.entries)
	}
	for _, p := range r.Partitions {
		if s.index[p.ID] == nil {
			n++
		}
	}
	return n
}

// update adds and removes the partitions that a request names, and returns by how much their number
// has changed.
func (s *session) update(r *Request) int {
	before := len(s.entries)
	for _, p := range r.Partitions {
		if s.index[p.ID] == nil {
			s.index[p.ID] = &entry{id: p.ID}
			s.entries = append(s.entries, s.index[p.ID])
		}
	}
	if len(r.Fetch.Forget) > 0 && r.Epoch != InitialEpoch {
		for _, id := range r.Fetch.Forget {
			delete(s.index, id)
		}
		s.entries = slices.DeleteFunc(slices.Clone(s.entries), func(e *entry) bool { return s.index[e.id] == nil })
	}
	return len(s.entries) - before
}
