package group

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"maps"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/coord/coordinator"
	"chronik/internal/coord/share"
)

// shareTopic is a topic that a share group reads or has read.
type shareTopic struct {
	// firstAdded is the topic's partition count when the group began to read it. Partitions from
	// this index on start at offset 0, so nothing has to be written when they are added.
	firstAdded int32
	states     map[int32]*shareState
}

func newShareTopic(partitions int32) *shareTopic {
	return &shareTopic{firstAdded: partitions, states: map[int32]*shareState{}}
}

// shareState is the durable state of a share partition; see share.Store.
//
// Only the partition's current leader may write it. Each load gives the state a new random id,
// which writes must present, along with an increasing sequence. Suppose that node 1 has a write in
// flight when node 2 becomes the leader, loads the state and finishes offsets 100 to 199. Node 1's
// write then arrives with the old id and is refused; otherwise it would bring those records back.
// leaderEpoch and attempt likewise keep a delayed load from taking the id away from the current
// leader.
type shareState struct {
	key         []byte // of the record
	id          uint64
	sequence    uint64
	leaderEpoch kafka.LeaderEpoch
	attempt     uint64 // of the last load; not stored, since delayed loads cannot reach another coordinator
	written     int64  // when the state last changed, in milliseconds since 1970
	origin      stateOrigin
	encoded     []byte // a valid share.State; immutable
}

// stateOrigin says who has last changed a state. The numbers are stored in the log.
type stateOrigin int8

const (
	byClient stateOrigin = 0 // acknowledgements or a reset
	byLoad   stateOrigin = 1 // the first fetch
	byLink   stateOrigin = 2
	byBackup stateOrigin = 3
)

func (s *shareState) decoded() share.State {
	state, err := share.DecodeState(s.encoded)
	if err != nil {
		panic("group: stored " + err.Error())
	}
	return state
}

// state returns the stored state of a partition; nil if there is none.
func (g *shareGroup) state(tp kafka.TopicPartition) *shareState {
	if t := g.topics[tp.Topic]; t != nil {
		return t.states[tp.Partition]
	}
	return nil
}

// added reports whether a partition was added after the group began to read its topic.
func (g *shareGroup) added(tp kafka.TopicPartition) bool {
	t := g.topics[tp.Topic]
	return t != nil && tp.Partition >= t.firstAdded
}

func (g *shareGroup) ensureTopic(tx *coordinator.Tx, id kafka.TopicID, partitions int32) *shareTopic {
	if g.topics[id] == nil {
		g.topics[id] = newShareTopic(partitions)
		tx.Append(g.topicRecord(id))
	}
	return g.topics[id]
}

// ensureState returns the state of a partition, and creates it if necessary. The caller must store
// a new state.
func (g *shareGroup) ensureState(t *shareTopic, tp kafka.TopicPartition) *shareState {
	if t.states[tp.Partition] == nil {
		t.states[tp.Partition] = &shareState{key: g.stateKey(tp)}
	}
	return t.states[tp.Partition]
}

// fenceWriters gives a state a new ID. IDs are random: a counter would have to outlive the deletion
// of the group and the compaction of its tombstones.
func (m *Machine) fenceWriters(s *shareState) {
	sum := sha256.Sum256([]byte(m.newID()))
	s.id, s.sequence = max(binary.BigEndian.Uint64(sum[:]), 1), 0
}

// partitionsWith returns the partition count of tp's topic, and whether tp exists.
func partitionsWith(topics Topics, tp kafka.TopicPartition) (int32, bool) {
	name, ok := topics.ByID(tp.Topic)
	n := topics.Partitions(name)
	return n, ok && 0 <= tp.Partition && tp.Partition < n
}

// LoadShare is share.Store.Load. It always writes, so that the fences survive a failover.
func (m *Machine) LoadShare(tx *coordinator.Tx, l share.Load) (share.Loaded, error) {
	g, err := m.shareGroup(l.Group)
	if err != nil {
		return share.Loaded{}, err
	}
	partitions, ok := partitionsWith(m.topics(), l.Partition)
	if !ok {
		return share.Loaded{}, kafka.ErrUnknownTopicID.With("partition %s does not exist", l.Partition)
	}
	if g.added(l.Partition) {
		l.Initial = 0
	}
	s := g.state(l.Partition)
	switch {
	case s == nil && l.Initial < 0:
		return share.Loaded{}, nil
	case s == nil:
		s = g.ensureState(g.ensureTopic(tx, l.Partition.Topic, partitions), l.Partition)
		s.written, s.origin, s.encoded = tx.Millis(), byLoad, share.State{End: l.Initial}.AppendTo(nil)
	case l.LeaderEpoch < s.leaderEpoch:
		return share.Loaded{}, kafka.ErrFencedLeaderEpoch.With("group %s reads partition %s in leader epoch %d, not %d",
			g.id, l.Partition, s.leaderEpoch, l.LeaderEpoch)
	case l.LeaderEpoch == s.leaderEpoch && l.Attempt < s.attempt:
		return share.Loaded{}, kafka.ErrFencedStateEpoch.With("the leader has made a later attempt to load the state")
	}
	s.leaderEpoch, s.attempt = l.LeaderEpoch, l.Attempt
	m.fenceWriters(s)
	s.store(tx, s.encoded)
	return share.Loaded{ID: s.id, State: s.decoded()}, nil
}

// shareWrites are the arguments of share.Store.Write.
type shareWrites struct {
	group  string
	writes []shareWrite
}

// shareWrite is a share.Write with a valid encoding of its state.
type shareWrite struct {
	partition    kafka.TopicPartition
	id, sequence uint64
	encoded      []byte
}

// writeShares is share.Store.Write. It returns an error code for each write.
func (m *Machine) writeShares(tx *coordinator.Tx, r shareWrites) ([]int16, error) {
	g, err := m.shareGroup(r.group)
	if err != nil {
		return nil, err
	}
	codes, limit := make([]int16, len(r.writes)), m.limits().RecordMaxBytes
	for i, w := range r.writes {
		switch s := g.state(w.partition); {
		case s == nil || s.id != w.id:
			codes[i] = kafka.ErrFencedStateEpoch.Code
		case w.sequence <= s.sequence: // repeated, or overtaken
		case len(s.key)+stateOverhead+len(w.encoded) > limit:
			codes[i] = kafka.ErrMessageTooLarge.Code
		default:
			if s.sequence = w.sequence; !bytes.Equal(s.encoded, w.encoded) { // an unchanged state only confirms that the leader is not fenced
				s.written, s.origin = tx.Millis(), byClient
			}
			s.store(tx, w.encoded)
		}
	}
	m.watchLetters(tx, g.id)
	return codes, nil
}

func (t *shareTopic) dropState(tx *coordinator.Tx, partition int32) {
	if s := t.states[partition]; s != nil {
		delete(t.states, partition)
		tx.Append(coordinator.Record{Key: s.key})
	}
}

func (g *shareGroup) dropTopic(tx *coordinator.Tx, id kafka.TopicID) {
	t := g.topics[id]
	for _, partition := range slices.Sorted(maps.Keys(t.states)) {
		t.dropState(tx, partition)
	}
	delete(g.topics, id)
	tx.Append(coordinator.Record{Key: g.topicKey(id)})
}

// dropShares removes the states of deleted topics from all share groups. After stepRecords records,
// a follow-up operation continues the work.
func (m *Machine) dropShares(tx *coordinator.Tx, key coordinator.TimerKey, deleted func(kafka.TopicID) bool) {
	for _, group := range slices.Sorted(maps.Keys(m.others)) {
		g, ok := m.others[group].(*shareGroup)
		if !ok {
			continue
		}
		if tx.Appended() >= stepRecords {
			tx.After(key, 0, func(tx *coordinator.Tx) { m.dropShares(tx, key, deleted) })
			return
		}
		for _, id := range g.topicIDs() {
			if deleted(id) {
				g.dropTopic(tx, id)
			}
		}
	}
}
