package controller

import (
	"errors"
	"fmt"
	"slices"

	raftpb "go.etcd.io/raft/v3/raftpb"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/controller/formation"
	"chronik/internal/cluster/controller/transport"
	"chronik/internal/cluster/metadata"
)

// ErrOldCopy means that the data directory lacks data that this node has acknowledged, because it
// was restored from a backup or a disk snapshot.
//
// Suppose that the copy ends at metadata entry 500, and the node had acknowledged 800. It has the
// same directory ID, so the cluster still counts on it for entries up to 800, and for the records
// of its in-sync replicas. If it were elected, or helped to elect another node, committed data
// could be lost. So the node stops as soon as it sees evidence that it has lost data.
var ErrOldCopy = errors.New("the data directory is an old copy")

// restoreAdvice says what to do when metadata are missing.
const restoreAdvice = "in a cluster, move the data directory aside and start the node again, so that it is filled " +
	"from the other nodes; a single node needs a backup of the whole data directory"

func oldCopy(dir, proof string) error {
	return fmt.Errorf("%w: %s, which is missing in %s. If the node has moved to another machine, leave this one "+
		"stopped. Otherwise move the data directory aside and keep it, and start the node again: "+
		"it copies every partition that has another replica", ErrOldCopy, proof, dir)
}

// mayStep reports whether a message may be passed to Raft. A leader's heartbeat carries a commit
// index no higher than what this member has acknowledged. If that index is beyond the log's end,
// the directory is an old copy, and Raft would panic.
func (l *loop) mayStep(m *raftpb.Message) bool {
	if l.err != nil || l.diverges(m) || l.takeNotice(m) {
		return false
	}
	l.notePreVote(m)
	if l.abstains(m) || l.foreignCandidate(m) {
		return false
	}
	l.askForRefill(m)
	if m.GetType() == raftpb.MsgHeartbeat && m.GetCommit() > max(l.lastIndex, l.node.BasicStatus().GetCommit()) { // a snapshot may be waiting for ready
		l.fail(oldCopy(l.o.Dir, fmt.Sprintf("this node has acknowledged metadata up to entry %d", m.GetCommit())))
	}
	return l.err == nil
}

// servedUnknown detects from an entry's events that the data directory is an old copy (ErrOldCopy).
// A process serves clients only after it has stored its own registration. So data is missing if the
// events show that an earlier process served from this directory, but the directory lacked that
// process's registration when it was opened.
func (l *loop) servedUnknown(events []metadata.Event) error {
	if l.o.Transport == nil {
		return nil
	}
	for _, event := range events {
		e, ok := event.(metadata.BrokerUnfenced)
		if !ok || e.Broker.ID != l.o.NodeID || e.Broker.Directory != l.o.Directory || uint64(e.Broker.Epoch) <= l.found {
			continue
		}
		if own := l.process.Load(); own == nil || e.Broker.Incarnation != *own {
			return oldCopy(l.o.Dir, fmt.Sprintf("this node served with its registration at entry %d", e.Broker.Epoch))
		}
	}
	return nil
}

// servedBefore is like servedUnknown, for a snapshot, which has no events. It infers that a process
// has served if the broker's state has changed since its registration, unless it is fenced and the
// image shows another cause, such as a slow disk or a shutdown.
func (l *loop) servedBefore(img *metadata.Image) error {
	b := img.Broker(l.o.NodeID)
	if b == nil || b.Directory != l.o.Directory || uint64(b.Epoch) <= l.found || b.StateOffset <= metadata.Offset(b.Epoch) {
		return nil
	}
	if b.Fenced && (b.Demoted || b.InControlledShutdown) {
		return nil
	}
	if own := l.process.Load(); own != nil && b.Incarnation == *own {
		return nil
	}
	return oldCopy(l.o.Dir, fmt.Sprintf("this node served with its registration at entry %d", b.Epoch))
}

// mayRegister makes a member retry its registration until it has received its previous one. The new
// one replaces that in the image, so a later snapshot would lack the evidence for servedBefore. A
// member with a new address need not wait, because the leader may be unable to reach it until then.
func (l *loop) mayRegister(img *metadata.Image, c metadata.RegisterBroker) error {
	old := img.Broker(c.ID)
	if old == nil || old.Directory != c.Directory || old.ClusterAddress != c.ClusterAddress || old.Incarnation == c.Incarnation {
		return nil
	}
	for _, p := range l.progress() {
		if p.id == transport.RaftID(c.Directory) && p.id != l.id && p.match < uint64(old.Epoch) {
			return kafka.ErrNotController.With("node %d must first receive the metadata up to entry %d", c.ID, old.Epoch)
		}
	}
	return nil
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
