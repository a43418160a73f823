package broker

import (
	"fmt"

	"chronik/internal/cluster/peer"
	"chronik/internal/node/http/web"
	"chronik/internal/node/observe/health"
)

// expectedBy returns formation.Options.ExpectedBy. A node that awaits a restore is meant to replace
// a cluster, whose last nodes may still call, and it takes no writes meanwhile. Kafka's settings
// name a quorum even for the single broker of a test, which must start quickly.
func (b *Broker) expectedBy() func() []peer.Identity {
	if b.cfg.AwaitRestore || b.cfg.VotersFromKafkaKey() || b.deps.NamesAllPeers {
		return nil
	}
	return b.peers.ExpectedBy
}

// checkExpected reports the callers that came too late for formation.ErrExpected. By now this
// cluster may have records, so only an operator can choose between the two.
func (b *Broker) checkExpected(_ *web.Request, problems *health.Builder) {
	if b.peers == nil || len(b.controller.Image().Formation()) != 1 {
		return
	}
	if members := b.peers.ExpectedBy(); len(members) > 0 {
		m := members[0]
		why := fmt.Sprintf("node %d of cluster %s keeps calling it; to return there, it needs cluster.join=%s",
			m.Broker, m.ClusterID, m.Address)
		problems.Add(health.Finding{Kind: &health.Expected, Why: why})
	}
}
