package controller

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"

	raftpb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/encoding/protowire"

	"chronik/internal/base/cursor"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
)

// Raft compares logs by term and index, which says nothing about a copy of the cluster that has run
// by itself: it has counted the same terms and indexes, or higher ones. If one of its directories
// returns to the original, it can win an election, or pass for a follower that is up to date.
//
// Registrations tell the two histories apart, even after a snapshot has replaced their entries:
// each has a random incarnation, and its epoch is its index. So appends and requests for votes name
// the sender's newest registrations of the voters. If the sender has applied entry 60 and has
// broker 2 registered at 50, while this node has it at 55, they have different entries 55.

// historyField is the number of the field that this adds to raftpb.Message. Raft ignores it, and so
// do older releases.
const historyField = 100

// nameHistory appends the applied offset and the voters' registrations to an encoded message.
func (l *loop) nameHistory(data []byte, t raftpb.MessageType) []byte {
	if t != raftpb.MsgApp && t != raftpb.MsgSnap && t != raftpb.MsgPreVote && t != raftpb.MsgVote {
		return data
	}
	history := binary.LittleEndian.AppendUint64(nil, uint64(l.image.Offset()))
	for _, v := range l.image.Voters() {
		if b := l.image.Broker(v.ID); b != nil {
			history = binary.LittleEndian.AppendUint32(history, uint32(b.ID))
			history = binary.LittleEndian.AppendUint64(history, uint64(b.Epoch))
			history = append(history, b.Incarnation[:]...)
		}
	}
	return protowire.AppendBytes(protowire.AppendTag(data, historyField, protowire.BytesType), history)
}

// disputed is a broker whose newest registration is another one for the sender of a message.
type disputed struct {
	own   *metadata.Broker
	epoch kafka.BrokerEpoch // of the sender's registration
	// forked means that both nodes have applied the entries of both registrations. So neither node
	// merely lags behind the other.
	forked bool
}

// disputes compares the registrations that a message names with this node's.
func (l *loop) disputes(m *raftpb.Message) (list []disputed) {
	field, found := bytes.CutPrefix(m.ProtoReflect().GetUnknown(),
		protowire.AppendTag(nil, historyField, protowire.BytesType))
	if !found {
		return nil
	}
	history, _ := protowire.ConsumeBytes(field) // nil if it is invalid
	c := cursor.LittleEndian(history)
	common := min(metadata.Offset(c.Int64()), l.image.Offset())
	for c.Len() > 0 && c.Err() == nil {
		id, epoch, incarnation := kafka.BrokerID(c.Int32()), kafka.BrokerEpoch(c.Int64()), c.ID()
		if own := l.image.Broker(id); c.Err() == nil && own != nil && own.Incarnation != incarnation {
			list = append(list, disputed{own: own, epoch: epoch,
				forked: metadata.Offset(max(epoch, own.Epoch)) <= common})
		}
	}
	return list
}

// otherRegistration says how the registrations in a leader's message contradict the applied
// entries; "" if they do not.
func (l *loop) otherRegistration(m *raftpb.Message) string {
	for _, d := range l.disputes(m) {
		if d.forked {
			return fmt.Sprintf("the controller has another process of broker %d, registered at entry %d",
				d.own.ID, d.epoch)
		}
	}
	return ""
}

// foreignCandidate reports whether a message asks for a vote for a log that is no continuation of
// this node's, however up to date it looks. That includes a log in which another process has
// replaced this one.
func (l *loop) foreignCandidate(m *raftpb.Message) bool {
	if m.GetType() != raftpb.MsgPreVote && m.GetType() != raftpb.MsgVote {
		return false
	}
	if m.GetLogTerm() > l.imageTerm && m.GetIndex() <= uint64(l.image.Offset()) { // it lacks an applied entry
		return true
	}
	process := l.process.Load()
	return slices.ContainsFunc(l.disputes(m), func(d disputed) bool {
		replacesThis := process != nil && d.own.ID == l.o.NodeID &&
			d.own.Incarnation == *process && d.epoch > d.own.Epoch
		return d.forked || replacesThis
	})
}

// leadsCopy reports whether a message is from the leader of a copy of the cluster, and ends the
// contact with it. While the original's voters are down, such a leader passes for one that has
// moved, until it contradicts the applied entries. This node must then wait for the original, and
// not stop as it does if the voters at the known addresses have lost metadata (ErrDiverged).
func (l *loop) leadsCopy(from peer.Identity, m *raftpb.Message) bool {
	if !isOfLeader(m) || !l.o.Transport.IsStranger(from) || m.GetTerm() < l.node.BasicStatus().GetTerm() {
		return false
	}
	proof := l.contradiction(m)
	if proof == "" {
		return false
	}
	l.o.Logger.Error("a controller at an unknown address has other metadata, and is ignored as a copy of the cluster. "+
		"If it is no copy, it has lost metadata. "+DivergedAdvice, "controller", from.String(), "proof", proof)
	l.o.Transport.Shun(from)
	return true
}
