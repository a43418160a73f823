package web

import (
	"context"
	"net/http"
	"net/netip"
	"strings"
	"time"

	"chronik/internal/base/acl"
	"chronik/internal/base/config"
	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
)

// guarded applies the checks that all routes share: it refuses requests from other sites, and reads
// of clients without DESCRIBE on the cluster. The routes whose patterns are in own are exempt from
// the second check: they have another kind of [Access].
func (n *Node) guarded(mux *http.ServeMux, own map[string]bool) http.Handler {
	s := n.server
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r, end := withCaller(r)
		defer end()
		_, pattern := mux.Handler(r)
		foreign, describes := s.foreignSite(r), isRead(r) && !own[pattern] && s.needsDescribe(r, pattern)
		callerOf(r).unchecked = isRead(r) && !callerOf(r).limited && !s.checksReads(r)
		if foreign != nil && !hasCredentials(r) {
			s.refuseClient(w, r, foreign)
			return
		}
		if foreign == nil && !describes {
			mux.ServeHTTP(w, r)
			return
		}
		stage := AccessKnown // enough to check a login
		if describes {
			stage = Complete
		}
		if !n.reached(w, stage) {
			return
		}
		identify := s.metadataReader
		if foreign != nil {
			identify = s.reader
		}
		var err error
		// For a path without a route, check only the login: no permission would make it exist.
		if describes && !isFallback(pattern) {
			err = n.describer(r, identify)
		} else {
			_, err = identify(r)
		}
		switch {
		case err == nil:
			mux.ServeHTTP(w, r)
		case describes:
			s.refuseRead(w, r, err)
		default:
			s.refuseClient(w, r, err)
		}
	})
}

// describer returns a refusal unless the client may describe the cluster, and cancels a running
// read if the client later loses that permission.
func (n *Node) describer(r *http.Request, identify func(*http.Request) (*login, error)) error {
	who, err := identify(r)
	if err != nil {
		return err
	}
	mayDescribe := func() error {
		return n.clientOf(r, who).Require(acl.Describe, acl.Cluster, acl.ClusterName)
	}
	if err = mayDescribe(); err == nil {
		callerOf(r).while(func() bool { return mayDescribe() == nil })
	}
	return err
}

// identified finds out who the client of a [Filtered] route is, and whether it may describe the
// cluster. Where everyone may read the metadata, a client whose login fails is anonymous.
// Elsewhere, a client that may see nothing is refused, and told which permission it lacks.
func (n *Node) identified(next http.HandlerFunc) http.HandlerFunc {
	s := n.server
	return func(w http.ResponseWriter, r *http.Request) {
		caller := callerOf(r)
		if caller.unchecked {
			if caller.describes = true; hasCredentials(r) && s.hasLogins() && n.Serves() {
				_, _ = s.reader(r)
			}
			next(w, r)
			return
		}
		if !n.reached(w, Complete) {
			return
		}
		if err := n.viewer(r); err != nil {
			s.refuseRead(w, r, err)
			return
		}
		next(w, r)
	}
}

// viewer returns a refusal if the client of a [Filtered] route may see nothing.
func (n *Node) viewer(r *http.Request) error {
	caller := callerOf(r)
	who, err := n.server.metadataReader(r)
	switch {
	case err != nil:
	case !caller.limited:
		client := n.clientOf(r, who)
		err = client.Require(acl.Describe, acl.Cluster, acl.ClusterName)
		if caller.describes = err == nil; err != nil && n.Kafka.MaySeeAnything(client.Conn) {
			caller.limited, err = true, nil
		}
	case n.Kafka.Authorizer == nil:
		err = Refuse(http.StatusConflict, kafka.ErrSecurityDisabled.With(
			"node %d runs without access control, and cannot tell what the client may see", n.NodeID))
	}
	return err
}

// refuseRead refuses a read. The client may be a metrics scraper that was set up before the node
// was secured, so the response and the log say what it needs now.
func (s *Server) refuseRead(w http.ResponseWriter, r *http.Request, err error) {
	if callerOf(r).via == viaListener && RefusalOf(err).retryAfter == 0 && r.Context().Err() == nil {
		s.warnScraper.Do(func() {
			s.opts.Logger.Warn("a client was refused"+readsNeed, "remote", r.RemoteAddr, "path", Clip(r.URL.Path), "error", err)
		})
		refused := RefusalOf(err)
		refused.Problem.Error += readsNeed
		err = refused
	}
	s.refuseClient(w, r, err)
}

// readsNeed is the advice that refuseRead adds to its response.
const readsNeed = "; to read over HTTP, clients need a user with the permission DESCRIBE on the cluster, or " + config.AuthorizeReadsKey + "=false on this node"

// isFallback reports whether a pattern has no method, and so only reports unknown paths.
func isFallback(pattern string) bool { return !strings.Contains(pattern, " ") }

func isRead(r *http.Request) bool { return r.Method == http.MethodGet || r.Method == http.MethodHead }

// isLocal reports whether the client is on this machine. Visitors of the console do not count: a
// proxy that serves the console to other hosts usually runs here.
func (s *Server) isLocal(r *http.Request) bool {
	return remote(r).IsLoopback() && !callerOf(r).visitor && s.opts.PublicURL == nil
}

// checksScraper reports whether the client needs a login and permissions to read metrics. It does
// not look at Host, as [proxied] does: a local scraper may use any name of its machine.
func (s *Server) checksScraper(r *http.Request) bool {
	return s.opts.AuthorizeReads && (s.opts.AuthorizeLoopback || !s.isLocal(r) || relayed(r))
}

// checksReads reports whether the client's login and permissions decide which metadata it sees.
func (s *Server) checksReads(r *http.Request) bool {
	return s.checksScraper(r) || s.opts.KafkaAdmits != nil && (s.opts.AuthorizeReads || !s.opts.KafkaAdmits(s.isLocal(r)))
}

// needsDescribe reports whether the client needs DESCRIBE on the cluster for a route
// that does not check permissions itself.
//
// Rolling restarts wait for `cluster status --check` and `cluster may-stop`. If these commands have
// no safe way to log in, their routes are as open as the metrics, which reveal more.
func (s *Server) needsDescribe(r *http.Request, pattern string) bool {
	switch pattern {
	case "GET /metrics":
		return s.checksScraper(r)
	case "GET /v1/cluster", "GET /v1/differences", "GET /v1/may-stop/{node}":
		if !s.hasLogins() || r.TLS == nil && !remote(r).IsLoopback() {
			return s.checksScraper(r)
		}
	}
	return s.checksReads(r)
}

// metadataReader is like [Server.reader], but ignores invalid credentials if the client could use
// Kafka without a login. Some query engines always send a token.
func (s *Server) metadataReader(r *http.Request) (*login, error) {
	if s.checksScraper(r) || s.opts.KafkaAdmits == nil || !s.opts.KafkaAdmits(s.isLocal(r)) {
		return s.reader(r)
	}
	if hasCredentials(r) && s.hasLogins() {
		if who, err := s.reader(r); err == nil {
			return who, nil
		}
	}
	return anonymousLogin(), nil
}

// hasLogins reports whether clients can log in at all.
func (s *Server) hasLogins() bool {
	return len(s.opts.Passwords) > 0 || len(s.opts.Issuers) > 0 || s.opts.SignOn != nil || s.hasAdministrators()
}

// reader returns the login of a request. It checks the credentials on the first call, and caches
// the result.
func (s *Server) reader(r *http.Request) (*login, error) {
	caller := callerOf(r)
	if caller.login != nil || caller.failed != nil {
		return caller.login, caller.failed
	}
	if caller.visitor && s.admitsAnonymous(r) {
		return anonymousLogin(), nil
	}
	who, err := s.authenticate(r)
	if caller.login, caller.failed = who, err; err == nil {
		caller.while(who.valid)
	}
	return who, err
}

// loginFirst checks a password or a token before next takes a slot of its [Pool]. A failed login
// takes time, so a few clients with wrong passwords would otherwise occupy all slots.
// [Server.reader] keeps the result.
func (s *Server) loginFirst(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if c := s.opened(); c != nil && c.access() != nil && hasCredentials(r) && !hasCertificate(r) {
			_, _ = s.reader(r)
		}
		next(w, r)
	}
}

// authenticate returns the login of a Kafka client that sends its password or OAuth token. For
// other credentials it returns the result of [Server.administrator].
func (s *Server) authenticate(r *http.Request) (*login, error) {
	if user, password, ok := r.BasicAuth(); ok {
		return s.checkPassword(r, user, password)
	}
	if s.hasTicket(r) {
		return s.checkTicket(r)
	}
	if token := bearer(r); s.isOAuth(token) {
		return s.checkOAuth(r, token)
	}
	if len(s.opts.Passwords) > 0 && !hasCredentials(r) {
		return nil, refuseLogin("the request has neither a user name and password, a token nor a client certificate")
	}
	return s.administrator(r)
}

func (s *Server) isOAuth(token string) bool {
	return len(s.opts.Issuers) > 0 && strings.Count(token, ".") == 2 && !s.inTokenFile(token)
}

// hasCredentials reports whether a request has credentials, valid or not.
func hasCredentials(r *http.Request) bool {
	return callerOf(r).login != nil || strings.TrimSpace(r.Header.Get("Authorization")) != "" || hasCertificate(r)
}

// remote returns the client's address.
func remote(r *http.Request) netip.Addr {
	addr, _ := netip.ParseAddrPort(r.RemoteAddr)
	return addr.Addr().Unmap()
}

// admitsAnonymous reports whether the client may read records without a login. It may not if it
// could not do so over Kafka, or if all reads need a login.
func (s *Server) admitsAnonymous(r *http.Request) bool {
	return !s.opts.AuthorizeLoopback && s.opts.ReadsAnonymously != nil && s.opts.ReadsAnonymously(remote(r))
}

// ReadingRecords is the [Route.Purpose] of requests for records.
const ReadingRecords = "reading records, or the names of their fields,"

// kafkaLogin authenticates a request. It requires a login only if a Kafka client at the same
// address would need one.
func (s *Server) kafkaLogin(r *http.Request, purpose string) (*login, error) {
	cause := ""
	switch {
	case hasCredentials(r):
		return s.reader(r)
	case s.admitsAnonymous(r):
		// Check the Host header even if the listener is not on loopback, because the response has
		// records.
		return anonymousLogin(), s.foreignHost(r)
	case !s.hasLogins() && !s.opts.AuthorizeLoopback:
		cause = ", because no Kafka listener admits this client without one: change the key kafka, or set http.admin.tokens"
	}
	return nil, refuseLogin(
		"%s needs a user name and password, a token or a client certificate%s; see docs/operate/security.md",
		purpose, cause)
}

// CheckKafkaLogin makes the check of [KafkaLogin] for a route with another kind of access.
func (r *Request) CheckKafkaLogin(purpose string) error {
	_, err := r.node.server.kafkaLogin(r.Request, purpose)
	return err
}

// MayReadRecords returns a refusal unless the client may read a topic's records. It ignores
// credentials where none are needed, because some query engines always send a token.
func (r *Request) MayReadRecords(topic string) error {
	n := r.node
	if n.Kafka == nil {
		return Refuse(http.StatusServiceUnavailable, kafka.ErrCoordinatorLoadInProgress.With("%v", n.Starting()))
	}
	if n.server.admitsAnonymous(r.Request) {
		if err := n.clientOf(r.Request, anonymousLogin()).Require(acl.Read, acl.Topic, topic); err == nil || !hasCredentials(r.Request) {
			return err
		}
	}
	who, err := n.server.kafkaLogin(r.Request, ReadingRecords)
	if err != nil {
		return err
	}
	return n.clientOf(r.Request, who).Require(acl.Read, acl.Topic, topic)
}

// via says how a request has reached the routes.
type via int

const (
	viaListener via = iota
	viaConsole      // from the console of this node
	viaPeer         // from another node; see forward.go
	vias
)

// consoleListener is the listener name reported for clients that use the console.
const consoleListener = "console"

// caller has the origin and the login of one request. It travels in the request's
// context, where no client can set it. Only the request's goroutine changes it.
type caller struct {
	via       via
	visitor   bool   // the client uses the console, on this node or on the one that forwarded the request
	login     *login // nil until credentials have been checked, and for anonymous clients
	failed    error  // why the credentials were refused
	proxied   bool   // the browser seems to use a proxy; set only for console requests
	unchecked bool   // the node shows all metadata to the client, whatever its ACLs are
	describes bool   // the client may describe the cluster
	limited   bool   // the client may not describe the cluster, here or on the node that has forwarded the request

	ctx context.Context // the context of a read request; nil for other requests
	end context.CancelFunc
}

type callerKey struct{}

func callerOf(r *http.Request) *caller { return callerIn(r.Context()) }

func callerIn(ctx context.Context) *caller {
	if c, ok := ctx.Value(callerKey{}).(*caller); ok {
		return c
	}
	return &caller{} // requests to a CustomAPI have no caller in their context
}

// as returns a context with the given caller, for a request that does not come from the listener.
func as(ctx context.Context, c caller) context.Context {
	return context.WithValue(ctx, callerKey{}, &c)
}

// withCaller returns the request with a new copy of its [caller], the state about who sent it, and
// a function to call when the request has ended.
func withCaller(r *http.Request) (*http.Request, context.CancelFunc) {
	given := callerOf(r)
	c := &caller{via: given.via, visitor: given.visitor, proxied: given.proxied, limited: given.limited, login: given.login}
	ctx, end := context.WithCancel(context.WithValue(r.Context(), callerKey{}, c))
	if isRead(r) {
		c.ctx, c.end = ctx, end
	}
	if c.login != nil {
		c.while(c.login.valid)
	}
	return r.WithContext(ctx), end
}

// accessCheck is the interval at which the access of a stream's client is checked again.
const accessCheck = time.Second

// while cancels the context of a read request soon after permitted begins to return false.
func (c *caller) while(permitted func() bool) {
	if c.ctx == nil {
		return
	}
	var check func()
	check = func() {
		if c.ctx.Err() != nil {
			return
		}
		still := false
		_ = contain.Run(func() { still = permitted() }) // a panic ends the request
		if still {
			time.AfterFunc(accessCheck, check)
		} else {
			c.end()
		}
	}
	time.AfterFunc(accessCheck, check)
}
