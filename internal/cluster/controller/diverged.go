package controller

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"path"
	"slices"

	raftpb "go.etcd.io/raft/v3/raftpb"

	"chronik/internal/base/compat"
	"chronik/internal/base/crc32c"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/controller/transport"
	"chronik/internal/cluster/metadata"
)

// ErrDiverged means that the leader lacks metadata that this node knows to be committed.
//
// Suppose that nodes 1 and 2 have committed entry 50 while node 3 was down. Node 1 is restored from
// an older copy, mark included, and elects a leader with node 3. When node 2 returns, the leader
// has another entry 50. Raft cannot reconcile the two, and node 2 may have the last copy of a
// topic. So it stops, and leaves its data as they are.
var ErrDiverged = errors.New("the cluster has lost metadata that this node has")

// DivergedAdvice says what to do about a node that stops with ErrDiverged.
const DivergedAdvice = "To go on with the running cluster, move the node's data directory aside and keep it, " +
	"and start the node on an empty one. To return to the node's metadata instead, stop all nodes, and see `chronik recover --help`"

// divergedTicks is how long a node that has diverged goes on telling the leader so.
const divergedTicks = 5

// divergence is the state of a node that is about to stop with ErrDiverged.
type divergence struct {
	err   error
	ticks int
}

// diverges reports whether a message, or an earlier one, has shown that this node has diverged.
func (l *loop) diverges(m *raftpb.Message) bool {
	ofLeader := isOfLeader(m)
	if ofLeader && l.diverged.err == nil && m.GetTerm() >= l.node.BasicStatus().GetTerm() {
		if proof := l.contradiction(m); proof != "" {
			l.diverged.err = fmt.Errorf("%w: %s. Other voters have lost it, and elected broker %d as the controller. "+
				"%s may have the only copy of topics and their records. %s",
				ErrDiverged, proof, brokerOf(l.image, m.GetFrom()), path.Dir(l.o.Dir), DivergedAdvice)
		}
	}
	if ofLeader && l.diverged.err != nil && l.image.Has(compat.MetadataMarks) {
		l.notify(m, noticeDiverged)
	}
	return l.diverged.err != nil
}

func isOfLeader(m *raftpb.Message) bool {
	return slices.Contains([]raftpb.MessageType{raftpb.MsgApp, raftpb.MsgSnap, raftpb.MsgHeartbeat}, m.GetType())
}

// contradiction says how a leader's message contradicts the applied entries; "" if it does not.
func (l *loop) contradiction(m *raftpb.Message) string {
	if proof := l.otherRegistration(m); proof != "" {
		return proof
	}
	var named []entryID
	switch m.GetType() {
	case raftpb.MsgApp:
		if index := l.forkedAt(m); index > 0 {
			return fmt.Sprintf("the controller has another entry %d of the same term", index)
		}
		if m.GetIndex() > uint64(l.image.Offset()) {
			return ""
		}
		named = lists.Map(m.GetEntries(), func(e *raftpb.Entry) entryID { return entryID{e.GetTerm(), e.GetIndex()} })
		named = append(named, entryID{m.GetLogTerm(), m.GetIndex()})
	case raftpb.MsgSnap:
		if topic := l.lostTopic(m.GetSnapshot()); topic != nil {
			return fmt.Sprintf("the controller lacks topic %s, which was never deleted", topic.Name)
		}
		meta := m.GetSnapshot().GetMetadata()
		named = append(named, entryID{meta.GetTerm(), meta.GetIndex()})
	}
	if i := slices.IndexFunc(named, l.contradicts); i >= 0 {
		return fmt.Sprintf("the controller has %v, but another entry %d was committed here", named[i], named[i].index)
	}
	return ""
}

// contradicts reports whether this node has applied another entry in the place of e.
func (l *loop) contradicts(e entryID) bool {
	if e.index > uint64(l.image.Offset()) {
		return false
	}
	if term, err := l.storage.Term(e.index); err == nil {
		return term != e.term
	}
	return e.term > l.imageTerm // the entry is in a snapshot, and terms never decrease
}

// forkedAt returns the index of an entry that has other data here than in a leader's append,
// although its term is the same; 0 if there is none. Raft would take the two logs for equal. It
// takes two leaders in one term, which a voter allows if it has lost its vote.
func (l *loop) forkedAt(m *raftpb.Message) uint64 {
	if sum := l.previousSum(m); sum != nil && len(m.GetContext()) > 0 && !bytes.Equal(sum, m.GetContext()) {
		return m.GetIndex()
	}
	for _, e := range m.GetEntries() {
		if own := l.storedEntry(entryID{e.GetTerm(), e.GetIndex()}); own != nil && !bytes.Equal(own.GetData(), e.GetData()) {
			return e.GetIndex()
		}
	}
	return 0
}

// namePrevious adds the checksum of the preceding entry to an append, in a field that Raft leaves
// empty there.
func (l *loop) namePrevious(m *raftpb.Message) {
	if m.GetType() == raftpb.MsgApp && l.image.Has(compat.MetadataMarks) {
		m.Context = l.previousSum(m)
	}
}

// previousSum returns the checksum of this node's entry before an append; nil if it has none.
func (l *loop) previousSum(m *raftpb.Message) []byte {
	e := l.storedEntry(entryID{m.GetLogTerm(), m.GetIndex()})
	if e == nil {
		return nil
	}
	return binary.LittleEndian.AppendUint32(nil, crc32c.Sum(e.GetData()))
}

// storedEntry returns a durable entry; nil if this node lacks it, or has it only in a snapshot.
func (l *loop) storedEntry(id entryID) *raftpb.Entry {
	if term, err := l.storage.Term(id.index); err != nil || term != id.term {
		return nil
	}
	entries, err := l.storage.Entries(id.index, id.index+1, math.MaxUint64)
	if err != nil {
		return nil
	}
	return entries[0]
}

// lostTopic returns a topic that a newer snapshot lacks without having deleted it, or nil.
func (l *loop) lostTopic(snap *raftpb.Snapshot) *metadata.Topic {
	if snap.GetMetadata().GetIndex() <= uint64(l.image.Offset()) || l.image.TopicCount() == 0 {
		return nil
	}
	img, err := metadata.DecodeSnapshot(snap.GetData())
	if err != nil || !img.KnowsDeletionsSince(l.image) { // installSnapshot reports the error
		return nil
	}
	for topic := range l.image.Topics() {
		if img.TopicByID(topic.ID) == nil && !img.WasDeleted(topic.ID) {
			return topic
		}
	}
	return nil
}

// stopDiverged takes the place of a tick on a node that has diverged.
func (l *loop) stopDiverged() {
	if l.diverged.ticks++; l.diverged.ticks < divergedTicks {
		l.tick.Reset(l.o.tick)
		return
	}
	l.fail(l.diverged.err)
}

// noteDiverged handles a member's notice that it has diverged.
func (l *loop) noteDiverged(member uint64) {
	if _, known := l.divergedMembers.Swap(member, true); !known {
		l.o.Logger.Error("a broker has committed metadata that the cluster has lost, and stops. "+DivergedAdvice,
			"broker", brokerOf(l.image, member))
	}
}

// Diverged returns the brokers that have told this process that they stop with ErrDiverged, and
// have not returned since. It does not block.
func (c *Controller) Diverged() (ids []kafka.BrokerID) {
	for b := range c.Image().Brokers() {
		if _, told := c.loop.divergedMembers.Load(transport.RaftID(b.Directory)); told && b.Fenced {
			ids = append(ids, b.ID)
		}
	}
	return ids
}
