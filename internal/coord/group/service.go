package group

import (
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"math"
	"sync/atomic"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/service"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/cluster/replica"
	"chronik/internal/coord/coordinator"
	"chronik/internal/coord/sharestore"
)

// Options configure a Service. All fields except HasRecord and Peers are required.
type Options struct {
	NodeID kafka.BrokerID
	Store  metadata.Store
	// Open returns the log of a partition that this node leads in the epoch; see OnReplicas.
	Open func(ctx context.Context, id kafka.TopicPartition, epoch kafka.LeaderEpoch) (coordinator.Log, error)
	// HasRecord reports whether a partition may have the record at an offset. It must not block.
	HasRecord func(kafka.TopicPartition, kafka.Offset) bool
	Peers     peer.Endpoint // nil on a node without a cluster listener
	Config    *config.Live
	Clock     clock.Clock
	Logger    *slog.Logger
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
	askLeaders     atomic.Pointer[func(context.Context, View) Demands]
}

// NewService returns a service that does nothing before Run.
func NewService(o Options) *Service {
	s := &Service{opts: o}
	s.pendingChanges.byPartition = make(map[int32]*topicChanges)
	s.runtime = coordinator.New(coordinator.Options[*Machine]{
		Topic: kafka.OffsetsTopic,
		New: func(partition int32) *Machine {
			m := New(s.limits, s.topics, rand.Text, o.Logger.With("partition", partition))
			m.loaded = func() { s.loaded(partition) }
			m.remind, m.survey, m.shard = s.remind, s.survey, partition
			m.history.stats = &s.rebalances
			return m
		},
		Open: coordinator.OpenerOf(o.Store, kafka.OffsetsTopic, o.Open), Clock: o.Clock, Logger: o.Logger,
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
	return s
}

func (s *Service) limits() Limits {
	c := s.opts.Config.Load()
	return Limits{
		MinSessionTimeout: c.GroupMinSessionTimeout, MaxSessionTimeout: c.GroupMaxSessionTimeout,
		InitialRebalanceDelay: c.GroupInitialRebalanceWait, MaxSize: c.GroupMaxSize, Streams: s.streamsLimits,
		OffsetsRetention: c.OffsetsRetention, OffsetsRetentionCheck: c.OffsetsRetentionCheck,
		OffsetMetadataMax: c.OffsetMetadataMaxBytes, RecordMaxBytes: s.bounds().record, Consumer: s.consumerLimits,
		DataRetention: s.dataRetention, HasRecord: s.opts.HasRecord, Share: s.shareLimits,
	}
}

// dataRetention returns how long a topic keeps its records; -1 if unlimited or unknown, so that no
// offsets expire.
func (s *Service) dataRetention(name string) time.Duration {
	topic := s.opts.Store.Image().Topic(name)
	if topic == nil {
		return 0
	}
	c, _ := s.opts.Config.Load().ResolveTopic(topic.Config)
	if c.KeepsAll || !c.CleanupPolicy.Delete || c.RetentionMillis < 0 || c.RetentionMillis > math.MaxInt64/int64(time.Millisecond) {
		return -1
	}
	return time.Duration(c.RetentionMillis) * time.Millisecond
}

// Run follows the metadata until ctx ends, and then unloads all groups.
func (s *Service) Run(ctx context.Context) {
	s.running.Go(s.runtime.Run)
	s.running.Go(func(ctx context.Context) { s.placement.Follow(ctx, "groups", s.metadataChanged) })
	s.running.Run(ctx)
}

func (s *Service) metadataChanged(batch metadata.Batch) {
	changed := topicChanges{view: imageTopics{batch.Image}}
	for _, e := range batch.Events {
		changed.note(e)
		if _, raised := e.(metadata.LevelRaised); raised {
			for _, partition := range s.runtime.Led() {
				s.listAll(partition)
			}
		}
		// Comparing two images misses topics that were created and deleted in between.
		if _, skips := e.(metadata.SnapshotInstalled); skips {
			for _, partition := range s.runtime.Led() {
				s.loaded(partition)
			}
		}
	}
	s.topicsChanged(&changed)
}

// loaded updates the groups of a new shard for changes of topics while they had no coordinator. The
// barrier ensures that this node's metadata have every topic of the replayed offsets.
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
