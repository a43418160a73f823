package groupapi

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
	"chronik/internal/base/wall"
	"chronik/internal/cluster/bounds"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/group"
	"chronik/internal/coord/share"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/node/observe/health"
	"chronik/internal/node/observe/lag"
)

func (a *API) lagFinder() lag.Finder {
	return struct {
		*bounds.Finder
		*lag.Leaders
	}{a.Bounds, a.ShareLeaders}
}

// waitsOf returns sentences about the causes of a group's delay that its coordinator does not know:
// open transactions, and the state of a queue at the partitions' leaders.
func (a *API) waitsOf(ctx context.Context, r *web.Request, v *group.View, logs *lag.Logs, offsets []api.GroupOffset) (waits []string) {
	if v.Type == group.ShareType {
		keys := a.keysOf(v.Group)
		named := seesDeadLetterTopic(r, v.Group, keys.DeadLetterTopic)
		waits = logs.QueueWaits(v, a.Now(), named)
		if waits = append(waits, a.queueRisks(v, &keys, offsets, named)...); !keys.ReadCommitted {
			return waits
		}
	}
	return append(waits, a.transactionWaits(ctx, v, offsets, r.Describable(acl.TransactionalID))...)
}

func (a *API) keysOf(group string) config.ShareGroups {
	own := a.Metadata.Image().Config(metadata.Resource{Type: metadata.GroupResource, Name: group})
	return a.Kafka.Config.Load().ResolveShareGroup(own)
}

// seesDeadLetterTopic reports whether a client may read the errors about a group's dead-letter
// topic. They contain the topic's name, which over Kafka is a key of the group's configuration.
func seesDeadLetterTopic(r *web.Request, group, topic string) bool {
	return r.MayRead(acl.DescribeConfigs, acl.Group, group) == nil && r.MayRead(acl.Describe, acl.Topic, topic) == nil
}

// shownCause returns an error about a group's dead-letter topic, if the client may read it.
func shownCause(r *web.Request, group, topic, cause string) string {
	if seesDeadLetterTopic(r, group, topic) {
		return cause
	}
	return "the cause is shown with the permissions DESCRIBE_CONFIGS on the group and DESCRIBE on its dead-letter topic"
}

// queueRisks returns sentences about settings that will stop a share group or lose its records. The
// sentences mention the dead-letter topic only if named is set.
func (a *API) queueRisks(v *group.View, keys *config.ShareGroups, offsets []api.GroupOffset, named bool) (waits []string) {
	img, cfg := a.Metadata.Image(), a.Kafka.Config.Load()
	failing := slices.ContainsFunc(offsets, func(o api.GroupOffset) bool { return o.Queue != nil && o.Queue.DeadLettersFail })
	if name := keys.DeadLetterTopic; name != "" && !failing && named {
		if err := a.checkDeadLetterTopic(name); err != nil {
			waits = append(waits, fmt.Sprintf("a dead-letter topic, without which dead records will fill its window: %v", err))
		}
	}
	for _, name := range lag.Endangered(v, offsets, wall.Confirmed(a.Kafka.Clock), func(topic string) time.Duration {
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

func (a *API) checkDeadLetterTopic(name string) error {
	if t := a.Metadata.Image().Topic(name); t != nil {
		return a.Kafka.Config.Load().CheckDeadLetterTopic(name, true, t.Config)
	}
	return a.Kafka.Config.Load().CheckDeadLetterTopic(name, false, nil)
}

// brokenGroupsMax limits the groups that DeadLetterProblems names.
const brokenGroupsMax = 5

// DeadLetterProblems reports dead-letter topics that are missing or unusable, even before a write
// to them has failed.
func (a *API) DeadLetterProblems(r *web.Request) []api.HealthProblem {
	var causes []string
	for group, topic := range kafkaapi.DeadLetterTopics(a.Metadata.Image()) {
		if err := a.checkDeadLetterTopic(topic); err != nil {
			causes = append(causes, fmt.Sprintf("group %q: %s", web.Clip(group), shownCause(r, group, topic, err.Error())))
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

// CheckHealth adds the problems of share groups in the partitions of this node. A cause names a
// group, so only a client that may describe the cluster gets it.
func (a *API) CheckHealth(r *web.Request, b *health.Builder) {
	type finding struct {
		kind *health.Kind
		id   kafka.TopicPartition
	}
	img, seen := a.Metadata.Image(), map[finding]bool{}
	add := func(kind *health.Kind, key share.Key, since time.Time, general, cause string) {
		topic := img.TopicByID(key.Partition.Topic)
		if topic == nil || seen[finding{kind, key.Partition}] {
			return
		}
		f := health.Finding{Kind: kind, Topic: topic.Name, Partition: key.Partition.Partition, Since: since, Why: general}
		if seen[finding{kind, key.Partition}] = true; r.DescribesCluster {
			f.Why = fmt.Sprintf("group %q: %s", web.Clip(key.Group), cause)
		}
		b.Add(f)
	}
	for _, s := range a.Shares.Statuses() {
		if s.DeadLetterError != "" {
			cause := shownCause(r, s.Key.Group, a.keysOf(s.Key.Group).DeadLetterTopic, s.DeadLetterError)
			add(&health.DeadLetters, s.Key, time.Time{}, "a share group keeps the records that it has given up", cause)
		}
	}
	const deleted, unread = "deleted by retention, compaction or a client, and count as dead", "no member reads the topic, and retention or compaction waits"
	for _, l := range a.Shares.Losses() {
		add(&health.QueueLoss, l.Key, l.First, "records were "+deleted, fmt.Sprintf("%d offsets were %s", l.Offsets, deleted))
	}
	for _, h := range a.Retention.Unread() {
		add(&health.QueueHold, h.Key, time.Time{}, unread, unread)
	}
	a.checkDisplaced(r, b)
}

func (a *API) checkDisplaced(r *web.Request, b *health.Builder) {
	d := a.Groups.Displaced()
	if d == nil {
		return
	}
	f := health.Finding{Kind: &health.OffsetsExpired, Why: "idle groups pile up, or use half of the group budget"}
	if r.DescribesCluster {
		f.Why += fmt.Sprintf("; the last to expire was %q, and the log names all", web.Clip(d.Group))
	}
	b.Add(f)
}
