package broker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"syscall"
	"time"

	"chronik/internal/base/certs"
	"chronik/internal/base/compat"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/controller"
	"chronik/internal/cluster/controller/formation"
	"chronik/internal/cluster/controller/transport"
	"chronik/internal/cluster/membership"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/cluster/rebalance"
	"chronik/internal/cluster/replication"
	"chronik/internal/cluster/skew"
	"chronik/internal/storage/space"
)

// joinCluster forms a cluster with the other voters or joins an existing one. A node without a
// cluster listener runs alone.
func (b *Broker) joinCluster(ctx context.Context) error {
	if err := b.openPeers(ctx); err != nil || b.peers == nil {
		return err
	}
	b.transport = transport.New(transport.Options{Peers: b.peers, Clock: b.deps.Clock, Logger: b.logger("controller")})
	b.streams = replication.New(replication.Options{
		Peers: b.peers, BrokerEpoch: b.brokerEpoch, Clock: b.deps.Clock, Logger: b.logger("stream"),
		Image: func() *metadata.Image { return b.controller.Image() }, Config: b.live, Syncs: b.store.Syncs, Memory: b.cfg.Memory,
		Sent: b.countBetweenRacks(), Limits: b.deps.Streams,
		RefusesProducers: func() bool { return b.store.Refuses(space.Producers) },
	})
	skew.Serve(b.peers, b.wall, b.hasSteadyTime)
	b.peers.Watch(func(peer.Event) { b.watchQuorum() })
	b.run(ctx, b.peers.Run)
	// The replication streams are used only once the replicas run, and are stopped before the
	// replicas.
	b.stopStreams = b.run(ctx, b.streams.Run)
	var voters []formation.VoterAddress
	for _, v := range b.cfg.ClusterVoters {
		voters = append(voters, formation.VoterAddress{ID: kafka.BrokerID(v.ID), Address: v.Addr})
	}
	start, err := formation.Bootstrap(ctx, formation.Options{
		Transport: b.transport, Log: controller.FormationLog(b.controllerOptions()), ClusterID: b.store.Identity().ClusterID,
		Voters: voters, Join: b.cfg.ClusterJoin, FirstUser: b.deps.FirstUser, ExpectedBy: b.expectedBy(),
		SetClusterID: b.store.SetClusterID, Clock: b.deps.Clock, Logger: b.logger("controller"),
	})
	if err != nil {
		return fmt.Errorf("form or join the cluster: %w", err)
	}
	b.begin = start
	return nil
}

// openCluster opens the listener for other nodes, at the same time as the listeners for clients;
// see openListeners.
func (b *Broker) openCluster() (err error) {
	addr := b.cfg.ClusterAddr()
	if addr == "" {
		return nil
	}
	if b.clusterTLS, err = b.openClusterTLS(); err != nil {
		return err
	}
	if b.clusterListener, err = b.deps.Listen("tcp", addr); err != nil {
		return b.inUse(fmt.Errorf("listen for other nodes on %s: %w", addr, err), "set cluster.listen")
	}
	b.onClose(func() { _ = b.clusterListener.Close() }) // already closed if the peer node has run
	if host, _, _ := config.SplitHostPort(b.clusterListener.Addr().String()); b.clusterTLS == nil && !net.ParseIP(host).IsLoopback() {
		b.log.Warn("connections between nodes are neither encrypted nor authenticated: keep the cluster port in a private network, or set cluster.tls",
			"address", addr)
	}
	return nil
}

// openClusterTLS loads the files for TLS between nodes; nil without TLS.
func (b *Broker) openClusterTLS() (*peer.TLS, error) {
	c := &b.cfg.ClusterTLS
	if c.Mode == config.TLSOff {
		return nil, nil
	}
	name := certs.NodeName(c.Name)
	files, err := certs.Open(certs.Options{
		Use: "cluster", Files: certs.Files{Cert: c.Cert, Key: c.Key, CA: c.CA, Passwords: b.cfg.TLSPasswords}, Check: name.CheckNode(b.cfg.NodeID),
		Clock: b.deps.Clock, Logger: b.logger("peer"),
	})
	if err != nil {
		return nil, fmt.Errorf("TLS between nodes: %w", err)
	}
	return &peer.TLS{Files: files, Name: name, Required: c.Mode == config.TLSRequired}, nil
}

// certificates returns the certificate files that this node uses.
func (b *Broker) certificates() []*certs.Source {
	list := b.server.Certificates()
	if b.clusterTLS != nil {
		list = append(list, b.clusterTLS.Files)
	}
	return list
}

// openPeers creates b.peers. The peer node accepts and opens connections only in its Run, so
// that handlers can be registered first.
func (b *Broker) openPeers(ctx context.Context) (err error) {
	if b.clusterListener == nil {
		return nil
	}
	address, err := b.clusterAddress(ctx)
	if err != nil {
		return err
	}
	identity := b.store.Identity()
	b.peers, err = peer.New(peer.Options{
		Self: peer.Identity{
			Broker: b.id, Directory: identity.Directory, Incarnation: b.incarnation,
			ClusterID: identity.ClusterID, Address: address, Release: b.deps.release(),
		},
		Listener: b.clusterListener, Dial: b.deps.Dial, Lookup: b.deps.Lookup, TLS: b.clusterTLS,
		Clock: b.deps.Clock, Logger: b.logger("peer"),
		Limits: peer.Limits{Connections: b.files.peers, Handshakes: min(b.files.peers/2, 64)}, Memory: b.cfg.Memory,
		LeftBehind: b.fatal, Twin: b.stopIfTwin, HasController: b.hasController, Clients: b.strayClients(),
	})
	return err
}

// register registers the broker under a new broker epoch. Partitions that an earlier process of
// this node led get a new leader epoch. stopped is the result of lastStop.
func (b *Broker) register(ctx context.Context, stopped [16]byte) error {
	cmd := metadata.RegisterBroker{
		ID: b.id, Incarnation: b.incarnation, Directory: b.store.Identity().Directory, Rack: b.cfg.Rack,
		Endpoints: b.endpoints(), Crashed: b.store.Unclean(), Stopped: stopped, Unsynced: b.store.Unsynced(),
	}
	if b.peers == nil {
		if _, err := b.controller.RegisterBroker(ctx, cmd); err != nil {
			return fmt.Errorf("register broker %d: %w", cmd.ID, err)
		}
		b.onRegistered()
		return nil
	}
	cmd.ClusterAddress = b.peers.Self().Address
	b.agent = membership.New(membership.Options{
		Controller: b.controller, Registration: cmd, Lease: b.cfg.BrokerLease, Interval: b.cfg.HeartbeatInterval,
		Disk: b.diskProgress, DiskFull: b.diskFull, Unreachable: b.unreachable, Damaged: b.damaged, Complete: b.completeHeartbeat,
		Clock: b.deps.Clock, Logger: b.logger("lifecycle"), Fatal: b.fatal,
	})
	if err := b.agent.Register(ctx); err != nil {
		return fmt.Errorf("register broker %d: %w", cmd.ID, err)
	}
	b.registered.Store(b.agent)
	b.onRegistered()
	b.run(ctx, b.agent.Run)
	b.run(ctx, b.testSpeeds)
	return nil
}

// onRegistered lets the stop of this process count as clean, now that the controller has acted on
// the end of the last one. The bucket's ownership must have acted on a crash too, because it may
// have been a snapshot of a running node.
func (b *Broker) onRegistered() {
	b.store.ForgetUnsynced()
	b.onClose(func() {
		if b.cfg.Bucket == "" || b.guard != nil && b.guard.HasClaimed() {
			b.store.ForgetCrash()
		}
		if b.controller.Image().Has(compat.CleanStopProof) {
			b.store.SetStamp(b.incarnation)
		}
	})
}

const (
	// quietWait is how long startup waits for the controller before it logs a warning. It is longer
	// than an election.
	quietWait = 5 * time.Second
	// longWait is when the warning is repeated, and first mentions `chronik recover`. That command
	// gives up data, so nobody should think of it while machines boot or DNS caches expire.
	longWait = 3 * time.Minute
)

var errNoAnswer = errors.New("no answer yet")

// warnWaiting logs the likely reasons why startup is still waiting for the controller.
func (b *Broker) warnWaiting(waited time.Duration) {
	var voters, connected []kafka.BrokerID
	var unreachable []string
	for _, v := range b.controller.Image().Voters() {
		voters = append(voters, v.ID)
		if b.peers == nil {
			continue
		}
		switch s, known := b.peers.Status(v.ID); {
		case s.Connected:
			connected = append(connected, v.ID)
		case known:
			unreachable = append(unreachable, fmt.Sprintf("node %d at %s: %v", v.ID, s.Address, cmp.Or(s.Err, errNoAnswer)))
		}
	}
	advice := ""
	if waited >= longWait {
		advice = "; if most voters or their data are lost for good, see `chronik recover --help`"
	}
	state := []any{"voters", voters, "connected", connected, "unreachable", strings.Join(unreachable, "; ")}
	switch {
	case 2*len(connected) > len(voters):
		b.log.Warn("the start waits for the controller, although most voters are connected: check that they can connect "+
			"to this node, that large packets pass (MTU), and that no other process has this node.id or a copy of this data directory"+
			advice, state...)
	case b.peers != nil:
		b.log.Warn("the start waits for the controller: start a majority of the voters, or all if one has lost metadata; "+
			"if they run, check that they are reachable, and that no other process has this node.id or a copy of this data directory"+
			advice, state...)
	case slices.ContainsFunc(voters, func(id kafka.BrokerID) bool { return id != b.id }):
		b.log.Warn("the start waits for the controller, but this member of a cluster has no cluster port: "+
			"restore cluster.voters, cluster.join or cluster.listen, and start the node again", "voters", voters)
	}
}

// ready waits until the controller has unfenced this broker.
func (b *Broker) ready(ctx context.Context) error {
	if b.agent == nil {
		return nil
	}
	if err := b.agent.Ready(ctx); err != nil {
		return fmt.Errorf("broker %d was not unfenced by the controller: %w", b.cfg.NodeID, err)
	}
	return nil
}

// damaged returns the partitions whose local replica is known to be corrupt.
func (b *Broker) damaged() []kafka.TopicPartition {
	if replicas := b.opened.Load(); replicas != nil {
		return replicas.Damaged()
	}
	return nil
}

// damageChanged sends a heartbeat with the new list of damaged replicas to the controller.
func (b *Broker) damageChanged() {
	if b.agent != nil {
		b.agent.Changed()
	}
}

const (
	// silentAfter is the time without a message after which a connected broker counts as failed:
	// three pings.
	silentAfter = 750 * time.Millisecond
	// electionTime is the longest time that the election of a controller takes. A failed broker is
	// fenced at the latest after its lease plus this time.
	electionTime = 2 * time.Second
)

// connectionLost reports whether a broker has recently disconnected or become silent. This node
// notices that before the controller fences the broker. If the broker is still unfenced after a
// lease and an election, only this node's connection is broken, so clients may be sent to the
// broker again. That time counts from when this node noticed the loss, not from the last message:
// this node may itself have been stalled, with an equally old image.
func (b *Broker) connectionLost(id kafka.BrokerID) bool {
	if b.peers == nil {
		return false
	}
	s, ok := b.peers.Status(id)
	if !ok || s.LastHeard.IsZero() {
		return false
	}
	now := b.deps.Clock.Now()
	silence := now.Sub(s.LastHeard)
	// A connected broker counts as lost if it is silent; it will soon be disconnected.
	if s.Connected {
		return silence > silentAfter || b.peers.Resuming()
	}
	return now.Sub(s.Ended) < b.cfg.BrokerLease+electionTime
}

// originals returns the brokers of the cluster of which this one is a copy. Moved nodes and their
// peers can take each other for such brokers for a moment, but have been connected by then.
func (b *Broker) originals() []kafka.BrokerID {
	if b.transport == nil {
		return nil
	}
	seeming := append(b.transport.Originals(), b.peers.RefusingAsTwin()...)
	return slices.DeleteFunc(seeming, func(id kafka.BrokerID) bool {
		s, _ := b.peers.Status(id)
		return s.Identity.Incarnation != [16]byte{}
	})
}

// brokerEpoch returns the epoch of this process's registration.
func (b *Broker) brokerEpoch() kafka.BrokerEpoch {
	if b.agent != nil {
		return b.agent.BrokerEpoch()
	}
	if own := b.controller.Image().Broker(b.id); own != nil {
		return own.Epoch
	}
	return -1
}

// startBalancer moves replicas between brokers while this node is the controller.
func (b *Broker) startBalancer(context.Context) error {
	if b.peers == nil {
		return nil
	}
	b.balancer = rebalance.New(rebalance.Options{
		NodeID: b.id, Store: b.controller, Peers: b.peers, LogDirs: b.handlers.LogDirs, Config: b.live,
		Clock: b.deps.Clock, Logger: b.logger("rebalance"),
	})
	b.background.Go(b.balancer.Run)
	return nil
}

// endpoint returns the endpoint for calls between nodes; nil on a node without a cluster listener.
func (b *Broker) endpoint() peer.Endpoint {
	if b.peers == nil {
		return nil
	}
	return b.peers
}

// handOverLimit is how long a stopping node waits for other nodes to take over its leaderships.
const handOverLimit = 3 * time.Second

// errNoQuorum ends a handover: leaders cannot be elected without a majority of the voters.
var errNoQuorum = errors.New("a majority of the voters has stopped")

// handOver moves leaderships to other nodes.
func (b *Broker) handOver(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, handOverLimit)
	defer cancel()
	ctx, cancelCause := context.WithCancelCause(ctx)
	defer cancelCause(nil)
	b.cancelHandOver.Store(&cancelCause)
	b.watchQuorum()
	err := b.agent.Shutdown(ctx)
	switch {
	case err == nil:
	case errors.Is(context.Cause(ctx), errNoQuorum):
		b.log.Info("stopping without moving leaderships", "reason", errNoQuorum)
	default:
		b.log.Warn("stopping while this node still leads partitions: no other node took over", "error", err)
	}
}

// watchQuorum cancels this stopping node's handover of its leaderships once a majority of the
// voters has stopped. A voter counts as stopped if it announced its stop or refuses connections,
// not if it is merely disconnected.
func (b *Broker) watchQuorum() {
	cancel := b.cancelHandOver.Load()
	if cancel == nil {
		return
	}
	voters, stopped := b.controller.Image().Voters(), 0
	for _, v := range voters {
		if s, ok := b.peers.Status(v.ID); ok && !s.Connected && (s.Left || s.Refused || errors.Is(s.Err, syscall.ECONNREFUSED)) {
			stopped++
		}
	}
	if len(voters)-stopped <= len(voters)/2 {
		(*cancel)(errNoQuorum)
	}
}
