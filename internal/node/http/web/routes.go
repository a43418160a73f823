package web

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"chronik/internal/node/http/api"
	"chronik/internal/node/observe/metrics"
)

// Feature is the part of the HTTP API that one package provides. All fields are optional.
type Feature struct {
	Routes  []Route
	Metrics metrics.Collector // called only while the node serves
	Dialect *Dialect
}

// Dialect describes paths that imitate another product, whose clients expect its format of errors.
type Dialect struct {
	Serves    func(path string) bool
	Problem   func(status int, message string) any // returns the body of an error
	Normalize func(*http.Request) *http.Request    // runs before a route is chosen; may be nil
}

// Handler responds to a request. It returns the body, which the server encodes as JSON, or an error
// (see [RefusalOf]). A handler that has written the response itself returns nil, nil.
type Handler func(*Request) (any, error)

// Plain returns the Handler for a function that always writes the response itself.
func Plain(h http.HandlerFunc) Handler {
	return func(r *Request) (any, error) {
		h(r.W, r.Request)
		return nil, nil
	}
}

// Route is one method of one path. Every route has a row in routeRows of package nodes, which
// a test compares with real responses.
type Route struct {
	// Pattern is a pattern of [http.ServeMux]. Without a method, the route is a fallback that only
	// reports unknown paths.
	Pattern string
	Access  Access
	// Purpose describes the request in the error that an anonymous client gets. It is used only
	// with KafkaLogin.
	Purpose string
	Stage   Stage
	Pool    Pool   // zero for a handler that limits its requests itself
	Needs   []Need // the permissions that the route requires
	Handle  Handler

	count  func(*http.Request) int // see Counting
	logged bool                    // refusals go to the node's log
	logsIn bool                    // the route is Public because its handler checks the login
}

// Access says who may call a route.
type Access int

const (
	// DescribeCluster needs the permission DESCRIBE on the cluster, on nodes that check reads.
	DescribeCluster Access = iota
	// PerResource admits a client that has at least one permission. The handler must show only what
	// [Request.MayRead] allows.
	PerResource
	// KafkaLogin requires a login if a Kafka client would need one, regardless of
	// http.reads.authorize. The handler checks the permissions of [Request.Client].
	KafkaLogin
	// Modify admits the clients that http.changes allows. The handler checks the permissions of
	// [Request.Client].
	Modify
	// Public admits everyone.
	Public
)

// Stage is how far startup must have progressed before a route works. Earlier requests get status
// 503.
type Stage int

const (
	Complete     Stage = iota // all fields of the Node and of the features are set
	AccessKnown               // besides what MetadataOpen has, logins and permissions can be checked
	MetadataOpen              // only Node.NodeID and Node.Metadata can be relied on
	Listening                 // no field of the Node can be relied on yet
)

// Read returns a route that needs the permission DESCRIBE on the cluster.
func Read(pattern string, h Handler) Route { return Route{Pattern: pattern, Pool: Reads, Handle: h} }

// Filtered returns a route whose handler shows each client the resources that it may describe.
func Filtered(pattern string, h Handler) Route {
	return Route{Pattern: pattern, Access: PerResource, Pool: Reads, Handle: h}
}

// Early returns a copy of the route that already works during startup, once the metadata are open.
func (r Route) Early() Route {
	r.Stage = MetadataOpen
	return r
}

// WhileWaiting returns a copy of the route that already works while the start waits for the
// cluster's level.
func (r Route) WhileWaiting() Route {
	r.Stage = AccessKnown
	return r
}

// In returns a copy of the route that takes its slots from p.
func (r Route) In(p Pool) Route {
	r.Pool = p
	return r
}

// Patterns returns the method and path of the server's own routes and of those of the features,
// such as "GET /v1/topics/{topic}".
func Patterns(features []Feature) (all []string) {
	for _, r := range new(Server).routes(features) {
		if !isFallback(r.Pattern) {
			all = append(all, strings.NewReplacer("{$}", "", "...}", "}").Replace(r.Pattern))
		}
	}
	return all
}

func (s *Server) routes(features []Feature) []Route {
	all := s.ownRoutes()
	for _, f := range features {
		all = append(all, f.Routes...)
	}
	return all
}

// serveRoutes passes a request to the routes of the current Node.
func (s *Server) serveRoutes(w http.ResponseWriter, r *http.Request) {
	n := s.node.Load()
	if d := n.dialectOf(r); d != nil {
		if w = (dialectWriter{w, d}); d.Normalize != nil {
			r = d.Normalize(r)
		}
	}
	n.routes().ServeHTTP(w, r)
}

// dialectOf returns the dialect of a request's path; nil for none.
func (n *Node) dialectOf(r *http.Request) *Dialect {
	for _, f := range n.features {
		if d := f.Dialect; d != nil && d.Serves(r.URL.Path) {
			return d
		}
	}
	return nil
}

func (n *Node) mux() http.Handler {
	mux, own := http.NewServeMux(), map[string]bool{}
	for _, route := range n.server.routes(n.features) {
		own[route.Pattern] = route.Access != DescribeCluster
		mux.HandleFunc(route.Pattern, n.handlerOf(route))
	}
	mux.HandleFunc("/v1/", n.server.inTime(func(w http.ResponseWriter, r *http.Request) { noRoute(w, r, mux) }))
	return n.guarded(mux, own)
}

// handlerOf wraps a route's handler. A request passes the wrappers from the last to the first.
func (n *Node) handlerOf(route Route) http.HandlerFunc {
	s := n.server
	h := func(w http.ResponseWriter, r *http.Request) {
		if n.reached(w, route.Stage) {
			n.respond(w, r, &route)
		}
	}
	switch {
	case route.count != nil && n.Kafka != nil:
		h = s.counted(route.count, h)
	case route.Pool != (Pool{}):
		h = s.limited(route.Pool, h)
	}
	switch {
	case route.Access == PerResource:
		h = n.identified(h)
	case route.Access == KafkaLogin, route.Access == Modify, route.logsIn:
		h = s.loginFirst(h)
	}
	return s.inTime(h)
}

// admit returns the login of a route's client, or its refusal. Routes that read metadata have
// already checked their client; see reads.go.
func (s *Server) admit(r *http.Request, route *Route) (*login, error) {
	switch route.Access {
	case KafkaLogin:
		return s.kafkaLogin(r, route.Purpose)
	case Modify:
		return s.allowed(r)
	}
	return cmp.Or(callerOf(r).login, anonymousLogin()), nil
}

// respond identifies the client, runs the route's handler and writes its result.
func (n *Node) respond(w http.ResponseWriter, r *http.Request, route *Route) {
	s := n.server
	var result any
	who, err := s.admit(r, route)
	q := &Request{Request: r, W: w, Status: http.StatusOK, DescribesCluster: callerOf(r).describes, node: n, route: route}
	if err == nil {
		q.Client = n.clientOf(r, who)
		err = q.guard("")
	}
	if err == nil {
		if result, err = route.Handle(q); result == nil && err == nil {
			return
		}
	}
	q.RestartDeadline() // the handler may have taken a while
	if err == nil {
		reply(w, q.Status, result)
		return
	}
	if route.logged {
		s.opts.Logger.Info("change over HTTP refused", "method", r.Method, "path", r.URL.Path, "remote", r.RemoteAddr, "error", err)
	}
	s.refuseClient(w, r, err)
}

// reached reports whether the node's start has reached a stage. If not, it responds with 503.
func (n *Node) reached(w http.ResponseWriter, stage Stage) bool {
	why := ErrStarting
	switch {
	case stage == Listening || n.Metadata != nil && (stage == MetadataOpen || n.Kafka != nil):
		return true
	case stage == AccessKnown && n.Access != nil:
		return true
	case n.Metadata != nil:
		why = n.Starting()
	case n.server.opts.Ready != nil:
		why = cmp.Or(n.server.opts.Ready(), why)
	}
	w.Header().Set("Retry-After", "1")
	fail(w, http.StatusServiceUnavailable, "%v", why)
	return false
}

// noRoute responds to a request without a route: 405 if the path has other methods, else 404.
func noRoute(w http.ResponseWriter, r *http.Request, mux *http.ServeMux) {
	var methods []string
	for _, method := range []string{"GET", "POST", "PUT", "PATCH", "DELETE"} {
		other := *r
		other.Method = method
		if _, pattern := mux.Handler(&other); strings.HasPrefix(pattern, method+" ") {
			methods = append(methods, method)
		}
	}
	if len(methods) == 0 || slices.Contains(methods, r.Method) {
		fail(w, http.StatusNotFound, "there is no %s %s; see docs/reference/http.md", r.Method, r.URL.Path)
		return
	}
	allow := strings.Join(methods, ", ")
	w.Header().Set("Allow", allow)
	fail(w, http.StatusMethodNotAllowed, "%s supports %s, not %s", r.URL.Path, allow, r.Method)
}

// dialectWriter marks a response, so that reply encodes its errors as another product's API does;
// see [Dialect].
type dialectWriter struct {
	http.ResponseWriter
	dialect *Dialect
}

// Unwrap returns the underlying writer, so that http.ResponseController can set deadlines.
func (w dialectWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func fail(w http.ResponseWriter, status int, format string, args ...any) {
	reply(w, status, api.Problem{Error: fmt.Sprintf(format, args...)})
}

func reply(w http.ResponseWriter, status int, v any) {
	if p, ok := v.(api.Problem); ok {
		if marked, ok := w.(dialectWriter); ok {
			v = marked.dialect.Problem(status, p.Error)
		}
	}
	body, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		fail(w, http.StatusInternalServerError, "encode the response: %v", err)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Content-Length", strconv.Itoa(len(body)+1))
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.WriteHeader(status)
	_, _ = w.Write(append(body, '\n')) // an error means that the client has disconnected
}
