package kafkaapi

import (
	"context"
	"time"

	"chronik/internal/base/acl"
	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/observe/telemetry"
	"chronik/internal/node/observe/traffic"
)

// Facade is the part of [Handlers] that the node's other APIs use; the fields and methods are
// documented there. It hides the coordinators and the store, whose generic types Go would compile
// again in each package of the HTTP API.
type Facade struct {
	shared
	Store      metadata.Store
	Static     *config.Config
	Config     *config.Live
	Clock      clock.Clock
	Authorizer *acl.Authorizer
	Traffic    *traffic.Meter
	Telemetry  *telemetry.Receiver
}

type shared interface {
	Dispatch(ctx context.Context, r *Request) Reply

	CheckAccess(conn *Conn, o acl.Operation, resource acl.Resource, name string) error
	MayAny(conn *Conn, o acl.Operation, resource acl.Resource) bool
	MaySeeAnything(conn *Conn) bool

	Setting(name string) string
	TopicConfig(img *metadata.Image, topic *metadata.Topic) []config.Entry
	CheckStopped(id kafka.BrokerID) error
	AwaitsRestore() bool

	BacklogDelay() time.Duration
	FetchSessions() int
}

// Facade returns the facade of the handlers, whose Store must be set.
func (h *Handlers) Facade() *Facade {
	return &Facade{
		shared: h, Store: h.Store, Static: h.Static, Config: h.Config, Clock: h.Clock,
		Authorizer: h.Authorizer, Traffic: h.Traffic, Telemetry: h.Telemetry,
	}
}
