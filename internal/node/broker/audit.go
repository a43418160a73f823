package broker

import (
	"context"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/peer"
)

// compareLevel is the first cluster level at which leaders compare their replicas with the replicas
// on other brokers.
const compareLevel = 2

// compareReplica sends a request about the comparison of replicas to another broker.
func (b *Broker) compareReplica(ctx context.Context, id kafka.BrokerID, body []byte) ([]byte, error) {
	if level := b.controller.Image().Level(); level < compareLevel {
		return nil, kafka.ErrUnsupportedVersion.With("replicas are compared from cluster level %d on, it is %d", compareLevel, level)
	}
	return b.peers.Call(ctx, id, peer.CompareReplica, body)
}

// answerComparisons handles the compareReplica requests of other brokers.
func (b *Broker) answerComparisons() {
	if b.peers == nil {
		return
	}
	b.peers.Handle(peer.CompareReplica, func(ctx context.Context, _ peer.Identity, body []byte) ([]byte, error) {
		return b.replicas.Compare(ctx, body)
	})
}
