package broker

import (
	"context"
	"time"

	"chronik/internal/bounds"
	"chronik/internal/kafka"
	"chronik/internal/peer"
)

// startBounds lets this node find the bounds of all partitions, and tell other nodes those of its replicas.
func (b *Broker) startBounds() {
	o := bounds.Options{
		Node: kafka.BrokerID(b.cfg.NodeID), Image: b.controller.Image, Clock: b.deps.Clock,
		Local: func(id kafka.TopicPartition) (bounds.Bounds, bool) {
			p, err := b.replicas.Partition(id)
			if err != nil {
				return bounds.Bounds{}, false
			}
			end, known := p.KnownHighWatermark()
			return bounds.Bounds{Start: p.LogStart(), End: end}, known
		},
		MaxAge: func() time.Duration { return b.live.Load().OffsetsRetentionCheck + time.Minute }, // one check asks, the next one decides
	}
	if b.peers == nil {
		b.bounds = bounds.New(o)
		return
	}
	o.Call = func(ctx context.Context, to kafka.BrokerID, request []byte) ([]byte, error) {
		return b.peers.Call(ctx, to, peer.PartitionBounds, request)
	}
	b.bounds = bounds.New(o)
	b.peers.Handle(peer.PartitionBounds, func(_ context.Context, _ peer.Identity, request []byte) ([]byte, error) {
		return b.bounds.Handle(request)
	})
	b.done.Go(func() { b.bounds.Run(b.ctx) })
}
