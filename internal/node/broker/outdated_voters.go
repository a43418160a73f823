package broker

import (
	"cmp"
	"fmt"
	"strings"

	"chronik/internal/base/kafka"
	"chronik/internal/node/http/web"
	"chronik/internal/node/observe/health"
)

// checkVoters reports the entries of cluster.voters at which other nodes no longer answer, with the
// line that corrects them. The node's own entry is corrected too, but is no problem by itself: the
// node never dials it, and may be unable to reach itself through a proxy.
func (b *Broker) checkVoters(_ *web.Request, problems *health.Builder) {
	if b.transport == nil {
		return
	}
	current := b.transport.Outdated()
	var moved, entries []string
	for _, v := range b.cfg.ClusterVoters {
		id := kafka.BrokerID(v.ID)
		if current[id] != "" && id != b.id {
			moved = append(moved, fmt.Sprintf("node %d is at %s, not at %s", id, current[id], v.Addr))
		}
		entries = append(entries, fmt.Sprintf("%d@%s", id, cmp.Or(current[id], v.Addr)))
	}
	if moved != nil {
		problems.Add(health.OutdatedVoters(strings.Join(moved, "; "), strings.Join(entries, ",")))
	}
}
