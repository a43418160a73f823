package transport

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"

	"chronik/internal/base/clock"
	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/base/service"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/cluster/peer"
)

// Peers are the methods of [peer.Node] that a Transport uses.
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
	SetVoters(voters []peer.Voter)
	OnMove(f func(peer.Identity))
	Shun(process peer.Identity)
	Shuns(process peer.Identity) bool
	Notify(to kafka.BrokerID, m peer.Method, body []byte) bool
}

// The calls between controllers.
var (
	// Transport.Forward encodes the command, once for all members that it tries.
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

// Receiver is this node's controller.
type Receiver interface {
	// Receive takes a Raft message. It must not block.
	Receive(from peer.Identity, message []byte) (Sender, error)
	// Execute runs a command that another node forwarded.
	Execute(ctx context.Context, command Command) Answer
	// PeerEvent takes a change of the connection to a node. It must not block.
	PeerEvent(e peer.Event)
	// Leader returns the Raft ID of the leader, 0 if it is unknown. It must not block.
	Leader() uint64
	// Image returns the newest applied image.
	Image() *metadata.Image
}

// Sender classifies the sender of a Raft message.
type Sender int

const (
	SenderUnknown Sender = iota // the message is for another node, or its sender's ID is false
	SenderMember                // the sender considers itself a member
	SenderLeader                // the sender leads, in a term that is not outdated
)

// Options configures [New].
type Options struct {
	Peers  Peers
	Clock  clock.Clock
	Logger *slog.Logger
}

// Transport connects this node's controller with those of the other nodes. All methods are safe for
// concurrent use.
type Transport struct {
	o    Options
	self peer.Identity

	waits clock.LogLimit[kafka.BrokerID] // of the waits for a broker that starts

	mu struct {
		sync.Mutex
		controller Receiver // nil before Attach and after Run
		greeter    Greeter  // nil before Begin
		join       string   // the address in cluster.join
		routes     routes
		compared   map[kafka.BrokerID]*comparison // by broker in cluster.voters
		receiving  map[kafka.BrokerID]*parts
		sending    map[kafka.BrokerID]bool // the brokers to which a large message is being sent
		transfers  uint64
		begun      uint64 // number of large messages that other nodes have begun to send
	}
	work service.Group // runs the methods seek and watchAddresses, and the senders of large messages
}

// New returns a Transport and registers its handlers. Call it before the peer node starts.
func New(o Options) *Transport {
	o.Clock = cmp.Or[clock.Clock](o.Clock, clock.System{})
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	t := &Transport{o: o, self: o.Peers.Self()}
	t.mu.receiving = map[kafka.BrokerID]*parts{}
	t.mu.sending = map[kafka.BrokerID]bool{}
	t.mu.routes.override = map[kafka.BrokerID]string{}
	t.mu.compared = map[kafka.BrokerID]*comparison{}
	o.Peers.OnNotify(peer.Raft, t.deliver)
	partRPC.Handle(o.Peers, t.onPart)
	forwardRPC.Handle(o.Peers, t.onForward)
	helloRPC.Handle(o.Peers, t.onHello)
	formRPC.Handle(o.Peers, t.onForm)
	ownEpochRPC.Handle(o.Peers, t.onOwnEpoch)
	o.Peers.Watch(t.onEvent)
	o.Peers.OnMove(func(from peer.Identity) { t.heard(from, SenderMember) })
	return t
}

// Attach sets the controller that receives messages, commands and changes of connections.
func (t *Transport) Attach(c Receiver) {
	t.mu.Lock()
	t.mu.controller = c
	join, configured := t.mu.join, len(t.mu.routes.override) > 1
	for _, id := range slices.Sorted(maps.Keys(t.mu.routes.override)) {
		wake := make(chan struct{}, 1)
		t.mu.compared[id] = &comparison{wake: wake}
		t.work.Go(func(ctx context.Context) { t.watchAddresses(ctx, c, id, wake) })
	}
	t.mu.Unlock()
	if join != "" || configured {
		t.work.Go(func(ctx context.Context) { t.seek(ctx, c, join) })
	}
	if id := string(c.Image().Lineage()); id != "" {
		t.o.Peers.SetClusterID(id)
	}
}

// Run sends large Raft messages in parts, and finds the other nodes again if their addresses have
// changed. When ctx ends, it detaches the controller and waits for the messages under way.
func (t *Transport) Run(ctx context.Context) {
	defer service.Start(ctx, t.work.Run)()
	<-ctx.Done()
	t.mu.Lock()
	t.mu.controller = nil
	t.mu.Unlock()
}

func (t *Transport) attached() Receiver {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.mu.controller
}

// Send sends a Raft message to the node with a Raft ID. It does not block, and returns false if it
// drops the message. Large ones are sent in parts, so that they do not delay heartbeats.
func (t *Transport) Send(to uint64, message []byte) bool {
	id, ok := t.brokerOf(to)
	if !ok {
		return false
	}
	if len(message) > PartBytes {
		return t.sendParts(id, message, func(bool) {})
	}
	return t.o.Peers.Notify(id, peer.Raft, message)
}

// SendSnapshot sends a message with a snapshot, and calls delivered once with the result.
func (t *Transport) SendSnapshot(to uint64, message []byte, delivered func(ok bool)) {
	if id, ok := t.brokerOf(to); !ok || !t.sendParts(id, message, delivered) {
		delivered(false)
	}
}

// deliver passes a Raft message to the controller.
func (t *Transport) deliver(from peer.Identity, message []byte) {
	c := t.attached()
	if c == nil || t.o.Peers.Shuns(from) || t.awaitsComparison(from) {
		return
	}
	as, err := c.Receive(from, message)
	if err != nil {
		t.o.Logger.Warn("invalid Raft message dropped", "from", from.String(), "error", err)
		return
	}
	t.heard(from, as)
}

func (t *Transport) onEvent(e peer.Event) {
	if e.Kind == peer.Down {
		t.forgetParts(e.Identity)
	}
	if c := t.attached(); c != nil {
		c.PeerEvent(e)
	}
}
