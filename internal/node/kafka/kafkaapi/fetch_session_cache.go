package kafkaapi

import (
	"math"
	"math/rand/v2"
	"time"

	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
)

const (
	sessionEvictionMin = 2 * time.Minute // Kafka's min.incremental.fetch.session.eviction.ms
	// sessionIdleMax is when an unused session gives way to a new one although the cache has space.
	// Consumers that crash do not close their sessions.
	sessionIdleMax = 10 * time.Minute
)

// fetchSessions is the node's session cache; the zero value is empty. It limits the number of
// sessions, evicting stale or smaller sessions as Kafka does, and the total number of partitions of
// all sessions. Its mutex is not held for work that grows with a session's partitions.
type fetchSessions struct {
	mu struct {
		contain.Mutex
		byID       map[int32]*fetchSession
		partitions int // number of partitions in all sessions together
	}
}

// sessionSlot is the part of a session that the cache's mutex guards.
type sessionSlot struct {
	size     int // partitions
	created  time.Time
	lastUsed time.Time
}

// sessionLimits are the cache's limits, from the current configuration.
type sessionLimits struct {
	sessions   int
	partitions int // maximum number of partitions in all sessions together
}

// FetchSessions returns the number of fetch sessions.
func (h *Handlers) FetchSessions() int {
	c := &h.fetchSessions
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.mu.byID)
}

// find returns the principal's session, or nil.
func (c *fetchSessions) find(id int32, principal string) *fetchSession {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s := c.mu.byID[id]; s != nil && s.principal == principal {
		return s
	}
	return nil
}

// drop closes a session if it belongs to the principal.
func (c *fetchSessions) drop(id int32, principal string) {
	s := c.find(id, principal)
	if s == nil {
		return
	}
	defer s.close() // after the cache is unlocked
	c.mu.Lock()
	defer c.mu.Unlock()
	c.removeLocked(s)
}

func (c *fetchSessions) removeLocked(s *fetchSession) {
	if c.mu.byID[s.id] == s {
		delete(c.mu.byID, s.id)
		c.mu.partitions -= s.slot.size
	}
}

// resume applies an incremental request to its session and calls the function each for the
// partitions that are awake, in reading order. If the session is empty afterwards, it is closed,
// and resume returns nil without an error.
func (c *fetchSessions) resume(r *fetchRequest, limits sessionLimits, now time.Time, each func(*sessionPartition)) (*fetchSession, error) {
	s := c.find(r.sessionID, r.principal)
	if s == nil {
		return nil, kafka.ErrFetchSessionIDNotFound
	}
	size, err := s.resume(r, now, each)
	switch {
	case err != nil:
		return nil, err
	case size == 0:
		c.drop(s.id, s.principal)
		return nil, nil
	case !c.touch(s, size, limits, now):
		// The client starts over with a full fetch, and without a session if there is still no
		// space.
		c.drop(s.id, s.principal)
		return nil, kafka.ErrFetchSessionIDNotFound
	}
	return s, nil
}

// touch records a session's use and new size, and reports whether the cache still has space for it.
func (c *fetchSessions) touch(s *fetchSession, size int, limits sessionLimits, now time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	growth := size - s.slot.size
	if c.mu.byID[s.id] != s || growth > 0 && c.mu.partitions+growth > limits.partitions {
		return false
	}
	c.mu.partitions += growth
	s.slot.size = size
	s.slot.lastUsed = now
	return true
}

// create creates a session from a full fetch and its results. It returns the session's ID, or
// noSession if there is no space. The partitions keep the order of the entries.
func (c *fetchSessions) create(r *fetchRequest, entries []fetchEntry, limits sessionLimits, now time.Time) int32 {
	if len(entries) > limits.partitions {
		return noSession
	}
	s := &fetchSession{topicIDs: r.topicIDs, principal: r.principal}
	s.slot = sessionSlot{size: len(entries), created: now, lastUsed: now}
	for _, evicted := range c.insert(s, limits, now) {
		evicted.close()
	}
	if s.id != noSession {
		s.fill(entries)
	}
	return s.id
}

// insert gives a session an ID if there is space for it. The caller closes the evicted sessions.
func (c *fetchSessions) insert(s *fetchSession, limits sessionLimits, now time.Time) (evicted []*fetchSession) {
	c.mu.Lock()
	defer c.mu.Unlock()
	idleMax := sessionIdleMax
	if c.mu.partitions+s.slot.size > limits.partitions {
		idleMax = sessionEvictionMin
	}
	for _, old := range c.mu.byID {
		if now.Sub(old.slot.lastUsed) > idleMax {
			c.removeLocked(old)
			evicted = append(evicted, old)
		}
	}
	if c.mu.partitions+s.slot.size > limits.partitions {
		return evicted
	}
	if len(c.mu.byID) >= limits.sessions {
		victim := c.victimLocked(s.slot.size, now)
		if victim == nil {
			return evicted
		}
		c.removeLocked(victim)
		evicted = append(evicted, victim)
	}
	for s.id == noSession || c.mu.byID[s.id] != nil {
		s.id = rand.Int32N(math.MaxInt32)
	}
	if c.mu.byID == nil {
		c.mu.byID = make(map[int32]*fetchSession)
	}
	c.mu.byID[s.id] = s
	c.mu.partitions += s.slot.size
	return evicted
}

// victimLocked returns the session that gives way to a new one of the given size, or nil: the least
// recently used session if it was idle for two minutes, or else the smallest session that is older
// than two minutes, if that session is smaller than the new session.
func (c *fetchSessions) victimLocked(size int, now time.Time) *fetchSession {
	var oldest, smallest *fetchSession
	for _, s := range c.mu.byID {
		if oldest == nil || s.slot.lastUsed.Before(oldest.slot.lastUsed) {
			oldest = s
		}
		established := s.slot.lastUsed.Sub(s.slot.created) > sessionEvictionMin
		if established && (smallest == nil || s.slot.size < smallest.slot.size) {
			smallest = s
		}
	}
	switch {
	case oldest != nil && now.Sub(oldest.slot.lastUsed) > sessionEvictionMin:
		return oldest
	case smallest != nil && smallest.slot.size < size:
		return smallest
	}
	return nil
}
