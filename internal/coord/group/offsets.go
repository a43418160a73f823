package group

import (
	"cmp"
	"iter"
	"slices"
	"unique"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/coord/coordinator"
)

// committed is a committed offset. The struct is kept small because a node can hold the offsets of
// many thousand groups.
type committed struct {
	offset      kafka.Offset
	commitTime  int64 // milliseconds
	expireTime  int64 // milliseconds; -1 to use the configured retention
	metadata    string
	topicID     kafka.TopicID
	partition   int32
	leaderEpoch kafka.LeaderEpoch // the epoch of the last consumed record; NoLeaderEpoch if unknown
	place       kafka.Offset      // orders this commit among the others in the log; see transactions.written
	origin      origin
	transacted  bool // this value or an earlier one came from a transaction with a record.Decision
	// step is Move.Step, and repeatedSeconds for how long before commitTime the offset was the
	// same. Neither is stored.
	step            uint16
	repeatedSeconds uint32
	// asOf is the partition's leader epoch at the commit, or at a later check; NoLeaderEpoch if
	// unknown, or neverInLog. See lowering.go.
	asOf kafka.LeaderEpoch
	// lowered means that an offset with a leader epoch was lowered, and that all commits since were
	// of records in the present log. It is not stored.
	lowered  bool
	marked   bool      // the coordinator has stored it by itself; see stored_offsets.go
	versions *versions // recent values, for backups; nil unless a transaction with a record.Decision committed this one
}

// origin says who has committed an offset.
type origin uint8

const (
	byClient    origin = iota
	byLink             // copied from the source of a link
	byFollowing        // copied from a followed cluster; see followed.go
)

// groupOffsets are the committed offsets of a group, sorted by topic.
type groupOffsets struct {
	topics        []topicOffsets
	count         int32
	metadataBytes uint32
}

// topicOffsets are the committed offsets of a topic, sorted by partition.
type topicOffsets struct {
	name       string
	partitions []committed
}

func (o *groupOffsets) find(topic string) (int, bool) {
	return slices.BinarySearchFunc(o.topics, topic, func(t topicOffsets, name string) int { return cmp.Compare(t.name, name) })
}

func (t *topicOffsets) find(partition int32) (int, bool) {
	return slices.BinarySearchFunc(t.partitions, partition, func(c committed, p int32) int { return cmp.Compare(c.partition, p) })
}

// topic returns the offsets of a topic; nil if there are none. The slice is valid until the next
// change.
func (o *groupOffsets) topic(name string) []committed {
	if o == nil {
		return nil
	}
	i, ok := o.find(name)
	if !ok {
		return nil
	}
	return o.topics[i].partitions
}

// at returns a committed offset; nil if there is none. The pointer is valid until the next change.
func (o *groupOffsets) at(topic string, partition int32) *committed {
	t := topicOffsets{partitions: o.topic(topic)}
	i, ok := t.find(partition)
	if !ok {
		return nil
	}
	return &t.partitions[i]
}

// all yields the offsets by topic and partition. The offsets must not change during the iteration.
func (o *groupOffsets) all() iter.Seq2[string, *committed] {
	return func(yield func(string, *committed) bool) {
		if o == nil {
			return
		}
		for i := range o.topics {
			for j := range o.topics[i].partitions {
				if !yield(o.topics[i].name, &o.topics[i].partitions[j]) {
					return
				}
			}
		}
	}
}

func (m *Machine) offset(group, topic string, partition int32) *committed {
	return m.offsets[group].at(topic, partition)
}

func (m *Machine) putOffset(group, topic string, c committed) {
	group = m.ledger.touch(group).id
	if c.transacted {
		m.ledger.transacted[group] = struct{}{}
	}
	o := m.offsets[group]
	if o == nil {
		o = &groupOffsets{}
		m.offsets[group] = o
	}
	i, ok := o.find(topic)
	if !ok {
		o.topics = slices.Insert(o.topics, i, topicOffsets{name: unique.Make(topic).Value()}) // groups share the names of topics
	}
	t := &o.topics[i]
	j, ok := t.find(c.partition)
	o.metadataBytes += uint32(len(c.metadata))
	if ok {
		o.metadataBytes -= uint32(len(t.partitions[j].metadata))
		c.transacted = c.transacted || t.partitions[j].transacted
		c.follows(&t.partitions[j])
		t.partitions[j] = c
		return
	}
	o.count++
	if n := len(t.partitions); n == cap(t.partitions) { // doubling would waste up to half of the memory
		t.partitions = append(slices.Grow([]committed(nil), n+1+n/8), t.partitions...)
	}
	t.partitions = slices.Insert(t.partitions, j, c)
}

func (m *Machine) deleteOffset(group, topic string, partition int32) {
	o := m.offsets[group]
	if o == nil {
		return
	}
	i, ok := o.find(topic)
	if !ok {
		return
	}
	t := &o.topics[i]
	if j, ok := t.find(partition); ok {
		o.count--
		o.metadataBytes -= uint32(len(t.partitions[j].metadata))
		t.partitions = slices.Delete(t.partitions, j, j+1)
	}
	if len(t.partitions) == 0 {
		o.topics = slices.Delete(o.topics, i, i+1)
	}
	if len(o.topics) == 0 {
		delete(m.offsets, group)
	}
}

// topicPartition is a partition of a topic by name.
type topicPartition struct {
	topic     string
	partition int32
}

// deleteOffsets removes the offsets of a group for which drop is true, including the pending
// offsets of open transactions.
func (m *Machine) deleteOffsets(tx *coordinator.Tx, group string, drop func(topic string, c *committed) bool) {
	m.dropOffsets(tx, group, drop)
	for _, p := range m.forgetPending(group, drop) {
		tx.Append(offsetTombstone(group, p.topic, p.partition))
	}
}

// dropOffsets removes the committed offsets of a group for which drop is true, and returns their
// number.
func (m *Machine) dropOffsets(tx *coordinator.Tx, group string, drop func(topic string, c *committed) bool) int {
	var removed []topicPartition
	for topic, c := range m.offsets[group].all() {
		if drop(topic, c) {
			removed = append(removed, topicPartition{topic, c.partition})
		}
	}
	for _, p := range removed {
		m.deleteOffset(group, p.topic, p.partition)
		tx.Append(offsetTombstone(group, p.topic, p.partition))
	}
	return len(removed)
}

// TopicDeleted removes the offsets and share groups' states of a deleted topic.
func (m *Machine) TopicDeleted(tx *coordinator.Tx, name string, id kafka.TopicID) {
	m.dropTopics(tx, coordinator.TimerKey{Kind: "topic-deleted", A: name, B: id.String()},
		func(o *groupOffsets) bool { return o.topic(name) != nil },
		func(topic string, c *committed) bool { return topic == name && c.isOf(id) },
		func(of kafka.TopicID) bool { return of == id })
}

func (c *committed) isOf(topic kafka.TopicID) bool { return c.topicID.IsZero() || c.topicID == topic }

// DropDeleted is like TopicDeleted, for all topics that were deleted while the groups had no
// coordinator.
func (m *Machine) DropDeleted(tx *coordinator.Tx, exists func(kafka.TopicID) bool) {
	deleted := func(id kafka.TopicID) bool { return !id.IsZero() && !exists(id) }
	m.dropTopics(tx, coordinator.TimerKey{Kind: "deleted-topics"},
		func(o *groupOffsets) bool {
			return slices.ContainsFunc(o.topics, func(t topicOffsets) bool {
				return slices.ContainsFunc(t.partitions, func(c committed) bool { return deleted(c.topicID) })
			})
		},
		func(_ string, c *committed) bool { return deleted(c.topicID) }, deleted)
}

// dropTopics removes the share states of deleted topics, and the offsets for which drop is true. It
// looks only at the groups whose offsets are affected, and at share groups.
func (m *Machine) dropTopics(tx *coordinator.Tx, key coordinator.TimerKey,
	affected func(*groupOffsets) bool, drop func(topic string, c *committed) bool, deleted func(kafka.TopicID) bool,
) {
	var ids []string
	for id, o := range m.offsets { // map order does not matter here
		if affected(o) {
			ids = append(ids, id)
		}
	}
	for id, g := range m.groups { // map order does not matter here
		if g, ok := g.(*shareGroup); ok && slices.ContainsFunc(g.states.Topics(), deleted) {
			ids = append(ids, id)
		}
	}
	inSteps(tx, key, lists.Set(ids), func(tx *coordinator.Tx, id string) {
		m.deleteOffsets(tx, id, drop)
		if g, ok := m.groups[id].(*shareGroup); ok {
			for _, topic := range g.states.Topics() {
				if deleted(topic) {
					g.states.DropTopic(tx, topic)
				}
			}
		}
	})
}

// inSteps visits groups. After writing stepRecords records it continues in a new operation, so that
// other operations can run.
func inSteps(tx *coordinator.Tx, key coordinator.TimerKey, ids []string, visit func(*coordinator.Tx, string)) {
	for i, id := range ids {
		if tx.Appended() >= stepRecords {
			tx.After(key, 0, func(tx *coordinator.Tx) { inSteps(tx, key, ids[i:], visit) })
			return
		}
		visit(tx, id)
	}
}

// DeleteOffsets removes committed offsets; in topics that the group subscribes to, only marked
// ones. It returns an error code for each partition, in the order of the request.
func (m *Machine) DeleteOffsets(tx *coordinator.Tx, group string, topics []FetchTopic) ([][]int16, error) {
	g := m.groupOf(group)
	if g == nil {
		return nil, kafka.ErrGroupIDNotFound.With("group %s not found", group)
	}
	if err := m.checkHasOffsets(group); err != nil {
		return nil, err
	}
	if c := m.classics[group]; c != nil && c.state != Empty && !c.isConsumer() {
		return nil, kafka.ErrNonEmptyGroup.With("group %s has members", group)
	}
	asked := func(topic string) bool {
		return slices.ContainsFunc(topics, func(t FetchTopic) bool { return t.Name == topic && len(t.Partitions) > 0 })
	}
	if err := m.checkRetries(group, asked); err != nil {
		return nil, err
	}
	codes := make([][]int16, len(topics))
	for i, t := range topics {
		codes[i] = make([]int16, len(t.Partitions))
		for j, p := range t.Partitions {
			if g.subscribesTo(t.Name) && !m.deletable(group, t.Name, p) {
				codes[i][j] = kafka.ErrGroupSubscribedToTopic.Code
			} else {
				m.declining(tx, group, t.Name)
				m.deleteOffsets(tx, group, func(topic string, c *committed) bool { return topic == t.Name && c.partition == p })
			}
		}
	}
	return codes, nil
}

// FetchTopic requests committed offsets of a topic. If ID is set, offsets of a deleted topic with
// the same name do not match.
type FetchTopic struct {
	Name       string
	ID         kafka.TopicID
	Partitions []int32
}

// FetchedTopic has committed offsets of a topic.
type FetchedTopic struct {
	Name       string
	Partitions []FetchedOffset
}

// FetchedOffset is a committed offset; offset and leader epoch are -1 if there is none.
type FetchedOffset struct {
	Partition   int32
	Offset      kafka.Offset
	LeaderEpoch kafka.LeaderEpoch
	Metadata    string
	Pending     bool // an open transaction has committed another offset for the partition
	Marked      bool // see OffsetView.Marked
	Deletable   bool // DeleteOffsets would remove it even if members subscribe to its topic
}

// Fetch returns committed offsets: those of the given topics, or all offsets if topics is nil. An
// unknown group has none.
func (m *Machine) Fetch(group string, topics []FetchTopic) []FetchedTopic {
	exists := m.groupOf(group) != nil
	if topics == nil {
		out := []FetchedTopic{}
		if !exists {
			return out
		}
		for topic, c := range m.offsets[group].all() {
			if len(out) == 0 || out[len(out)-1].Name != topic {
				out = append(out, FetchedTopic{Name: topic})
			}
			last := &out[len(out)-1]
			last.Partitions = append(last.Partitions, m.fetched(group, topic, c.partition, c))
		}
		return out
	}
	out := make([]FetchedTopic, len(topics))
	for i, t := range topics {
		out[i] = FetchedTopic{Name: t.Name, Partitions: make([]FetchedOffset, len(t.Partitions))}
		for j, p := range t.Partitions {
			var c *committed
			if exists {
				c = m.offset(group, t.Name, p)
			}
			if c != nil && !t.ID.IsZero() && !c.topicID.IsZero() && t.ID != c.topicID {
				c = nil
			}
			out[i].Partitions[j] = m.fetched(group, t.Name, p, c)
		}
	}
	return out
}

func (m *Machine) fetched(group, topic string, partition int32, c *committed) FetchedOffset {
	f := FetchedOffset{Partition: partition, Offset: kafka.NoOffset, LeaderEpoch: kafka.NoLeaderEpoch, Pending: m.unstable(group, topic, partition)}
	if c != nil {
		f.Offset, f.LeaderEpoch, f.Metadata = c.offset, c.leaderEpoch, c.metadata
		f.Marked, f.Deletable = c.marked, c.marked && m.deletable(group, topic, partition)
	}
	return f
}

// ValidateFetch checks the member ID and epoch of an OffsetFetch. Only consumer groups and streams
// groups have member epochs for offsets.
func (m *Machine) ValidateFetch(group string, memberID *string, memberEpoch int32) error {
	if memberID == nil && memberEpoch < 0 {
		return nil
	}
	switch g := m.groups[group].(type) {
	case *streamsGroup:
		return g.checkEpoch(kafka.OrEmpty(memberID), memberEpoch)
	case *consumerGroup:
		if mb := g.members[kafka.OrEmpty(memberID)]; mb == nil {
			return kafka.ErrUnknownMemberID.With("unknown member of group %s", group)
		} else if memberEpoch != mb.epoch {
			return mb.staleEpoch(memberEpoch)
		}
	}
	return nil
}
