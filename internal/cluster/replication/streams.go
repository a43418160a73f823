package replication

import (
	"cmp"
	"context"
	"log/slog"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/memory"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/cluster/rebalance"
	"chronik/internal/cluster/replica"
	"chronik/internal/storage/log"
	"chronik/internal/storage/wal"
)

// Streams replicates partitions, as a leader and as a follower. It implements replica.Streams.
type Streams struct {
	o       Options
	log     *slog.Logger
	clock   clock.Clock
	dial    dialer
	stats   counters
	hot     atomic.Int64 // bytes sent and received that producers wait for
	traffic traffic      // measures the rate of the counter hot
	space   diskSpace    // says which bytes count as hot

	repairLog clock.LogLimit[int16] // by error code

	relay       Relay // may be nil
	relayLimits Limits

	sent, received budgets
	lagging, added copies
	pacer          *pacer                    // adapts the rates of the fields lagging and added; used by keepPace
	hurryUntil     atomic.Pointer[time.Time] // when the effect of the last Hurry ends
	session        atomic.Uint64

	started chan struct{} // closed by Serve, or when Run ends
	find    finder        // set before started is closed

	led struct { // the followers of the partitions that this node leads; the slices are never modified
		sync.RWMutex
		flows map[kafka.TopicPartition][]*flow
	}
	admitters [admitters]admitter

	followed struct { // the partitions that this node follows
		sync.RWMutex
		partitions map[kafka.TopicPartition]*following
		sources    map[kafka.BrokerID]*source
	}
	repairs  repairs
	refusals refusals

	mu struct {
		sync.Mutex
		outbounds []*outbound
		started   bool
		closed    bool
	}
	ctx     context.Context // the context of Run
	running chan struct{}   // closed once ctx is set
	done    sync.WaitGroup
}

var _ replica.Streams = (*Streams)(nil)

// New returns streams that do nothing before Run.
func New(o Options) *Streams {
	s := newStreams(o, func(ctx context.Context, to kafka.BrokerID, kind peer.Kind) (Conn, error) {
		c, err := o.Peers.DialData(ctx, to, kind)
		if err != nil {
			return nil, err // do not return c: a nil pointer in an interface is not nil
		}
		return c, nil
	})
	o.Peers.OnData(func(c *peer.Conn) { s.serve(c) })
	o.Peers.OnNotify(peer.Hurry, func(peer.Identity, []byte) { s.hurry() })
	o.Peers.Watch(func(e peer.Event) {
		if e.Kind == peer.Up {
			s.peerUp(e.Broker)
		}
	})
	return s
}

func newStreams(o Options, dial dialer) *Streams {
	o.setDefaults()
	s := &Streams{
		o: o, log: o.Logger, clock: o.Clock, dial: dial, running: make(chan struct{}), started: make(chan struct{}),
		lagging: laggingCopies(o.Limits.CatchUpRate), added: addedCopies(o.Limits.MoveRate), relayLimits: relayLimits(&o),
	}
	s.pacer = newPacer(s.clock.Now(), &s.lagging, &s.added)
	s.led.flows = map[kafka.TopicPartition][]*flow{}
	s.followed.partitions = map[kafka.TopicPartition]*following{}
	s.followed.sources = map[kafka.BrokerID]*source{}
	return s
}

// Serve lets followers read from the replicas. Following a leader works without Serve.
func (s *Streams) Serve(replicas Replicas) {
	s.start(func(id kafka.TopicPartition) (partition, error) {
		p, err := replicas.Partition(id)
		if err != nil {
			return nil, err // return a plain nil: a nil pointer in an interface is not nil
		}
		return p, nil
	})
}

func (s *Streams) start(f finder) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.mu.started {
		s.mu.started = true
		s.find = f
		close(s.started)
		if s.o.Syncs != nil {
			s.goLocked(s.keepPace)
		}
	}
}

// Run replicates until ctx ends, and then closes all connections. Stop the streams before the
// partitions.
func (s *Streams) Run(ctx context.Context) {
	s.ctx = ctx
	close(s.running)
	<-ctx.Done()
	s.mu.Lock()
	s.mu.closed = true
	if !s.mu.started {
		s.mu.started = true
		close(s.started)
	}
	s.mu.Unlock()
	for _, o := range s.outbounds() {
		o.shut()
	}
	for _, src := range s.sources() {
		src.shut()
	}
	s.done.Wait()
	s.endRefusals()
}

// begin runs f in a goroutine for which Run waits. It returns false if the streams are closed.
func (s *Streams) begin(f func()) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.closed {
		return false
	}
	s.goLocked(f)
	return true
}

func (s *Streams) goLocked(f func()) {
	s.done.Go(func() {
		<-s.running
		f()
	})
}

func (s *Streams) isClosed() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.closed
}

// Follow starts following leader in the epoch, replacing p's previous leader and epoch. It never
// blocks and does not call p.
func (s *Streams) Follow(p *replica.Partition, leader kafka.BrokerID, epoch kafka.LeaderEpoch) {
	s.follow(p, leader, epoch)
}

// Stop ends following. It never blocks and does not call p.
func (s *Streams) Stop(p *replica.Partition) { s.unfollow(p.ID()) }

// Lead retries the Follow requests for p that arrived before this node was its leader. It never
// blocks and does not call p.
func (s *Streams) Lead(p *replica.Partition, _ kafka.LeaderEpoch) { s.leads(p.ID()) }

// Appended sends new batches of a led partition. If nothing is in flight to a follower, it sends on
// the caller's goroutine, so that a single producer does not have to wait for another goroutine. It
// never blocks.
func (s *Streams) Appended(p *replica.Partition, bytes int) { s.appended(p.ID(), bytes) }

// Held notes new batches of a led partition. The batches are sent after Release, or earlier
// together with other batches.
func (s *Streams) Held(p *replica.Partition, bytes int) { s.held(p.ID(), bytes) }

// Release sends the held batches for the followers of a partition, like Appended.
func (s *Streams) Release(p *replica.Partition) { s.release(p.ID()) }

// Changed sends new records or the log start of a led partition, or ends its sessions if this node
// no longer leads it. It never blocks and does not call p.
func (s *Streams) Changed(p *replica.Partition) { s.changed(p.ID()) }

// Watermark sends a new high watermark with the next batch, or alone after Limits.WatermarkDelay.
// It never blocks and does not call p.
func (s *Streams) Watermark(p *replica.Partition) { s.watermark(p.ID()) }

// Durable acknowledges the new durable end of a followed partition. It never blocks and does not
// call p.
func (s *Streams) Durable(p *replica.Partition) { s.durable(p.ID()) }

func (s *Streams) flows(id kafka.TopicPartition) []*flow {
	s.led.RLock()
	defer s.led.RUnlock()
	return s.led.flows[id]
}

func (s *Streams) changed(id kafka.TopicPartition) {
	for _, f := range s.flows(id) {
		f.o.changed(f)
	}
}

func (s *Streams) appended(id kafka.TopicPartition, bytes int) {
	for _, f := range s.flows(id) {
		f.o.appended(f, bytes)
	}
}

func (s *Streams) held(id kafka.TopicPartition, bytes int) {
	for _, f := range s.flows(id) {
		f.o.held(f, bytes)
	}
}

func (s *Streams) release(id kafka.TopicPartition) {
	for _, f := range s.flows(id) {
		f.o.released(f)
	}
}

func (s *Streams) watermark(id kafka.TopicPartition) {
	for _, f := range s.flows(id) {
		f.o.watermark(f)
	}
}

func (s *Streams) leads(id kafka.TopicPartition) {
	for _, f := range s.flows(id) {
		f.o.tryAgain(f)
	}
}

// These interfaces are the parts of packages peer and replica that this package uses. Tests replace
// them.

// Conn is a *peer.Conn, or a Relay's wrapper of one. One goroutine reads while another writes.
type Conn interface {
	Peer() peer.Identity
	Kind() peer.Kind
	ReadFrame() (peer.Frame, error)
	Ready() bool
	BeginFrame(typ byte) []byte
	EndFrame(b []byte)
	EndFrameWith(b []byte, s peer.Section)
	CancelFrame(b []byte)
	Buffered() int
	Flush() error
	Close() error
}

// partition is a *replica.Partition.
type partition interface {
	ID() kafka.TopicPartition
	Topic() string

	// For leaders.
	Follow(r replica.FollowRequest) replica.FollowDecision

	// For followers.
	FollowPosition(epoch kafka.LeaderEpoch) (replica.FollowPosition, error)
	AckPosition(epoch kafka.LeaderEpoch) (durable, logStart kafka.Offset, err error)
	AppendFollower(epoch kafka.LeaderEpoch, base kafka.Offset, batches []byte, highWatermark, logStart kafka.Offset, hold bool) error
	AppendCompacted(epoch kafka.LeaderEpoch, s *log.CompactedRange, highWatermark, logStart kafka.Offset) error
	BackdateFollower(epoch kafka.LeaderEpoch, ages log.ProducerAges) error
	Commit()
	FollowerWatermark(epoch kafka.LeaderEpoch, highWatermark, logStart kafka.Offset) error
	TruncateFollower(ctx context.Context, epoch kafka.LeaderEpoch, to kafka.EpochOffset) error
	ResetFollower(ctx context.Context, epoch kafka.LeaderEpoch, r log.ResetState) error
	DropUnknownEpochs(ctx context.Context, epoch kafka.LeaderEpoch) (dropped bool, err error)
}

// finder finds a partition of this node.
type finder func(id kafka.TopicPartition) (partition, error)

// dialer opens a data connection to a broker.
type dialer func(ctx context.Context, to kafka.BrokerID, kind peer.Kind) (Conn, error)

type counters struct {
	framesSent, bytesSent, writes atomic.Int64
	limitedBytes, copiesReceived  atomic.Int64 // bytes sent to, and received by, replicas that are not in sync
	framesReceived, bytesReceived atomic.Int64
	compactedReceived             atomic.Int64
	acksSent, acksReceived        atomic.Int64
	parked, refusals              atomic.Int64
	truncates, resets, moves      atomic.Int64
	connects, retries             atomic.Int64
}

// Bytes returns the sum of Stats.BytesSent and Stats.BytesReceived.
func (s *Streams) Bytes() int64 { return s.stats.bytesSent.Load() + s.stats.bytesReceived.Load() }

// Stats are counters since the start, of leaders and followers together unless noted.
type Stats struct {
	Inbound, Outbound       int     // connections from followers, connections to leaders
	HotFlows, CatchUpFlows  int     // followers of partitions that this node leads, on hot and on catch-up connections
	ThrottledFlows          int     // followers of partitions that wait for a rate limit
	LimitedBytes            int64   // the part of BytesSent for followers that are not in sync
	LaggingPace, AddedPace  float64 // factors on the automatic rates for lagging replicas, and for replicas being added
	InFlightBytes           int64   // bytes sent to followers and not acknowledged yet
	FramesSent, BytesSent   int64   // Append and Watermark frames to followers, and bytes of their batches
	Writes                  int64   // writes to connections that carried the frames in FramesSent
	FramesReceived          int64   // frames received from leaders
	BytesReceived           int64
	CompactedReceived       int64 // received frames with compacted ranges
	AckFramesSent           int64
	AckFramesReceived       int64
	Parked                  int64
	Refusals                int64
	Truncates, Resets       int64
	Moves                   int64 // partitions that this leader moved between the hot and catch-up connections
	Connects, FollowRetries int64 // connections made, and Follows repeated, as a follower
}

// Stats visits every connection: call it for a scrape, not for a request.
func (s *Streams) Stats() Stats {
	c := &s.stats
	st := Stats{
		FramesSent: c.framesSent.Load(), BytesSent: c.bytesSent.Load(), Writes: c.writes.Load(), LimitedBytes: c.limitedBytes.Load(),
		FramesReceived: c.framesReceived.Load(), BytesReceived: c.bytesReceived.Load(), CompactedReceived: c.compactedReceived.Load(),
		AckFramesSent: c.acksSent.Load(), AckFramesReceived: c.acksReceived.Load(),
		Parked: c.parked.Load(), Refusals: c.refusals.Load(),
		Truncates: c.truncates.Load(), Resets: c.resets.Load(), Moves: c.moves.Load(),
		Connects: c.connects.Load(), FollowRetries: c.retries.Load(),
		LaggingPace: s.lagging.pace(), AddedPace: s.added.pace(),
	}
	for _, o := range s.outbounds() {
		st.Inbound++
		o.mu.Lock()
		st.InFlightBytes += o.mu.inFlight
		for _, f := range o.mu.held {
			if f.state == flowStreaming && f.starved {
				st.ThrottledFlows++
			}
		}
		if o.kind.CatchesUp() {
			st.CatchUpFlows += o.mu.streaming
		} else {
			st.HotFlows += o.mu.streaming
		}
		o.mu.Unlock()
	}
	for _, src := range s.sources() {
		src.mu.Lock()
		for _, in := range src.mu.inbounds {
			if in.conn != nil {
				st.Outbound++
			}
		}
		src.mu.Unlock()
	}
	return st
}

func (s *Streams) outbounds() []*outbound {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.mu.outbounds)
}

// Options configure [Streams].
type Options struct {
	// Peers dials and accepts the connections. New registers a handler for data connections, so
	// call it before peer.Node.Run.
	Peers *peer.Node
	// BrokerEpoch returns this broker's current epoch, which every Follow includes (KIP-903).
	BrokerEpoch func() kafka.BrokerEpoch
	// Image returns the current metadata, which determine the throttles for replicas that are not
	// in sync. If Image is nil, only the automatic limits apply; otherwise Config is required.
	Image  func() *metadata.Image
	Config *config.Live
	// Syncs returns the sync statistics of this node's write-ahead log, to which the automatic
	// limits adapt. If Syncs is nil, the limits do not adapt.
	Syncs func() wal.Syncs
	// RefusesProducers reports whether this node's disk has no room for producers. It may be nil.
	RefusesProducers func() bool
	// Sent, unless it is nil, is told the bytes of batches that have gone to a follower, and
	// whether a relay has kept them off the network. It must not block.
	Sent   func(topic kafka.TopicID, follower kafka.BrokerID, bytes int64, relayed bool)
	Clock  clock.Clock  // clock.System if nil
	Logger *slog.Logger // if nil, nothing is logged
	Limits Limits
	// Memory scales down the default windows, because data in flight occupies socket buffers.
	Memory memory.Limit
}

// Replicas finds the partitions of this node; a *replica.Manager.
type Replicas interface {
	Partition(id kafka.TopicPartition) (*replica.Partition, error)
}

// Limits bound the data in flight. Zero means the default.
type Limits struct {
	// PartitionWindow is the number of unacknowledged bytes per partition and follower; default 4
	// MiB.
	PartitionWindow int64
	// StreamWindow is the number of unacknowledged bytes per connection; default 16 MiB.
	StreamWindow int64
	// FrameBytes is the number of bytes of a partition per frame, unless one batch is larger;
	// default 256 KiB.
	FrameBytes int
	// CatchUpBytes is the backlog at which a partition with a full window moves to the catch-up
	// connection; default 4 MiB. The partition moves back when its backlog is below an eighth of
	// CatchUpBytes.
	CatchUpBytes int64
	// CatchUpRate and MoveRate limit the replication to replicas that are not in sync, in bytes per
	// second. They apply only while there is producer traffic, and do not count the records that
	// producers write meanwhile. The pacer scales both (pace.go).
	//
	// CatchUpRate is for replicas that lag: 32 MiB/s, or twice the producer traffic if that is
	// more. MoveRate is for replicas that reassignments add: 8 MiB/s, or a quarter of the producer
	// traffic if that is more.
	CatchUpRate, MoveRate int64
	// Lanes is the number of hot connections to a leader that sends LaneBytes a second (lanes.go).
	// The defaults are 64 MiB, and one lane for every two processors: at most four, and fewer under
	// a memory limit, because each has a StreamWindow.
	Lanes     int
	LaneBytes int64
	// Parked is the number of Follows per connection that can wait for the leader's metadata;
	// default 16,384.
	Parked int
	// ParkedFor is the time after which a Follow that waits for the leader's metadata is rejected;
	// default 2 s.
	ParkedFor time.Duration
	// WatermarkDelay is how long a new high watermark waits for a batch to carry it; default 5 ms.
	WatermarkDelay time.Duration
	// Linger is the time for which a connection without partitions stays open; default 5 s.
	Linger time.Duration
	// RetryMin and RetryMax limit the delay before a rejected follower follows again, or a failed
	// connection is dialled again; by default 10 ms and 1 s.
	RetryMin, RetryMax time.Duration
	// Repairs is the number of partitions that are truncated or reset at a time; default 16.
	Repairs int
}

func (o *Options) setDefaults() {
	o.Clock = cmp.Or[clock.Clock](o.Clock, clock.System{})
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	if o.BrokerEpoch == nil {
		o.BrokerEpoch = func() kafka.BrokerEpoch { return 0 }
	}
	l := &o.Limits
	l.PartitionWindow = cmp.Or(l.PartitionWindow, min(4<<20, o.Memory.Scale(16<<20)))
	l.StreamWindow = cmp.Or(l.StreamWindow, min(16<<20, o.Memory.Scale(32<<20)))
	l.FrameBytes = cmp.Or(l.FrameBytes, 256<<10)
	l.CatchUpBytes = cmp.Or(l.CatchUpBytes, 4<<20)
	l.CatchUpRate = cmp.Or(l.CatchUpRate, 32<<20)
	l.MoveRate = cmp.Or(l.MoveRate, rebalance.AutomaticRate)
	l.Lanes = min(cmp.Or(l.Lanes, runtime.GOMAXPROCS(0)/2, 1), o.Memory.Count(len(peer.Lanes), 1))
	l.LaneBytes = cmp.Or(l.LaneBytes, 64<<20)
	l.Parked = cmp.Or(l.Parked, 16<<10)
	l.ParkedFor = cmp.Or(l.ParkedFor, 2*time.Second)
	l.WatermarkDelay = cmp.Or(l.WatermarkDelay, 5*time.Millisecond)
	l.Linger = cmp.Or(l.Linger, 5*time.Second)
	l.RetryMin = cmp.Or(l.RetryMin, 10*time.Millisecond)
	l.RetryMax = cmp.Or(l.RetryMax, time.Second)
	l.Repairs = cmp.Or(l.Repairs, 16)
}

// BytesReceived returns Stats().BytesReceived without taking a lock.
func (s *Streams) BytesReceived() int64 { return s.stats.bytesReceived.Load() }
