package broker

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"

	"chronik/internal/base/config"
	"chronik/internal/coord/schemas"
	"chronik/internal/coord/schemas/serde"
	"chronik/internal/node/http/schemaapi"
	"chronik/internal/node/http/web"
	"chronik/internal/node/kafka/listener"
)

// openSchemas opens the port of the schema registry, if the node has one.
func (b *Broker) openSchemas(ctx context.Context, listeners []listener.ListenerOptions) (err error) {
	if b.cfg.Schemas == "" {
		return nil
	}
	b.schemaAPI = schemaapi.New(schemaapi.Options{
		Registry: func() *schemas.Service { return b.schemas }, Version: b.deps.Version, Memory: b.cfg.Memory,
		ClusterID: func() string { return b.controller.Image().ClusterID() },
	})
	local, remote := b.readsAnonymously(netip.IPv6Loopback()), b.readsAnonymously(netip.Addr{})
	host, _, _ := config.SplitHostPort(b.cfg.Schemas) // validated with the configuration
	o := web.Options{
		Addr: b.cfg.Schemas, Custom: b.schemaAPI.Custom(), Logger: b.logger("schemas"), Listen: b.deps.Listen,
		Connections: b.files.schemas, Tokens: b.cfg.HTTPTokens, PrincipalRules: b.cfg.PrincipalRules,
		Passwords: b.passwords(), Issuers: issuers(listeners), Names: append(b.ownNames(), host), Audit: b.handlers.Audit,
		LoginFailures:    b.cfg.HTTPLoginFailures,
		ReadsAnonymously: func(client netip.Addr) bool { return remote || local && client.IsLoopback() },
	}
	if b.cfg.SchemasTLS {
		if err := b.enableTLS(&o, b.schemasClientCA()); err != nil {
			return fmt.Errorf("schemas: %w", err)
		}
	}
	if b.schemaServer, err = web.New(o); err != nil {
		return b.inUse(err, "schemas")
	}
	b.run(ctx, b.schemaServer.Run)
	b.onStop(b.schemaServer.Shutdown) // closes the socket if the start fails
	return nil
}

// schemasClientCA returns the CA file for client certificates at the registry: that of a Kafka
// listener, or else that of the HTTP API.
func (b *Broker) schemasClientCA() string {
	for i, l := range b.cfg.Kafka {
		s := b.cfg.SecurityOf(i)
		if l.TLS && !l.SASL && (s.TLSClientAuth == config.CertificateRequired || s.TLSClientAuth == config.CertificateRequested) {
			return cmp.Or(s.TLSClientCA, b.cfg.HTTPClientCA)
		}
	}
	return b.cfg.HTTPClientCA
}

// startSchemas runs the registry on every node, because any node can lead _schemas. Without the key
// schemas it is idle until another node calls it.
func (b *Broker) startSchemas(ctx context.Context) error {
	o := schemas.Options{
		NodeID: b.id, Store: b.controller, Replicas: b.replicas, Peers: b.endpoint(), Parse: serde.Parse,
		Bounds: b.bounds, Config: b.live, Clock: b.deps.Clock, Logger: b.logger("schemas"),
	}
	if b.backups != nil {
		o.Archive = b.backups.Schemas()
	}
	b.schemas = schemas.New(o)
	b.run(ctx, b.schemas.Run)
	if b.schemaServer != nil {
		b.schemas.Start()
	}
	return nil
}

// serveSchemas starts serving the registry's REST API. Earlier requests wait briefly and then get
// status 503.
func (b *Broker) serveSchemas(context.Context) error {
	if b.schemaServer == nil {
		return nil
	}
	b.schemaServer.Attach(&web.Node{NodeID: b.id, Metadata: b.controller, Kafka: b.handlers})
	b.onStop(b.schemaServer.Shutdown)
	return nil
}

// SchemasURL returns the URL of the schema registry's listener; "" if the node has none.
func (b *Broker) SchemasURL() string {
	switch {
	case b.schemaServer == nil:
		return ""
	case b.cfg.SchemasTLS:
		return "https://" + b.schemaServer.Addr().String()
	}
	return "http://" + b.schemaServer.Addr().String()
}

// Schemas returns the node's registry. It must not be called before Start has returned.
func (b *Broker) Schemas() *schemas.Service { return b.schemas }
