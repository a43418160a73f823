package group

import (
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/budget"
	"chronik/internal/base/clock"
	"chronik/internal/base/compat"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/service"
	"chronik/internal/base/wire"
	logs "chronik/internal/cluster/bounds"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/cluster/replica"
	"chronik/internal/coord/coordinator"
	"chronik/internal/coord/sharestore"
)

// Options configure a Service. All fields except HasRecord, Logs and Peers are required.
type Options struct {
	NodeID kafka.BrokerID
	Store  metadata.Store
	// Open returns the log of a partition that this node leads in the epoch; see OnReplicas.
	Open func(ctx context.Context, id kafka.TopicPartition, epoch kafka.LeaderEpoch) (coordinator.Log, error)
	// HasRecord reports whether a partition may have the record at an offset. It must not block.
	HasRecord func(kafka.TopicPartition, kafka.Offset) bool
	// Logs asks the leaders of partitions about their logs.
	Logs   *logs.Finder
	Peers  peer.Endpoint // nil on a node without a cluster listener
	Config *config.Live
	Clock  clock.Clock
	Logger *slog.Logger
}

// Service is the node's group coordinator: it runs the shards of __consumer_offsets that this node
// leads. Methods that return a promise queue an operation and do not block; operations run in the
// order of the calls.
type Service struct {
	opts           Options
	runtime        *coordinator.Runtime[*Machine]
	placement      *coordinator.Placement[*Machine]
	running        service.Group
	cachedBounds   atomic.Pointer[bounds]
	pendingChanges pendingChanges
	rebalances     rebalanceCounters
	shares         *sharestore.Store
	budget         *budget.Budget
	overdraft      overdraft
	memberBytes    atomic.Int64
	beyond         func(kafka.TopicPartition, kafka.Offset) bool // Limits.Beyond
	large          largeGroups
	displaced      atomic.Pointer[Displaced]
	versions       atomic.Uint64 // see ledger.clock
	askLeaders     atomic.Pointer[func(context.Context, View) Demands]
}

// NewService returns a service that does nothing before Run.
func NewService(o Options) *Service {
	s := &Service{opts: o, budget: newBudget(o.Config.Load().Memory)}
	s.pendingChanges.byPartition = make(map[int32]*topicChanges)
	s.runtime = coordinator.New(coordinator.Options[*Machine]{
		Topic: kafka.OffsetsTopic,
		New: func(partition int32) *Machine {
			m := New(s.limits, s.topics, rand.Text, o.Logger.With("partition", partition))
			m.loaded = func() { s.loaded(partition) }
			m.remind, m.survey, m.shard = s.remind, s.survey, partition
			m.deadLetterTopic = s.deadLetterTopic
			m.announce = s.announce
			m.displaced = func(group string) { s.displaced.Store(&Displaced{group, o.Clock.Now()}) }
			if o.Logs != nil {
				m.askEpochEnds = func(queries []logs.EpochQuery) { s.askEpochEnds(m, queries) }
				m.askBounds = func(wanted []kafka.TopicPartition, then boundsFound) { s.askBounds(m, wanted, then) }
			}
			m.paused = func(group string) bool { return o.Store.Image().Paused(group) }
			m.history.stats = &s.rebalances
			m.ledger.budget = s.budget
			m.ledger.overdraft = &s.overdraft
			m.ledger.memberBytes = &s.memberBytes
			m.ledger.large = &s.large
			m.ledger.clock = &s.versions
			return m
		},
		Performed: (*Machine).performed,
		Open:      coordinator.OpenerOf(o.Store, kafka.OffsetsTopic, o.Open), Clock: o.Clock, Logger: o.Logger,
		BatchBytes:    func() int { return min(s.bounds().batch, coordinator.BatchBytesMax) },
		BatchMax:      func() int { return s.bounds().batch },
		CommitTimeout: func() time.Duration { return o.Config.Load().OffsetsCommitTimeout },
	})
	s.placement = &coordinator.Placement[*Machine]{
		NodeID: o.NodeID, Store: o.Store, Runtime: s.runtime,
		Create: func() metadata.CreateTopic {
			return OffsetsTopic(o.Config.Load(), o.Store.Image().BrokerCount(), "first use of a group coordinator")
		},
	}
	s.shares = sharestore.New(sharestore.Options{NodeID: o.NodeID, Metadata: o.Store, Local: s, Peers: o.Peers, Config: o.Config, Clock: o.Clock})
	if o.Logs != nil {
		s.beyond = o.Logs.Beyond
	}
	s.serveOperations()
	return s
}

func (s *Service) limits() Limits {
	c := s.opts.Config.Load()
	return Limits{
		MinSessionTimeout: c.GroupMinSessionTimeout, MaxSessionTimeout: c.GroupMaxSessionTimeout,
		InitialRebalanceDelay: c.GroupInitialRebalanceWait, MaxSize: c.GroupMaxSize, Streams: s.streamsLimits,
		OffsetsRetention: c.OffsetsRetention, OffsetsRetentionCheck: c.OffsetsRetentionCheck,
		OffsetMetadataMax: min(c.OffsetMetadataMaxBytes, wire.StringMax),
		RecordMaxBytes:    s.bounds().record, Consumer: s.consumerLimits,
		DataRetention: s.dataRetention, MaxIdle: s.maxIdle, HasRecord: s.opts.HasRecord, Share: s.shareLimits,
		SparesIdle: c.GroupMaxIdle == 0,

		LastingMoves: s.opts.Store.Image().Has(compat.LastingMoves),
		Departures:   s.opts.Store.Image().Has(compat.Departures),

		Successor: s.opts.Store.Image().ClientsMayBeAhead(),
		Follows:   s.opts.Store.Image().Follows() != "",
		Marks:     s.opts.Store.Image().Has(compat.MarkedOffsets),
		Lowers:    s.opts.Store.Image().Has(compat.LoweredOffsets), Beyond: s.beyond,
	}
}

// Run follows the metadata until ctx ends, and then unloads all groups.
func (s *Service) Run(ctx context.Context) {
	s.running.Go(s.runtime.Run)
	s.running.Go(func(ctx context.Context) { s.placement.Follow(ctx, s.metadataChanged) })
	s.running.Run(ctx)
}

func (s *Service) metadataChanged(batch metadata.Batch) {
	changed := topicChanges{view: imageTopics{batch.Image}}
	for _, e := range batch.Events {
		changed.note(e)
		// Comparing two images misses topics that were created and deleted in between.
		if _, skips := e.(metadata.SnapshotInstalled); skips {
			for _, partition := range s.runtime.Led() {
				s.loaded(partition)
			}
		}
	}
	s.topicsChanged(&changed)
}

// loaded updates the groups of a new shard for changes of topics while they had no coordinator. It
// first catches up with the metadata, to ensure that this node's metadata have every topic of the
// replayed offsets.
func (s *Service) loaded(partition int32) {
	s.running.Go(func(ctx context.Context) {
		err := s.opts.Store.Barrier(ctx)
		if ctx.Err() != nil {
			return
		}
		s.runtime.WaitServing(ctx, partition)
		s.runtime.Notify(partition, func(m *Machine, tx *coordinator.Tx) {
			if err == nil { // otherwise the offsets stay, which is safe: Fetch compares topic IDs
				// Read the current image on every call: DropDeleted may continue after commits for
				// newer topics.
				m.DropDeleted(tx, func(id kafka.TopicID) bool { return s.opts.Store.Image().TopicByID(id) != nil })
			}
			now := m.topics()
			m.partitionsAdded(tx, now.Names(), now)
			m.checkSoon(tx) // elections during the load were not passed on
			if len(m.sharedTopics()) > 0 {
				s.listAll(partition)
			}
		}, func() {})
		s.allowLargeRecords(ctx)
	})
}

// LeaderOf returns the broker that coordinates a group according to the metadata, or NoLeader.
func (s *Service) LeaderOf(group string) kafka.BrokerID { return s.placement.Leader(group) }

// Coordinator returns the broker that coordinates a group, and creates __consumer_offsets if
// necessary; see coordinator.Placement.Find. It blocks.
func (s *Service) Coordinator(ctx context.Context, group string) (kafka.BrokerID, error) {
	return s.placement.Find(ctx, group)
}

// consumerLimits returns the current configuration of a consumer group, including the group's
// overrides.
func (s *Service) consumerLimits(group string) ConsumerLimits {
	own := s.opts.Store.Image().Config(metadata.Resource{Type: metadata.GroupResource, Name: group})
	c := s.opts.Config.Load().ResolveGroup(own)
	return ConsumerLimits{
		SessionTimeout: c.SessionTimeout, HeartbeatInterval: c.HeartbeatInterval,
		MaxSize: c.MaxSize, Assignors: c.Assignors, MigrationPolicy: c.MigrationPolicy,
	}
}

// OffsetsTopic returns the command that creates __consumer_offsets, with Kafka's settings, in a
// cluster with this number of registered brokers.
func OffsetsTopic(c *config.Config, brokers int, reason string) metadata.CreateTopic {
	cmd := metadata.CreateTopic{
		Name: kafka.OffsetsTopic, ID: kafka.NewTopicID(), Internal: true,
		Partitions: coordinator.PartitionsOf(c.OffsetsTopicPartitions, max(brokers, len(c.ClusterVoters))), ReplicationFactor: c.OffsetsTopicReplicationFactor,
		Config: map[string]string{
			"cleanup.policy":   "compact",
			"compression.type": "producer",
			"segment.bytes":    fmt.Sprint(c.OffsetsTopicSegmentBytes),
		},
		Reason: reason,
	}
	if c.Topic.MaxMessageBytes < recordsMax { // the limit for producers must not apply to groups
		cmd.Config[maxMessageBytes] = fmt.Sprint(recordsMax)
	}
	return cmd
}

// OnReplicas returns a value for Options.Open that opens logs on this node's replicas.
func OnReplicas(replicas *replica.Manager, store metadata.Store) func(context.Context, kafka.TopicPartition, kafka.LeaderEpoch) (coordinator.Log, error) {
	return func(ctx context.Context, id kafka.TopicPartition, epoch kafka.LeaderEpoch) (coordinator.Log, error) {
		if err := replicas.WaitApplied(ctx, store.Image().Offset()); err != nil {
			return nil, err
		}
		p, err := replicas.Partition(id)
		if err != nil {
			return nil, err
		}
		return coordinator.OnReplica(p, epoch, replicas.LeaseValid), nil
	}
}

// recordsMax is max.message.bytes of __consumer_offsets, unless message.max.bytes is larger. The
// records of a group grow with its members and their partitions: the limit is enough for an
// assignment of 400,000 partitions. Ordinary batches are smaller (coordinator.BatchBytesMax).
const recordsMax = 16 << 20

// maxMessageBytes is the topic key that limits the size of records.
const maxMessageBytes = "max.message.bytes"

// allowLargeRecords sets max.message.bytes of __consumer_offsets if an older release created the
// topic without that key. Older releases respect the key as well.
func (s *Service) allowLargeRecords(ctx context.Context) {
	img := s.opts.Store.Image()
	topic := img.Topic(kafka.OffsetsTopic)
	if topic == nil || s.bounds().batch >= recordsMax {
		return
	}
	if set := topic.Config[maxMessageBytes]; set != "" && set != fmt.Sprint(1<<20+12) { // older releases set this value if message.max.bytes was smaller
		return
	}
	value := fmt.Sprint(recordsMax)
	err := s.opts.Store.SetConfig(ctx, metadata.SetConfig{
		Resource: metadata.Resource{Type: metadata.TopicResource, Name: kafka.OffsetsTopic}, Values: map[string]*string{maxMessageBytes: &value},
		Base: img.Offset(), Reason: "allow large groups",
	}, false)
	if err != nil {
		s.opts.Logger.Debug("cannot set max.message.bytes of __consumer_offsets; the next coordinator will", "error", err)
	}
}

// recordOverhead is the size of a batch apart from its only record.
const recordOverhead = 256

// bounds are the size limits of __consumer_offsets, for one version of the configuration.
type bounds struct {
	config *config.Config
	topic  *metadata.Topic
	record int // maximum bytes of a record
	batch  int // maximum bytes of a batch
}

func (s *Service) bounds() *bounds {
	c, topic := s.opts.Config.Load(), s.opts.Store.Image().Topic(kafka.OffsetsTopic)
	if b := s.cachedBounds.Load(); b != nil && b.config == c && b.topic == topic {
		return b
	}
	resolved := c.Topic
	if topic != nil {
		resolved, _ = c.ResolveTopic(topic.Config) // unknown keys were logged elsewhere
	}
	// An append must fit in a segment, and may have a batch of other operations before the large
	// record.
	largest := int(min(resolved.MaxMessageBytes, resolved.SegmentBytes-coordinator.BatchBytesMax))
	b := &bounds{config: c, topic: topic, record: largest - recordOverhead, batch: largest}
	s.cachedBounds.Store(b)
	return b
}

// answering queues an operation on a group's shard. The promise gets the result that op returns, so
// op cannot leave it for a later operation to answer.
func answering[R any](s *Service, group string, op func(m *Machine, tx *coordinator.Tx) (R, error)) *coordinator.Promise[R] {
	return coordinator.DoFor(s.placement, group, func(m *Machine, tx *coordinator.Tx, p *coordinator.Promise[R]) {
		v, err := op(m, tx)
		coordinator.Reply(tx, p, v, err)
	})
}

// named is like answering, but refuses an empty group ID.
func named[R any](s *Service, group string, op func(m *Machine, tx *coordinator.Tx) (R, error)) *coordinator.Promise[R] {
	if group == "" {
		return coordinator.Failed[R](kafka.ErrInvalidGroupID)
	}
	return answering(s, group, op)
}

// Join queues a JoinGroup. The request's frame may be reused once Join returns.
func (s *Service) Join(r *JoinRequest) *JoinPromise {
	if r.Group == "" {
		p := coordinator.NewPromise[*kmsg.JoinGroupResponse]()
		p.Resolve(joinError(r.MemberID, kafka.ErrInvalidGroupID))
		return p
	}
	r.Prepare()
	return coordinator.DoFor(s.placement, r.Group, func(m *Machine, tx *coordinator.Tx, p *JoinPromise) { m.Join(tx, r, p) })
}

// Sync queues a SyncGroup. The request's frame may be reused once Sync returns.
func (s *Service) Sync(r *SyncRequest) *SyncPromise {
	if r.Group == "" {
		return coordinator.Failed[*kmsg.SyncGroupResponse](kafka.ErrInvalidGroupID)
	}
	r.Prepare()
	return coordinator.DoFor(s.placement, r.Group, func(m *Machine, tx *coordinator.Tx, p *SyncPromise) { m.Sync(tx, r, p) })
}

// Heartbeat queues a Heartbeat.
func (s *Service) Heartbeat(r *kmsg.HeartbeatRequest) *coordinator.Promise[struct{}] {
	return named(s, r.Group, func(m *Machine, tx *coordinator.Tx) (struct{}, error) { return struct{}{}, m.Heartbeat(tx, r) })
}

// Leave queues a LeaveGroup.
func (s *Service) Leave(r *kmsg.LeaveGroupRequest) *coordinator.Promise[[]kmsg.LeaveGroupResponseMember] {
	return named(s, r.Group, func(m *Machine, tx *coordinator.Tx) ([]kmsg.LeaveGroupResponseMember, error) { return m.Leave(tx, r) })
}

// ConsumerHeartbeat queues a ConsumerGroupHeartbeat.
func (s *Service) ConsumerHeartbeat(r *ConsumerHeartbeatRequest) *coordinator.Promise[*kmsg.ConsumerGroupHeartbeatResponse] {
	return answering(s, r.Group, func(m *Machine, tx *coordinator.Tx) (*kmsg.ConsumerGroupHeartbeatResponse, error) {
		return m.ConsumerHeartbeat(tx, r)
	})
}

// Commit queues an OffsetCommit.
func (s *Service) Commit(r *Commit) *coordinator.Promise[[][]int16] {
	return answering(s, r.Group, func(m *Machine, tx *coordinator.Tx) ([][]int16, error) { return m.Commit(tx, r) })
}

// CommitAll commits offsets and waits. It returns the first error of the request or of a partition.
func (s *Service) CommitAll(ctx context.Context, r *Commit) error {
	codes, err := s.Commit(r).Wait(ctx)
	if err != nil {
		return err
	}
	return r.firstError(codes)
}

// Fetch queues an OffsetFetch of one group; see Machine.FetchStarts. For a consumer group, a
// memberID or memberEpoch that does not match a current member leads to UNKNOWN_MEMBER_ID or
// STALE_MEMBER_EPOCH. Other clients send nil and a negative epoch.
func (s *Service) Fetch(group string, memberID *string, memberEpoch int32, topics []FetchTopic) *coordinator.Promise[[]FetchedTopic] {
	return answering(s, group, func(m *Machine, tx *coordinator.Tx) ([]FetchedTopic, error) {
		if err := m.ValidateFetch(group, memberID, memberEpoch); err != nil {
			return nil, err
		}
		return m.FetchStarts(tx, group, topics), nil
	})
}

// DeleteOffsets queues an OffsetDelete.
func (s *Service) DeleteOffsets(group string, topics []FetchTopic) *coordinator.Promise[[][]int16] {
	return named(s, group, func(m *Machine, tx *coordinator.Tx) ([][]int16, error) { return m.DeleteOffsets(tx, group, topics) })
}

// Describe queues a description of one group.
func (s *Service) Describe(group string, version int16) *coordinator.Promise[kmsg.DescribeGroupsResponseGroup] {
	return answering(s, group, func(m *Machine, _ *coordinator.Tx) (kmsg.DescribeGroupsResponseGroup, error) {
		return m.Describe(group, version), nil
	})
}

// ConsumerDescribe queues a description of one consumer group.
func (s *Service) ConsumerDescribe(group string) *coordinator.Promise[kmsg.ConsumerGroupDescribeResponseGroup] {
	return answering(s, group, func(m *Machine, _ *coordinator.Tx) (kmsg.ConsumerGroupDescribeResponseGroup, error) {
		return m.ConsumerDescribe(group), nil
	})
}

// List queues a list of the groups that this node coordinates, with a promise for each partition.
func (s *Service) List(states, types []string) []*coordinator.Promise[[]kmsg.ListGroupsResponseGroup] {
	return coordinator.DoAll(s.runtime, func(m *Machine) []kmsg.ListGroupsResponseGroup { return m.List(states, types) })
}

// Delete queues the deletion of one group.
func (s *Service) Delete(group string) *coordinator.Promise[struct{}] {
	return answering(s, group, func(m *Machine, tx *coordinator.Tx) (struct{}, error) { return struct{}{}, m.Delete(tx, group) })
}
