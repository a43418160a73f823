package group

import (
	"encoding/binary"
	"hash/fnv"
	"maps"
	"slices"
	"strings"

	"chronik/internal/base/kafka"
	"chronik/internal/coord/coordinator"
	"chronik/internal/coord/group/assign"
)

// subscriptions resolves the members' subscriptions. Members with equal subscriptions share the
// result.
type subscriptions struct {
	g      *consumerGroup
	topics Topics
	shared map[subscriptionKey][]kafka.TopicID
	known  map[string][]kafka.TopicID
	seen   map[kafka.TopicID]string // names of all resolved topics
}

// subscriptionKey identifies a subscription by its shared list of topics; see
// consumerGroup.internTopics.
type subscriptionKey struct {
	regex  string
	topics *string
	n      int
}

func subscriptionKeyOf(mb *consumerMember) subscriptionKey {
	l := subscriptionKey{regex: mb.regex, n: len(mb.topics)}
	if l.n > 0 {
		l.topics = &mb.topics[0]
	}
	return l
}

// of returns the IDs of the existing topics that a member subscribes to, in ascending order.
func (s *subscriptions) of(mb *consumerMember) []kafka.TopicID {
	same := subscriptionKeyOf(mb)
	if ids, ok := s.shared[same]; ok {
		return ids
	}
	key := mb.regex + "\x00" + strings.Join(mb.topics, "\x00")
	if ids, ok := s.known[key]; ok {
		s.shared[same] = ids
		return ids
	}
	if s.known == nil {
		s.known, s.shared, s.seen = map[string][]kafka.TopicID{}, map[subscriptionKey][]kafka.TopicID{}, map[kafka.TopicID]string{}
	}
	var ids []kafka.TopicID
	for _, names := range [...][]string{mb.topics, s.g.regexes[mb.regex].topics} {
		for _, name := range names {
			if id, ok := s.topics.ID(name); ok {
				ids = append(ids, id)
				s.seen[id] = name
			}
		}
	}
	slices.SortFunc(ids, assign.Compare)
	ids = slices.Compact(ids)
	s.known[key], s.shared[same] = ids, ids
	return ids
}

// topicHashes are hashes of everything that the assignment depends on apart from the members; 0
// without subscribed topics. Kafka computes its hash differently, but the two are never compared.
type topicHashes struct {
	partitions int64 // covers the IDs and partitions of the subscribed topics
	all        int64 // also covers the replicas' racks if any member has a rack
	moving     bool  // racks are hashed and may change again: replicas are moving
}

func (m *Machine) hashTopics(g *consumerGroup) topicHashes {
	s := subscriptions{g: g, topics: m.topics()}
	anyRack := false
	for _, id := range g.order {
		mb := g.members[id]
		s.of(mb)
		anyRack = anyRack || mb.rack != nil && *mb.rack != ""
	}
	if len(s.seen) == 0 {
		return topicHashes{}
	}
	h, withoutRacks, moving := fnv.New64a(), fnv.New64a(), false
	var buf []byte
	for _, id := range slices.SortedFunc(maps.Keys(s.seen), assign.Compare) {
		_, partitions, racks, _ := s.topics.Topic(s.seen[id])
		if !anyRack { // the assignors ignore racks then, so moving replicas needs no new epoch
			racks = nil
		}
		buf = append(append(buf[:0], id[:]...), s.seen[id]...)
		buf = binary.BigEndian.AppendUint32(append(buf, 0), uint32(partitions))
		_, _ = withoutRacks.Write(buf)
		moving = moving || racks != nil && s.topics.Moving(s.seen[id])
		for _, row := range racks {
			buf = binary.BigEndian.AppendUint32(buf, uint32(len(row)))
			for _, rack := range row {
				buf = append(append(buf, rack...), 0)
			}
		}
		_, _ = h.Write(buf)
	}
	return topicHashes{int64(withoutRacks.Sum64()), int64(h.Sum64()), moving}
}

// resolvedRegex has the topics that match a regular expression of the group's members. It is
// immutable.
type resolvedRegex struct {
	topics  []string // sorted
	version int64    // metadata offset at which the topics were resolved
	time    int64    // milliseconds
}

// subscribe updates the group's regular expressions after a member has changed its expression. A
// new expression is resolved immediately, whereas Kafka resolves it in the background.
func (m *Machine) subscribe(tx *coordinator.Tx, g *consumerGroup, old, next string) {
	if old == next {
		return
	}
	g.dropUnusedRegexes(tx)
	if _, known := g.regexes[next]; next != "" && !known {
		m.resolve(tx, g, next)
	}
}

// usedRegexes returns the regular expressions of the members, sorted.
func (g *consumerGroup) usedRegexes() (patterns []string) {
	for _, mb := range g.members { // in any order
		if mb.regex != "" {
			patterns = append(patterns, mb.regex)
		}
	}
	return sortedSet(patterns)
}

func (g *consumerGroup) dropUnusedRegexes(tx *coordinator.Tx) {
	used := g.usedRegexes()
	for _, pattern := range slices.Sorted(maps.Keys(g.regexes)) {
		if _, ok := slices.BinarySearch(used, pattern); !ok {
			delete(g.regexes, pattern)
			tx.Append(tombstone(regexKind, g.id, pattern))
		}
	}
}

// resolve updates the topics of a regular expression and reports whether they have changed.
func (m *Machine) resolve(tx *coordinator.Tx, g *consumerGroup, pattern string) bool {
	topics := m.topics()
	old, known := g.regexes[pattern]
	r := resolvedRegex{topics: m.matching(g, pattern), version: int64(topics.Offset()), time: tx.Millis()}
	if known && slices.Equal(old.topics, r.topics) {
		return false
	}
	rec := regexRecord(g.id, pattern, r)
	if limit := m.limits().RecordMaxBytes; rec.Size() > limit {
		m.logger.Error("too many topics match a subscription, keeping the previous ones: increase max.message.bytes of __consumer_offsets", "group", g.id,
			"expression", pattern, "topics", len(r.topics), "recordBytesMax", limit)
		return false
	}
	g.regexes[pattern] = r
	tx.Append(rec)
	return true
}

// matching returns the topics that match a regular expression and that the group may read.
func (m *Machine) matching(g *consumerGroup, pattern string) []string {
	topics := m.patterns.Resolve(pattern, m.topics())
	if g.permissions.MayDescribe == nil {
		return topics
	}
	return slices.DeleteFunc(slices.Clone(topics), func(topic string) bool { return !g.permissions.MayDescribe(topic) })
}

// resolveAll updates the topics of all regular expressions and returns a description of the change;
// "" if there is none.
func (m *Machine) resolveAll(tx *coordinator.Tx, g *consumerGroup) (changed string) {
	for _, pattern := range g.usedRegexes() {
		if m.resolve(tx, g, pattern) {
			changed = "the topics that match " + pattern
		}
	}
	return changed
}
