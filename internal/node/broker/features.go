package broker

import (
	"context"
	"errors"
	"path"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/bounds"
	"chronik/internal/coord/pause"
	"chronik/internal/coord/schemas"
	"chronik/internal/coord/schemas/schema"
	"chronik/internal/coord/schemas/serde"
	"chronik/internal/coord/share"
	"chronik/internal/node/deadletter"
	"chronik/internal/node/inproc"
	"chronik/internal/node/observe/lag"
	"chronik/internal/node/observe/timeline"
	"chronik/internal/node/observe/traffic"
	"chronik/internal/remote/link"
	"chronik/internal/views/search"
	"chronik/internal/views/table"
)

// searchDir is the directory of the search index, below the data directory.
const searchDir = "search"

// startSearch answers searches and builds indexes.
func (b *Broker) startSearch(ctx context.Context) error {
	b.search = search.New(search.Options{
		Node: b.id, Config: b.live, Memory: b.cfg.Memory, FS: b.deps.FS, Dir: path.Join(b.cfg.DataDir, searchDir), Codecs: b.codecs,
		Clock: b.deps.Clock, CPU: b.cpu, Logger: b.logger("search"), Registry: b.schemas,
		Peers: b.endpoint(),
	}.OnReplicas(b.replicas, b.store, b.controller.Image))
	b.run(ctx, b.search.Run)
	return nil
}

// startTables starts to write the tables of topics into the bucket, if a bucket is configured.
func (b *Broker) startTables(ctx context.Context) error {
	if b.bucket == nil {
		return nil
	}
	log := table.Replicas{Manager: b.replicas, Image: b.controller.Image, Codecs: b.codecs}
	o := table.Options{
		NodeID: b.id, Metadata: b.controller, Barrier: b.controller.Barrier, Config: b.live, Memory: b.cfg.Memory, Peers: b.endpoint(),
		Bucket: b.backups.Guarded(), Fenced: b.backups.Fenced, Backups: b.backups,
		ChangeErasures: b.controller.ChangeErasures, Log: log,
		Clock: b.deps.Clock, CPU: b.cpu, Logger: b.logger("table"), Schemas: tableSchemas{b}, FS: b.deps.FS, Codecs: b.codecs,
	}
	if len(b.cfg.Registry.URLs) > 0 {
		client, err := serde.NewClient(b.cfg.Registry)
		if err != nil {
			return err
		}
		o.Schemas = client
	}
	b.tables = table.New(o)
	b.run(ctx, b.tables.Run)
	b.run(ctx, contain.Restarting(b.deps.Clock, b.tables.ResumeErasures))
	return nil
}

// tableSchemas looks up the schemas of Iceberg tables in the cluster's own registry. It is used if
// schema.registry.url is not set.
type tableSchemas struct{ b *Broker }

// Schema fails if the cluster has no registry, instead of reporting that the schema does not exist.
// Otherwise a node that merely lacks the address of an external registry would write the values to
// the table undecoded, for good.
func (t tableSchemas) Schema(ctx context.Context, id serde.ID) (*schema.Source, error) {
	if t.b.cfg.Schemas == "" && !schemas.Exists(t.b.controller.Image()) {
		return nil, errors.New(table.NeedsRegistry)
	}
	return t.b.schemas.Schema(ctx, id)
}

// linksDir is the directory for the logins of links, below the data directory.
const linksDir = "links"

// startLinks starts the service that copies topics from other Kafka clusters. It is idle until a
// link is created.
func (b *Broker) startLinks(context.Context) error {
	b.linked = link.New(link.Options{
		NodeID: b.id, Store: b.controller, Replicas: b.replicas, CheckTopic: b.handlers.CheckTopicConfig, Peers: b.endpoint(),
		Groups: b.groups, Schemas: b.schemas, Config: b.live, Setting: b.handlers.Setting, Volume: b.handlers.Volume,
		FS: b.deps.FS, Dir: path.Join(b.cfg.DataDir, linksDir), Dial: b.deps.Dial, Codecs: b.codecs, Memory: b.cfg.Memory,
		Poll: b.deps.MirrorPoll, Clock: b.deps.Clock, Logger: b.logger("link"),
	})
	b.background.Go(b.linked.Run)
	return nil
}

// Only the HTTP API shows the timeline and the traffic, so a node without an HTTP listener records
// neither.

// startTimeline must run before the controller starts, so that the timeline sees the metadata
// records that the controller replays.
func (b *Broker) startTimeline(ctx context.Context) {
	if b.admin != nil {
		b.timeline = timeline.New(b.controller, b.deps.Clock)
		b.run(ctx, b.timeline.Run)
	}
}

// startRates begins to sample the traffic of clients.
func (b *Broker) startRates(ctx context.Context) *traffic.Rates {
	latency := func() []int64 { return b.server.Latency(int16(kmsg.Produce)) }
	exists := func(topic kafka.TopicID) bool { return b.controller.Image().TopicByID(topic) != nil }
	rates := traffic.NewRates(b.handlers.Traffic, latency, exists, b.deps.Clock)
	b.run(ctx, rates.Run)
	return rates
}

func (b *Broker) startShares(ctx context.Context) error {
	shares, retention := share.OnNode(share.NodeOptions{
		Metadata: b.controller, Replicas: b.replicas, LeaseValid: b.leaseValid, Config: b.live,
		Store: b.groups.Shares(), DeadLetters: b.letters, Codecs: b.codecs, Clock: b.deps.Clock, Logger: b.logger("share"),
	})
	b.shares = shares
	b.retention.Store(retention)
	b.run(ctx, shares.Run)
	b.run(ctx, retention.Run)
	pauses := &pause.Keeper{
		NodeID: b.id, Store: b.controller, Resumed: shares.Wake, Clock: b.deps.Clock, Logger: b.logger("group"),
		Prepare: func(ctx context.Context, name string) error {
			_, err := b.groups.PrepareResume(ctx, name, b.bounds, false)
			return err
		},
	}
	b.run(ctx, pauses.Run)
	return nil
}

// held returns the first offset below end that a share group protects from deletion, or end. It
// implements store.Options.Held; the store starts before b.retention is set.
func (b *Broker) held(id kafka.TopicPartition, end kafka.Offset) kafka.Offset {
	retention := b.retention.Load()
	if retention != nil {
		img := b.controller.Image()
		if topic := img.TopicByID(id.Topic); topic != nil && img.Mirrors(topic) {
			end = b.follower.Load().Held(id, end)
		}
	}
	return retention.Held(context.Background(), id, end)
}

// serveShareStatus answers coordinators' queries about the records that share groups have locked on
// this node, even if it has no HTTP listener.
func (b *Broker) serveShareStatus() *lag.Leaders {
	logs := bounds.Options{}.OnReplicas(b.replicas)
	return lag.NewLeaders(lag.LeadersOptions{
		Node: b.id, Image: b.controller.Image, Local: logs.Local, Led: logs.Led, Status: b.shares.Status,
		Peers: b.endpoint(), Clock: b.deps.Clock,
	})
}

func (b *Broker) openDeadLetters(context.Context) error {
	b.calls = &inproc.Node{
		ID: b.id, Kafka: b.handlers.Facade(), Listener: b.server, Peers: b.endpoint(), Memory: b.cfg.Memory, Codecs: b.codecs,
		Serves: func() bool { return b.state.Load() == nil },
	}
	b.letters = deadletter.New(deadletter.Options{
		Cluster: b.calls.DeadLetters(), Config: b.live, Replicas: b.replicas, Codecs: b.codecs, Clock: b.deps.Clock,
		MayCopy: b.handlers.MayCopy,
	})
	return nil
}

// countBetweenRacks returns replication.Options.Sent, which is nil for a node without a rack.
func (b *Broker) countBetweenRacks() func(kafka.TopicID, kafka.BrokerID, int64, bool) {
	if b.cfg.Rack == "" {
		return nil
	}
	return func(topic kafka.TopicID, follower kafka.BrokerID, bytes int64, relayed bool) {
		switch to := b.controller.Image().Broker(follower); {
		case relayed:
			b.handlers.Traffic.Of(topic).Add(traffic.Relayed, bytes)
		case to != nil && to.Rack != "" && to.Rack != b.cfg.Rack:
			b.handlers.Traffic.Of(topic).Add(traffic.Replicated, bytes)
		}
	}
}
