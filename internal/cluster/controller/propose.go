package controller

import (
	"cmp"
	"context"

	"go.etcd.io/raft/v3"
	raftpb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"chronik/internal/base/kafka"
	"chronik/internal/base/wall"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// entryBytesMax is the total size of records at which no further command is added to a Raft entry.
const entryBytesMax = 1 << 20

// call is a command under way in the loop.
type call struct {
	ctx          context.Context
	command      any
	validateOnly bool
	local        bool         // decide the command here: it came from another node and must not be forwarded again
	done         chan result  // buffered, so that sending never blocks the loop
	notify       func(result) // called in the loop instead of done, for the loop's own commands
	remote       bool         // it came from another node
	vacant       string       // see transport.Command
}

// result is the result of a call.
type result struct {
	value any
	err   error
	// offset is the metadata offset that the answer depends on: the caller's node must apply it
	// first.
	offset metadata.Offset
	// forward is the Raft ID of the leader to which the caller must forward the command; 0 if the
	// command was handled here.
	forward uint64
	// relay means that the command is to be forwarded to any member, because this node knows no
	// leader.
	relay bool
}

func (c *call) answer(r result) {
	if c.notify != nil {
		c.notify(r)
		return
	}
	c.done <- r
}

// commands are the commands that wait to be decided, and the proposals that wait for a quorum.
//
// Waiting for each commit before deciding the next command would allow only one command per round
// trip. So commands are decided on the speculative image, which includes the proposals under way.
// If entry 51 creates the topic "orders" and is not committed yet, a second request for "orders" is
// still rejected. That answer is held back until 51 is committed, because it would be wrong if 51
// were lost.
type commands struct {
	queue     []*call
	proposals []*proposal
	// speculative is the image with all proposals. If it is nil, the next decision starts from the
	// applied image.
	speculative *metadata.Image
	decided     bool // a proposal of this node was applied
}

// proposal is an entry that waits for a quorum, with the answers that depend on it.
type proposal struct {
	index, term uint64
	calls       []*call
	results     []result
	// The images before and after the entry, so that the entry need not be applied twice.
	base, image *metadata.Image
	events      []metadata.Event
	records     []*pb.Record
}

var (
	errClosing = kafka.ErrRequestTimedOut.With("this node is shutting down; the outcome is unknown")
	errLost    = kafka.ErrRequestTimedOut.With("the controller lost its leadership before the change was committed; " +
		"the outcome is unknown")
)

func errFailed(err error) error {
	return kafka.ErrKafkaStorageError.With("the metadata WAL of this node failed: %v", err)
}

// refuse fails all waiting commands with err.
func (c *commands) refuse(err error) {
	for _, p := range c.proposals {
		p.lose(err)
	}
	for _, call := range c.queue {
		call.answer(result{err: err})
	}
	*c = commands{}
}

func (p *proposal) lose(err error) {
	for _, call := range p.calls {
		call.answer(result{err: err})
	}
}

// loseProposals fails the calls of all proposals after a loss of leadership; they may still be
// committed.
func (l *loop) loseProposals() {
	for _, p := range l.commands.proposals {
		p.lose(errLost)
	}
	l.commands.proposals, l.commands.speculative = nil, nil
}

// folded returns the image and events that this node computed when it proposed the entry, so that
// they need not be computed again. It returns false if the entry is another node's, or was decided
// on another image.
func (l *loop) folded(e *raftpb.Entry) (metadata.Batch, bool) {
	if len(l.commands.proposals) == 0 {
		return metadata.Batch{}, false
	}
	p := l.commands.proposals[0]
	if p.index != e.GetIndex() || p.term != e.GetTerm() || p.base != l.image {
		return metadata.Batch{}, false
	}
	l.commands.decided = true
	l.liveness.Committed(l.o.Clock.Now(), l.image, p.records)
	return metadata.Batch{Image: p.image, Events: p.events}, true
}

// applied answers the calls of the entry at index, and fails the calls of earlier entries.
func (l *loop) applied(index, term uint64) {
	c := &l.commands
	for len(c.proposals) > 0 && c.proposals[0].index <= index {
		p := c.proposals[0]
		c.proposals[0] = nil
		c.proposals = c.proposals[1:]
		if p.index != index || p.term != term {
			p.lose(errLost)
			c.speculative = nil
			continue
		}
		for i, call := range p.calls {
			call.answer(p.results[i])
		}
	}
	if len(c.proposals) == 0 {
		c.speculative = nil // the applied image has caught up with the speculative one
	}
}

// decide decides the queued commands and proposes one entry for all of them. Commands gather while
// an append is being written, because the next append would only wait for the current one. The
// result is true if an entry was proposed.
func (l *loop) decide() bool {
	c := &l.commands
	if len(c.queue) == 0 || l.err != nil {
		return false
	}
	if l.leading == 0 {
		l.passOn()
		return false
	}
	if l.imageTerm != l.leading || l.appending > 0 || !l.mayGrant() {
		return false
	}
	if c.speculative == nil {
		if len(c.proposals) > 0 {
			return false // the speculative image is unknown until the proposals are applied
		}
		c.speculative = l.image
	}
	b := batch{
		loop:  l,
		entry: &pb.Entry{Term: l.leading, TimeMs: wall.Now(l.o.Clock).UnixMilli()},
		next:  &proposal{index: l.lastIndex + 1, term: l.leading, base: c.speculative, image: c.speculative},
	}
	for len(c.queue) > 0 && !b.full(c.queue[0]) {
		first := c.queue[0]
		c.queue[0], c.queue = nil, c.queue[1:] // heartbeats may add commands during add
		b.add(first)
	}
	defer func() { l.confirm.registering = nil }()
	return l.propose(&b)
}

// passOn tells the callers of queued commands to forward them if another node leads. Commands stay
// queued while no leader is known.
func (l *loop) passOn() {
	if l.known == l.id || l.known == raft.None && !l.outside() && !l.forgotten() {
		return
	}
	var rest []*call
	for _, call := range l.commands.queue {
		switch {
		case call.ctx.Err() != nil:
		case l.known == raft.None && !l.outside() && !showsMembership(call.command):
			rest = append(rest, call)
		case call.local || l.o.Transport == nil:
			call.answer(result{err: kafka.ErrNotController.With("another node is the controller")})
		case l.known == raft.None:
			call.answer(result{relay: true})
		default:
			call.answer(result{forward: l.known})
		}
	}
	l.commands.queue = rest
}

// showsMembership reports whether a command is one that a removed node must be able to send: a
// heartbeat, whose answer tells the node of its removal, or a registration, which makes it a member
// again.
func showsMembership(command any) bool {
	switch command.(type) {
	case metadata.RegisterBroker, metadata.Heartbeat:
		return true
	}
	return false
}

// forgotten reports whether this node has known no leader for so long that it may have been removed
// from the cluster without being told. It then relays its heartbeats and registrations through
// other members.
func (l *loop) forgotten() bool {
	return l.o.Transport != nil && l.o.Clock.Now().Sub(l.leaderSeen) > 3*electionTicks*l.o.tick
}

func (l *loop) propose(b *batch) bool {
	c := &l.commands
	if len(b.entry.GetRecords()) == 0 {
		// The commands wrote no records, but their answers may depend on proposals under way.
		if n := len(c.proposals); n > 0 {
			last := c.proposals[n-1]
			last.calls = append(last.calls, b.next.calls...)
			last.results = append(last.results, b.next.results...)
			return false
		}
		l.awaitConfirmation(b.next)
		return false
	}
	var data []byte
	var err error
	l.compute(func() { data, err = metadata.EncodeEntry(b.entry) })
	if err != nil { // unexpected: Decide refuses text that cannot be encoded
		l.o.Logger.Error("cannot encode a metadata change", "error", err)
		b.next.lose(kafka.ErrUnknownServerError.With("encode the change: %v", err))
		c.speculative = nil
		return false
	}
	b.next.records = b.entry.GetRecords()
	if err := l.node.Propose(data); err != nil {
		// Raft drops the proposal while the leadership is handed over. The caller cannot tell that
		// from a proposal that was lost later.
		b.next.lose(errLost)
		c.speculative = nil
		return false
	}
	c.proposals = append(c.proposals, b.next)
	c.speculative = b.next.image
	return true
}

// batch collects the commands of one entry.
type batch struct {
	loop  *loop
	entry *pb.Entry
	next  *proposal
	bytes int
	// registered holds the brokers that register in this entry. A broker's epoch is the offset of
	// the entry, so a second registration of the same broker must wait for the next entry.
	registered map[kafka.BrokerID]bool
}

func (b *batch) full(c *call) bool {
	if r, ok := c.command.(metadata.RegisterBroker); ok && b.registered[r.ID] {
		return true
	}
	return b.bytes >= entryBytesMax
}

// add decides a call and adds its records to the entry.
func (b *batch) add(c *call) {
	if c.ctx.Err() != nil {
		return
	}
	d, err := b.loop.decideOn(b.next.image, c.command)
	if registration, ok := c.command.(metadata.RegisterBroker); ok && err == nil {
		err = cmp.Or(b.loop.mayRegister(b.next.image, registration), c.uncheckedMove(b.next.image, registration))
	}
	r := result{err: err, offset: b.next.image.Offset()}
	if err == nil {
		image := b.next.image
		var events []metadata.Event
		if len(d.Records) > 0 {
			entry := &pb.Entry{Term: b.entry.GetTerm(), TimeMs: b.entry.GetTimeMs(), Records: d.Records}
			b.loop.compute(func() { image, events = image.Apply(metadata.Offset(b.next.index), entry) })
		}
		if d.Answer != nil {
			r.value = d.Answer(image)
		}
		if !c.validateOnly {
			b.loop.compute(func() { b.take(d.Records) })
			b.next.image = image
			r.offset = image.Offset()
			b.next.events = append(b.next.events, events...)
		}
	}
	b.next.calls = append(b.next.calls, c)
	b.next.results = append(b.next.results, r)
}

// take adds records to the entry.
func (b *batch) take(records []*pb.Record) {
	b.entry.Records = append(b.entry.Records, records...)
	for _, r := range records {
		b.bytes += proto.Size(r)
		if reg := r.GetBrokerRegistered(); reg != nil {
			if b.registered == nil {
				b.registered = map[kafka.BrokerID]bool{}
			}
			b.registered[kafka.BrokerID(reg.GetId())] = true
		}
	}
}
