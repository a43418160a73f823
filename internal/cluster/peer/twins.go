package peer

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"chronik/internal/base/crc32c"
	"chronik/internal/base/cursor"
	"chronik/internal/base/kafka"
)

// A twin is a process that runs on a copy of a node's data directory. It has the node's broker ID,
// directory ID and cluster ID, so Raft would count its votes, leaders its acknowledgements, and
// followers would truncate their logs to match its own. No ID can tell it from the node after a
// restart. Only its place can, so a node admits a process that it does not know yet unless:
//
//   - Another process with that identity is at the address that this node dials. An open connection
//     does not show that, because it outlives a power cut. So this node calls the address.
//   - The process expects most voters elsewhere than this node does. Suppose that the nodes of a
//     copy are at x, y and z, but their cluster.voters has the original's c in place of z. They
//     elect a controller of their own. While the original's node 1 restarts, nothing answers at its
//     address, but x is still refused at c. A copy that agrees on most addresses has no majority of
//     its own, so it cannot write another history.
//   - The process has run with a controller of its own while this node refused it as a twin. It
//     says so itself (hello.apart), because this node may have restarted since. That keeps out the
//     copy of a single voter, which would otherwise pass for a move when the original restarts. It
//     does not apply if the process expects so many voters where this node does that the others are
//     no majority. Its controller was then this cluster's, and the refusal has lost its cause.
//   - This node's controller has found that it has another history (Node.Shun).

// ErrTwin means that a peer has refused this process in favour of another one with its identity.
var ErrTwin = errors.New("this node is already running")

// Voter says where a voter of the cluster is expected. Either address may be empty.
type Voter struct {
	ID         kafka.BrokerID
	Configured string // in cluster.voters
	Registered string // in the metadata
}

// SetVoters sets the voters of the cluster. Call it after SetPeer.
func (n *Node) SetVoters(voters []Voter) {
	if n.voters.Swap(&voters) != nil {
		return
	}
	for _, c := range n.admitted() {
		n.reconsider(c)
	}
}

// OnMove sets the function that is called when a peer cannot be connected at its address, but has
// itself connected from another one. f must not block.
func (n *Node) OnMove(f func(Identity)) { n.moved.Store(&f) }

// Shun closes the connections with a process, and refuses it from now on.
func (n *Node) Shun(process Identity) {
	n.shunned.Swap(process.Incarnation, true)
	n.mu.Lock()
	conns := oldestFirst(n.mu.conns)
	n.mu.Unlock()
	for _, bc := range conns {
		if bc.identity().SameProcess(process) {
			bc.close(errors.New(runsApart(process)))
		}
	}
}

// Shuns reports whether Shun was called for a process.
func (n *Node) Shuns(process Identity) bool {
	_, is := n.shunned.Load(process.Incarnation)
	return is
}

func runsApart(process Identity) string {
	return fmt.Sprintf("broker %d at %s belongs to a copy of the cluster that has run by itself: stop it, or remove "+
		"the original's nodes from the copy", process.Broker, process.Address)
}

// admitted returns the control connections that peers keep to this node.
func (n *Node) admitted() []*control {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.DeleteFunc(oldestFirst(n.mu.controls), func(c *control) bool {
		return !c.admitted || c.refusing.Load()
	})
}

// reconsider ends a connection unless it is from the address that this node dials. It was admitted
// before this node had read its metadata, or by a part of them that is history: a copy may be where
// the original once was. The peer dials again at once.
func (n *Node) reconsider(c *control) {
	from := c.identity()
	o := n.peer(from.Broker)
	if c.admitted && n.voters.Load() != nil && (o == nil || o.address != from.Address) {
		c.refuse(fmt.Sprintf("broker %d has read its metadata, and checks the connection again", n.opts.Self.Broker))
	}
}

// findMoved reports a peer that has connected from another address than the one that fails.
func (o *outgoing) findMoved() {
	moved := o.node.moved.Load()
	if moved == nil || o.ctx.Err() != nil {
		return
	}
	for _, c := range o.node.admitted() {
		if from := c.identity(); from.Broker == o.id && from.Address != o.address {
			(*moved)(from)
		}
	}
}

// twinObjection returns why the sender of a hello is taken for a part of a copy; "" if it is not.
// proven means that another process with its identity has answered.
func (n *Node) twinObjection(h hello) (text string, proven bool) {
	from := h.identity
	o := n.peer(from.Broker)
	if h.expected == anyBroker || o != nil && o.reaches(from) { // such calls reach neither Raft nor logs
		return "", false
	}
	if n.Shuns(from) {
		return runsApart(from), false
	}
	elsewhere := n.votersElsewhere(h)
	if o != nil && (!o.isVacant() || elsewhere != nil) {
		there, err := o.callBack()
		switch {
		case err == nil && there.SameProcess(from):
			return "", false
		case err == nil && there.isTwinOf(from):
			return fmt.Sprintf("%s has the same data directory ID, so one directory is a copy of the other",
				there), true
		case errors.Is(err, errNoHandshake) && n.hasLifelineToTwinOf(from):
			return fmt.Sprintf("an earlier process of broker %d is still at %s, but does not respond: "+
				"if it is paused or hangs, end it",
				from.Broker, o.address), false
		}
	}
	if h.apart && !slices.Contains(n.addressesOf(from.Broker), from.Address) && !n.sharesController(h) {
		return runsApart(from), false
	}
	if elsewhere != nil {
		return fmt.Sprintf("broker %d at %s expects the voters %v at other addresses than broker %d does, and may "+
			"belong to a copy of the cluster: if the voters have moved, give both nodes the same cluster.voters",
			from.Broker, from.Address, elsewhere, n.opts.Self.Broker), false
	}
	return "", false
}

func (id Identity) isTwinOf(other Identity) bool {
	return id.Broker == other.Broker && id.Directory == other.Directory && id.Incarnation != other.Incarnation
}

// reaches reports whether the peer is connected, and is the given process.
func (o *outgoing) reaches(process Identity) bool {
	c := o.connected()
	return c != nil && c.identity().SameProcess(process)
}

// isVacant reports whether the last attempt to connect has found no such peer at the address.
func (o *outgoing) isVacant() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.mu.vacant
}

// callBack returns the process that answers at the peer's address now.
func (o *outgoing) callBack() (Identity, error) {
	n := o.node
	ctx, cancel := context.WithTimeout(n.ctx, n.opts.Limits.Lost)
	defer cancel()
	conn, there, _, err := n.dial(ctx, o.address, anyBroker, Control)
	if err == nil {
		n.release(conn)
		_ = socketOf(conn).Close()
	}
	return there, err
}

// hasLifelineToTwinOf tells a paused process from a proxy that accepts connections for a dead one.
func (n *Node) hasLifelineToTwinOf(process Identity) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.ContainsFunc(oldestFirst(n.mu.conns), func(bc *baseConn) bool {
		return bc.kind == Lifeline && bc.identity().isTwinOf(process)
	})
}

// noteTwin calls Options.Twin if a peer has refused this process as a twin.
func (o *outgoing) noteTwin(err error) {
	refused, ok := errors.AsType[*RefusedError](err)
	if !ok || !refused.twin || o.node.opts.Twin == nil {
		o.twinSince = time.Time{}
		return
	}
	now := o.node.opts.Clock.Now()
	if o.twinSince.IsZero() {
		o.twinSince = now
	}
	if has := o.node.opts.HasController; has != nil && has() {
		o.apart.Store(true)
	}
	o.node.opts.Twin(fmt.Errorf("%w, according to broker %d at %s: %s. If the node has moved there, leave this one "+
		"stopped, and move its data directory aside. To move the node here, stop that process first. To add a node, "+
		"give it its own node.id and a new data directory. To run a copy of the cluster, give it a cluster.voters "+
		"without the original's addresses",
		ErrTwin, o.id, o.address, refused.Text), now.Sub(o.twinSince))
}

// RefusingAsTwin returns the peers that refuse this process in favour of another with its identity.
func (n *Node) RefusingAsTwin() (ids []kafka.BrokerID) {
	for _, o := range n.outgoings() {
		o.mu.Lock()
		if refused, ok := errors.AsType[*RefusedError](o.mu.err); ok && refused.twin {
			ids = append(ids, o.id)
		}
		o.mu.Unlock()
	}
	return ids
}

// helloTo returns this node's side of the handshake with the broker that it expects at an address.
func (n *Node) helloTo(self Identity, kind Kind, expected kafka.BrokerID) hello {
	o := n.peer(expected)
	return hello{kind: kind, expected: expected, identity: self, places: n.places(o), apart: o != nil && o.apart.Load()}
}

// places says where the sender of a hello expects the voters: for each, its ID and the CRC of its
// address, which keeps a hello with long host names within handshakeMax.
type places string

const (
	placeBytes = 8
	placesMax  = 100
)

func (n *Node) knownVoters() []Voter {
	if voters := n.voters.Load(); voters != nil {
		return *voters
	}
	return nil
}

// places returns where this node expects the voters, for a call to a peer, which may be nil.
func (n *Node) places(called *outgoing) places {
	var b []byte
	for _, v := range n.knownVoters() {
		address := n.expectedAt(v)
		if called != nil && called.id == v.ID { // even if its last answer was a refusal
			address = called.address
		}
		if address != "" && len(b) < placesMax*placeBytes {
			b = binary.LittleEndian.AppendUint32(b, uint32(v.ID))
			b = binary.LittleEndian.AppendUint32(b, crc32c.Sum([]byte(address)))
		}
	}
	return places(b)
}

// expectedAt returns the address at which this node dials a voter. If that has failed, it returns
// the configured one, or "": after all containers were recreated, no registered address is right.
func (n *Node) expectedAt(v Voter) string {
	if v.ID == n.opts.Self.Broker {
		return cmp.Or(v.Configured, n.opts.Self.Address)
	}
	if o := n.peer(v.ID); o != nil && !o.isVacant() {
		return o.address
	}
	return v.Configured
}

// addressesOf returns all addresses that this node knows for a broker.
func (n *Node) addressesOf(id kafka.BrokerID) (addresses []string) {
	if id == n.opts.Self.Broker {
		addresses = append(addresses, n.opts.Self.Address)
	}
	if o := n.peer(id); o != nil {
		addresses = append(addresses, o.address)
	}
	for _, v := range n.knownVoters() {
		if v.ID == id {
			addresses = append(addresses, v.Configured, v.Registered)
		}
	}
	return addresses
}

// votersElsewhere returns the voters that a process at an unknown address expects at unknown
// addresses, if they are a majority; otherwise nil. A single voter may always move.
func (n *Node) votersElsewhere(h hello) (ids []kafka.BrokerID) {
	from := h.identity
	if slices.Contains(n.addressesOf(from.Broker), from.Address) {
		return nil
	}
	voters := n.knownVoters()
	for _, v := range voters {
		named, known := n.placeOf(h, v.ID)
		missing := v.ID != from.Broker && n.expectedAt(v) == ""
		if named && !known && !missing {
			ids = append(ids, v.ID)
		}
	}
	if len(ids) < 2 || len(ids) <= len(voters)/2 {
		return nil
	}
	return ids
}

// sharesController reports whether the sender of a hello expects at least half of the voters at
// known addresses, so that the others cannot have elected a controller by themselves.
func (n *Node) sharesController(h hello) bool {
	voters, shared := n.knownVoters(), 0
	for _, v := range voters {
		if _, known := n.placeOf(h, v.ID); known {
			shared++
		}
	}
	return shared > 0 && 2*shared >= len(voters)
}

// placeOf reports whether a hello names an address of a voter, and whether this node knows it.
func (n *Node) placeOf(h hello, id kafka.BrokerID) (named, known bool) {
	for c := cursor.LittleEndian([]byte(h.places)); c.Len() >= placeBytes; {
		voter, sum := kafka.BrokerID(c.Int32()), c.Uint32()
		if voter == id {
			isNamed := func(address string) bool { return crc32c.Sum([]byte(address)) == sum }
			return true, slices.ContainsFunc(n.addressesOf(id), isNamed)
		}
	}
	return false, false
}
