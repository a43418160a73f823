package httpapi

import (
	"context"
	"fmt"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/bounds"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/group"
	"chronik/internal/node/api"
	"chronik/internal/node/health"
	"chronik/internal/node/lag"
)

// withStarts applies [lag.AddStarts] to all views, so that share groups appear wherever groups with
// committed offsets do.
type withStarts struct{ Groups }

func (g withStarts) View(ctx context.Context, id string) (group.View, bool, error) {
	v, ok, err := g.Groups.View(ctx, id)
	lag.AddStarts(&v)
	return v, ok, err
}

func (g withStarts) Views(ctx context.Context) []group.View { return addStarts(g.Groups.Views(ctx)) }

func (g withStarts) ShardViews(ctx context.Context) ([]group.View, map[int32]bool) {
	views, responded := g.Groups.ShardViews(ctx)
	return addStarts(views), responded
}

func addStarts(views []group.View) []group.View {
	for i := range views {
		lag.AddStarts(&views[i])
	}
	return views
}

func (c *Components) lagFinder() lag.Finder {
	return struct {
		*bounds.Finder
		*lag.Leaders
	}{c.Bounds, c.ShareLeaders}
}

// waitsOf returns what a group waits for outside of its coordinator.
func (c *Components) waitsOf(
	ctx context.Context, v *group.View, logs *lag.Logs, offsets []api.GroupOffset, visible visibility,
) (waits []string) {
	if v.Type == group.ShareType {
		own := c.Metadata.Image().Config(metadata.Resource{Type: metadata.GroupResource, Name: v.Group})
		keys := c.API.Config.Load().ResolveShareGroup(own)
		if waits = logs.QueueWaits(v, c.Now(), visible(acl.Topic, keys.DeadLetterTopic)); !keys.ReadCommitted {
			return waits
		}
	}
	named := func(id string) bool { return visible(acl.TransactionalID, id) }
	return append(waits, c.transactionWaits(ctx, v, offsets, named)...)
}

// checkQueues adds the partitions of this node whose dead letters fail. The cause names a group and
// a topic, so only a client that may describe the cluster gets it.
func (c *Components) checkQueues(b *health.Builder, causes bool) {
	img, seen := c.Metadata.Image(), map[kafka.TopicPartition]bool{}
	for _, s := range c.API.Shares.Statuses() {
		topic := img.TopicByID(s.Partition.Topic)
		if s.DeadLetterError == "" || topic == nil || seen[s.Partition] {
			continue
		}
		why := "a share group keeps the records that it has given up"
		if seen[s.Partition] = true; causes {
			why = fmt.Sprintf("group %q: %s", clip(s.Group), s.DeadLetterError)
		}
		b.Add(health.Finding{Kind: &health.DeadLetters, Topic: topic.Name, Partition: s.Partition.Partition, Why: why})
	}
}
