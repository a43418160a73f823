package cluster

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cli/connect"
	"chronik/internal/node/http/api"
)

// Release 0.16.0 empties the leaders of a standby's topic that has left the backup, and their
// followers never rejoin until they are upgraded. If each node leads such a partition, the nodes
// would refuse every first step of the upgrade. Their answer cannot be changed, so the command
// leaves these partitions out itself. They have no records to serve.

// onlyEmptiedObject reports whether all reasons against stopping a node are about such partitions.
func onlyEmptiedObject(ctx context.Context, c *connect.ClusterFlags, id kafka.BrokerID, reasons []string) bool {
	// After an error, the refusal stands.
	var cluster api.ClusterView
	if c.Get(ctx, "/v1/cluster", &cluster) != nil {
		return false
	}
	e := emptied{node: id, awaited: map[kafka.BrokerID]int{}}
	for _, b := range cluster.Brokers {
		empties := b.Release != nil && b.Release.Highest == compat.StandbyState.Level // only that release ends there
		if empties && b.State == api.StateLive && b.Fault == "" {
			e.old = append(e.old, b.ID)
		}
	}
	var region api.RegionView
	if len(e.old) == 0 || c.Get(ctx, "/v1/region", &region) != nil || region.Follows == "" {
		return false
	}
	return e.countTopics(ctx, c) == nil && !e.risky && e.explains(reasons)
}

// emptied counts the empty partitions that a node has in sync, and that lack only old nodes.
type emptied struct {
	node    kafka.BrokerID
	old     []kafka.BrokerID       // the healthy nodes of that release
	needing int                    // the partitions that would have too few in-sync replicas
	awaited map[kafka.BrokerID]int // for each old node, the partitions that lack it
	risky   bool                   // see electsLastCopy
}

func (e *emptied) countTopics(ctx context.Context, c *connect.ClusterFlags) error {
	for after := ""; ; {
		var page api.TopicsView
		if err := c.Get(ctx, "/v1/topics?after="+url.QueryEscape(after), &page); err != nil {
			return err
		}
		for _, t := range page.Topics {
			if t.Internal || t.UnderReplicated == 0 {
				continue
			}
			if err := e.countPartitions(ctx, c, t.Name); err != nil {
				return err
			}
		}
		if after = page.Next; after == "" {
			return nil
		}
	}
}

func (e *emptied) countPartitions(ctx context.Context, c *connect.ClusterFlags, topic string) error {
	for query := ""; ; {
		var page api.TopicPartitions
		if err := c.Get(ctx, "/v1/topics/"+api.PathSegment(topic)+"/partitions"+query, &page); err != nil {
			return err
		}
		for _, p := range page.Partitions {
			e.count(p, page.MinInsync)
		}
		if page.Next == "" {
			return nil
		}
		query = "?after=" + url.QueryEscape(page.Next)
	}
}

func (e *emptied) count(p api.SizedPartition, minInsync int) {
	if !slices.Contains(p.ISR, e.node) || p.Start < 0 || p.Start != p.End || len(p.Target) > 0 {
		return
	}
	e.risky = e.risky || e.electsLastCopy(p)
	outside := lists.Without(p.Replicas, p.ISR)
	if len(outside) == 0 || len(lists.Without(outside, e.old)) > 0 {
		return
	}
	if len(p.ISR) <= max(1, minInsync) {
		e.needing++
	}
	for _, id := range outside {
		e.awaited[id]++
	}
}

// electsLastCopy reports whether the node's stop may make an old node the leader of an empty
// partition whose records only that node still has. It would empty its log too. A follower stays in
// the ISR for some seconds after its leader was emptied.
func (e *emptied) electsLastCopy(p api.SizedPartition) bool {
	candidates := p.ISR
	if len(p.ISR) == 1 {
		candidates = p.ELR
	}
	var holders []kafka.BrokerID
	for i, bytes := range p.DiskBytes {
		if id := p.Replicas[i]; bytes != 0 && id != p.Leader && slices.Contains(e.old, id) {
			holders = append(holders, id)
		}
	}
	return p.Leader == e.node && len(holders) == 1 && slices.Contains(candidates, holders[0])
}

// explains reports whether the counted partitions are all that the reasons count. That release has
// no fields for the numbers.
func (e *emptied) explains(reasons []string) bool {
	known := []string{fmt.Sprintf("%d partitions would have too few in-sync replicas", e.needing)}
	for id, n := range e.awaited {
		known = append(known, fmt.Sprintf("node %d has not recovered: %d of its replicas", id, n))
	}
	for _, reason := range reasons {
		if !slices.ContainsFunc(known, func(prefix string) bool { return strings.HasPrefix(reason, prefix) }) {
			return false
		}
	}
	return len(reasons) > 0
}
