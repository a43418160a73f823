package httpapi

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"chronik/internal/base/config"
	"chronik/internal/base/memory"
	"chronik/internal/base/service"
	"chronik/internal/base/wire"
	"chronik/internal/node/auth"
	"chronik/internal/node/observe/auditlog"
	"chronik/internal/node/observe/health"
)

// Options configure a Server.
type Options struct {
	Addr string // host:port
	// Guest is another API that the server serves instead of its own; nil for none.
	Guest   *Guest
	Version string
	Logger  *slog.Logger
	// Listen opens the listening socket; nil means net.Listen.
	Listen func(network, address string) (net.Listener, error)
	// Connections is the limit of open connections; 0 means 256.
	Connections int
	// Memory is the node's memory limit, which lowers the limits of records in progress.
	Memory memory.Limit
	// Tokens is the file with the tokens that allow changes; empty for none.
	Tokens string
	// ClientCertificates lets a client certificate that TLS has verified authorize changes.
	ClientCertificates bool
	PrincipalRules     config.PrincipalRules // map client certificates to principals
	// AuthorizeReads makes clients on other hosts need the right to describe the cluster to read
	// anything but the node's health.
	AuthorizeReads bool
	// AuthorizeLoopback extends AuthorizeReads to clients on this machine, which may be proxies.
	AuthorizeLoopback bool
	// KafkaAdmits reports whether a client on this machine, or on another one, can use Kafka
	// without a login. If it is not nil, reads other than metrics need what they need over Kafka.
	KafkaAdmits func(local bool) bool
	// LoginFailures is the limit of failed logins of an address in a minute; 0 for none.
	LoginFailures int
	// Names are the names of this machine that requests without credentials may have as their host.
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
	// PasswordsOnlyRead says that no Kafka listener accepts passwords, although there may be users.
	PasswordsOnlyRead bool
	// Issuers check the OAuth tokens of the Kafka listeners' clients.
	Issuers []*auth.Authenticator
	// Audit records failed logins and refusals; nil for no audit log.
	Audit *auditlog.Log
	// TLS is the configuration for HTTPS; nil for plain HTTP.
	TLS *tls.Config
	// VerifyClient checks the certificate of an open connection against the current authorities. It
	// is required for TLS with client certificates.
	VerifyClient func(chain []*x509.Certificate) error
	// Ready returns why the node does not serve Kafka clients; nil while it does.
	Ready func() error
	// InSync is Ready that also waits for the node's replicas to catch up after its start.
	InSync func() error
	// Applied is Ready that also waits until the node has applied apply.file.
	Applied func() error
	// Healthy returns the error that stops the node; nil if there is none.
	Healthy func() error
}

// Server is the node's HTTP server.
type Server struct {
	opts     Options
	listener net.Listener
	loopback bool // only this machine reaches the listener
	http     *http.Server
	running  service.Group
	closing  context.Context     // set by Run; ends with Shutdown, and event streams end with it
	slots    chan struct{}       // one for each /v1 request in progress
	inside   [vias]chan struct{} // like slots, for the console and for other nodes
	sending  *wire.Budget        // bytes of requests to other nodes
	changes  chan struct{}       // one for each change in progress
	profiles chan struct{}       // one for each profile in progress
	pages    chan struct{}       // one for each read of records in progress
	exports  chan struct{}       // one for each export in progress
	origins  *http.CrossOriginProtection
	progress progress
	streams  atomic.Int32 // open event streams

	followers streamCounts
	writes    writes

	logins      logins
	loginLimit  loginLimit
	ownLogouts  ownLogouts
	verified    verifiedPasswords
	refusals    refusalCounts
	warnScraper sync.Once // warns about the first refused read
	// answerMax is the time in which a client must have read its response.
	answerMax time.Duration

	components atomic.Pointer[Components] // nil before Attach
	attached   chan struct{}              // closed by the first Attach
	events     eventCounts
	health     health.Checker
	metrics    func() http.Handler // creates the registry at the first scrape: most nodes in tests are never scraped
	collect    func(samples)       // collects the samples of /metrics; replaced in tests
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
		return nil, fmt.Errorf("listen for %s on %s: %w", opts.Guest.api(), opts.Addr, err)
	}
	opts.Connections = cmp.Or(opts.Connections, connectionsMax)
	l = &boundedListener{Listener: l, slots: make(chan struct{}, opts.Connections)}
	s := &Server{
		opts: opts, listener: l, slots: make(chan struct{}, requestsMax), changes: make(chan struct{}, changesMax),
		profiles: make(chan struct{}, profilesMax), origins: http.NewCrossOriginProtection(), progress: newProgress(), answerMax: answerMax,
	}
	s.inside[viaConsole], s.inside[viaPeer] = make(chan struct{}, insideMax), make(chan struct{}, insideMax)
	s.attached = make(chan struct{})
	s.sending = wire.NewBudget(opts.Memory.Scale(sendingBytes))
	if addr, err := netip.ParseAddrPort(l.Addr().String()); err == nil {
		s.loopback = addr.Addr().Unmap().IsLoopback()
	}
	s.writes.init(opts.Memory)
	if u := opts.PublicURL; u != nil {
		s.opts.Names = append(slices.Clone(opts.Names), u.Hostname())
		_ = s.origins.AddTrustedOrigin(originOf(u)) // the origin is valid
	}
	s.pages, s.exports = make(chan struct{}, opts.Memory.Count(pagesMax, 4)), make(chan struct{}, opts.Memory.Count(exportsMax, 2))
	s.collect = s.nodeSamples
	s.metrics = sync.OnceValue(s.newMetrics)
	s.http = &http.Server{
		Handler:           s.handler(),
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

// getReady refuses other values: a misspelled one would let a rolling restart go on too early.
func (s *Server) getReady(w http.ResponseWriter, r *http.Request) {
	checks := []func() error{s.opts.Ready}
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
	state(func() error {
		for _, check := range checks {
			if check == nil {
				continue
			}
			if err := check(); err != nil {
				return err
			}
		}
		return nil
	}, "ready")(w, r)
}

func state(check func() error, fine string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		if check != nil {
			if err := check(); err != nil {
				w.WriteHeader(http.StatusServiceUnavailable)
				_, _ = fmt.Fprintln(w, err)
				return
			}
		}
		_, _ = fmt.Fprintln(w, fine)
	}
}
