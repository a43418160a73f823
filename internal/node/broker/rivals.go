package broker

import (
	"context"
	"strings"

	"chronik/internal/node/http/web"
	"chronik/internal/node/observe/health"
	"chronik/internal/node/survivors"
)

// watchRivals looks for another cluster with this cluster's ID, if this one was recovered.
func (b *Broker) watchRivals(ctx context.Context) error {
	b.rivals = &survivors.Rivals{Peers: b.peers, Image: b.controller.Image, Clock: b.deps.Clock, Logger: b.logger("lifecycle")}
	if b.peers != nil {
		b.run(ctx, b.rivals.Run)
	}
	return nil
}

func (b *Broker) checkRivals(_ *web.Request, problems *health.Builder) {
	if found := b.rivals.Found(); len(found) > 0 {
		problems.Add(health.Finding{Kind: &health.SplitCluster, Why: strings.Join(found, "; ")})
	}
}
