package web

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/pprof"
	"net/netip"
	"net/url"
	"os"
	"regexp"
	runtimepprof "runtime/pprof"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/compat"
	"chronik/internal/base/config"
	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/memory"
	"chronik/internal/base/record"
	"chronik/internal/base/service"
	"chronik/internal/cluster/controller"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/node/auth"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/signon"
	"chronik/internal/node/inproc"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/node/kafka/listener"
	"chronik/internal/node/observe/auditlog"
	"chronik/internal/node/observe/metrics"
	"chronik/internal/node/observe/refused"
)

// Options configure a Server.
type Options struct {
	Addr string // host:port
	// Custom is an API that the server serves instead of routes and the console; nil for none.
	Custom  *CustomAPI
	Version string
	Logger  *slog.Logger
	// Listen opens the listening socket; nil means net.Listen.
	Listen func(network, address string) (net.Listener, error)
	// Connections is the limit of open connections; 0 means 256.
	Connections int
	// Refusals gets the connections beyond that limit; may be nil.
	Refusals *refused.Log
	// Memory is the node's memory limit, which the metrics report.
	Memory memory.Limit
	Codecs *record.Codecs // the node's; may be nil
	// Tokens is the file with the tokens that allow changes; empty for none.
	Tokens string
	// ClientCertificates lets a client certificate that TLS has verified authorize changes.
	ClientCertificates bool
	PrincipalRules     config.PrincipalRules // map client certificates to principals
	// If AuthorizeReads is set, clients on other hosts need DESCRIBE on the cluster to read
	// anything but the node's health.
	AuthorizeReads bool
	// AuthorizeLoopback extends AuthorizeReads to clients on this machine, which may be proxies.
	AuthorizeLoopback bool
	// KafkaAdmits reports whether a client on this machine, or on another one, can use Kafka
	// without a login. If it is not nil, reads other than metrics need the same login and ACLs as
	// over Kafka.
	KafkaAdmits func(local bool) bool
	// LoginFailures is the limit of failed logins of an address in a minute; 0 for none.
	LoginFailures int
	// Names are this machine's host names. A request without credentials may have one of them in
	// its Host header.
	Names []string
	// ReadsAnonymously reports whether clients at an address may read records without
	// authentication; nil means that no client may.
	ReadsAnonymously func(client netip.Addr) bool
	// Changes decides who may change the cluster and produce.
	Changes config.HTTPChanges
	// PublicURL is where a proxy serves the listener; nil if none is known.
	PublicURL *url.URL
	// Passwords check the passwords of the Kafka listeners' users.
	Passwords []*auth.Authenticator
	// PasswordsOnlyRead allows a login with a password to read, but not to make changes. It is set
	// if no Kafka listener accepts passwords, although there may be users.
	PasswordsOnlyRead bool
	// Kerberos has the authenticators of the Kafka listeners with GSSAPI.
	Kerberos []*auth.Authenticator
	// Issuers check the OAuth tokens of the Kafka listeners' clients.
	Issuers []*auth.Authenticator
	// SignOn logs the console's visitors in by OpenID Connect; nil for none.
	SignOn *signon.Provider
	// Audit records failed logins and refusals; nil for no audit log.
	Audit *auditlog.Log
	// TLS is the configuration for HTTPS; nil for plain HTTP.
	TLS *tls.Config
	// VerifyClient checks the certificate of an open connection against the current authorities. It
	// is required for TLS with client certificates.
	VerifyClient func(chain []*x509.Certificate) error
	// Ready returns nil while the node serves Kafka clients, and otherwise an error that says why
	// it does not.
	Ready func() error
	// Serving is a further check of /readyz. Unlike Ready, it does not close the other routes,
	// which explain what is wrong. It may be nil.
	Serving func() error
	// Stale reports whether the node has lost touch with the controller. It may be nil.
	Stale func() bool
	// InSync is like Ready, but also requires that the node's replicas have caught up since its
	// start.
	InSync func() error
	// Applied is like Ready, but also requires that the node has applied apply.file.
	Applied func() error
	// Healthy returns the error that stops the node; nil if there is none.
	Healthy func() error
}

// Server is the node's HTTP server. It owns its listener and its goroutines.
type Server struct {
	opts     Options
	listener net.Listener
	loopback bool // only this machine reaches the listener
	http     *http.Server
	handle   http.Handler // called by serveContained
	running  service.Group
	closing  context.Context // set by Run; canceled by Shutdown, which ends the event streams
	origins  *http.CrossOriginProtection

	pools     sync.Map // the slots of each Pool
	answers   answerMemory
	streams   atomic.Int32  // open event streams
	answerMax time.Duration // time in which a client must have read its response

	logins      logins
	loginLimit  loginLimit
	ownLogouts  ownLogouts
	verified    verifiedPasswords
	refusals    refusalCounts
	warnScraper sync.Once // warns about the first refused read

	node     atomic.Pointer[Node] // never nil
	attached chan struct{}        // closed once node has the metadata
	metrics  func() http.Handler  // creates the registry at the first scrape: most nodes in tests are never scraped
	collect  metrics.Collector    // replaced in tests
}

// New opens the listening socket, so that a port in use is reported here. The server responds while
// Run runs.
func New(opts Options) (*Server, error) {
	if opts.Listen == nil {
		opts.Listen = net.Listen
	}
	if opts.Tokens != "" {
		if _, err := readTokens(opts.Tokens); err != nil {
			return nil, fmt.Errorf("http.admin.tokens: %w", err)
		}
	}
	l, err := opts.Listen("tcp", opts.Addr)
	if err != nil {
		return nil, fmt.Errorf("listen for %s on %s: %w", opts.Custom.api(), opts.Addr, err)
	}
	opts.Connections = cmp.Or(opts.Connections, connectionsMax)
	l = &boundedListener{Listener: l, slots: make(chans.Semaphore, opts.Connections), api: opts.Custom.api(), refusals: opts.Refusals}
	s := &Server{
		opts: opts, listener: l, origins: http.NewCrossOriginProtection(), answerMax: answerMax,
		attached: make(chan struct{}),
	}
	s.node.Store(new(Node))
	s.Attach(new(Node))
	if addr, err := netip.ParseAddrPort(l.Addr().String()); err == nil {
		s.loopback = addr.Addr().Unmap().IsLoopback()
	}
	if u := opts.PublicURL; u != nil {
		s.opts.Names = append(slices.Clone(opts.Names), u.Hostname())
		_ = s.origins.AddTrustedOrigin(originOf(u)) // the origin is valid
	}
	s.collect = s.collectAll
	s.metrics = sync.OnceValue(func() http.Handler { return metrics.Handler(opts.Version, opts.Logger, opts.Codecs, s.collect) })
	s.handle = s.handler()
	s.http = &http.Server{
		Handler:           http.HandlerFunc(s.serveClient),
		ConnState:         s.watchHandshake,
		ReadHeaderTimeout: 5 * time.Second,
		ReadTimeout:       requestMax,
		IdleTimeout:       time.Minute,
		MaxHeaderBytes:    512 << 10, // large enough that an overlong search gets a helpful error
		ErrorLog:          slog.NewLogLogger(opts.Logger.Handler(), slog.LevelDebug),
	}
	return s, nil
}

// Addr is the address that the listener is bound to.
func (s *Server) Addr() net.Addr { return s.listener.Addr() }

// Run serves requests until ctx ends, and then closes all connections. Call Shutdown first to let
// requests finish.
func (s *Server) Run(ctx context.Context) {
	closing, endStreams := context.WithCancel(ctx)
	defer endStreams()
	s.closing = closing
	s.http.RegisterOnShutdown(endStreams)
	s.running.Go(s.serve)
	s.running.Run(ctx)
}

func (s *Server) serve(ctx context.Context) {
	context.AfterFunc(ctx, func() { _ = s.http.Close() }) // fails only if the socket is closed
	l := s.listener
	if s.opts.TLS != nil {
		l = tls.NewListener(l, s.opts.TLS)
	}
	if err := s.http.Serve(l); !errors.Is(err, http.ErrServerClosed) {
		s.opts.Logger.Error("HTTP listener failed", "error", err)
	}
}

// Shutdown closes the listening socket, ends event streams, waits for other requests until ctx
// ends, and then closes their connections.
func (s *Server) Shutdown(ctx context.Context) error {
	err := s.http.Shutdown(ctx)
	if err != nil {
		err = s.http.Close()
	}
	_ = s.listener.Close() // in case the server has never run
	return err
}

// ServeHTTP responds to a request as if it had arrived at the listener.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) { s.http.Handler.ServeHTTP(w, r) }

// Node has the parts of a node that all features use.
//
// The HTTP port opens first, so that it can say why a start takes long. The broker therefore
// attaches up to four Nodes, each with the features as they are at that time: an empty one, one
// with the metadata, one that also checks permissions if the start must wait for the cluster's
// level, and a complete one just before Kafka clients are served. An attached Node never changes,
// so handlers read it without a lock. [Route.Stage] says which one a route needs.
type Node struct {
	NodeID   kafka.BrokerID
	Memory   memory.Limit // lowers the memory limits for reading and writing records
	Metadata Metadata     // nil until the metadata are open
	// Access is nil until the metadata are replayed, because older ones may have permissions that
	// were revoked. Once Kafka is set, that checks them instead.
	Access *kafkaapi.Facade

	// The following are nil until the node has started all its services.
	Kafka    *kafkaapi.Facade
	Listener *listener.Server
	Refusals *refused.Log
	Calls    *inproc.Node
	Now      func() time.Time
	// Unreachable returns the peers with which this node cannot exchange records; may be nil.
	Unreachable func() []peer.Unreachable
	// PeerOnly maps the paths that only other nodes can request to the functions that compute their
	// responses.
	PeerOnly map[string]func() any

	// The following are set by Attach.
	server   *Server
	features []Feature
	routes   func() http.Handler   // builds the mux at the first request
	trials   func() *http.ServeMux // like routes, but builds the mux that GET /v1/permissions uses
}

// Metadata is a *[controller.Controller]. Its methods do not block.
type Metadata interface {
	Image() *metadata.Image
	Subscribe(after metadata.Offset) *metadata.Cursor
	Status() controller.Status
	Releases() map[kafka.BrokerID]compat.Release
}

// Attach replaces the node and the features that the server serves.
func (s *Server) Attach(n *Node, features ...Feature) {
	n.server, n.features, n.routes = s, features, sync.OnceValue(n.mux)
	n.trials = sync.OnceValue(n.trialMux)
	if before := s.node.Swap(n); before.Metadata == nil && n.Metadata != nil {
		close(s.attached)
	}
}

// access returns what checks the permissions of clients; nil before the stage [AccessKnown].
func (n *Node) access() *kafkaapi.Facade { return cmp.Or(n.Kafka, n.Access) }

// opened returns the node, or nil until its metadata are open.
func (s *Server) opened() *Node {
	if n := s.node.Load(); n.Metadata != nil {
		return n
	}
	return nil
}

// Serves reports whether the node has finished its start, and is not stopping.
func (n *Node) Serves() bool {
	s := n.server
	return (s.opts.Ready == nil || s.opts.Ready() == nil) && s.opened() == n
}

// Go runs a task until the server stops. It reports false if the server has stopped already.
func (n *Node) Go(task func(context.Context)) bool { return n.server.running.Go(task) }

// Closing returns a context that ends when the server begins to stop.
func (n *Node) Closing() context.Context { return n.server.closing }

// Logger returns the server's logger.
func (n *Node) Logger() *slog.Logger { return n.server.opts.Logger }

// HasPasswords reports whether any listener has users with passwords.
func (n *Node) HasPasswords() bool { return len(n.server.opts.Passwords) > 0 }

// catchUpMax limits how long a request waits for changes that were made through other nodes.
const catchUpMax = 2 * time.Second

// CatchUp waits until the metadata have all committed changes. It ignores errors: without a
// controller, the state of this node is still useful.
func (n *Node) CatchUp(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, catchUpMax)
	defer cancel()
	_ = n.Kafka.Store.Barrier(ctx)
}

// ownRoutes returns the routes that the server itself serves, such as probes, metrics and profiles.
func (s *Server) ownRoutes() []Route {
	route := func(pattern string, access Access, h http.HandlerFunc) Route {
		return Route{Pattern: pattern, Access: access, Stage: Listening, Handle: Plain(h)}
	}
	return []Route{
		s.permissionsRoute(),
		route("GET /{$}", Public, s.getIndex),
		route("GET /healthz", Public, s.getHealthy),
		route("GET /readyz", Public, s.getReady),
		route("GET /metrics", DescribeCluster, s.getMetrics),
		route("GET /debug/pprof/", DescribeCluster, s.profile(sampleContention(pprof.Index))),
		route("GET /debug/pprof/cmdline", DescribeCluster, s.profile(getProgram)),
		route("GET /debug/pprof/goroutine", DescribeCluster, s.profile(getGoroutines)),
		route("GET /debug/pprof/profile", DescribeCluster, s.profile(pprof.Profile)),
		route("GET /debug/pprof/symbol", DescribeCluster, s.profile(pprof.Symbol)),
		route("GET /debug/pprof/trace", DescribeCluster, s.profile(pprof.Trace)),
	}
}

func (s *Server) getMetrics(w http.ResponseWriter, r *http.Request) { s.metrics().ServeHTTP(w, r) }

// collectAll collects the metrics of the server and of all features. A node that does not serve yet
// reports only chronik_serving.
func (s *Server) collectAll(out metrics.Samples) {
	n := s.node.Load()
	serves := n.Serves()
	out.Gauge("chronik_serving", "1 while the node serves Kafka clients.", metrics.Truth(serves))
	if !serves {
		return
	}
	out.Gauge("chronik_memory_limit_bytes", "The memory limit that buffers and caches are sized for: the cgroup's, or memory.limit.bytes; 0 "+
		"without one.", int64(max(s.opts.Memory, 0)))
	s.CollectLogins(out)
	s.refusals.samples(out)
	for _, f := range n.features {
		if f.Metrics != nil {
			_ = contain.Run(func() { f.Metrics(out) }) // the other features have the count of panics
		}
	}
}

func (s *Server) getIndex(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Vary", "Accept")
	if strings.Contains(r.Header.Get("Accept"), "text/html") { // a browser
		w.Header().Set("Location", "console/") // relative, for proxies with a path prefix
		w.WriteHeader(http.StatusSeeOther)
		return
	}
	_, _ = fmt.Fprintf(w, "chronik %s\n\n/console/     the web console\n/metrics      Prometheus metrics\n/healthz      200 unless the node has failed\n"+
		"/readyz       200 while the node serves Kafka clients; with ?replicas=in-sync, once its replicas have caught up;\n"+
		"              with ?file=applied, once it has applied apply.file\n"+
		"/v1/          JSON: cluster, topics, explain/TOPIC/PARTITION, groups, events; all of it is in /v1/openapi.json\n"+
		"/debug/pprof/ profiles\n",
		s.opts.Version)
}

func (s *Server) getHealthy(w http.ResponseWriter, _ *http.Request) {
	if n := s.opened(); n != nil {
		w.Header().Set(api.ClusterHeader, n.Metadata.Image().ClusterID())
	}
	probe(w, "healthy", s.opts.Healthy)
}

// getReady refuses unknown parameter values: a misspelled one would let a rolling restart go on too
// early.
func (s *Server) getReady(w http.ResponseWriter, r *http.Request) {
	checks := []func() error{s.opts.Ready, s.opts.Serving}
	for _, also := range []struct {
		name, value string
		check       func() error
	}{{"replicas", "in-sync", s.opts.InSync}, {"file", "applied", s.opts.Applied}} {
		switch values := r.URL.Query()[also.name]; {
		case values == nil:
		case len(values) > 1 || values[0] != also.value:
			http.Error(w, "want "+also.name+"="+also.value, http.StatusBadRequest)
			return
		default:
			checks = append(checks, also.check)
		}
	}
	if s.opts.Stale != nil && s.opts.Stale() {
		w.Header().Set(api.StaleHeader, "true")
	}
	probe(w, "ready", checks...)
}

// probe runs the checks and responds with the first error, or with the text fine if all pass. Nil
// checks are skipped.
func probe(w http.ResponseWriter, fine string, checks ...func() error) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	for _, check := range checks {
		if check == nil {
			continue
		}
		if err := check(); err != nil {
			w.WriteHeader(http.StatusServiceUnavailable)
			_, _ = fmt.Fprintln(w, err)
			return
		}
	}
	_, _ = fmt.Fprintln(w, fine)
}

// profile wraps a pprof handler, and limits the duration and the number of concurrent profiles.
func (s *Server) profile(h http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if given := r.FormValue("seconds"); given != "" {
			if n, err := strconv.ParseFloat(given, 64); err != nil || !(n > 0 && n <= profileMax) {
				http.Error(w, fmt.Sprintf("seconds=%s: want more than 0 and at most %d", given, profileMax), http.StatusBadRequest)
				return
			}
		}
		slots := s.slotsOf(Pool{"profiles", profilesMax})
		if !slots.TryAcquire() {
			w.Header().Set("Retry-After", "1")
			http.Error(w, fmt.Sprintf("too many profiles in progress (the limit is %d)", profilesMax), http.StatusServiceUnavailable)
			return
		}
		defer slots.Release()
		control := http.NewResponseController(w)
		_ = control.SetReadDeadline(time.Time{}) // a read deadline would end the request
		_ = control.SetWriteDeadline(time.Now().Add(profileMax*time.Second + profileGrace))
		h(w, r)
	}
}

// getProgram replaces pprof's cmdline handler and returns only the program name, because arguments
// may contain passwords.
func getProgram(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	_, _ = io.WriteString(w, os.Args[0]) // an error means that the client has disconnected
}

// stackArguments matches the arguments of a call in a stack trace.
var stackArguments = regexp.MustCompile(`(?m)\([{_0][^()\n]*\)$`)

// getGoroutines serves pprof's goroutine profile. Full stack traces show the first words of all
// arguments, which can be bytes of a key or a record, so getGoroutines removes the arguments.
func getGoroutines(w http.ResponseWriter, r *http.Request) {
	if debug, _ := strconv.Atoi(r.FormValue("debug")); debug < 2 {
		pprof.Handler("goroutine").ServeHTTP(w, r)
		return
	}
	var stacks bytes.Buffer
	_ = runtimepprof.Lookup("goroutine").WriteTo(&stacks, 2) // writes to a buffer do not fail
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	_, _ = w.Write(stackArguments.ReplaceAll(stacks.Bytes(), []byte("(...)")))
}
