package group

import (
	"maps"
	"slices"
	"sync"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/coordinator"
)

// Topics is an immutable view of the cluster's topics.
type Topics interface {
	// Topic returns the ID and the number of partitions of a topic and, for each partition, the
	// racks of its replicas, sorted. racks is nil if no broker has a rack.
	Topic(name string) (id kafka.TopicID, partitions int, racks [][]string, ok bool)
	// Moving reports whether replicas of a topic are being moved.
	Moving(name string) bool
	// ID returns the ID of a topic.
	ID(name string) (id kafka.TopicID, ok bool)
	// Partitions returns the number of partitions; 0 if the topic does not exist.
	Partitions(name string) int32
	// Created returns the metadata offset at which a partition was created; NoOffset if unknown.
	Created(name string, partition int32) kafka.Offset
	// Restored reports whether a partition began with the records of a deleted topic.
	Restored(name string, partition int32) bool
	// Born returns when a topic was created, in milliseconds; false if that is unknown, or if the
	// topic's records may be older than that.
	Born(name string) (millis int64, ok bool)
	// Epochs returns the leader epochs of a partition; false if it does not exist, or gets its
	// records from a followed cluster, a link or a restore.
	Epochs(kafka.TopicPartition) (Epochs, bool)
	// ByID returns the name of the topic with the ID.
	ByID(id kafka.TopicID) (name string, ok bool)
	// Names returns the names of all topics, including internal ones, sorted.
	Names() []string
	// Offset returns the metadata offset of the view. Views with equal offsets are equal.
	Offset() kafka.Offset
}

// imageTopics is a view of a metadata image.
type imageTopics struct{ img *metadata.Image }

func (t imageTopics) Topic(name string) (id kafka.TopicID, partitions int, racks [][]string, ok bool) {
	topic := t.img.Topic(name)
	if topic == nil {
		return id, 0, nil, false
	}
	return topic.ID, topic.Partitions.Len(), t.racks(topic), true
}

// racks returns the racks of each partition's replicas; nil if no broker has a rack. Replicas that
// a move adds count only when the move ends, so that the move causes one rebalance at most.
func (t imageTopics) racks(topic *metadata.Topic) [][]string {
	if !t.anyRack() {
		return nil
	}
	all := make([][]string, 0, topic.Partitions.Len())
	for p := range topic.Partitions.All() {
		var racks []string
		for _, id := range p.Settled(p.Replicas) {
			if b := t.img.Broker(id); b != nil && b.Rack != "" {
				racks = append(racks, b.Rack)
			}
		}
		all = append(all, lists.Set(racks))
	}
	return all
}

func (t imageTopics) anyRack() bool {
	for b := range t.img.Brokers() {
		if b.Rack != "" {
			return true
		}
	}
	return false
}

func (t imageTopics) Moving(name string) bool {
	if topic := t.img.Topic(name); topic != nil {
		for p := range topic.Partitions.All() {
			if p.Reassignment != nil {
				return true
			}
		}
	}
	return false
}

func (t imageTopics) ID(name string) (id kafka.TopicID, ok bool) {
	topic := t.img.Topic(name)
	if topic == nil {
		return id, false
	}
	return topic.ID, true
}

func (t imageTopics) Partitions(name string) int32 {
	topic := t.img.Topic(name)
	if topic == nil {
		return 0
	}
	return int32(topic.Partitions.Len())
}

func (t imageTopics) Created(name string, partition int32) kafka.Offset {
	if topic := t.img.Topic(name); topic != nil {
		if p := topic.Partitions.At(partition); p != nil {
			if at, known := p.Created(); known {
				return kafka.Offset(at)
			}
		}
	}
	return kafka.NoOffset
}

func (t imageTopics) Restored(name string, partition int32) bool {
	topic := t.img.Topic(name)
	return topic != nil && topic.SharedEnd(partition) > 0 && t.img.TopicByID(topic.ForkOf) == nil
}

func (t imageTopics) Born(name string) (millis int64, ok bool) {
	topic := t.img.Topic(name)
	if topic == nil || topic.Internal || t.img.Mirrors(topic) || t.img.LinkedTopic(topic.ID) != nil ||
		!topic.ForkOf.IsZero() || !topic.Continues.IsZero() {
		return 0, false
	}
	p := topic.Partitions.At(0)
	first := p.Creation()
	// Only the end of a restore, a promotion or a cutover skips leader epochs.
	if first == nil || first.Time.IsZero() || int(p.LeaderEpoch-first.LeaderEpoch) >= len(p.History) {
		return 0, false
	}
	return first.Time.UnixMilli(), true
}

func (t imageTopics) Epochs(tp kafka.TopicPartition) (Epochs, bool) {
	topic := t.img.TopicByID(tp.Topic)
	if topic == nil || t.img.Mirrors(topic) || t.img.LinkRefusal(topic) != nil {
		return Epochs{}, false
	}
	p := topic.Partitions.At(tp.Partition)
	if p == nil || p.Tier != nil && p.Tier.Loading {
		return Epochs{}, false
	}
	e := Epochs{Current: p.LeaderEpoch, Doubtful: max(p.LastLoss(), p.Past().Outside), Led: p.Leader != kafka.NoLeader}
	// After a crash with records that were not fsynced, a replica is elected from outside the ISR.
	// Only the sole broker of a cluster stays in it, and leads again whatever it has lost.
	if t.img.BrokerCount() == 1 {
		e.Doubtful = p.LeaderEpoch
	}
	return e, true
}

func (t imageTopics) ByID(id kafka.TopicID) (string, bool) {
	topic := t.img.TopicByID(id)
	if topic == nil {
		return "", false
	}
	return topic.Name, true
}

func (t imageTopics) Names() []string {
	names := make([]string, 0, t.img.TopicCount())
	for topic := range t.img.Topics() {
		names = append(names, topic.Name)
	}
	return names
}

func (t imageTopics) Offset() kafka.Offset { return kafka.Offset(t.img.Offset()) }

// TopicsChanged makes the groups that subscribe to any of the topics resolve their
// subscriptions again with the next heartbeat. Nil stands for all topics.
func (m *Machine) TopicsChanged(names []string) {
	if len(names) > affectedMax {
		names = nil
	}
	for id, g := range m.groups { // map order does not matter here
		if _, shares := g.(*shareGroup); shares {
			m.ledger.touch(id) // its View includes new partitions, for which nothing is written
		}
		g.topicsChanged(names)
	}
}

// affectedMax is the number of topics above which all groups count as affected, which is cheaper
// than checking.
const affectedMax = 64

func (s *Service) topics() Topics { return imageTopics{s.opts.Store.Image()} }

// topicChanges are metadata changes that concern groups: created, deleted and extended topics and
// moved replicas. A broker may register with another rack, which concerns all topics.
type topicChanges struct {
	names   map[string]struct{}
	all     bool
	elected bool // offsets may need a check, as after an election; see lowering.go
	deleted []*metadata.Topic
	grown   map[string]struct{} // topics that may have new partitions
	view    Topics              // the metadata after the last change
}

func (c *topicChanges) empty() bool { return !c.all && !c.elected && len(c.names) == 0 }

// merge adds later changes.
func (c *topicChanges) merge(o *topicChanges) {
	if c.all = c.all || o.all; c.all {
		c.names = nil
	} else if c.names == nil {
		c.names = maps.Clone(o.names)
	} else {
		maps.Copy(c.names, o.names)
	}
	c.elected = c.elected || o.elected
	c.deleted = append(c.deleted, o.deleted...)
	if c.grown == nil {
		c.grown = map[string]struct{}{}
	}
	maps.Copy(c.grown, o.grown)
	c.view = o.view
}

func (c *topicChanges) note(e metadata.Event) {
	switch e := e.(type) {
	case metadata.SnapshotInstalled:
		for one := range metadata.Difference(e.Old, e.New) {
			c.note(one)
		}
	case metadata.TopicCreated:
		put(&c.names, e.Topic.Name, struct{}{})
	case metadata.TopicDeleted:
		put(&c.names, e.Topic.Name, struct{}{})
		c.deleted = append(c.deleted, e.Topic)
	case metadata.PartitionAssigned:
		put(&c.names, e.Topic.Name, struct{}{})
		put(&c.grown, e.Topic.Name, struct{}{})
	case metadata.PartitionLeaderChanged, metadata.LevelRaised:
		c.elected = true
	case metadata.BrokerRegistered:
		c.all = true
	}
}

// pendingChanges has, for each partition of __consumer_offsets that this node leads, the changes
// that its machine has not processed. At most one operation per partition is queued, so that a
// stalled shard needs only memory for the changes.
type pendingChanges struct {
	sync.Mutex
	byPartition map[int32]*topicChanges
}

// topicsChanged passes changes to the groups that this node coordinates. A shard that loads later
// reads the current topics.
func (s *Service) topicsChanged(c *topicChanges) {
	if c.empty() {
		return
	}
	for _, p := range s.runtime.Led() {
		s.pendingChanges.Lock()
		changes, queued := s.pendingChanges.byPartition[p]
		if !queued {
			changes = &topicChanges{}
			s.pendingChanges.byPartition[p] = changes
		}
		changes.merge(c)
		s.pendingChanges.Unlock()
		if !queued {
			s.runtime.Notify(p, func(m *Machine, tx *coordinator.Tx) { m.applyTopicChanges(tx, s.takeChanges(p)) }, func() { s.takeChanges(p) })
		}
	}
}

func (s *Service) takeChanges(partition int32) *topicChanges {
	s.pendingChanges.Lock()
	defer s.pendingChanges.Unlock()
	changes := s.pendingChanges.byPartition[partition]
	delete(s.pendingChanges.byPartition, partition)
	return changes
}

func (m *Machine) applyTopicChanges(tx *coordinator.Tx, c *topicChanges) {
	if c == nil {
		return
	}
	for _, topic := range c.deleted {
		m.TopicDeleted(tx, topic.Name, topic.ID)
	}
	if len(c.grown) > 0 {
		m.partitionsAdded(tx, slices.Sorted(maps.Keys(c.grown)), c.view)
	}
	if c.elected {
		m.checkSoon(tx)
	}
	if c.all {
		m.TopicsChanged(nil)
	} else if len(c.names) > 0 {
		m.TopicsChanged(slices.Sorted(maps.Keys(c.names)))
	}
}
