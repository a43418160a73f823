package transport

import (
	"context"
	"encoding/binary"
	"errors"
	"maps"
	"slices"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/cursor"
	"chronik/internal/base/kafka"
	"chronik/internal/base/pace"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/cluster/peer"
)

// A leftover is a process on the directory that a moved node has left on its old machine. Suppose
// that node 3 has moved from c to z, and that node 1 still has c in its cluster.voters. After a
// restart it dials c. If the leftover answers there, package peer takes node 3 for its twin.
//
// Yet the registered address must not simply win. In a copy of the cluster, it is the original's,
// where a process with the right identity answers, too. The metadata of that process tell the two
// apart: node 3 has node 1 at the address where it is, and the original has no node of the copy.
//
// So a node that knows two addresses of a broker asks at both (compareAddresses). Until it has the
// answers, it takes Raft messages only from the registered one. And the controller asks again
// before it registers a broker at another address (mayMove). All these calls expect no certain
// broker, so they reach neither Raft nor logs, and an original of any release may get them.

const (
	askTimeout = 2 * time.Second // for one call; a process that is silent for longer counts as absent
	askSoon    = 250 * time.Millisecond
	askOften   = 2 * time.Second // well below the time for which a node endures refusals as a twin
	askRarely  = time.Minute
)

// ownEpochRPC returns the epoch of the callee's newest registration, if that has its present
// address and directory; otherwise 0.
var ownEpochRPC = peer.RPC[peer.None, kafka.BrokerEpoch]{
	Method: peer.OwnEpoch, Request: peer.Empty,
	Response: peer.Binary(
		func(e kafka.BrokerEpoch) []byte { return binary.LittleEndian.AppendUint64(nil, uint64(e)) },
		func(b []byte) (kafka.BrokerEpoch, error) {
			c := cursor.LittleEndian(b)
			epoch := kafka.BrokerEpoch(c.Int64())
			return epoch, c.Err()
		}),
}

func (t *Transport) onOwnEpoch(context.Context, peer.Identity, peer.None) (kafka.BrokerEpoch, error) {
	c := t.attached()
	if c == nil {
		return 0, nil
	}
	own := c.Image().Broker(t.self.Broker)
	if own == nil || own.Directory != t.self.Directory || own.ClusterAddress != t.self.Address {
		return 0, nil
	}
	return own.Epoch, nil
}

// occupant says what answers at a broker's registered address.
type occupant int

const (
	nobody   occupant = iota // no process with the registered directory
	starting                 // the broker, which has not read its metadata yet
	original                 // a node of the cluster that this one was copied from, or so it seems
	holder                   // the broker
)

// occupantOf calls the registered address of a broker.
func (t *Transport) occupantOf(ctx context.Context, b *metadata.Broker) (peer.Identity, occupant) {
	there, answer := t.greet(ctx, b.ID, b.ClusterAddress)
	isThisNode := func(m *pb.Voter) bool {
		return kafka.BrokerID(m.GetId()) == t.self.Broker && m.GetClusterAddress() == t.self.Address
	}
	switch {
	case answer == nil || there.Directory != b.Directory || there.Address != b.ClusterAddress:
		return there, nobody
	case answer.GetState() != pb.HelloAnswer_MEMBER:
		return there, starting
	case !slices.ContainsFunc(answer.GetMembers(), isThisNode):
		return there, original
	}
	return there, holder
}

// greet calls an address. The answer is nil unless it is from that broker of this cluster.
func (t *Transport) greet(ctx context.Context, id kafka.BrokerID, address string) (peer.Identity, *pb.HelloAnswer) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	there, answer, err := t.Hello(ctx, address, &pb.Hello{})
	if err != nil || there.Broker != id || there.ClusterID != t.o.Peers.Self().ClusterID || t.o.Peers.Shuns(there) {
		return peer.Identity{}, nil
	}
	return there, answer
}

// comparison is what this node knows about the addresses of a broker in cluster.voters.
type comparison struct {
	wake chan struct{} // signalled when the brokers in the metadata change
	// registered is the address that the last complete comparison was made with.
	registered string
	outdated   bool // the broker answers there, and not at its configured address
	original   bool // its occupant belongs to the cluster that this one was copied from
}

// Originals returns the brokers whose registered address seems to be that of a node in the cluster
// of which this one is a copy.
func (t *Transport) Originals() (ids []kafka.BrokerID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, c := range t.mu.compared {
		if c.original {
			ids = append(ids, id)
		}
	}
	return ids
}

// Outdated returns the registered addresses of the brokers that answer there, and not at their
// address in cluster.voters. Another name for the same address, or a proxy, is not outdated.
func (t *Transport) Outdated() map[kafka.BrokerID]string {
	t.mu.Lock()
	defer t.mu.Unlock()
	current := map[kafka.BrokerID]string{}
	for id, c := range t.mu.compared {
		if c.outdated {
			current[id] = c.registered
		}
	}
	return current
}

// awaitsComparison reports whether a process may be a leftover that this node has not looked into.
func (t *Transport) awaitsComparison(from peer.Identity) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	c, registered := t.mu.compared[from.Broker], t.mu.routes.member[from.Broker].image
	return c != nil && registered != "" && from.Address != registered && c.registered != registered
}

func (t *Transport) compareAgain() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(t.mu.compared)) {
		chans.Signal(t.mu.compared[id].wake)
	}
}

// watchAddresses compares the addresses of a broker whenever the metadata change, and repeats that
// while they lead to different places.
func (t *Transport) watchAddresses(ctx context.Context, c Receiver, id kafka.BrokerID, wake <-chan struct{}) {
	for round := 0; ; round++ {
		if longest := t.compareAddresses(ctx, c, id); longest > 0 {
			pace.SleepOrWake(ctx, t.o.Clock, pace.Backoff(askSoon, longest, round), wake)
		} else {
			round = 0
			select {
			case <-wake:
			case <-ctx.Done():
			}
		}
		if ctx.Err() != nil {
			return
		}
	}
}

// compareAddresses dials a broker at its registered address if it answers there, and no better
// process at the other one. It returns the longest pause before the next call; 0 if none is needed.
func (t *Transport) compareAddresses(ctx context.Context, c Receiver, id kafka.BrokerID) time.Duration {
	f := t.gatherAddresses(ctx, c, id)
	v := f.verdict()
	if v.dialRegistered {
		t.heard(f.there, SenderMember)
	}
	if v.complete {
		t.noteComparison(id, &f, v.outdated)
	}
	return v.pause
}

// gatherAddresses calls the addresses of a broker, as far as the verdict can depend on the answers.
func (t *Transport) gatherAddresses(ctx context.Context, c Receiver, id kafka.BrokerID) (f addressFacts) {
	img := c.Image()
	b := img.Broker(id)
	used, configured := t.addressesOf(id)
	if b == nil || b.ClusterAddress == "" {
		return addressFacts{registered: used.image}
	}
	f = addressFacts{registered: b.ClusterAddress, configured: configured, other: configured}
	if used.address != "" && used.address != f.registered {
		f.other = used.address
	}
	if f.oneAddress() {
		return f
	}
	f.there, f.occupant = t.occupantOf(ctx, b)
	f.wasOutdated = t.Outdated()[id] == f.registered
	if f.occupant == starting {
		if _, due := t.waits.Allow(id, t.o.Clock.Now()); due {
			t.o.Logger.Info("a broker is starting at its registered address; until it has read its metadata, "+
				"a process at its other address is ignored", "broker", id, "address", f.registered, "other", f.other)
		}
	}
	if f.occupant != holder {
		return f
	}
	rival, answer := t.greet(ctx, id, f.other)
	f.sameProcess = rival.SameProcess(f.there)
	f.rivalWins = !f.sameProcess && answer != nil && !t.prefers(ctx, img, f.there, f.other)
	if f.sameProcess || f.rivalWins {
		return f
	}
	again, _ := t.greet(ctx, id, f.registered)
	now := c.Image().Broker(id)
	f.changed = !again.SameProcess(f.there) || now == nil || now.ClusterAddress != f.registered
	return f
}

// isLeftover reports whether a process gives way to another one at its broker's registered address.
func (t *Transport) isLeftover(ctx context.Context, img *metadata.Image, process peer.Identity) bool {
	b := img.Broker(process.Broker)
	if b == nil || b.ClusterAddress == "" || b.ClusterAddress == process.Address {
		return false
	}
	there, is := t.occupantOf(ctx, b)
	return is == starting || is == holder && t.prefers(ctx, img, there, process.Address)
}

// prefers reports whether the process at the registered address is the broker, rather than the one
// at another address. If this node was down during the move, or still replays its log, the
// registered address is the leftover's. The two processes then know better.
func (t *Transport) prefers(ctx context.Context, img *metadata.Image, there peer.Identity, other string) bool {
	own := img.Broker(t.self.Broker)
	current := own != nil && own.Incarnation == t.self.Incarnation
	if current || img.Broker(there.Broker).Incarnation == there.Incarnation {
		return true
	}
	return t.epochAt(ctx, there.Address) > t.epochAt(ctx, other)
}

// epochAt calls ownEpochRPC. It returns 0 without an answer, as from an older release.
func (t *Transport) epochAt(ctx context.Context, address string) kafka.BrokerEpoch {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	_, epoch, err := ownEpochRPC.CallAddress(ctx, t.o.Peers, address, peer.None{})
	if err != nil {
		return 0
	}
	return epoch
}

func (t *Transport) addressesOf(id kafka.BrokerID) (used route, configured string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.mu.routes.member[id], t.mu.routes.override[id]
}

func (t *Transport) noteComparison(id kafka.BrokerID, f *addressFacts, outdated bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	c := t.mu.compared[id]
	c.registered, c.outdated = f.registered, outdated
	c.original = f.occupant == original
}

// UncheckedMove is the controller's answer to a forwarded registration at another address, until
// Command.Vacant names the registered one. Only the controller's loop knows for certain which that
// is, but it cannot wait for a call. To any other node, the error means NOT_CONTROLLER: try again.
type UncheckedMove struct {
	From *metadata.Broker
	To   metadata.RegisterBroker
}

func (m *UncheckedMove) Error() string { return m.Unwrap().Error() }

func (m *UncheckedMove) Unwrap() error {
	return kafka.ErrNotController.With("broker %d may still run at %s", m.From.ID, m.From.ClusterAddress)
}

// execute runs a forwarded command, and calls the old address first if it moves a broker.
func (t *Transport) execute(ctx context.Context, c Receiver, command Command) Answer {
	answer := c.Execute(ctx, command)
	move, moves := errors.AsType[*UncheckedMove](answer.Err)
	if !moves {
		return answer
	}
	if err := t.mayMove(ctx, move.From, move.To); err != nil {
		return Answer{Err: err}
	}
	command.Vacant = move.From.ClusterAddress
	return c.Execute(ctx, command)
}

// mayMove refuses a registration at another address while the broker answers at its registered
// one. The broker's lease does not show that: it has none after a restart, or during an election.
func (t *Transport) mayMove(ctx context.Context, b *metadata.Broker, r metadata.RegisterBroker) error {
	there, is := t.occupantOf(ctx, b)
	switch {
	case is == starting:
		return kafka.ErrNotController.With("another process of broker %d is starting at its registered address %s",
			r.ID, b.ClusterAddress)
	case is != holder:
		return nil
	case b.Directory != r.Directory:
		return kafka.ErrDuplicateBrokerRegistration.With("another process is registered as broker %d, with another "+
			"data directory, and is alive at %s; give this one a node.id of its own, or stop the other one",
			r.ID, b.ClusterAddress)
	}
	t.heard(there, SenderMember) // from now on, package peer refuses the sender as a twin
	return kafka.ErrDuplicateBrokerRegistration.With("another process is registered as broker %d and is alive at %s; "+
		"one of the two runs on a copy of the other's data directory. To move the node, stop that process first",
		r.ID, b.ClusterAddress)
}
