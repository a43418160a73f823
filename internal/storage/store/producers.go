package store

import (
	"math"
	"slices"
	"sync/atomic"
	"time"

	"chronik/internal/base/budget"
	"chronik/internal/base/chans"
	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/memory"
	"chronik/internal/base/vfs"
	"chronik/internal/base/wall"
	"chronik/internal/storage/log"
)

// RetryWindow is how long after its last append a producer may still retry, and so is not evicted.
// It is librdkafka's default delivery timeout; Java's is two minutes.
const RetryWindow = 5 * time.Minute

const (
	producerShare = 8 // the budget of the producers is this fraction of the memory limit

	// These are percentages of the budget. An eviction reads all producers, so it runs only after
	// they have grown by evictStep, which keeps the cost per producer constant.
	evictTo   = 80
	evictStep = 10
	// copiedMost bounds the producers of logs that this node copies. It cannot refuse their
	// batches, and the leaders together may accept more than it can hold.
	copiedMost = 150

	// evictPause is the time between evictions while the budget stays nearly full, for each
	// evictPauseBytes in use.
	evictPause      = 5 * time.Second
	evictPauseBytes = 128 << 20
)

// producerMemory keeps the producers of all logs within their budget.
type producerMemory struct {
	*budget.Budget
	evictAt   atomic.Int64 // the bytes in use that wake evictLoop
	backdated atomic.Int64 // producers that were backdated since the last saveProducersSoon
	lastCut   atomic.Int64 // milliseconds since 1970; see readLastCut
	wake      chan struct{}
	warnings  clock.LogLimit[struct{}]
}

func (m *producerMemory) init(limit memory.Limit) {
	kind := budget.Kind{Name: "producers", Noun: "producers", Remedy: "reuse one producer instead of creating one for each job or request"}
	m.Budget = budget.New(kind, budget.Share(limit, producerShare))
	m.evictAt.Store(m.Percent(evictTo + evictStep))
	m.wake = make(chan struct{}, 1)
}

// grown is called when producers may have been added.
func (m *producerMemory) grown() {
	if m.Used() >= m.evictAt.Load() {
		chans.Signal(m.wake)
	}
}

// ProducerBudget returns the budget of the producers. Each counts once for every open log that has
// its state. The store only evicts; refusing new producers is up to the caller.
func (s *Store) ProducerBudget() *budget.Budget { return s.producers.Budget }

// readLastCut keeps the result of Options.LastCut. Only the background loops call it, because a log
// may be opened under a lock that LastCut takes.
func (s *Store) readLastCut() {
	if s.o.LastCut != nil {
		s.producers.lastCut.Store(s.o.LastCut().UnixMilli())
	}
}

// idleFor returns the cutoff for the producers that have not appended for a time.
func (p *Partition) idleFor(idle time.Duration) log.Cutoff {
	before := wall.Now(p.s.o.Clock).Add(-idle).UnixMilli()
	cutoff := log.Cutoff{Idempotent: before, Transactional: before, Committed: math.MaxInt64}
	// Uploads use the producer state to see whether the log has transactions (HasMarkers). If it
	// has, they must wait for a cut, the object that lists the completely uploaded transactions. So
	// transactional producers do not age while no cuts are written, as in an outage of the bucket.
	c := p.topic()
	if p.s.o.LastCut != nil && (c.Copied || c.RemoteStorage || !p.configured.Load()) {
		cutoff.Transactional = p.s.producers.lastCut.Load() - idle.Milliseconds()
	}
	return cutoff
}

// expired returns the cutoff for producer.id.expiration.ms.
func (p *Partition) expired() log.Cutoff {
	// Before the partition is configured, the dynamic broker settings are not known either.
	none := log.Cutoff{Idempotent: math.MinInt64, Transactional: math.MinInt64}
	if !p.configured.Load() {
		return none
	}
	idle := p.s.o.Live.Load().ProducerIDExpiration
	before := wall.Confirmed(p.s.o.Clock).Add(-idle)
	// Recovery dates producers before the clocks are compared. If this node's clock was behind,
	// they look old.
	if before.Before(wall.BehindUntil(p.s.o.Clock)) {
		return none
	}
	cutoff := p.idleFor(idle)
	cutoff.Idempotent = before.UnixMilli()
	cutoff.Transactional = min(cutoff.Transactional, before.UnixMilli())
	return cutoff
}

// expireProducers removes the expired producers and returns their number.
func (p *Partition) expireProducers() int {
	l := p.log.Load()
	if l == nil {
		return 0
	}
	defer p.s.producers.grown()
	return l.ExpireProducers(p.expired())
}

// Backdate corrects the ages of producers whose batches were just copied; see log.ProducerAges.
func (p *Partition) Backdate(ages log.ProducerAges) {
	l := p.log.Load()
	if l == nil {
		return
	}
	l.Backdate(ages, p.expired())
	// The WAL has no ages, so limit the producers that a replay would bring back.
	m := &p.s.producers
	if m.backdated.Add(int64(len(ages)))*log.ProducerBytes > m.Limit()/2 {
		p.s.saveProducersSoon()
	}
}

// saveProducersSoon requests a checkpoint if a restart would bring back producers.
func (s *Store) saveProducersSoon() {
	s.producers.backdated.Store(0)
	if slices.ContainsFunc(s.Partitions(), (*Partition).producersUnsaved) {
		s.requestCheckpoint()
	}
}

func (p *Partition) producersUnsaved() bool {
	l := p.log.Load()
	return l != nil && l.ProducersUnsaved(p.s.closing.Load()) && p.usable() == nil
}

// saveProducers writes a snapshot if one is due. Call it before the log is synced, because a
// restart ignores snapshots beyond the checkpoint.
func (p *Partition) saveProducers(l *log.Log) error {
	if !p.producersUnsaved() {
		return nil
	}
	if err := l.SaveProducers(); !vfs.Temporary(err) {
		return err
	}
	return nil // the snapshot stays due, and must not hold up the checkpoint on a full disk
}

func (s *Store) evictLoop() {
	var again <-chan time.Time
	for {
		select {
		case <-s.producers.wake:
			if s.producers.Used() < s.producers.evictAt.Load() { // signalled during the last eviction
				continue
			}
		case <-again:
		case <-s.stop:
			return
		}
		s.evictProducers()
		again = nil
		if used := s.producers.Used(); used > s.producers.Percent(evictTo+evictStep/2) {
			again = s.o.Clock.NewTimer(evictPause * time.Duration(1+used/evictPauseBytes)).C()
		}
	}
}

// evictProducers removes the producers that have been idle for longest, over all partitions.
func (s *Store) evictProducers() {
	m := &s.producers
	s.readLastCut()
	idle := candidates{}
	copied := candidates{}
	for _, p := range s.Partitions() {
		l := p.log.Load()
		if l == nil {
			continue
		}
		cutoff := p.idleFor(RetryWindow)
		cutoff.Committed = kafka.Offset(p.highWatermark.Load()) // later batches are not acknowledged yet
		idle[l] = cutoff
		if p.copies() {
			copied[l] = p.idleFor(0)
		}
	}
	m.Evicted(idle.evict(idle.lastAppends(), (m.Used()-m.Percent(evictTo))/log.ProducerBytes))
	if m.Used() > m.Percent(copiedMost) {
		s.evictCopied(copied)
	}
	m.evictAt.Store(max(m.Used(), m.Percent(evictTo)) + m.Percent(evictStep))
	s.saveProducersSoon()
}

// evictCopied is the last resort against running out of memory. The leaders still deduplicate the
// retries of the evicted producers.
func (s *Store) evictCopied(copied candidates) {
	m := &s.producers
	times := copied.lastAppends()
	evicted := copied.evict(times, int64(len(times))-m.Percent(copiedMost)/log.ProducerBytes)
	if evicted == 0 {
		return
	}
	m.Evicted(evicted)
	if _, ok := m.warnings.Allow(struct{}{}, s.o.Clock.Now()); ok {
		s.o.Logger.Warn("evicted recent producers of followed partitions; after a failover, their retries may be duplicated; "+
			"see `chronik cluster status`, or raise this node's memory limit", "producers", evicted)
	}
}

// candidates says which producers may be evicted from each log.
type candidates map[*log.Log]log.Cutoff

// lastAppends returns the times of the candidates' last appends, ascending.
func (c candidates) lastAppends() (times []int64) {
	for l, cutoff := range c {
		times = l.LastAppends(times, cutoff)
	}
	slices.Sort(times)
	return times
}

// evict removes the count oldest candidates, and any that are as old as the last of them.
func (c candidates) evict(lastAppends []int64, count int64) (evicted int64) {
	count = min(count, int64(len(lastAppends)))
	if count <= 0 {
		return 0
	}
	for l, cutoff := range c {
		cutoff.Idempotent = min(cutoff.Idempotent, lastAppends[count-1])
		cutoff.Transactional = min(cutoff.Transactional, lastAppends[count-1])
		evicted += int64(l.ExpireProducers(cutoff))
	}
	return evicted
}
