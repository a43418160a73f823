package broker

import (
	"context"

	"chronik/internal/node/erase"
)

// startErase lets this node start erasures, and write their tombstones for other nodes.
func (b *Broker) startErase(context.Context) error {
	o := erase.Options{
		Node: b.id, Metadata: b.controller, Config: b.live, Search: b.search, Replicas: b.replicas, Peers: b.endpoint(),
		Codecs: b.codecs, Clock: b.deps.Clock,
	}
	if b.tables != nil {
		o.Tables = b.tables
	}
	b.erase = erase.New(o)
	return nil
}
