package group

import (
	"cmp"
	"maps"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/coord/coordinator"
	"chronik/internal/coord/group/assign"
)

// advance applies a member's update, computes a new target assignment for the group if necessary,
// and moves the member towards its target. It returns the member before and after the change. If a
// new member replaces a static member, before has the replaced member's state.
func (m *Machine) advance(tx *coordinator.Tx, g *consumerGroup, j memberUpdate) (before, after *consumerMember) {
	before = j.old
	if before == nil {
		before = &consumerMember{id: j.next.id, rebalanceTimeout: -1}
	}
	if j.replaced != nil {
		before = m.replace(tx, g, j.replaced, j.next.id)
	}
	resubscribed := !slices.Equal(before.topics, j.next.topics) || before.regex != j.next.regex
	if resubscribed {
		m.subscribing(tx, j.next.topics)
		if j.next.regex != "" {
			m.subscribing(tx, m.matching(g, j.next.regex))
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
		targetEpoch: g.targetEpoch, target: g.targets[j.next.id], subscribed: s.of(j.next), resubscribe: resubscribed,
		free:  func(tp kafka.TopicPartition) bool { return g.free(tp, j.next.id) },
		owned: j.owned, ownedKnown: j.known,
	}
	after = step.step(j.next)
	if !j.next.sameAssignment(after) {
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

// orEmpty returns a nullable string; "" for null.
func orEmpty(s *string) string {
	if s == nil {
		return ""
	}
	return *s
}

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
			if g.unstorable == nil {
				g.unstorable = map[string]int{}
			}
			g.unstorable[id] = size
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
		row.Rack = orEmpty(mb.rack)
		in.Members = append(in.Members, row)
	}
	for _, id := range slices.SortedFunc(maps.Keys(s.seen), assign.Compare) {
		_, partitions, racks, _ := s.topics.Topic(s.seen[id])
		in.Topics = append(in.Topics, assign.Topic{ID: id, Partitions: partitions, Racks: racks})
	}
	return in
}
