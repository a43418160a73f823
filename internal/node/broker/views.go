package broker

import (
	"context"
	"errors"
	"path"

	"chronik/internal/coord/schemas"
	"chronik/internal/coord/schemas/schema"
	"chronik/internal/coord/schemas/serde"
	"chronik/internal/node/records"
	"chronik/internal/views/search"
	"chronik/internal/views/table"
)

const (
	// searchDir is the directory of the search index, below the data directory.
	searchDir = "search"
	// searchLevel is the cluster level at and above which searches reach other nodes.
	searchLevel = 4
)

// startSearch answers searches and builds indexes.
func (b *Broker) startSearch(ctx context.Context) error {
	b.search = search.New(search.Options{
		Node: b.id, Config: b.live, Memory: b.cfg.Memory, FS: b.deps.FS, Dir: path.Join(b.cfg.DataDir, searchDir), Codecs: b.codecs,
		Clock: b.deps.Clock, CPU: b.cpu, Logger: b.logger("search"), Registry: b.schemas,
		Peers: b.endpointFrom(searchLevel,
			"searches reach other nodes from cluster level %d on, it is %d; see chronik cluster upgrade"),
	}.OnReplicas(b.replicas, b.store, b.controller.Image))
	b.run(ctx, b.search.Run)
	return nil
}

// records returns the service that reads records for the HTTP API.
func (b *Broker) records() *records.Service {
	return records.New(records.Options{
		Codecs: b.codecs, Memory: b.cfg.Memory, Clock: b.deps.Clock, Registry: b.schemas,
		HasRegistry: func() bool { return schemas.Exists(b.controller.Image()) },
	})
}

// startTables starts to write the tables of topics into the bucket, if a bucket is configured.
func (b *Broker) startTables(ctx context.Context) error {
	if b.bucket == nil {
		return nil
	}
	o := table.Options{
		NodeID: b.id, Metadata: b.controller, Barrier: b.controller.Barrier, Config: b.live, Memory: b.cfg.Memory, Peers: b.endpoint(),
		Bucket: b.backups.Guarded(), Fenced: b.backups.Fenced, Log: table.Replicas{Manager: b.replicas},
		Clock: b.deps.Clock, CPU: b.cpu, Logger: b.logger("table"), Schemas: tableSchemas{b},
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
	return nil
}

// tableSchemas is the cluster's registry, for the tables of a node without schema.registry.url.
type tableSchemas struct{ b *Broker }

// Schema reports a missing registry as an error, not as a missing schema. Otherwise the table would
// store values as raw bytes permanently, only because this node lacks the address of an external
// registry.
func (t tableSchemas) Schema(ctx context.Context, id serde.ID) (*schema.Source, error) {
	if t.b.cfg.Schemas == "" && !schemas.Exists(t.b.controller.Image()) {
		return nil, errors.New(table.NeedsRegistry)
	}
	return t.b.schemas.Schema(ctx, id)
}
