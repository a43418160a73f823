package kafkaapi

import (
	"context"
	"log/slog"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/budget"
	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/wire"
	"chronik/internal/cluster/bounds"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/replica"
	"chronik/internal/coord/group"
	"chronik/internal/coord/schemas"
	"chronik/internal/coord/schemas/validate"
	"chronik/internal/coord/share"
	"chronik/internal/coord/txn"
	"chronik/internal/node/kafka/intake"
	"chronik/internal/node/observe/auditlog"
	"chronik/internal/node/observe/refused"
	"chronik/internal/node/observe/telemetry"
	"chronik/internal/node/observe/traffic"
	"chronik/internal/node/records/stretch"
	"chronik/internal/remote/tier"
	"chronik/internal/remote/undo"
	"chronik/internal/storage/reclaim"
	"chronik/internal/storage/wal"
)

// Handlers implements the APIs. All exported fields are set before the first request.
type Handlers struct {
	NodeID   kafka.BrokerID
	Store    metadata.Store
	Replicas *replica.Manager
	Groups   *group.Service
	Shares   *share.Service
	Txns     *txn.Service
	Schemas  *schemas.Service
	Markers  *txn.Writer
	Doubts   *txn.Doubts // nil unless the WAL was reset
	IDs      *txn.ProducerIDs
	Static   *config.Config // configuration at start
	Config   *config.Live   // current configuration
	HTTPPort int32          // the node's HTTP port; 0 without HTTP
	Clock    clock.Clock
	Logger   *slog.Logger
	Intake   *intake.Gate // limits the appends that await their acknowledgement
	// Producers is the budget of the producers' state. nil means no limit.
	Producers *budget.Budget
	// SchemasAddress is the schema registry's address as [https://]host:port; empty without that
	// listener.
	SchemasAddress string
	// Volume returns the size of the data directory's file system and its free space, in bytes.
	Volume func() (total, usable int64, err error)
	// ForeseeRelief is store.Store.ForeseeRelief. It may be nil.
	ForeseeRelief func(map[kafka.TopicPartition]kafka.Offset) map[kafka.TopicPartition]reclaim.Forecast
	// Written returns the number of bytes appended to the node's logs so far. nil means none.
	Written func() int64
	Syncs   func() wal.Syncs // the durations of the WAL's syncs so far; required with Written
	// Unreachable reports whether a broker has disconnected or is silent. nil means never.
	Unreachable func(id kafka.BrokerID) bool
	// Originals returns the brokers of the cluster of which this one is a copy. nil means none.
	Originals func() []kafka.BrokerID
	// LeaseValid reports whether this node may serve without a quorum. nil means always.
	LeaseValid func() bool
	// Stale reports whether this node has lost touch with the controller. nil means never.
	Stale func() bool
	// AwaitsFile reports whether apply.file may be about to create a topic. nil means never.
	AwaitsFile func(topic string) bool
	// DeclaredTopic returns a topic as apply.file declares it. It may be nil.
	DeclaredTopic func(name string) (_ kmsg.CreateTopicsRequestTopic, declared bool)
	// Bounds returns the log start and end offsets of the partitions whose leaders respond.
	Bounds func(context.Context, []kafka.TopicPartition) map[kafka.TopicPartition]bounds.Bounds
	// APIs is Table(). It is a field because the table itself refers to the handlers.
	APIs []Key
	// Bucket is nil on a node without a bucket.
	Bucket *Bucket
	// Retention tells which records are kept for share groups; nil if none are.
	Retention *share.Retention
	// Stretches finds the records of time ranges for exports. It may be nil.
	Stretches *stretch.Finder
	// ReloadStores reads the TLS files of a listener again, by its index in Static.Kafka.
	ReloadStores func(listener int, validateOnly bool) error
	// Validator checks the records of topics with schema validation.
	Validator *validate.Validator
	// Tables is nil on a node that cannot write Iceberg tables.
	Tables Tables
	// Authorizer decides what clients may do; nil allows everything. See NewAuthorizer.
	Authorizer *acl.Authorizer
	Audit      *auditlog.Log  // nil without an audit log
	Traffic    *traffic.Meter // nil if traffic is not measured
	Refusals   *refused.Log   // nil if refused clients are not remembered
	Telemetry  *telemetry.Receiver

	fetchSessions fetchSessions
	fetchEntries  fetchEntries
	fetchBuffers  wire.Buffers
	fetchFailures clock.LogLimit[kafka.TopicPartition]
	tokenFailures clock.LogLimit[int16]
	offsetSenders offsetSenders
	backlogs      backlogs
	barriers      barriers
	refusals      refusals
	asked         func(Ask) // lets tests observe each permission that a handler checks
}

// Bucket has the services of a node with a bucket. All fields are required.
type Bucket struct {
	Tier  *tier.Manager
	Undo  *undo.Service
	Owner interface {
		// Claim makes this cluster the owner of its directory in the bucket.
		Claim(ctx context.Context, validateOnly bool) error
		// CheckWrites returns why this node cannot write to the bucket.
		CheckWrites(context.Context) error
		// SaveGroupsOf returns once the backup has the current state of a node's groups.
		SaveGroupsOf(ctx context.Context, node kafka.BrokerID) error
	}
	Publisher interface {
		// Await waits until a partition's records from before a time are in the bucket.
		Await(ctx context.Context, id kafka.TopicPartition, before time.Time, limit time.Duration)
	}
}

// Dispatch starts the request and returns its reply, which the goroutine that sends the
// connection's responses must run. The caller has checked key and version against [Table].
func (h *Handlers) Dispatch(ctx context.Context, r *Request) Reply {
	k := lookup(r.Key)
	if k == nil {
		return func(context.Context) Response { return Response{Close: true} }
	}
	r.Conn.noteRequest(r.Body)
	r.access = h.access(r.Conn)
	r.sender.ID = r.ClientID
	if r.Conn != nil {
		r.sender.User = r.Conn.Principal
	}
	if h.Audit != nil {
		return h.audited(ctx, k, r)
	}
	return k.handle(h, ctx, r)
}
