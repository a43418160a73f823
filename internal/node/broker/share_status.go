package broker

import (
	"chronik/internal/cluster/bounds"
	"chronik/internal/node/lag"
)

// serveShareStatus answers coordinators' queries about the share locks on this node, even if it has
// no HTTP listener.
func (b *Broker) serveShareStatus() *lag.Leaders {
	logs := bounds.Options{}.OnReplicas(b.replicas)
	return lag.NewLeaders(lag.LeadersOptions{
		Node: b.id, Image: b.controller.Image, Local: logs.Local, Led: logs.Led, Status: b.shares.Status,
		Peers: b.endpoint(), Clock: b.deps.Clock,
	})
}
