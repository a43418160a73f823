package inproc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"reflect"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/base/memory"
	"chronik/internal/base/record"
	"chronik/internal/base/wire"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/node/kafka/listener"
)

// Requests to other nodes share a connection with Raft and heartbeats, so their bytes are limited.
const (
	BytesMax     = 32 << 20         // maximum size of a request, and of a response
	sendingBytes = 16 << 20         // maximum size of all requests in progress; further ones wait
	callMax      = 30 * time.Second // timeout, unless the context has a deadline
)

// Node runs the requests of clients. Its fields must not change once it is in use.
type Node struct {
	ID       kafka.BrokerID
	Kafka    *kafkaapi.Facade
	Listener *listener.Server // applies quotas
	Peers    peer.Endpoint    // nil on a node without a cluster listener
	Memory   memory.Limit
	Codecs   *record.Codecs
	// Serves reports whether the node has finished its start and is not stopping.
	Serves func() bool

	once    sync.Once
	sending *wire.Budget
}

// Client acts in the name of a principal, with its ACLs and quotas. It implements producer.Cluster.
type Client struct {
	*kafkaapi.Conn
	Node *Node
}

// deadLetterClient is the client ID of dead letters in logs and statistics.
const deadLetterClient = "dead-letters"

// DeadLetters returns the client that writes dead letters. It has all permissions and no quotas: as
// in Kafka, a topic's configuration, not an ACL, decides whether it accepts dead letters. To other
// nodes, it can send only Produce requests.
func (n *Node) DeadLetters() Client {
	conn := &kafkaapi.Conn{Own: true, Principal: "Node:" + deadLetterClient, Listener: n.Kafka.Static.Kafka[0].Name, Remote: netip.IPv6Loopback()}
	return Client{conn, n}
}

// Self returns the ID of this node.
func (c Client) Self() kafka.BrokerID { return c.Node.ID }

// Image returns the current metadata.
func (c Client) Image() *metadata.Image { return c.Node.Kafka.Store.Image() }

// BatchBytes returns the max.message.bytes of a topic.
func (c Client) BatchBytes(t *metadata.Topic) int {
	// Ignore the error: the result is valid even if some keys are unknown to this release.
	resolved, _ := c.Node.Kafka.Config.Load().ResolveTopic(t.Config)
	return int(resolved.MaxMessageBytes)
}

// Require returns an error if the client lacks a permission.
func (c Client) Require(o acl.Operation, resource acl.Resource, name string) error {
	return c.Node.Kafka.CheckAccess(c.Conn, o, resource, name)
}

// AsReceived returns a shallow copy of a request as a handler would get it from a connection: it
// has kmsg's own type and a version. A request of version 0 gets the newest version that it allows,
// in which Produce and Fetch name topics by their IDs. To allow only older versions, code that is
// written for a Kafka client embeds the request in a struct with another method MaxVersion.
func AsReceived(req kmsg.Request) kmsg.Request {
	plain := kmsg.RequestForKey(req.Key())
	to, from := reflect.ValueOf(plain).Elem(), reflect.Indirect(reflect.ValueOf(req))
	for from.Type() != to.Type() {
		from = reflect.Indirect(from.Field(0))
	}
	to.Set(from)
	newest := min(req.MaxVersion(), kafkaapi.NewestVersion(req.Key()))
	plain.SetVersion(cmp.Or(req.GetVersion(), newest))
	return plain
}

// Call runs a request on this or another node, in the version that [AsReceived] chooses. Goroutines
// may share c and req. Produce needs acks other than 0. If the request does not get through, the
// error is an [*Error].
func (c Client) Call(ctx context.Context, node kafka.BrokerID, req kmsg.Request) (kmsg.Response, error) {
	req = AsReceived(req)
	var body []byte
	var err error
	switch {
	case node == c.Node.ID:
		return c.callHere(ctx, req)
	case c.Own && c.Node.Peers != nil:
		req.SetVersion(deadLetterVersion)
		body, err = deadLetterRPC.Call(ctx, c.Node.Peers, node, req.AppendTo(nil))
	default:
		head := kbin.AppendInt16(kbin.AppendInt16(nil, req.Key()), req.GetVersion())
		body, err = c.Pass(ctx, node, peer.ClientCall, req.AppendTo(head))
	}
	if err != nil {
		return nil, err
	}
	resp := req.ResponseKind()
	if err := resp.ReadFrom(body); err != nil {
		return nil, fmt.Errorf("decode the response of node %d to %s: %w", node, kmsg.NameForKey(req.Key()), err)
	}
	return resp, nil
}

func (c Client) callHere(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	conn := &kafkaapi.Conn{Own: c.Own, Listener: c.Listener, TLS: c.TLS, Principal: c.Principal, Roles: c.Roles, Remote: c.Remote}
	if !c.Own {
		return c.Node.Listener.Call(ctx, conn, kafkaapi.HTTPClientPrefix+c.Principal, req)
	}
	if !c.Node.Serves() { // the handlers may be incomplete
		return nil, errors.New("the node is starting or stopping")
	}
	// This bypasses the listener, which would apply the default client quotas.
	r := &kafkaapi.Request{Key: req.Key(), Version: req.GetVersion(), ClientID: deadLetterClient, Conn: conn, Body: req}
	if resp := c.Node.Kafka.Dispatch(ctx, r)(ctx).Message; resp != nil {
		return resp, nil
	}
	return nil, cmp.Or(ctx.Err(), errors.New("the request has no response"))
}

// Error says that a request has not reached a node, or that its response has not come back.
type Error struct {
	Kafka *kafka.Error // BROKER_NOT_AVAILABLE, REQUEST_TIMED_OUT or MESSAGE_TOO_LARGE
	Cause error        // wraps [peer.ErrNotSent] if the node is unreachable and the request has not run
}

func (e *Error) Error() string { return e.Kafka.Msg }

func (e *Error) Unwrap() error { return e.Cause }

// silent returns the error for a node that has not responded.
func silent(node kafka.BrokerID, cause error) *Error {
	code := kafka.ErrBrokerNotAvailable
	if errors.Is(cause, peer.ErrOutcomeUnknown) {
		code = kafka.ErrRequestTimedOut
	}
	why := strings.TrimPrefix(cause.Error(), peer.ErrNotSent.Error()+": ")
	return &Error{code.With("node %d does not respond: %s", node, why), cause}
}

// Pass sends the client's identity and a body to another node's [Node.Handle], and returns the
// response.
func (c Client) Pass(ctx context.Context, node kafka.BrokerID, m peer.Method, body []byte) ([]byte, error) {
	n := c.Node
	if n.Peers == nil {
		return nil, silent(node, fmt.Errorf("%w: this node is not connected to others", peer.ErrNotSent))
	}
	if len(body) > BytesMax {
		return nil, &Error{Kafka: kafka.ErrMessageTooLarge.With(
			"the request has more than %d MiB, which nodes do not pass on; send it to node %d", BytesMax>>20, node)}
	}
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, callMax)
		defer cancel()
	}
	if size := min(int64(len(body)), n.Memory.Scale(sendingBytes)); size > 16<<10 { // small requests do not wait for large ones
		n.once.Do(func() { n.sending = wire.NewBudget(n.Memory.Scale(sendingBytes)) })
		if err := n.sending.Acquire(size, ctx.Done()); err != nil {
			return nil, silent(node, fmt.Errorf("%w: %w", peer.ErrNotSent, err))
		}
		defer n.sending.Release(size)
	}
	response, err := passRPC(m).Call(ctx, n.Peers, node, passed{c.Conn, body})
	if _, coded := errors.AsType[*kafka.Error](err); err != nil && !coded {
		return nil, silent(node, err)
	}
	return response, err
}

// Handle registers a handler for what other nodes send with [Client.Pass].
func (n *Node) Handle(m peer.Method, serve func(context.Context, Client, []byte) ([]byte, error)) {
	if n.Peers != nil {
		passRPC(m).Handle(n.Peers, func(ctx context.Context, _ peer.Identity, p passed) ([]byte, error) {
			return serve(ctx, Client{p.client, n}, p.body)
		})
	}
}

// ServePeers begins to run the requests that other nodes send with [Client.Call].
func (n *Node) ServePeers() {
	n.Handle(peer.ClientCall, func(ctx context.Context, c Client, body []byte) ([]byte, error) {
		r := kbin.Reader{Src: body}
		key, version := r.Int16(), r.Int16()
		req := kmsg.RequestForKey(key)
		if req == nil || !r.Ok() {
			return nil, kafka.ErrUnsupportedVersion.With("node %d does not know the API key %d", n.ID, key)
		}
		return c.serve(ctx, req, version, r.Src)
	})
	if n.Peers != nil {
		deadLetterRPC.Handle(n.Peers, func(ctx context.Context, _ peer.Identity, body []byte) ([]byte, error) {
			return n.DeadLetters().serve(ctx, new(kmsg.ProduceRequest), deadLetterVersion, body)
		})
	}
}

// serve decodes a request into req, runs it, and returns the encoded response.
func (c Client) serve(ctx context.Context, req kmsg.Request, version int16, body []byte) ([]byte, error) {
	req.SetVersion(version)
	if err := req.ReadFrom(body); err != nil {
		return nil, fmt.Errorf("decode %s: %w", kmsg.NameForKey(req.Key()), err)
	}
	resp, err := c.callHere(ctx, req)
	if err != nil {
		return nil, err
	}
	resp.SetVersion(version)
	if body := wire.Append(nil, resp); len(body) <= BytesMax {
		return body, nil
	}
	return nil, kafka.ErrMessageTooLarge.With("the response has more than %d MiB, which nodes do not pass on; ask node %d", BytesMax>>20, c.Node.ID)
}

// deadLetterVersion is the version of Produce in deadLetterRPC, and so a part of its format.
const deadLetterVersion = 13

var deadLetterRPC = peer.RPC[[]byte, []byte]{Method: peer.DeadLetters, Request: peer.Raw, Response: peer.Raw}

// passed is a request of an HTTP client that one node passes to another.
type passed struct {
	client *kafkaapi.Conn
	body   []byte
}

// passRPC returns the RPC between nodes that carries an HTTP client's identity and a request body,
// as for the methods ClientCall and ClientGet; see internal/cluster/peer/format-peer.md.
func passRPC(m peer.Method) peer.RPC[passed, []byte] {
	encode := func(p passed) []byte {
		b := make([]byte, 0, len(p.body)+128)
		for _, role := range p.client.Roles {
			b = wire.AppendCompactString(b, acl.RolePrefix+role)
		}
		b = wire.AppendCompactString(b, p.client.Principal)
		address, _ := p.client.Remote.MarshalText() // cannot fail
		b = wire.AppendCompactString(b, string(address))
		return append(wire.AppendCompactString(b, p.client.Listener), p.body...)
	}
	decode := func(b []byte) (passed, error) {
		r := kbin.Reader{Src: b}
		var roles []string
		principal := r.CompactString()
		for ; strings.HasPrefix(principal, acl.RolePrefix); principal = r.CompactString() {
			roles = append(roles, acl.RoleName(principal))
		}
		address, listener := r.CompactString(), r.CompactString()
		client := &kafkaapi.Conn{Principal: principal, Roles: roles, Listener: listener}
		return passed{client, r.Src}, errors.Join(r.Complete(), client.Remote.UnmarshalText([]byte(address)))
	}
	return peer.RPC[passed, []byte]{Method: m, Request: peer.Binary(encode, decode), Response: peer.Raw}
}
