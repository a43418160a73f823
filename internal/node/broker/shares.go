package broker

import (
	"context"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/bounds"
	"chronik/internal/coord/share"
	"chronik/internal/node/deadletter"
	"chronik/internal/node/inproc"
	"chronik/internal/node/observe/lag"
)

func (b *Broker) startShares(ctx context.Context) error {
	shares, retention := share.OnNode(share.NodeOptions{
		Metadata: b.controller, Replicas: b.replicas, LeaseValid: b.leaseValid, Config: b.live,
		Store: b.groups.Shares(), DeadLetters: b.letters, Codecs: b.codecs, Clock: b.deps.Clock, Logger: b.logger("share"),
	})
	b.shares = shares
	b.retention.Store(retention)
	b.run(ctx, shares.Run)
	b.run(ctx, retention.Run)
	return nil
}

// held implements store.Options.Held. The store starts before b.retention is set.
func (b *Broker) held(id kafka.TopicPartition, end kafka.Offset) kafka.Offset {
	return b.retention.Load().Held(context.Background(), id, end)
}

// serveShareStatus answers coordinators' queries about the share locks on this node, even if it has
// no HTTP listener.
func (b *Broker) serveShareStatus() *lag.Leaders {
	logs := bounds.Options{}.OnReplicas(b.replicas)
	return lag.NewLeaders(lag.LeadersOptions{
		Node: b.id, Image: b.controller.Image, Local: logs.Local, Led: logs.Led, Status: b.shares.Status,
		Peers: b.endpoint(), Clock: b.deps.Clock,
	})
}

func (b *Broker) openDeadLetters(context.Context) error {
	b.calls = &inproc.Node{
		ID: b.id, Kafka: b.handlers, Listener: b.server, Peers: b.endpoint(), Memory: b.cfg.Memory,
		Releases: b.controller.Releases, Serves: func() bool { return b.state.Load() == nil },
	}
	b.letters = deadletter.New(deadletter.Options{
		Cluster: b.calls.DeadLetters(), Config: b.live, Replicas: b.replicas, Codecs: b.codecs, Clock: b.deps.Clock,
		MayCopy: b.handlers.MayCopy,
	})
	return nil
}
