package controller

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/base/service"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/cluster/peer"
)

// Peers are the methods of [peer.Node] that the controller uses.
type Peers interface {
	peer.Endpoint
	peer.AddressCaller
	Self() peer.Identity
	SetClusterID(id string)
	SetLevel(l compat.Level)
	OnNotify(m peer.Method, f func(from peer.Identity, body []byte))
	Watch(f func(peer.Event))
	SetPeer(id kafka.BrokerID, address string)
	RemovePeer(id kafka.BrokerID)
	Notify(to kafka.BrokerID, m peer.Method, body []byte) bool
}

// The calls between controllers.
var (
	// PeerTransport.Forward encodes the command, once for all members that it tries.
	forwardRPC = peer.RPC[[]byte, Answer]{
		Method: peer.Forward, Request: peer.Raw, Response: peer.Codec[Answer]{Encode: encodeAnswer, Decode: decodeAnswer},
	}
	helloRPC = peer.RPC[*pb.Hello, *pb.HelloAnswer]{
		Method: peer.Hello, Request: peer.Proto[pb.Hello](), Response: peer.Proto[pb.HelloAnswer](),
	}
	formRPC = peer.RPC[*pb.Form, peer.None]{Method: peer.Form, Request: peer.Proto[pb.Form](), Response: peer.Empty}
	partRPC = peer.RPC[*pb.RaftPart, peer.None]{
		Method: peer.RaftPart, Request: peer.Proto[pb.RaftPart](), Response: peer.Empty,
	}
)

// PeerTransportOptions configures [NewPeerTransport].
type PeerTransportOptions struct {
	Peers  Peers
	Logger *slog.Logger
}

// PeerTransport is the Transport over a peer.Node. It also answers the Hello and Form requests of
// other nodes, depending on its phase. At first it answers that this node is starting. While
// Bootstrap runs, it passes them on to Bootstrap. Once a controller is attached, it answers from
// the metadata.
type PeerTransport struct {
	o    PeerTransportOptions
	self peer.Identity

	mu struct {
		sync.Mutex
		controller *Controller
		bootstrap  *bootstrap // set while Bootstrap runs
		join       string     // as configured
		routes     routes
		receiving  map[kafka.BrokerID]*parts
		sending    map[kafka.BrokerID]bool // a large message is being sent
		transfers  uint64
		begun      uint64 // large messages that other nodes began to send
	}
	work service.Group // seek, and the senders of large messages
}

var _ Transport = (*PeerTransport)(nil)

// routes map Raft IDs to brokers and brokers to addresses.
type routes struct {
	broker    map[uint64]kafka.BrokerID // by Raft ID
	member    map[kafka.BrokerID]route
	override  map[kafka.BrokerID]string // configured addresses
	learned   []learned                 // members that the image does not have, oldest first
	forwarded int                       // commands forwarded to any member
}

// learned is a member that is missing from this node's image, and known only from its Raft
// messages. Suppose that broker 4 joined and became the leader while this node was down. Without a
// route back to broker 4, this node could never answer it, and so never receive the metadata that
// name it.
type learned struct {
	raftID  uint64
	broker  kafka.BrokerID
	address string
}

// learnedMax bounds the number of learned members. A node that does not know of its own removal
// keeps sending Raft messages, and is learned, too.
const learnedMax = 8

// route is the address in use for a broker. image is the address that the metadata had when the
// route was set, so that a newly registered address is noticed.
type route struct {
	address, image string
}

// NewPeerTransport returns the Transport and registers its handlers. Call it before the peer node
// starts.
func NewPeerTransport(o PeerTransportOptions) *PeerTransport {
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	t := &PeerTransport{o: o, self: o.Peers.Self()}
	t.mu.receiving = map[kafka.BrokerID]*parts{}
	t.mu.sending = map[kafka.BrokerID]bool{}
	t.mu.routes.override = map[kafka.BrokerID]string{}
	o.Peers.OnNotify(peer.Raft, t.deliver)
	partRPC.Handle(o.Peers, t.onPart)
	forwardRPC.Handle(o.Peers, t.onForward)
	helloRPC.Handle(o.Peers, t.onHello)
	formRPC.Handle(o.Peers, t.onForm)
	o.Peers.Watch(t.onEvent)
	return t
}

// Attach sets the controller that receives messages.
func (t *PeerTransport) Attach(c *Controller) {
	t.mu.Lock()
	t.mu.controller = c
	t.mu.bootstrap = nil
	join := t.mu.join
	t.mu.Unlock()
	if join != "" {
		t.work.Go(func(ctx context.Context) { t.seek(ctx, c, join) })
	}
	if id := c.Image().ClusterID(); id != "" {
		t.o.Peers.SetClusterID(id)
	}
}

// Run sends large Raft messages in parts, and finds the other nodes again if their addresses have
// changed. When ctx ends, it detaches the controller and waits for the messages under way.
func (t *PeerTransport) Run(ctx context.Context) {
	defer service.Start(ctx, t.work.Run)()
	<-ctx.Done()
	t.mu.Lock()
	t.mu.controller = nil
	t.mu.Unlock()
}

func (t *PeerTransport) attached() *Controller {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.mu.controller
}

// Follow connects to the brokers and voters of the image, each at its registered address. A
// configured address takes precedence until the broker registers another one.
func (t *PeerTransport) Follow(img *metadata.Image) {
	members := map[kafka.BrokerID]string{}
	broker := map[uint64]kafka.BrokerID{}
	for _, v := range img.Voters() {
		members[v.ID] = v.Address
		broker[RaftID(v.Directory)] = v.ID
	}
	for b := range img.Brokers() {
		if b.ClusterAddress != "" || members[b.ID] == "" {
			members[b.ID] = b.ClusterAddress
		}
		broker[RaftID(b.Directory)] = b.ID
	}
	t.route(members, broker)
	t.o.Peers.SetLevel(img.Level())
	if id := img.ClusterID(); id != "" {
		t.o.Peers.SetClusterID(id)
	}
}

func (t *PeerTransport) route(members map[kafka.BrokerID]string, broker map[uint64]kafka.BrokerID) {
	set := map[kafka.BrokerID]string{}
	var remove []kafka.BrokerID
	t.mu.Lock()
	r := &t.mu.routes
	t.keepLearnedLocked(broker)
	for _, s := range r.learned {
		if members[s.broker] == "" {
			members[s.broker] = s.address
		}
	}
	next := map[kafka.BrokerID]route{}
	for id, address := range members {
		old, known := r.member[id]
		switch {
		case id == t.self.Broker || address == "":
			continue
		case known && old.image == address:
			next[id] = old
			continue
		case !known && r.override[id] != "":
			next[id] = route{address: r.override[id], image: address}
		default:
			next[id] = route{address: address, image: address}
		}
		set[id] = next[id].address
	}
	for id := range r.member {
		if _, stays := next[id]; !stays {
			remove = append(remove, id)
		}
	}
	r.member, r.broker = next, broker
	t.mu.Unlock()
	slices.Sort(remove)
	for _, id := range remove {
		t.o.Peers.RemovePeer(id)
	}
	for _, id := range sortedKeys(set) {
		t.o.Peers.SetPeer(id, set[id])
	}
}

// keepLearnedLocked drops all learned members except the leader, which stays until the image
// includes it. The others are learned again from their next message.
func (t *PeerTransport) keepLearnedLocked(known map[uint64]kafka.BrokerID) {
	leader := uint64(0)
	if c := t.mu.controller; c != nil {
		leader = c.leader.Load()
	}
	t.mu.routes.learned = slices.DeleteFunc(t.mu.routes.learned, func(s learned) bool {
		_, is := known[s.raftID]
		return is || s.raftID != leader
	})
}

// heard updates the routes after a message from a node. It corrects the broker's address to the one
// in the node's handshake, and learns members that the image does not have.
func (t *PeerTransport) heard(from peer.Identity, as sender) {
	raftID := RaftID(from.Directory)
	if as == senderUnknown || from.Address == "" || from.Broker == t.self.Broker {
		return
	}
	t.mu.Lock()
	known, member := t.mu.routes.member[from.Broker]
	id, ok := t.brokerOfLocked(raftID)
	same := known.address == from.Address
	changed := false
	switch {
	case ok:
		changed = member && !same && id == from.Broker
	case !member || same || as == senderLeader:
		t.learnLocked(learned{raftID, from.Broker, from.Address})
		changed = !same
	}
	if changed {
		t.mu.routes.member[from.Broker] = route{address: from.Address, image: known.image}
	}
	t.mu.Unlock()
	if changed {
		t.o.Logger.Info("cluster address of a broker changed", "broker", from.Broker, "address", from.Address, "previous", known.address)
		t.o.Peers.SetPeer(from.Broker, from.Address)
	}
}

func (t *PeerTransport) learnLocked(s learned) {
	r := &t.mu.routes
	if len(r.learned) >= learnedMax {
		r.learned = slices.Delete(r.learned, 0, 1)
	}
	r.learned = append(r.learned, s)
	if r.member == nil {
		r.member = map[kafka.BrokerID]route{}
	}
}

func (t *PeerTransport) brokerOf(raftID uint64) (kafka.BrokerID, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.brokerOfLocked(raftID)
}

func (t *PeerTransport) brokerOfLocked(raftID uint64) (kafka.BrokerID, bool) {
	if id, ok := t.mu.routes.broker[raftID]; ok {
		return id, true
	}
	for _, s := range t.mu.routes.learned {
		if s.raftID == raftID {
			return s.broker, true
		}
	}
	return kafka.NoLeader, false
}

// Send sends a Raft message. Large ones are sent in parts, so that they do not delay heartbeats.
func (t *PeerTransport) Send(to uint64, message []byte) bool {
	id, ok := t.brokerOf(to)
	if !ok {
		return false
	}
	if len(message) > partBytes {
		return t.sendParts(id, message, func(bool) {})
	}
	return t.o.Peers.Notify(id, peer.Raft, message)
}

// SendSnapshot sends a message with a snapshot.
func (t *PeerTransport) SendSnapshot(to uint64, message []byte, delivered func(ok bool)) {
	if id, ok := t.brokerOf(to); !ok || !t.sendParts(id, message, delivered) {
		delivered(false)
	}
}

// Forward runs a command on another node.
func (t *PeerTransport) Forward(ctx context.Context, to uint64, command Command) (Answer, error) {
	body, err := encodeCommand(command)
	if err != nil {
		return Answer{Err: kafka.ErrInvalidRequest.With("encode the command for the controller: %v", err)}, nil
	}
	if to != 0 {
		id, ok := t.brokerOf(to)
		if !ok {
			return Answer{}, fmt.Errorf("%w: no known broker has Raft ID %x", errNotSent, to)
		}
		return t.forward(ctx, id, body)
	}
	return t.forwardAny(ctx, body)
}

// forwardAny tries the members one after the other until one accepts the command. Each call starts
// with another member, because a silent member uses up the timeout.
func (t *PeerTransport) forwardAny(ctx context.Context, body []byte) (Answer, error) {
	members, first := t.members()
	var refused *Answer
	last := fmt.Errorf("%w: no known member", errNotSent)
	for i := range members {
		answer, err := t.forward(ctx, members[(first+i)%len(members)], body)
		switch {
		case err == nil && errors.Is(answer.Err, kafka.ErrNotController):
			refused = &answer
		case errors.Is(err, errNotSent):
			last = err
		default:
			return answer, err
		}
	}
	if refused != nil {
		return *refused, nil
	}
	return Answer{}, last
}

func (t *PeerTransport) forward(ctx context.Context, id kafka.BrokerID, body []byte) (Answer, error) {
	answer, err := forwardRPC.Call(ctx, t.o.Peers, id, body)
	var refused *kafka.Error
	switch {
	case errors.As(err, &refused):
		return Answer{Err: refused}, nil
	case errors.Is(err, peer.ErrNotSent):
		return Answer{}, fmt.Errorf("%w to broker %d: %w", errNotSent, id, err)
	}
	return answer, err
}

func (t *PeerTransport) onForward(ctx context.Context, _ peer.Identity, body []byte) (Answer, error) {
	c := t.attached()
	if c == nil {
		return Answer{}, kafka.ErrNotController.With("this node is starting or closing")
	}
	command, err := decodeCommand(body)
	if err != nil {
		return Answer{}, kafka.ErrInvalidRequest.With("%v", err)
	}
	return c.Execute(ctx, command), nil
}

// deliver passes a Raft message to the controller.
func (t *PeerTransport) deliver(from peer.Identity, message []byte) {
	c := t.attached()
	if c == nil {
		return
	}
	as, err := c.Receive(from, message)
	if err != nil {
		t.o.Logger.Warn("invalid Raft message dropped", "from", from.String(), "error", err)
		return
	}
	t.heard(from, as)
}

func (t *PeerTransport) onEvent(e peer.Event) {
	if e.Kind == peer.Down {
		t.forgetParts(e.Identity)
	}
	if c := t.attached(); c != nil {
		c.peerEvent(e)
	}
}

// members returns the known brokers in ascending order, and the number of earlier calls.
func (t *PeerTransport) members() ([]kafka.BrokerID, int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	n := t.mu.routes.forwarded
	t.mu.routes.forwarded = n%(1<<30) + 1
	return sortedKeys(t.mu.routes.member), n
}

func sortedKeys[V any](m map[kafka.BrokerID]V) []kafka.BrokerID { return slices.Sorted(maps.Keys(m)) }
