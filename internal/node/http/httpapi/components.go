package httpapi

import (
	"context"
	"time"

	"chronik/internal/base/certs"
	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/bounds"
	"chronik/internal/cluster/controller"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/cluster/rebalance"
	"chronik/internal/cluster/replica"
	"chronik/internal/cluster/replication"
	"chronik/internal/coord/group"
	"chronik/internal/coord/schemas"
	"chronik/internal/coord/share"
	"chronik/internal/coord/txn"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/node/kafka/listener"
	"chronik/internal/node/observe/health"
	"chronik/internal/node/observe/lag"
	"chronik/internal/node/observe/timeline"
	"chronik/internal/node/observe/traffic"
	"chronik/internal/node/records"
	"chronik/internal/remote/backup"
	"chronik/internal/remote/link"
	"chronik/internal/remote/publish"
	"chronik/internal/remote/recall"
	"chronik/internal/remote/standby"
	"chronik/internal/remote/tier"
	"chronik/internal/storage/store"
	"chronik/internal/views/search"
	"chronik/internal/views/table"
)

// Components are the parts of a node whose state the server reports.
type Components struct {
	NodeID   kafka.BrokerID
	Metadata Metadata

	// The following are nil until the node serves.
	API          *kafkaapi.Handlers // runs changes
	Server       *listener.Server
	Store        *store.Store
	Replicas     *replica.Manager
	Groups       Groups
	Bounds       *bounds.Finder
	ShareLeaders *lag.Leaders
	Retention    *share.Retention
	Transactions *txn.Service
	Balancer     *rebalance.Balancer  // always nil on a node without a cluster listener
	Streams      *replication.Streams // always nil on a node without a cluster listener
	Peers        *peer.Node           // always nil on a node without a cluster listener
	Backups      *backup.Service      // always nil without a bucket
	Mirror       *standby.Service     // always nil without a bucket
	Publisher    *publish.Publisher   // always nil without a bucket
	Tables       *table.Service       // always nil without a bucket
	Certificates []*certs.Source      // all certificates that the node uses
	LeaseValid   func() bool          // whether the node may serve reads and acks=1 as a leader
	Tier         *tier.Manager        // nil without a bucket
	TierReader   *recall.Reader       // nil without a bucket
	Links        *link.Service
	Search       *search.Service
	Records      *records.Service
	Timeline     *timeline.Timeline
	Rates        *traffic.Rates
	Schemas      *schemas.Service
	SchemaServer *Server // of the registry's REST API; always nil without the key schemas
	Now          func() time.Time

	BucketProblems func() []string // why nodes cannot use the bucket, as far as this node knows
	// ApplyFile returns health.Report.ApplyDigest, and why apply.file is not applied; nil if it is.
	ApplyFile func() (digest string, unapplied *health.Finding)

	server *Server      // set by Attach
	lags   *lag.History // set by Attach
}

// Metadata is a *[controller.Controller]. Its methods do not block.
type Metadata interface {
	Image() *metadata.Image
	Subscribe(name string, after metadata.Offset) *metadata.Cursor
	Status() controller.Status
	Releases() map[kafka.BrokerID]compat.Release
}

// Groups is a *[group.Service].
type Groups interface {
	LeaderOf(group string) kafka.BrokerID
	View(ctx context.Context, group string) (v group.View, ok bool, err error)
	Views(ctx context.Context) []group.View
	ShardViews(ctx context.Context) (all []group.View, responded map[int32]bool)
	Coordinator(ctx context.Context, group string) (kafka.BrokerID, error)
	Rebalances() group.Rebalances
}

// Attach sets the components. It is called twice: with the metadata, and with all components just
// before the node serves.
func (s *Server) Attach(c Components) {
	c.server = s
	if c.Groups != nil {
		c.Groups = withStarts{c.Groups}
	}
	c.lags = s.newLagHistory(&c)
	if s.components.Swap(&c) == nil {
		close(s.attached)
	}
	if c.Server != nil {
		c.ServePeers()
		cursor := c.Metadata.Subscribe("metrics", c.Metadata.Image().Offset())
		s.running.Go(func(ctx context.Context) { s.events.follow(ctx, cursor) })
	}
}

// serving returns the components, or nil until the node serves: only then are all components set.
func (s *Server) serving() *Components {
	if s.opts.Ready != nil && s.opts.Ready() != nil {
		return nil
	}
	return s.components.Load()
}

// replica returns the local replica's status and a sentence about its oldest open transaction; nil
// if the node has no replica.
func (c *Components) replica(tp kafka.TopicPartition) (s *replica.Status, transaction string) {
	if c.Replicas == nil {
		return nil, ""
	}
	p, err := c.Replicas.Partition(tp)
	if err != nil {
		return nil, ""
	}
	status := p.Status()
	return &status, p.OpenTransaction()
}

// followerLag is the number of records that a follower has not acknowledged as durable; -1 if the
// follower has acknowledged nothing in this epoch.
func followerLag(leader *replica.Status, f *replica.FollowerStatus) int64 {
	if f.Durable < 0 {
		return -1
	}
	return max(0, int64(leader.LogEnd-f.Durable))
}
