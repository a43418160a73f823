package group

import (
	"cmp"
	"encoding/binary"
	"hash/fnv"
	"maps"
	"slices"
	"strings"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/coord/coordinator"
	"chronik/internal/coord/group/assign"
)

// advance applies a member's update, computes a new target assignment for the group if necessary,
// and moves the member towards its target. It returns the member before and after the change. If a
// new member replaces a static member, before has the replaced member's state.
func (m *Machine) advance(tx *coordinator.Tx, g *consumerGroup, j memberUpdate) (before, after *consumerMember) {
	m.followPause(tx, g.id)
	before = j.old
	if before == nil {
		before = &consumerMember{id: j.next.id, rebalanceTimeout: -1}
	}
	if j.replaced != nil {
		before = m.replace(tx, g, j.replaced, j.next.id)
	}
	resubscribed := !slices.Equal(before.topics, j.next.topics) || before.regex != j.next.regex
	if resubscribed {
		m.naming(tx, g.id, j.next.topics)
		if j.next.regex != "" {
			m.naming(tx, g.id, m.matching(g, j.next.regex))
		}
	}
	if j.next != j.old {
		g.put(j.next)
	}
	if !before.sameMetadata(j.next) {
		tx.Append(memberRecord(g.id, j.next))
	}
	m.subscribe(tx, g, before.regex, j.next.regex)
	if g.epoch == 0 || resubscribed {
		g.startEpoch(m, tx, j.cause(resubscribed))
	} else if g.stale {
		m.refresh(tx, g)
	}
	if g.epoch > g.targetEpoch {
		m.retarget(tx, g)
	}
	if j.next.reconciledTo(g.targetEpoch) && !resubscribed {
		return before, j.next
	}
	s := subscriptions{g: g, topics: m.topics()}
	step := reconciliation{
		targetEpoch: g.targetEpoch, target: m.withheld[g.id].without(g.targets[j.next.id]),
		subscribed: s.of(j.next), resubscribe: resubscribed,
		free:  func(tp kafka.TopicPartition) bool { return g.free(tp, j.next.id) },
		owned: j.owned, ownedKnown: j.known,
	}
	after = step.step(j.next)
	if !j.next.sameAssignment(after) {
		g.assertStep(&step, j.next, after)
		g.put(after)
		tx.Append(assignmentRecord(g.id, after))
		if m.history.inProgress(g.id) && g.settled() {
			m.history.end(tx, g.id, g.epoch)
		}
	}
	return before, after
}

// base returns a copy of the member that the update changes or replaces, or else a new member.
func (j *memberUpdate) base(id string) consumerMember {
	switch {
	case j.old != nil:
		return *j.old
	case j.replaced != nil:
		next := *j.replaced
		next.id, next.epoch, next.previousEpoch = id, 0, 0
		return next
	}
	return consumerMember{id: id, rebalanceTimeout: -1}
}

// cause returns why the update starts a new group epoch.
func (j *memberUpdate) cause(resubscribed bool) Rebalance {
	r := Rebalance{Cause: "member joined", Member: j.next.id, Client: j.next.client(), Reason: j.reason}
	switch {
	case j.replaced != nil:
		r.Cause = "static member was replaced by one with another subscription"
	case j.old != nil && resubscribed:
		r.Cause = "member changed its subscription"
	}
	return r
}

func (mb *consumerMember) client() string { return clientOf(mb.clientID, mb.clientHost) }

// replace transfers the assignment and target assignment of a static member to a new process with
// the same group.instance.id, which starts at epoch 0. It returns the new member.
func (m *Machine) replace(tx *coordinator.Tx, g *consumerGroup, old *consumerMember, id string) *consumerMember {
	next := *old
	next.id, next.epoch, next.previousEpoch = id, 0, 0
	target := g.targets[old.id]
	g.memberTombstones(tx, old.id)
	cancelTimers(tx, g.id, old.id)
	g.remove(old.id)
	g.put(&next)
	g.targets[id] = target
	tx.Append(memberRecord(g.id, &next))
	tx.Append(targetRecord(g.id, id, target))
	tx.Append(assignmentRecord(g.id, &next))
	return &next
}

// sameMetadata reports whether two versions of a member have the same memberRecord.
func (mb *consumerMember) sameMetadata(o *consumerMember) bool {
	if mb.id != o.id || !sameString(mb.instance, o.instance) || !sameString(mb.rack, o.rack) || !sameString(mb.assignor, o.assignor) ||
		mb.clientID != o.clientID || mb.clientHost != o.clientHost || mb.regex != o.regex || mb.rebalanceTimeout != o.rebalanceTimeout ||
		!slices.Equal(mb.topics, o.topics) || (mb.classic == nil) != (o.classic == nil) {
		return false
	}
	return mb.classic == nil || mb.classic.sessionTimeout == o.classic.sessionTimeout &&
		(&member{protocols: mb.classic.protocols}).matches(o.classic.protocols)
}

func sameString(a, b *string) bool { return a == b || a != nil && b != nil && *a == *b }

func (g *consumerGroup) startEpoch(m *Machine, tx *coordinator.Tx, why Rebalance) {
	if g.stale {
		m.resolveAll(tx, g)
	}
	g.epoch++
	hashes := m.hashTopics(g)
	g.hash, g.partitionsHash, g.stale = hashes.all, hashes.partitions, false
	tx.Append(epochRecord(g))
	if g.legacy { // the hash replaces the record of subscribed topics that Kafka wrote before 4.1
		g.legacy = false
		tx.Append(tombstone(partitionMetadataKind, g.id))
	}
	m.history.begin(tx, g.id, g.epoch, why)
	m.logger.Debug("new group epoch", "group", g.id, "epoch", g.epoch, "cause", why.Cause, "member", why.Member)
}

// refresh resolves the subscriptions again and starts a new group epoch if the result has changed.
// If only racks have changed, it waits until no replica of the subscribed topics is moving, so that
// the group rebalances once instead of once for each partition.
func (m *Machine) refresh(tx *coordinator.Tx, g *consumerGroup) {
	changed := m.resolveAll(tx, g)
	hashes := m.hashTopics(g)
	if changed == "" && (hashes.all == g.hash || hashes.moving && hashes.partitions == g.partitionsHash) {
		g.partitionsHash, g.stale = hashes.partitions, false
		return
	}
	changed = cmp.Or(changed, "a subscribed topic was created, deleted or extended, or its replicas are in other racks")
	g.startEpoch(m, tx, Rebalance{Cause: "topics changed", Reason: changed})
}

// retarget computes the target assignment for the group epoch and writes the changed targets to the
// log.
func (m *Machine) retarget(tx *coordinator.Tx, g *consumerGroup) {
	limits := m.limits()
	c := limits.Consumer(g.id)
	name := m.assignorOf(g)
	assignor := assign.ByName(name)
	if assignor == nil || !slices.Contains(c.Assignors, name) { // the configuration has changed
		assignor = assign.ByName(c.Assignors[0])
	}
	in := m.assignInput(g)
	out := assignor.Assign(in)
	g.unstorable = nil
	for i := range in.Members {
		id := in.Members[i].ID
		old, known := g.targets[id]
		if known && old.Equal(out[i]) {
			continue
		}
		if size := assignmentBytesMax(g.id, id, out[i]); size > limits.RecordMaxBytes {
			m.logger.Error("assignment too large, removing the member: increase max.message.bytes of __consumer_offsets", "group", g.id,
				"member", id, "partitions", out[i].Len(), "bytes", size, "recordBytesMax", limits.RecordMaxBytes)
			put(&g.unstorable, id, size)
			continue
		}
		g.targets[id] = out[i]
		tx.Append(targetRecord(g.id, id, out[i]))
	}
	g.targetEpoch = g.epoch
	tx.Append(g.targetEpochRecord())
}

// assignInput returns the input of the assignor.
func (m *Machine) assignInput(g *consumerGroup) assign.Input {
	s := subscriptions{g: g, topics: m.topics()}
	in := assign.Input{Members: make([]assign.Member, 0, len(g.order))}
	for _, id := range g.order {
		mb := g.members[id]
		row := assign.Member{ID: id, Instance: mb.instance, Topics: s.of(mb), Target: g.targets[id]}
		row.Rack = kafka.OrEmpty(mb.rack)
		in.Members = append(in.Members, row)
	}
	for _, id := range slices.SortedFunc(maps.Keys(s.seen), assign.Compare) {
		_, partitions, racks, _ := s.topics.Topic(s.seen[id])
		in.Topics = append(in.Topics, assign.Topic{ID: id, Partitions: partitions, Racks: racks})
	}
	return in
}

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
	partitions int64 // hash of the IDs and partitions of the subscribed topics
	all        int64 // like partitions, but includes the replicas' racks if any member has a rack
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
	time    int64    // when the topics were resolved, in milliseconds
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
	for _, mb := range g.members { // map order does not matter here
		if mb.regex != "" {
			patterns = append(patterns, mb.regex)
		}
	}
	return lists.Set(patterns)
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

// matching returns the topics that match a regular expression and that the group may describe.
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
