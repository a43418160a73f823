package controller

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3"
	raftpb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"chronik/internal/base/chans"
	"chronik/internal/base/kafka"
	"chronik/internal/base/service"
	"chronik/internal/cluster/controller/decide"
	"chronik/internal/cluster/controller/formation"
	"chronik/internal/cluster/controller/inbox"
	"chronik/internal/cluster/controller/transport"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/storage/wal"
)

// callsMax is the maximum number of calls that may wait for the loop at a time.
const callsMax = 10_000

// Controller is the metadata.Store of this node. While this node leads, the Controller also writes
// the cluster's metadata. All methods are safe for concurrent use. Methods that change metadata
// wait for a quorum: do not hold a lock while calling them.
type Controller struct {
	o         Options
	id        uint64 // this node's Raft ID
	bus       *metadata.Bus
	inbox     *inbox.Inbox
	room      chans.Semaphore          // one slot for each call under way
	leader    atomic.Uint64            // the leader's Raft ID; 0 if unknown
	term      atomic.Uint64            // the last term in which a leader was known
	elections atomic.Int64             // number of terms in which a leader became known
	process   atomic.Pointer[[16]byte] // the incarnation ID that this process last registered; nil before it registers
	loop      *loop                    // owned by the loop's goroutine; others post to the inbox

	leaderSince atomic.Pointer[time.Time] // when the leader last changed; see Status.Since
}

var _ metadata.Store = (*Controller)(nil)

// Open recovers the metadata in a directory, or forms a cluster if there are none. The node takes
// part in Raft during Run; calls before Run wait for it.
func Open(o Options) (*Controller, error) {
	o.setDefaults()
	c := &Controller{o: o, id: transport.RaftID(o.Directory), inbox: inbox.New(), room: make(chans.Semaphore, callsMax)}
	j, r, err := openJournal(&c.o, c.durable, c.failed)
	if isDamage(err) {
		j, r, err = c.startOver(err)
	}
	if err != nil {
		return nil, err
	}
	if err := c.restore(j, r); err != nil {
		return nil, errors.Join(err, j.close())
	}
	return c, nil
}

// restore builds the loop from the recovered metadata.
func (c *Controller) restore(j *journal, r *recovered) error {
	found := j.marker.found
	formed, err := c.complete(r, found)
	if err != nil {
		return err
	}
	refill, err := c.o.compareMark(r, found)
	if err != nil {
		return err
	}
	c.bus = metadata.NewBus(r.image, c.o.eventsRetained)
	l := &loop{
		o:         &c.o,
		id:        c.id,
		bus:       c.bus,
		inbox:     c.inbox,
		urgent:    inbox.New(),
		turn:      make(chans.Semaphore, 1),
		journal:   j,
		lead:      c.led,
		image:     r.image,
		imageTerm: r.meta.GetTerm(),
		confState: r.meta.GetConfState(),
		hardState: r.hardState, savedCommit: r.hardState.GetCommit(),
		lastIndex: r.last(), found: max(r.last(), refill.reach()), process: &c.process,
		marked: found.exists(), refill: refill, deletions: openDeletions(&c.o, r.image),
		roll:     rollCall{ticks: rollCallTicks},
		moves:    map[kafka.BrokerID]move{},
		barrier:  newBarrier(),
		liveness: decide.NewLiveness(c.o.Liveness),
		snapshot: snapshotting{grown: r.bytes, size: r.size, index: r.meta.GetIndex(), due: r.crowded, positions: r.positions},
	}
	if formed {
		// There is no need to wait for this snapshot. The journal is written in order, so it is
		// durable before anything that follows.
		l.writeSnapshot(0, r.meta, r.image, func(wal.LSN) {})
	}
	l.stored = r.lastEntry()
	l.storage = &storage{MemoryStorage: raft.NewMemoryStorage(), newest: func() (*metadata.Image, *raftpb.SnapshotMetadata) {
		index, term := uint64(l.image.Offset()), l.imageTerm
		return l.image, &raftpb.SnapshotMetadata{Index: &index, Term: &term, ConfState: l.confState}
	}}
	if err := l.storage.restore(r); err != nil {
		return fmt.Errorf("restore Raft's storage: %w", err)
	}
	if l.node, err = raft.NewRawNode(c.raftConfig(l.storage, r.meta.GetIndex())); err != nil {
		return fmt.Errorf("start Raft: %w", err)
	}
	if !slices.Equal(l.confState.GetVoters(), []uint64{c.id}) {
		l.hasten()
	} else if err := l.node.Campaign(); err != nil { // the only voter need not wait
		return fmt.Errorf("campaign: %w", err)
	}
	c.loop = l
	l.leaderSeen = c.o.Clock.Now()
	if c.o.Transport != nil {
		l.follow()
		c.o.Transport.Attach(receiver{c})
	}
	return nil
}

// complete gives a node without metadata its first state, and reports whether that forms a cluster.
func (c *Controller) complete(r *recovered, found mark) (formed bool, err error) {
	if r.image == nil && c.o.refills(found) {
		c.o.Start = formation.Start{Join: true, ClusterID: c.o.ClusterID}
	}
	formed = r.image == nil && !c.o.Start.Join
	switch {
	case r.image == nil && c.o.Joined && !c.o.refills(found):
		return false, fmt.Errorf("metadata missing in %s, but the data directory belongs to cluster %s: %s", c.o.Dir, c.o.ClusterID, restoreAdvice)
	case formed && r.joining:
		return false, fmt.Errorf("the node with metadata in %s was joining a cluster: set cluster.join to the address of a member", c.o.Dir)
	case formed:
		first, err := c.o.formAlone()
		if err != nil {
			return false, err
		}
		*r = *firstState(first)
	case r.image == nil:
		*r = *joining(r.hardState)
	}
	return formed, c.mine(r)
}

// mine checks that the recovered metadata belong to this node's cluster and data directory.
func (c *Controller) mine(r *recovered) error {
	if r.image.Offset() == 0 && c.o.Joined { // installSnapshot checks the metadata that refill this node
		return nil
	}
	if metadata.Lineage(c.o.ClusterID).Replaces(r.image.Lineage()) {
		return errors.New("`chronik recover` was interrupted on this node: run it again")
	}
	if id := string(r.image.Lineage()); c.o.ClusterID != "" && id != c.o.ClusterID {
		return fmt.Errorf("the metadata in %s belong to cluster %s, the data directory to cluster %s", c.o.Dir, id, c.o.ClusterID)
	}
	cs := r.meta.GetConfState()
	members := slices.Concat(cs.GetVoters(), cs.GetLearners(), cs.GetVotersOutgoing(), cs.GetLearnersNext())
	// A node that was removed from the cluster is missing from the members, but may rejoin.
	if !slices.Contains(members, c.id) && len(r.entries) == 0 && !c.o.Start.Join && !c.o.Joined {
		return fmt.Errorf("the metadata in %s belong to another data directory (Raft ID %x is not one of %x); do not copy data directories",
			c.o.Dir, c.id, members)
	}
	return nil
}

// Run runs the loop and the Transport. When ctx ends, it hands the leadership over, if this node
// leads and another voter can take over, and then stops both. Calls under way return
// REQUEST_TIMED_OUT. An error of the journal goes to Options.Fatal at once, and Close returns it.
func (c *Controller) Run(ctx context.Context) {
	if c.o.Transport != nil {
		defer service.Start(ctx, c.o.Transport.Run)()
	}
	defer service.Start(ctx, c.loop.run)()
	<-ctx.Done()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), transferTimeout)
	defer cancel()
	if err := c.TransferLeadership(ctx, "this node is shutting down"); err != nil {
		c.o.Logger.Info("controller leadership was not handed over", "error", err)
	}
}

// Close ends the subscriptions and closes the journal, after Run has returned. Images stay
// readable.
func (c *Controller) Close() error {
	c.bus.Close()
	if err := c.loop.journal.close(); err != nil {
		return err
	}
	return c.loop.shrink()
}

// durable receives the journal's progress. It does not block.
func (c *Controller) durable(count int64) {
	c.inbox.Post(func() { c.loop.durable(count) })
}

// failed receives the journal's error. It does not block.
func (c *Controller) failed(err error) {
	c.inbox.Post(func() { c.loop.fail(err) })
}

// receiver adds to the Controller the methods that only its Transport calls.
type receiver struct{ *Controller }

func (c receiver) Leader() uint64 { return c.leader.Load() }

// Receive takes a Raft message from another node's Transport.Send. It drops a message that is
// addressed to an earlier data directory of this node, or whose sender's Raft ID does not match the
// connection. Either could count as a vote that was never cast.
func (c receiver) Receive(from peer.Identity, message []byte) (transport.Sender, error) {
	m := &raftpb.Message{}
	if err := proto.Unmarshal(message, m); err != nil {
		return transport.SenderUnknown, fmt.Errorf("decode a Raft message of %d bytes: %w", len(message), err)
	}
	if m.GetTo() != c.id || m.GetFrom() != transport.RaftID(from.Directory) {
		return transport.SenderUnknown, nil
	}
	box := c.inbox
	if t := m.GetType(); (t == raftpb.MsgHeartbeat || t == raftpb.MsgHeartbeatResp) && m.GetTerm() == c.term.Load() {
		box = c.loop.urgent
	}
	box.Post(func() {
		if c.loop.late(m.GetFrom(), from.Incarnation) || c.loop.leadsCopy(from, m) {
			return
		}
		if m.GetType() == raftpb.MsgReadIndex && !c.loop.readable() {
			c.loop.barrier.postpone(m)
			return
		}
		c.loop.noteProcess(m, from.Incarnation)
		if !c.loop.mayStep(m) {
			return
		}
		// Raft ignores stale messages.
		_ = c.loop.node.Step(m)
		c.loop.learnCommitted(m)
		c.loop.heardFrom(m)
		if m.GetFrom() == c.loop.known {
			c.loop.leaderHeard = c.o.Clock.Now()
		}
	})
	switch m.GetType() {
	case raftpb.MsgApp, raftpb.MsgHeartbeat, raftpb.MsgSnap:
		if m.GetTerm() >= c.term.Load() {
			return transport.SenderLeader, nil
		}
	}
	return transport.SenderMember, nil
}

// Image returns the newest image applied on this node.
func (c *Controller) Image() *metadata.Image { return c.bus.Image() }

// Subscribe returns a cursor on the events after an offset.
func (c *Controller) Subscribe(after metadata.Offset) *metadata.Cursor {
	return c.bus.Subscribe(after)
}

// WaitApplied returns once this node has applied the offset.
func (c *Controller) WaitApplied(ctx context.Context, offset metadata.Offset) error {
	return c.bus.WaitApplied(ctx, offset)
}

// Controller returns the leading broker, kafka.NoLeader if it is unknown.
func (c *Controller) Controller() kafka.BrokerID {
	leader := c.leader.Load()
	switch leader {
	case raft.None:
		return kafka.NoLeader
	case c.id:
		return c.o.NodeID
	}
	return brokerOf(c.Image(), leader)
}

// Status is what this node knows about the controller.
type Status struct {
	Leader kafka.BrokerID // kafka.NoLeader if unknown
	Term   uint64         // the last term in which this node knew a leader
	// Elections is the number of terms since the start in which a leader became known.
	Elections int64
	// UncleanElections is the number of partition leaders that this node has elected as the
	// controller, although they may lack committed records.
	UncleanElections int64
	// Since is when this node learned of the leader, or lost it; zero if it has never known one.
	Since time.Time
}

// Status returns the controller's status. It does not block.
func (c *Controller) Status() Status {
	s := Status{Leader: c.Controller(), Term: c.term.Load(), Elections: c.elections.Load()}
	s.UncleanElections = c.loop.uncleanElections.Load()
	if since := c.leaderSince.Load(); since != nil {
		s.Since = *since
	}
	return s
}

// led is called by the loop when the leader changes.
func (c *Controller) led(raftID, term uint64) {
	if raftID != raft.None || c.leader.Load() != raft.None {
		c.leaderSince.Store(new(c.o.Clock.Now()))
	}
	if raftID != raft.None && term != c.term.Load() { // count each term once: it has only one leader
		c.elections.Add(1)
		c.term.Store(term)
	}
	c.leader.Store(raftID)
}
