package broker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"chronik/internal/base/config"
	"chronik/internal/base/service"
	"chronik/internal/coord/schemas/validate"
	"chronik/internal/node/kafka/intake"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/node/observe/auditlog"
	"chronik/internal/node/observe/refused"
	"chronik/internal/node/observe/traffic"
	"chronik/internal/node/records/stretch"
)

// abortLimit is the timeout of Close after a failed start.
const abortLimit = 5 * time.Second

// The states that a node reports during startup.
const (
	openingListeners  = "opening listeners"
	openingStorage    = "opening storage"
	joining           = "forming or joining the cluster"
	openingMetadata   = "opening metadata"
	openingPartitions = "opening partitions"
	startingListeners = "starting listeners"
	fenced            = "waiting for the controller to unfence this broker"
)

// services lists the parts of a node in the order of their start. Close stops them in reverse.
var services = []struct {
	state string
	start func(*Broker, context.Context) error
}{
	{openingListeners, (*Broker).watchPanics},
	{openingListeners, (*Broker).watchInvariants},
	{openingListeners, (*Broker).openListeners}, // the audit log, all ports, HTTP
	{openingStorage, (*Broker).recallClock},
	{openingStorage, (*Broker).openStorage},
	{openingStorage, (*Broker).checkOldCopy},
	{joining, (*Broker).joinCluster},          // also sets up the connections to other nodes
	{openingMetadata, (*Broker).openMetadata}, // the controller, membership
	{openingMetadata, (*Broker).reachFloor},
	{openingMetadata, (*Broker).resetFirstUser},
	{openingMetadata, (*Broker).compareClocks},
	{openingPartitions, (*Broker).startReplicas}, // the bucket, replicas, replication
	{openingPartitions, (*Broker).shareStaticConfig},
	{openingPartitions, (*Broker).watchMachine},
	{openingPartitions, (*Broker).startBounds},
	{openingPartitions, (*Broker).openDeadLetters},
	{openingPartitions, (*Broker).startGroups},
	{openingPartitions, (*Broker).startTransactions},
	{startingListeners, (*Broker).openBackups},
	{startingListeners, (*Broker).startSchemas},
	{startingListeners, (*Broker).startShares},
	{startingListeners, (*Broker).startTables},
	{startingListeners, (*Broker).startSearch},
	{startingListeners, (*Broker).startErase},
	{startingListeners, (*Broker).startTokenSweep},
	{startingListeners, (*Broker).watchRivals},
	{startingListeners, (*Broker).startForecasts},
	// The backup service and the services from here to startLinks are stopped together; see
	// Broker.background.
	{startingListeners, (*Broker).startBackground},
	{startingListeners, (*Broker).startUploads},
	{startingListeners, (*Broker).startPublisher},
	{startingListeners, (*Broker).startStandby},
	{startingListeners, (*Broker).completeHandlers},
	{startingListeners, (*Broker).startBalancer},
	{startingListeners, (*Broker).startLinks},
	{startingListeners, (*Broker).startErasure},
	{startingListeners, (*Broker).serve},
	{fenced, (*Broker).outlastPromises},
	{fenced, (*Broker).ready},
	{fenced, (*Broker).keepProducerIDs},
	{fenced, (*Broker).serveSchemas},
	{fenced, (*Broker).startApply},
}

// Start opens the node and returns once it serves clients. After an error, everything is closed.
// The end of ctx interrupts the start, but does not stop a node that has started.
func (b *Broker) Start(ctx context.Context) error {
	for _, s := range services {
		b.setState(s.state)
		if err := s.start(b, ctx); err != nil {
			b.abort(ctx)
			return err
		}
	}
	b.state.Store(nil)
	return nil
}

// Close stops the node in the reverse order of its start. It responds to the requests in progress,
// and writes a checkpoint, so that the next start has nothing to replay. The error says what did
// not finish before ctx ended; acknowledged records are durable nevertheless.
func (b *Broker) Close(ctx context.Context) error {
	waiting, cancel := context.WithTimeout(ctx, b.cfg.ShutdownLimit/2) // the other half of the time is left for stopping
	defer cancel()
	b.BeginStop(waiting)
	// Write a metadata backup while this node still has its partitions and groups.
	if b.servedInCluster && b.backups != nil {
		b.publishBeforeHandOver(ctx)
		b.backups.SaveAtStop(ctx, b.leaseValid)
	}
	if b.agent != nil && b.groups != nil { // before the listeners close, so that clients find the new leaders
		b.drainRelay(ctx)
		b.handOver(ctx)
	}
	return b.closeParts(ctx)
}

// closeParts runs the steps that onStop has added.
func (b *Broker) closeParts(ctx context.Context) error {
	var errs []error
	for _, stop := range slices.Backward(b.stops) {
		errs = append(errs, stop(ctx))
	}
	b.stops = nil
	return errors.Join(errs...)
}

// abort closes the components that a failed start has opened.
func (b *Broker) abort(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), abortLimit)
	defer cancel()
	if err := b.Close(ctx); err != nil {
		b.log.Debug("close after a failed start", "error", err)
	}
}

// run starts a service in the background. Close stops it and waits for it; the returned function
// does the same earlier.
func (b *Broker) run(ctx context.Context, run func(context.Context)) (stop func()) {
	stop = service.Start(ctx, run)
	b.onClose(stop)
	return stop
}

// onStop adds a step to Close. Close runs the steps in reverse order.
func (b *Broker) onStop(stop func(context.Context) error) { b.stops = append(b.stops, stop) }

// onClose is like onStop, for a step that cannot fail.
func (b *Broker) onClose(stop func()) {
	b.onStop(func(context.Context) error {
		stop()
		return nil
	})
}

func (b *Broker) startBackground(ctx context.Context) error {
	b.run(ctx, b.background.Run)
	return nil
}

// newHandlers creates the handlers of Kafka's API, which the listener needs before any service has
// started. openMetadata adds the store, and completeHandlers all the rest.
func (b *Broker) newHandlers(audit *auditlog.Log) {
	b.handlers = &kafkaapi.Handlers{
		Authorizer: kafkaapi.NewAuthorizer(b.cfg), Audit: audit, Refusals: refused.NewLog(b.deps.Clock),
		NodeID: b.id, Static: b.cfg, Config: b.live, Clock: b.deps.Clock,
		Logger: b.logger("api"), APIs: kafkaapi.Table(), Unreachable: b.connectionLost, LeaseValid: b.leaseValid, Stale: b.stale,
		Volume: func() (int64, int64, error) { return b.store.Volume() },
		Intake: intake.New(b.deps.Clock), AwaitsFile: b.awaitsFile, DeclaredTopic: b.declaredTopic,
		Originals: b.originals,
	}
	b.handlers.Intake.Followed = b.followedBytes
	b.handlers.Intake.LagMax = b.cfg.ReplicaLagMax
	b.handlers.Telemetry = b.handlers.NewTelemetry(b.codecs)
	b.handlers.Stretches = stretch.NewFinder(b.codecs)
	if b.cfg.HTTP != "" {
		b.handlers.Traffic = traffic.NewMeter()
	}
}

// completeHandlers gives the handlers the services that they call. It runs before the services that
// call the handlers.
func (b *Broker) completeHandlers(context.Context) error {
	h := b.handlers
	h.Replicas, h.Bounds = b.replicas, b.bounds.AtLeaders
	h.Written, h.Syncs = b.store.Written, b.store.Syncs
	h.ForeseeRelief = b.store.ForeseeRelief
	if b.deps.DiskOf != nil {
		disk, _ := b.deps.DiskOf(cmp.Or(b.store.WALDir(), b.cfg.DataDir)) // the intake can do without
		h.Intake.DiskCounts = disk.Counts
	}
	h.Groups, h.Shares, h.Retention = b.groups, b.shares, b.retention.Load()
	h.Txns, h.Markers, h.IDs = b.txns, b.markers, b.producerIDs
	h.Producers = b.store.ProducerBudget()
	for _, state := range b.budgets() {
		state.LogRefusals(h.Logger, b.deps.Clock)
	}
	h.ReloadStores = b.server.ReloadStores
	b.validator = validate.New(b.schemas, b.deps.Clock, b.logger("schemas"))
	h.Schemas, h.Validator = b.schemas, b.validator
	if b.bucket != nil {
		h.Bucket = &kafkaapi.Bucket{Tier: b.uploads, Undo: b.undo, Owner: b.backups, Publisher: b.publisher}
	}
	if b.tables != nil {
		h.Tables = b.tables
	}
	if b.admin != nil {
		_, h.HTTPPort, _ = config.SplitHostPort(b.admin.Addr().String())
	}
	if b.schemaServer != nil {
		host, _, _ := config.SplitHostPort(b.cfg.Schemas) // validated with the configuration
		_, port, _ := config.SplitHostPort(b.schemaServer.Addr().String())
		if h.SchemasAddress = net.JoinHostPort(host, fmt.Sprint(port)); b.cfg.SchemasTLS {
			h.SchemasAddress = "https://" + h.SchemasAddress
		}
	}
	return nil
}
