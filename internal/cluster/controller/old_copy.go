package controller

import (
	"errors"
	"fmt"
	"slices"
	"time"

	raftpb "go.etcd.io/raft/v3/raftpb"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/controller/formation"
	"chronik/internal/cluster/controller/transport"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// ErrOldCopy means that the data directory lacks data that this node has acknowledged, because it
// was restored from a backup or a disk snapshot.
//
// Suppose that the copy ends at metadata entry 500, and the node had acknowledged 800. It has the
// same directory ID, so the cluster still counts on it for entries up to 800, and for the records
// of its in-sync replicas. If it were elected, or helped to elect another node, committed data
// could be lost. So the node stops as soon as it sees evidence that it has lost data, and does not
// start again (old_copy_proof.go).
var ErrOldCopy = errors.New("the data directory is an old copy")

// restoreAdvice says what to do when metadata are missing.
const restoreAdvice = "in a cluster, move the data directory aside and start the node again, so that it is filled " +
	"from the other nodes; a single node needs a backup of the whole data directory"

// mayStep reports whether a message may be passed to Raft.
func (l *loop) mayStep(m *raftpb.Message) bool {
	if l.err != nil || l.diverges(m) || l.takeNotice(m) {
		return false
	}
	l.notePreVote(m)
	if l.abstains(m) || l.foreignCandidate(m) {
		return false
	}
	l.overlookEmptyTerms(m)
	l.askForRefill(m)
	if err := l.exposedBy(m); err != nil {
		l.fail(err)
	}
	return l.err == nil
}

// exposedBy returns ErrOldCopy if a leader's message proves it. Raft must not see such a message.
// The node would store and acknowledge the entries that it lacks, and so make the intact directory,
// which may only be restarting, look like the old copy.
func (l *loop) exposedBy(m *raftpb.Message) error {
	switch m.GetType() {
	case raftpb.MsgHeartbeat:
		// Its commit index is no higher than what this member has acknowledged. The log's end is
		// not enough to compare with, because a snapshot may be waiting for ready.
		if m.GetCommit() > max(l.lastIndex, l.node.BasicStatus().GetCommit()) {
			return &oldCopy{l.o.Dir, fmt.Sprintf("this node has acknowledged metadata up to entry %d", m.GetCommit())}
		}
	case raftpb.MsgApp:
		if !l.registered() {
			return l.servedIn(m.GetEntries())
		}
	case raftpb.MsgSnap:
		if img, err := metadata.DecodeSnapshot(m.GetSnapshot().GetData()); err == nil { // see installSnapshot
			return l.servedBefore(img)
		}
	}
	return nil
}

// lacks reports whether the directory lacked an earlier process's registration when it was opened.
// A process reports itself ready only after it has stored its registration. So if that process was
// unfenced, the directory is an old copy.
func (l *loop) lacks(epoch kafka.BrokerEpoch, directory, incarnation [16]byte) bool {
	own := l.process.Load()
	return directory == l.o.Directory && uint64(epoch) > l.found && (own == nil || incarnation != *own)
}

func (l *loop) servedWith(epoch kafka.BrokerEpoch) error {
	return &oldCopy{l.o.Dir, fmt.Sprintf("this node served with its registration at entry %d", epoch)}
}

// servedIn looks in consecutive entries for a process that the directory lacks, and that was
// unfenced.
func (l *loop) servedIn(entries []*raftpb.Entry) error {
	var lacking kafka.BrokerEpoch // of the newest registration so far; 0 unless the directory lacks it
	for _, e := range entries {
		epoch := kafka.BrokerEpoch(e.GetIndex())
		for _, record := range recordsOf(e) {
			registered, fencing := record.GetBrokerRegistered(), record.GetBrokerFencing()
			switch {
			case registered != nil && registered.GetId() == int32(l.o.NodeID):
				lacking = 0
				if l.lacks(epoch, idOf(registered.GetDirectory()), idOf(registered.GetIncarnation())) {
					lacking = epoch
				}
			case fencing != nil && fencing.GetId() == int32(l.o.NodeID) && !fencing.GetFenced() && lacking != 0:
				return l.servedWith(lacking)
			}
		}
	}
	return nil
}

// recordsOf returns the records of an entry that no change of the membership carries. It returns
// none if they would be ignored, or are invalid, which apply reports.
func recordsOf(e *raftpb.Entry) []*pb.Record {
	if e.GetType() != raftpb.EntryNormal || len(e.GetData()) == 0 {
		return nil
	}
	entry, err := metadata.DecodeEntry(e.GetData())
	if err != nil || entry.GetTerm() != e.GetTerm() {
		return nil
	}
	return entry.GetRecords()
}

func idOf(b []byte) (id [16]byte) {
	copy(id[:], b)
	return id
}

// servedUnknown is like servedIn, for the events of an applied entry. It finds a process whose
// registration has come in an earlier message.
func (l *loop) servedUnknown(events []metadata.Event) error {
	if l.o.Transport == nil {
		return nil
	}
	for _, event := range events {
		e, ok := event.(metadata.BrokerUnfenced)
		if ok && e.Broker.ID == l.o.NodeID && l.lacks(e.Broker.Epoch, e.Broker.Directory, e.Broker.Incarnation) {
			return l.servedWith(e.Broker.Epoch)
		}
	}
	return nil
}

// servedBefore is like servedIn, for a snapshot. It infers that a process has served if the
// broker's state has changed since its registration, unless it is fenced and the image shows
// another cause, such as a slow disk or a shutdown.
func (l *loop) servedBefore(img *metadata.Image) error {
	b := img.Broker(l.o.NodeID)
	if b == nil || !l.lacks(b.Epoch, b.Directory, b.Incarnation) || b.StateOffset <= metadata.Offset(b.Epoch) {
		return nil
	}
	if b.Fenced && (b.Demoted || b.InControlledShutdown) {
		return nil
	}
	return l.servedWith(b.Epoch)
}

// mayRegister makes a member retry its registration until it has received its previous one. The new
// one replaces that in the image, so a later snapshot would lack the evidence for servedBefore.
func (l *loop) mayRegister(img *metadata.Image, c metadata.RegisterBroker) error {
	old := img.Broker(c.ID)
	if old == nil || old.Directory != c.Directory || old.Incarnation == c.Incarnation {
		return nil
	}
	if old.ClusterAddress != c.ClusterAddress && l.moveWaited(c) >= moveWaitMax {
		return nil
	}
	for _, p := range l.progress() {
		if p.id == transport.RaftID(c.Directory) && p.id != l.id && p.match < uint64(old.Epoch) {
			return kafka.ErrNotController.With("node %d must first receive the metadata up to entry %d", c.ID, old.Epoch)
		}
	}
	return nil
}

// moveWaitMax limits the wait of a member with a new address. If it does not know the leader, and
// registers through another node, the leader learns that address only from the registration.
const moveWaitMax = 3 * time.Second

// move is a process that has asked to register at a new address.
type move struct {
	incarnation [16]byte
	since       time.Time
}

// moveWaited returns the time since a process first asked this node to register its new address.
func (l *loop) moveWaited(c metadata.RegisterBroker) time.Duration {
	now := l.o.Clock.Now()
	if l.moves[c.ID].incarnation != c.Incarnation {
		l.moves[c.ID] = move{c.Incarnation, now}
	}
	return now.Sub(l.moves[c.ID].since)
}

// uncheckedMove returns a *transport.UncheckedMove if the registration may be that of a leftover.
// The controller's own is exempt: the voters that have elected it have looked for the node.
func (c *call) uncheckedMove(img *metadata.Image, r metadata.RegisterBroker) error {
	old := img.Broker(r.ID)
	if !c.remote || old == nil || slices.Contains([]string{"", r.ClusterAddress, c.vacant}, old.ClusterAddress) {
		return nil
	}
	return &transport.UncheckedMove{From: old, To: r}
}

// noteNewDisks warns when a broker registers with another data directory: its disk was replaced or
// is missing.
func (l *loop) noteNewDisks(events []metadata.Event) {
	if l.leading == 0 {
		return
	}
	for _, event := range events {
		e, ok := event.(metadata.BrokerRegistered)
		if !ok {
			continue
		}
		if old := l.image.Broker(e.Broker.ID); old != nil && old.Directory != e.Broker.Directory {
			l.o.Logger.Warn("broker registered with another data directory; its replicas are filled from the other nodes. "+
				formation.NewDiskAdvice, "broker", e.Broker.ID)
		}
	}
}
