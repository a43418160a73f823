package broker

import (
	"context"
	"errors"
	"slices"
	"time"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/controller"
	"chronik/internal/cluster/peer"
)

// checkOldCopy refuses a data directory that an earlier process has found to be an old copy.
func (b *Broker) checkOldCopy(context.Context) error {
	return controller.CheckOldCopy(b.deps.FS, b.metadataDir())
}

// hasController reports whether this node is registered, and a controller answers its heartbeats.
func (b *Broker) hasController() bool {
	agent := b.registered.Load()
	return agent != nil && !agent.Stale()
}

// stopIfTwin stops this node once a peer has refused it for twinWait, because another process runs
// with its identity.
//
// The original can be refused, too: by a peer that has admitted a stale twin during the original's
// restart, until that twin stops, or by a copy that runs at an address which the original has given
// up. And a copy must be able to start although its metadata name the original's nodes that have
// joined with cluster.join. So a node with a controller goes on, unless it has been refused ever
// since its start, and its cluster.voters names the refusing node. It then waits twice as long, so
// that a twin without a controller stops first.
func (b *Broker) stopIfTwin(err error, refusedFor time.Duration) {
	registered := b.registered.Load() != nil
	if !registered || refusedFor == 0 {
		b.refusedAtStart.Store(!registered)
	}
	stops := refusedFor >= twinWait
	if b.hasController() {
		stops = refusedFor >= 2*twinWait && b.refusedAtStart.Load() &&
			slices.ContainsFunc(b.cfg.ClusterVoters, b.isRefusedBy)
	}
	if stops {
		b.fatal(err)
	}
}

// isRefusedBy reports whether a voter refuses this node at an address that is both configured and
// registered.
func (b *Broker) isRefusedBy(v config.Voter) bool {
	id := kafka.BrokerID(v.ID)
	status, _ := b.peers.Status(id)
	registration := b.controller.Image().Broker(id)
	current := registration != nil && registration.ClusterAddress == v.Addr && status.Address == v.Addr
	return current && errors.As(status.Err, new(*peer.RefusedError))
}

// twinWait is long enough for a stale twin to stop, and to find the other nodes and a controller.
const twinWait = 15 * time.Second
