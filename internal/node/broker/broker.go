package broker

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/compat"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/pace"
	"chronik/internal/base/record"
	"chronik/internal/base/service"
	"chronik/internal/base/vfs"
	"chronik/internal/base/wall"
	"chronik/internal/cluster/bounds"
	"chronik/internal/cluster/controller"
	"chronik/internal/cluster/controller/formation"
	"chronik/internal/cluster/controller/transport"
	"chronik/internal/cluster/membership"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/cluster/rebalance"
	"chronik/internal/cluster/replica"
	"chronik/internal/cluster/replication"
	"chronik/internal/coord/group"
	"chronik/internal/coord/schemas"
	"chronik/internal/coord/schemas/validate"
	"chronik/internal/coord/share"
	"chronik/internal/coord/txn"
	"chronik/internal/node/deadletter"
	"chronik/internal/node/erase"
	"chronik/internal/node/http/schemaapi"
	"chronik/internal/node/http/web"
	"chronik/internal/node/inproc"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/node/kafka/listener"
	"chronik/internal/node/observe/lag"
	"chronik/internal/node/observe/timeline"
	"chronik/internal/node/protection"
	"chronik/internal/node/survivors"
	"chronik/internal/remote/backup"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/link"
	"chronik/internal/remote/ownership"
	"chronik/internal/remote/publish"
	"chronik/internal/remote/recall"
	"chronik/internal/remote/restore"
	"chronik/internal/remote/standby"
	"chronik/internal/remote/tier"
	"chronik/internal/remote/transit"
	"chronik/internal/remote/undo"
	"chronik/internal/storage/store"
	"chronik/internal/views/search"
	"chronik/internal/views/table"
)

// Deps are the node's dependencies on the outside world, which tests and the simulation replace.
type Deps struct {
	FS      vfs.FS
	Clock   clock.Clock
	Logger  *slog.Logger
	Version string
	Release string // the name of this release for other nodes; Version if empty
	Machine string // the machine that runs the node's container; "" if unknown
	// Highest is the highest cluster level that the node claims to support, so that simulations can
	// imitate older releases; 0 means compat.Newest.
	Highest compat.Level
	// Listen opens listening sockets; nil means net.Listen.
	Listen func(network, address string) (net.Listener, error)
	// Dial connects to other nodes and checks advertised addresses; nil means
	// net.Dialer.DialContext.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
	// Lookup resolves the names of other nodes. If it is nil, a Dial that is set gets the names.
	Lookup peer.Lookup
	// Bucket replaces the bucket that the configuration names; nil opens the configured bucket.
	Bucket bucket.Bucket
	// MirrorPoll is the longest time between two polls of another cluster, by a standby or by a
	// link; 0 means the defaults of packages standby and link.
	MirrorPoll time.Duration
	// RelayMinBytes is transit.Options.MinBytes.
	RelayMinBytes int
	// Streams replaces default limits of replication.
	Streams replication.Limits
	// FirstUser is the first user of a new cluster; nil for none. A single node also adds the user
	// at a later start if there is no super user.
	FirstUser *formation.FirstUser
	// ResetFirstUser restores the password and all permissions of FirstUser. It works only on a
	// single node.
	ResetFirstUser bool
	// NamesAllPeers means that a program has written the configuration, and would have named other
	// nodes if there were any. An empty node then forms its cluster at once.
	NamesAllPeers bool
	// OpenFiles raises the process's limit of open files to wanted, or as far as permitted, and
	// returns the limit; nil means no limit.
	OpenFiles func(wanted int) (limit int, err error)
	// Used returns the resources that the process has used; nil if that is unknown.
	Used func() Used
	// Uptime returns the time since the machine's boot, including its sleep. If it is nil, the node
	// does not remember a step of the clock across a restart.
	Uptime func() time.Duration
	// AdjustStore changes the store's options, for a simulation's small workloads. It may be nil.
	AdjustStore func(*store.Options)
	// Unmounted returns a mount point at or above dir that the system should have mounted but has
	// not, or "" if there is none. nil disables the check.
	Unmounted func(dir string) string
	// DiskOf returns the block device of a directory. With nil, the node reads no counts of it.
	DiskOf func(dir string) (vfs.Disk, error)
	// Apply keeps the cluster in line with the file that apply.file names, until its context ends.
	// It runs only if that key is set.
	Apply func(context.Context, *Inside)
	// Fatal is called once, with the error after which the node can no longer write durably.
	// Nothing is acknowledged after the call, and the process must exit.
	Fatal func(error)
}

func (d *Deps) release() compat.Release {
	r := compat.This(cmp.Or(d.Release, d.Version))
	r.Highest = cmp.Or(d.Highest, r.Highest)
	return r
}

// Broker is a node.
type Broker struct {
	id      kafka.BrokerID
	cfg     *config.Config // as given at start
	live    *config.Live
	deps    Deps
	log     *slog.Logger
	wall    *wall.Clock // deps.Clock
	disk    *vfs.Watch  // times the calls of deps.FS
	rawFS   vfs.FS      // deps.FS as given: its calls are neither timed nor retried
	machine machine
	// walDisk times the calls of walFS, which the WAL uses if it has a disk of its own.
	walDisk *vfs.Watch
	walFS   vfs.FS
	// untimedFS is for files that say nothing about this node's disk, such as a file:// bucket.
	untimedFS vfs.FS

	protection protection.Node
	recorded   bool // Start has recorded the security settings in the data directory
	files      openFiles
	forced     forcedSyncs
	newData    bool      // this process created the data directory
	promised   time.Time // the promises of a crashed process end by then; see outlastPromises

	keptMinInsync atomic.Int32 // what keepMinInsync has stored for this node; 0 if nothing

	filesChecked chan struct{} // closed after checkFilesEarly's check; nil if the check was put off

	handlers     *kafkaapi.Handlers
	calls        *inproc.Node
	server       *listener.Server
	admin        *web.Server
	timeline     *timeline.Timeline // nil without an HTTP listener
	store        *store.Store
	controller   *controller.Controller
	openedQuorum atomic.Pointer[controller.Controller] // the same, for goroutines that start before it
	replicas     *replica.Manager
	bounds       *bounds.Finder
	groups       *group.Service
	shares       *share.Service
	retention    atomic.Pointer[share.Retention]   // atomic: the store may call b.held before this is set
	follower     atomic.Pointer[standby.Service]   // b.standby; atomic likewise
	cuts         atomic.Pointer[publish.Publisher] // b.publisher; atomic: the store may call b.lastCut before it is set
	shareLeaders *lag.Leaders
	skipper      *share.Skipper
	txns         *txn.Service
	markers      *txn.Writer
	producerIDs  *txn.ProducerIDs
	rivals       *survivors.Rivals
	balancer     *rebalance.Balancer // nil on a node without a cluster listener
	bucket       bucket.Bucket       // nil without a bucket, as are remote and tables
	remote       *recall.Reader
	refusals     tier.Refusals
	uploads      *tier.Manager   // nil without a bucket
	backups      *backup.Service // nil without a bucket
	undo         *undo.Service   // nil without a bucket
	restores     *restore.Service
	custody      *ownership.Custody
	guard        *ownership.Guard // nil without a bucket
	local        *backup.Node
	publisher    *publish.Publisher // nil without a bucket
	standby      *standby.Service   // nil without a bucket
	linked       *link.Service
	search       *search.Service
	erase        *erase.Service
	letters      *deadletter.Writer
	tables       *table.Service

	schemas      *schemas.Service
	validator    *validate.Validator
	schemaAPI    *schemaapi.API // nil unless the key "schemas" is set, as is schemaServer
	schemaServer *web.Server

	// The following are nil on a node without a cluster listener.
	clusterListener net.Listener
	clusterTLS      *peer.TLS // nil without TLS
	peers           *peer.Node
	transport       *transport.Transport
	streams         *replication.Streams
	relay           *transit.Relay
	agent           *membership.Agent
	begin           formation.Start                         // the result of forming or joining the cluster
	registered      atomic.Pointer[membership.Agent]        // the field agent, once it has registered
	refusedAtStart  atomic.Bool                             // see stopIfTwin
	opened          atomic.Pointer[replica.Manager]         // a copy of the field replicas that the agent's goroutine may read
	cancelHandOver  atomic.Pointer[context.CancelCauseFunc] // cancels the handover in progress; called by watchQuorum

	incarnation [16]byte       // random, identifies this process
	codecs      *record.Codecs // shared by the whole node, because its pools are large
	cpu         *pace.CPU      // shared by the search index and tables

	state  atomic.Pointer[string] // why the node does not serve; nil while it does
	broken atomic.Pointer[error]  // the error that was passed to Fatal

	panics panics

	violations violations
	applying   applying // the progress of apply.file; see Applied
	recovery   recovery // tracks the replicas that have yet to catch up; see InSync
	outlook    outlook  // the forecasts of the disks
	shortages  sync.Map // the last shortage of each broker, by ID
	lowDisks   sync.Map // when each broker last said that it is low on space, by ID
	uploading  sync.Map // the last uploads of each broker, by ID

	stopping, servedInCluster bool // BeginStop was called; at that time, the node was a ready member of a cluster

	stops       []func(context.Context) error // the steps that Close runs, in reverse order
	stopStreams func()
	// background runs the services that stop right after the node's last client request. They wait
	// for each other and for the bucket, so they are all interrupted at once.
	background service.Group
}

// New returns a node that is not started.
func New(cfg *config.Config, deps Deps) *Broker {
	if deps.Listen == nil {
		deps.Listen = net.Listen
	}
	if deps.Dial == nil && deps.Lookup == nil {
		deps.Lookup = peer.SystemLookup
	}
	if deps.Dial == nil {
		deps.Dial = new(net.Dialer).DialContext
	}
	agreed := wall.New(deps.Clock)
	if deps.Uptime != nil {
		agreed.Uptime = deps.Uptime
	}
	deps.Clock = agreed
	disk := vfs.NewWatch(deps.Clock)
	walDisk := vfs.NewWatch(deps.Clock)
	rawFS := deps.FS
	walFS := vfs.Patient(walDisk.Wrap(deps.FS), deps.Clock, deps.Logger)
	untimedFS := vfs.Patient(deps.FS, deps.Clock, deps.Logger)
	deps.FS = vfs.Patient(disk.Wrap(deps.FS), deps.Clock, deps.Logger)
	b := &Broker{id: kafka.BrokerID(cfg.NodeID), cfg: cfg, live: config.NewLive(cfg), deps: deps, log: deps.Logger, codecs: record.NewCodecs(cfg.Memory)}
	b.wall = agreed
	b.rawFS = rawFS
	b.disk = disk
	b.walDisk = walDisk
	b.walFS = walFS
	b.untimedFS = untimedFS
	b.cpu = pace.NewCPU(deps.Clock)
	b.protection = protection.Node{Config: cfg, FS: deps.FS, Logger: deps.Logger}
	_, _ = rand.Read(b.incarnation[:]) // never fails
	b.setState("not started")
	return b
}

func (b *Broker) logger(component string) *slog.Logger { return b.log.With("component", component) }

func (b *Broker) setState(state string) { b.state.Store(&state) }

// Ready returns nil while the node serves clients, and otherwise an error that says why it does
// not.
func (b *Broker) Ready() error {
	if err := b.healthy(); err != nil {
		return err
	}
	if state := b.state.Load(); state != nil {
		return errors.New("not ready: " + *state)
	}
	return nil
}

func (b *Broker) healthy() error {
	if err := b.broken.Load(); err != nil {
		return *err
	}
	return nil
}

func (b *Broker) fatal(err error) {
	if b.broken.CompareAndSwap(nil, &err) && b.deps.Fatal != nil {
		b.deps.Fatal(err)
	}
}

// topicName returns a topic's name for the store's log messages. The store knows only topic IDs.
func (b *Broker) topicName(id [16]byte) string {
	if c := b.openedQuorum.Load(); c != nil {
		if topic := c.Image().TopicByID(id); topic != nil {
			return topic.Name
		}
	}
	return kafka.TopicID(id).Hex()
}

// Serves returns the addresses that the node listens on, with the prefix tls://, sasl:// or
// sasl+tls:// if clients need the prefix. httpAddr is empty if HTTP is off, and has the prefix
// https:// with TLS.
func (b *Broker) Serves() (kafkaAddrs []string, httpAddr string) {
	for i, addr := range b.server.Addrs() {
		kafkaAddrs = append(kafkaAddrs, b.cfg.Kafka[i].Scheme()+addr.String())
	}
	if b.admin != nil {
		httpAddr = b.admin.Addr().String()
		if b.cfg.HTTPS {
			httpAddr = "https://" + httpAddr
		}
	}
	return kafkaAddrs, httpAddr
}

// Image returns the current metadata. It must not be called before Start has returned.
func (b *Broker) Image() *metadata.Image { return b.controller.Image() }

// inUse adds advice to an "address already in use" error.
func (b *Broker) inUse(err error, key string) error {
	if !strings.Contains(err.Error(), "address already in use") {
		return err
	}
	if pid := b.readPid(); pid != "" && b.lockedByOther() {
		return fmt.Errorf("%w: this node is already running. Process %s uses the data directory %s",
			err, pid, b.cfg.DataDir)
	}
	return fmt.Errorf("%w: is another chronik or Kafka running? Stop it, or choose another address with --%s", err, key)
}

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
	Restores        *restore.Service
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
		Bucket: b.bucket, Remote: b.remote, Uploads: b.uploads, Backups: b.backups, Restores: b.restores, Local: b.local,
		Publisher: b.publisher, Mirror: b.standby, Linked: b.linked, Search: b.search, Tables: b.tables,
		LeaseValid: b.leaseValid, Running: b.running,
	}
}
