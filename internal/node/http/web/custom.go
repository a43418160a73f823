package web

import (
	"cmp"
	"errors"
	"io"
	"math"
	"net/http"
	"strconv"
	"time"

	"chronik/internal/base/acl"
	"chronik/internal/base/contain"
	"chronik/internal/node/observe/auditlog"
)

// CustomAPI is an API with its own routing and format of errors, such as the schema registry's. It
// runs on a Server of its own, which provides limits, TLS, logins and the audit log. It serves once
// a complete [Node] is attached.
type CustomAPI struct {
	Listener string // the name in logs and metrics
	API      string // the name in the audit log
	// Serve responds to a request whose client has logged in, or needs no login.
	Serve func(http.ResponseWriter, *http.Request, CustomClient)
	// Refuse responds to a request that the server does not pass to Serve.
	Refuse func(w http.ResponseWriter, status int, message string)
}

func (g *CustomAPI) listener() string {
	if g == nil {
		return "http"
	}
	return g.Listener
}

func (g *CustomAPI) api() string {
	if g == nil {
		return "HTTP"
	}
	return g.API
}

func (s *Server) handler() http.Handler {
	custom := s.opts.Custom
	if custom == nil {
		return s.withConsole(http.HandlerFunc(s.serveRoutes))
	}
	return s.inTime(func(w http.ResponseWriter, r *http.Request) {
		if !s.awaitAttach() {
			custom.Refuse(w, http.StatusServiceUnavailable, ErrStarting.Error()+"; if that lasts, its log says why")
			return
		}
		who, err := s.identify(r)
		if err != nil {
			refused := s.noteRefusal(w, r, err)
			custom.Refuse(w, refused.Status, refused.Problem.Error)
			return
		}
		custom.Serve(w, r, CustomClient{s: s, r: r, who: who})
	})
}

// startWait is how long a request to a CustomAPI waits for the node's start. A node without a
// controller never finishes it, and clients try their next URL only after an error.
const startWait = 2 * time.Second

// awaitAttach reports whether the server has its components, or gets them within startWait.
func (s *Server) awaitAttach() bool {
	if s.opened() != nil {
		return true
	}
	select {
	case <-s.attached:
		return true
	case <-time.After(startWait):
		return false
	}
}

// identify returns the login of a CustomAPI's client. Where [Options.ReadsAnonymously] admits the
// client, it is anonymous unless it sends a certificate, a Kerberos ticket, or a bearer token to a
// node with a token file. All other clients must log in.
func (s *Server) identify(r *http.Request) (*login, error) {
	if err := s.foreignOrigin(r); err != nil {
		return nil, err
	}
	// Clients that were moved from another registry may still send that registry's password.
	checked := s.opts.Tokens != "" && bearer(r) != "" || hasCertificate(r) || s.hasTicket(r)
	if !checked && s.opts.ReadsAnonymously(remote(r)) {
		return anonymousLogin(), s.foreignSite(r)
	}
	_, _, basic := r.BasicAuth()
	if !hasCredentials(r) || !basic && len(s.opts.Issuers) == 0 && !checked {
		return nil, refuseLogin(
			"the request needs a user name and password, a token or a client certificate; see docs/operate/security.md")
	}
	return s.reader(r)
}

// CustomClient is the sender of a request to a CustomAPI. It is valid during the request.
type CustomClient struct {
	s      *Server
	r      *http.Request
	who    *login
	own    bool   // the client is the node itself, which has all permissions
	client Client // set by the first check of a permission
}

func (c *CustomClient) check(o acl.Operation, resource acl.Resource, name string) error {
	n := c.s.node.Load()
	if c.own || n.Kafka.Authorizer == nil {
		return nil
	}
	if c.client.Conn == nil {
		c.client = n.clientOf(c.r, c.who)
	}
	return c.client.Require(o, resource, name)
}

// Principal returns the client's user.
func (c *CustomClient) Principal() string { return c.who.principal }

// May reports whether the client has a permission.
func (c *CustomClient) May(o acl.Operation, resource acl.Resource, name string) bool {
	return c.check(o, resource, name) == nil
}

// Require returns an error, and records the refusal, unless the client has a permission.
func (c *CustomClient) Require(o acl.Operation, resource acl.Resource, name string) error {
	err := c.check(o, resource, name)
	if err != nil {
		c.s.recordRefusal(c.r, err)
	}
	return err
}

// Changed adds a change to the audit log. code is the change's error code, or 0 if it has
// succeeded.
func (c *CustomClient) Changed(change string, code int) {
	e := auditlog.Event{
		Kind: auditlog.Change, Principal: c.who.principal, Remote: acl.HostOf(remote(c.r)), API: c.s.opts.Custom.API,
		Changes: []string{change},
	}
	if c.client.Conn != nil {
		e.Roles = c.client.allRoles()
	}
	if code != 0 {
		e.Errors = []string{strconv.Itoa(code)}
	}
	c.s.opts.Audit.Add(e)
}

// OwnTransport returns a transport on which the node itself calls the server's CustomAPI, with all
// permissions and without a connection. principal is for the audit log.
func (s *Server) OwnTransport(principal string) http.RoundTripper { return ownTransport{s, principal} }

type ownTransport struct {
	s         *Server
	principal string
}

func (t ownTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if r = r.Clone(r.Context()); r.Body == nil {
		r.Body = http.NoBody
	}
	r.RemoteAddr = "127.0.0.1:0"
	w := &bufferedResponse{header: http.Header{}, limit: math.MaxInt}
	client := CustomClient{s: t.s, r: r, who: &login{principal: t.principal}, own: true}
	if err := contain.Run(func() { t.s.opts.Custom.Serve(w, r, client) }); err != nil {
		return nil, errors.Join(err, r.Body.Close())
	}
	return &http.Response{StatusCode: cmp.Or(w.status, http.StatusOK), Header: w.header, Body: io.NopCloser(&w.body)}, r.Body.Close()
}
