package group

import (
	"chronik/internal/base/kafka"
	"chronik/internal/coord/coordinator"
)

// The coordinator stores offsets that no client has sent, so that a member does not start by
// auto.offset.reset: in new_partitions.go, quiet_partitions.go and young_topics.go, and for a pause
// or reset. Such an offset says nothing about the group's progress: a member may be assigned a
// changelog, and never commit there. So it has a mark, which the next commit in the partition
// replaces together with the offset.

// writeOffset stores an offset on the coordinator's own initiative. It is marked, unless it
// replaces one that is not.
func (m *Machine) writeOffset(tx *coordinator.Tx, group, topic string, at Position) {
	old := m.offset(group, topic, at.Partition.Partition)
	c := m.unsent(tx, at)
	c.marked = m.limits().Marks && (old == nil || !old.isOf(at.Partition.Topic) || old.marked)
	m.appendOffset(tx, group, topic, c)
}

// writeReset stores an offset that an operator has chosen. It is not marked.
func (m *Machine) writeReset(tx *coordinator.Tx, group, topic string, at Position) {
	delete(m.checks.replaced, groupPartition{group, topicPartition{topic, at.Partition.Partition}})
	m.appendOffset(tx, group, topic, m.unsent(tx, at))
}

// unsent returns an offset that no client has sent, so it has neither a leader epoch nor metadata.
func (m *Machine) unsent(tx *coordinator.Tx, at Position) committed {
	return committed{
		partition: at.Partition.Partition, offset: at.Offset, leaderEpoch: kafka.NoLeaderEpoch,
		commitTime: tx.Millis(), expireTime: -1, topicID: at.Partition.Topic,
	}
}

func (m *Machine) appendOffset(tx *coordinator.Tx, group, topic string, c committed) {
	limits := m.limits()
	m.date(&limits, topic, &c)
	c.place = m.txns.next()
	m.putOffset(group, topic, c)
	tx.Append(offsetRecord(group, topic, &c))
}

// deletable reports whether an operator may delete an offset in a topic that members subscribe to.
// During a pause or reset, a member that gets the partition back depends on it.
func (m *Machine) deletable(group, topic string, partition int32) bool {
	c := m.offset(group, topic, partition)
	if c == nil || !c.marked || m.unstable(group, topic, partition) {
		return false
	}
	w := m.withheld[group]
	return !w.active() && (w == nil || w.settled) && (m.paused == nil || !m.paused(group))
}
