package replica

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/compat"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/storage/store"
)

// Options configure a Manager.
type Options struct {
	Metadata metadata.Store
	Broker   kafka.BrokerID
	Config   *config.Config // the configuration at startup; later changes come from the image
	Codecs   *record.Codecs // shared with the node's logs; if nil, the manager creates its own
	Clock    clock.Clock
	Logger   *slog.Logger
	// SawDeleted reports a topic's deletion that the image may no longer remember. May be nil.
	SawDeleted func(kafka.TopicID) bool
	// Lease reports whether this node may serve as a leader without a quorum: fetches and acks=1.
	// If nil, the lease is always valid. vouch.go says what a leader serves without it.
	Lease func() bool
	// Stale reports whether this node has lost touch with the controller. It then also refuses
	// acks=all, so that clients look for the new leaders. If nil, it never has.
	Stale func() bool
	// BrokerEpoch returns the epoch of this process's registration; if nil, the epoch is taken from
	// the image.
	BrokerEpoch func() kafka.BrokerEpoch
	// LagMax is replica.lag.time.max.ms; 10 s if 0.
	LagMax time.Duration
	// Peers carries the calls between replicas; see ServePeers. nil: replicas are not compared, and
	// do not vouch.
	Peers peer.Endpoint
	// Sources write the records of other clusters to partitions, in place of clients.
	Sources []Source
	// Barred returns why clients must not add records to a topic that no Source feeds, or nil. It
	// is called when the metadata of a partition change. Transactions can still end. It may be nil.
	Barred func(img *metadata.Image, topic *metadata.Topic) error
	// TierRetention decides when uploaded records may be deleted. It is required if partitions have
	// records in the bucket.
	TierRetention TierRetention
	// Refusal returns why clients cannot append to a topic at present; nil if they can. It must not
	// block. May be nil.
	Refusal func(*config.Topic) error
	// Disks returns what is known of a broker's disk. It must not block. May be nil.
	Disks func(kafka.BrokerID) Disk
	// DamageChanged is called when the result of Damaged or Failing changes. It must not block. May
	// be nil.
	DamageChanged func()
}

// Manager applies the metadata to the store's partitions: it creates the partitions that are
// assigned to this node, starts leader epochs and deletes the others. One goroutine follows the
// metadata events in commit order and changes the partitions of a batch concurrently, so that they
// share group commits. Because this goroutine waits for the disk, a second goroutine ends
// leaderships as soon as a newer leader epoch is known.
type Manager struct {
	o     Options
	store storage
	node  *node
	log   *slog.Logger

	partitions struct {
		sync.RWMutex
		byID map[kafka.TopicPartition]*Partition
		list []*Partition // the values of byID, never modified; nil after a change
	}

	mu struct {
		sync.Mutex
		applied metadata.Offset
		waiting chan struct{}      // closed when the applied offset advances; nil if no call waits
		kicked  bool               // the loop has to run once more
		idle    context.CancelFunc // ends the loop's wait for events; nil while the loop works
		retry   []kafka.TopicPartition
		timer   clock.Timer // fires when the partitions in retry are due; nil while there are none
		closed  bool
		// removing has the partitions whose files are being removed.
		removing map[kafka.TopicPartition]struct{}
		// lastInSync has the last leader epoch in which each replica that has moved away was in
		// sync, until its files are removed. Below compat.Suspects, the metadata forget that.
		lastInSync map[kafka.TopicPartition]kafka.LeaderEpoch
		unknown    []kafka.TopicPartition // see Unknown
	}
	config     *config.Config // the configuration as of the last image; used only by the loop
	audited    string         // the last request for an audit; used only by the loop
	replicates bool           // the manager has Streams, so it replicates to other nodes
	// reported maps each topic whose unknown keys were logged to the offset of that configuration.
	reported lists.Shared
	stalls   atomic.Pointer[[]Stall] // see Stalls

	ctx     context.Context // set by Run; no partition exists before that
	stop    context.CancelFunc
	stopped chan struct{} // closed when ctx has ended
	done    sync.WaitGroup
}

const retryDelay = time.Second

// concurrency is the number of partitions that are changed at a time. Most of the changes wait for
// one group commit.
const concurrency = 256

// NewManager returns a manager that does nothing before Run.
func NewManager(s *store.Store, o Options) *Manager { return newManager(o, onStore{s}) }

func newManager(o Options, s storage) *Manager {
	o.Codecs = cmp.Or(o.Codecs, new(record.Codecs))
	if o.LagMax <= 0 {
		o.LagMax = defaultLagMax
	}
	m := &Manager{o: o, store: s, log: o.Logger, config: o.Config}
	m.partitions.byID = map[kafka.TopicPartition]*Partition{}
	m.mu.applied = -1
	m.mu.removing = map[kafka.TopicPartition]struct{}{}
	m.mu.lastInSync = map[kafka.TopicPartition]kafka.LeaderEpoch{}
	m.stopped = make(chan struct{})
	m.node = &node{
		broker: o.Broker, codecs: o.Codecs, clock: o.Clock, log: o.Logger, metadata: o.Metadata, streams: noStreams{},
		tierRetention: o.TierRetention, isStale: o.Stale, disks: o.Disks,
		lease: o.Lease, brokerEpoch: o.BrokerEpoch, lagMax: o.LagMax, onDamage: o.DamageChanged, peers: o.Peers,
		background: &background{workers: concurrency, done: &m.done}, refusal: o.Refusal, applied: m.WaitApplied, again: m.applyAgain,
	}
	m.node.windows.readers = make(chan struct{}, windowReaders)
	m.node.windows.budget.Limit = config.DedupBudget(0)
	if o.Config != nil {
		m.node.windows.budget.Limit = config.DedupBudget(o.Config.Memory)
		m.node.background.memory = o.Config.Memory
		m.node.demotionOff = !o.Config.Demotion
	}
	if o.TierRetention != nil {
		o.TierRetention.OnRelease(m.released)
	}
	return m
}

// SetStreams sets what replicates the records, on a node with peers. Call it before Run.
func (m *Manager) SetStreams(s Streams) { m.node.streams, m.replicates = s, true }

// SetRemote sets the reader of the records in the bucket. Call it before Run.
func (m *Manager) SetRemote(r Remote) { m.node.remote = r }

// Run follows the metadata, beginning with the current image; WaitApplied returns when an image was
// applied. When ctx ends, waiting requests get NOT_LEADER_OR_FOLLOWER. Close the store afterwards.
func (m *Manager) Run(ctx context.Context) {
	m.ctx, m.stop = context.WithCancel(ctx)
	m.node.background.ctx = m.ctx
	context.AfterFunc(m.ctx, func() { close(m.stopped) })
	m.skipOldAudit(m.o.Metadata.Image())
	cursor := m.o.Metadata.Subscribe(0)
	defer cursor.Close()
	newest := m.o.Metadata.Subscribe(m.o.Metadata.Image().Offset())
	defer newest.Close()
	m.done.Go(func() { m.follow(cursor) })
	m.done.Go(func() { m.depose(newest) })
	if m.replicates {
		m.done.Go(m.reviewLoop)
	} else {
		m.done.Go(m.damageLoop)
	}

	<-ctx.Done()
	m.mu.Lock()
	m.mu.closed = true
	if m.mu.timer != nil {
		m.mu.timer.Stop()
	}
	m.mu.Unlock()
	m.done.Wait()
	for _, p := range m.all() {
		p.leave(kafka.ErrNotLeaderOrFollower.With("broker %d is shutting down", m.o.Broker))
	}
	for _, p := range m.all() { // the next process does not know what this one has promised
		_ = p.keepPromise(context.Background()) // fails only if its context ends
	}
}

// Partition returns a partition of which this node has a replica. The error is UNKNOWN_TOPIC_ID or
// UNKNOWN_TOPIC_OR_PARTITION if the partition is not in the image, and NOT_LEADER_OR_FOLLOWER if it
// is assigned to other nodes or not yet created here.
func (m *Manager) Partition(id kafka.TopicPartition) (*Partition, error) {
	if p := m.find(id); p != nil {
		return p, nil
	}
	switch topic := m.o.Metadata.Image().TopicByID(id.Topic); {
	case topic == nil:
		return nil, kafka.ErrUnknownTopicID
	case topic.Partitions.At(id.Partition) == nil:
		return nil, kafka.ErrUnknownTopicOrPartition
	}
	return nil, kafka.ErrNotLeaderOrFollower
}

// find returns a partition, or nil.
func (m *Manager) find(id kafka.TopicPartition) *Partition {
	m.partitions.RLock()
	defer m.partitions.RUnlock()
	return m.partitions.byID[id]
}

// LeaseValid reports whether this node may serve as a leader without a quorum; see Options.Lease.
func (m *Manager) LeaseValid() bool { return m.node.leased() }

// Partitions returns all partitions of which this node has a replica, unsorted.
func (m *Manager) Partitions() []*Partition { return slices.Clone(m.all()) }

// all returns all partitions. The caller must not modify the result.
func (m *Manager) all() []*Partition {
	m.partitions.RLock()
	list := m.partitions.list
	m.partitions.RUnlock()
	if list != nil {
		return list
	}
	m.partitions.Lock()
	defer m.partitions.Unlock()
	if m.partitions.list == nil {
		m.partitions.list = slices.AppendSeq(make([]*Partition, 0, len(m.partitions.byID)), maps.Values(m.partitions.byID))
	}
	return m.partitions.list
}

// WaitApplied returns once the image at the offset is applied: created partitions accept records,
// deleted ones do not. It returns the context's error or metadata.ErrClosed.
func (m *Manager) WaitApplied(ctx context.Context, offset metadata.Offset) error {
	m.mu.Lock()
	if m.mu.applied >= offset {
		m.mu.Unlock()
		return nil
	}
	m.mu.Unlock()
	if err := m.o.Metadata.WaitApplied(ctx, offset); err != nil {
		return err
	}
	for {
		m.mu.Lock()
		if m.mu.applied >= offset {
			m.mu.Unlock()
			return nil
		}
		if m.mu.waiting == nil {
			m.mu.waiting = make(chan struct{})
		}
		wait := m.mu.waiting
		m.kickLocked() // metadata entries without events do not wake the cursor
		m.mu.Unlock()
		select {
		case <-wait:
		case <-ctx.Done():
			return ctx.Err()
		case <-m.stopped:
			return metadata.ErrClosed
		}
	}
}

func (m *Manager) kickLocked() {
	m.mu.kicked = true
	if m.mu.idle != nil {
		m.mu.idle()
	}
}

func (m *Manager) reached(offset metadata.Offset) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if offset <= m.mu.applied {
		return
	}
	m.mu.applied = offset
	if m.mu.waiting != nil {
		close(m.mu.waiting)
		m.mu.waiting = nil
	}
}

// node is shared by the partitions of a Manager.
type node struct {
	broker        kafka.BrokerID
	codecs        *record.Codecs
	clock         clock.Clock
	log           *slog.Logger
	streams       Streams                   // never nil
	lease         func() bool               // if nil, the lease is always valid
	disks         func(kafka.BrokerID) Disk // see Options.Disks
	demotionOff   bool                      // as the node was started; see metadata.Image.MayDemote
	isStale       func() bool               // see Options.Stale
	brokerEpoch   func() kafka.BrokerEpoch  // if nil, the epoch is taken from the image
	metadata      metadata.Store
	remote        Remote                                       // may be nil
	tierRetention TierRetention                                // see Options.TierRetention
	refusal       func(*config.Topic) error                    // see Options.Refusal
	applied       func(context.Context, metadata.Offset) error // Manager.WaitApplied
	again         func(p kafka.TopicPartition, now bool)       // Manager.applyAgain
	lagMax        time.Duration
	onDamage      func()       // may be nil
	damaged       atomic.Int64 // number of partitions with damaged bytes
	failures      failures
	background    *background
	configs       config.TopicSet
	windows       windows
	peers         peer.Endpoint // see Options.Peers
	peerStates    peerStates
	differences   atomic.Int64 // number of differences found between replicas
	expired       atomic.Int64 // number of records that were already past retention when produced; see Expired
	expiredLog    clock.LogLimit[expiredKey]
	proposalLog   clock.LogLimit[int16]     // by error code
	retryLog      clock.LogLimit[string]    // by message
	epochsLate    atomic.Pointer[time.Time] // when the bucket last failed to name leader epochs in time
}

const defaultLagMax = 10 * time.Second

// has reports whether the cluster's level allows a feature.
func (n *node) has(f compat.Feature) bool { return n.metadata.Image().Has(f) }

// leased reports whether the lease is valid; see Options.Lease.
func (n *node) leased() bool { return n.lease == nil || n.lease() }

// stale reports whether this node has lost touch with the controller; see Options.Stale.
func (n *node) stale() bool { return n.isStale != nil && n.isStale() }

// demoted reports whether the controller keeps this broker out of in-sync sets.
func (n *node) demoted() bool {
	b := n.registered(n.broker)
	return b != nil && b.Demoted
}

// damageChanged reports that the set of damaged replicas changed.
func (n *node) damageChanged() {
	if n.onDamage != nil {
		n.onDamage()
	}
}

// registered returns a registered broker, or nil.
func (n *node) registered(id kafka.BrokerID) *metadata.Broker { return n.metadata.Image().Broker(id) }

// noStreams is for a node without peers.
type noStreams struct{}

func (noStreams) Follow(*Partition, kafka.BrokerID, kafka.LeaderEpoch) {}
func (noStreams) Stop(*Partition)                                      {}
func (noStreams) Lead(*Partition, kafka.LeaderEpoch)                   {}
func (noStreams) Appended(*Partition, int)                             {}
func (noStreams) Held(*Partition, int)                                 {}
func (noStreams) Release(*Partition)                                   {}
func (noStreams) Changed(*Partition)                                   {}
func (noStreams) Watermark(*Partition)                                 {}
func (noStreams) Durable(*Partition)                                   {}
