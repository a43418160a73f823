package coordtest

import (
	"context"
	"maps"
	"slices"
	"sync"

	"chronik/internal/base/chans"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/coord/coordinator"
)

// Logs are the logs of a topic. They survive elections. The zero value is ready.
type Logs struct {
	mu   sync.Mutex
	byID map[kafka.TopicPartition]*Log
}

// Open returns the log of a partition for its leader in the epoch, and can serve as a service's
// Options.Open.
func (l *Logs) Open(_ context.Context, id kafka.TopicPartition, epoch kafka.LeaderEpoch) (coordinator.Log, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.byID == nil {
		l.byID = map[kafka.TopicPartition]*Log{}
	}
	if l.byID[id] == nil {
		l.byID[id] = NewLog()
	}
	return l.byID[id].Lead(epoch)
}

// All returns the logs that were opened.
func (l *Logs) All() []*Log {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Collect(maps.Values(l.byID))
}

// Log is the log of one partition in memory. By default appended batches are committed immediately.
type Log struct {
	mu struct {
		sync.Mutex
		state
	}
}

type state struct {
	epoch         kafka.LeaderEpoch
	leaderless    bool
	leaseExpired  bool
	batches       []byte
	count         int // number of appended batches
	end           kafka.Offset
	highWatermark kafka.Offset
	manual        bool  // only Commit moves the high watermark
	failNext      error // returned by the next append
	refuse        error // returned by all appends
	refused       int
	watchers      map[chan<- struct{}]int
}

// NewLog returns an empty log.
func NewLog() *Log {
	l := &Log{}
	l.mu.watchers = map[chan<- struct{}]int{}
	return l
}

// Lead returns the log as seen by the leader of the given epoch. Leaders of earlier epochs get
// errors from then on.
func (l *Log) Lead(epoch kafka.LeaderEpoch) (coordinator.Log, error) {
	var err error
	l.change(func(s *state) {
		if s.leaderless {
			err = kafka.ErrNotLeaderOrFollower
			return
		}
		s.epoch = epoch
	})
	return led{l, epoch}, err
}

// change changes the state and signals the watchers.
func (l *Log) change(f func(s *state)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f(&l.mu.state)
	if !l.mu.manual {
		l.mu.highWatermark = l.mu.end
	}
	for w := range l.mu.watchers {
		chans.Signal(w)
	}
}

// CommitManually sets whether appended batches wait for Commit.
func (l *Log) CommitManually(manual bool) { l.change(func(s *state) { s.manual = manual }) }

// Commit moves the high watermark to the log end offset.
func (l *Log) Commit() { l.change(func(s *state) { s.highWatermark = s.end }) }

// CommitTo moves the high watermark.
func (l *Log) CommitTo(offset kafka.Offset) { l.change(func(s *state) { s.highWatermark = offset }) }

// SetLeader sets whether the node still leads the partition.
func (l *Log) SetLeader(leads bool) { l.change(func(s *state) { s.leaderless = !leads }) }

// SetLease sets whether the node's lease is valid.
func (l *Log) SetLease(valid bool) { l.change(func(s *state) { s.leaseExpired = !valid }) }

// FailNext makes the next append fail.
func (l *Log) FailNext(err error) { l.change(func(s *state) { s.failNext = err }) }

// Refuse makes all appends fail until it is called with nil.
func (l *Log) Refuse(err error) { l.change(func(s *state) { s.refuse = err }) }

// Retain removes the batches for which keep is false, as compaction does.
func (l *Log) Retain(keep func(batch int) bool) (err error) {
	l.change(func(s *state) {
		rest := s.batches
		s.batches = nil
		for i := 0; len(rest) > 0 && err == nil; i++ {
			var b record.Batch
			b, rest, err = record.Next(rest)
			if keep(i) {
				s.batches = append(s.batches, b...)
			}
		}
	})
	return err
}

// End returns the log end offset.
func (l *Log) End() kafka.Offset {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.end
}

// Appends returns how many batches were appended, and how many appends Refuse made fail.
func (l *Log) Appends() (batches, refused int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.count, l.mu.refused
}

// led is a log in one leader epoch.
type led struct {
	*Log
	epoch kafka.LeaderEpoch
}

func (l led) checkLocked() error {
	if l.mu.leaderless || l.mu.epoch != l.epoch {
		return kafka.ErrNotLeaderOrFollower
	}
	return nil
}

func (l led) Append(batches []byte) (end kafka.Offset, err error) {
	l.change(func(s *state) {
		if err, s.failNext = s.failNext, nil; err != nil {
			return
		}
		if err = l.checkLocked(); err != nil {
			return
		}
		if err = s.refuse; err != nil {
			s.refused++
			return
		}
		for len(batches) > 0 {
			var b record.Batch
			if b, batches, err = record.Next(batches); err != nil {
				return
			}
			at := len(s.batches)
			s.batches = append(s.batches, b...)
			record.Batch(s.batches[at:]).SetBaseOffset(s.end)
			s.end += kafka.Offset(b.Count())
			s.count++
		}
		end = s.end
	})
	return end, err
}

func (l led) LeaseValid() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return !l.mu.leaseExpired
}

func (l led) Offsets() (coordinator.Offsets, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return coordinator.Offsets{HighWatermark: l.mu.highWatermark, End: l.mu.end}, l.checkLocked()
}

func (l led) Read(dst []byte, from kafka.Offset, maxBytes int) ([]byte, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for rest := l.mu.batches; ; {
		b, next, err := record.Next(rest)
		if err != nil || b == nil {
			return dst, err
		}
		if b.NextOffset() > from {
			if len(dst) > 0 && len(dst)+len(b) > maxBytes {
				return dst, nil
			}
			dst = append(dst, b...)
		}
		rest = next
	}
}

func (l led) Watch(w chan<- struct{}) (unwatch func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.watchers[w]++
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.mu.watchers[w]--; l.mu.watchers[w] == 0 {
			delete(l.mu.watchers, w)
		}
	}
}
