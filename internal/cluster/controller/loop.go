package controller

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3"
	raftpb "go.etcd.io/raft/v3/raftpb"

	"chronik/internal/base/chans"
	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/controller/decide"
	"chronik/internal/cluster/controller/inbox"
	"chronik/internal/cluster/metadata"
)

// Raft's timing in ticks. The election timeout is random between electionTicks and twice that.
const (
	tickInterval   = 100 * time.Millisecond
	electionTicks  = 10
	heartbeatTicks = 2
)

// loop owns the Raft node and everything that depends on Raft. Only the goroutine that has the
// turn touches the fields: the loop's, or the one for heartbeats (urgent.go). Others post to them.
type loop struct {
	o       *Options
	id      uint64 // this node's Raft ID
	bus     *metadata.Bus
	inbox   *inbox.Inbox
	urgent  *inbox.Inbox // for heartbeats
	turn    chans.Semaphore
	journal *journal
	storage *storage
	node    *raft.RawNode
	lead    func(raftID, term uint64) // reports the leader to the Controller
	tick    clock.Timer
	overdue clock.Timer       // fires only if a tick is late
	local   []*raftpb.Message // Raft's messages to its storage that wait for the loop, oldest first

	image     *metadata.Image // the metadata after all applied entries
	imageTerm uint64          // Raft term of the last applied entry
	confState *raftpb.ConfState
	hardState *raftpb.HardState // the newest hard state, whether or not it is durable
	lastIndex uint64            // index of the last entry passed to the journal
	stored    entryID           // like lastIndex, but a snapshot counts only once it is passed completely
	marked    bool              // the node keeps a mark whatever the level of its image
	// savedCommit is the commit index in the last hard state that was passed to the journal.
	savedCommit uint64
	found       uint64 // index of the last entry in the directory when it was opened
	process     *atomic.Pointer[[16]byte]
	known       uint64 // Raft ID of the leader, as last reported
	knownTerm   uint64
	leaderSeen  time.Time // when a leader was last known; at first, when the loop started
	// leaderHeard is the time of the last message from the known leader, or when it became known.
	leaderHeard time.Time
	leading     uint64 // the term in which this node leads; 0 if it does not lead
	err         error  // set once, if the journal fails or the log cannot be read

	writes    []write // callbacks that wait for the journal, oldest first
	written   int64   // number of payloads passed to the journal
	appending int     // number of Raft appends that are not durable yet

	commands commands
	barrier  barrier
	liveness *decide.Liveness
	confirm  confirmations
	ticked   time.Time // time of the last tick
	led      uint64    // Raft ID of the last leader other than this node
	snapshot snapshotting
	election election
	member   voterChanges
	transfer transfer
	roll     rollCall
	refill   refill
	diverged divergence
	moves    map[kafka.BrokerID]move // see mayRegister

	// Other goroutines may read these.
	divergedMembers  lists.Shared // has the Raft IDs of the members that have sent noticeDiverged
	deletions        *deletions
	uncleanElections atomic.Int64 // see Status
}

// write is a callback that runs once upTo payloads are durable.
type write struct {
	upTo  int64
	begun time.Time
	done  func()
}

// run is the loop. The end of ctx closes the inboxes, and the loop ends after the remaining events.
func (l *loop) run(ctx context.Context) {
	context.AfterFunc(ctx, l.urgent.Close)
	l.turn.Take()
	l.armTick()
	go l.runUrgent() // ends before the loop
	l.step()
	var events []func()
	for open := true; open; {
		l.turn.Release()
		events, open = l.inbox.Take(events)
		l.turn.Take()
		for i, event := range events {
			events[i] = nil
			event()
		}
		if open {
			l.step()
		}
	}
	l.tick.Stop()
	l.overdue.Stop()
	l.election.stop()
	l.barrier.stop(errClosing)
	l.snapshot.stop()
	l.refuseHeartbeats(errClosing)
	l.commands.refuse(errClosing)
}

// step advances Raft, the queued commands and the barriers as far as possible.
func (l *loop) step() {
	if l.err != nil {
		l.refuseHeartbeats(errFailed(l.err))
		l.commands.refuse(errFailed(l.err))
		l.barrier.stop(errFailed(l.err))
		return
	}
	l.ready()
	l.endRefill()
	l.startMonitoring()
	if l.decide() {
		l.ready()
	}
	l.reconcile()
	l.follow()
	l.transferred()
	l.serveConfirmations()
	l.serveBarriers()
	l.considerSnapshot()
	l.forgetEntries()
}

func (l *loop) armTick() {
	l.ticked = l.o.Clock.Now()
	l.tick = l.o.Clock.AfterFunc(l.o.tick, func() { l.inbox.Post(l.onTick) })
	l.overdue = l.o.Clock.AfterFunc(heartbeatTicks*l.o.tick, func() { l.urgent.Post(l.onOverdue) })
}

// onTick advances Raft's clock. It also measures how late the tick is, so that other nodes are not
// blamed for a stall of this one.
func (l *loop) onTick() {
	now := l.o.Clock.Now()
	late := max(0, now.Sub(l.ticked)-l.o.tick)
	l.ticked = now
	l.overdue.Reset(heartbeatTicks * l.o.tick)
	to := l.node.BasicStatus().LeadTransferee
	if l.diverged.err != nil {
		l.stopDiverged()
		return
	}
	l.node.Tick()
	l.tickRollCall()
	if to != raft.None && l.mayGrant() { // the transferee did not take over in time
		l.transfer.retry = now.Add(transferPause)
	}
	l.member.due = true
	l.refill.rejected = 0
	l.barrier.prune()
	l.forgetSilent(late)
	l.checkBrokers(late)
	l.tick.Reset(l.o.tick)
}

// forgetSilent forgets a silent leader, as Raft does for voters. A node that is not a voter would
// otherwise wait forever, although it may have been removed, or another leader may have been
// elected.
func (l *loop) forgetSilent(late time.Duration) {
	now := l.o.Clock.Now()
	if l.leaderHeard = l.leaderHeard.Add(late); l.leaderHeard.After(now) {
		l.leaderHeard = now
	}
	if l.known == raft.None || l.known == l.id || now.Sub(l.leaderHeard) <= 2*electionTicks*l.o.tick {
		return
	}
	l.o.Logger.Info("no message from the controller", "broker", brokerOf(l.image, l.known), "for", now.Sub(l.leaderHeard).Round(time.Millisecond))
	_ = l.node.ForgetLeader() // cannot fail
	l.observe()
}

// fail ends this node's part in Raft. The outcome of everything under way is unknown.
func (l *loop) fail(err error) {
	if l.err != nil {
		return
	}
	l.err = err
	l.keepProof(err)
	if !errors.Is(err, ErrDiverged) && !errors.Is(err, ErrOldCopy) {
		l.o.Logger.Error("metadata cannot be stored; the process must stop", "dir", l.o.Dir, "error", err)
	}
	l.loseProposals()
	l.o.Fatal(err)
}

// write passes a payload to the journal. The loop calls done when the payload is durable.
func (l *loop) write(payload []byte, done func()) position {
	if l.marks() {
		l.journal.mark(l.mark())
	}
	at, err := l.journal.write(payload)
	if err != nil {
		l.fail(err)
		return position{}
	}
	l.written++
	l.writes = append(l.writes, write{upTo: l.written, begun: l.o.Clock.Now(), done: done})
	return position{at: at, size: int64(len(payload))}
}

// after calls done when everything written so far is durable.
func (l *loop) after(done func()) {
	if len(l.writes) == 0 {
		done()
		return
	}
	l.writes = append(l.writes, write{upTo: l.written, begun: l.o.Clock.Now(), done: done})
}

// writeAge returns how long the oldest payload has waited for the disk, or for space on it.
func (l *loop) writeAge() time.Duration {
	if len(l.writes) == 0 {
		return 0
	}
	return l.o.Clock.Now().Sub(l.writes[0].begun)
}

// durable handles the journal's report that count payloads are durable.
func (l *loop) durable(count int64) {
	for len(l.writes) > 0 && l.writes[0].upTo <= count && l.err == nil {
		done := l.writes[0].done
		l.writes[0] = write{}
		l.writes = l.writes[1:]
		done()
	}
}
