package broker

import (
	"net"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/bounds"
	"chronik/internal/cluster/controller"
	"chronik/internal/cluster/peer"
	"chronik/internal/cluster/replica"
	"chronik/internal/coord/group"
	"chronik/internal/coord/schemas"
	"chronik/internal/coord/share"
	"chronik/internal/node/deadletter"
	"chronik/internal/node/kafkaapi"
	"chronik/internal/node/listener"
	"chronik/internal/remote/backup"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/link"
	"chronik/internal/remote/publish"
	"chronik/internal/remote/recall"
	"chronik/internal/remote/standby"
	"chronik/internal/remote/tier"
	"chronik/internal/storage/store"
	"chronik/internal/views/search"
	"chronik/internal/views/table"
)

// Parts exposes a node's services to the tests of features. Services that the node does not run are
// nil.
type Parts struct {
	Live            *config.Live
	Handlers        *kafkaapi.Handlers
	Server          *listener.Server
	Store           *store.Store
	Controller      *controller.Controller
	Peers           *peer.Node
	ClusterListener net.Listener
	Replicas        *replica.Manager
	Bounds          *bounds.Finder
	Groups          *group.Service
	Shares          *share.Service
	Letters         *deadletter.Writer
	Registry        *schemas.Service
	Bucket          bucket.Bucket
	Remote          *recall.Reader
	Uploads         *tier.Manager
	Backups         *backup.Service
	Local           *backup.Node
	Publisher       *publish.Publisher
	Mirror          *standby.Service
	Linked          *link.Service
	Search          *search.Service
	Tables          *table.Service

	// LeaseValid reports whether the node may serve reads and acks=1 as a leader.
	LeaseValid func() bool
	// Running returns the other brokers that are connected and not shutting down.
	Running func() []kafka.BrokerID
}

// Parts returns the node's services. It must not be called before Start has returned.
func (b *Broker) Parts() Parts {
	return Parts{
		Live: b.live, Handlers: b.handlers, Server: b.server, Store: b.store,
		Controller: b.controller, Peers: b.peers, ClusterListener: b.clusterListener, Replicas: b.replicas, Bounds: b.bounds,
		Groups: b.groups, Shares: b.shares, Letters: b.letters, Registry: b.schemas,
		Bucket: b.bucket, Remote: b.remote, Uploads: b.uploads, Backups: b.backups, Local: b.local,
		Publisher: b.publisher, Mirror: b.standby, Linked: b.linked, Search: b.search, Tables: b.tables,
		LeaseValid: b.leaseValid, Running: b.running,
	}
}
