package replication

import (
	"cmp"
	"log/slog"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/memory"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/cluster/rebalance"
	"chronik/internal/cluster/replica"
	"chronik/internal/storage/wal"
)

// Options configure [Streams].
type Options struct {
	// Peers dials and accepts the connections. New registers a handler for data connections, so
	// call it before peer.Node.Start.
	Peers *peer.Node
	// BrokerEpoch returns this broker's current epoch, which every Follow includes (KIP-903).
	BrokerEpoch func() kafka.BrokerEpoch
	// Image returns the current metadata, which determine the throttles for replicas that are not
	// in sync. If Image is nil, only the automatic limits apply; otherwise Config is required.
	Image  func() *metadata.Image
	Config *config.Live
	// Syncs returns the sync statistics of this node's write-ahead log, to which the automatic
	// limits adapt. If Syncs is nil, the limits do not adapt.
	Syncs  func() wal.Syncs
	Clock  clock.Clock  // clock.System if nil
	Logger *slog.Logger // discards if nil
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
	// PartitionWindow is the number of unacknowledged bytes per partition and follower; 4 MiB.
	PartitionWindow int64
	// StreamWindow is the number of unacknowledged bytes per connection; 16 MiB.
	StreamWindow int64
	// FrameBytes is the number of bytes of a partition per frame, unless one batch is larger; 256
	// KiB.
	FrameBytes int
	// CatchUpBytes is the backlog at which a partition with a full window moves to the catch-up
	// connection; 4 MiB. The partition moves back when its backlog is below an eighth of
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
	// Parked is the number of Follows per connection that can wait for the leader's metadata;
	// 16,384.
	Parked int
	// ParkedFor is the time after which a parked Follow is rejected; 2 s.
	ParkedFor time.Duration
	// WatermarkDelay is how long a new high watermark waits for a batch to carry it; 5 ms.
	WatermarkDelay time.Duration
	// Linger is the time for which a connection without partitions stays open; 5 s.
	Linger time.Duration
	// RetryMin and RetryMax limit the delay before a rejected follower follows again, or a failed
	// connection is dialled again; 10 ms and 1 s.
	RetryMin, RetryMax time.Duration
	// Repairs is the number of partitions that are truncated or reset at a time; 16.
	Repairs int
}

func (o *Options) setDefaults() {
	if o.Clock == nil {
		o.Clock = clock.System{}
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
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
	l.Parked = cmp.Or(l.Parked, 16<<10)
	l.ParkedFor = cmp.Or(l.ParkedFor, 2*time.Second)
	l.WatermarkDelay = cmp.Or(l.WatermarkDelay, 5*time.Millisecond)
	l.Linger = cmp.Or(l.Linger, 5*time.Second)
	l.RetryMin = cmp.Or(l.RetryMin, 10*time.Millisecond)
	l.RetryMax = cmp.Or(l.RetryMax, time.Second)
	l.Repairs = cmp.Or(l.Repairs, 16)
}
