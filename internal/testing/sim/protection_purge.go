package sim

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/remote/undo"
)

// purgeCutOffs purges what elections have cut off a topic, and crashes the leader of a partition.
// Packs still have the records, but no leader may keep them again.
func (p *protection) purgeCutOffs(t *guardedTopic, index int) {
	if t.cutOff == nil || !p.passing() || !p.newest().Has(compat.LastingPurges) {
		return
	}
	t.cutOff = nil
	topic := p.newest().Topic(t.name)
	for _, d := range p.newest().CutOffsOf(topic.ID) {
		p.must("purge what was cut off "+t.name, func(ctx context.Context, _ *kadm.Client) error {
			return deleteTopics(ctx, p.admin, true, d.Topic.String())
		})
	}
	for _, n := range p.nodes {
		if kafka.BrokerID(n.id) == topic.Partitions.At(int32(index)).Leader {
			n.crash(nil, false)
			n.start()
		}
	}
	if !p.passing() || !p.converge("after the purge") {
		return
	}
	time.Sleep(10 * time.Second)
	if undo.HasCutOffs(p.newest(), topic) {
		p.fail("invariant 54: what an election has cut off %s was purged, and can be restored again", t.name)
	}
}
