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
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/node/auth"
	"chronik/internal/node/inproc"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/node/observe/auditlog"
)

// Client acts in the name of a request's client, with its ACLs and quotas, on this or another node.
// Its errors are refusals. It may outlive the request.
//
// A client may ask any node, although only one node has a group's state, or a replica's size. The
// node that has checked the login therefore forwards the request with the client's principal and
// address, but without its credentials. The other node trusts these, and applies the ACLs itself.
// For example, node 1 gets GET /v1/consumer-groups/billing from alice and passes it to the
// coordinator, node 3, whose route leaves out the topics that alice may not describe. A forwarded
// request is never forwarded again: two nodes with different metadata could otherwise send it back
// and forth.
type Client struct {
	inproc.Client
	node *Node
}

func (n *Node) clientOf(r *http.Request, who *login) Client {
	conn := &kafkaapi.Conn{Listener: "http", TLS: r.TLS != nil, Principal: who.principal, Roles: who.roles, Remote: remote(r)}
	if callerOf(r).visitor {
		conn.Listener = consoleListener
	}
	return Client{inproc.Client{Conn: conn, Node: n.Calls}, n}
}

// allRoles returns the roles of the client's principal and of its token.
func (c Client) allRoles() []string {
	return c.node.access().Store.Image().ACLs().RolesOf(c.Principal, c.Roles)
}

// May reports whether the client has a permission.
func (c Client) May(o acl.Operation, resource acl.Resource, name string) bool {
	return c.node.access().CheckAccess(c.Conn, o, resource, name) == nil
}

// Require returns a refusal if the client lacks a permission.
func (c Client) Require(o acl.Operation, resource acl.Resource, name string) error {
	err := c.node.access().CheckAccess(c.Conn, o, resource, name)
	if err == nil {
		return nil
	}
	r := RefusalOf(err)
	r.event = auditlog.Event{Principal: c.Principal, Roles: c.allRoles(), Right: o.String(), Resource: kafkaapi.ResourceText(resource, Clip(name))}
	return r
}

// Audit adds a change with its result to the audit log, for changes that Kafka's API does not add.
func (c Client) Audit(change string, result error) {
	e := auditlog.Event{Kind: auditlog.Change, Principal: c.Principal, Remote: acl.HostOf(c.Remote), API: "HTTP", Changes: []string{change}}
	if e.Roles = c.allRoles(); result != nil {
		e.Errors = []string{RefusalOf(result).Problem.Code}
	}
	c.node.server.opts.Audit.Add(e)
}

// Call is [inproc.Client.Call]. If the node does not respond, the error is a refusal with status
// 503 or 504. It wraps [peer.ErrNotSent] if the request has certainly not run.
func (c Client) Call(ctx context.Context, node kafka.BrokerID, req kmsg.Request) (kmsg.Response, error) {
	resp, err := c.Client.Call(ctx, node, req)
	return resp, refusalOfCall(err)
}

// Get sends a GET of /v1 to this or another node, and decodes the response into out. That node
// treats the client as if it had logged in there. If ACLs restrict the request that ctx belongs to,
// they also restrict this response, even if the other node does not check reads. A response other
// than 200 is returned as a refusal with the same status; other errors are as for Call.
func (c Client) Get(ctx context.Context, node kafka.BrokerID, pathAndQuery string, out any) (err error) {
	var response []byte
	body := append(kbin.AppendBool(nil, callerIn(ctx).limited), pathAndQuery...)
	switch {
	case node == c.node.NodeID:
		response, err = c.node.getHere(ctx, c.Client, body)
	case c.Node == nil: // the route is served before the node is complete
		return Errorf(http.StatusServiceUnavailable, "%v", c.node.Starting())
	default:
		response, err = c.Pass(ctx, node, peer.ClientGet, body)
	}
	if err != nil {
		return refusalOfCall(err)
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
func (n *Node) getHere(ctx context.Context, client inproc.Client, request []byte) ([]byte, error) {
	body := kbin.Reader{Src: request}
	limited := body.Bool()
	pathAndQuery := string(body.Src)
	if get := n.PeerOnly[pathAndQuery]; get != nil {
		body, err := json.Marshal(get())
		return append(kbin.AppendInt16(nil, http.StatusOK), body...), err
	}
	if n.server == nil {
		return nil, errors.New("it has no HTTP listener")
	}
	from := caller{via: viaPeer, visitor: client.Listener == consoleListener, limited: limited}
	if client.Principal != auth.Anonymous || len(client.Roles) > 0 {
		// The forwarding node checks that the login stays valid.
		from.login = &login{principal: client.Principal, roles: client.Roles, valid: func() bool { return true }}
	}
	r, err := http.NewRequestWithContext(as(ctx, from), http.MethodGet, pathAndQuery, http.NoBody)
	if err != nil {
		return nil, err
	}
	r.RemoteAddr = netip.AddrPortFrom(client.Remote, 0).String()
	w := &bufferedResponse{header: http.Header{}, limit: inproc.BytesMax}
	err = n.server.serveContained(w, r)
	if err = cmp.Or(w.err, err); err != nil {
		return nil, err
	}
	return append(kbin.AppendInt16(nil, int16(cmp.Or(w.status, http.StatusOK))), w.body.Bytes()...), nil
}

// refusalOfCall converts an [inproc.Error] to a refusal with an HTTP status. It returns other
// errors as they are.
func refusalOfCall(err error) error {
	failed, ok := errors.AsType[*inproc.Error](err)
	if !ok {
		return err
	}
	r := Refuse(http.StatusServiceUnavailable, failed.Kafka)
	switch r.cause = failed.Cause; failed.Kafka.Code {
	case kafka.ErrRequestTimedOut.Code:
		r.Status = http.StatusGatewayTimeout
	case kafka.ErrMessageTooLarge.Code:
		r.Status = http.StatusRequestEntityTooLarge
	}
	return r
}

// ServePeers begins to respond to [Client.Get] of other nodes. On a node without a Server, only the
// paths of PeerOnly work.
func (n *Node) ServePeers() { n.Calls.Handle(peer.ClientGet, n.getHere) }

// bufferedResponse is a ResponseWriter that keeps a response in memory.
type bufferedResponse struct {
	header http.Header
	status int
	body   bytes.Buffer
	limit  int // maximum size of the body
	err    error
}

func (w *bufferedResponse) Header() http.Header { return w.header }

func (w *bufferedResponse) WriteHeader(status int) { w.status = cmp.Or(w.status, status) }

func (w *bufferedResponse) Write(b []byte) (int, error) {
	if w.body.Len()+len(b) > w.limit {
		w.err = fmt.Errorf("the response has more than %d MiB", w.limit>>20)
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
	var lost []peer.Unreachable
	if n.Unreachable != nil {
		lost = n.Unreachable()
	}
	var calls contain.Group
	for i, b := range brokers {
		if b.Fenced {
			errs[i] = errors.New("it is down")
			continue
		}
		// Where large packets are lost, a report would also block the heartbeats behind it.
		if slices.ContainsFunc(lost, func(u peer.Unreachable) bool { return u.Broker == b.ID }) {
			errs[i] = fmt.Errorf("node %d cannot reach it", n.NodeID)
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
