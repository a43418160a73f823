package group

import (
	"math"
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/coord/coordinator"
)

// Committed offsets expire by KIP-211, but not before the data that they refer to. An offset is
// unused
//
//   - since the group became empty, if the group has no members;
//   - since the commit, if a stable group does not subscribe to the topic, or the consumer is not a
//     member of a group.
//
// It expires once it has been unused for the topic's retention.ms plus offsets.retention.minutes.
// The offset does not expire if the topic has unlimited retention or the partition still has the
// record, which may be much newer than the commit.
//
// That alone would keep the groups of a compacted topic forever. So offsets also expire once their
// whole group has had no members and no new records in the log for Limits.MaxIdle. That counts from
// the record's timestamp, not from the commit time, so a restore starts the period again. By
// default, a limited number of groups is exempt; see expiry_spared.go.
//
// Commits of versions 2 to 4 can have an expiry time of their own. Offsets of a rebalancing classic
// group do not expire, nor does a retry position (retries.go). A group without members and offsets
// is removed. Nothing of a paused group expires: its members may return, and must find it as it
// was.

// stepRecords is the number of records after which an operation leaves the rest of its work to a
// follow-up operation, so that other operations can run.
const stepRecords = 1000

var expiryKey = coordinator.TimerKey{Kind: "expiry"}

func (g *classic) expiryBase(c *committed) (since int64, ok bool) {
	switch {
	case g.protocolType == "": // the group only has offsets
		return c.commitTime, true
	case g.state == Empty && g.stateSince >= 0:
		return g.stateSince, true
	case g.state == Empty, g.state == Stable && g.isConsumer() && g.subscribed != nil:
		return c.commitTime, true
	}
	return 0, false
}

// removable returns false while a client that was given a member ID may still join.
func (g *classic) removable() bool { return g.state == Empty && len(g.pendingJoin) == 0 }

// scheduleExpiry schedules the next check for expired offsets.
func (m *Machine) scheduleExpiry(tx *coordinator.Tx) {
	if every := m.limits().OffsetsRetentionCheck; every > 0 {
		tx.After(expiryKey, every, func(tx *coordinator.Tx) {
			m.expireProducers(tx.Confirmed().UnixMilli())
			m.expireGroups(tx, m.groupIDs(), m.spared())
		})
	}
}

// stepGroups is the number of groups that one operation checks for expired offsets.
const stepGroups = 500

// expireGroups checks groups in steps, and then schedules the next check. Each step looks up a
// topic's settings once: a lookup for each old offset would stall commits for seconds.
func (m *Machine) expireGroups(tx *coordinator.Tx, ids []string, spared map[groupTopic]bool) {
	limits := m.limits()
	limits.DataRetention = oncePerTopic(limits.DataRetention)
	if limits.MaxIdle != nil {
		limits.MaxIdle = oncePerTopic(limits.MaxIdle)
	}
	for i, id := range ids {
		if i == stepGroups || tx.Appended() >= stepRecords {
			tx.After(expiryKey, 0, func(tx *coordinator.Tx) { m.expireGroups(tx, ids[i:], spared) })
			return
		}
		m.expireGroup(tx, id, &limits, spared)
	}
	m.scheduleExpiry(tx)
}

func oncePerTopic(lookup func(topic string) time.Duration) func(string) time.Duration {
	known := map[string]time.Duration{}
	return func(topic string) time.Duration {
		d, ok := known[topic]
		if !ok {
			d = lookup(topic)
			known[topic] = d
		}
		return d
	}
}

func (m *Machine) expireGroup(tx *coordinator.Tx, id string, limits *Limits, spared map[groupTopic]bool) {
	g := m.groupOf(id)
	if g == nil || m.paused != nil && m.paused(id) {
		return
	}
	now := tx.Confirmed().UnixMilli()
	abandoned := m.abandonedTopics(id, now, limits)
	displaced := false
	n := m.dropOffsets(tx, id, func(topic string, c *committed) bool {
		since, ok := g.expiryBase(c)
		switch {
		case m.unstable(id, topic, c.partition), m.coversLetters(id, c, limits):
			return false
		case limits.Follows && c.origin == byFollowing:
			return false
		case abandoned[topic] && !spared[groupTopic{id, topic}]:
			displaced = limits.SparesIdle
			return true
		case !ok || g.subscribesTo(topic):
			return false
		case c.expireTime >= 0:
			return now >= c.expireTime
		}
		return limits.expired(topic, c, time.Duration(now-since)*time.Millisecond)
	})
	if n > 0 {
		m.logger.Info("committed offsets expired", "group", id, "partitions", n, "retention", limits.OffsetsRetention,
			"maxIdleReached", abandoned != nil)
	}
	if displaced && m.displaced != nil && m.epochOf(id) > oneRunEpochs {
		tx.OnCommit(func() { m.displaced(id) })
	}
	if m.offsets[id] == nil && g.removable() {
		m.removeGroup(tx, id)
		m.logger.Debug("removed group without members and offsets", "group", id)
	}
}

// expired reports whether an offset that has been unused for this long can be removed.
func (l *Limits) expired(topic string, c *committed, unused time.Duration) bool {
	if l.OffsetsRetention < 0 || unused < l.OffsetsRetention {
		return false
	}
	if kept := l.DataRetention(topic); kept < 0 || unused-l.OffsetsRetention < kept {
		return false
	}
	return l.HasRecord == nil || !l.HasRecord(kafka.TopicPartition{Topic: c.topicID, Partition: c.partition}, c.offset)
}

// dataRetention returns how long a topic keeps its records; -1 if unlimited or unknown, so that no
// offsets expire.
func (s *Service) dataRetention(name string) time.Duration {
	topic := s.opts.Store.Image().Topic(name)
	if topic == nil {
		return 0
	}
	c, _ := s.opts.Config.Load().ResolveTopic(topic.Config)
	if c.KeepsAll || !c.CleanupPolicy.Delete || c.RetentionMillis < 0 || c.RetentionMillis > math.MaxInt64/int64(time.Millisecond) {
		return -1
	}
	return time.Duration(c.RetentionMillis) * time.Millisecond
}

func (l *Limits) maxIdle(topic string) time.Duration {
	if l.MaxIdle == nil {
		return -1
	}
	return l.MaxIdle(topic)
}

// abandonedTopics returns the topics in which a group has been idle for too long.
func (m *Machine) abandonedTopics(id string, now int64, limits *Limits) (topics map[string]bool) {
	if m.offsets[id] == nil || !isIdle(m.groupOf(id)) {
		return nil
	}
	idle := now - m.ledger.find(id).used
	for _, t := range m.offsets[id].topics {
		if limit := limits.maxIdle(t.name); limit >= 0 && idle >= limit.Milliseconds() {
			put(&topics, t.name, true)
		}
	}
	return topics
}

const (
	// unlimitedRetention stands for retention.ms=-1 in the default of group.max.idle.ms.
	unlimitedRetention = 90 * 24 * time.Hour
	// followedIdleMin is the lowest limit in a standby, which renews unchanged offsets twice a day.
	followedIdleMin = 24 * time.Hour
)

// maxIdle implements Limits.MaxIdle.
func (s *Service) maxIdle(topic string) time.Duration {
	limit := s.opts.Config.Load().GroupMaxIdle
	if limit == 0 {
		limit = s.defaultMaxIdle(topic)
	}
	if limit >= 0 && s.opts.Store.Image().Follows() != "" {
		return max(limit, followedIdleMin)
	}
	return limit
}

// defaultMaxIdle gives a topic that keeps its records forever the offset retention that it would
// have with cleanup.policy=delete. In other topics, offsets expire after their records.
func (s *Service) defaultMaxIdle(name string) time.Duration {
	c := s.opts.Config.Load()
	img := s.opts.Store.Image()
	topic := img.Topic(name)
	if !img.FormationLevel().Has(compat.GroupMaxIdle) || c.OffsetsRetention < 0 || topic == nil || s.dataRetention(name) >= 0 {
		return -1
	}
	resolved, _ := c.ResolveTopic(topic.Config)
	if resolved.KeepsAll {
		return -1
	}
	retention := unlimitedRetention
	if millis := resolved.RetentionMillis; millis >= 0 && millis <= math.MaxInt64/int64(time.Millisecond) {
		retention = time.Duration(millis) * time.Millisecond
	}
	return c.OffsetsRetention + min(retention, math.MaxInt64-c.OffsetsRetention)
}
