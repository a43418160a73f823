package groupapi

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"time"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/bounds"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/group"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
	"chronik/internal/node/observe/lag"
	"chronik/internal/node/observe/metrics"
)

// visibleRefusals returns the recent refusals, apart from those in topics that the client may not
// describe. A missing permission remains, without the name of its topic.
func visibleRefusals(r *web.Request) (all []api.ClientRefusal, missing string) {
	all, missing = r.ClientRefusals()
	topics := r.Describable(acl.Topic)
	for i, e := range all {
		if e.Error == kafka.ErrTopicAuthorizationFailed.Name && !topics(e.Topic) {
			all[i].Topic = ""
		}
	}
	return slices.DeleteFunc(all, func(e api.ClientRefusal) bool { return e.Topic != "" && !topics(e.Topic) }), missing
}

// addCauses adds the causes of a group's lag to its description.
func (a *API) addCauses(r *web.Request, v *group.View, g *api.GroupView) {
	c := lag.Case{View: v, Shown: g}
	c.Refusals, c.RefusalsMissing = visibleRefusals(r)
	a.explain(r.Context(), c)
}

// explain adds the causes to c.Shown. c has the group and the refusals.
func (a *API) explain(ctx context.Context, c lag.Case) {
	c.Image = a.Metadata.Image()
	c.Now = time.Now()
	c.Expiry = a.expiries()
	g := c.Shown
	if c.View.Type == group.ShareType {
		g.Causes = append(c.FailedLogins(), c.Refused()...)
		return
	}
	c.LeaderLogs = a.logsBelow(ctx, c.Image, g.Offsets)
	c.FirstTimes = func(spans []bounds.Span) map[bounds.Span]int64 { return a.Bounds.FirstTimes(ctx, spans) }
	g.Causes, g.RuledOut, g.NotRuledOut = c.Explain()
	g.Causes = append(ignoredPause(&g.GroupRow), g.Causes...)
	g.Notes = c.Notes()
}

// logsBelow asks the leaders for the logs that seem to end below a committed offset.
func (a *API) logsBelow(
	ctx context.Context, img *metadata.Image, offsets []api.GroupOffset,
) map[kafka.TopicPartition]bounds.Bounds {
	var ids []kafka.TopicPartition
	for _, o := range offsets {
		if t := img.Topic(o.Topic); t != nil && o.End >= 0 && o.Offset > o.End {
			ids = append(ids, t.TopicPartition(o.Partition))
		}
	}
	return a.Bounds.OfLogs(ctx, ids)
}

// withRefusals adds to the error for an unknown group why its clients have failed to create it.
func (a *API) withRefusals(r *web.Request, name string, err error) error {
	if err == nil || r.Forwarded() || web.RefusalOf(err).Status != http.StatusNotFound {
		return err
	}
	all, _ := visibleRefusals(r)
	texts := api.RefusalTexts(all, time.Now(), func(e *api.ClientRefusal) bool { return e.Group == name && name != "" })
	if texts == nil { // librdkafka joins no group until it can read one of its topics
		texts = api.RefusalTexts(all, time.Now(), func(e *api.ClientRefusal) bool { return lag.LacksTopic(a.Metadata.Image(), e) })
	}
	if texts == nil {
		return err
	}
	return web.Refuse(http.StatusNotFound,
		kafka.ErrGroupIDNotFound.With("there is no group %s, but these refused clients may want to join it: %s", name, strings.Join(texts, "; ")))
}

// expiries returns a function that tells how close retention is to a committed offset.
func (a *API) expiries() func(api.GroupOffset) lag.Expiry {
	img := a.Metadata.Image()
	return func(o api.GroupOffset) lag.Expiry {
		t := img.Topic(o.Topic)
		if t == nil || t.Partitions.At(o.Partition) == nil {
			return lag.Expiry{}
		}
		keys, _ := a.Kafka.Config.Load().ResolveTopic(t.Config)
		var size int64
		if keys.RetentionBytes >= 0 {
			size = a.LocalBytes(t.TopicPartition(o.Partition))
			if tier := t.Partitions.At(o.Partition).Tier; tier != nil && !tier.Copy {
				size = max(size, tier.Bytes)
			}
		}
		return lag.ExpiryOf(o, &keys, size)
	}
}

// abandonedAfter is how long after its last commit a group without a member for a topic no longer
// raises alerts about that topic.
const abandonedAfter = 24 * time.Hour

// inUse reports whether a group still reads the partition of an offset.
func inUse(v *group.View, o api.GroupOffset, now time.Time) bool {
	return now.Sub(o.Time) < abandonedAfter ||
		slices.ContainsFunc(v.Members, func(m group.MemberView) bool { return len(m.Partitions[o.Topic]) > 0 })
}

// endangered returns the groups with only those offsets whose records may be close to retention.
func endangered(logs *lag.Logs, views []group.View, now time.Time) (all []group.View) {
	for _, v := range views {
		if v.Type == group.ShareType {
			continue
		}
		var kept []group.OffsetView
		for i, o := range logs.Offsets(&v, now) {
			if lag.MayExpire(o, now) && inUse(&v, o, now) {
				kept = append(kept, v.Offsets[i])
			}
		}
		if v.Offsets = kept; kept != nil {
			all = append(all, v)
		}
	}
	return all
}

// timeForScrape reads the ages that must be exact: those of queues, and of endangered records.
func timeForScrape(ctx context.Context, logs *lag.Logs, views []group.View) {
	now := time.Now()
	if queues := lists.Filter(views, func(v group.View) bool { return len(v.Shares) > 0 }); len(queues) > 0 {
		logs.Time(ctx, queues...)
	}
	logs.Refine(ctx, now, endangered(logs, views, now))
}

// retentionSamples collects what retention has taken from a group, or is about to take.
func (a *API) retentionSamples(out metrics.Samples, logs *lag.Logs, v *group.View) {
	now, expiry := time.Now(), a.expiries()
	deleted, used := map[string]int64{}, map[string]float64{}
	for _, o := range logs.Offsets(v, now) {
		if !inUse(v, o, now) {
			continue
		}
		deleted[o.Topic] += o.Deleted
		if lag.MayExpire(o, now) {
			used[o.Topic] = max(used[o.Topic], expiry(o).Used)
		}
	}
	const absent = "Absent for topics that no member reads and in which the group has not committed for a day."
	for topic, n := range deleted {
		out.Gauge("chronik_group_deleted_unread_records",
			"Records between a group's committed offsets and the start of the logs, which it can no longer read. "+absent,
			n, "group", v.Group, "topic", topic)
		out.Fraction("chronik_group_retention_used_ratio",
			"The part of retention.ms or retention.bytes that a group's oldest unread record has used; it may be deleted from 1 on. "+
				"0 for a group that commits and is near the end. "+absent,
			used[topic], "group", v.Group, "topic", topic)
	}
}
