package broker

import (
	"chronik/internal/cluster/bounds"
	"chronik/internal/node/lag"
)

// serveShareStatus tells coordinators about the locks on this node, even without an HTTP listener.
func (b *Broker) serveShareStatus() *lag.Leaders {
	logs := bounds.Options{}.OnReplicas(b.replicas)
	return lag.NewLeaders(lag.LeadersOptions{
		Node: b.id, Image: b.controller.Image, Local: logs.Local, Led: logs.Led, Status: b.shares.Status,
		Peers: b.endpoint(), Clock: b.deps.Clock,
	})
}
