package schemas

import (
	"context"
	"log/slog"
	"math"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"chronik/internal/base/budget"
	"chronik/internal/base/chans"
	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/service"
	"chronik/internal/cluster/bounds"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/cluster/replica"
	"chronik/internal/coord/coordinator"
	"chronik/internal/coord/schemas/schema"
)

// Options configure a Service. All fields except Peers and Archive are required.
type Options struct {
	NodeID   kafka.BrokerID
	Store    metadata.Store
	Replicas *replica.Manager
	Peers    peer.Endpoint // nil on a node without a cluster listener
	Archive  Archive       // nil without a bucket
	Bounds   *bounds.Finder
	Parse    func(*schema.Source) (schema.Schema, error)
	Config   *config.Live
	Clock    clock.Clock
	Logger   *slog.Logger
	Codecs   *record.Codecs // the node's; nil for private codecs
}

// Service is the registry on one node. It is idle until its first use, which may be a call of
// another node: the leader of _schemas need not serve the REST API itself.
//
// The methods return an *Error, or the error of the caller's context.
type Service struct {
	Writer
	opts    Options
	running service.Group
	once    sync.Once
	started atomic.Bool

	// Set by Start.
	runtime *coordinator.Runtime[*machine]
	parsing chans.Semaphore   // has an element for each request that parses or compares schemas
	paused  atomic.Int32      // requests that have given up their slot in parsing for a while; see giveWay
	locks   []chans.Semaphore // by the hash of a subject: held while a registration is checked

	memory  *schema.Memory // for all schemas that the node parses from a Source
	budget  *budget.Budget
	charged usage // the view's part of the budget; guarded by view
	view    view
	members sync.Map // subject → *members, the IDs of its versions; see Belongs

	registered, incompatible, skipped, saveFailures atomic.Int64
}

// New returns a service that answers other nodes, and does nothing before Run.
func New(o Options) *Service {
	limit := o.Config.Load().Memory
	s := &Service{opts: o, budget: newBudget(limit), memory: schema.NewMemory(limit)}
	s.Writer.s = s
	if o.Peers != nil {
		readRPC().Handle(o.Peers, func(ctx context.Context, _ peer.Identity, r *readRequest) (*page, error) {
			s.Start()
			return s.readLog(ctx, r)
		})
		writeRPC().Handle(o.Peers, func(ctx context.Context, _ peer.Identity, c *change) (*outcome, error) {
			s.Start()
			return s.lead(ctx, c), nil
		})
	}
	return s
}

// Run runs the service until ctx ends.
func (s *Service) Run(ctx context.Context) { s.running.Run(ctx) }

// Start makes the service load the schemas now, rather than at its first use. It does not block.
func (s *Service) Start() { s.once.Do(s.start) }

func (s *Service) start() {
	o := s.opts
	s.parsing = make(chans.Semaphore, max(2, runtime.GOMAXPROCS(0)/2))
	for range 64 {
		s.locks = append(s.locks, make(chans.Semaphore, 1))
	}
	s.view.changed = make(chan struct{})
	s.runtime = coordinator.New(coordinator.Options[*machine]{
		Topic: metadata.SchemasTopic,
		New: func(int32) *machine {
			return &machine{
				state: newState(), archived: o.Archive != nil, recordMax: s.recordMax, election: s.unsettledElection(),
			}
		},
		Open: coordinator.OpenerOf(o.Store, metadata.SchemasTopic, s.openLog), Clock: o.Clock, Logger: o.Logger, Codecs: o.Codecs,
		BatchBytes: func() int { return min(s.batchMax(), coordinator.BatchBytesMax) }, BatchMax: s.batchMax,
	})
	s.running.Go(s.runtime.Run)
	s.running.Go(s.watch)
	s.running.Go(contain.Restarting(o.Clock, s.follow))
	s.running.Go(contain.Restarting(o.Clock, s.keep))
	s.started.Store(true)
}

// batchOverhead is an upper bound on the bytes that a batch of one record adds to its key and
// value.
const batchOverhead = 128

func (s *Service) batchMax() int {
	return max(int(s.topicConfig().MaxMessageBytes), batchOverhead)
}

// newBatchMax is the max.message.bytes with which the registry creates its topic.
const newBatchMax = 8 << 20

// recordMax returns the size of the largest record that _schemas accepts, or will accept once the
// registry has created it.
func (s *Service) recordMax() int {
	if s.opts.Store.Image().Topic(metadata.SchemasTopic) == nil {
		return newBatchMax - batchOverhead
	}
	return s.batchMax() - batchOverhead
}

func (s *Service) topicConfig() config.Topic {
	own := s.opts.Store.Image().Config(metadata.Resource{Type: metadata.TopicResource, Name: metadata.SchemasTopic})
	c, _ := s.opts.Config.Load().ResolveTopic(own) // the configuration was validated when it was set
	return c
}

// place identifies the registry's topic and its current leader.
type place struct {
	topic  kafka.TopicID // zero if _schemas does not exist
	owned  bool          // the built-in registry owns the topic
	leader kafka.BrokerID
	epoch  kafka.LeaderEpoch
}

func placeOf(img *metadata.Image) place {
	topic := img.Topic(metadata.SchemasTopic)
	if topic == nil {
		return place{leader: kafka.NoLeader, epoch: kafka.NoLeaderEpoch}
	}
	p := topic.Partitions.At(0)
	return place{topic.ID, topic.HoldsSchemas(), p.Leader, p.LeaderEpoch}
}

func (s *Service) place() place { return placeOf(s.opts.Store.Image()) }

func (s *Service) leads(at place) bool { return at.owned && at.leader == s.opts.NodeID }

// awaitMove returns true once the topic or its leader differs from at, and false when ctx ends.
func (s *Service) awaitMove(ctx context.Context, at place) bool {
	for img := s.opts.Store.Image(); placeOf(img) == at; img = s.opts.Store.Image() {
		if s.opts.Store.WaitApplied(ctx, img.Offset()+1) != nil {
			return false
		}
	}
	return ctx.Err() == nil
}

// while returns a context that ends when the topic or its leader changes, so that requests do not
// keep waiting for an unresponsive leader that has been replaced.
func (s *Service) while(ctx context.Context, at place, limit time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	go func() {
		_ = contain.Run(func() { s.awaitMove(ctx, at) })
		cancel()
	}()
	return ctx, cancel
}

// watch runs the machine while this node leads the registry's topic.
func (s *Service) watch(ctx context.Context) {
	for last := (place{}); ; {
		at := s.place()
		if !s.leads(at) || at.topic != last.topic {
			s.runtime.Resign(0, math.MaxInt32)
		}
		if s.leads(at) {
			s.runtime.Elect(0, at.epoch)
		}
		if last = at; !s.awaitMove(ctx, at) {
			return
		}
	}
}

// pausedMax limits the requests that have given up their parsing slot while they still hold a
// parsed schema; see giveWay.
const pausedMax = 32

// giveWay lets waiting requests use the caller's slot for parsing, and then takes a slot again. A
// request calls it before each version that it parses, so that a subject with thousands of versions
// does not hold up the others. It fails only if ctx ends.
func (s *Service) giveWay(ctx context.Context) error {
	if s.paused.Add(1) <= pausedMax {
		s.parsing.Release()
		s.parsing.Take()
	}
	s.paused.Add(-1)
	return ctx.Err()
}

// Stats are the metrics of a node's registry.
type Stats struct {
	Subjects, Versions, Schemas int64 // soft-deleted ones included
	Offset                      kafka.Offset
	Registered, Incompatible    int64 // registrations accepted and refused while this node was the leader
	Skipped                     int64 // invalid records that were skipped
	SaveFailures                int64
}

// Stats returns the metrics; false if the registry has not been used on this node.
func (s *Service) Stats() (Stats, bool) {
	if !s.started.Load() {
		return Stats{}, false
	}
	stats := Stats{
		Registered: s.registered.Load(), Incompatible: s.incompatible.Load(),
		Skipped: s.skipped.Load(), SaveFailures: s.saveFailures.Load(),
	}
	s.view.RLock()
	defer s.view.RUnlock()
	if state := s.view.state; state != nil {
		stats.Subjects, stats.Schemas, stats.Offset = int64(len(state.subjects)), int64(len(state.ids)), s.view.next
		for _, versions := range state.subjects {
			stats.Versions += int64(len(versions))
		}
	}
	return stats, true
}
