package broker

import (
	"context"
	"fmt"
	"slices"
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/bounds"
	"chronik/internal/cluster/controller"
	"chronik/internal/cluster/controller/decide"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/cluster/replica"
	"chronik/internal/coord/group"
	"chronik/internal/coord/share"
	"chronik/internal/coord/txn"
	"chronik/internal/node/auth"
	"chronik/internal/node/kafka/listener"
	"chronik/internal/node/observe/auditlog"
	"chronik/internal/remote/link"
	"chronik/internal/remote/standby"
	"chronik/internal/remote/tier"
	"chronik/internal/remote/undo"
	"chronik/internal/storage/space"
	"chronik/internal/storage/store"
)

// This file has the steps of startup. services.go lists them in order.

// openListeners is the first step: a port in use is the most likely mistake, and so is reported
// before any data is touched.
func (b *Broker) openListeners(ctx context.Context) (err error) {
	if err := b.protection.Check(); err != nil {
		return err
	}
	if err := b.shareOpenFiles(); err != nil {
		return err
	}
	if err := auth.CheckIssuerFiles(ctx, b.cfg, b.log); err != nil {
		return err
	}
	acceptors, err := auth.Acceptors(b.cfg, b.logger("server"))
	if err != nil {
		return err
	}
	audit, err := auditlog.Open(b.cfg.Access.AuditLog, int32(b.cfg.NodeID), b.deps.Clock, b.logger("audit"))
	if err != nil {
		return err
	}
	b.onClose(audit.Close)
	b.newHandlers(audit)
	opts := listener.Options{
		Listeners: b.listeners(acceptors), Handlers: b.handlers, Clock: b.deps.Clock, Logger: b.logger("server"), Listen: b.deps.Listen,
		ConnectionLimits: b.connectionLimits, Quotas: b.quotas, Audit: audit, Stuck: b.stuck, BadNetwork: b.badNetwork,
		Refusals: b.handlers.Refusals, NoteErrors: b.handlers.NoteErrors,
		Limits: listener.Limits{
			RequestBytes: b.cfg.RequestMaxBytes, PreAuthRequestBytes: b.cfg.UnauthenticatedMaxBytes,
			RequestsInFlightBytes: b.cfg.RequestsInFlightMaxBytes, QueuedReplies: b.cfg.RepliesQueuedMax,
			DecodedInFlightBytes: b.cfg.DecodedInFlightMaxBytes, ResponsesInFlightBytes: b.cfg.ResponsesInFlightMaxBytes,
			Idle: b.cfg.ConnectionIdleMax, Handshake: b.cfg.HandshakeMax, WriteStall: b.cfg.WriteStallMax,
			Oversize: b.cfg.AdmitsOversize(), SocketBufferBytes: socketBufferBytes(b.cfg.Memory),
		},
	}
	if b.cfg.AwaitRestore {
		opts.Holds = b.holds
	}
	if b.server, err = listener.New(opts); err != nil {
		return b.inUse(err, "kafka")
	}
	b.onStop(b.server.Shutdown) // closes the sockets if the start fails before serve
	if err := b.openCluster(); err != nil {
		return err
	}
	if err := b.startHTTP(ctx, opts.Listeners); err != nil {
		return err
	}
	return b.openSchemas(ctx, opts.Listeners)
}

func (b *Broker) openStorage(ctx context.Context) (err error) {
	if err := b.checkMounted(); err != nil {
		return err
	}
	if err := b.checkWALDir(); err != nil {
		return err
	}
	o, renewed := b.storeOptions(), false
	o.ChecksLater, o.KeepsReserve = true, true
	o.Unused = func(id store.Identity) bool {
		renewed = b.startsAnew(ctx, id)
		return renewed
	}
	b.store, err = store.Open(ctx, o)
	if err != nil {
		return b.locked(err)
	}
	if b.store.Unclean() {
		b.promised = b.deps.Clock.Now().Add(replica.VouchTime)
	}
	b.writePid()
	b.markNewData()
	b.onStop(func(context.Context) error {
		b.removePid()
		return b.store.Close()
	})
	b.run(ctx, b.store.Run)
	b.checkFilesEarly(ctx)
	if renewed {
		return controller.Discard(b.deps.FS, b.metadataDir())
	}
	return nil
}

func (b *Broker) storeOptions() store.Options {
	o := store.Options{
		FS: b.deps.FS, WALFS: b.walFS, Dir: b.cfg.DataDir, NodeID: b.cfg.NodeID, Config: b.cfg, Live: b.live, Clock: b.deps.Clock,
		Logger: b.logger("store"), Codecs: b.codecs, Fatal: b.fatal, Name: b.topicName, OpenFiles: b.files.store,
		Held: b.held, LastCut: b.lastCut, Erased: b.topicErased, Rank: b.copyRank,
		ReadMoved: b.readMoved, Uploading: b.isUploading, Patience: b.patience, Recall: b.recallIdentity,
		LostBetween: func(id kafka.ProducerID, earlier, later kafka.LeaderEpoch) bool {
			return b.controller.Image().LostBetween(id, earlier, later) // the controller starts before any client appends
		},
	}
	if b.deps.AdjustStore != nil {
		b.deps.AdjustStore(&o)
	}
	return o
}

// readMoved is store.Options.ReadMoved. The store starts before the replicas.
func (b *Broker) readMoved(id kafka.TopicPartition, from kafka.Offset) ([]byte, kafka.Offset, error) {
	if b.state.Load() != nil {
		return nil, from, nil
	}
	return b.replicas.ReadMoved(id, from)
}

// topicErased is store.Options.Erased. A topic that the metadata merely lack is not proven to be
// deleted.
func (b *Broker) topicErased(id kafka.TopicID) bool {
	c := b.openedQuorum.Load()
	if c == nil {
		return false
	}
	deleted := c.Image().WasDeleted(id) || c.SawDeleted(id)
	return deleted && c.Image().TopicOrRestorable(id) == nil
}

// copyRank is store.Options.Rank. A replica outside the ISR can wait for space, unless the
// partition commits nothing without it.
func (b *Broker) copyRank(id kafka.TopicPartition) space.Rank {
	c := b.openedQuorum.Load()
	if c == nil {
		return space.InSync
	}
	img := c.Image()
	topic, p := img.TopicByID(id.Topic), img.Partition(id)
	switch {
	case p == nil, !slices.Contains(p.ISR, b.id) && !img.UnderMinInsync(topic, p):
		return space.Deferred
	case topic.Internal:
		return space.Commits
	}
	return space.InSync
}

func (b *Broker) openMetadata(ctx context.Context) (err error) {
	stopped := b.lastStop()
	if b.controller, err = controller.Open(b.controllerOptions()); err != nil {
		return err
	}
	b.openedQuorum.Store(b.controller)
	b.onStop(func(context.Context) error { return b.controller.Close() })
	b.store.FollowLevel(func() compat.Level { return b.controller.Image().Level() })
	b.startTimeline(ctx)
	b.run(ctx, b.controller.Run)
	b.attachEarly(b.controller)
	b.handlers.Store = standby.Guard(b.controller, b.cfg)
	defer b.deps.Clock.AfterFunc(quietWait, func() { b.warnWaiting(quietWait) }).Stop()
	defer b.deps.Clock.AfterFunc(longWait, func() { b.warnWaiting(longWait) }).Stop()
	// The other nodes replicate metadata only to registered brokers: this broker may be new, or may
	// have been removed while it was stopped.
	if b.peers != nil {
		if err := b.register(ctx, stopped); err != nil {
			return err
		}
	}
	// Until the log is replayed, the image comes from the last snapshot, which may lack later
	// configuration changes.
	if err := b.controller.Barrier(ctx); err != nil {
		return fmt.Errorf("replay the metadata: %w", err)
	}
	if err := b.store.SetClusterID(string(b.controller.Image().Lineage())); err != nil {
		return err
	}
	if err := b.protection.CheckACLs(b.controller.Image()); err != nil {
		return err
	}
	if err := b.handlers.RefreshConfig(); err != nil {
		return fmt.Errorf("the dynamic broker configuration contradicts the configuration given at start: %w", err)
	}
	b.protection.Record()
	b.recorded = true
	b.protection.WarnClusterPort(b.controller.Image())
	if b.peers != nil {
		return nil
	}
	return b.register(ctx, stopped)
}

// resetFirstUser applies Deps.FirstUser on a single node. A cluster gets it when it is formed.
func (b *Broker) resetFirstUser(ctx context.Context) error {
	if b.peers != nil {
		return nil
	}
	return b.controller.ResetFirstUser(ctx, b.deps.FirstUser, b.deps.ResetFirstUser && !b.newData, b.log)
}

func (b *Broker) controllerOptions() controller.Options {
	identity := b.store.Identity()
	o := controller.Options{
		FS: b.deps.FS, Dir: b.metadataDir(), NodeID: b.id, Directory: identity.Directory,
		ClusterID: identity.ClusterID, Joined: identity.ClusterID != "", StoredTopics: b.store.Topics,
		Defaults: decide.Defaults{
			Partitions: b.cfg.NumPartitions, ReplicationFactor: max(0, b.cfg.DefaultReplicationFactor),
			Internal:       b.cfg.InternalReplicas(),
			SyncInterval:   b.cfg.Topic.Sync == config.SyncInterval,
			SyncBackground: b.cfg.Topic.Sync == config.SyncBackground,
		},
		Liveness: decide.LivenessOptions{
			Lease: b.cfg.BrokerLease, Balance: b.cfg.LeaderRebalance, SyncInterval: b.cfg.SyncInterval,
			BalanceInterval: time.Duration(b.cfg.LeaderRebalanceSeconds) * time.Second,
		},
		Limits:    decide.Limits{Partitions: int(b.cfg.PartitionsMax)},
		VoterLost: b.voterLost, Space: b.store.Space(),
		FirstUser: b.deps.FirstUser, WALFileBytes: b.cfg.MetadataWALFileBytes, Release: b.deps.release(),
		Clock: b.deps.Clock, Logger: b.logger("controller"), Fatal: b.fatal,
	}
	if b.peers != nil {
		o.Transport, o.Start, o.ClusterAddress, o.LastHeard = b.transport, b.begin, b.peers.Self().Address, b.peers.LastHeard
		o.Peer = func(id kafka.BrokerID) (peer.Identity, bool) {
			s, ok := b.peers.Status(id)
			return s.Identity, ok
		}
	}
	return o
}

// voterLost returns how long a voter may be down before another broker replaces it. The node's
// replicas are moved after the same time.
func (b *Broker) voterLost() time.Duration {
	c := b.live.Load()
	if !c.Rebalance {
		return 0
	}
	return c.RebalanceLost
}

func (b *Broker) startReplicas(ctx context.Context) error {
	if err := b.awaitFiles(ctx); err != nil {
		return err
	}
	tierRetention := &tier.TierRetention{Broker: b.id, Metadata: b.controller}
	b.replicas = replica.NewManager(b.store, replica.Options{
		Metadata: b.controller, Broker: b.id, Config: b.cfg, Codecs: b.codecs,
		Clock: b.deps.Clock, Logger: b.logger("replica"), Lease: b.leaseValid, Stale: b.stale, BrokerEpoch: b.brokerEpoch,
		LagMax: b.cfg.ReplicaLagMax, DamageChanged: b.damageChanged, SawDeleted: b.controller.SawDeleted,
		Peers: b.endpoint(), Disks: b.diskOf,
		Sources: []replica.Source{standby.Source, undo.Source, link.Feeder}, Barred: (*metadata.Image).LinkRefusal, TierRetention: tierRetention, Refusal: b.refusals.For,
	})
	if err := b.openBucket(ctx); err != nil {
		return err
	}
	if err := b.admitBucket(ctx, tierRetention); err != nil {
		return err
	}
	b.replicas.ServePeers()
	if b.streams != nil {
		b.startRelay(ctx)
		b.replicas.SetStreams(b.streams)
		b.streams.Serve(b.replicas)
	}
	b.run(ctx, b.replicas.Run)
	b.run(ctx, b.shareShortage)
	if b.streams != nil {
		b.onClose(b.stopStreams)
	}
	stopCustody := b.run(ctx, b.custody.Run)
	// Stop b.custody together with the other background services, because it too may have to wait
	// for the bucket.
	b.background.Go(func(ctx context.Context) {
		<-ctx.Done()
		stopCustody()
	})
	b.opened.Store(b.replicas)
	if err := b.replicas.WaitApplied(ctx, b.controller.Image().Offset()); err != nil {
		return fmt.Errorf("open partitions: %w", err)
	}
	b.run(ctx, b.reportLogs)
	return nil
}

// startBounds starts the service that finds the start and end offsets of any partition, and reports
// those of this node's replicas to other nodes.
func (b *Broker) startBounds(ctx context.Context) error {
	b.bounds = bounds.New(bounds.Options{
		Node: b.id, Image: b.controller.Image, Clock: b.deps.Clock, Peers: b.endpoint(), Codecs: b.codecs,
		// b.txns is still nil here, so this function reads it at each call.
		Coordinated: func(ctx context.Context, ids []kafka.TopicPartition) []bounds.Named {
			return b.txns.OpenIn(ctx, ids)
		},
		// Each check for expired committed offsets uses the log start and end offsets that the
		// previous check requested, so these must stay valid from one check to the next.
		MaxAge: func() time.Duration { return b.live.Load().OffsetsRetentionCheck + time.Minute },
	}.OnReplicas(b.replicas))
	if b.peers != nil {
		b.run(ctx, b.bounds.Run)
	}
	return nil
}

func (b *Broker) startGroups(ctx context.Context) error {
	b.groups = group.NewService(group.Options{
		NodeID: b.id, Store: b.controller, Open: group.OnReplicas(b.replicas, b.controller), HasRecord: b.bounds.HasRecord, Config: b.live,
		Clock: b.deps.Clock, Logger: b.logger("group"), Peers: b.endpoint(), Logs: b.bounds,
	})
	b.run(ctx, b.groups.Run)
	return nil
}

func (b *Broker) startTransactions(ctx context.Context) error {
	b.producerIDs = &txn.ProducerIDs{
		Allocate:  b.controller.AllocateProducerIDs,
		Inherited: func(id kafka.ProducerID) bool { return b.controller.Image().Inherited(id) },
	}
	b.markers = &txn.Writer{Store: b.controller, Replicas: b.replicas, Clock: b.deps.Clock, Offsets: b.groups.EndTransaction}
	reset, err := b.store.WALWasReset()
	if err != nil {
		return fmt.Errorf("look for a reset of the WAL: %w", err)
	}
	if reset {
		b.handlers.Doubts = txn.NewDoubts(b.controller.Image(), b.id, b.store.ForgetWALReset)
	}
	b.txns = txn.NewService(txn.Options{
		NodeID: b.id, Store: b.controller, Open: group.OnReplicas(b.replicas, b.controller), Config: b.live,
		Clock: b.deps.Clock, Logger: b.logger("transactions"), IDs: b.producerIDs, Writer: b.markers, Peers: b.endpoint(),
		Doubts: b.handlers.Doubts,
	})
	b.run(ctx, b.txns.Run)
	return nil
}

func (b *Broker) serve(ctx context.Context) error {
	b.bounds.ServeTransactions()
	b.shareLeaders, b.skipper = b.serveShareStatus(), share.NewSkipper(b.shares, b.id, b.endpoint())
	b.groups.OnSurvey(b.shareLeaders.Demands)
	b.attachComplete(ctx)
	cursor := b.controller.Subscribe(b.controller.Image().Offset())
	b.refreshConfig() // the configuration may have changed while the partitions were opened
	b.background.Go(func(ctx context.Context) { b.followConfig(ctx, cursor) })
	// A node without a cluster writes a metadata backup when it stops, after its last request.
	if b.backups != nil && b.agent == nil {
		b.onStop(func(ctx context.Context) error {
			if b.healthy() == nil {
				b.backups.SaveAtStop(ctx, b.leaseValid)
			}
			return nil
		})
	}
	b.onStop(b.publishAtStop)
	b.run(ctx, b.server.Run)
	b.onStop(b.server.Shutdown)
	b.protection.WarnOpen(b.controller.Image())
	b.warnLevel()
	b.background.Go(b.checkAdvertised)
	b.checkFilesLate(ctx)
	return nil
}

// followConfig applies changes of the dynamic broker configuration, which clients may send to any
// node.
func (b *Broker) followConfig(ctx context.Context, cursor *metadata.Cursor) {
	for batch := range cursor.Batches(ctx) {
		for _, event := range batch.Events {
			switch e := event.(type) {
			case metadata.ConfigChanged:
				if e.Resource.Type != metadata.BrokerResource {
					continue
				}
			case metadata.SnapshotInstalled:
			default:
				continue
			}
			b.refreshConfig()
		}
	}
}

func (b *Broker) refreshConfig() {
	if err := b.handlers.RefreshConfig(); err != nil {
		b.log.Error("dynamic broker configuration not applied", "error", err)
	}
}
