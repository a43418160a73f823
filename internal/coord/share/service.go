package share

import (
	"context"
	"errors"
	"hash/maphash"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/erased"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/service"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/replica"
)

// Log is the part of replica.Partition that share groups read.
type Log interface {
	Topic() string
	Leader() (id kafka.BrokerID, epoch kafka.LeaderEpoch, led bool)
	Snapshot(kafka.LeaderEpoch) (replica.Snapshot, error)
	Fetch(replica.FetchRequest) (replica.FetchResult, error)
	OffsetForTimestamp(context.Context, int64, replica.Isolation, kafka.LeaderEpoch) (kafka.TimestampOffset, error)
	EndOffsetForEpoch(ctx context.Context, asked, current kafka.LeaderEpoch) (kafka.EpochOffset, error)
	Tier() *metadata.Tier
	Erased() erased.List
	HasShortenedBatches() bool
	Watch(chan<- struct{})
	Unwatch(chan<- struct{})
	Changes() uint64
	WakeOnChange(s replica.Sleeper, seen uint64)
	CancelWake(replica.Sleeper)
}

// Options configure a Service. All are required.
type Options struct {
	Log         func(kafka.TopicPartition) (Log, error)
	Store       Store
	DeadLetters DeadLetters
	// Config returns a group's current settings. After Barrier, they include all earlier changes.
	Config  func(group string) config.ShareGroups
	Barrier func(context.Context) error
	// Holds asks the coordinator whether retention and compaction wait for a group.
	Holds func(context.Context, Key) (bool, error)
	// ConfigVersion changes whenever a result of Config may have changed.
	ConfigVersion func() int64
	// SessionPartitions returns the limit of the partitions in all sessions.
	SessionPartitions func() int
	Codecs            *record.Codecs
	Clock             clock.Clock
	Logger            *slog.Logger
}

// Service serves the share partitions that a node leads.
type Service struct {
	opts     Options
	running  service.Group
	counters counters
	loads    atomic.Uint64
	seed     maphash.Seed
	excerpts sync.Pool
	warnings clock.LogLimit[warning]
	expiries expiries

	mu struct {
		sync.Mutex
		queues   map[string]*queue // by group
		sessions int
		entries  int // the number of partitions in all sessions
		losses   map[Key]Loss
		pins     map[Key]int // the requests in progress that need no session
	}
}

// queue has one group's sessions and partitions on this node.
type queue struct {
	sessions   map[string]*session // by member
	partitions map[kafka.TopicPartition]*partition
}

type warning struct{ group, message string }

// NewService returns a service that loads and stores nothing before Run.
func NewService(o Options) *Service {
	s := &Service{opts: o, seed: maphash.MakeSeed()}
	s.excerpts.New = func() any { return new(excerpt) }
	s.mu.queues, s.mu.losses = make(map[string]*queue), make(map[Key]Loss)
	s.mu.pins = make(map[Key]int)
	return s
}

// Run loads and stores states until ctx ends.
func (s *Service) Run(ctx context.Context) {
	s.running.Run(ctx)
	for _, p := range s.partitions() {
		p.drop(kafka.ErrNotLeaderOrFollower.With("the node is stopping"))
	}
}

func (s *Service) partitions() (all []*partition) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, q := range s.mu.queues {
		all = slices.AppendSeq(all, maps.Values(q.partitions))
	}
	return all
}

// find returns a share partition that is in use, or nil.
func (s *Service) find(key Key) *partition {
	s.mu.Lock()
	defer s.mu.Unlock()
	if q := s.mu.queues[key.Group]; q != nil {
		return q.partitions[key.Partition]
	}
	return nil
}

// leaderLog returns a log that this node leads, and its leader epoch.
func (s *Service) leaderLog(id kafka.TopicPartition) (Log, kafka.LeaderEpoch, error) {
	l, err := s.opts.Log(id)
	if err != nil {
		return nil, 0, err
	}
	bounds, err := l.Snapshot(kafka.NoLeaderEpoch)
	return l, bounds.LeaderEpoch, err
}

// open returns the share partition of the current leader epoch, which may still be loading.
func (s *Service) open(key Key) (*partition, error) {
	if p := s.find(key); p != nil && p.check() == nil {
		return p, nil
	}
	l, epoch, err := s.leaderLog(key.Partition)
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	q := s.queueLocked(key.Group)
	p := q.partitions[key.Partition]
	if p == nil {
		p = &partition{service: s, key: key, log: l, epoch: epoch}
		q.partitions[key.Partition] = p
		s.running.Go(p.load)
	}
	return p, nil
}

// Resume loads a share partition that this node leads, and keeps it until its deleted records are
// counted and its dead letters are written. It does not block.
func (s *Service) Resume(key Key) {
	if p, err := s.open(key); err == nil { // otherwise another node leads, and will be asked to resume the partition
		p.trim()
	}
}

func (s *Service) queueLocked(group string) *queue {
	if s.mu.queues[group] == nil {
		s.mu.queues[group] = &queue{make(map[string]*session), make(map[kafka.TopicPartition]*partition)}
	}
	return s.mu.queues[group]
}

var errUnused = kafka.ErrNotLeaderOrFollower.With("the group has no session on this node")

// dropIfUnused drops a partition without sessions and without work.
func (s *Service) dropIfUnused(p *partition) { s.dropUnused(p, false) }

// dropUnused drops a partition without sessions and without work. A partition that is still loading
// is dropped only by its loader (loader is true). Otherwise the load in flight could fence the
// partition that replaces it.
func (s *Service) dropUnused(p *partition, loader bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if q := s.mu.queues[p.key.Group]; q == nil || len(q.sessions) > 0 {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	unused := loader
	if w := p.mu.window; w != nil {
		idle := w.stored == w.version && w.survey().locked+w.survey().archiving == 0
		unused = idle && s.mu.pins[p.key] == 0
	}
	if unused {
		p.dropLocked(errUnused)
	}
}

func (s *Service) forgetIfEmptyLocked(group string) {
	if q := s.mu.queues[group]; len(q.sessions)+len(q.partitions) == 0 {
		delete(s.mu.queues, group)
	}
}

// NodeOptions are the parts of a node that share groups use. All are required.
type NodeOptions struct {
	Metadata    metadata.Store
	Replicas    *replica.Manager
	LeaseValid  func() bool
	Config      *config.Live
	Store       Coordinators
	DeadLetters DeadLetters
	Codecs      *record.Codecs
	Clock       clock.Clock
	Logger      *slog.Logger
}

// OnNode returns the Service and the Retention of a node. The caller runs both.
func OnNode(o NodeOptions) (*Service, *Retention) {
	r := &Retention{o: o}
	r.mu.failed, r.mu.unread = map[int32]time.Time{}, map[kafka.TopicPartition]Hold{}
	r.shares = NewService(Options{
		Log:   func(id kafka.TopicPartition) (Log, error) { return o.Replicas.Partition(id) },
		Store: o.Store, DeadLetters: o.DeadLetters, Barrier: o.barrier, Holds: r.holds,
		Config:            func(group string) config.ShareGroups { return ConfigOf(o.Metadata.Image(), o.Config.Load(), group) },
		ConfigVersion:     func() int64 { return int64(o.Metadata.Image().Offset()) },
		SessionPartitions: func() int { return o.Config.Load().FetchSessionPartitionsMax },
		Codecs:            o.Codecs, Clock: o.Clock, Logger: o.Logger,
	})
	o.Store.OnReminder(func(key Key) {
		if r.ledLog(key.Partition) != nil {
			r.shares.Resume(key)
		}
	})
	return r.shares, r
}

// barrier is a metadata barrier that also fails during a restore. A restore creates the topics
// before it copies the groups' states, so a share group that loaded its state in between would
// start over.
func (o *NodeOptions) barrier(ctx context.Context) error {
	err := o.Metadata.Barrier(ctx)
	if err == nil && o.Metadata.Image().Restores() {
		return errors.New("the cluster is being restored from the bucket")
	}
	return err
}

// ConfigOf returns the settings of a share group, including the group's overrides and its pause.
func ConfigOf(img *metadata.Image, c *config.Config, group string) config.ShareGroups {
	rules := c.ResolveShareGroup(img.Config(metadata.Resource{Type: metadata.GroupResource, Name: group}))
	rules.Paused = img.Paused(group)
	return rules
}
