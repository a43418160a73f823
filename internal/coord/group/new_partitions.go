package group

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/coord/coordinator"
)

// A partition that is created after a group has subscribed to its topic is read from offset 0,
// whatever auto.offset.reset is. Suppose that a topic grows from 4 to 8 partitions, and producers
// write 500 records to partition 7 before the consumers refresh their metadata. With "latest",
// these records would be skipped. So the coordinator commits offset 0 when the partition appears in
// the metadata, or when a client fetches its committed offset, whichever is first. An existing
// committed offset is never replaced.
//
// A partition that is restored with the records of a deleted topic is not new. A group that had no
// offset in it may have started after these records.

// newPartitions determines which partitions are new to the groups of a machine. It depends only on
// the order of metadata changes, not on time.
type newPartitions struct {
	// known is the latest view of the metadata that is fully processed: all groups have start
	// offsets for its partitions, except in the topics in pending. It is nil until the machine is
	// loaded.
	known Topics
	// pending has the topics for which groups still need start offsets, with their first new
	// partition.
	pending map[string]int32
	// mark is the last metadata offset that was written to the log for the next coordinator. A
	// partition created after the mark is new to every group in the log that reads its topic.
	// NoOffset if the log has no mark.
	mark kafka.Offset
	// due reports whether the log needs a new mark, because groups received start offsets or
	// subscribed to partitions after the last mark.
	due bool
}

// first returns the topic's first new partition; the number of partitions if none is new.
func (n *newPartitions) first(topics Topics, topic string) int32 {
	end := topics.Partitions(topic)
	if n.known == nil {
		return end
	}
	first := min(n.known.Partitions(topic), end)
	if before, _ := n.known.ID(topic); first > 0 {
		if id, _ := topics.ID(topic); id != before {
			first = 0
		}
	}
	if pending, ok := n.pending[topic]; ok {
		first = min(first, pending)
	}
	return first
}

// firstAfterMark returns the first of the topic's partitions that were created after the mark.
func (n *newPartitions) firstAfterMark(topics Topics, topic string) int32 {
	first := topics.Partitions(topic)
	for first > 0 && topics.Created(topic, first-1) > n.mark {
		first--
	}
	return first
}

// update adds the new partitions of the topics in a later view of the metadata.
func (n *newPartitions) update(names []string, now Topics) {
	for _, name := range names {
		if first := n.first(now, name); first < now.Partitions(name) {
			n.pending[name] = first
		} else {
			delete(n.pending, name)
		}
	}
	n.known = now
}

// reads reports whether a group reads a topic, that is, has a subscription or committed offsets for
// the topic. A group that never had members reads no topic, because its consumers choose their
// partitions themselves.
func (m *Machine) reads(group, topic string) bool {
	if c := m.consumer(group); c != nil {
		return m.offsets[group].topic(topic) != nil || c.subscribesTo(topic) ||
			slices.ContainsFunc(slices.Collect(maps.Keys(c.regexes)), func(pattern string) bool { return m.patterns.Matches(pattern, topic) })
	}
	if g, ok := m.groups[group].(*streamsGroup); ok {
		return m.offsets[group].topic(topic) != nil || g.subscribesTo(topic)
	}
	g := m.classics[group]
	if g == nil || !g.isConsumer() {
		return false
	}
	_, subscribed := g.subscribed[topic]
	return subscribed || m.offsets[group].topic(topic) != nil
}

// commitStarts commits offset 0 for the topic's partitions from first on, if the group reads the
// topic.
func (m *Machine) commitStarts(tx *coordinator.Tx, group, topic string, first int32) {
	topics := m.topics()
	end := topics.Partitions(topic)
	if g, ok := m.groups[group].(*shareGroup); ok && first < end && g.subscribesTo(topic) {
		m.addShareTopic(tx, g, topics, topic, first)
		return
	}
	if first >= end || !m.reads(group, topic) {
		return
	}
	if m.limits().Follows && anyFollowed(m.offsets[group].topic(topic)) {
		return
	}
	if m.startFrom(tx, group, topic, first) {
		m.newPartitions.due = true
	}
}

// startFrom commits offset 0 for the topic's partitions from first on that have no offset, and
// reports whether there were any.
func (m *Machine) startFrom(tx *coordinator.Tx, group, topic string, first int32) (started bool) {
	topics := m.topics()
	id, _ := topics.ID(topic)
	for p := first; p < topics.Partitions(topic); p++ {
		if c := m.offset(group, topic, p); c != nil && c.isOf(id) || m.unstable(group, topic, p) {
			continue
		}
		if topics.Restored(topic, p) {
			continue
		}
		m.writeOffset(tx, group, topic, Position{Partition: kafka.TopicPartition{Topic: id, Partition: p}})
		started = true
	}
	return started
}

// FetchStarts is like Fetch, but first commits the start offsets of new partitions. It serves
// consumers.
func (m *Machine) FetchStarts(tx *coordinator.Tx, group string, topics []FetchTopic) []FetchedTopic {
	if w := m.withheld[group]; w != nil && len(w.starts) > 0 {
		m.review(tx, group)
	}
	for i := range topics {
		name := topics[i].Name
		m.commitStarts(tx, group, name, m.newPartitions.first(m.topics(), name))
		m.findQuiet(group, name, m.quietOf(group, name))
	}
	return m.Fetch(group, topics)
}

// partitionsAdded commits the start offsets of new partitions for all groups that read the topics.
// now is the view of the metadata that has the partitions.
func (m *Machine) partitionsAdded(tx *coordinator.Tx, names []string, now Topics) {
	if now.Offset() <= m.newPartitions.known.Offset() {
		return
	}
	m.newPartitions.update(names, now)
	m.commitPending(tx, "")
}

// loadStarts commits the start offsets of partitions that were created since the mark in the log.
func (m *Machine) loadStarts(tx *coordinator.Tx) {
	m.newPartitions.known = m.topics()
	if len(m.classics)+len(m.groups) == 0 {
		return
	}
	if m.newPartitions.mark != kafka.NoOffset {
		for _, id := range m.groupIDs() {
			for _, topic := range m.topicsOf(id) {
				if first := m.newPartitions.firstAfterMark(m.newPartitions.known, topic); first < m.newPartitions.known.Partitions(topic) {
					m.newPartitions.pending[topic] = first
				}
			}
		}
	}
	m.newPartitions.due = m.newPartitions.mark == kafka.NoOffset
	m.commitPending(tx, "")
}

// topicsOf returns the topics that a group reads, sorted.
func (m *Machine) topicsOf(group string) []string {
	topics := map[string]struct{}{}
	if g := m.classics[group]; g != nil {
		maps.Copy(topics, g.subscribed)
	}
	if c := m.consumer(group); c != nil {
		for _, mb := range c.members { // map order does not matter here
			for _, name := range mb.topics {
				topics[name] = struct{}{}
			}
		}
		for pattern := range c.regexes { // map order does not matter here
			for _, name := range m.patterns.Resolve(pattern, m.topics()) {
				topics[name] = struct{}{}
			}
		}
	}
	if g, ok := m.groups[group].(*streamsGroup); ok && len(g.members) > 0 {
		for _, name := range g.topology.Inputs() {
			topics[name] = struct{}{}
		}
	}
	if g, ok := m.groups[group].(*shareGroup); ok {
		for _, mb := range g.members { // map order does not matter here
			for _, name := range mb.topics {
				topics[name] = struct{}{}
			}
		}
	}
	for topic := range m.offsets[group].all() {
		topics[topic] = struct{}{}
	}
	return slices.Sorted(maps.Keys(topics))
}

var startsKey = coordinator.TimerKey{Kind: "starts"}

// commitPending commits the pending start offsets of the groups whose IDs sort after the given ID;
// after stepRecords records, a follow-up operation continues the work. Finally it writes a mark if
// one is due.
func (m *Machine) commitPending(tx *coordinator.Tx, after string) {
	if topics := slices.Sorted(maps.Keys(m.newPartitions.pending)); len(topics) > 0 {
		if after == "" {
			m.offerPartitions(tx, topics)
		}
		for _, id := range m.groupIDs() {
			if id <= after && after != "" {
				continue
			}
			for _, topic := range topics {
				m.commitStarts(tx, id, topic, m.newPartitions.pending[topic])
			}
			if tx.Appended() >= stepRecords {
				tx.After(startsKey, 0, func(tx *coordinator.Tx) { m.commitPending(tx, id) })
				return
			}
		}
		tx.Cancel(startsKey)
		clear(m.newPartitions.pending)
	}
	if at := m.newPartitions.known.Offset(); m.newPartitions.due && at > max(m.newPartitions.mark, 0) {
		m.newPartitions.mark, m.newPartitions.due = at, false
		tx.Append(markRecord(at, tx.Millis()))
	}
}

// subscribing must be called before a group subscribes to topics. It first commits the pending
// start offsets of the groups that already read them, so that no existing partition counts as new
// for the new subscriber.
func (m *Machine) subscribing(tx *coordinator.Tx, names []string) {
	topics := m.topics()
	if m.newPartitions.known == nil || !slices.ContainsFunc(names, func(name string) bool {
		return m.newPartitions.firstAfterMark(topics, name) < topics.Partitions(name) || m.newPartitions.first(topics, name) < topics.Partitions(name)
	}) {
		return
	}
	m.newPartitions.update(topics.Names(), topics)
	for _, name := range names {
		if first, ok := m.newPartitions.pending[name]; ok {
			for _, id := range m.groupIDs() {
				m.commitStarts(tx, id, name, first)
			}
			m.offerPartitions(tx, []string{name})
			delete(m.newPartitions.pending, name)
		}
	}
	m.newPartitions.due = true
	m.commitPending(tx, "")
}

// The leader of a classic group assigns the partitions in its own metadata, which clients refresh
// every five minutes (metadata.max.age.ms). So the coordinator starts a rebalance when a topic has
// unassigned partitions. The coordinator first waits for rejoinAfter, because clients may notice
// the partitions themselves. It tries up to rejoinTries times and waits four times longer each
// time, because the leader may still have old metadata.
const (
	rejoinAfter = time.Second
	rejoinTries = 4
)

// offerPartitions schedules rebalances of the classic groups that subscribe to any of the topics.
func (m *Machine) offerPartitions(tx *coordinator.Tx, topics []string) {
	for _, id := range m.groupIDs() {
		g := m.classics[id]
		if g == nil || len(g.members) == 0 {
			continue
		}
		mine := false
		for _, topic := range topics {
			if _, ok := g.subscribed[topic]; ok {
				put(&g.grown, topic, struct{}{})
				mine = true
			}
		}
		if mine {
			m.rejoinLater(tx, g, rejoinAfter, rejoinTries)
		}
	}
}

func (m *Machine) rejoinLater(tx *coordinator.Tx, g *classic, after time.Duration, tries int) {
	tx.After(coordinator.TimerKey{Kind: "unassigned", A: g.id}, after, func(tx *coordinator.Tx) {
		if m.classics[g.id] != g || len(g.members) == 0 {
			return
		}
		if g.state != Stable {
			m.rejoinLater(tx, g, after, tries)
			return
		}
		topic, reader := g.unassigned(m.topics())
		if topic == "" {
			g.grown = nil
			return
		}
		g.leader = cmp.Or(reader, g.leader)
		if tries > 1 {
			m.rejoinLater(tx, g, 4*after, tries-1)
		}
		m.prepareRebalance(tx, g, Rebalance{Cause: "topics changed", Reason: "topic " + topic + " has unassigned partitions"})
	})
}

// unassigned returns the first topic in grown with an unassigned partition, and a member that reads
// the topic. That member should lead the next rebalance: it knows the new partition, because its
// fetch session makes it refresh its metadata (package kafkaapi). Both results are "" if there is
// no such topic.
func (g *classic) unassigned(topics Topics) (topic, reader string) {
	assigned, readers := map[string]map[int32]struct{}{}, map[string]string{}
	for _, mb := range g.members {
		for name, partitions := range assignedPartitions(mb.assignment) { // map order does not matter here
			if assigned[name] == nil {
				assigned[name], readers[name] = map[int32]struct{}{}, mb.id
			}
			for _, p := range partitions {
				assigned[name][p] = struct{}{}
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(g.grown)) {
		if _, ok := g.subscribed[name]; ok && len(assigned[name]) < int(topics.Partitions(name)) {
			return name, readers[name]
		}
	}
	return "", ""
}
