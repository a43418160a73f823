package group

import (
	"time"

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
// The offset does not expire if the topic has unlimited retention or this node still has the
// record, which may be much newer than the commit.
//
// Commits of versions 2 to 4 can have an expiry time of their own. Offsets of a rebalancing classic
// group do not expire. A group without members and offsets is removed.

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

// removable is false while a client that has received a member ID can join with it.
func (g *classic) removable() bool { return g.state == Empty && len(g.pendingJoin) == 0 }

// scheduleExpiry schedules the next check for expired offsets.
func (m *Machine) scheduleExpiry(tx *coordinator.Tx) {
	if every := m.limits().OffsetsRetentionCheck; every > 0 {
		tx.After(expiryKey, every, func(tx *coordinator.Tx) {
			m.expireProducers(tx.Millis())
			m.expire(tx, "")
		})
	}
}

// expire checks the groups whose IDs sort after the given ID. After stepRecords records, a
// follow-up operation continues the work.
func (m *Machine) expire(tx *coordinator.Tx, after string) {
	for _, id := range m.groupIDs() {
		if id <= after && after != "" {
			continue
		}
		m.expireGroup(tx, id)
		if tx.Appended() >= stepRecords {
			tx.After(expiryKey, 0, func(tx *coordinator.Tx) { m.expire(tx, id) })
			return
		}
	}
	m.scheduleExpiry(tx)
}

func (m *Machine) expireGroup(tx *coordinator.Tx, id string) {
	g := m.groupOf(id)
	if g == nil {
		return
	}
	now, limits := tx.Millis(), m.limits()
	n := m.dropOffsets(tx, id, func(topic string, c *committed) bool {
		since, ok := g.expiryBase(c)
		switch {
		case !ok || g.subscribesTo(topic) || m.unstable(id, topic, c.partition):
			return false
		case c.expireTime >= 0:
			return now >= c.expireTime
		}
		return limits.expired(topic, c, time.Duration(now-since)*time.Millisecond)
	})
	if n > 0 {
		m.logger.Info("committed offsets expired", "group", id, "partitions", n, "retention", limits.OffsetsRetention)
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
