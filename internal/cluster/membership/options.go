package membership

import (
	"context"
	"log/slog"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// Controller is the part of *controller.Controller that an agent needs.
type Controller interface {
	Image() *metadata.Image
	WaitApplied(ctx context.Context, offset metadata.Offset) error
	RegisterBroker(ctx context.Context, cmd metadata.RegisterBroker) (kafka.BrokerEpoch, error)
	// Heartbeat does not retry: it fails if the controller cannot be reached.
	Heartbeat(ctx context.Context, beat metadata.Heartbeat) (metadata.HeartbeatAnswer, error)
}

// Options of an [Agent].
type Options struct {
	Controller Controller
	// Registration is sent unchanged. Its Incarnation must match the Incarnation in the process's
	// peer.Identity.
	Registration metadata.RegisterBroker

	// Lease bounds the lease that the controller grants (broker.lease.ms); default 2 s. Interval is
	// the time between heartbeats; default 500 ms.
	Lease    time.Duration
	Interval time.Duration

	// SyncAge returns how long the oldest running sync on this node's disk has taken; nil for
	// always 0. It must not block.
	SyncAge func() time.Duration
	// DiskFull reports whether this node's disk is nearly full; nil for never. It must not
	// block.
	DiskFull func() bool
	// Damaged returns the damaged replicas of this node; nil for none. It must not block. Call
	// Agent.Changed when the result changes.
	Damaged func() []kafka.TopicPartition

	Clock  clock.Clock
	Logger *slog.Logger
	// Fatal is called at most once, if the process cannot continue under this broker ID and must
	// exit with the error.
	Fatal func(error)
}
