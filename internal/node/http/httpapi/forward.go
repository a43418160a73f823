package httpapi

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"reflect"
	"runtime/debug"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/peer"
	"chronik/internal/node/auth"
	"chronik/internal/node/kafka/kafkaapi"
)

// Requests to other nodes share a connection with Raft and heartbeats, so their bytes are limited.
const (
	forwardBytes = 32 << 20         // of a request, and of a response
	sendingBytes = 16 << 20         // of all requests in progress; further ones wait
	forwardMax   = 30 * time.Second // timeout, unless the context has a deadline
)

// forwardLevel is the highest level of the first release that runs requests for other nodes.
const forwardLevel = 9

// passed is a request of an HTTP client that one node passes to another.
type passed struct {
	client *kafkaapi.Conn
	body   []byte
}

// passRPC returns the RPC of ClientCall or ClientGet; see docs/internals/format/peer.md.
func passRPC(m peer.Method) peer.RPC[passed, []byte] {
	encode := func(p passed) []byte {
		b := kbin.AppendCompactString(make([]byte, 0, len(p.body)+128), p.client.Principal)
		address, _ := p.client.Remote.MarshalText() // cannot fail
		b = kbin.AppendCompactString(b, string(address))
		return append(kbin.AppendCompactString(b, p.client.Listener), p.body...)
	}
	decode := func(b []byte) (passed, error) {
		r := kbin.Reader{Src: b}
		principal, address, listener := r.CompactString(), r.CompactString(), r.CompactString()
		client := &kafkaapi.Conn{Principal: principal, Listener: listener}
		return passed{client, r.Src}, errors.Join(r.Complete(), client.Remote.UnmarshalText([]byte(address)))
	}
	return peer.RPC[passed, []byte]{Method: m, Request: peer.Binary(encode, decode), Response: peer.Raw}
}

// callOn runs a request of Kafka's API on this or another node, with the client's rights and
// quotas. Goroutines may share client and req. A request of version 0 runs in the newest version,
// in which Produce and Fetch name topics by their IDs. Produce needs acks other than 0.
//
// If the node does not respond, the error is a refusal with status 503 or 504. It wraps
// [peer.ErrNotSent] if the request has certainly not run.
func (c *Components) callOn(ctx context.Context, node kafka.BrokerID, client *kafkaapi.Conn, req kmsg.Request) (kmsg.Response, error) {
	copied := reflect.New(reflect.TypeOf(req).Elem())
	copied.Elem().Set(reflect.ValueOf(req).Elem())
	req = copied.Interface().(kmsg.Request)
	req.SetVersion(cmp.Or(req.GetVersion(), kafkaapi.NewestVersion(req.Key())))
	if node == c.NodeID {
		return c.callHere(ctx, client, req)
	}
	head := kbin.AppendInt16(kbin.AppendInt16(nil, req.Key()), req.GetVersion())
	body, err := c.pass(ctx, node, peer.ClientCall, passed{client, req.AppendTo(head)})
	if err != nil {
		return nil, err
	}
	resp := req.ResponseKind()
	if err := resp.ReadFrom(body); err != nil {
		return nil, fmt.Errorf("decode the response of node %d to %s: %w", node, kmsg.NameForKey(req.Key()), err)
	}
	return resp, nil
}

func (c *Components) callHere(ctx context.Context, client *kafkaapi.Conn, req kmsg.Request) (kmsg.Response, error) {
	if c.Server == nil {
		return nil, silent(c.NodeID, fmt.Errorf("%w: %w", peer.ErrNotSent, errStarting))
	}
	own := &kafkaapi.Conn{Listener: client.Listener, TLS: client.TLS, Principal: client.Principal, Remote: client.Remote}
	return c.Server.Call(ctx, own, "HTTP: "+client.Principal, req)
}

// getFrom decodes the response of this or another node to a GET of /v1 into out. The node applies
// its rules to the client as if the client had logged in there, but shows no more than the client's
// ACLs allow if they limit the request of ctx. A response other than 200 is returned as a refusal
// with the same status; other errors are as for callOn.
func (c *Components) getFrom(ctx context.Context, node kafka.BrokerID, client *kafkaapi.Conn, pathAndQuery string, out any) (err error) {
	var response []byte
	p := passed{client, append(kbin.AppendBool(nil, callerIn(ctx).limited), pathAndQuery...)}
	if node == c.NodeID {
		response, err = c.getHere(ctx, p)
	} else {
		response, err = c.pass(ctx, node, peer.ClientGet, p)
	}
	if err != nil {
		return err
	}
	r := kbin.Reader{Src: response}
	if status := int(r.Int16()); status != http.StatusOK {
		refused := &refusal{status: status, audited: true}
		if json.Unmarshal(r.Src, &refused.problem) != nil {
			return fmt.Errorf("node %d responds to %s with status %d", node, clip(pathAndQuery), status)
		}
		return refused
	}
	if err := json.Unmarshal(r.Src, out); err != nil {
		return fmt.Errorf("decode the response of node %d to %s: %w", node, clip(pathAndQuery), err)
	}
	return nil
}

// getHere returns the status and the body of a response, as ClientGet encodes them.
func (c *Components) getHere(ctx context.Context, p passed) (_ []byte, err error) {
	body := kbin.Reader{Src: p.body}
	client, limited := p.client, body.Bool()
	pathAndQuery := string(body.Src)
	defer func() { // as net/http does: a handler's panic must not stop the node
		if p := recover(); p != nil {
			c.server.opts.Logger.Error("forwarded request failed", "path", clip(pathAndQuery), "panic", p, "stack", string(debug.Stack()))
			err = errors.New("the request has failed; the node's log has the reason")
		}
	}()
	if pathAndQuery == settingsPath {
		settings, err := json.Marshal(c.sharedSettings())
		return append(kbin.AppendInt16(nil, http.StatusOK), settings...), err
	}
	if c.server == nil {
		return nil, errors.New("it has no HTTP listener")
	}
	from := caller{via: viaPeer, visitor: client.Listener == consoleListener, limited: limited}
	if client.Principal != auth.Anonymous {
		from.login = &login{principal: client.Principal, valid: func() bool { return true }} // the other node watches it
	}
	r, err := http.NewRequestWithContext(as(ctx, from), http.MethodGet, pathAndQuery, http.NoBody)
	if err != nil {
		return nil, err
	}
	r.RemoteAddr = netip.AddrPortFrom(client.Remote, 0).String()
	w := &bufferedResponse{header: http.Header{}}
	c.server.http.Handler.ServeHTTP(w, r)
	if w.err != nil {
		return nil, w.err
	}
	return append(kbin.AppendInt16(nil, int16(cmp.Or(w.status, http.StatusOK))), w.body.Bytes()...), nil
}

// pass sends a request to another node and returns the response.
func (c *Components) pass(ctx context.Context, node kafka.BrokerID, m peer.Method, p passed) ([]byte, error) {
	if c.Peers == nil {
		return nil, silent(node, fmt.Errorf("%w: this node is not connected to others", peer.ErrNotSent))
	}
	if len(p.body) > forwardBytes {
		return nil, refuse(http.StatusRequestEntityTooLarge, kafka.ErrMessageTooLarge.With(
			"the request has more than %d MiB, which nodes do not pass on; send it to node %d", forwardBytes>>20, node))
	}
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, forwardMax)
		defer cancel()
	}
	if size := min(int64(len(p.body)), c.server.opts.Memory.Scale(sendingBytes)); size > 16<<10 { // small requests do not wait for large ones
		if err := c.server.sending.Acquire(size, ctx.Done()); err != nil {
			return nil, silent(node, fmt.Errorf("%w: %w", peer.ErrNotSent, err))
		}
		defer c.server.sending.Release(size)
	}
	response, err := passRPC(m).Call(ctx, c.Peers, node, p)
	if errors.Is(err, peer.ErrNotSent) {
		if release, known := c.Metadata.Releases()[node]; known && release.Highest < forwardLevel {
			err = fmt.Errorf("%w: its release is too old to run requests for other nodes; upgrade it", peer.ErrNotSent)
		}
	}
	if _, coded := errors.AsType[*kafka.Error](err); err != nil && !coded {
		return nil, silent(node, err)
	}
	return response, err
}

// silent returns the refusal for a node that has not responded.
func silent(node kafka.BrokerID, cause error) *refusal {
	status, code := http.StatusServiceUnavailable, kafka.ErrBrokerNotAvailable
	if errors.Is(cause, peer.ErrOutcomeUnknown) {
		status, code = http.StatusGatewayTimeout, kafka.ErrRequestTimedOut
	}
	why := strings.TrimPrefix(cause.Error(), peer.ErrNotSent.Error()+": ")
	r := refuse(status, code.With("node %d does not respond: %s", node, why))
	r.cause = cause
	return r
}

// ServePeers runs the requests that other nodes pass on. [Server.Attach] calls it; a node without a
// Server needs only NodeID, API, Server, Peers and ApplyFile.
func (c *Components) ServePeers() {
	if c.Peers == nil {
		return
	}
	passRPC(peer.ClientGet).Handle(c.Peers, func(ctx context.Context, _ peer.Identity, p passed) ([]byte, error) {
		return c.getHere(ctx, p)
	})
	passRPC(peer.ClientCall).Handle(c.Peers, func(ctx context.Context, _ peer.Identity, p passed) ([]byte, error) {
		r := kbin.Reader{Src: p.body}
		key, version := r.Int16(), r.Int16()
		req := kmsg.RequestForKey(key)
		if req == nil || !r.Ok() {
			return nil, kafka.ErrUnsupportedVersion.With("node %d does not know the API key %d", c.NodeID, key)
		}
		req.SetVersion(version)
		if err := req.ReadFrom(r.Src); err != nil {
			return nil, fmt.Errorf("decode %s: %w", kmsg.NameForKey(key), err)
		}
		resp, err := c.callHere(ctx, p.client, req)
		if err != nil {
			return nil, err
		}
		resp.SetVersion(version)
		if body := resp.AppendTo(nil); len(body) <= forwardBytes {
			return body, nil
		}
		return nil, errTooLarge(c.NodeID)
	})
}

func errTooLarge(node kafka.BrokerID) error {
	return kafka.ErrMessageTooLarge.With("the response has more than %d MiB, which nodes do not pass on; ask node %d", forwardBytes>>20, node)
}

// bufferedResponse is a ResponseWriter that keeps a response for another node.
type bufferedResponse struct {
	header http.Header
	status int
	body   bytes.Buffer
	err    error
}

func (w *bufferedResponse) Header() http.Header { return w.header }

func (w *bufferedResponse) WriteHeader(status int) { w.status = cmp.Or(w.status, status) }

func (w *bufferedResponse) Write(b []byte) (int, error) {
	if w.body.Len()+len(b) > forwardBytes {
		w.err = fmt.Errorf("the response has more than %d MiB", forwardBytes>>20)
		return 0, w.err
	}
	return w.body.Write(b)
}
