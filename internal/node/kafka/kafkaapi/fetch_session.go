package kafkaapi

import (
	"math"
	"math/rand/v2"
	"sync"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// fetchKey identifies a partition in a fetch session: by topic ID from version 13, by name before
// (KIP-516).
type fetchKey struct {
	id        kafka.TopicID // zero before version 13
	name      string        // empty from version 13
	partition int32
}

// fetchParams are the parameters that a Fetch request has for one partition.
type fetchParams struct {
	from               kafka.Offset
	maxBytes           int32
	currentLeaderEpoch kafka.LeaderEpoch
	lastFetchedEpoch   kafka.LeaderEpoch
}

// sessionPartition is a partition of a fetch session: the client's parameters and the values that
// it last received. The partitions of a session are kept in the order in which they are read.
type sessionPartition struct {
	key             fetchKey
	topic           string // the name, once resolved; kept when the topic is deleted
	fetchParams            // as given in the last request
	highWatermark   kafka.Offset
	logStart        kafka.Offset
	knownPartitions int32 // partitions of the topic that the client knows of; see newPartitions
	prev, next      *sessionPartition
}

// fetchSession is an incremental fetch session (KIP-227). All fields are guarded by the cache's
// mutex.
type fetchSession struct {
	id                 int32
	epoch              int32  // the epoch that the next request must have
	topicIDs           bool   // the session's version identifies topics by ID
	principal          string // only this principal may use the session, which reveals topic names
	partitions         map[fetchKey]*sessionPartition
	order              sessionPartition // head of the circular list of the partitions, in reading order
	newPartitionsSince time.Time        // when a topic got partitions that the client may not know; zero for none
	created            time.Time
	lastUsed           time.Time
	// evictable is set if, at its last use, the session was old enough for a larger session to
	// replace it.
	evictable bool
}

const (
	initialSessionEpoch = 0  // a full fetch that creates a session
	finalSessionEpoch   = -1 // a full fetch without a session
	noSession           = 0
	sessionEvictionMin  = 2 * time.Minute // Kafka's min.incremental.fetch.session.eviction.ms
)

func nextSessionEpoch(epoch int32) int32 {
	switch {
	case epoch < 0:
		return finalSessionEpoch
	case epoch == math.MaxInt32:
		return 1
	}
	return epoch + 1
}

func newFetchSession(topicIDs bool, size int) *fetchSession {
	s := &fetchSession{topicIDs: topicIDs, partitions: make(map[fetchKey]*sessionPartition, size)}
	s.order.next, s.order.prev = &s.order, &s.order
	return s
}

func (s *fetchSession) add(p *sessionPartition) {
	s.partitions[p.key] = p
	s.pushBack(p)
}

func (s *fetchSession) pushBack(p *sessionPartition) {
	last := s.order.prev
	p.prev, p.next = last, &s.order
	last.next, s.order.prev = p, p
}

func (p *sessionPartition) unlink() { p.prev.next, p.next.prev = p.next, p.prev }

func (s *fetchSession) remove(k fetchKey) {
	if p := s.partitions[k]; p != nil {
		p.unlink()
		delete(s.partitions, k)
	}
}

// rotate moves a partition that was just read to the end, so that the limit on the response's size
// does not starve other partitions.
func (s *fetchSession) rotate(p *sessionPartition) {
	p.unlink()
	s.pushBack(p)
}

// fetchSessions is the node's session cache; the zero value is empty. It limits the number of
// sessions, evicting stale or smaller sessions as Kafka does, and the total number of partitions of
// all sessions.
type fetchSessions struct {
	mu struct {
		sync.Mutex
		byID       map[int32]*fetchSession
		partitions int // number of partitions in all sessions together
	}
}

// sessionLimits are the cache's limits, from the current configuration.
type sessionLimits struct {
	sessions   int
	partitions int // maximum number of partitions in all sessions together
}

// drop closes a session if it belongs to the principal. It is called for a full fetch, which closes
// the session that it names.
func (c *fetchSessions) drop(id int32, principal string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s := c.mu.byID[id]; s != nil && s.principal == principal {
		c.dropLocked(s)
	}
}

func (c *fetchSessions) dropLocked(s *fetchSession) {
	delete(c.mu.byID, s.id)
	c.mu.partitions -= len(s.partitions)
}

// resume applies an incremental request to its session and calls the function each for all
// partitions of the session in reading order. If the session is empty afterwards, it is closed, and
// resume returns nil without an error.
func (c *fetchSessions) resume(r *fetchRequest, limits sessionLimits, now time.Time, each func(*sessionPartition)) (*fetchSession, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.mu.byID[r.sessionID]
	switch {
	case s == nil || s.principal != r.principal:
		return nil, kafka.ErrFetchSessionIDNotFound
	case s.epoch != r.sessionEpoch:
		return nil, kafka.ErrInvalidFetchSessionEpoch
	case s.topicIDs != r.topicIDs:
		return nil, kafka.ErrFetchSessionTopicIDError
	}
	before := len(s.partitions)
	for i := range r.entries {
		e := &r.entries[i]
		if p := s.partitions[e.key]; p != nil {
			p.fetchParams = e.fetchParams
		} else {
			s.add(&sessionPartition{key: e.key, fetchParams: e.fetchParams, highWatermark: kafka.NoOffset, logStart: kafka.NoOffset})
		}
	}
	for _, k := range r.forgotten {
		s.remove(k)
	}
	c.mu.partitions += len(s.partitions) - before
	if len(s.partitions) == 0 {
		c.dropLocked(s)
		return nil, nil
	}
	if c.mu.partitions > limits.partitions && len(s.partitions) > before {
		// The client starts over with a full fetch, and without a session if there is still no
		// space.
		c.dropLocked(s)
		return nil, kafka.ErrFetchSessionIDNotFound
	}
	c.touchLocked(s, now)
	s.epoch = nextSessionEpoch(s.epoch)
	for p := s.order.next; p != &s.order; p = p.next {
		each(p)
	}
	return s, nil
}

func (c *fetchSessions) touchLocked(s *fetchSession, now time.Time) {
	s.lastUsed = now
	s.evictable = now.Sub(s.created) > sessionEvictionMin
}

// create creates a session from a full fetch and its results. It returns the session's ID, or
// noSession if there is no space. The partitions keep the order of the entries.
func (c *fetchSessions) create(r *fetchRequest, entries []fetchEntry, limits sessionLimits, now time.Time) int32 {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.partitions+len(entries) > limits.partitions {
		return noSession
	}
	if len(c.mu.byID) >= limits.sessions && !c.evictLocked(len(entries), now) {
		return noSession
	}
	s := newFetchSession(r.topicIDs, len(entries))
	s.epoch, s.created, s.principal = nextSessionEpoch(initialSessionEpoch), now, r.principal
	for i := range entries {
		e := &entries[i]
		s.add(&sessionPartition{
			key: e.key, topic: e.topic, fetchParams: e.fetchParams, highWatermark: e.highWatermark,
			logStart: e.logStart, knownPartitions: e.knownPartitions,
		})
	}
	for {
		s.id = rand.Int32N(math.MaxInt32-1) + 1
		if c.mu.byID[s.id] == nil {
			break
		}
	}
	if c.mu.byID == nil {
		c.mu.byID = make(map[int32]*fetchSession)
	}
	c.mu.byID[s.id] = s
	c.mu.partitions += len(s.partitions)
	c.touchLocked(s, now)
	return s.id
}

// evictLocked makes space for a session of the given size. It removes the least recently used
// session if it was idle for two minutes, or else the smallest session that is older than two
// minutes, if that session is smaller than the new session.
func (c *fetchSessions) evictLocked(size int, now time.Time) bool {
	var oldest, smallest *fetchSession
	for _, s := range c.mu.byID {
		if oldest == nil || s.lastUsed.Before(oldest.lastUsed) {
			oldest = s
		}
		if s.evictable && (smallest == nil || len(s.partitions) < len(smallest.partitions)) {
			smallest = s
		}
	}
	switch {
	case oldest != nil && now.Sub(oldest.lastUsed) > sessionEvictionMin:
		c.dropLocked(oldest)
	case smallest != nil && len(smallest.partitions) < size:
		c.dropLocked(smallest)
	default:
		return false
	}
	return true
}

// finish records the result of an incremental fetch in the session and marks the entries to omit as
// unchanged. began is the time when the entries were resolved. It returns
// INVALID_FETCH_SESSION_EPOCH, and records nothing, if another request has used the session since.
func (c *fetchSessions) finish(s *fetchSession, r *fetchRequest, entries []fetchEntry, began, now time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s.epoch != nextSessionEpoch(r.sessionEpoch) {
		return kafka.ErrInvalidFetchSessionEpoch
	}
	reported := false
	for i := range entries {
		e := &entries[i]
		p := s.partitions[e.key]
		if p == nil { // impossible: only a request with the session's epoch removes partitions
			continue
		}
		if p.topic == "" {
			p.topic = e.topic
		}
		reported = s.newPartitions(p, e, began, now) || reported
		e.unchanged = !p.changed(e)
		if e.size > 0 {
			s.rotate(p)
		}
	}
	if reported {
		s.newPartitionsSince = time.Time{}
	}
	return nil
}

// changed records a partition's fetch result in the session, and reports whether the response must
// include it.
func (p *sessionPartition) changed(e *fetchEntry) bool {
	changed := e.size > 0 || e.code != 0 || e.diverging != nil || e.readReplica != kafka.NoLeader
	if p.highWatermark != e.highWatermark {
		changed, p.highWatermark = true, e.highWatermark
	}
	if p.logStart != e.logStart {
		changed, p.logStart = true, e.logStart
	}
	if e.code != 0 {
		p.highWatermark = kafka.NoOffset // so that the high watermark is sent again after the error
	}
	return changed
}

// Clients refresh their metadata every few minutes (metadata.max.age.ms). Until then the leader of
// a classic group assigns only the partitions that it knows, even if the coordinator makes the
// group rebalance. When a topic of a fetch session gets partitions that the client may not know,
// the session therefore returns NOT_LEADER_OR_FOLLOWER once: consumers refresh their metadata and
// fetch again.

const (
	// newPartitionsDelay gives the new partitions time to reach the node from which the client
	// requests its metadata.
	newPartitionsDelay = 300 * time.Millisecond
	// metadataAgeMax is Kafka's default of metadata.max.age.ms.
	metadataAgeMax = 5 * time.Minute
)

// countPartitions sets the topic's number of partitions. For a new session it also determines how
// many the client knows: the partitions created with the topic or longer than metadataAgeMax ago.
func (e *fetchEntry) countPartitions(topic *metadata.Topic, now time.Time) {
	e.partitionCount = int32(topic.Partitions.Len())
	if e.knownPartitions != 0 {
		return
	}
	e.knownPartitions = e.partitionCount
	first := topic.Partitions.At(0).Creation()
	for e.knownPartitions > 1 {
		created := topic.Partitions.At(e.knownPartitions - 1).Creation()
		if created == nil || first != nil && created.Offset == first.Offset || now.Sub(created.Time) > metadataAgeMax {
			return
		}
		e.knownPartitions--
	}
}

// newPartitions sets an error on the entry, and returns true, if the topic has new partitions for
// which the client should refresh its metadata.
func (s *fetchSession) newPartitions(p *sessionPartition, e *fetchEntry, began, now time.Time) bool {
	if p.knownPartitions == 0 {
		p.knownPartitions = e.knownPartitions
	}
	if e.partitionCount <= p.knownPartitions {
		p.knownPartitions = e.partitionCount
		return false
	}
	if s.newPartitionsSince.IsZero() {
		s.newPartitionsSince = began
	}
	if e.code != 0 || now.Sub(s.newPartitionsSince) < newPartitionsDelay {
		return false
	}
	p.knownPartitions = e.partitionCount
	e.fail(kafka.ErrNotLeaderOrFollower)
	return true
}
