package web

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/netip"
	"reflect"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/node/auth"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/node/observe/auditlog"
)

// Client acts in the name of a request's client, with its ACLs and quotas, on this or another node.
// It implements producer.Cluster, and may outlive the request.
type Client struct {
	*kafkaapi.Conn
	node *Node
}

func (n *Node) clientOf(r *http.Request, principal string) Client {
	conn := &kafkaapi.Conn{Listener: "http", TLS: r.TLS != nil, Principal: principal, Remote: remote(r)}
	if callerOf(r).visitor {
		conn.Listener = consoleListener
	}
	return Client{conn, n}
}

// Self returns the ID of this node.
func (c Client) Self() kafka.BrokerID { return c.node.NodeID }

// Image returns the current metadata.
func (c Client) Image() *metadata.Image { return c.node.Metadata.Image() }

// BatchBytes returns the max.message.bytes of a topic.
func (c Client) BatchBytes(t *metadata.Topic) int {
	resolved, _ := c.node.Kafka.Config.Load().ResolveTopic(t.Config) // has defaults for unknown keys
	return int(resolved.MaxMessageBytes)
}

// May reports whether the client has a permission.
func (c Client) May(o acl.Operation, resource acl.Resource, name string) bool {
	return c.node.Kafka.CheckAccess(c.Conn, o, resource, name) == nil
}

// Require returns a refusal if the client lacks a permission.
func (c Client) Require(o acl.Operation, resource acl.Resource, name string) error {
	err := c.node.Kafka.CheckAccess(c.Conn, o, resource, name)
	if err == nil {
		return nil
	}
	r := RefusalOf(err)
	r.event = auditlog.Event{Principal: c.Principal, Right: o.String(), Resource: kafkaapi.ResourceText(resource, Clip(name))}
	return r
}

// Audit adds a change with its result to the audit log, for changes that Kafka's API does not add.
func (c Client) Audit(change string, result error) {
	e := auditlog.Event{Kind: auditlog.Change, Principal: c.Principal, Remote: acl.HostOf(c.Remote), API: "HTTP", Changes: []string{change}}
	if result != nil {
		e.Errors = []string{RefusalOf(result).Problem.Code}
	}
	c.node.server.opts.Audit.Add(e)
}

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

// Call runs a request of Kafka's API on this or another node, with the client's rights and
// quotas. Goroutines may share client and req. A request of version 0 runs in the newest version,
// in which Produce and Fetch name topics by their IDs. Produce needs acks other than 0.
//
// If the node does not respond, the error is a refusal with status 503 or 504. It wraps
// [peer.ErrNotSent] if the request has certainly not run.
func (c Client) Call(ctx context.Context, node kafka.BrokerID, req kmsg.Request) (kmsg.Response, error) {
	n, client := c.node, c.Conn
	copied := reflect.New(reflect.TypeOf(req).Elem())
	copied.Elem().Set(reflect.ValueOf(req).Elem())
	req = copied.Interface().(kmsg.Request)
	req.SetVersion(cmp.Or(req.GetVersion(), kafkaapi.NewestVersion(req.Key())))
	if node == n.NodeID {
		return n.callHere(ctx, client, req)
	}
	head := kbin.AppendInt16(kbin.AppendInt16(nil, req.Key()), req.GetVersion())
	body, err := n.pass(ctx, node, peer.ClientCall, passed{client, req.AppendTo(head)})
	if err != nil {
		return nil, err
	}
	resp := req.ResponseKind()
	if err := resp.ReadFrom(body); err != nil {
		return nil, fmt.Errorf("decode the response of node %d to %s: %w", node, kmsg.NameForKey(req.Key()), err)
	}
	return resp, nil
}

func (n *Node) callHere(ctx context.Context, client *kafkaapi.Conn, req kmsg.Request) (kmsg.Response, error) {
	if n.Listener == nil {
		return nil, silent(n.NodeID, fmt.Errorf("%w: %w", peer.ErrNotSent, ErrStarting))
	}
	own := &kafkaapi.Conn{Listener: client.Listener, TLS: client.TLS, Principal: client.Principal, Remote: client.Remote}
	return n.Listener.Call(ctx, own, "HTTP: "+client.Principal, req)
}

// Get decodes the response of this or another node to a GET of /v1 into out. The node applies
// its rules to the client as if the client had logged in there, but shows no more than the client's
// ACLs allow if they limit the request of ctx. A response other than 200 is returned as a refusal
// with the same status; other errors are as for Call.
func (c Client) Get(ctx context.Context, node kafka.BrokerID, pathAndQuery string, out any) (err error) {
	n, client := c.node, c.Conn
	var response []byte
	p := passed{client, append(kbin.AppendBool(nil, callerIn(ctx).limited), pathAndQuery...)}
	if node == n.NodeID {
		response, err = n.getHere(ctx, p)
	} else {
		response, err = n.pass(ctx, node, peer.ClientGet, p)
	}
	if err != nil {
		return err
	}
	r := kbin.Reader{Src: response}
	if status := int(r.Int16()); status != http.StatusOK {
		refused := &Refusal{Status: status, Audited: true}
		if json.Unmarshal(r.Src, &refused.Problem) != nil {
			return fmt.Errorf("node %d responds to %s with status %d", node, Clip(pathAndQuery), status)
		}
		return refused
	}
	if err := json.Unmarshal(r.Src, out); err != nil {
		return fmt.Errorf("decode the response of node %d to %s: %w", node, Clip(pathAndQuery), err)
	}
	return nil
}

// getHere returns the status and the body of a response, as ClientGet encodes them.
func (n *Node) getHere(ctx context.Context, p passed) (_ []byte, err error) {
	body := kbin.Reader{Src: p.body}
	client, limited := p.client, body.Bool()
	pathAndQuery := string(body.Src)
	defer func() { // as net/http does: a handler's panic must not stop the node
		if p := recover(); p != nil {
			n.server.opts.Logger.Error("forwarded request failed", "path", Clip(pathAndQuery), "panic", p, "stack", string(debug.Stack()))
			err = errors.New("the request has failed; the node's log has the reason")
		}
	}()
	if get := n.PeerOnly[pathAndQuery]; get != nil {
		body, err := json.Marshal(get())
		return append(kbin.AppendInt16(nil, http.StatusOK), body...), err
	}
	if n.server == nil {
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
	n.server.http.Handler.ServeHTTP(w, r)
	if w.err != nil {
		return nil, w.err
	}
	return append(kbin.AppendInt16(nil, int16(cmp.Or(w.status, http.StatusOK))), w.body.Bytes()...), nil
}

// pass sends a request to another node and returns the response.
func (n *Node) pass(ctx context.Context, node kafka.BrokerID, m peer.Method, p passed) ([]byte, error) {
	if n.Peers == nil {
		return nil, silent(node, fmt.Errorf("%w: this node is not connected to others", peer.ErrNotSent))
	}
	if len(p.body) > forwardBytes {
		return nil, Refuse(http.StatusRequestEntityTooLarge, kafka.ErrMessageTooLarge.With(
			"the request has more than %d MiB, which nodes do not pass on; send it to node %d", forwardBytes>>20, node))
	}
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, forwardMax)
		defer cancel()
	}
	if size := min(int64(len(p.body)), n.server.opts.Memory.Scale(sendingBytes)); size > 16<<10 { // small requests do not wait for large ones
		if err := n.server.sending.Acquire(size, ctx.Done()); err != nil {
			return nil, silent(node, fmt.Errorf("%w: %w", peer.ErrNotSent, err))
		}
		defer n.server.sending.Release(size)
	}
	response, err := passRPC(m).Call(ctx, n.Peers, node, p)
	if errors.Is(err, peer.ErrNotSent) {
		if release, known := n.Metadata.Releases()[node]; known && release.Highest < forwardLevel {
			err = fmt.Errorf("%w: its release is too old to run requests for other nodes; upgrade it", peer.ErrNotSent)
		}
	}
	if _, coded := errors.AsType[*kafka.Error](err); err != nil && !coded {
		return nil, silent(node, err)
	}
	return response, err
}

// silent returns the refusal for a node that has not responded.
func silent(node kafka.BrokerID, cause error) *Refusal {
	status, code := http.StatusServiceUnavailable, kafka.ErrBrokerNotAvailable
	if errors.Is(cause, peer.ErrOutcomeUnknown) {
		status, code = http.StatusGatewayTimeout, kafka.ErrRequestTimedOut
	}
	why := strings.TrimPrefix(cause.Error(), peer.ErrNotSent.Error()+": ")
	r := Refuse(status, code.With("node %d does not respond: %s", node, why))
	r.cause = cause
	return r
}

// ServePeers runs the requests that other nodes pass on. On a node without a Server, the
// paths of PeerOnly and Kafka's API still work.
func (n *Node) ServePeers() {
	if n.Peers == nil {
		return
	}
	passRPC(peer.ClientGet).Handle(n.Peers, func(ctx context.Context, _ peer.Identity, p passed) ([]byte, error) {
		return n.getHere(ctx, p)
	})
	passRPC(peer.ClientCall).Handle(n.Peers, func(ctx context.Context, _ peer.Identity, p passed) ([]byte, error) {
		r := kbin.Reader{Src: p.body}
		key, version := r.Int16(), r.Int16()
		req := kmsg.RequestForKey(key)
		if req == nil || !r.Ok() {
			return nil, kafka.ErrUnsupportedVersion.With("node %d does not know the API key %d", n.NodeID, key)
		}
		req.SetVersion(version)
		if err := req.ReadFrom(r.Src); err != nil {
			return nil, fmt.Errorf("decode %s: %w", kmsg.NameForKey(key), err)
		}
		resp, err := n.callHere(ctx, p.client, req)
		if err != nil {
			return nil, err
		}
		resp.SetVersion(version)
		if body := resp.AppendTo(nil); len(body) <= forwardBytes {
			return body, nil
		}
		return nil, errTooLarge(n.NodeID)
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

// liveWait is how long a request waits for the report of a node.
const liveWait = 2 * time.Second

// AskLive returns the reports of this node and of the other nodes that are not fenced, and for each
// of the remaining nodes why it has none. local runs in the caller's goroutine.
func AskLive[T any](r *Request, path string, local func(context.Context) T) (
	reports map[kafka.BrokerID]T, silent map[kafka.BrokerID]error,
) {
	n := r.node
	ctx, cancel := context.WithTimeout(r.Context(), liveWait)
	defer cancel()
	brokers := slices.DeleteFunc(slices.Collect(n.Metadata.Image().Brokers()),
		func(b *metadata.Broker) bool { return b.ID == n.NodeID })
	answers, errs := make([]T, len(brokers)), make([]error, len(brokers))
	var calls sync.WaitGroup
	for i, b := range brokers {
		if b.Fenced {
			errs[i] = errors.New("it is down")
			continue
		}
		calls.Go(func() { errs[i] = r.Client.Get(ctx, b.ID, path, &answers[i]) })
	}
	reports, silent = map[kafka.BrokerID]T{n.NodeID: local(ctx)}, map[kafka.BrokerID]error{}
	calls.Wait()
	for i, b := range brokers {
		if errs[i] == nil {
			reports[b.ID] = answers[i]
		} else {
			silent[b.ID] = errs[i]
		}
	}
	return reports, silent
}

// MissingNodes returns a sentence for each node that has no report.
func MissingNodes(silent map[kafka.BrokerID]error) []string {
	missing := []string{}
	for _, id := range slices.Sorted(maps.Keys(silent)) {
		missing = append(missing, fmt.Sprintf("node %d is not included: %v", id, silent[id]))
	}
	return missing
}
