package httpapi

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"chronik/internal/base/acl"
	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/bounds"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/group"
	"chronik/internal/coord/share"
	"chronik/internal/node/http/api"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/node/observe/health"
	"chronik/internal/node/observe/lag"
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
		waits = logs.QueueWaits(v, c.Now(), visible(acl.Topic, keys.DeadLetterTopic))
		if waits = append(waits, c.queueRisks(v, &keys, offsets, visible)...); !keys.ReadCommitted {
			return waits
		}
	}
	named := func(id string) bool { return visible(acl.TransactionalID, id) }
	return append(waits, c.transactionWaits(ctx, v, offsets, named)...)
}

// queueRisks returns what will stop a share group or lose its records, like [lag.Logs.QueueWaits].
func (c *Components) queueRisks(v *group.View, keys *config.ShareGroups, offsets []api.GroupOffset, visible visibility) (waits []string) {
	img, cfg := c.Metadata.Image(), c.API.Config.Load()
	failing := slices.ContainsFunc(offsets, func(o api.GroupOffset) bool { return o.Queue != nil && o.Queue.DeadLettersFail })
	if name := keys.DeadLetterTopic; name != "" && !failing && visible(acl.Topic, name) {
		if err := c.checkDeadLetterTopic(name); err != nil {
			waits = append(waits, fmt.Sprintf("a dead-letter topic, without which dead records will fill its window: %v", err))
		}
	}
	for _, name := range lag.Endangered(v, offsets, c.Now(), func(topic string) time.Duration {
		safe := time.Duration(math.MaxInt64)
		if t := img.Topic(topic); t != nil {
			keys, _ := cfg.ResolveTopic(t.Config)
			if keys.CleanupPolicy.Delete && !keys.KeepsAll && keys.RetentionMillis >= 0 {
				safe = clock.Millis(keys.RetentionMillis)
			}
			if keys.CleanupPolicy.Compact && !keys.KeepsAll {
				safe = min(safe, clock.Millis(keys.MinCompactionLagMillis))
			}
		}
		return safe
	}) {
		waits = append(waits, fmt.Sprintf("records of %s that retention or compaction may delete before they are finished; "+
			"set %s=true with `chronik group config`, or let the topic keep them longer", name, config.HoldKey))
	}
	return waits
}

func (c *Components) checkDeadLetterTopic(name string) error {
	if t := c.Metadata.Image().Topic(name); t != nil {
		return c.API.Config.Load().CheckDeadLetterTopic(name, true, t.Config)
	}
	return c.API.Config.Load().CheckDeadLetterTopic(name, false, nil)
}

// brokenGroupsMax limits the groups that deadLetterProblems names.
const brokenGroupsMax = 5

// deadLetterProblems reports broken dead-letter topics before a letter fails.
func (c *Components) deadLetterProblems() []api.HealthProblem {
	var causes []string
	for group, topic := range kafkaapi.DeadLetterTopics(c.Metadata.Image()) {
		if err := c.checkDeadLetterTopic(topic); err != nil {
			causes = append(causes, fmt.Sprintf("group %q: %v", clip(group), err))
		}
	}
	if more := len(causes) - brokenGroupsMax; more > 0 {
		causes = append(causes[:brokenGroupsMax], fmt.Sprintf("and %d more", more))
	}
	b := health.NewBuilder(kafka.NoLeader, nil)
	if causes != nil {
		b.Add(health.Finding{Kind: &health.DeadLetterTopic, Why: strings.Join(causes, "; ")})
	}
	return b.Problems()
}

// checkQueues adds the problems of share groups in the partitions of this node. A cause names a
// group and maybe a topic, so only a client that may describe the cluster gets it.
func (c *Components) checkQueues(b *health.Builder, causes bool) {
	type finding struct {
		kind *health.Kind
		id   kafka.TopicPartition
	}
	img, seen := c.Metadata.Image(), map[finding]bool{}
	add := func(kind *health.Kind, key share.Key, since time.Time, general, cause string) {
		topic := img.TopicByID(key.Partition.Topic)
		if topic == nil || seen[finding{kind, key.Partition}] {
			return
		}
		f := health.Finding{Kind: kind, Topic: topic.Name, Partition: key.Partition.Partition, Since: since, Why: general}
		if seen[finding{kind, key.Partition}] = true; causes {
			f.Why = fmt.Sprintf("group %q: %s", clip(key.Group), cause)
		}
		b.Add(f)
	}
	for _, s := range c.API.Shares.Statuses() {
		if s.DeadLetterError != "" {
			add(&health.DeadLetters, s.Key, time.Time{}, "a share group keeps the records that it has given up", s.DeadLetterError)
		}
	}
	const deleted, unread = "deleted by retention, compaction or a client, and count as dead", "no member reads the topic, and retention or compaction waits"
	for _, l := range c.API.Shares.Losses() {
		add(&health.QueueLoss, l.Key, l.First, "records were "+deleted, fmt.Sprintf("%d offsets were %s", l.Offsets, deleted))
	}
	for _, h := range c.Retention.Unread() {
		add(&health.QueueHold, h.Key, time.Time{}, unread, unread)
	}
}
